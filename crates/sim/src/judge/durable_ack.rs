//! DurableAck and ReplicaAgreement: what one node calls committed is what every node calls committed there. DurableAck of
//! agents: a promise outlives its giver's process, and no process speaks for an agent whose journal it does not have.

use std::collections::BTreeMap;
use std::rc::Rc;

use mesh_core::lease::Ask;
use mesh_core::model::ids::{AgentId, JournalId};

use crate::event::Entry;
use crate::world::World;
use crate::{MILLI, Micros};

/// Clocks run apart by less than this in the time of a promise.
const ROUNDING: Micros = 300 * MILLI;

/// By agent: the end of the promises that it has announced.
pub type Promised = Vec<Vec<Micros>>;
/// The journal with which each name was let in first.
pub type Journals = BTreeMap<AgentId, JournalId>;

impl World {
    /// True if the entry is the next that anybody commits.
    pub fn agrees_with_committed(&mut self, node: usize, index: usize, entry: &Rc<Entry>) -> bool {
        match self.judge.committed.get(index) {
            Some(known) if Rc::ptr_eq(known, entry) => false,
            Some(_) => {
                self.violated("DurableAck", format!("node {node} applies another entry {index} than was committed"));
                false
            }
            None if index == self.judge.committed.len() => true,
            None => {
                self.violated("DurableAck", format!("node {node} applies entry {index} before those that precede it"));
                false
            }
        }
    }

    /// A leader lets an agent in.
    pub fn judge_welcome(&mut self, node: usize, agent: usize, journal: JournalId) {
        let name = self.names.agents[agent].clone();
        let first = *self.judge.journals.entry(name.clone()).or_insert(journal);
        if first != journal {
            self.violated("DurableAck", format!("{name} has a session, and has forgotten what {name} promised"));
        }
        self.judge_denied(node, name.as_str());
    }

    /// An agent announces its promise to another one.
    pub fn judge_promise(&mut self, agent: usize, ask: &Ask) {
        let (now, length) = (self.now, micros(ask.length));
        let promised = &mut self.judge.promised[agent];
        promised.retain(|until| *until > now);
        promised.push(now + length);
    }

    /// A process begins, and every promise of its journal starts again.
    pub fn judge_promises_kept(&mut self, agent: usize) {
        let kept = self.agents[agent].disk.promise.as_ref().map_or(0, |promise| micros(promise.length));
        let until = self.judge.promised[agent].iter().copied().max().unwrap_or_default();
        if until > self.now + kept + ROUNDING {
            let short = (until - self.now - kept) / MILLI;
            self.violated("DurableAck", format!("agent {agent} starts and keeps a promise for {short} ms too short"));
        }
    }
}

fn micros(duration: std::time::Duration) -> Micros {
    u64::try_from(duration.as_micros()).unwrap_or(Micros::MAX / 2)
}
