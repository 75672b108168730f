//! Agents' reports of stalled steps, and when the leader commits them. Once committed, every view shows the stall,
//! people can approve the loss before the step times out, and a new leader knows about it.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::model::ids::{AgentId, IntentSeq, ServiceId, StepId};
use crate::model::time::Timestamp;
use crate::plan::StepRole;
use crate::state::run::{ExecutionState, Run, Stall};
use crate::state::{ClusterState, Command};

/// The stalled intents of each agent that has reported in its current session. Its other intents make progress.
pub type StallReports = BTreeMap<AgentId, BTreeMap<(ServiceId, IntentSeq), Stall>>;

/// How often a decrease in the remaining clients is committed.
const DRAIN_PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// One command for each open intent whose committed state differs in kind from what its agent reports. A new wording of
/// the same kind is not worth a log entry, unless it lists the clients that remain in the old region.
pub fn due(cluster: &ClusterState, reports: &StallReports, now: Timestamp) -> Vec<Command> {
    let open = cluster.live_runs().map(|(_, run)| run).flat_map(|run| run.open_intents().map(move |open| (run, open)));
    let commands = open.filter_map(|(run, (step, direction, intent))| {
        let agent = reports.get(&intent.agent)?;
        let stall = agent.get(&(run.plan.service.clone(), intent.seq));
        let work = run.work(&step.id, direction).filter(|work| work.state == ExecutionState::Open)?;
        let committed = work.stall.as_ref();
        let has_changed = stall.map(|stall| stall.kind) != committed.map(|committed| committed.kind)
            || (step.action.role() == StepRole::Drain
                && stall.map(|stall| &stall.reason) != committed.map(|committed| &committed.reason)
                && now.since(recorded_at(run, &step.id)) >= DRAIN_PROGRESS_INTERVAL);
        has_changed.then(|| Command::RecordStall {
            run: run.id.clone(),
            step: step.id.clone(),
            direction,
            seq: intent.seq,
            stall: stall.cloned(),
        })
    });
    commands.collect()
}

fn recorded_at(run: &Run, step: &StepId) -> Timestamp {
    let last_entry = run.timeline.iter().rev().find(|entry| entry.step.as_ref() == Some(step));
    last_entry.map(|entry| entry.at).unwrap_or_default()
}
