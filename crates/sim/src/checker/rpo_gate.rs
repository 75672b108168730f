//! RpoGate: where the policy blocks a loss, nothing moves automatically if its real loss would exceed the objective,
//! counted to the first failure that anybody saw. A planned move loses nothing.

use mesh_core::model::ids::RunId;
use mesh_core::plan::{Direction, Plan, PlanKind};
use mesh_core::state::run::Run;

use crate::world::World;
use crate::{MILLI, Micros, SECOND};

/// Lags are read now and then, and clocks run apart.
const TOLERANCE: Micros = 3 * SECOND;

impl World {
    pub fn check_rpo(&mut self, plan: &Plan) {
        let Some(objective) = self.config.rpo_s else { return };
        if plan.service != self.names.service || self.config.features.needs_approval {
            return;
        }
        let (from, to) = (self.names.region(&plan.from), self.names.region(&plan.to));
        let streaks = self.failure_observers(from).into_iter().filter_map(|agent| self.sustained_streak(agent, from));
        let Some(onset) = streaks.map(|(first, _)| first).min() else { return };
        let lost = onset.min(self.cloud.servers[from].last_write).saturating_sub(self.cloud.servers[to].last_write);
        self.record_coverage("a loss was within the objective");
        if lost > objective * SECOND + TOLERANCE {
            let text = format!("moved though {} s are lost, and {objective} s are accepted", lost / SECOND);
            self.record_violation("RpoGate", text);
        }
    }

    /// What the target lacked when the run began.
    pub fn record_missing_writes(&mut self, run: &RunId) {
        let Some(plan) = self.checker.cluster.runs.get(run).map(|run| &run.plan) else { return };
        let (from, to) = (self.names.region(&plan.from), self.names.region(&plan.to));
        let lost = self.cloud.servers[from].last_write.saturating_sub(self.cloud.servers[to].last_write);
        self.checker.missing_writes.insert(run.clone(), lost);
    }

    /// A server of `to` accepts writes from now on: people were asked if more than the objective was missing there when the run
    /// began, and is missing still.
    pub fn check_missing_writes(&mut self, to: usize) {
        let service = &self.checker.cluster.services[&self.names.service];
        let run = service.current_run.as_ref().and_then(|run| self.checker.cluster.runs.get(run));
        let (Some(objective), Some(run)) =
            (self.config.rpo_s.filter(|_| self.config.features.lifecycle.plan_files), run)
        else {
            return;
        };
        let loss_approvals = ["accept-loss", "skip-step", "proceed"];
        let is_loss_approval = |subject: &str| loss_approvals.iter().any(|prefix| subject.starts_with(prefix));
        let approved = run.approvals.iter().any(|approval| is_loss_approval(&approval.subject));
        // An isolated region accepts writes until its lease expires. No objective counts those.
        let isolated_s = self.lease_s().max(service.longest_lease.as_secs()) + self.config.slowest_reaction_s();
        let from = &self.cloud.servers[self.names.region(&run.plan.from)];
        let missing = from.last_write.saturating_sub(self.cloud.servers[to].last_write);
        let lost = self.checker.missing_writes.get(&run.id).copied().unwrap_or_default().min(missing);
        if !approved && from.primary && lost > (objective + isolated_s) * SECOND + 2 * TOLERANCE {
            let text =
                format!("{} s are lost, {objective} s are accepted, and no approval was requested", lost / SECOND);
            self.record_violation("RpoGate", text);
        }
    }

    /// The same in a planned move: the server has every write that the old region accepted.
    pub fn check_lossless(&mut self, to: usize) {
        let service = &self.checker.cluster.services[&self.names.service];
        let run = service.current_run.as_ref().and_then(|run| self.checker.cluster.runs.get(run));
        let is_planned = |run: &&Run| run.plan.kind == PlanKind::Switchover && self.names.region(&run.plan.to) == to;
        let Some(run) = run.filter(is_planned).filter(|run| run.rollback.is_none() && has_promoted(run)) else {
            return;
        };
        let from = self.names.region(&run.plan.from);
        let missing = self.cloud.servers[from].last_write.saturating_sub(self.cloud.servers[to].last_write);
        let text = format!("{} lost {} ms of writes, and a planned move loses nothing", run.id, missing / MILLI);
        // People may continue without the last writes.
        let is_lost = missing > 0 && run.approvals.is_empty();
        self.record_coverage("a service was switched over");
        if is_lost {
            self.record_violation("RpoGate", text);
        }
    }

    /// Would more be lost than is accepted, if it moved now?
    pub fn would_lose(&self, from: usize, to: usize) -> bool {
        let lost = self.cloud.servers[from].last_write.saturating_sub(self.cloud.servers[to].last_write);
        self.config.rpo_s.is_some_and(|objective| lost > objective * SECOND)
    }
}

/// Was it this run that had a server promoted?
fn has_promoted(run: &Run) -> bool {
    let promotions = run.plan.steps.iter().filter(|step| step.action.is_promotion());
    let mut works = promotions.filter_map(|step| run.work(&step.id, Direction::Forward));
    works.any(|work| !work.intents.is_empty())
}
