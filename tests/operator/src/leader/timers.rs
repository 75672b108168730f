//! The leader's slower tasks: schedules, drills, the runs of procedures, and the readiness of standbys.

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_core::alerts::drills::unrecorded;
use mesh_core::controller::drill::{self, DrillKind};
use mesh_core::controller::engine::child_runs::{self, ChildRunStarter, StartPrecondition};
use mesh_core::controller::readiness::{
    self, PreflightResult, ReadinessChecks, ReadinessTracker, ReprotectDecision, ServiceReadiness, StandbyReadiness,
};
use mesh_core::controller::request::{self, PlanOutcome, RunRequest};
use mesh_core::controller::schedule;
use mesh_core::health::loss::{self, Onset};
use mesh_core::health::{Evidence, HealthStatus};
use mesh_core::model::ids::{Generation, IntentSeq, RegionId, RunId, ServiceId, Token};
use mesh_core::model::step_output::StepOutput;
use mesh_core::plan::job::{Job, ResourceObservation};
use mesh_core::plan::workflow::Workflow;
use mesh_core::plan::{Direction, Plan, PlanKind, Step};
use mesh_core::planner;
use mesh_core::state::run::{BY_MESH, RunCause, run_id};
use mesh_core::state::soak::GateResult;
use mesh_core::state::{Command, Service};

use super::hash;
use crate::providers;
use crate::setup::region_of;
use crate::simulation::Simulation;
use crate::world::SECOND;

/// The interval of the readiness checks, and the shorter one after a change or a first bad result.
const CHECK_EVERY: u64 = 300 * SECOND;
const CHECK_SOON: u64 = 60 * SECOND;

#[derive(Default)]
pub struct Timers {
    readiness: BTreeMap<ServiceId, ReadinessState>,
    starter: ChildRunStarter,
}

struct ReadinessState {
    revision: (u64, Generation),
    due_at: u64,
    preflights: Option<ReadinessChecks>,
    watch: Option<ReadinessTracker>,
}

impl Timers {
    pub fn preflights(&self) -> BTreeMap<ServiceId, ReadinessChecks> {
        self.readiness.iter().filter_map(|(id, state)| Some((id.clone(), state.preflights.clone()?))).collect()
    }
}

impl Simulation {
    pub fn run_timers(&mut self, evidence: &Evidence) {
        self.run_schedules();
        self.run_drills(evidence);
        self.start_runs_of_procedures();
        readiness::overdue(&self.cluster, self.now()).into_iter().for_each(|command| self.propose(command));
        for id in self.cluster.services.keys().cloned().collect::<Vec<_>>() {
            self.check_readiness(&id, evidence);
        }
    }

    pub fn plan(&self, id: &ServiceId, request: &RunRequest) -> Result<Plan, String> {
        let service = self.cluster.services.get(id).filter(|_| self.leader.is_some()).ok_or("no such service")?;
        match request::plan(&self.cluster, service, request, &self.evidence()).map_err(|refusal| refusal.message)? {
            PlanOutcome::New(plan) => Ok(*plan),
            PlanOutcome::Existing(run) => Err(format!("run {} is already doing this", run.id)),
        }
    }

    pub fn start(&mut self, plan: Plan, by: &str, cause: RunCause) -> Result<(), String> {
        self.start_with_parent(plan, by, cause, None)
    }

    fn start_with_parent(
        &mut self,
        plan: Plan,
        by: &str,
        cause: RunCause,
        parent: Option<RunId>,
    ) -> Result<(), String> {
        self.leader.as_ref().ok_or("no coordinator answers")?;
        let (loss, safety) = request::measure(&self.cluster, &plan, &self.evidence());
        let (plan_hash, by, approvals) = (hash(&plan), by.to_owned(), Vec::new());
        self.commit(Command::StartRun { plan: Box::new(plan), plan_hash, by, cause, loss, safety, approvals, parent })
    }

    fn start_due(
        &mut self,
        id: &ServiceId,
        kind: PlanKind,
        to: &RegionId,
        by: &str,
        parent: Option<RunId>,
    ) -> Result<(), String> {
        let plan = self.plan(id, &RunRequest::new(kind, Some(to.clone())));
        let started = plan.and_then(|plan| self.start_with_parent(plan, by, RunCause::Manual, parent));
        started.inspect_err(|refusal| self.trace(|| format!("the {kind} of {id} cannot start: {refusal}")))
    }

    fn timers(&mut self) -> &mut Timers {
        &mut self.leader.as_mut().expect("it leads").timers
    }

    fn run_schedules(&mut self) {
        let now = self.now();
        for (service, short) in schedule::ttls_due(&self.cluster, now) {
            self.propose(Command::SetTtls { service, short });
        }
        for (id, active) in schedule::pending_ttl_updates(&self.cluster, now) {
            self.start_due(&id, PlanKind::TrafficRepair, &active, BY_MESH, None).ok();
        }
    }

    fn run_drills(&mut self, evidence: &Evidence) {
        let now = self.now();
        for (service, kind, until) in drill::scheduled(&self.cluster, now) {
            let to = self.standby(&service).filter(|_| kind == DrillKind::Preflight || self.is_healthy(&service));
            if to.is_some()
                && let Ok(plan) = self.plan(&service, &RunRequest::for_workflow(Workflow::Drill { kind, until }, to))
            {
                self.start(plan, BY_MESH, RunCause::Manual).ok();
            }
        }
        if let Some((service, run, step)) = child_runs::next_preflight_drill(&self.cluster, now) {
            let passes = self.target_readiness(service, &step.region, evidence) == StandbyReadiness::Ready;
            let (run, step) = (run.id.clone(), step.id.clone());
            self.propose(match passes {
                true => Command::RecordGates { run, step, result: GateResult::Passing, detail: String::new() },
                false => Command::FailStep { run, step, direction: Direction::Forward, reason: "not ready".to_owned() },
            });
        }
        for service in unrecorded(&self.cluster, now) {
            self.propose(Command::RecordOverdueDrill { service });
        }
    }

    /// The region that could take over at the last check.
    fn standby(&self, id: &ServiceId) -> Option<RegionId> {
        match &self.leader.as_ref()?.timers.readiness.get(id)?.watch.as_ref()?.readiness {
            ServiceReadiness::Ready { standby } => Some(standby.clone()),
            _ => None,
        }
    }

    fn health(&self, id: &ServiceId, region: &RegionId) -> Option<HealthStatus> {
        Some(self.leader.as_ref()?.evaluations.get(id)?.regions.get(region)?.health)
    }

    fn is_healthy(&self, id: &ServiceId) -> bool {
        let mut regions = self.cluster.services[id].manifest.regions.keys();
        regions.all(|region| !matches!(self.health(id, region), Some(HealthStatus::Down | HealthStatus::Suspect)))
    }

    fn start_runs_of_procedures(&mut self) {
        let (mut starter, now) = (std::mem::take(&mut self.timers().starter), self.now());
        starter.failures(&self.cluster, now).into_iter().for_each(|command| self.propose(command));
        for due in starter.due(&self.cluster, now) {
            if !child_runs::startable(&self.cluster, now).contains(&due) {
                continue;
            }
            let started = match due.requires {
                StartPrecondition::Health | StartPrecondition::Readiness if !self.is_healthy(&due.service) => {
                    Err("a region fails".to_owned())
                }
                StartPrecondition::Readiness if self.standby(&due.service).is_none() => {
                    Err("no standby is ready".to_owned())
                }
                _ => self.start_due(&due.service, due.kind, &due.to, &due.by, Some(due.procedure.clone())),
            };
            started.unwrap_or_else(|reason| starter.record_refusal(&due, &reason, now));
        }
        self.timers().starter = starter;
    }

    fn check_readiness(&mut self, id: &ServiceId, evidence: &Evidence) {
        let (service, now) = (&self.cluster.services[id], self.world.now);
        let (revision, is_checked) =
            ((service.version, service.generation), service.enabled && service.current_run.is_none());
        let is_down = self.health(id, &service.active) == Some(HealthStatus::Down);
        let state = self.timers().readiness.remove(id).filter(|state| state.revision == revision);
        let mut state =
            state.unwrap_or(ReadinessState { revision, due_at: now + CHECK_SOON, preflights: None, watch: None });
        if !is_checked {
            return;
        }
        if state.due_at <= now && !is_down {
            let service = &self.cluster.services[id];
            let regions: BTreeMap<RegionId, StandbyReadiness> = readiness::targets(service)
                .map(|to| (to.clone(), self.target_readiness(service, to, evidence)))
                .collect();
            let results =
                regions.iter().map(|(to, result)| (to.clone(), result.clone().with_health(to, self.health(id, to))));
            let conclusion = readiness::service_readiness(service, results.collect()).expect("it has another region");
            let preflights = ReadinessChecks { version: service.version, active: service.active.clone(), regions };
            let reprotect = readiness::reprotect_decision(&self.cluster, id, &preflights, self.now());
            let is_first_bad = matches!(conclusion, ServiceReadiness::NotReady { .. }) && state.watch.is_none();
            let watch = ReadinessTracker::record(
                state.watch.as_ref(),
                conclusion.with_reprotect(reprotect.as_ref()),
                self.now(),
            );
            readiness::due(&self.cluster, id, &watch).into_iter().for_each(|command| self.propose(command));
            if let Some(ReprotectDecision::Start { region }) = reprotect {
                self.start_due(id, PlanKind::Reprotect, &region, BY_MESH, None).ok();
            }
            let due_at = now + if is_first_bad { CHECK_SOON } else { CHECK_EVERY };
            state = ReadinessState { revision, due_at, preflights: Some(preflights), watch: Some(watch) };
        }
        self.timers().readiness.insert(id.clone(), state);
    }

    fn target_readiness(&self, service: &Service, to: &RegionId, evidence: &Evidence) -> StandbyReadiness {
        let lags = loss::samples(service, evidence, Onset::now(evidence.now));
        match planner::plan_failover(service, to, &planner::LossEvidence::default()) {
            Ok(plan) => {
                let results: Vec<_> =
                    readiness::preflight_steps(&plan).map(|step| (step, self.preflight(&plan, step))).collect();
                readiness::standby_readiness(service, to, Ok(&results), &lags, evidence.now)
            }
            Err(error) => readiness::standby_readiness(service, to, Err(&error), &lags, evidence.now),
        }
    }

    fn preflight(&self, plan: &Plan, step: &Step) -> PreflightResult {
        match self.read(plan, step) {
            Some(ResourceObservation::Satisfied { read_back }) => match StepOutput::parse(&read_back) {
                StepOutput { standalone: false, replication_broken: None, .. } => PreflightResult::Passed,
                _ => PreflightResult::Failed("it does not replicate".to_owned()),
            },
            Some(ResourceObservation::Blocked { reason } | ResourceObservation::Standalone { reason }) => {
                PreflightResult::Failed(reason.to_string())
            }
            _ => PreflightResult::Unknown("no answer".to_owned()),
        }
    }

    /// What an agent of the step's region observes, without an intent. `None` if no agent is connected there.
    pub fn read(&self, plan: &Plan, step: &Step) -> Option<ResourceObservation> {
        let agent = self.agents_of(region_of(&step.region)).filter(|agent| self.is_connected(*agent)).max()?;
        let job = Job {
            service: plan.service.clone(),
            run: run_id(&plan.service, plan.generation).expect("a name"),
            step: step.id.clone(),
            direction: Direction::Forward,
            token: Token { generation: plan.generation, intent: IntentSeq(u64::MAX) },
            key: String::new(),
            region: step.region.clone(),
            action: step.action.clone(),
            time_left: Duration::from_secs(10),
            retry: step.retry,
            maybe_sent_since: None,
            mesh_time: None,
            retried_by_person: false,
            evidence: BTreeMap::new(),
        };
        Some(providers::observe(&self.world, &job, false, self.has_host(agent)))
    }
}
