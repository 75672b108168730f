//! Who uses a service.

use mesh_core::plan::clients::{Clients, Moved};

use super::prelude::*;

/// Omits the default, so that a manifest without `clients` has the same encoding as before that key existed.
pub(super) const IF_ANY: Custom<Clients, Option<v1::Clients>> = Custom {
    encode: |clients| (*clients != Clients::default()).then(|| clients.into()),
    decode: |wire, at| wire.map_or_else(|| Ok(Clients::default()), |wire| PLAIN.decode(wire, at)),
};

const MOVED: Custom<Option<Moved>, (Option<u32>, u64)> = Custom {
    encode: |moved| moved.map_or((None, 0), |Moved { percent, within }| (Some(percent), within.to_wire())),
    decode: |(percent, within), at| {
        let within = PLAIN.decode(within, at.beside("moved_within_ms"))?;
        Ok(percent.map(|percent| Moved { percent, within }))
    },
};

messages! {
    Clients => Clients { kinds, moved as moved_percent & moved_within_ms: MOVED };
}
