//! Intents that this leader gives up as unknown, because their agent has been silent.
//!
//! From that decision on, the agent must not start a call for them: the wait for calls in flight starts then, and
//! another agent takes over. So the agent's session is ended before the proposal is made, and no later session is
//! offered the intent again, whether the proposal has committed yet or not.

use std::collections::BTreeMap;

use mesh_core::model::ids::{AgentId, IntentSeq, RunId};
use mesh_core::state::{ClusterState, Command};

use crate::node::Node;

/// The intents that were given up. Bounded by the number of open intents.
#[derive(Default)]
pub struct AbandonedIntents(BTreeMap<(RunId, IntentSeq), Command>);

impl AbandonedIntents {
    /// Returns the commands to propose: `due`, without those that finish an intent whose agent was seen after all, plus
    /// those for intents that were abandoned earlier and are not finished yet.
    pub fn merge_due(&mut self, node: &Node, due: Vec<Command>) -> Vec<Command> {
        let mut others = Vec::new();
        for command in due {
            let Command::FinishIntent { run, seq, .. } = &command else {
                others.push(command);
                continue;
            };
            let key = (run.clone(), *seq);
            let agent = node.replica.with_cluster(|cluster| open_intent_agent(cluster, &key));
            let session = agent.and_then(|agent| node.sessions.for_agent(&agent));
            if session.is_none_or(|session| session.end_if_silent(node.timing.agent_silence)) {
                self.0.insert(key, command);
            }
        }
        node.replica.with_cluster(|cluster| self.0.retain(|key, _| open_intent_agent(cluster, key).is_some()));
        self.0.values().cloned().chain(others).collect()
    }

    pub fn contains(&self, run: &RunId, intent: IntentSeq) -> bool {
        self.0.contains_key(&(run.clone(), intent))
    }
}

fn open_intent_agent(cluster: &ClusterState, (run, seq): &(RunId, IntentSeq)) -> Option<AgentId> {
    let mut open = cluster.runs.get(run)?.open_intents();
    open.find(|(_, _, intent)| intent.seq == *seq).map(|(_, _, intent)| intent.agent.clone())
}
