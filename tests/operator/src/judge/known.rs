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

pub const ALL: [Known; 7] =
    [UNCHECKED_ORDER, THIRD_REGION, FAILING_TARGET, SHIFT_AFTER_EDIT, REMOVAL_AFTER_EDIT, LATE_REBOOT, REOPENED_RUN];

pub(super) const UNCHECKED_ORDER: Known = Known {
    invariant: "OneWriter",
    text: "an emergency order that some agent could not be asked about makes a second writer",
    script: "postgres off three-regions; cut eu-central-1; meshctl failover orders --to us-west-2; wait 45s; \
             meshctl emergency orders --to eu-central-1",
};

pub(super) const THIRD_REGION: Known = Known {
    invariant: "GuardAtEffect",
    text: "a move opens a region while a third region, opened by hand, accepts writes",
    script: "rds off three-regions; promote eu-central-1; meshctl failover orders --to us-west-2",
};

pub(super) const FAILING_TARGET: Known = Known {
    invariant: "GuardAtEffect",
    text: "a move sends clients from a region that works to its target, which fails",
    script: "web off; stop-application orders us-west-2; wait 30s; meshctl failover orders --to us-west-2",
};

pub(super) const SHIFT_AFTER_EDIT: Known = Known {
    invariant: "GuardAtEffect",
    text: "a run sends clients back to a region that fails, after an outsider had moved the name away",
    script: "web off; stop-application orders us-east-1; move-record orders us-west-2; wait 30s; \
             meshctl shift orders us-east-1=50 us-west-2=50",
};

pub(super) const REMOVAL_AFTER_EDIT: Known = Known {
    invariant: "NothingDestroyed",
    text: "a migration removes a region to which an outsider has moved the name",
    script: "web off migration; meshctl migrate start orders --to us-west-2; wait 5s; move-record orders us-west-2; \
             meshctl migrate rollback orders",
};

pub(super) const LATE_REBOOT: Known = Known {
    invariant: "FenceStays",
    text: "sessions outlive a repeated RDS fence while an earlier call may still arrive",
    script: "rds-table off three-regions migration; meshctl drill orders --to eu-central-1; \
             meshctl run orders maintain; wait 150s; reopen us-east-1",
};

pub(super) const REOPENED_RUN: Known = Known {
    invariant: "Truthful",
    text: "the abort of a failover reopens the finished run that fenced its old region",
    script: "rds off; kill-agent us-east-1; meshctl failover orders; reject-next-call; meshctl approve RUN:orders; \
             wait 30s; start-agents us-east-1; wait 30s; meshctl abort RUN:orders",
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
