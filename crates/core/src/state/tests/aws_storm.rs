//! Every event of AWS Health reaches people once, while agents, leader, table and receivers fail at random.
//!
//! The replicated state, the leader's decisions, the agents' executor and their way with a message are the real ones. Clock, queues,
//! table and receivers are played here from a seed, a second a step. The table is one for both regions, as a global table is after
//! a second. One queue is behind the FIFO topics of both regions.
//!
//! PagerDuty shows each event exactly once. So does the queue behind the topics, unless all of this happens: the record
//! of the first notification is missing (the table missed the event, or the sender or its answer was lost), the quorum
//! is lost after that notification, and the repeat comes after the five minutes for which the queue drops it. Chat
//! shows it once, unless a notification was not recorded. In every receiver at most one notification of an event has no
//! mark, and one that is missing is shown as UNKNOWN.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::random_walk::Rng;
use crate::agent::execute::{self, IntentProgress, NextAction, repeat};
use crate::alerts::notification::{self, DeliveryState};
use crate::apply::aws_event_command;
use crate::controller::engine::{AgentPresence, LeaderView};
use crate::fixtures::{EAST, WEST, agent, at, cluster, region, service};
use crate::manifest::{Channel, Manifest, Notification, Payload, Receiver, Severity};
use crate::model::ids::{AgentId, IntentSeq, RegionId};
use crate::plan::Action;
use crate::plan::job::{CallResult, Job, ResourceObservation};
use crate::state::aws_event::intake::{
    self, ClaimState, Intake, IntakeAction, IntakeAges, IntakeHistory, IntakeResult,
};
use crate::state::aws_event::{self, AwsEventDetails};
use crate::state::run::{Outcome, OutcomeResult};
use crate::state::{ClusterState, Command};

const SEEDS: u64 = 100;
/// Of one seed: ten thousand together.
const EVENTS: u64 = 100;
/// Events arrive, and faults begin, in the first seconds.
const FAULT_PERIOD: u64 = 400;
/// By then every notification must be settled.
const SETTLE_DEADLINE: u64 = 7_200;

/// A FIFO topic and PagerDuty know repeats by their key, Slack does not.
const FIFO: &str = "sns-notify-oncall";
const PAGER: &str = "notify-pager";
const CHAT: &str = "notify-chat";
const CHANNELS: [&str; 3] = [FIFO, PAGER, CHAT];

/// As in the agent's shell: seconds.
const DIRECT_DELIVERY_AFTER: u64 = intake::DIRECT_DELIVERY_AFTER.as_secs();
const VISIBILITY_TIMEOUT: u64 = 120;
const ABANDONED_AFTER: u64 = intake::ABANDONED_AFTER.as_secs();
const FIFO_DEDUP_WINDOW: u64 = 300;

#[derive(Clone, Copy, Debug, PartialEq)]
enum PlantedBug {
    Nothing,
    /// An agent sends a notification again though nobody knows whether the first one arrived.
    RepeatsBlindly,
    /// An agent does not query the table before it reports an event.
    IgnoresTheTable,
    /// An agent that claims an event does not consider that the mesh may have sent it.
    TrustsItsClaim,
    /// An agent that notifies people itself does not record which receivers it missed.
    ForgetsChannels,
}

/// The notifications of one event at one receiver: the time of each, and whether it was marked as a possible repeat.
type ReceivedNotifications = BTreeMap<(String, String), Vec<(u64, bool)>>;

#[derive(Default)]
struct Tally {
    faults: BTreeMap<&'static str, u32>,
    channels: BTreeMap<&'static str, Counts>,
    violations: Vec<String>,
}

/// Events, by how often one receiver showed them.
#[derive(Debug, Default, PartialEq)]
struct Counts {
    once: u64,
    /// More than once, and all notifications but one were marked as repeats.
    marked: u64,
    /// Not at all, and `meshctl alert list` shows it as UNKNOWN.
    unknown: u64,
}

struct Agent {
    region: RegionId,
    down_until: u64,
    last_seen_at: u64,
    /// Lost in a crash.
    has_channels: bool,
    sent: BTreeMap<String, aws_event::DirectDelivery>,
    claimed: BTreeMap<String, u64>,
    /// Events that the mesh has and the table missed. True: the agent has entered the event since.
    committed: BTreeMap<String, bool>,
    tasks: Vec<MessageTask>,
    /// On its disk.
    journal: BTreeMap<IntentSeq, Work>,
}

/// The processing of one message.
struct MessageTask {
    event: String,
    intake: Intake,
    action: IntakeAction,
    deadline: u64,
    /// It waits for a leader.
    awaits_leader: bool,
    /// Notifications that are sent without the mesh, with the attempts at each.
    sending: Vec<(Job, u32)>,
    accepted: Vec<Job>,
    has_unknown_outcome: bool,
}

struct Work {
    job: Job,
    progress: IntentProgress,
    offered_at: u64,
    called_at: u64,
    /// When a call was sent that may have been applied.
    unknown_since: Option<u64>,
    outcome: Option<Outcome>,
}

struct Storm {
    planted: PlantedBug,
    rng: Rng,
    now: u64,
    cluster: ClusterState,
    agents: BTreeMap<AgentId, Agent>,
    /// Messages by region and event, and when each can be received.
    queues: BTreeMap<(RegionId, String), u64>,
    published: BTreeMap<String, u64>,
    /// With the time of each entry.
    table: BTreeMap<String, (ClaimState, u64)>,
    table_back_at: u64,
    quorum_back_at: u64,
    without_quorum: BTreeSet<u64>,
    channel_back_at: BTreeMap<String, u64>,
    /// Keys that a receiver knows, and since when.
    keys: BTreeMap<String, u64>,
    received: ReceivedNotifications,
    /// Events for which the table did not answer, or had no entry though the mesh knew the event.
    table_missed: BTreeSet<String>,
    /// Events that an agent sent without the mesh.
    sent_directly: BTreeSet<String>,
    /// Events and receivers with a notification whose answer was lost, or whose agent was lost before it recorded the
    /// answer.
    unrecorded: BTreeSet<(String, String)>,
    /// What happened to each event, for the message of a failure.
    traces: BTreeMap<String, Vec<String>>,
    faults: BTreeMap<&'static str, u32>,
}

fn manifest(cluster: &mut ClusterState) -> &mut Manifest {
    &mut cluster.services.get_mut(&service("shop")).expect("the fixture has it").manifest
}

fn details() -> AwsEventDetails {
    let word = |text: &str| text.to_owned();
    AwsEventDetails { region: word(EAST), service: word("RDS"), category: word("issue"), ..AwsEventDetails::default() }
}

/// The last part of its key is the event, the one before it the receiver.
fn event_and_channel(job: &Job) -> (String, String) {
    let mut parts = job.key.rsplit('/').map(str::to_owned);
    let event = parts.next().unwrap_or_default();
    (event, parts.next().unwrap_or_default())
}

fn ages(now: u64, published: u64, agent: &Agent) -> IntakeAges {
    IntakeAges {
        event: Duration::from_secs(now - published),
        leader_silence: Duration::from_secs(now - agent.last_seen_at),
    }
}

fn pick(rng: &mut Rng, len: usize) -> usize {
    usize::try_from(rng.roll(len as u64)).expect("small")
}

impl Storm {
    fn new(seed: u64, planted: PlantedBug) -> Self {
        let mut cluster = cluster();
        let webhook = |name: &str, payload| Notification {
            name: name.to_owned(),
            severity: Severity::Info,
            repeat: None,
            channel: Channel::Receiver(Receiver::Webhook { payload, secret: name.to_owned() }),
        };
        manifest(&mut cluster)
            .notifications
            .extend([webhook("pager", Payload::Pagerduty), webhook("chat", Payload::Slack)]);
        let agents =
            [("east-a", EAST), ("east-b", EAST), ("west-a", WEST), ("west-b", WEST)].map(|(name, region_name)| {
                let (sent, claimed) = (BTreeMap::new(), BTreeMap::new());
                let (tasks, journal) = (Vec::new(), BTreeMap::new());
                (
                    agent(name),
                    Agent {
                        region: region(region_name),
                        down_until: 0,
                        last_seen_at: 0,
                        has_channels: true,
                        sent,
                        claimed,
                        committed: BTreeMap::new(),
                        tasks,
                        journal,
                    },
                )
            });
        Self {
            planted,
            rng: Rng(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15)),
            now: 1,
            cluster,
            agents: agents.into(),
            queues: BTreeMap::new(),
            published: BTreeMap::new(),
            table: BTreeMap::new(),
            table_back_at: 0,
            quorum_back_at: 0,
            without_quorum: BTreeSet::new(),
            channel_back_at: BTreeMap::new(),
            keys: BTreeMap::new(),
            received: ReceivedNotifications::new(),
            table_missed: BTreeSet::new(),
            sent_directly: BTreeSet::new(),
            unrecorded: BTreeSet::new(),
            traces: BTreeMap::new(),
            faults: BTreeMap::new(),
        }
    }

    fn fault(&mut self, name: &'static str) {
        let count = self.faults.entry(name).or_default();
        *count += 1;
    }

    fn record(&mut self, event: &str, message: &str) {
        self.traces.entry(event.to_owned()).or_default().push(format!("{} {message}", self.now));
    }

    fn has_quorum(&self) -> bool {
        self.now >= self.quorum_back_at
    }

    fn is_table_available(&self) -> bool {
        self.now >= self.table_back_at
    }

    fn run(mut self, tally: &mut Tally) {
        for event in 0..EVENTS {
            let (name, first) = (format!("c-{event:03}"), 1 + self.rng.roll(FAULT_PERIOD / 2));
            self.published.insert(name.clone(), first);
            let one_region = self.rng.roll(10);
            for (nth, region_name) in (0..).zip([EAST, WEST]) {
                if one_region == nth {
                    self.fault("the rule of one region is disabled");
                    continue;
                }
                self.queues.insert((region(region_name), name.clone()), first + self.rng.roll(4));
            }
        }
        while self.now < FAULT_PERIOD || !self.is_settled() {
            assert!(
                self.now < SETTLE_DEADLINE,
                "notifications are open two hours after the last fault: {:?}",
                self.queues
            );
            if self.now < FAULT_PERIOD {
                self.inject_fault();
            }
            self.receive();
            for name in self.agents.keys().cloned().collect::<Vec<_>>() {
                let Some(mut agent) = self.agents.remove(&name) else { continue };
                if self.now >= agent.down_until {
                    self.tick_agent(&name, &mut agent);
                }
                self.agents.insert(name, agent);
            }
            if self.has_quorum() {
                self.run_leader();
            } else {
                self.without_quorum.insert(self.now);
            }
            self.now += 1;
        }
        self.check(tally);
    }

    fn inject_fault(&mut self) {
        let (now, duration) = (self.now, 5 + self.rng.roll(100));
        match self.rng.roll(150) {
            0 => {
                self.fault("no quorum");
                self.quorum_back_at = now + duration;
            }
            1 => {
                self.fault("the table does not answer");
                self.table_back_at = now + duration;
            }
            2..=4 => {
                self.fault("a channel is down");
                let channel = CHANNELS[pick(&mut self.rng, 3)];
                self.channel_back_at.insert(channel.to_owned(), now + duration / 2);
            }
            5 => {
                let lost = pick(&mut self.rng, 4);
                let name = self.agents.keys().nth(lost).cloned().expect("there are four");
                let mut agent = self.agents.remove(&name).expect("it is there");
                self.crash(&mut agent, "an agent is lost");
                self.agents.insert(name, agent);
            }
            _ => {}
        }
    }

    /// What it has in memory is lost.
    fn crash(&mut self, agent: &mut Agent, reason: &'static str) {
        self.fault(reason);
        let longest = if self.rng.roll(5) == 0 { 400 } else { 60 };
        agent.down_until = self.now + 1 + self.rng.roll(longest);
        for task in std::mem::take(&mut agent.tasks) {
            self.record_lost(&task);
        }
        self.unrecorded.extend(agent.journal.values().map(|work| event_and_channel(&work.job)));
        agent.has_channels = false;
        agent.sent.clear();
        agent.claimed.clear();
        agent.committed.clear();
    }

    fn record_lost(&mut self, task: &MessageTask) {
        if matches!(task.action, IntakeAction::Notify { .. }) {
            self.unrecorded.extend(CHANNELS.map(|channel| (task.event.clone(), channel.to_owned())));
        }
    }

    /// Each message that can be received goes to an agent of its region.
    fn receive(&mut self) {
        let now = self.now;
        for ((region_name, event), visible_at) in &mut self.queues {
            let up = |agent: &&mut Agent| agent.region == *region_name && agent.down_until <= now;
            let mut up: Vec<&mut Agent> = self.agents.values_mut().filter(up).collect();
            if *visible_at > now || up.is_empty() {
                continue;
            }
            *visible_at = now + VISIBILITY_TIMEOUT;
            let chosen = pick(&mut self.rng, up.len());
            let agent = &mut up[chosen];
            if agent.tasks.iter().any(|task| task.event == *event) {
                continue;
            }
            let claimed = agent.claimed.get(event).is_some_and(|at| now - at >= ABANDONED_AFTER);
            let is_committed = agent.committed.contains_key(event);
            let history = IntakeHistory { sent_by: agent.sent.get(event).cloned(), claimed, is_committed };
            let (intake, action) = Intake::begin(true, history, ages(now, self.published[event], agent));
            let deadline = now + DIRECT_DELIVERY_AFTER + if region_name.as_str() == WEST { 5 } else { 0 };
            let (sending, accepted, event) = (Vec::new(), Vec::new(), event.clone());
            agent.tasks.push(MessageTask {
                event,
                intake,
                action,
                deadline,
                awaits_leader: false,
                sending,
                accepted,
                has_unknown_outcome: false,
            });
        }
    }

    fn tick_agent(&mut self, name: &AgentId, agent: &mut Agent) {
        if self.has_quorum() {
            (agent.last_seen_at, agent.has_channels) = (self.now, true);
        }
        if self.is_table_available() && self.now.is_multiple_of(intake::BACKFILL_INTERVAL.as_secs()) {
            for (event, is_inserted) in agent.committed.iter_mut().filter(|(_, is_inserted)| !**is_inserted) {
                self.table.entry(event.clone()).or_insert((ClaimState::Unclaimed, self.now));
                *is_inserted = true;
            }
        }
        for mut task in std::mem::take(&mut agent.tasks) {
            if self.now >= agent.down_until && self.advance(agent, &mut task) {
                agent.tasks.push(task);
            } else if self.now < agent.down_until {
                self.record_lost(&task);
            }
        }
        for seq in agent.journal.keys().copied().collect::<Vec<_>>() {
            let Some(mut work) = agent.journal.remove(&seq) else { continue };
            if self.now >= agent.down_until {
                self.execute(agent, &mut work);
            }
            let reports = self.has_quorum() && self.now >= agent.down_until;
            if !(reports && self.report_outcome(name, seq, &work)) {
                agent.journal.insert(seq, work);
            }
        }
    }

    /// False: the message is done with, or comes again.
    fn advance(&mut self, agent: &mut Agent, task: &mut MessageTask) -> bool {
        loop {
            let (event, table) = (task.event.clone(), self.is_table_available());
            if !table
                && !matches!(
                    task.action,
                    IntakeAction::Report { .. }
                        | IntakeAction::Notify { .. }
                        | IntakeAction::Delete
                        | IntakeAction::Requeue { .. }
                )
            {
                self.table_missed.insert(event.clone());
            }
            let result = match task.action.clone() {
                IntakeAction::Lookup if self.planted == PlantedBug::IgnoresTheTable => {
                    IntakeResult::Lookup(Some(ClaimState::Unclaimed))
                }
                IntakeAction::Lookup => IntakeResult::Lookup(table.then(|| match self.table.get(&event) {
                    Some((ClaimState::Claimed, at)) if self.now - at >= ABANDONED_AFTER => ClaimState::Abandoned,
                    Some((claim, _)) => claim.clone(),
                    None => ClaimState::Unclaimed,
                })),
                IntakeAction::Report { .. } if !self.has_quorum() && self.now < task.deadline => {
                    task.awaits_leader = true;
                    return true;
                }
                IntakeAction::Report { .. } if !self.has_quorum() => {
                    IntakeResult::Timeout { has_channels: agent.has_channels }
                }
                IntakeAction::Report { .. } if std::mem::take(&mut task.awaits_leader) => IntakeResult::Outdated,
                IntakeAction::Report { sent_by, repeated } => {
                    let details = if repeated { details().marked_as_repeat() } else { details() };
                    let region = agent.region.clone();
                    let report = aws_event_command(&self.cluster, &self.view(), region, (event, details), sent_by);
                    self.cluster.apply(at(self.now), &report);
                    IntakeResult::Committed
                }
                IntakeAction::Insert => {
                    if table {
                        self.table.entry(event).or_insert((ClaimState::Unclaimed, self.now));
                    } else {
                        agent.committed.entry(event).or_default();
                    }
                    IntakeResult::Inserted(table)
                }
                IntakeAction::Claim => IntakeResult::Claimed(table.then(|| {
                    let is_new = !self.table.contains_key(&event);
                    if is_new && self.cluster.events.contains_key(&event) {
                        self.table_missed.insert(event.clone());
                    }
                    self.table.entry(event).or_insert((ClaimState::Claimed, self.now));
                    is_new
                })),
                IntakeAction::Notify { repeated } => match self.notify_directly(agent, task, repeated) {
                    Some(sent) => IntakeResult::Notified(sent),
                    None => return self.now >= agent.down_until,
                },
                IntakeAction::Confirm { sent_by } => {
                    if table {
                        self.table.insert(event, (ClaimState::Sent(sent_by), self.now));
                    }
                    IntakeResult::Settled
                }
                IntakeAction::ReleaseClaim => {
                    if table && matches!(self.table.get(&event), Some((ClaimState::Claimed, _))) {
                        self.table.remove(&event);
                    }
                    IntakeResult::Settled
                }
                IntakeAction::Delete => {
                    self.queues.remove(&(agent.region.clone(), event));
                    return false;
                }
                IntakeAction::Requeue { claimed } => {
                    if claimed {
                        agent.claimed.entry(event).or_insert(self.now);
                    }
                    return false;
                }
            };
            let mut ages = ages(self.now, self.published[&task.event], agent);
            if self.planted == PlantedBug::TrustsItsClaim {
                ages.leader_silence = Duration::MAX;
            }
            self.record(&task.event, &format!("{}: {result:?}", agent.region));
            task.action = task.intake.next(result, ages);
        }
    }

    /// One attempt at each notification in five seconds. None: it goes on, or the agent is lost.
    fn notify_directly(
        &mut self,
        agent: &mut Agent,
        task: &mut MessageTask,
        repeated: bool,
    ) -> Option<Option<aws_event::DirectDelivery>> {
        if task.sending.is_empty() {
            self.fault("people are notified without the mesh");
            self.sent_directly.insert(task.event.clone());
            let details = details();
            let event = (task.event.as_str(), &details);
            let jobs =
                aws_event::direct_jobs([&*manifest(&mut self.cluster)].into_iter(), &agent.region, event, repeated);
            task.sending = jobs.into_iter().map(|job| (job, 0)).collect();
        }
        if !self.now.is_multiple_of(5) {
            return None;
        }
        for (job, attempts) in std::mem::take(&mut task.sending) {
            match self.deliver(agent, &job)? {
                CallResult::Accepted { .. } => task.accepted.push(job),
                CallResult::Unknown { .. } => {
                    task.has_unknown_outcome = true;
                    if notification::deduplicates(&job.action) {
                        task.sending.push((job, attempts + 1));
                    }
                }
                CallResult::NotApplied { .. } | CallResult::Rejected { .. } if attempts < 17 => {
                    task.sending.push((job, attempts + 1));
                }
                CallResult::NotApplied { .. } | CallResult::Rejected { .. } => {}
            }
        }
        if !task.sending.is_empty() {
            return None;
        }
        if task.accepted.is_empty() && !task.has_unknown_outcome {
            return Some(None);
        }
        let manifests =
            [&*manifest(&mut self.cluster)].into_iter().filter(|_| self.planted != PlantedBug::ForgetsChannels);
        let sent_by = aws_event::direct_delivery(agent.region.as_str(), manifests, &task.accepted);
        agent.sent.insert(task.event.clone(), sent_by.clone());
        Some(Some(sent_by))
    }

    /// None: the agent is lost before it receives the outcome.
    fn deliver(&mut self, agent: &mut Agent, job: &Job) -> Option<CallResult> {
        let ((event, channel), result) = (event_and_channel(job), self.attempt(agent, job));
        self.record(&event, &format!("{} sends intent {} to {channel}: {result:?}", agent.region, job.token.intent));
        result
    }

    fn attempt(&mut self, agent: &mut Agent, job: &Job) -> Option<CallResult> {
        let (_, channel) = event_and_channel(job);
        let (reason, reference) = ("it broke".to_owned(), "ok".to_owned());
        if self.channel_back_at.get(&channel).is_some_and(|back| self.now < *back) {
            return Some(CallResult::NotApplied { reason });
        }
        let roll = if self.now < FAULT_PERIOD { self.rng.roll(1_000) } else { 999 };
        if !matches!(roll, 0..=4 | 10..=29 | 50..=89) {
            self.accept_at_receiver(job);
        }
        if roll < 50 {
            self.unrecorded.insert(event_and_channel(job));
        }
        match roll {
            0..=4 => self.crash(agent, "an agent is lost before it sends"),
            5..=9 => self.crash(agent, "an agent is lost between sending and recording"),
            10..=29 => {
                self.fault("a request is lost");
                return Some(CallResult::Unknown { reason });
            }
            30..=49 => {
                self.fault("an answer is lost");
                return Some(CallResult::Unknown { reason });
            }
            50..=89 => {
                self.fault("a receiver answers 500");
                return Some(CallResult::NotApplied { reason });
            }
            _ => return Some(CallResult::Accepted { reference }),
        }
        None
    }

    /// A receiver takes the notification, and people see it, unless it is known by its key.
    fn accept_at_receiver(&mut self, job: &Job) {
        let (key, message, dedup_window) = match &job.action {
            Action::SnsNotify { message, .. } => (Some(job.key.clone()), message, FIFO_DEDUP_WINDOW),
            Action::Notify { receiver, alert } => {
                (receiver.supports_dedup_key().then(|| alert.key.clone()), &alert.message, u64::MAX)
            }
            other => panic!("{other:?} is no notification"),
        };
        if let Some(key) = key {
            if self.keys.get(&key).is_some_and(|since| self.now - since < dedup_window) {
                return;
            }
            self.keys.insert(key, self.now);
        }
        self.received
            .entry(event_and_channel(job))
            .or_default()
            .push((self.now, message.contains(aws_event::REPEAT_WARNING)));
    }

    /// As the agent's executor does it, with what the providers answer.
    fn execute(&mut self, agent: &mut Agent, work: &mut Work) {
        if work.outcome.is_some() {
            return;
        }
        work.progress.elapsed = Duration::from_secs(self.now - work.offered_at);
        work.progress.since_call = Duration::from_secs(self.now - work.called_at);
        let observation = self.observe(work);
        match execute::next(&work.job, &work.progress, &observation, self.has_quorum()) {
            NextAction::Call { before } => {
                work.progress.record_call_started(&before);
                work.called_at = self.now;
                let unknown_since = *work.unknown_since.get_or_insert(self.now);
                if let Some(result) = self.deliver(agent, &work.job) {
                    work.progress.record_call_ended(result);
                    work.unknown_since = work.progress.maybe_applied.then_some(unknown_since);
                }
            }
            NextAction::Wait(_) => {}
            NextAction::Finish(outcome) => work.outcome = Some(outcome),
        }
    }

    fn observe(&self, work: &Work) -> ResourceObservation {
        let (progress, now) = (&work.progress, at(self.now));
        if progress.accepted.is_some() {
            return ResourceObservation::Satisfied { read_back: "{}".to_owned() };
        }
        let job = work.job.for_provider(work.unknown_since.map(at), Some(now));
        let may_repeat = match &job.action {
            Action::Notify { receiver, .. } => receiver.supports_dedup_key() || job.maybe_sent_since.is_none(),
            _ => repeat::check_dedup_window(&job, None, now).is_ok(),
        };
        match may_repeat || self.planted == PlantedBug::RepeatsBlindly {
            true => ResourceObservation::Ready { before: "{}".to_owned() },
            false => ResourceObservation::Ambiguous { reason: "it may have been sent".to_owned() },
        }
    }

    /// The agent reports an outcome. True: it may forget the notification.
    fn report_outcome(&mut self, name: &AgentId, seq: IntentSeq, work: &Work) -> bool {
        let id = &work.job.service;
        let topic = match notification::find_assigned(&self.cluster, id, seq) {
            Some((_, _, DeliveryState::Assigned { agent, topic, .. })) if agent == name => topic.clone(),
            _ => return work.outcome.is_some(),
        };
        let Some(outcome) = &work.outcome else { return false };
        let outcome = match outcome.result {
            OutcomeResult::Done => DeliveryState::Published { agent: name.clone(), topic, rejected: Vec::new() },
            OutcomeResult::Refused { .. } => DeliveryState::Refused { reason: outcome.detail.clone() },
            OutcomeResult::Unknown => {
                notification::unknown_delivery(&self.cluster.services[id], &work.job.step, &outcome.detail)
            }
        };
        self.record(&event_and_channel(&work.job).0, &format!("{name} closes intent {seq}: {outcome:?}"));
        self.cluster.apply(at(self.now), &Command::FinishNotification { service: id.clone(), seq, outcome });
        true
    }

    /// Without the agent that is acting at the moment.
    fn view(&self) -> LeaderView {
        let presence = self.agents.iter().map(|(name, agent)| {
            (name.clone(), AgentPresence { region: agent.region.clone(), last_seen: at(agent.last_seen_at), load: 0 })
        });
        LeaderView {
            now: at(self.now),
            agents: presence.collect(),
            agent_timeout: Duration::from_secs(6),
            leader_since: at(self.quorum_back_at),
            active_health: BTreeMap::new(),
            health: BTreeMap::new(),
        }
    }

    fn run_leader(&mut self) {
        let now = at(self.now);
        for command in notification::due(&self.cluster, &self.view()) {
            self.cluster.apply(now, &command);
        }
        for (name, job) in notification::jobs(&self.cluster, now) {
            let Some(agent) = self.agents.get_mut(&name).filter(|agent| agent.down_until <= self.now) else { continue };
            agent.journal.entry(job.token.intent).or_insert_with(|| Work {
                job,
                progress: IntentProgress::default(),
                offered_at: self.now,
                called_at: self.now,
                unknown_since: None,
                outcome: None,
            });
        }
    }

    fn is_settled(&self) -> bool {
        let is_open = |delivery: &DeliveryState| {
            !matches!(delivery, DeliveryState::Published { .. } | DeliveryState::Failed { .. })
        };
        self.queues.is_empty()
            && !notification::all_alerts(&self.cluster).any(|entry| entry.alert.deliveries.values().any(is_open))
    }

    fn check(self, tally: &mut Tally) {
        for (name, count) in &self.faults {
            *tally.faults.entry(*name).or_default() += *count;
        }
        for (event, channel) in (0..EVENTS).flat_map(|event| CHANNELS.map(|channel| (format!("c-{event:03}"), channel)))
        {
            let received = self.received.get(&(event.clone(), channel.to_owned())).cloned().unwrap_or_default();
            let mut deliveries = self.cluster.events[&event].alerts.values().flat_map(|alert| &alert.deliveries);
            let is_shown_as_unknown = deliveries
                .any(|(step, delivery)| step.as_str() == channel && matches!(delivery, DeliveryState::Failed { .. }));
            let is_direct = self.sent_directly.contains(&event);
            let is_unrecorded = self.unrecorded.contains(&(event.clone(), channel.to_owned()))
                || (is_direct && self.table_missed.contains(&event));
            let is_marked = received.iter().filter(|(_, is_marked)| !is_marked).count() <= 1;
            let counts = tally.channels.entry(channel).or_default();
            match (channel, received.len()) {
                (_, 1) => counts.once += 1,
                (CHAT, 0) if is_unrecorded && is_shown_as_unknown => counts.unknown += 1,
                (CHAT, 2..) if is_unrecorded && is_marked => counts.marked += 1,
                // With a quorum the mesh repeats a notification in time.
                (FIFO, 2..) if is_unrecorded && is_marked && self.lacked_quorum(received[0].0, received[received.len() - 1].0) => counts.marked += 1,
                (_, count) => tally.violations.push(format!(
                    "{event} was seen {count} times in {channel}: {received:?}; unrecorded: {is_unrecorded}, alone: {is_direct}: {:?}",
                    self.traces.get(&event)
                )),
            }
        }
    }

    fn lacked_quorum(&self, from: u64, until: u64) -> bool {
        self.without_quorum.range(from..until).next().is_some()
    }
}

fn storm(planted: PlantedBug, seeds: std::ops::RangeInclusive<u64>) -> Tally {
    let mut tally = Tally::default();
    for seed in seeds {
        let before = tally.violations.len();
        Storm::new(seed, planted).run(&mut tally);
        tally
            .violations
            .iter_mut()
            .skip(before)
            .for_each(|violations| violations.insert_str(0, &format!("seed {seed}: ")));
    }
    tally
}

#[test]
fn ten_thousand_events_are_each_notified_once_while_everything_fails() {
    let Tally { faults, channels, violations } = storm(PlantedBug::Nothing, 1..=SEEDS);
    assert!(
        violations.is_empty(),
        "{} of {channels:?}: {:#?}",
        violations.len(),
        &violations[..violations.len().min(20)]
    );
    assert_eq!(channels[PAGER], Counts { once: SEEDS * EVENTS, marked: 0, unknown: 0 });
    for fault in [
        "the rule of one region is disabled",
        "no quorum",
        "the table does not answer",
        "a channel is down",
        "an agent is lost",
        "an agent is lost before it sends",
        "an agent is lost between sending and recording",
        "a request is lost",
        "an answer is lost",
        "a receiver answers 500",
        "people are notified without the mesh",
    ] {
        assert!(faults.get(fault).is_some_and(|count| *count >= 50), "hardly ever: {fault}: {faults:#?}");
    }
    // Each of them has its reason, and they stay as rare as docs/guides/notifications.md says.
    assert!(
        channels[FIFO].marked <= 10 && channels[CHAT].marked <= 1_000 && channels[CHAT].unknown <= 15,
        "{channels:?}"
    );
}

#[test]
fn each_planted_bug_of_an_agent_is_found() {
    for planted in [
        PlantedBug::RepeatsBlindly,
        PlantedBug::IgnoresTheTable,
        PlantedBug::TrustsItsClaim,
        PlantedBug::ForgetsChannels,
    ] {
        assert!(
            (1..=SEEDS).any(|seed| !storm(planted, seed..=seed).violations.is_empty()),
            "{planted:?} was not found"
        );
    }
}
