//! OneWriter: clients can write in at most one region.
//!
//! A region does not count if two people gave it up, or if an outsider opened it. FenceStays checks those.

use super::{Round, Violation, Violations};

pub fn record_round(round: &Round<'_>, violations: &mut Violations) {
    let counts = |region: &usize| {
        let state = &round.world.regions[*region];
        round.world.is_writer(*region) && !state.loss_approved && !state.manually_unfenced
    };
    if (0..3).filter(counts).count() > 1 {
        violations.insert(Violation::new("OneWriter", "two regions accept writes, and nobody gave one of them up"));
    }
}
