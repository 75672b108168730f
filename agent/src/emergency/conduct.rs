//! Carries out one emergency order, in the role of leader and quorum for that one run. Each round starts from the full
//! state, and a decision is on disk before anything acts on it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mesh_core::agent::emergency::{self, Known, Order, Refused};
use mesh_core::alerts::{self, stall};
use mesh_core::controller::engine::{self, AgentPresence, View};
use mesh_core::model::ids::{AgentId, IntentSeq, RunId, StepId};
use mesh_core::model::time::{Timestamp, duration_millis};
use mesh_core::plan::Direction;
use mesh_core::policy::guard::Health;
use mesh_core::state::run::{Approval, Outcome, Run, Stall};
use mesh_core::state::{AuthorityState, Command, Fleet, Reply};
use mesh_proto::v1;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout_at};
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use super::decisions::{Decisions, Stored};
use super::peers::Peers;
use super::{Emergency, Signed, known, refusal};
use crate::clock::Stamp;
use crate::journal::IntentId;

const LOOK_EVERY: Duration = Duration::from_millis(250);
/// How often the order is sent to other agents. They count as silent after [`AGENT_SILENCE`].
const JOIN_EVERY: Duration = Duration::from_secs(1);
const AGENT_SILENCE: Duration = Duration::from_secs(6);
/// How long other agents get to report that they hear a leader, before anything is decided.
const FIRST_ANSWERS_WITHIN: Duration = Duration::from_secs(3);
/// The most decisions in one round. The next round handles the rest.
const DECISIONS_MAX: usize = 256;

/// A handle to an order in progress, for status requests.
pub struct Conductor {
    pub run: RunId,
    shown: watch::Receiver<v1::EmergencyRunResponse>,
    /// A person has given the command again.
    again: Arc<AtomicBool>,
    task: AbortOnDropHandle<()>,
}

struct Conduct {
    emergency: Arc<Emergency>,
    order: Order,
    approvals: Vec<Approval>,
    run: RunId,
    fleet: Fleet,
    decisions: Decisions,
    peers: Peers,
    /// The time from which no lease was renewed any more.
    began: Stamp,
    leases_end_after: Duration,
    /// The time from which the engine counts an agent's silence.
    led_since: Timestamp,
    again: Arc<AtomicBool>,
    shown: watch::Sender<v1::EmergencyRunResponse>,
}

impl Conductor {
    /// Starts to carry out the order, or resumes it after a restart.
    pub async fn begin(emergency: &Arc<Emergency>, signed: Signed) -> Result<Self, Status> {
        let Signed { order, approvals, wire } = signed;
        let run = order.run().map_err(|refused| refusal(&refused))?;
        let unusable = |error: String| Status::internal(format!("the order cannot be stored: {error}"));
        let (directory, name) = (emergency.data_dir.clone(), run.to_string());
        let opened = mesh_runtime::blocking::run(move || Decisions::open(&directory, &name)).await;
        let (decisions, stored) = opened.map_err(|error| unusable(error.to_string()))?.map_err(unusable)?;
        let begun = match &stored {
            Some(Stored { begun, .. }) => begun.clone(),
            None => begin_with(emergency, &order, wire.clone())?,
        };
        if stored.is_none() {
            decisions.begin(&begun).await.map_err(unusable)?;
        }
        let mut fleet = fleet(emergency, &order, &begun)?;
        for (at, command) in stored.into_iter().flat_map(|stored| stored.decisions) {
            fleet.apply(at, &command);
        }
        let manifest = &emergency.known_of(&order.plan.service)?.manifest;
        let leases_end_after = emergency::leases_end_after(manifest);
        let peers =
            Peers::new(Arc::clone(&emergency.clock), &emergency.identities, wire, &begun.agents, &emergency.agent);
        let (again, shown) = (Arc::new(AtomicBool::new(false)), watch::Sender::new(Default::default()));
        let conduct = Conduct {
            emergency: Arc::clone(emergency),
            order,
            approvals,
            run: run.clone(),
            fleet,
            decisions,
            peers,
            began: emergency.clock.stamp(),
            leases_end_after,
            led_since: emergency.now(),
            again: Arc::clone(&again),
            shown: shown.clone(),
        };
        conduct.show(None);
        tracing::warn!(%run, "two people have ordered a failover without coordinators");
        let task = AbortOnDropHandle::new(tokio::spawn(conduct.carry_out()));
        Ok(Self { run, shown: shown.subscribe(), again, task })
    }

    pub fn shown(&self) -> v1::EmergencyRunResponse {
        self.shown.borrow().clone()
    }

    pub fn try_again(&self) {
        self.again.store(true, Ordering::Relaxed);
    }

    /// Whether the order has stopped, because a leader was heard or the disk failed.
    pub fn has_ended(&self) -> bool {
        self.task.is_finished()
    }
}

/// Captures the initial state of the run. Later reports do not change it.
fn begin_with(emergency: &Emergency, order: &Order, wire: v1::EmergencyOrder) -> Result<v1::EmergencyBegun, Status> {
    let list = emergency.known.list();
    let service = order.plan.service.as_str();
    let is_meant = |watched: &&v1::WatchedService| watched.manifest.as_ref().is_some_and(|it| it.service == service);
    let known = list.services.iter().find(is_meant).cloned();
    let own = v1::PeerAgent {
        agent: emergency.agent.to_string(),
        region: emergency.region.to_string(),
        address: String::new(),
    };
    let others = list.peers.iter().filter(|peer| peer.agent != emergency.agent.as_str()).cloned();
    Ok(v1::EmergencyBegun {
        order: Some(wire),
        known: Some(known.ok_or_else(|| Status::not_found(format!("no leader has reported a service {service}")))?),
        keys: list.keys.clone(),
        agents: std::iter::once(own).chain(others).collect(),
        at: emergency.now().as_millis(),
    })
}

fn fleet(emergency: &Emergency, order: &Order, begun: &v1::EmergencyBegun) -> Result<Fleet, Status> {
    let known = known::read(begun.known.clone().unwrap_or_default()).map_err(Status::internal)?;
    // An agent that takes the order over from another may know the target as the active region by now.
    let known = Known { active: order.plan.from.clone(), ..known };
    let agents = begun.agents.iter().filter_map(|peer| {
        let agent = AgentId::new(peer.agent.as_str()).ok()?;
        Some((agent, mesh_core::model::ids::RegionId::new(peer.region.as_str()).ok()?))
    });
    let keys = begun.keys.iter().filter_map(|key| key.clone().try_into().ok()).collect();
    let at = Timestamp::from_millis(begun.at);
    emergency::begin(&emergency.mesh, &known, order, &agents.collect(), &keys, at).map_err(|refused| refusal(&refused))
}

impl Conduct {
    async fn carry_out(mut self) {
        let ended = match self.run().await {
            Ok(ended) => ended,
            Err(error) => {
                tracing::error!(run = %self.run, error, "the order is not carried out any further");
                error
            }
        };
        tracing::warn!(run = %self.run, ended, "the order has ended on this agent");
        self.show(Some(ended));
    }

    /// Runs until a leader is heard, and returns the reason for stopping. The coordinators and people take over from
    /// there.
    async fn run(&mut self) -> Result<String, String> {
        // Ask first: an agent that joins ends older rights permanently, even if the order goes no further.
        self.first_answers().await;
        if let Some((agent, why)) = self.peers.refused() {
            return Ok(format!("agent {agent} takes no part: {why}"));
        }
        if let Err(refused) = self.check_third_regions() {
            return Ok(refused.to_string());
        }
        if let Err(status) = self.emergency.join(&self.order, &self.approvals, false).await {
            return Ok(status.message().to_owned());
        }
        // Until now this agent may have promised the old region that it writes alone.
        self.began = self.emergency.clock.stamp();
        self.peers.join(false);
        let mut looks = interval(LOOK_EVERY);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut outcomes = self.emergency.executor.outcomes();
        let mut joined = Instant::now();
        loop {
            if !self.emergency.gate.order(&self.run) {
                return Ok(format!(
                    "a leader answers agent {} again: the coordinators decide from here on",
                    self.emergency.agent
                ));
            }
            if let Some((agent, why)) = self.peers.refused() {
                return Ok(format!("agent {agent} takes no part: {why}"));
            }
            self.take_outcomes().await?;
            self.decide().await?;
            self.hand_out();
            if joined.elapsed() >= JOIN_EVERY {
                joined = Instant::now();
                self.peers.join(self.is_granted());
            }
            self.show(None);
            tokio::select! {
                _ = looks.tick() => {}
                changed = outcomes.changed() => if changed.is_err() { return Err("the executor has ended".to_owned()) },
            }
        }
    }

    /// Every agent that can be reached is asked before anything is done: one of them may hear a leader.
    async fn first_answers(&mut self) {
        self.peers.ask();
        let until = Instant::now() + FIRST_ANSWERS_WITHIN;
        let mut looks = interval(LOOK_EVERY);
        while timeout_at(until, looks.tick()).await.is_ok() {
            let (_, silent) = self.peers.names();
            if silent.is_empty() || self.peers.refused().is_some() {
                return;
            }
        }
    }

    /// An order that has begun is finished, whichever agents answer now.
    fn check_third_regions(&self) -> Result<(), Refused> {
        let service = self.fleet.services.get(&self.order.plan.service);
        let Some(service) = service.filter(|_| !self.emergency.has_begun(&self.order)) else { return Ok(()) };
        let answering = self.peers.presence(&self.emergency.region).into_values().map(|agent| agent.region);
        emergency::check_third_regions(&service.manifest, &self.order, &answering.collect())
    }

    async fn take_outcomes(&mut self) -> Result<(), String> {
        let reports = self.emergency.executor.unacknowledged().into_iter().filter(|report| report.job.run == self.run);
        for report in reports.collect::<Vec<_>>() {
            let intent = IntentId::from(&report.job);
            self.close(&report.job.step, report.job.direction, intent.seq, report.outcome).await?;
            self.emergency.executor.acknowledge(&intent).await.map_err(|error| error.to_string())?;
        }
        for (seq, outcome) in self.peers.take_outcomes() {
            let open = self.open_intents().into_iter().find(|(_, _, _, open)| *open == seq);
            if let Some((_, step, direction, _)) = open {
                self.close(&step, direction, seq, outcome).await?;
            }
        }
        Ok(())
    }

    async fn close(
        &mut self,
        step: &StepId,
        direction: Direction,
        seq: IntentSeq,
        outcome: Outcome,
    ) -> Result<(), String> {
        let (run, step) = (self.run.clone(), step.clone());
        self.commit(Command::CloseIntent { run, step, direction, seq, outcome }).await
    }

    async fn decide(&mut self) -> Result<(), String> {
        if self.again.swap(false, Ordering::Relaxed)
            && let Some(again) = self.own_run().and_then(emergency::again)
        {
            self.commit(again).await?;
        }
        let now = self.emergency.now();
        if self.leases_left().is_zero() {
            let consent = self.own_run().map(|run| emergency::consent(run, &self.order, &self.approvals, now));
            for approve in consent.unwrap_or_default() {
                self.commit(approve).await?;
            }
        }
        let view = self.view(now);
        let mut due = engine::next(&self.fleet, &view);
        due.extend(stall::due(&self.fleet, &self.stalls(now), now));
        for command in due.into_iter().take(DECISIONS_MAX) {
            self.commit(command).await?;
        }
        if self.is_granted() {
            let recorded = self.emergency.record(&self.order, &self.approvals, true).await;
            recorded.map_err(|status| status.message().to_owned())?;
            self.emergency.known.note_granted(&self.order.plan);
        }
        Ok(())
    }

    /// Applies and records a command. A refused command changes nothing and is not written.
    async fn commit(&mut self, command: Command) -> Result<(), String> {
        let now = self.emergency.now();
        let mut next = self.fleet.clone();
        if let Reply::Refused(refusal) = next.apply(now, &command).reply {
            tracing::debug!(run = %self.run, reason = %refusal, "not decided");
            return Ok(());
        }
        self.decisions.decide(now, &command).await?;
        self.fleet = next;
        Ok(())
    }

    fn hand_out(&mut self) {
        let now = self.emergency.now();
        for (agent, step, direction, _) in self.open_intents() {
            let Some(job) = engine::job(&self.fleet, &self.run, &step, direction, now) else { continue };
            if agent == self.emergency.agent {
                // If the outcome exists already, it is collected with the others.
                self.emergency.executor.offer(job);
            } else {
                self.peers.carry(&agent, &job);
            }
        }
    }

    fn open_intents(&self) -> Vec<(AgentId, StepId, Direction, IntentSeq)> {
        let open = self.own_run().into_iter().flat_map(Run::open_intents);
        open.map(|(step, direction, intent)| (intent.agent.clone(), step.id.clone(), direction, intent.seq)).collect()
    }

    fn own_run(&self) -> Option<&Run> {
        self.fleet.runs.get(&self.run)
    }

    /// May the target write?
    fn is_granted(&self) -> bool {
        let service = self.fleet.services.get(&self.order.plan.service);
        let authority = service.and_then(|service| service.authority.get(&self.order.plan.to));
        authority.is_some_and(|authority| authority.state == AuthorityState::Granted)
    }

    /// How long a lease of the old region can still be alive, as far as this agent can know.
    fn leases_left(&self) -> Duration {
        if self.is_granted() {
            return Duration::ZERO;
        }
        self.leases_end_after.saturating_sub(self.emergency.clock.stamp().certainly_since(self.began))
    }

    fn view(&self, now: Timestamp) -> View {
        let own = AgentPresence { region: self.emergency.region.clone(), last_heard: now, load: 0 };
        let mut agents = self.peers.presence(&self.emergency.region);
        agents.insert(self.emergency.agent.clone(), own);
        let signals = self.emergency.board.present();
        let services = self.fleet.services.iter();
        View {
            now,
            agents,
            agent_silence: AGENT_SILENCE,
            led_since: self.led_since,
            active: BTreeMap::new(),
            health: services.map(|(id, it)| (id.clone(), Health::from_signals(&it.manifest, &signals))).collect(),
        }
    }

    fn stalls(&self, now: Timestamp) -> stall::Reported {
        let own = self.emergency.executor.stalls().into_iter().map(|(intent, stalled)| {
            let since = now.minus(stalled.lasted);
            ((intent.service, intent.seq), Stall { kind: stalled.kind, reason: stalled.reason, since })
        });
        let mut all = self.peers.stalls();
        all.insert(self.emergency.agent.clone(), own.collect());
        all
    }

    fn show(&self, ended: Option<String>) {
        let now = self.emergency.now();
        let Some(run) = self.own_run() else { return };
        let waits = alerts::waits(&self.fleet, run, now).iter().map(Into::into).collect();
        let shown = v1::GetRunResponse { run: Some(run.into()), waits, now: now.as_millis(), ..Default::default() };
        let (joined, silent) = self.peers.names();
        self.shown.send_replace(v1::EmergencyRunResponse {
            run: Some(shown),
            leases_left_ms: duration_millis(self.leases_left()),
            joined,
            silent,
            ended,
        });
    }
}
