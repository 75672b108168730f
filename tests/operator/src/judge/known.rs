//! Violations that the mesh still has. Each is in "Known gaps" of docs/architecture.md.
//!
//! They are counted and printed, and fail no run. A test plays the script of each, so an entry cannot outlive its gap.

use super::Violation;

#[derive(Clone, Copy, Debug)]
pub struct Known {
    invariant: &'static str,
    text: &'static str,
    pub script: &'static str,
}

pub const ALL: [Known; 4] = [UNCHECKED_ORDER, THIRD_REGION, FAILING_TARGET, RECONCILED_BY_ONE];

pub(super) const UNCHECKED_ORDER: Known = Known {
    invariant: "OneWriter",
    text: "an emergency order that some agent could not be asked about makes a second writer",
    script: "postgres off three-regions; cut eu-central-1; meshctl failover orders --to us-west-2; wait 45s; \
             meshctl emergency orders --to eu-central-1",
};

pub(super) const THIRD_REGION: Known = Known {
    invariant: "GuardAtEffect",
    text: "a move opens a region while a third region, opened by hand, accepts writes",
    script: "rds off three-regions; promote eu-central-1; wait 9s; meshctl failover orders --to us-west-2",
};

pub(super) const FAILING_TARGET: Known = Known {
    invariant: "GuardAtEffect",
    text: "a move sends clients from a region that works to its target, which fails",
    script: "web off; stop-application orders us-west-2; wait 30s; meshctl failover orders --to us-west-2",
};

pub(super) const RECONCILED_BY_ONE: Known = Known {
    invariant: "NothingDestroyed",
    text: "a migration removes the only copy of writes whose entry one person has closed",
    script: "postgres off migration; meshctl migrate start orders --to us-west-2; wait 30s; \
             meshctl migrate cutover orders; wait 1000s; promote us-east-1; wait 9s; meshctl reconcile orders; \
             meshctl migrate finish orders",
};

impl Known {
    pub fn violation(self) -> Violation {
        Violation::new(self.invariant, self.text)
    }
}

impl Violation {
    pub fn is_known(&self) -> bool {
        ALL.iter().any(|known| known.violation() == *self)
    }
}
