//! The leader's slower tasks: schedules, drills, the runs of procedures, and the readiness of standbys.

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_core::alerts::drills::unnoted;
use mesh_core::controller::drill::{self, Kind};
use mesh_core::controller::engine::starts::{self, Requires, Starter};
use mesh_core::controller::readiness::{self, Again, Fitness, Looks, Protection, Seen, Watch};
use mesh_core::controller::request::{self, Planned, RunRequest};
use mesh_core::controller::schedule;
use mesh_core::health::loss::{self, Onset};
use mesh_core::health::{Evidence, Verdict};
use mesh_core::model::ids::{Generation, IntentSeq, RegionId, RunId, ServiceId, Token};
use mesh_core::model::step_output::Findings;
use mesh_core::plan::job::{Job, Observation};
use mesh_core::plan::workflow::Workflow;
use mesh_core::plan::{Direction, Plan, PlanKind, Step};
use mesh_core::planner;
use mesh_core::state::run::{BY_MESH, Cause, run_id};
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
    readiness: BTreeMap<ServiceId, Readiness>,
    starter: Starter,
}

struct Readiness {
    of: (u64, Generation),
    due_at: u64,
    looks: Option<Looks>,
    watch: Option<Watch>,
}

impl Timers {
    pub fn looks(&self) -> BTreeMap<ServiceId, Looks> {
        self.readiness.iter().filter_map(|(id, known)| Some((id.clone(), known.looks.clone()?))).collect()
    }
}

impl Simulation {
    pub fn run_timers(&mut self, evidence: &Evidence) {
        self.run_schedules();
        self.run_drills(evidence);
        self.start_runs_of_procedures();
        readiness::overdue(&self.fleet, self.now()).into_iter().for_each(|command| self.propose(command));
        for id in self.fleet.services.keys().cloned().collect::<Vec<_>>() {
            self.check_readiness(&id, evidence);
        }
    }

    pub fn plan(&self, id: &ServiceId, wanted: &RunRequest) -> Result<Plan, String> {
        let service = self.fleet.services.get(id).filter(|_| self.leader.is_some()).ok_or("no such service")?;
        match request::plan(&self.fleet, service, wanted, &self.evidence()).map_err(|refusal| refusal.message)? {
            Planned::New(plan) => Ok(*plan),
            Planned::Existing(run) => Err(format!("run {} is already doing this", run.id)),
        }
    }

    pub fn start(&mut self, plan: Plan, by: &str, cause: Cause) -> Result<(), String> {
        self.start_with_parent(plan, by, cause, None)
    }

    fn start_with_parent(&mut self, plan: Plan, by: &str, cause: Cause, parent: Option<RunId>) -> Result<(), String> {
        self.leader.as_ref().ok_or("no coordinator answers")?;
        let (loss, safety) = request::measure(&self.fleet, &plan, &self.evidence());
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
        let started = plan.and_then(|plan| self.start_with_parent(plan, by, Cause::Asked, parent));
        started.inspect_err(|refusal| self.trace(|| format!("the {kind} of {id} cannot start: {refusal}")))
    }

    fn timers(&mut self) -> &mut Timers {
        &mut self.leader.as_mut().expect("it leads").timers
    }

    fn run_schedules(&mut self) {
        let now = self.now();
        for (service, short) in schedule::ttls_due(&self.fleet, now) {
            self.propose(Command::SetTtls { service, short });
        }
        for (id, active) in schedule::unwritten(&self.fleet, now) {
            self.start_due(&id, PlanKind::TrafficRepair, &active, BY_MESH, None).ok();
        }
    }

    fn run_drills(&mut self, evidence: &Evidence) {
        let now = self.now();
        for (service, kind, until) in drill::scheduled(&self.fleet, now) {
            let to = self.standby(&service).filter(|_| kind == Kind::Rehearse || self.is_healthy(&service));
            if to.is_some()
                && let Ok(plan) = self.plan(&service, &RunRequest::of_workflow(Workflow::Drill { kind, until }, to))
            {
                self.start(plan, BY_MESH, Cause::Asked).ok();
            }
        }
        if let Some((service, run, step)) = starts::to_rehearse(&self.fleet, now) {
            let passes = self.fitness(service, &step.region, evidence) == Fitness::Fit;
            let (run, step) = (run.id.clone(), step.id.clone());
            self.propose(match passes {
                true => Command::RecordGates { run, step, result: GateResult::Passing, detail: String::new() },
                false => Command::FailStep { run, step, direction: Direction::Forward, reason: "not ready".to_owned() },
            });
        }
        for service in unnoted(&self.fleet, now) {
            self.propose(Command::NoteOverdueDrill { service });
        }
    }

    /// The region that could take over at the last check.
    fn standby(&self, id: &ServiceId) -> Option<RegionId> {
        match &self.leader.as_ref()?.timers.readiness.get(id)?.watch.as_ref()?.protection {
            Protection::Protected { by } => Some(by.clone()),
            _ => None,
        }
    }

    fn verdict(&self, id: &ServiceId, region: &RegionId) -> Option<Verdict> {
        Some(self.leader.as_ref()?.judgements.get(id)?.regions.get(region)?.verdict)
    }

    fn is_healthy(&self, id: &ServiceId) -> bool {
        let mut regions = self.fleet.services[id].manifest.regions.keys();
        regions.all(|region| !matches!(self.verdict(id, region), Some(Verdict::Down | Verdict::Suspect)))
    }

    fn start_runs_of_procedures(&mut self) {
        let (mut starter, now) = (std::mem::take(&mut self.timers().starter), self.now());
        starter.failures(&self.fleet, now).into_iter().for_each(|command| self.propose(command));
        for due in starter.due(&self.fleet, now) {
            if !starts::to_start(&self.fleet, now).contains(&due) {
                continue;
            }
            let started = match due.requires {
                Requires::Health | Requires::Readiness if !self.is_healthy(&due.service) => {
                    Err("a region fails".to_owned())
                }
                Requires::Readiness if self.standby(&due.service).is_none() => Err("no standby is ready".to_owned()),
                _ => self.start_due(&due.service, due.kind, &due.to, &due.by, Some(due.procedure.clone())),
            };
            started.unwrap_or_else(|reason| starter.record_refusal(&due, &reason, now));
        }
        self.timers().starter = starter;
    }

    fn check_readiness(&mut self, id: &ServiceId, evidence: &Evidence) {
        let (service, now) = (&self.fleet.services[id], self.world.now);
        let (of, is_checked) = ((service.version, service.generation), service.armed && service.current_run.is_none());
        let is_down = self.verdict(id, &service.active) == Some(Verdict::Down);
        let known = self.timers().readiness.remove(id).filter(|known| known.of == of);
        let mut known = known.unwrap_or(Readiness { of, due_at: now + CHECK_SOON, looks: None, watch: None });
        if !is_checked {
            return;
        }
        if known.due_at <= now && !is_down {
            let service = &self.fleet.services[id];
            let regions: BTreeMap<RegionId, Fitness> =
                readiness::targets(service).map(|to| (to.clone(), self.fitness(service, to, evidence))).collect();
            let seen = regions.iter().map(|(to, it)| (to.clone(), it.clone().with_verdict(to, self.verdict(id, to))));
            let found = readiness::conclude(service, seen.collect()).expect("it has another region");
            let looks = Looks { version: service.version, active: service.active.clone(), regions };
            let again = readiness::again(&self.fleet, id, &looks, self.now());
            let is_first_bad = matches!(found, Protection::Unprotected { .. }) && known.watch.is_none();
            let watch = Watch::after(known.watch.as_ref(), found.with(again.as_ref()), self.now());
            readiness::due(&self.fleet, id, &watch).into_iter().for_each(|command| self.propose(command));
            if let Some(Again::Begin { region }) = again {
                self.start_due(id, PlanKind::Protect, &region, BY_MESH, None).ok();
            }
            let due_at = now + if is_first_bad { CHECK_SOON } else { CHECK_EVERY };
            known = Readiness { of, due_at, looks: Some(looks), watch: Some(watch) };
        }
        self.timers().readiness.insert(id.clone(), known);
    }

    fn fitness(&self, service: &Service, to: &RegionId, evidence: &Evidence) -> Fitness {
        let lags = loss::samples(service, evidence, Onset::now(evidence.now));
        match planner::plan_failover(service, to, &planner::Evidence::default()) {
            Ok(plan) => {
                let seen: Vec<_> = readiness::looks(&plan).map(|step| (step, self.preflight(&plan, step))).collect();
                readiness::fitness(service, to, Ok(&seen), &lags, evidence.now)
            }
            Err(error) => readiness::fitness(service, to, Err(&error), &lags, evidence.now),
        }
    }

    fn preflight(&self, plan: &Plan, step: &Step) -> Seen {
        match self.read(plan, step) {
            Some(Observation::Satisfied { read_back }) => match Findings::read(&read_back) {
                Findings { standalone: false, replication_broken: None, .. } => Seen::Well,
                _ => Seen::Stops("it does not replicate".to_owned()),
            },
            Some(Observation::Blocked { reason } | Observation::WritesAlone { reason }) => {
                Seen::Stops(reason.to_string())
            }
            _ => Seen::Unknown("no answer".to_owned()),
        }
    }

    /// What an agent of the step's region observes, without an intent. `None` if no agent is connected there.
    pub fn read(&self, plan: &Plan, step: &Step) -> Option<Observation> {
        self.agents_of(region_of(&step.region)).find(|agent| self.is_connected(*agent))?;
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
        Some(providers::observe(&self.world, &job, false))
    }
}
