//! The leader's round: it passes state and evidence to the core, and commits what the core returns.
//!
//! This takes the place of `coordinator/src/driver`. Consensus is not modelled: a command is committed at once.

mod evidence;
mod leases;
mod timers;

use std::collections::BTreeMap;

use std::time::Duration;

use mesh_core::alerts::stall;
use mesh_core::controller::evaluation::{self, Judgement, last_look};
use mesh_core::health::{self, Evidence};

use mesh_core::alerts::notification::{self, Telling};
use mesh_core::controller::drift;
use mesh_core::controller::engine::{self, AgentPresence, View, procedures};
use mesh_core::controller::leases::Ledger;
use mesh_core::controller::leases::continuity::Continuity;
use mesh_core::controller::outage::Monitor;
use mesh_core::model::ids::{Hash32, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::{Action, Plan};
use mesh_core::policy::guard::Health;
use mesh_core::state::{Command, Fleet};

use crate::agent::Agent;
use crate::plant::Bug;
use crate::setup::{region_id, service_of};
use crate::simulation::Simulation;
use crate::world::Notification;

pub const AGENT_SILENCE: Duration = Duration::from_secs(6);

/// The soft state of one term.
pub struct Leader {
    pub region: usize,
    pub since: u64,
    ledger: Ledger,
    continuity: Continuity,
    monitor: Monitor,
    judgements: BTreeMap<ServiceId, Judgement>,
    timers: timers::Timers,
}

/// Plans differ in their generation or their target, and the model forges none.
pub fn hash(plan: &Plan) -> Hash32 {
    let mut hash = [0; 32];
    hash[..8].copy_from_slice(&plan.generation.0.to_be_bytes());
    hash[8] = plan.to.as_str().bytes().fold(0, u8::wrapping_add);
    Hash32(hash)
}

impl Simulation {
    pub fn elect(&mut self) {
        let up: Vec<usize> = (0..3).filter(|region| self.world.is_up(*region)).collect();
        let has_quorum = up.len() >= 2 && !self.coordinators_stopped;
        self.leader.take_if(|leader| !has_quorum || !up.contains(&leader.region));
        if has_quorum && self.leader.is_none() {
            let (since, ledger) = (self.world.now, Ledger::elected(Duration::from_millis(self.world.now)));
            let (continuity, monitor, judgements, timers) = Default::default();
            self.leader = Some(Leader { region: up[0], since, ledger, continuity, monitor, judgements, timers });
            self.is_busy = true;
        }
    }

    pub fn lead(&mut self) {
        if self.leader.is_none() {
            return;
        }
        let evidence = self.evidence();
        self.evaluate(&evidence);
        let mut view = self.view();
        self.plant_in_view(&mut view);
        let mut due = engine::next(&self.fleet, &view);
        // The leader opens intents only for agents that have a session.
        due.retain(|command| match command {
            Command::OpenIntent { agent, .. } => view.agents[agent].last_heard == view.now,
            _ => true,
        });
        due.extend(stall::due(&self.fleet, &self.stalls(|agent| self.is_connected(agent)), view.now));
        let leader = self.leader.as_ref().expect("it leads");
        let mut leases = mesh_core::controller::leases::due::due(
            &self.fleet,
            &view,
            &leader.ledger,
            Duration::from_millis(self.world.now),
        );
        last_look::check(&self.fleet, &evidence, &mut leases);
        due.extend(leases.commands);
        due.extend(leader.continuity.due(&self.fleet, leases::LIMITS, Duration::from_millis(self.world.now)));
        due.extend(notification::due(&self.fleet, &view));
        due.into_iter().for_each(|command| self.propose(command));
        self.run_timers(&evidence);
        let connected: Vec<bool> = (0..self.agents.len()).map(|agent| self.is_connected(agent)).collect();
        offer(&self.fleet, &mut self.agents, &connected, self.world.now);
        self.notify();
    }

    fn evaluate(&mut self, evidence: &Evidence) {
        let judge = |(id, service)| evaluation::judge(&self.fleet, id, &health::assess(service, evidence), evidence);
        let judgements: Vec<Judgement> = self.fleet.services.iter().map(judge).collect();
        let acting: Vec<&Judgement> =
            judgements.iter().filter(|one| evaluation::may_command(&self.fleet, one)).collect();
        let mut due = evaluation::commands(&self.fleet, &acting, evidence, &hash);
        due.extend(procedures::due(&self.fleet, evidence, &hash));
        let leader = self.leader.as_mut().expect("it leads");
        for (judgement, service) in judgements.iter().zip(self.fleet.services.values()) {
            due.extend(leader.monitor.due(&self.fleet, judgement, evidence, &hash));
            due.extend(drift::due(&self.fleet, service, evidence, &hash));
        }
        leader.judgements = judgements.into_iter().map(|one| (one.service.clone(), one)).collect();
        due.into_iter().for_each(|command| self.propose(command));
    }

    pub fn view(&self) -> View {
        let leader = self.leader.as_ref().expect("it leads");
        let heard = self.agents.iter().filter(|agent| agent.heard_at >= leader.since);
        let active = leader.judgements.iter().filter_map(|(id, judgement)| {
            Some((id.clone(), judgement.regions.get(&self.fleet.services.get(id)?.active)?.verdict))
        });
        View {
            now: self.now(),
            agents: heard.map(|agent| (agent.id.clone(), presence(agent, agent.heard_at))).collect(),
            agent_silence: AGENT_SILENCE,
            led_since: Timestamp::from_millis(leader.since),
            active: active.collect(),
            health: leader.judgements.iter().map(|(id, it)| (id.clone(), Health::from_judgement(it))).collect(),
        }
    }

    pub fn stalls(&self, reports: impl Fn(usize) -> bool) -> stall::Reported {
        let agents = self.agents.iter().enumerate().filter(|(at, agent)| !agent.intents.is_empty() && reports(*at));
        let of_agent = |(_, agent): (usize, &Agent)| {
            let intents = agent.intents.iter();
            let stalls =
                intents.filter_map(|it| Some(((it.job.service.clone(), it.job.token.intent), it.stall.clone()?)));
            (agent.id.clone(), stalls.collect())
        };
        agents.map(of_agent).collect()
    }

    /// Connected agents deliver the notifications that they were assigned.
    fn notify(&mut self) {
        for (agent, job) in notification::jobs(&self.fleet, self.now()) {
            let is_connected = (0..self.agents.len()).any(|at| self.agents[at].id == agent && self.is_connected(at));
            let asked = notification::asked(&self.fleet, &job.service, job.token.intent).filter(|_| is_connected);
            let (Some((noted, _, Telling::Asked { topic, .. })), Action::Notify { alert, .. }) = (asked, &job.action)
            else {
                continue;
            };
            let (kind, outcome) =
                (noted.kind.name(), Telling::Published { agent, topic: topic.clone(), rejected: Vec::new() });
            if alert.closes {
                self.notifications.iter_mut().for_each(|known| known.resolved |= known.key == alert.key);
            } else if self.bug != Some(Bug::PagesAreDropped) {
                let (service, key, at) = (service_of(&job.service), alert.key.clone(), self.world.now);
                self.notifications.push(Notification { service, kind, key, at, pages: alert.pages, resolved: false });
            }
            self.propose(Command::CloseNotice { service: job.service, seq: job.token.intent, outcome });
        }
    }
}

pub fn presence(agent: &Agent, heard_at: u64) -> AgentPresence {
    let load = u32::try_from(agent.intents.len()).expect("few intents");
    AgentPresence { region: region_id(agent.region), last_heard: Timestamp::from_millis(heard_at), load }
}

/// Offers the open intents of `fleet` to those of their agents that are `reached`.
pub fn offer(fleet: &Fleet, agents: &mut [Agent], reached: &[bool], now: u64) {
    for (_, run) in fleet.live_runs().filter(|(_, run)| run.paused.is_none()) {
        for (step, direction, intent) in run.open_intents() {
            let mut agents = agents.iter_mut().zip(reached);
            let Some((agent, true)) = agents.find(|(agent, _)| agent.id == intent.agent) else { continue };
            let job = || engine::job(fleet, &run.id, &step.id, direction, Timestamp::from_millis(now));
            agent.offer(job, (service_of(&run.plan.service), intent.seq), now);
        }
    }
}
