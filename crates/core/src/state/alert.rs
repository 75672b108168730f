//! The replicated record of problems and events that people are notified of, and the delivery state of each notice.
//! [`crate::alerts::notification`] decides who sends what next.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::manifest::{Channel, Manifest, Notice, Outlet, Severity};
use crate::model::ids::{AgentId, IntentSeq, RegionId, RunId, ServiceId, StepId};
use crate::model::time::{Timestamp, duration_millis};
use crate::plan::Action;

mod drift;

pub use drift::DriftPhase;

/// A restarted agent resumes its notice within this time.
pub(crate) const HANDED_ON_AFTER: Duration = Duration::from_secs(20);
/// A FIFO topic drops repeats for five minutes. By clocks that may be wrong an agent repeats a notice for two
/// ([`crate::agent::execute::repeat`]), and waits for some seconds before it does.
const HANDED_ON_WITHIN: Duration = Duration::from_secs(100);
/// A notice that every agent or topic refused is tried again after this time: a receiver may be down for longer than the attempts
/// of [`AGENTS_MAX`] agents take.
pub(crate) const ROUND: Duration = Duration::from_secs(300);
/// A problem that returns within this time after its end is the same episode, so a flapping link pages only once.
const SAME_WITHIN: Duration = Duration::from_secs(60);
/// The most reminders of one notice. If this many go unanswered, nobody reads the channel.
const REMINDERS_MAX: u64 = 100;

/// In the order of urgency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// A database accepts writes outside the region that has write authority.
    SecondWriter,
    /// No region may write until a person names the writer.
    Unconfirmed,
    /// The old region is not proven closed, and the run needs two people for it: now, or soon.
    Consent,
    /// A run of mode `fence` waits before its first step that cannot be undone.
    Approval,
    /// A step failed, and a person decides how the run continues.
    Decision,
    /// A region that lost its write authority without proof may still accept writes.
    Unclosed,
    /// Clients fail in a region that serves, whatever its verdict.
    Outage,
    /// A rollout's rollback is due, and does not happen.
    RollbackBlocked,
    /// No agent has a result for a region that serves.
    Unobserved,
    /// A hook, a throttle or an event source mapping is open in a region that is not active.
    Unfenced,
    /// A DNS name does not lead where the committed state sends clients.
    DnsDrift,
    /// The service is down, and a rule keeps the mesh from moving it.
    Blocked,
    /// Mode `notify`: the service is down, and a person moves it.
    ShouldMove,
    /// The service is down, and mode `off` leaves it to people.
    Down,
    /// A scheduled switchover did not start.
    Missed,
    /// No standby could take over for longer than the manifest allows.
    Overdue,
    /// No standby could take over now.
    Unprotected,
    /// A drill left the service in the other region, or none has passed in time.
    Drill,
    /// A run that moves the service has begun. People are notified; nobody has to act.
    Began,
    /// A run has moved the service. People are notified; nobody has to act.
    Moved,
    /// A run was given up, and its reversible steps were undone. People are notified; nobody has to act.
    RolledBack,
    /// Traffic is being moved back, by a rollout's rollback or out of a region that is down. Nobody has to act.
    TrafficReverted,
    /// The shares of the traffic have changed. People are notified; nobody has to act.
    Shifted,
    /// A standby could take over again. People are notified; nobody has to act.
    ProtectedAgain,
    /// The service is healthy again in the region that was down, and was not moved. Nobody has to act.
    Recovered,
    /// A coordinator held a different state from the others. It concerns no service: `status` shows it with the
    /// coordinators.
    Replica,
    /// The mesh's certificate authority expires soon, or a program's certificate was not renewed. It concerns no
    /// service: `doctor` shows it.
    Certificate,
    /// AWS Health has an event. People are notified; nobody has to act.
    Health,
    /// A person tests every channel.
    Test,
}

impl Kind {
    pub const ALL: [Self; 29] = [
        Self::SecondWriter,
        Self::Unconfirmed,
        Self::Consent,
        Self::Approval,
        Self::Decision,
        Self::Unclosed,
        Self::Outage,
        Self::RollbackBlocked,
        Self::Unobserved,
        Self::Unfenced,
        Self::DnsDrift,
        Self::Blocked,
        Self::ShouldMove,
        Self::Down,
        Self::Missed,
        Self::Overdue,
        Self::Unprotected,
        Self::Drill,
        Self::Began,
        Self::Moved,
        Self::RolledBack,
        Self::TrafficReverted,
        Self::Shifted,
        Self::ProtectedAgain,
        Self::Recovered,
        Self::Replica,
        Self::Certificate,
        Self::Health,
        Self::Test,
    ];

    /// The alerts about an active region whose verdict is "down", one for each `policy.automatic`.
    pub const OF_VERDICT: [Self; 3] = [Self::Blocked, Self::ShouldMove, Self::Down];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Unconfirmed => "unconfirmed",
            Self::Consent => "consent",
            Self::Approval => "approval",
            Self::Decision => "decision",
            Self::Unclosed => "unclosed",
            Self::Outage => "outage",
            Self::RollbackBlocked => "rollback-blocked",
            Self::Unobserved => "unobserved",
            Self::SecondWriter => "second-writer",
            Self::Unfenced => "unfenced",
            Self::DnsDrift => "dns-drift",
            Self::Blocked => "blocked",
            Self::ShouldMove => "should-move",
            Self::Down => "down",
            Self::Missed => "missed",
            Self::Overdue => "overdue",
            Self::Unprotected => "unprotected",
            Self::Drill => "drill",
            Self::Began => "began",
            Self::Moved => "moved",
            Self::RolledBack => "rolled-back",
            Self::TrafficReverted => "traffic-reverted",
            Self::Shifted => "shifted",
            Self::ProtectedAgain => "protected-again",
            Self::Recovered => "recovered",
            Self::Replica => "replica",
            Self::Certificate => "certificate",
            Self::Health => "health",
            Self::Test => "test",
        }
    }

    /// Whether this kind is derived from the replicated state alone. A leader's command begins and ends the other
    /// kinds.
    pub const fn is_derived(self) -> bool {
        match self {
            Self::Unconfirmed
            | Self::Consent
            | Self::Approval
            | Self::Decision
            | Self::Unclosed
            | Self::Missed
            | Self::Drill => true,
            Self::SecondWriter
            | Self::Unfenced
            | Self::DnsDrift
            | Self::Blocked
            | Self::Outage
            | Self::RollbackBlocked
            | Self::Unobserved
            | Self::ShouldMove
            | Self::Down
            | Self::Overdue
            | Self::Unprotected
            | Self::Began
            | Self::Moved
            | Self::RolledBack
            | Self::TrafficReverted
            | Self::Shifted
            | Self::ProtectedAgain
            | Self::Recovered
            | Self::Replica
            | Self::Certificate
            | Self::Health
            | Self::Test => false,
        }
    }

    pub const fn needs_a_person(self) -> bool {
        match self {
            Self::Unconfirmed
            | Self::Consent
            | Self::Approval
            | Self::Decision
            | Self::Unclosed
            | Self::SecondWriter
            | Self::Unfenced
            | Self::DnsDrift
            | Self::Blocked
            | Self::Outage
            | Self::RollbackBlocked
            | Self::Unobserved
            | Self::ShouldMove
            | Self::Down
            | Self::Missed
            | Self::Overdue
            | Self::Unprotected
            | Self::Drill => true,
            Self::Began
            | Self::Moved
            | Self::RolledBack
            | Self::TrafficReverted
            | Self::Shifted
            | Self::ProtectedAgain
            | Self::Recovered
            | Self::Replica
            | Self::Certificate
            | Self::Health
            | Self::Test => false,
        }
    }

    /// An overdue drill waits for the morning: the service works.
    pub const fn needs_a_person_now(self) -> bool {
        self.needs_a_person() && !matches!(self, Self::Drill)
    }

    /// Whether this kind is also sent to notices that take only urgent matters.
    pub const fn pages(self) -> bool {
        self.needs_a_person_now() || matches!(self, Self::Replica | Self::Certificate | Self::Test)
    }
}

/// The newest of each kind.
pub type Episodes = BTreeMap<Kind, Episode>;

/// Something that people are notified of once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Episode {
    pub at: Timestamp,
    pub subject: String,
    /// The region that the service moves to, or should move to. Its agents are asked first.
    pub to: RegionId,
    /// What is wrong, and the consequence.
    pub text: String,
    /// The notification, for each notice of the manifest, as steps of a run would be named.
    pub told: BTreeMap<StepId, Telling>,
    /// The attempts of the latest round that were refused.
    pub refused: BTreeSet<RefusedAttempt>,
    /// The notices that may have arrived, and are sent again with a mark.
    pub in_doubt: BTreeSet<StepId>,
    pub ended: Option<Timestamp>,
    /// The person who acknowledged the episode, which stops the reminders.
    pub acknowledged: Option<String>,
    /// It is a page although its kind needs no person: the mesh has acted automatically.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pages: bool,
}

/// An agent could not send a notice.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RefusedAttempt {
    /// Counts from 0, at [`Episode::at`].
    pub round: u64,
    pub step: StepId,
    pub agent: AgentId,
    /// The SNS topic that refused it. Another topic is then tried; for any other receiver, another agent.
    pub topic: Option<String>,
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
        /// When the notice was first assigned to another agent, which is lost and may have published it.
        first_at: Option<Timestamp>,
    },
    Published {
        agent: AgentId,
        topic: String,
        /// The recipients of a mail that the server rejected.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        rejected: Vec<String>,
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
    pub(crate) fn may_be_handed_on(&self, now: Timestamp) -> bool {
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
        Self {
            at,
            subject,
            to: to.clone(),
            text,
            told,
            refused: BTreeSet::new(),
            in_doubt: BTreeSet::new(),
            ended: None,
            acknowledged: None,
            pages: false,
        }
    }

    /// Something that has happened, and so has no duration.
    pub(crate) fn event(
        kind: Kind,
        at: Timestamp,
        subject: &str,
        to: &RegionId,
        text: &str,
        manifest: &Manifest,
    ) -> Self {
        Self { ended: Some(at), ..Self::new(kind, at, subject, to, text, manifest) }
    }

    /// Also notifies the receivers that take only pages.
    pub(crate) fn for_every_receiver(self, manifest: &Manifest, pages: bool) -> Self {
        let told = manifest.notices.iter().filter_map(Notice::step).map(|step| (step, Telling::Due)).collect();
        Self { told, pages, ..self }
    }

    /// The subject of an alert about several regions.
    pub(crate) fn subject_of(subjects: &BTreeSet<String>) -> String {
        subjects.iter().map(String::as_str).collect::<Vec<_>>().join(",")
    }

    /// The inverse of [`Self::subject_of`].
    pub fn subjects(&self) -> impl Iterator<Item = &str> {
        self.subject.split(',')
    }

    /// Removes the SNS notices. Used if a step of the run publishes the news, or nobody else needs it.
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
        if self.was_refused_by(topic, now) || self.failed_agents(step, now).any(|failed| failed == agent) {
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

    /// The reminders that are due because the problem persists and nobody has acknowledged it.
    pub(crate) fn reminders_due<'a>(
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
    pub(crate) fn reminded<'a>(
        &'a self,
        kind: Kind,
        manifest: &'a Manifest,
    ) -> impl Iterator<Item = (&'a Notice, Duration)> + 'a {
        let lasts = kind.needs_a_person_now() && self.ended.is_none() && self.acknowledged.is_none();
        let notices = manifest.notices.iter().filter(move |notice| lasts && is_for(notice, kind));
        notices.filter_map(|notice| Some((notice, notice.repeat.filter(|every| !every.is_zero())?)))
    }

    /// A reminder replaces the previous one.
    fn begin_reminder(&mut self, step: &StepId) {
        let notice = reminds(step).map(|(_, name)| name);
        self.told.retain(|known, _| reminds(known).is_none_or(|(_, name)| Some(name) != notice));
        self.told.insert(step.clone(), Telling::Due);
    }

    /// If a notice was refused everywhere, each round tries all agents and topics again.
    pub(crate) fn round(&self, now: Timestamp) -> u64 {
        times_passed(self.at, ROUND, now)
    }

    /// Was anything refused in this round?
    pub(crate) fn is_in_round(&self, now: Timestamp) -> bool {
        self.refused_in_round(now).next().is_some()
    }

    fn refused_in_round(&self, now: Timestamp) -> impl Iterator<Item = &RefusedAttempt> {
        let round = self.round(now);
        self.refused.iter().filter(move |attempt| attempt.round == round)
    }

    /// Also forgets the attempts of earlier rounds.
    pub(crate) fn note_refusal(&mut self, step: &StepId, agent: AgentId, topic: Option<String>, now: Timestamp) {
        let round = self.round(now);
        self.refused.retain(|attempt| attempt.round == round);
        self.refused.insert(RefusedAttempt { round, step: step.clone(), agent, topic });
    }

    /// Nobody knows whether this notice arrived. True if it is sent again, with a mark: to a FIFO topic always, since that drops
    /// early repeats; elsewhere once, since a receiver that always answers late would show every attempt.
    pub(crate) fn repeat_with_mark(&mut self, step: &StepId, topic: &str) -> bool {
        self.in_doubt.insert(step.clone()) || is_fifo(topic)
    }

    pub(crate) fn was_refused_by(&self, topic: &str, now: Timestamp) -> bool {
        self.refused_in_round(now).any(|attempt| attempt.topic.as_deref() == Some(topic))
    }

    /// The agents that could not send this notice in this round, if its receiver is not a topic.
    pub(crate) fn failed_agents(&self, step: &StepId, now: Timestamp) -> impl Iterator<Item = &AgentId> {
        let attempts =
            self.refused_in_round(now).filter(move |attempt| attempt.topic.is_none() && attempt.step == *step);
        attempts.map(|attempt| &attempt.agent)
    }

    /// The alerts of this episode that are still open at their receivers although it has ended.
    pub(crate) fn closing_due<'a>(
        &'a self,
        manifest: &'a Manifest,
        now: Timestamp,
    ) -> impl Iterator<Item = StepId> + 'a {
        let over = self.over_at().is_some_and(|over| over <= now);
        self.open_alerts(manifest).filter(move |_| over)
    }

    pub(crate) fn open_alerts<'a>(&'a self, manifest: &'a Manifest) -> impl Iterator<Item = StepId> + 'a {
        let keyed = manifest.notices.iter().filter(|notice| notice.outlet().is_some_and(Outlet::knows_keys));
        let sent = keyed.filter(|notice| {
            let telling = notice.step().and_then(|step| self.told.get(&step));
            telling.is_some_and(|telling| !matches!(telling, Telling::Due))
        });
        let steps = sent.filter_map(|notice| closed_by(&notice.name, self.at));
        steps.filter(|step| !self.told.contains_key(step))
    }

    /// Whether none of its notices has been assigned to an agent yet.
    pub(crate) fn is_unheard(&self) -> bool {
        self.told.values().all(|telling| *telling == Telling::Due)
    }

    pub fn is_about(&self, subject: &str) -> bool {
        self.subject == subject
    }

    /// Whether the episode is open, or ended so recently that the same problem would belong to it.
    pub fn lasts(&self, now: Timestamp) -> bool {
        self.ended.is_none_or(|ended| now.since(ended) < SAME_WITHIN)
    }

    /// From when the same problem would start a new episode.
    pub fn over_at(&self) -> Option<Timestamp> {
        self.ended.map(|ended| ended.plus(SAME_WITHIN))
    }

    /// Who was notified, as text for people.
    pub fn telling(&self) -> String {
        let one = |(step, telling): (&StepId, &Telling)| match telling {
            Telling::Due => format!("{step} is due"),
            Telling::Asked { agent, topic, .. } => format!("{agent} publishes it to {topic}"),
            Telling::Published { agent, topic, rejected } if rejected.is_empty() => {
                format!("{agent} has published it to {topic}")
            }
            Telling::Published { agent, topic, rejected } => {
                format!("{agent} has published it to {topic}, except to {}", rejected.join(", "))
            }
            Telling::Refused { reason } | Telling::Failed { reason } => format!("{step} failed: {reason}"),
        };
        let mut notices = self.told.iter().filter(|(step, _)| closes(step).is_none()).peekable();
        if notices.peek().is_none() {
            return "nobody: the manifest has no `notices`".to_owned();
        }
        notices.map(one).collect::<Vec<_>>().join("; ")
    }
}

/// The channels that subscribe to this kind, each once, however many services share it. A channel that also reaches
/// other people counts as a different one: some people may be notified twice, but nobody is left out.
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

/// Whether the notice subscribes to this kind.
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
pub(crate) fn closes(step: &StepId) -> Option<(Timestamp, &str)> {
    let (of, notice) = step.as_str().strip_prefix("close-")?.split_once('-')?;
    Some((Timestamp::from_millis(of.parse().ok()?), notice))
}

/// How many times `every` has passed since `began`.
pub(crate) fn times_passed(began: Timestamp, every: Duration, now: Timestamp) -> u64 {
    duration_millis(now.since(began)).checked_div(duration_millis(every)).unwrap_or_default()
}

fn reminder(notice: &str, nth: u64) -> Option<StepId> {
    StepId::new(format!("again-{nth:03}-{notice}")).ok()
}

/// The number of the reminder that `step` sends, and the name of the notice.
pub(crate) fn reminds(step: &StepId) -> Option<(u64, &str)> {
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

/// The destination, as far as the manifest shows it. Two notices with the same destination reach the same people.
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

/// Whether the receiver detects a repeat of this notice by its key.
pub fn drops_repeats(action: &Action) -> bool {
    matches!(action, Action::SnsNotify { topic_arn, .. } if is_fifo(topic_arn))
        || matches!(action, Action::Notify { outlet, .. } if outlet.knows_keys())
}

fn is_fifo(topic: &str) -> bool {
    topic.ends_with(".fifo")
}

/// The run id under which agents know a service's notices. No real run has it, since their ids end in a generation.
pub fn run_name(service: &ServiceId) -> Option<RunId> {
    RunId::new(format!("{service}-note")).ok()
}
