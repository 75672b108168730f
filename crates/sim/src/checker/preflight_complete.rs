//! PreflightComplete: nothing is fenced for a move that cannot finish, if that could be known in advance. Every
//! preflight check of the target and the DNS names has passed, and none missed a problem that existed when the run
//! began.

use std::collections::BTreeMap;

use mesh_core::kinds::dns::DnsStep;
use mesh_core::kinds::postgres::PostgresStep;
use mesh_core::model::ids::RunId;
use mesh_core::plan::{Action, Direction, ResourceStep};
use mesh_core::state::run::ExecutionState;

use crate::Micros;
use crate::event::Call;
use crate::world::World;

/// The state at the start of a run.
struct RunStart {
    at: Micros,
    /// The timeline of the target's server, if that was a primary.
    primary: Option<u64>,
}

#[derive(Default)]
pub struct RunStarts(BTreeMap<RunId, RunStart>);

impl World {
    pub fn record_run_start(&mut self, id: &RunId) {
        let Some(run) = self.checker.cluster.runs.get(id) else { return };
        let target = self.cloud.servers.get(self.names.region(&run.plan.to));
        let primary = target.filter(|server| server.primary).map(|server| server.timeline);
        self.checker.run_starts.0.entry(id.clone()).or_insert(RunStart { at: self.now, primary });
    }

    /// A call fences the old region's database.
    pub fn check_fence(&mut self, call: &Call) {
        if matches!(call.job.action, Action::Resource(ResourceStep::Postgresql(PostgresStep::Fence { .. })))
            && call.job.direction == Direction::Forward
        {
            self.check_preflight_complete(&call.job.run);
        }
    }

    /// The old region of a move is being fenced, by its lease or by a call.
    pub fn check_preflight_complete(&mut self, id: &RunId) {
        let (Some(run), Some(before)) = (self.checker.cluster.runs.get(id), self.checker.run_starts.0.get(id)) else {
            return;
        };
        // A run that continues to another region had fenced the old one for the target before.
        if !run.plan.kind.moves() || !run.former_targets.is_empty() {
            return;
        }
        let mut problems = Vec::new();
        for step in &run.plan.steps {
            let missed = match &step.action {
                Action::Resource(ResourceStep::Dns(DnsStep::Route53Check { record, .. })) => {
                    let since = self.zone.names.get(record).and_then(|name| name.unguarded_since);
                    let was_unguarded = since.is_some_and(|since| since < before.at);
                    was_unguarded.then(|| format!("nothing has guarded {record} since before the run began"))
                }
                Action::Resource(ResourceStep::Postgresql(PostgresStep::CheckReplica {
                    promoted_ok: false, ..
                })) => {
                    let server = &self.cloud.servers[self.names.region(&run.plan.to)];
                    let is_as_before = server.primary && before.primary == Some(server.timeline);
                    is_as_before.then(|| format!("the database of {} was a primary all the time", run.plan.to))
                }
                Action::Resource(ResourceStep::Postgresql(PostgresStep::CheckReplica { .. })) => None,
                _ => continue,
            };
            let Some(check) = run.work(&step.id, Direction::Forward) else { continue };
            // People may skip a check, or accept what it found.
            if matches!(check.state, ExecutionState::Skipped { .. }) || check.retried_by_person() {
                continue;
            }
            if check.state != ExecutionState::Done {
                problems.push(format!("the preflight check {} is {}", step.id, check.state.name()));
            } else if let Some(missed) = missed {
                problems.push(format!("the preflight check {} passed, but {missed}", step.id));
            }
        }
        let context = format!("{id} fences {} for a move to {}", run.plan.from, run.plan.to);
        self.record_coverage("a writer was fenced after all preflight checks");
        for text in problems {
            self.record_violation("PreflightComplete", format!("{context}: {text}"));
        }
    }
}
