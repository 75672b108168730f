use mesh_core::state::soak::{GateReport, GateResult, SoakTimer};

use super::prelude::*;

/// A timer that never ran is absent.
pub(super) const SOAK: Custom<SoakTimer, Option<v1::SoakTimer>> = Custom {
    encode: |timer| (!timer.is_unused()).then(|| timer.into()),
    decode: |wire, at| wire.map_or_else(|| Ok(SoakTimer::default()), |wire| PLAIN.decode(wire, at)),
};

enums! {
    v1::GateResult, "GateResult" => GateResult { Passing, Failing, Unknown, Unobserved }
}

messages! {
    SoakTimer => SoakTimer { passed as passed_ms: MEASURED, since };
    GateReport => GateReport { result, detail: COMPOSED };
}
