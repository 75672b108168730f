//! Faults that are timed to expose a specific kind of bug.

use super::Failpoint;
use crate::event::Process;
use crate::fault::{Fault, ScheduledFault};
use crate::net::{Component, component_links};
use crate::world::World;
use crate::{MILLI, SECOND};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetedFault {
    /// Every coordinator loses its power right after a commit, while disks are slow.
    PowerLoss,
    /// A leader is cut off when it has committed what a person asked for, and has not yet announced the commit.
    LeaderChange,
    /// Of the coordinators only the leader and one other are left, and calls have no answer.
    Minority,
}

impl World {
    pub fn targeted_fault(&mut self, targeted_fault: TargetedFault, point: Failpoint) {
        match (targeted_fault, point) {
            (TargetedFault::PowerLoss, _) => {
                let duration = self.rng.between(300, 3_000) * MILLI;
                self.crash_all_coordinators(duration);
            }
            (TargetedFault::Minority, Failpoint::IntentOpened { .. }) => self.crash_majority(),
            (TargetedFault::Minority | TargetedFault::LeaderChange, _) => {}
        }
    }

    fn crash_majority(&mut self) {
        let Some(leader) = self.leader() else { return };
        let (from, duration) = (self.now, self.rng.between(25, 40) * SECOND);
        let others = (0..self.nodes.len()).filter(|node| *node != leader).skip(1);
        let crashes = others.map(|node| Fault::Crash(Process::Node(node))).collect::<Vec<_>>();
        let crash_at = from + self.rng.between(100, 3_000) * MILLI;
        for fault in crashes {
            self.schedule_fault(ScheduledFault { fault, from: crash_at, until: from + duration });
        }
        for fault in [Fault::RepliesLost(1_000), Fault::CallsLate(800)] {
            self.schedule_fault(ScheduledFault { fault, from, until: from + duration });
        }
    }

    /// A leader has proposed what a person asked for: its followers have it by then, and do not know that it is committed.
    pub fn isolate_leader_after_proposal(&mut self, leader: usize) {
        if self.config.features.targeted_fault != Some(TargetedFault::LeaderChange)
            || self.now + 60 * SECOND > self.healing_from()
        {
            return;
        }
        let from = self.now + self.config.latency * 3 / 2 + self.nodes[leader].fsync;
        let until = from + self.rng.between(8, 30) * SECOND;
        let fault = Fault::Cut(component_links(leader, Component::Coordinator, self.config.regions));
        self.schedule_fault(ScheduledFault { fault, from, until });
    }

    /// Somebody asks a new leader what it knows.
    pub fn read_from_new_leader(&mut self, leader: usize) {
        if self.config.features.targeted_fault == Some(TargetedFault::LeaderChange) {
            self.read_as_viewer(leader);
        }
    }
}
