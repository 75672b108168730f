//! FailStatic: without a quorum nothing outside changes.

use mesh_core::plan::job::Job;

use crate::consensus::coordinator;
use crate::world::World;
use crate::{MILLI, Micros, SECOND};

/// The longest life of a leader's last permit, with the assumed maximum of clock drift and clock pause.
const PERMIT_MAX: Micros = 5 * SECOND + 2 * SECOND + 100 * MILLI;
/// Long enough that something could have happened.
const LONG_OUTAGE: Micros = 10 * SECOND;

#[derive(Default)]
pub struct Quorum {
    lost_since: Option<Micros>,
}

impl World {
    /// Links or processes have changed.
    pub fn record_quorum(&mut self) {
        let needed = self.nodes.len() / 2 + 1;
        let running: Vec<usize> = (0..self.nodes.len()).filter(|node| self.nodes[*node].is_running()).collect();
        let is_connected =
            |one: usize, other: usize| one == other || self.net.is_connected(coordinator(one), coordinator(other));
        let has_quorum =
            running.iter().any(|one| running.iter().filter(|other| is_connected(*one, **other)).count() >= needed);
        let lost = self.checker.quorum.lost_since;
        match (has_quorum, lost) {
            (false, None) => self.checker.quorum.lost_since = Some(self.now),
            (true, Some(since)) => {
                self.checker.quorum.lost_since = None;
                if self.now - since > LONG_OUTAGE {
                    let busy = crate::coordinator::running(&self.checker.cluster).next().is_some();
                    self.record_coverage(if busy {
                        "a run was under way without a quorum"
                    } else {
                        "no quorum for long"
                    });
                }
            }
            _ => {}
        }
    }

    pub fn check_fail_static(&mut self, job: &Job) {
        if let Some(since) = self.checker.quorum.lost_since.filter(|since| self.now - *since > PERMIT_MAX) {
            let lost = (self.now - since) / MILLI;
            self.record_violation(
                "FailStatic",
                format!("{} was called {lost} ms after the quorum was lost", job.action.name()),
            );
        }
    }
}
