//! Agents' reports of stalled steps, and when the leader commits them. Once committed, every view shows the stall,
//! people can consent before the step times out, and a new leader knows about it.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::model::ids::{AgentId, IntentSeq, ServiceId, StepId};
use crate::model::time::Timestamp;
use crate::plan::Role;
use crate::state::run::{Run, Stall, WorkState};
use crate::state::{Command, Fleet};

/// The stalled intents of each agent that has reported in its current session. Its other intents make progress.
pub type Reported = BTreeMap<AgentId, BTreeMap<(ServiceId, IntentSeq), Stall>>;

/// How often a decrease in the remaining clients is committed.
const CLIENTS_EVERY: Duration = Duration::from_secs(10);

/// One command for each open intent whose committed state differs in kind from what its agent reports. A new wording of the
/// same kind is not worth an entry of the log, unless it says who is still in the old region.
pub fn due(fleet: &Fleet, reported: &Reported, now: Timestamp) -> Vec<Command> {
    let open = fleet.live_runs().map(|(_, run)| run).flat_map(|run| run.open_intents().map(move |open| (run, open)));
    let differs = open.filter_map(|(run, (step, direction, intent))| {
        let agent = reported.get(&intent.agent)?;
        let stall = agent.get(&(run.plan.service.clone(), intent.seq));
        let work = run.work(&step.id, direction).filter(|work| work.state == WorkState::Open)?;
        let known = work.stall.as_ref();
        let is_news = stall.map(|stall| stall.kind) != known.map(|known| known.kind)
            || (step.action.role() == Role::Clients
                && stall.map(|stall| &stall.reason) != known.map(|known| &known.reason)
                && now.since(noted_at(run, &step.id)) >= CLIENTS_EVERY);
        is_news.then(|| Command::NoteStall {
            run: run.id.clone(),
            step: step.id.clone(),
            direction,
            seq: intent.seq,
            stall: stall.cloned(),
        })
    });
    differs.collect()
}

fn noted_at(run: &Run, step: &StepId) -> Timestamp {
    let of_step = run.timeline.iter().rev().find(|entry| entry.step.as_ref() == Some(step));
    of_step.map(|entry| entry.at).unwrap_or_default()
}
