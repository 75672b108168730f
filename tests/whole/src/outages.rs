//! What the mesh does automatically: it leaves a region only when that was really lost to all others, and for long enough.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesh_core::model::ids::{RegionId, RunId};
use mesh_core::state::run::{Run, RunCause, RunState};

use crate::checker::Checker;
use crate::service::SUSTAINED;

/// What nobody may have asked about: a question is asked once in each second, at any moment of it.
const PROBE_GAP_MAX: Duration = Duration::from_secs(2);
/// An answer has a vote for 3.5 s, in flight to the leader and its log.
const SIGNAL_AGE_MAX: Duration = Duration::from_secs(6);
/// After the proof that a region is fenced, for a region that comes back then.
const GRANTED_WITHIN: Duration = Duration::from_secs(1);
/// Outages are noted once in a step.
const ROUNDING: Duration = Duration::from_millis(10);

#[derive(Default)]
pub struct Outages {
    /// Since when and until when each region was last out of reach.
    last: BTreeMap<RegionId, (Duration, Duration)>,
    started: BTreeSet<RunId>,
    done: BTreeSet<RunId>,
}

impl Outages {
    /// The region was out of reach in between, but for gaps in which nobody may have asked: it acknowledged nothing.
    pub fn covers(&self, region: &RegionId, from: Duration, to: Duration) -> bool {
        self.last.get(region).is_some_and(|(since, until)| *since <= from && until.saturating_add(GRANTED_WITHIN) >= to)
    }
}

impl Checker {
    /// These regions are lost, or partitioned from all others.
    pub fn record_unreachable<'r>(&mut self, at: Duration, regions: impl Iterator<Item = &'r RegionId>) {
        for region in regions {
            let (since, until) = self.outages.last.entry(region.clone()).or_insert((at, at));
            if at > *until + PROBE_GAP_MAX {
                *since = at;
            }
            *until = at;
        }
    }

    pub fn check_automatic(&mut self, at: Duration, run: &Run) {
        let RunCause::Automatic { .. } = run.cause else { return };
        if self.outages.started.insert(run.id.clone()) {
            self.count("automatic start");
            self.check_start(at, run);
        }
        if run.state == RunState::Done && self.outages.done.insert(run.id.clone()) {
            self.count("moved automatically");
        }
    }

    fn check_start(&mut self, at: Duration, run: &Run) {
        let (id, from) = (&run.id, &run.plan.from);
        let last = self.outages.last.get(from).copied();
        let lost = |(since, until): (Duration, Duration)| {
            until + ROUNDING >= since + SUSTAINED && at <= until + SIGNAL_AGE_MAX
        };
        if !last.is_some_and(lost) {
            let text = format!("{id} leaves {from} automatically, which was last out of reach at {last:?}");
            self.violation(at, "ObserverQuorum", text);
        }
        // The cooldown is longer than any seed, and nobody acknowledges.
        if self.outages.started.len() > 1 {
            self.violation(at, "NoFlap", format!("{id} is the second automatic run"));
        }
    }
}
