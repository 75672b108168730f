//! RpoGate: where the policy blocks a loss, nothing moves automatically if its real loss would exceed the objective,
//! counted to the first failure that anybody saw. A planned move loses nothing.

use mesh_core::model::ids::RunId;
use mesh_core::plan::{Direction, Plan, PlanKind};
use mesh_core::state::run::Run;

use crate::world::World;
use crate::{MILLI, Micros, SECOND};

/// Lags are read now and then, and clocks run apart.
const ROUNDING: Micros = 3 * SECOND;

impl World {
    pub fn judge_rpo(&mut self, plan: &Plan) {
        let Some(objective) = self.set.rpo_s else { return };
        if plan.service != self.names.service || self.set.mix.asks_first {
            return;
        }
        let (from, to) = (self.names.region(&plan.from), self.names.region(&plan.to));
        let rows = self.saw_it_fail(from).into_iter().filter_map(|agent| self.row_of(agent, from));
        let Some(onset) = rows.map(|(first, _)| first).min() else { return };
        let lost = onset.min(self.cloud.servers[from].written).saturating_sub(self.cloud.servers[to].written);
        self.reached("a loss was within the objective");
        if lost > objective * SECOND + ROUNDING {
            let text = format!("moved though {} s are lost, and {objective} s are accepted", lost / SECOND);
            self.violated("RpoGate", text);
        }
    }

    /// What the target lacked when the run began.
    pub fn note_missing(&mut self, run: &RunId) {
        let Some(plan) = self.judge.fleet.runs.get(run).map(|run| &run.plan) else { return };
        let (from, to) = (self.names.region(&plan.from), self.names.region(&plan.to));
        let lost = self.cloud.servers[from].written.saturating_sub(self.cloud.servers[to].written);
        self.judge.missing.insert(run.clone(), lost);
    }

    /// A server of `to` takes writes from now on: people were asked if more than the objective was missing there when the run
    /// began, and is missing still.
    pub fn judge_missing(&mut self, to: usize) {
        let service = &self.judge.fleet.services[&self.names.service];
        let run = service.current_run.as_ref().and_then(|run| self.judge.fleet.runs.get(run));
        let (Some(objective), Some(run)) = (self.set.rpo_s.filter(|_| self.set.mix.life.plan_files), run) else {
            return;
        };
        let consents = ["accept-loss", "skip-step", "proceed"];
        let is_consent = |subject: &str| consents.iter().any(|consent| subject.starts_with(consent));
        let asked = run.approvals.iter().any(|approval| is_consent(&approval.subject));
        // A region that nobody hears accepts writes until its lease is over. No objective counts those.
        let alone = self.lease_s().max(service.lease_longest.as_secs()) + self.set.slowest_reaction_s();
        let from = &self.cloud.servers[self.names.region(&run.plan.from)];
        let missing = from.written.saturating_sub(self.cloud.servers[to].written);
        let lost = self.judge.missing.get(&run.id).copied().unwrap_or_default().min(missing);
        if !asked && from.primary && lost > (objective + alone) * SECOND + 2 * ROUNDING {
            let text = format!("{} s are lost, {objective} s are accepted, and nobody was asked", lost / SECOND);
            self.violated("RpoGate", text);
        }
    }

    /// The same in a planned move: the server has every write that the old region accepted.
    pub fn judge_lossless(&mut self, to: usize) {
        let service = &self.judge.fleet.services[&self.names.service];
        let run = service.current_run.as_ref().and_then(|run| self.judge.fleet.runs.get(run));
        let is_planned = |run: &&Run| run.plan.kind == PlanKind::Switchover && self.names.region(&run.plan.to) == to;
        let Some(run) = run.filter(is_planned).filter(|run| run.unwind.is_none() && has_promoted(run)) else { return };
        let from = self.names.region(&run.plan.from);
        let missing = self.cloud.servers[from].written.saturating_sub(self.cloud.servers[to].written);
        let text = format!("{} lost {} ms of writes, and a planned move loses nothing", run.id, missing / MILLI);
        // People may continue without the last writes.
        let is_lost = missing > 0 && run.approvals.is_empty();
        self.reached("a service was switched over");
        if is_lost {
            self.violated("RpoGate", text);
        }
    }

    /// Would more be lost than is accepted, if it moved now?
    pub fn would_lose(&self, from: usize, to: usize) -> bool {
        let lost = self.cloud.servers[from].written.saturating_sub(self.cloud.servers[to].written);
        self.set.rpo_s.is_some_and(|objective| lost > objective * SECOND)
    }
}

/// Was it this run that had a server promoted?
fn has_promoted(run: &Run) -> bool {
    let promotions = run.plan.steps.iter().filter(|step| step.action.is_promotion());
    let mut works = promotions.filter_map(|step| run.work(&step.id, Direction::Forward));
    works.any(|work| !work.intents.is_empty())
}
