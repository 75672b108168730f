//! BlastCap: a service is in one transition at a time; services that move automatically are at most four, leave one
//! region, and none begins before what it depends on has moved.

use std::collections::BTreeMap;

use mesh_core::model::ids::{RegionId, RunId, ServiceId};
use mesh_core::plan::{Plan, PlanKind};
use mesh_core::state::run::{RunCause, RunState};
use mesh_core::state::{AppliedCommand, Reply};

use crate::config::STATELESS_SERVICES_MAX;
use crate::world::World;

/// Of one wave.
const CONCURRENT_MOVES_MAX: usize = 4;

#[derive(Clone, Debug)]
struct Move {
    service: ServiceId,
    from: RegionId,
    failover: bool,
    automatic: bool,
}

#[derive(Default)]
pub struct Moves(BTreeMap<RunId, Move>);

impl World {
    /// A run has begun. False: it was there already.
    pub fn check_blast_cap(&mut self, plan: &Plan, cause: &RunCause, applied: &AppliedCommand) -> bool {
        let Reply::RunStarted { run, existing: false } = &applied.reply else { return false };
        let cluster = &self.checker.cluster;
        let is_live = |id: &RunId| cluster.runs.get(id).is_some_and(|run| run.ended_at.is_none());
        self.checker.moves.0.retain(|id, _| is_live(id));
        let others: Vec<(RunId, Move)> =
            self.checker.moves.0.iter().map(|(id, transition)| (id.clone(), transition.clone())).collect();
        if let Some((id, _)) = others.iter().find(|(_, other)| other.service == plan.service) {
            self.record_violation("BlastCap", format!("{run} began while {id} has not ended"));
        }
        let automatic = matches!(cause, RunCause::Automatic { .. });
        if automatic {
            self.check_automatic_move(run, plan, &others);
        }
        let (service, from) = (plan.service.clone(), plan.from.clone());
        let failover = plan.kind == PlanKind::Failover;
        self.checker.moves.0.insert(run.clone(), Move { service, from, failover, automatic });
        true
    }

    fn check_automatic_move(&mut self, run: &RunId, plan: &Plan, others: &[(RunId, Move)]) {
        let moves = |id: &RunId| {
            let run = &self.checker.cluster.runs[id];
            run.paused.is_none() && matches!(run.state, RunState::Running | RunState::RollingBack)
        };
        let moving: Vec<&Move> =
            others.iter().filter(|(id, other)| other.automatic && moves(id)).map(|(_, other)| other).collect();
        let (count, elsewhere) = (moving.len(), moving.iter().any(|other| other.from != plan.from));
        if count > 0 {
            self.record_coverage("services moved together");
        }
        if count >= CONCURRENT_MOVES_MAX {
            self.record_violation("BlastCap", format!("{run} began while {count} services move"));
        }
        if elsewhere {
            self.record_violation("BlastCap", format!("{run} leaves {} while others leave another region", plan.from));
        }
        if let Some(dependency) = self.dependency_of(&plan.service) {
            let has_not_moved = self.checker.cluster.services[&dependency].active == plan.from;
            let moving = others
                .iter()
                .any(|(_, other)| other.service == dependency && other.failover && other.from == plan.from);
            self.record_coverage("a service moved after one that it depends on");
            if has_not_moved || moving {
                self.record_violation(
                    "BlastCap",
                    format!("{run} began before {dependency}, which it depends on, had moved"),
                );
            }
        }
    }

    /// As the manifests were written.
    fn dependency_of(&self, service: &ServiceId) -> Option<ServiceId> {
        let index = self.names.services.iter().position(|existing| existing == service)?;
        match index {
            1 => Some(self.names.services[0].clone()),
            index if index == STATELESS_SERVICES_MAX => Some(self.names.services[index - 1].clone()),
            _ => None,
        }
    }
}
