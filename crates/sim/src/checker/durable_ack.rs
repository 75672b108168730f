//! DurableAck and ReplicaAgreement: what one node calls committed is what every node calls committed there. DurableAck of
//! agents: a promise outlives its giver's process, and no process speaks for an agent whose journal it does not have.

use std::collections::BTreeMap;
use std::rc::Rc;

use mesh_core::lease::PromiseRequest;
use mesh_core::model::ids::{AgentId, JournalId};

use crate::event::Entry;
use crate::world::World;
use crate::{MILLI, Micros};

/// Clocks run apart by less than this in the time of a promise.
const TOLERANCE: Micros = 300 * MILLI;

/// By agent: the end of the promises that it has announced.
pub type PromiseExpiries = Vec<Vec<Micros>>;
/// The journal with which each name was let in first.
pub type Journals = BTreeMap<AgentId, JournalId>;

impl World {
    /// True if the entry is the next that anybody commits.
    pub fn agrees_with_committed(&mut self, node: usize, index: usize, entry: &Rc<Entry>) -> bool {
        match self.checker.committed.get(index) {
            Some(existing) if Rc::ptr_eq(existing, entry) => false,
            Some(_) => {
                self.record_violation(
                    "DurableAck",
                    format!("node {node} applies another entry {index} than was committed"),
                );
                false
            }
            None if index == self.checker.committed.len() => true,
            None => {
                self.record_violation(
                    "DurableAck",
                    format!("node {node} applies entry {index} before those that precede it"),
                );
                false
            }
        }
    }

    /// A leader lets an agent in.
    pub fn check_welcome(&mut self, node: usize, agent: usize, journal: JournalId) {
        let name = self.names.agents[agent].clone();
        let first = *self.checker.journals.entry(name.clone()).or_insert(journal);
        if first != journal {
            self.record_violation(
                "DurableAck",
                format!("{name} has a session, and has forgotten what {name} promised"),
            );
        }
        self.check_denied(node, name.as_str());
    }

    /// An agent announces its promise to another one.
    pub fn record_promise(&mut self, agent: usize, request: &PromiseRequest) {
        let (now, length) = (self.now, micros(request.length));
        let promised = &mut self.checker.promised[agent];
        promised.retain(|until| *until > now);
        promised.push(now + length);
    }

    /// A process begins, and every promise of its journal starts again.
    pub fn check_promises_kept(&mut self, agent: usize) {
        let persisted = self.agents[agent].disk.promise.as_ref().map_or(0, |promise| micros(promise.length));
        let until = self.checker.promised[agent].iter().copied().max().unwrap_or_default();
        if until > self.now + persisted + TOLERANCE {
            let shortfall = (until - self.now - persisted) / MILLI;
            self.record_violation(
                "DurableAck",
                format!("agent {agent} starts and keeps a promise for {shortfall} ms too short"),
            );
        }
    }
}

fn micros(duration: std::time::Duration) -> Micros {
    u64::try_from(duration.as_micros()).unwrap_or(Micros::MAX / 2)
}
