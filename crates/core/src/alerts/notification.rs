//! Notifications of what needs a person, and of runs: one for each episode, beside every run and never before one. As with a
//! step the intent is committed first, an agent acts and looks, and its outcome is committed.
//!
//! An episode begins when an item of [`crate::alerts`] appears, ends when it is gone, and is replicated: so a new leader, a
//! restart or another check of the same problem notifies nobody again.
//!
//! A channel that knows its alerts by a key (PagerDuty, Opsgenie) is sent a notice again when nobody knows whether it
//! arrived, and is sent its end. Others are never sent a notice that may have arrived. A channel with `repeat` gets reminders
//! until somebody acknowledges the episode: each is a notice of its own, with its own number and key.
//!
//! An event of AWS Health is shown nowhere else for long, so its notice is sent again if it is in doubt, and says so.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::alerts::{self, Item};
use crate::controller::engine::{AgentPresence, View};
use crate::manifest::{Notice, Outlet};
use crate::model::ids::{AgentId, IntentSeq, RegionId, ServiceId, StepId, Token};
use crate::model::text::words;
use crate::model::time::Timestamp;
use crate::plan::job::Job;
use crate::plan::{Action, Alert, Direction, Retry};
use crate::state::alert::{DriftPhase, HANDED_ON_AFTER, Kind, ROUND, closes, is_settled, reminds, times_passed};
use crate::state::aws_event::{self, Ask, AwsEvent};
use crate::state::{Command, Fleet, Service};

pub use crate::state::alert::{Episode, Episodes, RefusedAttempt, Telling, drops_repeats, is_end, run_name, sent_as};

/// After this time without success another agent, or the topic of another region, is tried.
const TIME: Duration = Duration::from_secs(60);
/// More attempts than fit into that time, so that a receiver that refuses at once does not exhaust them early.
const RETRY: Retry =
    Retry { attempts_max: 30, backoff_min: Duration::from_millis(250), backoff_max: Duration::from_secs(10) };
/// The limit for a test notice, since a person waits for the result.
const RETRY_TEST: Retry = Retry { attempts_max: 5, ..RETRY };
/// How long to wait for the outcome from an agent that was assigned a notice. After that, the agent is assumed gone.
const ANSWER_WITHIN: Duration = Duration::from_secs(180);
/// After an hour it is given up.
const ROUNDS_MAX: u64 = 12;

/// Agents that try one notice of a channel other than SNS, each with its own attempts.
const AGENTS_MAX: usize = 4;
/// Notices that an agent has at a time. It takes 64 intents, and the steps of runs need room as well.
const IN_HAND_MAX: usize = 32;
/// The most notices of one channel that an agent has at a time, so that a hanging receiver delays no other channel.
const OF_CHANNEL_MAX: usize = 4;
/// A topic gets more than that while the agent has fewer notices than this in all: SNS takes bursts, and a notice keeps its place
/// for two commits.
const BURST_MAX: usize = IN_HAND_MAX / 2;
/// Notices that are asked for in the commit of their event. Others get commits of their own.
const FIRST_ASKS_MAX: usize = 16;
/// Alerts of earlier episodes of the same kind that are still to be closed; the oldest are left to people.
const UNCLOSED_MAX: usize = 8;
/// "Healthy again" is sent after this time, so that a service that flaps is not reported as healthy. Longer than
/// [`SAME_WITHIN`], after which a new outage is committed and withdraws it.
const RECOVERED_AFTER: Duration = Duration::from_secs(90);

/// Replaces the last episode of the same kind. Alerts that the last one left open are still closed.
pub(crate) fn begin(service: &mut Service, kind: Kind, mut episode: Episode) {
    let manifest = &service.manifest;
    if let Some(last) = service.episodes.get(&kind).filter(|last| last.at != episode.at) {
        let pending = last.told.iter().filter(|(step, telling)| closes(step).is_some() && !is_settled(telling));
        let pending = pending.map(|(step, _)| step.clone());
        let open: BTreeSet<StepId> = pending.chain(last.open_alerts(manifest)).collect();
        let newest = open.into_iter().rev().take(UNCLOSED_MAX);
        episode.told.extend(newest.map(|step| (step, Telling::Due)));
    }
    service.episodes.insert(kind, episode);
}

/// The state to commit for a notice whose delivery is unknown.
pub fn in_doubt(service: &Service, step: &StepId, reason: &str) -> Telling {
    let keyed = sent_as(&service.manifest, step).and_then(Notice::outlet).is_some_and(Outlet::knows_keys);
    match keyed {
        true => Telling::Refused { reason: format!("it may have arrived; sending it again does no harm: {reason}") },
        false => Telling::Failed { reason: reason.to_owned() },
    }
}

/// Begins and ends the episodes of the kinds that follow from the state. True if anything changed.
pub(crate) fn follow(service: &mut Service, items: &[Item], now: Timestamp) -> bool {
    let mut changed = false;
    for kind in Kind::ALL.into_iter().filter(|kind| kind.is_derived()) {
        let item = items.iter().find(|item| item.kind == kind);
        let known = service.episodes.get_mut(&kind);
        match (item, known) {
            (Some(item), Some(episode)) if episode.is_about(&item.subject) && episode.lasts(now) => {
                changed |= episode.ended.take().is_some();
            }
            (Some(item), _) => {
                let text = item.in_full();
                begin(service, kind, Episode::new(kind, now, &item.subject, &item.to, &text, &service.manifest));
                changed = true;
            }
            (None, Some(episode)) if episode.ended.is_none() => {
                episode.ended = Some(now);
                changed = true;
            }
            (None, _) => {}
        }
    }
    changed
}

/// Whether the job is a notice outside of any run. It carries its service's generation, but accepting it ends no older
/// lease, and no call waits for it. A notice that is a step of a run belongs to that run's generation.
pub fn is_beside_runs(job: &Job) -> bool {
    run_name(&job.service).is_some_and(|name| name == job.run)
}

/// Whether the job is a notice about an AWS Health event.
pub fn is_of_event(job: &Job) -> bool {
    is_beside_runs(job) && job.key.split('/').nth(1) == Some(Kind::Health.name())
}

/// An episode with the service whose channels it is sent by.
#[derive(Clone, Copy)]
pub struct Noted<'f> {
    pub service: &'f Service,
    pub kind: Kind,
    /// The event of AWS Health that it is about.
    pub event: Option<(&'f str, &'f AwsEvent)>,
    pub episode: &'f Episode,
}

/// Every episode of the mesh.
pub fn noted(fleet: &Fleet) -> impl Iterator<Item = Noted<'_>> {
    fleet.services.values().flat_map(own).chain(of_events(fleet, fleet.events.iter()))
}

/// Every episode that may still have something to send. An event has no reminders and no end.
fn unsettled(fleet: &Fleet) -> impl Iterator<Item = Noted<'_>> {
    fleet.services.values().flat_map(own).chain(of_events(fleet, fleet.events.open()))
}

fn of_events<'f>(
    fleet: &'f Fleet,
    events: impl Iterator<Item = (&'f String, &'f AwsEvent)>,
) -> impl Iterator<Item = Noted<'f>> {
    events.flat_map(move |(name, event)| {
        event.notes.iter().filter_map(move |(id, episode)| {
            let service = fleet.services.get(id)?;
            Some(Noted { service, kind: Kind::Health, event: Some((name.as_str(), event)), episode })
        })
    })
}

/// The episodes that are about the service itself.
fn own(service: &Service) -> impl Iterator<Item = Noted<'_>> {
    service.episodes.iter().map(move |(kind, episode)| Noted { service, kind: *kind, event: None, episode })
}

/// The notice that an agent has under this number.
pub fn asked<'f>(fleet: &'f Fleet, id: &ServiceId, number: IntentSeq) -> Option<(Noted<'f>, &'f StepId, &'f Telling)> {
    let is_asked = |telling: &Telling| matches!(telling, Telling::Asked { seq, .. } if *seq == number);
    let service = fleet.services.get(id)?;
    let events = of_events(fleet, fleet.events.open()).filter(|noted| noted.service.manifest.service == *id);
    own(service).chain(events).find_map(|noted| {
        let (step, telling) = noted.episode.told.iter().find(|(_, telling)| is_asked(telling))?;
        Some((noted, step, telling))
    })
}

/// The notices that an agent has to publish now.
pub fn jobs(fleet: &Fleet, now: Timestamp) -> Vec<(AgentId, Job)> {
    let of_episode = |noted: Noted<'_>| {
        let open = noted.episode.told.iter().filter_map(|(step, telling)| job(fleet, noted, step, telling, now));
        open.collect::<Vec<_>>()
    };
    unsettled(fleet).flat_map(of_episode).collect()
}

fn job(fleet: &Fleet, noted: Noted<'_>, step: &StepId, telling: &Telling, now: Timestamp) -> Option<(AgentId, Job)> {
    let Telling::Asked { agent, seq, topic, at, first_at } = telling else { return None };
    let id = &noted.service.manifest.service;
    let job = Job {
        service: id.clone(),
        run: run_name(id)?,
        step: step.clone(),
        direction: Direction::Forward,
        token: Token { generation: noted.service.generation, intent: *seq },
        key: noted.key(step),
        region: fleet.agents.get(agent)?.region.clone(),
        action: noted.action(step, topic),
        time_left: TIME.saturating_sub(now.since(*at)),
        retry: if noted.kind == Kind::Test { RETRY_TEST } else { RETRY },
        maybe_sent_since: *first_at,
        mesh_time: Some(now),
        retried_by_person: false,
        evidence: BTreeMap::new(),
    };
    Some((agent.clone(), job))
}

/// The idempotency key of one notice of one episode of a service.
pub fn key(service: &ServiceId, kind: Kind, step: &StepId, episode: &Episode) -> String {
    format!("{service}/{}/{step}/{}", kind.name(), episode.at.as_millis())
}

impl Noted<'_> {
    /// The idempotency key of one notice.
    fn key(&self, step: &StepId) -> String {
        let id = &self.service.manifest.service;
        match self.event {
            Some((event, _)) => format!("{id}/{}/{step}/{event}", self.kind.name()),
            None => key(id, self.kind, step, self.episode),
        }
    }

    fn action(&self, step: &StepId, topic: &str) -> Action {
        let id = &self.service.manifest.service;
        let notice = sent_as(&self.service.manifest, step);
        let subject = match reminds(step) {
            Some((nth, _)) => format!("Reminder {nth}: {}", self.subject()),
            None => self.subject(),
        };
        let message = format!("{}{}", self.message(step), self.repetition(notice));
        // A manifest that was applied meanwhile may name another channel under this name, or none.
        let Some(outlet) = notice.and_then(Notice::outlet) else {
            return Action::SnsNotify {
                topic_arn: topic.to_owned(),
                subject,
                message,
                possible_repeat: self.is_marked(step),
            };
        };
        let of = closes(step).map_or(self.episode.at, |(of, _)| of);
        let key = match self.event {
            Some((event, _)) => aws_event::alert_key(event),
            None => format!("{id}/{}/{}", self.kind.name(), of.as_millis()),
        };
        let (closes, pages) = (closes(step).is_some(), self.kind.needs_a_person_now() || self.episode.pages);
        Action::Notify {
            outlet: outlet.clone(),
            alert: Alert { service: id.clone(), subject, message, key, closes, pages },
        }
    }

    /// How to end the reminders, if the notice has any.
    fn repetition(&self, notice: Option<&Notice>) -> String {
        let every = notice.and_then(|notice| notice.repeat).filter(|_| self.kind.needs_a_person_now());
        let id = &self.service.manifest.service;
        every.map_or_else(String::new, |every| {
            format!("\nStop the reminders, which come every {}:\n  meshctl alert ack {id}", words(every))
        })
    }

    /// What is wrong, short enough for a lock screen.
    pub fn subject(&self) -> String {
        match self.event {
            Some((_, event)) => event.facts.subject(),
            None => subject(self.kind, &self.service.manifest.service, self.episode),
        }
    }

    /// Does this notice say that it may be a repeat?
    pub fn is_marked(&self, step: &StepId) -> bool {
        self.event.is_some_and(|(_, event)| event.facts.possible_repeat || self.episode.in_doubt.contains(step))
    }

    fn message(&self, step: &StepId) -> String {
        match self.event {
            Some((_, event)) if self.is_marked(step) => event.facts.repeated().message(),
            Some((_, event)) => event.facts.message(),
            None => message(self.kind, self.service, self.episode),
        }
    }
}

/// The kinds that follow from the state keep their commands in the text: those that were accepted when it was written.
fn message(kind: Kind, service: &Service, episode: &Episode) -> String {
    let remedies = alerts::noted_remedies(kind, service, episode);
    alerts::in_full(&episode.text, &remedies)
}

fn subject(kind: Kind, service: &ServiceId, episode: &Episode) -> String {
    match kind {
        Kind::Unconfirmed => format!("{service}: no region may write until you name the one that does"),
        Kind::Consent => format!("{service} needs two approvals to move to {}", episode.to),
        Kind::Approval => format!("{service} needs an approval to move to {}", episode.to),
        Kind::Decision => format!("{service}: a run is held and needs a decision"),
        Kind::SecondWriter if episode.is_in(DriftPhase::NoWriter) => {
            format!("{service}: a database accepts writes outside the active region")
        }
        Kind::SecondWriter if episode.is_in(DriftPhase::Corrected) => {
            format!("{service}: a database accepted writes outside the active region")
        }
        Kind::SecondWriter => format!("{service}: two databases accept writes"),
        Kind::Unfenced => format!("{service}: a fence in {} was found open", episode.to),
        Kind::DnsDrift => format!("{service}: a DNS name does not lead to {}", episode.to),
        Kind::Unclosed => format!("{service}: the old region may still accept writes"),
        Kind::Outage => format!("{service} is FAILING in {}", episode.subject),
        Kind::RollbackBlocked => format!("{service}: a rollback is BLOCKED"),
        Kind::Unobserved => format!("{service}: no health data for {}", episode.subject),
        Kind::TrafficReverted => format!("{service}: traffic is being moved back to {}", episode.to),
        Kind::Shifted => format!("{service}: traffic was shifted"),
        Kind::Blocked => format!("{service} is down and is not moved"),
        Kind::ShouldMove => format!("{service} should be moved to {}", episode.to),
        Kind::Drill => format!("{service}: a drill needs attention"),
        Kind::Down => format!("{service} is DOWN, and only a person can move it"),
        Kind::Missed => format!("{service}: the scheduled switchover to {} did not start", episode.to),
        Kind::Overdue => format!("{service} is still NOT PROTECTED"),
        Kind::Unprotected => format!("{service} is NOT PROTECTED: no standby could take over"),
        Kind::Began => format!("{service} is being moved to {}", episode.to),
        Kind::ProtectedAgain => format!("{service} is protected again"),
        Kind::Recovered => format!("{service} is healthy again in {}", episode.to),
        Kind::Certificate if episode.subject.is_empty() => {
            "mesh: certificates can soon no longer be renewed".to_owned()
        }
        Kind::Certificate => "mesh: a certificate was not renewed, and expires soon".to_owned(),
        Kind::Replica => format!("mesh: coordinator {} had a different state than the others", episode.subject),
        Kind::Moved => format!("{service} now runs in {}", episode.to),
        Kind::RolledBack => format!("{service} was not moved to {}", episode.to),
        Kind::Health => "AWS Health".to_owned(),
        Kind::Test => format!("{service}: a test, nothing is wrong"),
    }
}

/// How many notices each agent has, by channel.
#[derive(Default)]
struct InHand(BTreeMap<AgentId, BTreeMap<String, usize>>);

impl InHand {
    fn count(fleet: &Fleet) -> Self {
        let mut in_hand = Self::default();
        for Noted { service, episode, .. } in unsettled(fleet) {
            for (step, telling) in &episode.told {
                if let Telling::Asked { agent, topic, .. } = telling {
                    in_hand.add(agent, channel(sent_as(&service.manifest, step), topic));
                }
            }
        }
        in_hand
    }

    fn add(&mut self, agent: &AgentId, channel: String) {
        let count = self.0.entry(agent.clone()).or_default().entry(channel).or_default();
        *count = count.saturating_add(1);
    }

    pub(crate) fn all(&self, agent: &AgentId) -> usize {
        self.0.get(agent).map_or(0, |channels| channels.values().sum())
    }

    fn has_room(&self, agent: &AgentId, channel: &str) -> bool {
        let of_channel = self.0.get(agent).and_then(|channels| channels.get(channel)).copied().unwrap_or_default();
        of_channel < OF_CHANNEL_MAX && self.all(agent) < IN_HAND_MAX
    }

    fn has_room_for_topic(&self, agent: &AgentId, topic: &str) -> bool {
        self.all(agent) < BURST_MAX || self.has_room(agent, topic)
    }
}

/// The key of a receiver, which may hang as a whole. Channels of several services can share a name and still have
/// different receivers.
fn channel(notice: Option<&Notice>, topic: &str) -> String {
    let outlet = notice.and_then(Notice::outlet);
    outlet.map_or_else(|| topic.to_owned(), |outlet| format!("{} {}", outlet.name(), outlet.secret()))
}

/// The commands that assign notices to agents, or give up on an agent. A notice that no agent has room for stays due.
pub fn due(fleet: &Fleet, view: &View) -> Vec<Command> {
    due_with(fleet, view, &mut InHand::count(fleet))
}

/// Who is asked to send the notices of an event that is not committed yet. Notices that are due already get room first.
pub(crate) fn first_asks(fleet: &Fleet, view: &View, notes: &BTreeMap<ServiceId, Episode>) -> Vec<Ask> {
    let mut in_hand = InHand::count(fleet);
    due_with(fleet, view, &mut in_hand);
    let notices = notes.iter().flat_map(|(id, episode)| episode.told.keys().map(move |step| (id, episode, step)));
    let asks = notices.filter_map(|(id, episode, step)| {
        let (topic, agent) = choose(fleet.services.get(id)?, episode, step, view, &mut in_hand)?;
        Some(Ask { service: id.clone(), step: step.clone(), topic, agent })
    });
    asks.take(FIRST_ASKS_MAX).collect()
}

/// Those of `asks` whose agents have room. Events that are reported together choose their agents without knowing of each other.
pub(crate) fn with_room<'a>(fleet: &Fleet, asks: &'a [Ask]) -> Vec<&'a Ask> {
    if asks.is_empty() {
        return Vec::new();
    }
    let mut in_hand = InHand::count(fleet);
    let fits = |Ask { service, step, topic, agent }: &&Ask| {
        let notice = fleet.services.get(service).and_then(|service| sent_as(&service.manifest, step));
        let channel = channel(notice, topic);
        let has_room = match notice.and_then(Notice::topics) {
            Some(_) => in_hand.has_room_for_topic(agent, &channel),
            None => in_hand.has_room(agent, &channel),
        };
        if has_room {
            in_hand.add(agent, channel);
        }
        has_room
    };
    asks.iter().filter(fits).collect()
}

fn due_with(fleet: &Fleet, view: &View, in_hand: &mut InHand) -> Vec<Command> {
    let mut commands = Vec::new();
    for noted in unsettled(fleet) {
        let Noted { service, episode, .. } = noted;
        for (step, telling) in &episode.told {
            match telling {
                Telling::Due | Telling::Refused { .. } => commands.extend(ask(noted, step, view, in_hand)),
                Telling::Asked { agent, seq, at, .. } if is_given_up(noted, step, (agent, *at), view) => {
                    let reason = format!("{agent} was sending it and did not report the result: it may have been sent");
                    let outcome = in_doubt(service, step, &reason);
                    let service = service.manifest.service.clone();
                    commands.push(Command::CloseNotice { service, seq: *seq, outcome });
                }
                Telling::Asked { .. } => commands.extend(hand_on(noted, step, telling, view, in_hand)),
                Telling::Published { .. } | Telling::Failed { .. } => {}
            }
        }
        let closing = episode.closing_due(&service.manifest, view.now);
        let more = closing.chain(episode.reminders_due(noted.kind, &service.manifest, view.now));
        commands.extend(more.filter_map(|step| ask(noted, &step, view, in_hand)));
    }
    commands
}

/// Whether to stop waiting for the agent. If the receiver detects duplicates by key, that is as soon as the agent is
/// lost, and another one sends the notice.
fn is_given_up(noted: Noted<'_>, step: &StepId, (agent, at): (&AgentId, Timestamp), view: &View) -> bool {
    let outlet = sent_as(&noted.service.manifest, step).and_then(Notice::outlet);
    let is_keyed = outlet.is_some_and(Outlet::knows_keys);
    // The agent may have waited for this leader to report that it sent the event. A repeat would then be needless, and late.
    if noted.event.is_some() && view.now.since(view.led_since) < view.agent_silence {
        return false;
    }
    let waited = view.now.since(at);
    waited >= ANSWER_WITHIN || (is_keyed && waited >= HANDED_ON_AFTER && is_lost(view, agent))
}

fn is_lost(view: &View, agent: &AgentId) -> bool {
    view.agents.get(agent).is_none_or(|seen| view.now.since(seen.last_heard) >= view.agent_silence)
}

fn ask(noted: Noted<'_>, step: &StepId, view: &View, in_hand: &mut InHand) -> Option<Command> {
    let Noted { service, kind, episode, .. } = noted;
    // Skip a problem that a person resolved before anybody was notified. An automatic run may end just as quickly.
    if episode.ended.is_some() && kind.needs_a_person() && closes(step).is_none() {
        return None;
    }
    // A reminder that no agent could send is not tried again once somebody has acknowledged the problem.
    if episode.acknowledged.is_some() && reminds(step).is_some() {
        return None;
    }
    if kind == Kind::Recovered && view.now.since(episode.at) < RECOVERED_AFTER {
        return None;
    }
    // A test gets one round, since a person waits for the result.
    let rounds = if kind == Kind::Test { 1 } else { ROUNDS_MAX };
    let was_refused = matches!(episode.told.get(step), Some(Telling::Refused { .. }));
    // An alert that stays open keeps paging people, so its closing gets its own hour of retries.
    let due_at = episode.over_at().filter(|_| closes(step).is_some()).unwrap_or(episode.at);
    if was_refused && times_passed(due_at, ROUND, view.now) >= rounds && !episode.is_in_round(view.now) {
        return None;
    }
    let (topic, agent) = choose(service, episode, step, view, in_hand)?;
    Some(asks(noted, step, topic, agent))
}

/// Chooses a topic and an agent: first in the service's target region, then in another, and last in the region that is
/// being left.
fn choose(
    service: &Service,
    episode: &Episode,
    step: &StepId,
    view: &View,
    in_hand: &mut InHand,
) -> Option<(String, AgentId)> {
    let notice = sent_as(&service.manifest, step)?;
    let (topic, agent) = match notice.topics() {
        Some(topics) => by_topic(topics, service, episode, view, in_hand)?,
        None => (notice.label(), by_any_region(service, episode, (step, notice), view, in_hand)?),
    };
    in_hand.add(&agent, channel(Some(notice), &topic));
    Some((topic, agent))
}

fn asks(noted: Noted<'_>, step: &StepId, topic: String, agent: AgentId) -> Command {
    let Noted { service, kind, event, episode } = noted;
    Command::AskNotice {
        service: service.manifest.service.clone(),
        kind,
        event: event.map(|(name, _)| name.to_owned()),
        step: step.clone(),
        at: episode.at,
        topic,
        agent,
    }
}

fn by_topic(
    topics: &BTreeMap<RegionId, String>,
    service: &Service,
    episode: &Episode,
    view: &View,
    in_hand: &InHand,
) -> Option<(String, AgentId)> {
    let left = topics.iter().filter(|(_, topic)| !episode.was_refused_by(topic, view.now));
    let mut regions: Vec<&RegionId> = left.map(|(region, _)| region).collect();
    regions.sort_by_key(|region| (**region == service.active && **region != episode.to, **region != episode.to));
    // If none of them has room the notice waits: another region may be the one that is being left.
    let region = regions.into_iter().find(|region| present(view, region).next().is_some())?;
    let topic = topics.get(region)?;
    Some((topic.clone(), least_busy(region, topic, view, in_hand)?))
}

fn present<'v>(view: &'v View, region: &'v RegionId) -> impl Iterator<Item = (&'v AgentId, &'v AgentPresence)> {
    let agents = view.agents.iter().filter(move |(_, seen)| seen.region == *region);
    agents.filter(|(_, seen)| view.now.since(seen.last_heard) < view.agent_silence)
}

/// The agent of the region that publishes to its topic.
fn least_busy(region: &RegionId, topic: &str, view: &View, in_hand: &InHand) -> Option<AgentId> {
    let free = present(view, region).filter(|(agent, _)| in_hand.has_room_for_topic(agent, topic));
    free.min_by_key(|(agent, seen)| (seen.load, in_hand.all(agent), *agent)).map(|(agent, _)| agent.clone())
}

/// The agent that has the notice is lost: another one of its region publishes it again, where the topic drops repeats.
fn hand_on(noted: Noted<'_>, step: &StepId, telling: &Telling, view: &View, in_hand: &mut InHand) -> Option<Command> {
    let Telling::Asked { agent: last, topic, .. } = telling else { return None };
    if !telling.may_be_handed_on(view.now) || !is_lost(view, last) {
        return None;
    }
    let topics = sent_as(&noted.service.manifest, step)?.topics()?;
    let (region, _) = topics.iter().find(|(_, known)| *known == topic)?;
    let agent = least_busy(region, topic, view, in_hand)?;
    in_hand.add(&agent, topic.clone());
    Some(asks(noted, step, topic.clone(), agent))
}

/// Chooses an agent for a channel that any region can reach. After a failure it prefers another region, since the whole
/// region may be cut off.
fn by_any_region(
    service: &Service,
    episode: &Episode,
    (step, notice): (&StepId, &Notice),
    view: &View,
    in_hand: &InHand,
) -> Option<AgentId> {
    let tried: Vec<&AgentId> = episode.failed_agents(step, view.now).collect();
    if tried.len() >= AGENTS_MAX {
        return None;
    }
    let regions: BTreeSet<&RegionId> =
        view.agents.iter().filter(|(agent, _)| tried.contains(agent)).map(|(_, seen)| &seen.region).collect();
    let channel = channel(Some(notice), "");
    let present = view.agents.iter().filter(|(agent, seen)| {
        let is_present = view.now.since(seen.last_heard) < view.agent_silence;
        is_present && !tried.contains(agent) && in_hand.has_room(agent, &channel)
    });
    let order = |(agent, seen): &(&AgentId, &AgentPresence)| {
        let left = seen.region == service.active && seen.region != episode.to;
        let busy = (seen.load, in_hand.all(agent));
        (regions.contains(&seen.region), left, seen.region != episode.to, busy, (*agent).clone())
    };
    present.min_by_key(order).map(|(agent, _)| agent.clone())
}

/// When `due` may return more commands without any new event.
pub fn next_wakeup(fleet: &Fleet, now: Timestamp) -> Option<Timestamp> {
    let times = unsettled(fleet).flat_map(|Noted { service, kind, episode, .. }| {
        let asked = episode.told.values().filter_map(|telling| match telling {
            Telling::Asked { at, .. } => Some(at.plus(ANSWER_WITHIN)),
            Telling::Due | Telling::Published { .. } | Telling::Refused { .. } | Telling::Failed { .. } => None,
        });
        let closes = episode.over_at().filter(|_| episode.open_alerts(&service.manifest).next().is_some());
        let reminders = episode.reminded(kind, &service.manifest).map(|(_, every)| {
            let next = u32::try_from(times_passed(episode.at, every, now).saturating_add(1)).unwrap_or(u32::MAX);
            episode.at.plus(every.saturating_mul(next))
        });
        let recovered = (kind == Kind::Recovered).then(|| episode.at.plus(RECOVERED_AFTER));
        asked.chain(closes).chain(reminders).chain(recovered)
    });
    times.filter(|at| *at > now).min()
}
