//! Who uses a service.

use mesh_core::plan::clients::{Clients, DrainPolicy};

use super::prelude::*;

/// Omits the default, so that a manifest without `clients` has the same encoding as before that key existed.
pub(super) const OMIT_DEFAULT: Custom<Clients, Option<v1::Clients>> = Custom {
    encode: |clients| (*clients != Clients::default()).then(|| clients.into()),
    decode: |wire, at| wire.map_or_else(|| Ok(Clients::default()), |wire| PLAIN.decode(wire, at)),
};

const DRAIN_THRESHOLD: Custom<Option<DrainPolicy>, (Option<u32>, u64)> = Custom {
    encode: |drain| drain.map_or((None, 0), |DrainPolicy { percent, timeout }| (Some(percent), timeout.to_wire())),
    decode: |(percent, within), at| {
        let timeout = PLAIN.decode(within, at.sibling("drain_timeout_ms"))?;
        Ok(percent.map(|percent| DrainPolicy { percent, timeout }))
    },
};

messages! {
    Clients => Clients { kinds, drain as drain_threshold_percent & drain_timeout_ms: DRAIN_THRESHOLD };
}
