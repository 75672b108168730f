//! Every event of AWS Health reaches people once, while agents, leader, table and channels fail at random.
//!
//! The replicated state, the leader's decisions, the agents' executor and their way with a message are the real ones. Clock, queues,
//! table and receivers are played here from a seed, a second a step. The table is one for both regions, as a global table is after
//! a second. One queue is behind the FIFO topics of both regions.
//!
//! PagerDuty shows each event exactly once. So does the queue behind the topics, unless all of this happens: the record of the
//! first notice is missing (the table missed the event, or the sender or its answer was lost), the quorum is lost after that notice,
//! and the repeat comes after the five minutes for which the queue drops it.
//! Chat shows it once, unless a notice was not recorded. In every channel at most one
//! notice of an event has no mark, and one that is missing is shown as UNKNOWN.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::walk::Dice;
use crate::agent::execute::{self, Next, Progress, repeat};
use crate::alerts::notification::{self, Telling};
use crate::apply::report_of_aws_event;
use crate::controller::engine::{AgentPresence, View};
use crate::fixtures::{EAST, WEST, agent, at, fleet, region, service};
use crate::manifest::{Channel, Manifest, Notice, Outlet, Payload, Severity};
use crate::model::ids::{AgentId, IntentSeq, RegionId};
use crate::plan::Action;
use crate::plan::job::{CallResult, Job, Observation};
use crate::state::aws_event::intake::{self, Act, Ages, Heard, Intake, Known, Memory};
use crate::state::aws_event::{self, AwsFacts};
use crate::state::run::{Outcome, OutcomeResult};
use crate::state::{Command, Fleet};

const SEEDS: u64 = 100;
/// Of one seed: ten thousand together.
const EVENTS: u64 = 100;
/// Events arrive, and faults begin, in the first seconds.
const TROUBLE: u64 = 400;
/// By then every notice must be settled.
const SETTLED: u64 = 7_200;

/// A FIFO topic and PagerDuty know repeats by their key, Slack does not.
const FIFO: &str = "sns-notify-oncall";
const PAGER: &str = "notify-pager";
const CHAT: &str = "notify-chat";
const CHANNELS: [&str; 3] = [FIFO, PAGER, CHAT];

/// As in the agent's shell: seconds.
const ALONE_AFTER: u64 = intake::ALONE_AFTER.as_secs();
const HIDDEN: u64 = 120;
const ABANDONED_AFTER: u64 = intake::ABANDONED_AFTER.as_secs();
const FIFO_DROPS_FOR: u64 = 300;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Planted {
    Nothing,
    /// An agent sends a notice again though nobody knows whether the first one arrived.
    RepeatsBlindly,
    /// An agent does not ask the table before it reports an event.
    IgnoresTheTable,
    /// An agent that claims an event does not consider that the mesh may have sent it.
    TrustsItsClaim,
    /// An agent that notifies people itself does not record which channels it missed.
    ForgetsChannels,
}

/// What one person saw of one event in one channel: for each notice its time, and whether it said that it may be a repeat.
type Seen = BTreeMap<(String, String), Vec<(u64, bool)>>;

#[derive(Default)]
struct Tally {
    faults: BTreeMap<&'static str, u32>,
    channels: BTreeMap<&'static str, Counts>,
    wrong: Vec<String>,
}

/// Events, by how often one channel showed them.
#[derive(Debug, Default, PartialEq)]
struct Counts {
    once: u64,
    /// More than once, and all notices but one said so.
    marked: u64,
    /// Not at all, and `meshctl alert list` shows it as UNKNOWN.
    unknown: u64,
}

struct Agent {
    region: RegionId,
    down_until: u64,
    heard_at: u64,
    /// Lost in a crash.
    knows_channels: bool,
    sent: BTreeMap<String, aws_event::SentBy>,
    claimed: BTreeMap<String, u64>,
    /// Events that the mesh has and the table missed. True: the agent has entered the event since.
    committed: BTreeMap<String, bool>,
    walks: Vec<Walk>,
    /// On its disk.
    journal: BTreeMap<IntentSeq, Work>,
}

/// The way of one message.
struct Walk {
    event: String,
    intake: Intake,
    act: Act,
    deadline: u64,
    /// It waits for a leader.
    waits: bool,
    /// Notices that are sent without the mesh, with the attempts at each.
    sending: Vec<(Job, u32)>,
    accepted: Vec<Job>,
    is_in_doubt: bool,
}

struct Work {
    job: Job,
    progress: Progress,
    offered_at: u64,
    called_at: u64,
    /// When a call was sent that may have been applied.
    doubtful_at: Option<u64>,
    outcome: Option<Outcome>,
}

struct Storm {
    planted: Planted,
    dice: Dice,
    now: u64,
    fleet: Fleet,
    agents: BTreeMap<AgentId, Agent>,
    /// Messages by region and event, and when each can be received.
    queues: BTreeMap<(RegionId, String), u64>,
    published: BTreeMap<String, u64>,
    /// With the time of each entry.
    table: BTreeMap<String, (Known, u64)>,
    table_back_at: u64,
    quorum_back_at: u64,
    without_quorum: BTreeSet<u64>,
    channel_back_at: BTreeMap<String, u64>,
    /// Keys that a receiver knows, and since when.
    keys: BTreeMap<String, u64>,
    seen: Seen,
    /// Events for which the table did not answer, or had no entry though the mesh knew the event.
    table_missed: BTreeSet<String>,
    /// Events that an agent sent without the mesh.
    sent_alone: BTreeSet<String>,
    /// Events and channels with a notice whose answer was lost, or whose agent was lost before it recorded the answer.
    unrecorded: BTreeSet<(String, String)>,
    /// What happened to each event, for the message of a failure.
    stories: BTreeMap<String, Vec<String>>,
    faults: BTreeMap<&'static str, u32>,
}

fn manifest(fleet: &mut Fleet) -> &mut Manifest {
    &mut fleet.services.get_mut(&service("maip")).expect("the fixture has it").manifest
}

fn facts() -> AwsFacts {
    let word = |text: &str| text.to_owned();
    AwsFacts { region: word(EAST), service: word("RDS"), category: word("issue"), ..AwsFacts::default() }
}

/// The last part of its key is the event, the one before it the channel.
fn about(job: &Job) -> (String, String) {
    let mut parts = job.key.rsplit('/').map(str::to_owned);
    let event = parts.next().unwrap_or_default();
    (event, parts.next().unwrap_or_default())
}

fn ages(now: u64, published: u64, agent: &Agent) -> Ages {
    Ages { event: Duration::from_secs(now - published), leader_silence: Duration::from_secs(now - agent.heard_at) }
}

fn pick(dice: &mut Dice, of: usize) -> usize {
    usize::try_from(dice.roll(of as u64)).expect("small")
}

impl Storm {
    fn new(seed: u64, planted: Planted) -> Self {
        let mut fleet = fleet();
        let webhook = |name: &str, payload| Notice {
            name: name.to_owned(),
            severity: Severity::Info,
            repeat: None,
            channel: Channel::Outlet(Outlet::Webhook { payload, secret: name.to_owned() }),
        };
        manifest(&mut fleet).notices.extend([webhook("pager", Payload::Pagerduty), webhook("chat", Payload::Slack)]);
        let agents = [("east-a", EAST), ("east-b", EAST), ("west-a", WEST), ("west-b", WEST)].map(|(name, place)| {
            let (sent, claimed) = (BTreeMap::new(), BTreeMap::new());
            let (walks, journal) = (Vec::new(), BTreeMap::new());
            (
                agent(name),
                Agent {
                    region: region(place),
                    down_until: 0,
                    heard_at: 0,
                    knows_channels: true,
                    sent,
                    claimed,
                    committed: BTreeMap::new(),
                    walks,
                    journal,
                },
            )
        });
        Self {
            planted,
            dice: Dice(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15)),
            now: 1,
            fleet,
            agents: agents.into(),
            queues: BTreeMap::new(),
            published: BTreeMap::new(),
            table: BTreeMap::new(),
            table_back_at: 0,
            quorum_back_at: 0,
            without_quorum: BTreeSet::new(),
            channel_back_at: BTreeMap::new(),
            keys: BTreeMap::new(),
            seen: Seen::new(),
            table_missed: BTreeSet::new(),
            sent_alone: BTreeSet::new(),
            unrecorded: BTreeSet::new(),
            stories: BTreeMap::new(),
            faults: BTreeMap::new(),
        }
    }

    fn fault(&mut self, name: &'static str) {
        let count = self.faults.entry(name).or_default();
        *count += 1;
    }

    fn record(&mut self, event: &str, what: &str) {
        self.stories.entry(event.to_owned()).or_default().push(format!("{} {what}", self.now));
    }

    fn has_quorum(&self) -> bool {
        self.now >= self.quorum_back_at
    }

    fn table_answers(&self) -> bool {
        self.now >= self.table_back_at
    }

    fn run(mut self, tally: &mut Tally) {
        for event in 0..EVENTS {
            let (name, first) = (format!("c-{event:03}"), 1 + self.dice.roll(TROUBLE / 2));
            self.published.insert(name.clone(), first);
            let one_region = self.dice.roll(10);
            for (nth, place) in (0..).zip([EAST, WEST]) {
                if one_region == nth {
                    self.fault("the rule of one region is disabled");
                    continue;
                }
                self.queues.insert((region(place), name.clone()), first + self.dice.roll(4));
            }
        }
        while self.now < TROUBLE || !self.is_settled() {
            assert!(self.now < SETTLED, "notices are open two hours after the last fault: {:?}", self.queues);
            if self.now < TROUBLE {
                self.break_something();
            }
            self.receive();
            for name in self.agents.keys().cloned().collect::<Vec<_>>() {
                let Some(mut agent) = self.agents.remove(&name) else { continue };
                if self.now >= agent.down_until {
                    self.act(&name, &mut agent);
                }
                self.agents.insert(name, agent);
            }
            if self.has_quorum() {
                self.lead();
            } else {
                self.without_quorum.insert(self.now);
            }
            self.now += 1;
        }
        self.judge(tally);
    }

    fn break_something(&mut self) {
        let (now, long) = (self.now, 5 + self.dice.roll(100));
        match self.dice.roll(150) {
            0 => {
                self.fault("no quorum");
                self.quorum_back_at = now + long;
            }
            1 => {
                self.fault("the table does not answer");
                self.table_back_at = now + long;
            }
            2..=4 => {
                self.fault("a channel is down");
                let channel = CHANNELS[pick(&mut self.dice, 3)];
                self.channel_back_at.insert(channel.to_owned(), now + long / 2);
            }
            5 => {
                let lost = pick(&mut self.dice, 4);
                let name = self.agents.keys().nth(lost).cloned().expect("there are four");
                let mut agent = self.agents.remove(&name).expect("it is there");
                self.crash(&mut agent, "an agent is lost");
                self.agents.insert(name, agent);
            }
            _ => {}
        }
    }

    /// What it has in memory is lost.
    fn crash(&mut self, agent: &mut Agent, why: &'static str) {
        self.fault(why);
        let longest = if self.dice.roll(5) == 0 { 400 } else { 60 };
        agent.down_until = self.now + 1 + self.dice.roll(longest);
        for walk in std::mem::take(&mut agent.walks) {
            self.note_lost(&walk);
        }
        self.unrecorded.extend(agent.journal.values().map(|work| about(&work.job)));
        agent.knows_channels = false;
        agent.sent.clear();
        agent.claimed.clear();
        agent.committed.clear();
    }

    fn note_lost(&mut self, walk: &Walk) {
        if matches!(walk.act, Act::Notify { .. }) {
            self.unrecorded.extend(CHANNELS.map(|channel| (walk.event.clone(), channel.to_owned())));
        }
    }

    /// Each message that can be received goes to an agent of its region.
    fn receive(&mut self) {
        let now = self.now;
        for ((place, event), visible_at) in &mut self.queues {
            let up = |agent: &&mut Agent| agent.region == *place && agent.down_until <= now;
            let mut up: Vec<&mut Agent> = self.agents.values_mut().filter(up).collect();
            if *visible_at > now || up.is_empty() {
                continue;
            }
            *visible_at = now + HIDDEN;
            let chosen = pick(&mut self.dice, up.len());
            let agent = &mut up[chosen];
            if agent.walks.iter().any(|walk| walk.event == *event) {
                continue;
            }
            let claimed = agent.claimed.get(event).is_some_and(|at| now - at >= ABANDONED_AFTER);
            let is_committed = agent.committed.contains_key(event);
            let memory = Memory { sent_by: agent.sent.get(event).cloned(), claimed, is_committed };
            let (intake, act) = Intake::begin(true, memory, ages(now, self.published[event], agent));
            let deadline = now + ALONE_AFTER + if place.as_str() == WEST { 5 } else { 0 };
            let (sending, accepted, event) = (Vec::new(), Vec::new(), event.clone());
            agent.walks.push(Walk {
                event,
                intake,
                act,
                deadline,
                waits: false,
                sending,
                accepted,
                is_in_doubt: false,
            });
        }
    }

    fn act(&mut self, name: &AgentId, agent: &mut Agent) {
        if self.has_quorum() {
            (agent.heard_at, agent.knows_channels) = (self.now, true);
        }
        if self.table_answers() && self.now.is_multiple_of(intake::FILL_EVERY.as_secs()) {
            for (event, is_entered) in agent.committed.iter_mut().filter(|(_, is_entered)| !**is_entered) {
                self.table.entry(event.clone()).or_insert((Known::Nobody, self.now));
                *is_entered = true;
            }
        }
        for mut walk in std::mem::take(&mut agent.walks) {
            if self.now >= agent.down_until && self.go_on(agent, &mut walk) {
                agent.walks.push(walk);
            } else if self.now < agent.down_until {
                self.note_lost(&walk);
            }
        }
        for seq in agent.journal.keys().copied().collect::<Vec<_>>() {
            let Some(mut work) = agent.journal.remove(&seq) else { continue };
            if self.now >= agent.down_until {
                self.execute(agent, &mut work);
            }
            let reports = self.has_quorum() && self.now >= agent.down_until;
            if !(reports && self.close(name, seq, &work)) {
                agent.journal.insert(seq, work);
            }
        }
    }

    /// False: the message is done with, or comes again.
    fn go_on(&mut self, agent: &mut Agent, walk: &mut Walk) -> bool {
        loop {
            let (event, table) = (walk.event.clone(), self.table_answers());
            if !table && !matches!(walk.act, Act::Report { .. } | Act::Notify { .. } | Act::Delete | Act::Leave { .. })
            {
                self.table_missed.insert(event.clone());
            }
            let heard = match walk.act.clone() {
                Act::LookUp if self.planted == Planted::IgnoresTheTable => Heard::Known(Some(Known::Nobody)),
                Act::LookUp => Heard::Known(table.then(|| match self.table.get(&event) {
                    Some((Known::Claimed, at)) if self.now - at >= ABANDONED_AFTER => Known::Abandoned,
                    Some((known, _)) => known.clone(),
                    None => Known::Nobody,
                })),
                Act::Report { .. } if !self.has_quorum() && self.now < walk.deadline => {
                    walk.waits = true;
                    return true;
                }
                Act::Report { .. } if !self.has_quorum() => Heard::Silence { knows_channels: agent.knows_channels },
                Act::Report { .. } if std::mem::take(&mut walk.waits) => Heard::Outdated,
                Act::Report { sent_by, repeated } => {
                    let facts = if repeated { facts().repeated() } else { facts() };
                    let region = agent.region.clone();
                    let report = report_of_aws_event(&self.fleet, &self.view(), region, (event, facts), sent_by);
                    self.fleet.apply(at(self.now), &report);
                    Heard::Committed
                }
                Act::Enter => {
                    if table {
                        self.table.entry(event).or_insert((Known::Nobody, self.now));
                    } else {
                        agent.committed.entry(event).or_default();
                    }
                    Heard::Entered(table)
                }
                Act::Claim => Heard::Claimed(table.then(|| {
                    let is_new = !self.table.contains_key(&event);
                    if is_new && self.fleet.events.contains_key(&event) {
                        self.table_missed.insert(event.clone());
                    }
                    self.table.entry(event).or_insert((Known::Claimed, self.now));
                    is_new
                })),
                Act::Notify { repeated } => match self.notify_alone(agent, walk, repeated) {
                    Some(sent) => Heard::Notified(sent),
                    None => return self.now >= agent.down_until,
                },
                Act::Confirm { sent_by } => {
                    if table {
                        self.table.insert(event, (Known::Sent(sent_by), self.now));
                    }
                    Heard::Settled
                }
                Act::TakeBack => {
                    if table && matches!(self.table.get(&event), Some((Known::Claimed, _))) {
                        self.table.remove(&event);
                    }
                    Heard::Settled
                }
                Act::Delete => {
                    self.queues.remove(&(agent.region.clone(), event));
                    return false;
                }
                Act::Leave { claimed } => {
                    if claimed {
                        agent.claimed.entry(event).or_insert(self.now);
                    }
                    return false;
                }
            };
            let mut ages = ages(self.now, self.published[&walk.event], agent);
            if self.planted == Planted::TrustsItsClaim {
                ages.leader_silence = Duration::MAX;
            }
            self.record(&walk.event, &format!("{}: {heard:?}", agent.region));
            walk.act = walk.intake.next(heard, ages);
        }
    }

    /// One attempt at each notice in five seconds. None: it goes on, or the agent is lost.
    fn notify_alone(
        &mut self,
        agent: &mut Agent,
        walk: &mut Walk,
        repeated: bool,
    ) -> Option<Option<aws_event::SentBy>> {
        if walk.sending.is_empty() {
            self.fault("people are notified without the mesh");
            self.sent_alone.insert(walk.event.clone());
            let facts = facts();
            let of = (walk.event.as_str(), &facts);
            let jobs = aws_event::alone([&*manifest(&mut self.fleet)].into_iter(), &agent.region, of, repeated);
            walk.sending = jobs.into_iter().map(|job| (job, 0)).collect();
        }
        if !self.now.is_multiple_of(5) {
            return None;
        }
        for (job, attempts) in std::mem::take(&mut walk.sending) {
            match self.deliver(agent, &job)? {
                CallResult::Accepted { .. } => walk.accepted.push(job),
                CallResult::Unknown { .. } => {
                    walk.is_in_doubt = true;
                    if notification::drops_repeats(&job.action) {
                        walk.sending.push((job, attempts + 1));
                    }
                }
                CallResult::NotApplied { .. } | CallResult::Rejected { .. } if attempts < 17 => {
                    walk.sending.push((job, attempts + 1));
                }
                CallResult::NotApplied { .. } | CallResult::Rejected { .. } => {}
            }
        }
        if !walk.sending.is_empty() {
            return None;
        }
        if walk.accepted.is_empty() && !walk.is_in_doubt {
            return Some(None);
        }
        let manifests = [&*manifest(&mut self.fleet)].into_iter().filter(|_| self.planted != Planted::ForgetsChannels);
        let sent_by = aws_event::sent_by(agent.region.as_str(), manifests, &walk.accepted);
        agent.sent.insert(walk.event.clone(), sent_by.clone());
        Some(Some(sent_by))
    }

    /// None: the agent is lost before it hears of the outcome.
    fn deliver(&mut self, agent: &mut Agent, job: &Job) -> Option<CallResult> {
        let ((event, channel), result) = (about(job), self.attempt(agent, job));
        self.record(&event, &format!("{} sends intent {} to {channel}: {result:?}", agent.region, job.token.intent));
        result
    }

    fn attempt(&mut self, agent: &mut Agent, job: &Job) -> Option<CallResult> {
        let (_, channel) = about(job);
        let (reason, reference) = ("it broke".to_owned(), "ok".to_owned());
        if self.channel_back_at.get(&channel).is_some_and(|back| self.now < *back) {
            return Some(CallResult::NotApplied { reason });
        }
        let fate = if self.now < TROUBLE { self.dice.roll(1_000) } else { 999 };
        if !matches!(fate, 0..=4 | 10..=29 | 50..=89) {
            self.arrive(job);
        }
        if fate < 50 {
            self.unrecorded.insert(about(job));
        }
        match fate {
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

    /// A receiver takes the notice, and people see it, unless it is known by its key.
    fn arrive(&mut self, job: &Job) {
        let (key, message, kept) = match &job.action {
            Action::SnsNotify { message, .. } => (Some(job.key.clone()), message, FIFO_DROPS_FOR),
            Action::Notify { outlet, alert } => {
                (outlet.knows_keys().then(|| alert.key.clone()), &alert.message, u64::MAX)
            }
            other => panic!("{other:?} is no notice"),
        };
        if let Some(key) = key {
            if self.keys.get(&key).is_some_and(|since| self.now - since < kept) {
                return;
            }
            self.keys.insert(key, self.now);
        }
        self.seen.entry(about(job)).or_default().push((self.now, message.contains(aws_event::REPEAT_WARNING)));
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
            Next::Call { before } => {
                work.progress.record_call_started(&before);
                work.called_at = self.now;
                let doubtful_at = *work.doubtful_at.get_or_insert(self.now);
                if let Some(result) = self.deliver(agent, &work.job) {
                    work.progress.record_call_ended(result);
                    work.doubtful_at = work.progress.in_doubt.then_some(doubtful_at);
                }
            }
            Next::Wait(_) => {}
            Next::Finish(outcome) => work.outcome = Some(outcome),
        }
    }

    fn observe(&self, work: &Work) -> Observation {
        let (progress, now) = (&work.progress, at(self.now));
        if progress.accepted.is_some() {
            return Observation::Satisfied { read_back: "{}".to_owned() };
        }
        let job = work.job.for_provider(work.doubtful_at.map(at), Some(now));
        let may_repeat = match &job.action {
            Action::Notify { outlet, .. } => outlet.knows_keys() || job.maybe_sent_since.is_none(),
            _ => repeat::within_reach(&job, None, now).is_ok(),
        };
        match may_repeat || self.planted == Planted::RepeatsBlindly {
            true => Observation::Ready { before: "{}".to_owned() },
            false => Observation::Ambiguous { reason: "it may have been sent".to_owned() },
        }
    }

    /// The agent reports an outcome. True: it may forget the notice.
    fn close(&mut self, name: &AgentId, seq: IntentSeq, work: &Work) -> bool {
        let id = &work.job.service;
        let topic = match notification::asked(&self.fleet, id, seq) {
            Some((_, _, Telling::Asked { agent, topic, .. })) if agent == name => topic.clone(),
            _ => return work.outcome.is_some(),
        };
        let Some(outcome) = &work.outcome else { return false };
        let outcome = match outcome.result {
            OutcomeResult::Done => Telling::Published { agent: name.clone(), topic, rejected: Vec::new() },
            OutcomeResult::Refused { .. } => Telling::Refused { reason: outcome.detail.clone() },
            OutcomeResult::Unknown => notification::in_doubt(&self.fleet.services[id], &work.job.step, &outcome.detail),
        };
        self.record(&about(&work.job).0, &format!("{name} closes intent {seq}: {outcome:?}"));
        self.fleet.apply(at(self.now), &Command::CloseNotice { service: id.clone(), seq, outcome });
        true
    }

    /// Without the agent that is acting at the moment.
    fn view(&self) -> View {
        let seen = self.agents.iter().map(|(name, agent)| {
            (name.clone(), AgentPresence { region: agent.region.clone(), last_heard: at(agent.heard_at), load: 0 })
        });
        View {
            now: at(self.now),
            agents: seen.collect(),
            agent_silence: Duration::from_secs(6),
            led_since: at(self.quorum_back_at),
            active: BTreeMap::new(),
            health: BTreeMap::new(),
        }
    }

    fn lead(&mut self) {
        let now = at(self.now);
        for command in notification::due(&self.fleet, &self.view()) {
            self.fleet.apply(now, &command);
        }
        for (name, job) in notification::jobs(&self.fleet, now) {
            let Some(agent) = self.agents.get_mut(&name).filter(|agent| agent.down_until <= self.now) else { continue };
            agent.journal.entry(job.token.intent).or_insert_with(|| Work {
                job,
                progress: Progress::default(),
                offered_at: self.now,
                called_at: self.now,
                doubtful_at: None,
                outcome: None,
            });
        }
    }

    fn is_settled(&self) -> bool {
        let is_open = |telling: &Telling| !matches!(telling, Telling::Published { .. } | Telling::Failed { .. });
        self.queues.is_empty()
            && !notification::noted(&self.fleet).any(|noted| noted.episode.told.values().any(is_open))
    }

    fn judge(self, tally: &mut Tally) {
        for (name, count) in &self.faults {
            *tally.faults.entry(*name).or_default() += *count;
        }
        for (event, channel) in (0..EVENTS).flat_map(|event| CHANNELS.map(|channel| (format!("c-{event:03}"), channel)))
        {
            let seen = self.seen.get(&(event.clone(), channel.to_owned())).cloned().unwrap_or_default();
            let mut told = self.fleet.events[&event].notes.values().flat_map(|episode| &episode.told);
            let is_shown_as_unknown =
                told.any(|(step, telling)| step.as_str() == channel && matches!(telling, Telling::Failed { .. }));
            let is_alone = self.sent_alone.contains(&event);
            let is_unrecorded = self.unrecorded.contains(&(event.clone(), channel.to_owned()))
                || (is_alone && self.table_missed.contains(&event));
            let is_marked = seen.iter().filter(|(_, is_marked)| !is_marked).count() <= 1;
            let counts = tally.channels.entry(channel).or_default();
            match (channel, seen.len()) {
                (_, 1) => counts.once += 1,
                (CHAT, 0) if is_unrecorded && is_shown_as_unknown => counts.unknown += 1,
                (CHAT, 2..) if is_unrecorded && is_marked => counts.marked += 1,
                // With a quorum the mesh repeats a notice in time.
                (FIFO, 2..) if is_unrecorded && is_marked && self.lacked_quorum(seen[0].0, seen[seen.len() - 1].0) => counts.marked += 1,
                (_, count) => tally.wrong.push(format!(
                    "{event} was seen {count} times in {channel}: {seen:?}; unrecorded: {is_unrecorded}, alone: {is_alone}: {:?}",
                    self.stories.get(&event)
                )),
            }
        }
    }

    fn lacked_quorum(&self, from: u64, until: u64) -> bool {
        self.without_quorum.range(from..until).next().is_some()
    }
}

fn storm(planted: Planted, seeds: std::ops::RangeInclusive<u64>) -> Tally {
    let mut tally = Tally::default();
    for seed in seeds {
        let before = tally.wrong.len();
        Storm::new(seed, planted).run(&mut tally);
        tally.wrong.iter_mut().skip(before).for_each(|wrong| wrong.insert_str(0, &format!("seed {seed}: ")));
    }
    tally
}

#[test]
fn ten_thousand_events_are_each_notified_once_while_everything_fails() {
    let Tally { faults, channels, wrong } = storm(Planted::Nothing, 1..=SEEDS);
    assert!(wrong.is_empty(), "{} of {channels:?}: {:#?}", wrong.len(), &wrong[..wrong.len().min(20)]);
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
    // Each of them has its reason, and they stay as rare as docs/notifications.md says.
    assert!(
        channels[FIFO].marked <= 10 && channels[CHAT].marked <= 1_000 && channels[CHAT].unknown <= 15,
        "{channels:?}"
    );
}

#[test]
fn each_planted_mistake_of_an_agent_is_found() {
    for planted in
        [Planted::RepeatsBlindly, Planted::IgnoresTheTable, Planted::TrustsItsClaim, Planted::ForgetsChannels]
    {
        assert!((1..=SEEDS).any(|seed| !storm(planted, seed..=seed).wrong.is_empty()), "{planted:?} was not found");
    }
}
