//! `meshctl`: the commands of people, as they are typed and as the mesh advises them.
//!
//! A script names a run by its role, such as `RUN:orders`, because its id changes when lines before it are removed.

mod administration;
mod advice;

use std::time::Duration;

use mesh_core::auth;
use mesh_core::controller::drill::DrillKind;
use mesh_core::controller::request::RunRequest;
use mesh_core::model::ids::{KeyId, RunId, StepId};
use mesh_core::plan::shift::Shares;
use mesh_core::plan::workflow::Workflow;
use mesh_core::plan::{MIGRATION, Plan, PlanKind};
use mesh_core::policy::migration;
use mesh_core::state::run::{Approval, RequiredAction, Run, RunCause, RunState};
use mesh_core::state::{ClusterState, Command};

use crate::setup::{ORDERS, SERVICES, Setup, region_id, region_in, region_of, service_id, service_of};
use crate::simulation::Simulation;

pub use advice::verb;

const BY: &str = "spiffe://model/region/us-east-1/admin/ann";

pub struct People {
    /// The text of the last refusal.
    pub refusal: String,
    manifests: [Setup; 3],
    saved_plan: Option<Plan>,
    backup: Option<ClusterState>,
}

/// A command line, split into words.
struct Line<'l> {
    words: Vec<&'l str>,
    service: usize,
    region: Option<usize>,
}

impl People {
    pub const fn new(setup: Setup) -> Self {
        Self { refusal: String::new(), manifests: [setup; 3], saved_plan: None, backup: None }
    }
}

impl<'l> Line<'l> {
    fn has(&self, word: &str) -> bool {
        self.words.contains(&word)
    }

    fn value(&self, flag: &str) -> Option<&'l str> {
        self.words.iter().skip_while(|word| **word != flag).nth(1).copied()
    }
}

impl Simulation {
    /// Returns the text of the refusal, if the command is refused.
    pub fn command(&mut self, text: &str) -> Result<(), String> {
        let words: Vec<&str> = text.split(' ').collect();
        let named = |service: &&str| words.iter().any(|word| word.rsplit(':').next() == Some(service));
        let named = SERVICES.iter().position(named);
        let line = Line { service: named.unwrap_or(ORDERS), region: region_in(text), words };
        let (service, by, now) = (service_id(line.service), BY.to_owned(), self.now());
        let (reason, in_an_hour) = (|| "a reason".to_owned(), now.plus(Duration::from_secs(3600)));
        let (current, soon) = (self.service(line.service), now.plus(Duration::from_secs(90)));
        let command = match verb(text) {
            "switchover" if line.has("--cancel") || line.has("never") => {
                let scheduled = current.and_then(|state| state.scheduled.as_ref()).ok_or("nothing is scheduled")?;
                Command::Abort { run: scheduled.run.clone(), by, reason: reason() }
            }
            "switchover" if line.has("--in") => {
                return self.workflow(&line, Workflow::ScheduledSwitchover { at: soon });
            }
            "failover" => return self.request(&line, PlanKind::Failover, None),
            "switchover" => return self.request(&line, PlanKind::Switchover, None),
            "service reprotect" if line.has("--postgresql-only") => return self.request(&line, PlanKind::Rejoin, None),
            "service reprotect" => return self.request(&line, PlanKind::Reprotect, None),
            "traffic shift" => return self.request(&line, PlanKind::Shift, None),
            "traffic init" => return self.request(&line, PlanKind::TrafficSetup, None),
            "traffic repair" => return self.request(&line, PlanKind::TrafficRepair, None),
            "run start" => return self.request(&line, PlanKind::Procedure, Some("maintain")),
            "migrate start" => return self.request(&line, PlanKind::Procedure, Some(MIGRATION)),
            "execute" => {
                let plan = self.people.saved_plan.clone().ok_or("no plan was saved")?;
                return self.start(plan, BY, RunCause::Manual);
            }
            "failback" => {
                let confirmed = current
                    .into_iter()
                    .flat_map(|state| state.unresolved_lost_writes())
                    .map(|lost| lost.run.clone())
                    .collect();
                let (at, confirms_all) = (line.has("--in").then_some(soon), line.has("--yes"));
                return self.workflow(&line, Workflow::Failback { at, confirmed, confirms_all });
            }
            "emergency" => return self.order_emergency(line.region.ok_or("no region")?, line.has("--abandon")),
            "run approve" => return self.approve(&self.run_of(&line)?.clone(), &line),
            "migrate cutover" => return self.approve_step(line.service, migration::CUTOVER),
            "migrate finish" => return self.approve_step(line.service, migration::FINISH),
            "migrate rollback" => {
                Command::Abort { run: self.migration(line.service)?.id.clone(), by, reason: reason() }
            }
            "run abort" => Command::Abort { run: self.run_of(&line)?.id.clone(), by, reason: reason() },
            "run retry" => Command::Retry { run: self.run_of(&line)?.id.clone(), by },
            "run pause" => Command::Pause { run: self.run_of(&line)?.id.clone(), by },
            "run resume" => Command::Resume { run: self.run_of(&line)?.id.clone(), by },
            "run resolve" => {
                let lost = self.service(line.service).and_then(|service| service.unresolved_lost_writes().next());
                let run = lost.map(|writes| writes.run.clone()).ok_or("no lost writes are listed")?;
                Command::ResolveLostWrites { run, note: reason(), by }
            }
            "traffic rollout start" => return self.workflow(&line, Workflow::Rollout { name: "west".to_owned() }),
            "drill" => {
                let kind = if line.has("--preflight") { DrillKind::Preflight } else { DrillKind::Switchover };
                return self.workflow(&line, Workflow::Drill { kind, until: in_an_hour });
            }
            "freeze" => Command::Freeze { service: named.map(service_id), until: in_an_hour, by, reason: reason() },
            "unfreeze" => Command::Unfreeze { service: named.map(service_id), by },
            "service reset-cooldown" => Command::Acknowledge { service, by },
            "alert test" => Command::TestNotifications { service, by },
            "alert ack" => Command::AcknowledgeNotifications { service, by },
            other => return self.administer(other, &line),
        };
        self.commit(command)
    }

    fn request(&mut self, line: &Line<'_>, kind: PlanKind, procedure: Option<&str>) -> Result<(), String> {
        let mut request = RunRequest::new(kind, line.region.map(region_id));
        request.procedure = procedure.map(str::to_owned);
        if kind == PlanKind::Shift {
            let shares = line.words.iter().filter_map(|word| word.split_once('='));
            let shares = shares.map(|(region, share)| (region.to_owned(), share.parse().expect("a share")));
            (request.to, request.shares) = (None, Shares::new(shares).map_err(|error| error.to_string())?);
        }
        let plan = self.plan(&service_id(line.service), &request)?;
        if line.has("--save") {
            self.people.saved_plan = Some(plan);
            return Ok(());
        }
        let override_freeze = RunCause::OverrideFreeze { reason: "a reason".to_owned() };
        self.start(plan, BY, if line.has("--override-freeze") { override_freeze } else { RunCause::Manual })
    }

    fn workflow(&mut self, line: &Line<'_>, workflow: Workflow) -> Result<(), String> {
        let request = RunRequest::for_workflow(workflow, Some(region_id(line.region.unwrap_or(1))));
        let plan = self.plan(&service_id(line.service), &request)?;
        self.start(plan, BY, RunCause::Manual)
    }

    fn migration(&self, service: usize) -> Result<&Run, &'static str> {
        let run = self.service(service).and_then(|service| self.cluster.runs.get(service.procedure.as_ref()?));
        run.filter(|run| run.plan.is_migration()).ok_or("no migration is in progress")
    }

    fn approve_step(&mut self, service: usize, step: &str) -> Result<(), String> {
        let run = self.migration(service)?;
        let subject = auth::step_subject(&run.id, &StepId::new(step).expect("a name"), &run.plan_hash);
        self.sign(&run.id.clone(), &subject)
    }

    /// Signs what the run asks for, as `meshctl run approve` does.
    fn approve(&mut self, run: &Run, line: &Line<'_>) -> Result<(), String> {
        let (id, hash) = (&run.id, &run.plan_hash);
        let blocked_at = match &run.state {
            RunState::Blocked {
                need: RequiredAction::Decision { step } | RequiredAction::Approval { step, .. },
                ..
            } => Some(step),
            _ => run.open_intents().next().map(|(step, _, _)| &step.id),
        };
        let step =
            |flag: &str| line.value(flag).and_then(|name| StepId::new(name).ok()).or_else(|| blocked_at.cloned());
        let needs_approval = matches!(run.state, RunState::Blocked { need: RequiredAction::Approval { .. }, .. });
        if line.has("--skip") {
            self.sign(id, &auth::skip_subject(id, &step("--skip").ok_or("no step to skip")?, hash))?;
            // In an aborted run, the signers state that a silent target accepts no writes.
            let target = region_of(&run.plan.to);
            let is_silent = !self.agents_of(target).any(|agent| self.is_connected(agent));
            self.world.regions[target].loss_approved |= run.rollback.is_some() && is_silent;
            Ok(())
        } else if let RunState::Blocked { need: RequiredAction::Discard { region, since, .. }, .. } = &run.state {
            self.sign(id, &auth::discard_subject(id, hash, region, *since))?;
            let region = region_of(region);
            self.world.discarded =
                self.world.discarded | self.world.stored(region) | self.world.regions[region].retained;
            Ok(())
        } else if run.plan.kind == PlanKind::Procedure {
            self.sign(id, &auth::step_subject(id, &step("--step").ok_or("nothing is asked")?, hash))
        } else if needs_approval {
            self.sign(id, &auth::proceed_subject(id, hash, &run.loss))
        } else {
            self.sign(id, &auth::loss_subject(id, hash, &run.loss))?;
            let has_data = service_of(&run.plan.service) != crate::setup::FRONT;
            self.world.regions[region_of(&run.plan.from)].loss_approved |= has_data && run.plan.kind.moves();
            Ok(())
        }
    }

    /// Two people approve. One may be enough, and then the second is refused.
    fn sign(&mut self, run: &RunId, subject: &str) -> Result<(), String> {
        let signatures = self.signatures(subject);
        let approve = |approval| self.commit(Command::Approve { run: run.clone(), approval, by: BY.to_owned() });
        let results: Vec<_> = signatures.into_iter().map(approve).collect();
        results.into_iter().next().expect("two results")
    }

    pub fn signatures(&self, subject: &str) -> Vec<Approval> {
        let sign = |key: &str| Approval {
            key: KeyId::new(key).expect("a name"),
            subject: subject.to_owned(),
            expires_at: self.now().plus(Duration::from_secs(3600)),
            signature: format!("{key:.<8}{:056}", self.world.now).into_bytes(),
            at: Default::default(),
        };
        vec![sign("ann"), sign("bob")]
    }
}
