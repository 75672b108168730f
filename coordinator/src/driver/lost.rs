//! Intents that this leader gives up as unknown, because their agent has been silent.
//!
//! From that decision on, the agent must not start a call for them: the wait for calls in flight starts then, and
//! another agent takes over. So the agent's session is ended before the proposal is made, and no later session is
//! offered the intent again, whether the proposal has committed yet or not.

use std::collections::BTreeMap;

use mesh_core::model::ids::{AgentId, IntentSeq, RunId};
use mesh_core::state::{Command, Fleet};

use crate::node::Node;

/// The intents that were given up. Bounded by the number of open intents.
#[derive(Default)]
pub struct Lost(BTreeMap<(RunId, IntentSeq), Command>);

impl Lost {
    /// Returns the commands to propose: `due`, without the intents to close whose agent was heard after all, plus all
    /// intents that were given up earlier and whose closing has not committed yet.
    pub fn take_up(&mut self, node: &Node, due: Vec<Command>) -> Vec<Command> {
        let mut others = Vec::new();
        for command in due {
            let Command::CloseIntent { run, seq, .. } = &command else {
                others.push(command);
                continue;
            };
            let key = (run.clone(), *seq);
            let agent = node.replica.with_fleet(|fleet| agent_of_open(fleet, &key));
            let session = agent.and_then(|agent| node.sessions.for_agent(&agent));
            if session.is_none_or(|session| session.end_if_silent(node.timing.agent_silence)) {
                self.0.insert(key, command);
            }
        }
        node.replica.with_fleet(|fleet| self.0.retain(|key, _| agent_of_open(fleet, key).is_some()));
        self.0.values().cloned().chain(others).collect()
    }

    pub fn holds(&self, run: &RunId, intent: IntentSeq) -> bool {
        self.0.contains_key(&(run.clone(), intent))
    }
}

fn agent_of_open(fleet: &Fleet, (run, seq): &(RunId, IntentSeq)) -> Option<AgentId> {
    let mut open = fleet.runs.get(run)?.open_intents();
    open.find(|(_, _, intent)| intent.seq == *seq).map(|(_, _, intent)| intent.agent.clone())
}
