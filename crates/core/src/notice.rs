//! Notifications of what needs a person, and of runs: one for each episode, beside every run and never before one. As with a
//! step the intent is committed first, an agent acts and looks, and its outcome is committed.
//!
//! An episode begins when an item of [`crate::attention`] appears, ends when it is gone, and is replicated: so a new leader, a
//! restart or another look at the same trouble notifies nobody again.
//!
//! A channel that knows its alerts by a key (PagerDuty, Opsgenie) is sent a notice again when nobody knows whether it
//! arrived, and is sent its end. Others are never sent a notice that may have arrived. A channel with `repeat` gets reminders
//! until somebody acknowledges the episode: each is a notice of its own, with its own number and key.
//!
//! An event of AWS Health is shown nowhere else for long, so its notice is sent again if it is in doubt, and says so.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::attention::{self, Item, Kind};
use crate::aws_event::{self, Ask, AwsEvent};
use crate::decide::loss::words;
use crate::engine::{AgentPresence, View};
use crate::execute::Job;
use crate::fleet::{Command, Fleet, Service};
use crate::ids::{AgentId, IntentSeq, RegionId, RunId, ServiceId, StepId, Token};
use crate::manifest::{Channel, Manifest, Notice, Outlet, Severity};
use crate::plan::{Action, Alert, Retry};
use crate::run::Direction;
use crate::time::{Timestamp, duration_millis};

/// After this time without success another agent, or the topic of another region, is tried.
const TIME: Duration = Duration::from_secs(60);
/// More attempts than fit into that time: a receiver that refuses at once does not use up a page.
const RETRY: Retry =
    Retry { attempts_max: 30, backoff_min: Duration::from_millis(250), backoff_max: Duration::from_secs(10) };
/// For a test: a person waits for what came of it.
const RETRY_TEST: Retry = Retry { attempts_max: 5, ..RETRY };
/// An agent that has had a notice for so long, and is gone, will not say what came of it.
const ANSWER_WITHIN: Duration = Duration::from_secs(180);
/// An agent that was restarted goes on with its notice within this time.
const HANDED_ON_AFTER: Duration = Duration::from_secs(20);
/// A FIFO topic drops repeats for five minutes. By clocks that may be wrong an agent repeats a notice for two
/// ([`crate::execute::repeat`]), and waits for some seconds before it does.
const HANDED_ON_WITHIN: Duration = Duration::from_secs(100);
/// A notice that every agent or topic refused is tried again after this time: a receiver may be down for longer than the attempts
/// of [`AGENTS_MAX`] agents take.
const ROUND: Duration = Duration::from_secs(300);
/// After an hour it is given up.
const ROUNDS_MAX: u64 = 12;
/// What comes back within this time after its end is the same episode: a link that flaps pages once.
const SAME_WITHIN: Duration = Duration::from_secs(60);

/// Agents that try one notice of a channel other than SNS, each with its own attempts.
const AGENTS_MAX: usize = 4;
/// Notices that an agent has at a time. It takes 64 intents, and the steps of runs need room as well.
const IN_HAND_MAX: usize = 32;
/// The same, of one channel: a receiver that hangs holds up no other channel.
const OF_CHANNEL_MAX: usize = 4;
/// A topic gets more than that while the agent has fewer notices than this in all: SNS takes bursts, and a notice keeps its place
/// for two commits.
const BURST_MAX: usize = IN_HAND_MAX / 2;
/// Notices that are asked for in the commit of their event. Others get commits of their own.
const FIRST_ASKS_MAX: usize = 16;
/// Alerts of earlier episodes of the same kind that are still to be closed; the oldest are left to people.
const UNCLOSED_MAX: usize = 8;
/// Reminders of one notice. Who has not answered so many does not read the channel.
const REMINDERS_MAX: u64 = 100;
/// "Healthy again" is sent after this time, so that a service that flaps is not reported as healthy. Longer than
/// [`SAME_WITHIN`], after which a new outage is committed and withdraws it.
const RECOVERED_AFTER: Duration = Duration::from_secs(90);

/// In a mail server's answer, and in the `topic` of [`Telling::Published`]: the receivers that the server refused follow.
pub const NOT_TO: &str = "; not to ";

/// Ends the entry of [`Episode::refused`] for a notice that is repeated with a mark.
const IN_DOUBT: char = '?';

/// The newest of each kind.
pub type Episodes = BTreeMap<Kind, Episode>;

/// Something that people are notified of once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Episode {
    pub at: Timestamp,
    pub subject: String,
    /// Where the service goes, or should go: agents there are asked first.
    pub to: RegionId,
    /// What is wrong, and the consequence.
    pub text: String,
    /// The notification, for each notice of the manifest, as steps of a run would be named.
    pub told: BTreeMap<StepId, Telling>,
    /// Topics that refused it, and agents that could not send it, each with the number of the round. Also the notices that may
    /// have arrived, and are sent again with a mark.
    pub refused: BTreeSet<String>,
    pub ended: Option<Timestamp>,
    /// The person who has said that they deal with it: nobody is reminded any more.
    pub acknowledged: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "state")]
pub enum Telling {
    Due,
    /// An agent may publish it.
    Asked {
        agent: AgentId,
        seq: IntentSeq,
        topic: String,
        at: Timestamp,
        /// When another agent had it first, which is lost and may have published it.
        first_at: Option<Timestamp>,
    },
    Published {
        agent: AgentId,
        topic: String,
    },
    /// Certainly not published. The topic of another region is tried, if one is left.
    Refused {
        reason: String,
    },
    /// Nobody knows whether it was published; it is not tried again.
    Failed {
        reason: String,
    },
}

impl Telling {
    /// May another agent publish it again if the one that has it is lost?
    fn may_be_handed_on(&self, now: Timestamp) -> bool {
        let Self::Asked { topic, at, first_at, .. } = self else { return false };
        let first = first_at.unwrap_or(*at);
        is_fifo(topic) && now.since(*at) >= HANDED_ON_AFTER && now.since(first) < HANDED_ON_WITHIN
    }
}

impl Episode {
    pub fn new(kind: Kind, at: Timestamp, subject: &str, to: &RegionId, text: &str, manifest: &Manifest) -> Self {
        let heard = manifest.notices.iter().filter(|notice| is_for(notice, kind));
        let told = heard.filter_map(Notice::step).map(|step| (step, Telling::Due)).collect();
        let (subject, text) = (subject.to_owned(), text.to_owned());
        Self { at, subject, to: to.clone(), text, told, refused: BTreeSet::new(), ended: None, acknowledged: None }
    }

    /// For what a step of a run publishes to the topics of SNS, or nobody else needs to hear.
    pub(crate) fn without_topics(&mut self, manifest: &Manifest) {
        self.told.retain(|step, _| sent_as(manifest, step).is_none_or(|notice| notice.topics().is_none()));
    }

    /// The notice `step`, if this agent may be asked now to send it there.
    pub(crate) fn due(
        &mut self,
        kind: Kind,
        (step, topic): (&StepId, &str),
        agent: &AgentId,
        manifest: &Manifest,
        now: Timestamp,
    ) -> Option<&mut Telling> {
        if self.was_refused(topic, now) || self.was_refused(&attempt(step, agent), now) {
            return None;
        }
        if self.reminders_due(kind, manifest, now).any(|due| due == *step) {
            self.begin_reminder(step);
        }
        if self.closing_due(manifest, now).any(|due| due == *step) {
            self.told.insert(step.clone(), Telling::Due);
        }
        let telling = self.told.get_mut(step)?;
        let is_due = match &*telling {
            Telling::Due | Telling::Refused { .. } => true,
            Telling::Asked { agent: last, topic: same, .. } => {
                last != agent && same == topic && telling.may_be_handed_on(now)
            }
            Telling::Published { .. } | Telling::Failed { .. } => false,
        };
        is_due.then_some(telling)
    }

    /// Reminders that are due: the trouble lasts, and nobody has acknowledged it.
    fn reminders_due<'a>(
        &'a self,
        kind: Kind,
        manifest: &'a Manifest,
        now: Timestamp,
    ) -> impl Iterator<Item = StepId> + 'a {
        let notices = self.reminded(kind, manifest);
        notices.filter_map(move |(notice, every)| {
            let nth = times_passed(self.at, every, now);
            let step = reminder(&notice.name, nth).filter(|_| (1..=REMINDERS_MAX).contains(&nth))?;
            let is_same = |known: &StepId| match reminds(known) {
                Some((_, name)) => name == notice.name,
                None => notice.step().as_ref() == Some(known),
            };
            let is_open = |telling: &Telling| matches!(telling, Telling::Due | Telling::Asked { .. });
            let mut earlier = self.told.iter().filter(|(known, _)| is_same(known));
            let waits = earlier.any(|(known, telling)| *known == step || is_open(telling));
            (!waits).then_some(step)
        })
    }

    /// The notices that are repeated now, and how often.
    fn reminded<'a>(&'a self, kind: Kind, manifest: &'a Manifest) -> impl Iterator<Item = (&'a Notice, Duration)> + 'a {
        let lasts = kind.needs_a_person_now() && self.ended.is_none() && self.acknowledged.is_none();
        let notices = manifest.notices.iter().filter(move |notice| lasts && is_for(notice, kind));
        notices.filter_map(|notice| Some((notice, notice.repeat.filter(|every| !every.is_zero())?)))
    }

    /// It takes the place of the reminder before it.
    fn begin_reminder(&mut self, step: &StepId) {
        let notice = reminds(step).map(|(_, name)| name);
        self.told.retain(|known, _| reminds(known).is_none_or(|(_, name)| Some(name) != notice));
        self.told.insert(step.clone(), Telling::Due);
    }

    /// While a notice was refused everywhere, all are asked anew in each round.
    fn round(&self, now: Timestamp) -> u64 {
        times_passed(self.at, ROUND, now)
    }

    /// Was anything refused in this round?
    fn is_in_round(&self, now: Timestamp) -> bool {
        let round = format!("#{}", self.round(now));
        self.refused.iter().any(|place| place.ends_with(&round))
    }

    /// This topic, or this attempt of an agent, was refused.
    pub(crate) fn note_refusal(&mut self, place: &str, now: Timestamp) {
        let round = format!("#{}", self.round(now));
        self.refused.retain(|known| known.ends_with(&round) || known.ends_with(IN_DOUBT));
        self.refused.insert(format!("{place}{round}"));
    }

    /// Nobody knows whether this notice arrived. True if it is sent again, with a mark: to a FIFO topic always, since that drops
    /// early repeats; elsewhere once, since a receiver that always answers late would show every attempt.
    pub(crate) fn repeat_with_mark(&mut self, step: &StepId, topic: &str) -> bool {
        self.refused.insert(format!("{step}{IN_DOUBT}")) || is_fifo(topic)
    }

    fn was_refused(&self, place: &str, now: Timestamp) -> bool {
        self.refused.contains(&format!("{place}#{}", self.round(now)))
    }

    /// Alerts of this episode that are open at their receivers though it is over.
    fn closing_due<'a>(&'a self, manifest: &'a Manifest, now: Timestamp) -> impl Iterator<Item = StepId> + 'a {
        let over = self.over_at().is_some_and(|over| over <= now);
        self.open_alerts(manifest).filter(move |_| over)
    }

    fn open_alerts<'a>(&'a self, manifest: &'a Manifest) -> impl Iterator<Item = StepId> + 'a {
        let keyed = manifest.notices.iter().filter(|notice| notice.outlet().is_some_and(Outlet::knows_keys));
        let sent = keyed.filter(|notice| {
            let telling = notice.step().and_then(|step| self.told.get(&step));
            telling.is_some_and(|telling| !matches!(telling, Telling::Due))
        });
        let steps = sent.filter_map(|notice| closed_by(&notice.name, self.at));
        steps.filter(|step| !self.told.contains_key(step))
    }

    /// Has no agent had any notice of it yet?
    pub(crate) fn is_unheard(&self) -> bool {
        self.told.values().all(|telling| *telling == Telling::Due)
    }

    pub fn is_about(&self, subject: &str) -> bool {
        self.subject == subject
    }

    /// Has it not ended, or so recently that the same trouble would be a part of it?
    pub fn lasts(&self, now: Timestamp) -> bool {
        self.ended.is_none_or(|ended| now.since(ended) < SAME_WITHIN)
    }

    /// When the same trouble would be a new episode.
    pub fn over_at(&self) -> Option<Timestamp> {
        self.ended.map(|ended| ended.plus(SAME_WITHIN))
    }

    /// For people: who was notified.
    pub fn telling(&self) -> String {
        let one = |(step, telling): (&StepId, &Telling)| match telling {
            Telling::Due => format!("{step} is due"),
            Telling::Asked { agent, topic, .. } => format!("{agent} publishes it to {topic}"),
            Telling::Published { agent, topic } => format!("{agent} has published it to {topic}"),
            Telling::Refused { reason } | Telling::Failed { reason } => format!("{step} failed: {reason}"),
        };
        let mut notices = self.told.iter().filter(|(step, _)| closes(step).is_none()).peekable();
        if notices.peek().is_none() {
            return "nobody: the manifest has no `notices`".to_owned();
        }
        notices.map(one).collect::<Vec<_>>().join("; ")
    }
}

/// Puts a new episode in the place of the last one of its kind. Alerts that the last one left open are closed all the same.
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

/// Every channel once that wants to hear of this kind, however many services share it. One that reaches anybody else as well is
/// another channel: some people may be notified twice, and nobody is left out.
pub(crate) fn channels<'m>(
    manifests: impl Iterator<Item = &'m Manifest>,
    kind: Kind,
) -> Vec<(&'m Manifest, &'m Notice)> {
    let mut covered = BTreeSet::new();
    let notices = manifests.flat_map(|manifest| manifest.notices.iter().map(move |notice| (manifest, notice)));
    let heard = notices.filter(|(_, notice)| is_for(notice, kind));
    heard
        .filter(|(_, notice)| {
            let places = places(notice);
            let is_new = places.iter().any(|place| !covered.contains(place));
            covered.extend(places);
            is_new
        })
        .collect()
}

/// Does the notice want to hear of this kind?
pub(crate) fn is_for(notice: &Notice, kind: Kind) -> bool {
    notice.severity == Severity::Info || kind.pages()
}

pub(crate) fn is_settled(telling: &Telling) -> bool {
    matches!(telling, Telling::Published { .. } | Telling::Failed { .. })
}

/// The step that closes the alert of an episode that began at `of`.
fn closed_by(notice: &str, of: Timestamp) -> Option<StepId> {
    StepId::new(format!("close-{:013}-{notice}", of.as_millis())).ok()
}

/// When the episode began whose alert `step` closes, and the name of the notice.
fn closes(step: &StepId) -> Option<(Timestamp, &str)> {
    let (of, notice) = step.as_str().strip_prefix("close-")?.split_once('-')?;
    Some((Timestamp::from_millis(of.parse().ok()?), notice))
}

/// How many times `every` has passed since `began`.
fn times_passed(began: Timestamp, every: Duration, now: Timestamp) -> u64 {
    duration_millis(now.since(began)).checked_div(duration_millis(every)).unwrap_or_default()
}

fn reminder(notice: &str, nth: u64) -> Option<StepId> {
    StepId::new(format!("again-{nth:03}-{notice}")).ok()
}

/// The number of the reminder that `step` sends, and the name of the notice.
fn reminds(step: &StepId) -> Option<(u64, &str)> {
    let (nth, notice) = step.as_str().strip_prefix("again-")?.split_once('-')?;
    Some((nth.parse().ok()?, notice))
}

/// Does `step` only close an alert?
pub fn is_end(step: &StepId) -> bool {
    closes(step).is_some()
}

/// The notice of the manifest that `step` sends or closes.
pub fn sent_as<'m>(manifest: &'m Manifest, step: &StepId) -> Option<&'m Notice> {
    if let Some((_, name)) = reminds(step) {
        return manifest.notices.iter().find(|notice| notice.name == name);
    }
    let closed = closes(step).map(|(_, name)| name);
    manifest.notices.iter().find(|notice| match closed {
        Some(name) => notice.name == name && notice.outlet().is_some_and(Outlet::knows_keys),
        None => notice.step().as_ref() == Some(step),
    })
}

/// Where it arrives, as far as the manifest says so: two notices with an equal place reach the same people.
pub(crate) fn places(notice: &Notice) -> Vec<String> {
    match &notice.channel {
        Channel::Sns(topics) => topics.values().cloned().collect(),
        Channel::Outlet(Outlet::Webhook { payload, secret }) => vec![format!("{} {secret}", payload.name())],
        Channel::Outlet(Outlet::Email { to, .. }) => to.iter().map(|address| format!("email {address}")).collect(),
    }
}

pub(crate) fn may_go_to(notice: &Notice, topic: &str) -> bool {
    match notice.topics() {
        Some(topics) => topics.values().any(|known| known == topic),
        None => notice.label() == topic,
    }
}

/// For [`Episode::note_refusal`]: this agent could not send this notice.
pub(crate) fn attempt(step: &StepId, agent: &AgentId) -> String {
    format!("{step} {agent}")
}

/// Does the receiver know a repeat of this notice by its key?
pub fn drops_repeats(action: &Action) -> bool {
    matches!(action, Action::SnsNotify { topic_arn, .. } if is_fifo(topic_arn))
        || matches!(action, Action::Notify { outlet, .. } if outlet.knows_keys())
}

fn is_fifo(topic: &str) -> bool {
    topic.ends_with(".fifo")
}

/// What is committed of a notice of which nobody knows whether it arrived.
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

/// The name under which agents know it: no run has it, since theirs end in a generation.
pub fn run_name(service: &ServiceId) -> Option<RunId> {
    RunId::new(format!("{service}-note")).ok()
}

/// Is it a notice beside the runs? It carries its service's generation and belongs to none: taking it ends no older lease, and
/// no call waits for it. A notice that is a step of a run belongs to that run's generation.
pub fn is_beside_runs(job: &Job) -> bool {
    run_name(&job.service).is_some_and(|name| name == job.run)
}

/// Is it a notice of an event of AWS Health?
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
            return Action::SnsNotify { topic_arn: topic.to_owned(), subject, message };
        };
        let of = closes(step).map_or(self.episode.at, |(of, _)| of);
        let key = match self.event {
            Some((event, _)) => aws_event::alert_key(event),
            None => format!("{id}/{}/{}", self.kind.name(), of.as_millis()),
        };
        let (closes, pages) = (closes(step).is_some(), self.kind.needs_a_person_now());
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
            format!("\nStop the reminders, which come every {}:\n  meshctl notices ack {id}", words(every))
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
        let is_in_doubt = || self.episode.refused.contains(&format!("{step}{IN_DOUBT}"));
        self.event.is_some_and(|(_, event)| event.facts.is_repeated() || is_in_doubt())
    }

    fn message(&self, step: &StepId) -> String {
        match self.event {
            Some((_, event)) if self.is_marked(step) => event.facts.repeated().message(),
            Some((_, event)) => event.facts.message(),
            None => message(self.kind, &self.service.manifest.service, self.episode),
        }
    }
}

/// The kinds that follow from the state keep their commands in the text: those that were accepted when it was written.
fn message(kind: Kind, service: &ServiceId, episode: &Episode) -> String {
    let remedies = attention::noted_remedies(kind, service, episode);
    attention::in_full(&episode.text, &remedies)
}

fn subject(kind: Kind, service: &ServiceId, episode: &Episode) -> String {
    match kind {
        Kind::Unconfirmed => format!("{service}: no region may write until you name the one that does"),
        Kind::Consent => format!("{service} needs two approvals to move to {}", episode.to),
        Kind::Approval => format!("{service} needs an approval to move to {}", episode.to),
        Kind::Decision => format!("{service}: a run is held and needs a decision"),
        Kind::Unclosed => format!("{service}: the old region may still accept writes"),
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
        Kind::Certificate => "mesh: a certificate was not renewed, and ends soon".to_owned(),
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

    fn all(&self, agent: &AgentId) -> usize {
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

/// What may hang as one. Channels of several services can have one name, and each its own receiver.
fn channel(notice: Option<&Notice>, topic: &str) -> String {
    let outlet = notice.and_then(Notice::outlet);
    outlet.map_or_else(|| topic.to_owned(), |outlet| format!("{} {}", outlet.name(), outlet.secret()))
}

/// What the leader proposes: to ask an agent, or to give one up. What no agent has room for stays due.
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
                    let reason = format!("{agent} had it and did not report the result: it may have been sent");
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

/// Is the agent not waited for any longer? Where a key tells repeats, that is as soon as it is lost: another one sends the notice.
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
    // What a person has settled before anybody was notified wakes nobody. An automatic run may end as soon.
    if episode.ended.is_some() && kind.needs_a_person() && closes(step).is_none() {
        return None;
    }
    // A reminder that no agent could send is not tried again once somebody deals with the trouble.
    if episode.acknowledged.is_some() && reminds(step).is_some() {
        return None;
    }
    if kind == Kind::Recovered && view.now.since(episode.at) < RECOVERED_AFTER {
        return None;
    }
    // Who tests the channels waits for the result.
    let rounds = if kind == Kind::Test { 1 } else { ROUNDS_MAX };
    let was_refused = matches!(episode.told.get(step), Some(Telling::Refused { .. }));
    // An alert that stays open wakes people though the trouble is over: its end has an hour of its own.
    let due_at = episode.over_at().filter(|_| closes(step).is_some()).unwrap_or(episode.at);
    if was_refused && times_passed(due_at, ROUND, view.now) >= rounds && !episode.is_in_round(view.now) {
        return None;
    }
    let (topic, agent) = choose(service, episode, step, view, in_hand)?;
    Some(asks(noted, step, topic, agent))
}

/// Topic and agent: of the region that the service goes to, else of another; of the one that is being left, last.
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
    let left = topics.iter().filter(|(_, topic)| !episode.was_refused(topic, view.now));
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

/// Any agent reaches it. One that could not makes room for one of another region: it may be the region that cannot.
fn by_any_region(
    service: &Service,
    episode: &Episode,
    (step, notice): (&StepId, &Notice),
    view: &View,
    in_hand: &InHand,
) -> Option<AgentId> {
    let round = format!("#{}", episode.round(view.now));
    let attempts = episode.refused.iter().filter_map(|one| one.strip_prefix(step.as_str())?.strip_prefix(' '));
    let tried: Vec<&str> = attempts.filter_map(|attempt| attempt.strip_suffix(round.as_str())).collect();
    if tried.len() >= AGENTS_MAX {
        return None;
    }
    let regions: BTreeSet<&RegionId> =
        view.agents.iter().filter(|(agent, _)| tried.contains(&agent.as_str())).map(|(_, seen)| &seen.region).collect();
    let channel = channel(Some(notice), "");
    let present = view.agents.iter().filter(|(agent, seen)| {
        let is_present = view.now.since(seen.last_heard) < view.agent_silence;
        is_present && !tried.contains(&agent.as_str()) && in_hand.has_room(agent, &channel)
    });
    let order = |(agent, seen): &(&AgentId, &AgentPresence)| {
        let left = seen.region == service.active && seen.region != episode.to;
        let busy = (seen.load, in_hand.all(agent));
        (regions.contains(&seen.region), left, seen.region != episode.to, busy, (*agent).clone())
    };
    present.min_by_key(order).map(|(agent, _)| agent.clone())
}

/// When `due` may have more, though nothing has happened.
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
