//! What needs a person now, most urgent first: the one source of what `status`, `watch`, `why`, `why-not`, `doctor` and
//! notifications say about it.
//!
//! Every item follows from the replicated state, so all coordinators and each new leader name the same ones. What only a
//! leader can see (a verdict, a lag) is committed first, as an [`crate::notice::Episode`], and shown from there. A new kind is
//! one variant of [`Kind`] and one function that finds it.

use serde::{Deserialize, Serialize};

use crate::drill;
use crate::fleet::{Fleet, Service};
use crate::ids::{RegionId, RunId, ServiceId};
use crate::notice::Episode;
use crate::run::Run;
use crate::time::Timestamp;

mod held;
mod missed;
pub mod stall;
#[cfg(test)]
mod tests;
mod unclosed;
mod unconfirmed;
mod unprotected;
pub mod wait;

pub use held::held;
pub use wait::{Wait, waits};

/// Longest quotation of a provider's or a rule's words in one sentence.
const QUOTED_MAX: usize = 300;

/// In the order of urgency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// Nobody may write before a person has said which region does.
    Unconfirmed,
    /// The old region is not proven closed, and the run needs two people for it: now, or soon.
    Consent,
    /// A run of mode `fence` waits before its first step that cannot be undone.
    Approval,
    /// A step failed, and a person decides how the run goes on.
    Decision,
    /// A region that lost its write authority without proof may still accept writes.
    Unclosed,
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
    /// A run was given up, and what could be undone is as it was. People are notified; nobody has to act.
    RolledBack,
    /// A standby could take over again. People are notified; nobody has to act.
    ProtectedAgain,
    /// The service is healthy again in the region that was down, and was not moved. Nobody has to act.
    Recovered,
    /// A coordinator held another state than the others. It concerns no service: `status` shows it with the coordinators.
    Replica,
    /// The authority that issues the mesh's certificates ends soon, or a program's certificate was not renewed. It concerns no
    /// service: `doctor` shows it.
    Certificate,
    /// AWS Health has an event. People are notified; nobody has to act.
    Health,
    /// A person tries every channel.
    Test,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    pub kind: Kind,
    pub service: ServiceId,
    /// The run or the step that it is about: the same kind with another subject is another episode.
    pub subject: String,
    /// Where the service goes, or should go.
    pub to: RegionId,
    pub since: Timestamp,
    /// What is wrong, and the consequence.
    pub text: String,
    /// The most useful first.
    pub remedies: Vec<Remedy>,
}

/// A command that works as it is printed, and what it does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remedy {
    pub does: String,
    pub command: String,
}

impl Kind {
    pub const ALL: [Self; 21] = [
        Self::Unconfirmed,
        Self::Consent,
        Self::Approval,
        Self::Decision,
        Self::Unclosed,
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
        Self::ProtectedAgain,
        Self::Recovered,
        Self::Replica,
        Self::Certificate,
        Self::Health,
        Self::Test,
    ];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Unconfirmed => "unconfirmed",
            Self::Consent => "consent",
            Self::Approval => "approval",
            Self::Decision => "decision",
            Self::Unclosed => "unclosed",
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
            Self::ProtectedAgain => "protected-again",
            Self::Recovered => "recovered",
            Self::Replica => "replica",
            Self::Certificate => "certificate",
            Self::Health => "health",
            Self::Test => "test",
        }
    }

    /// Does it follow from the replicated state alone? Others begin and end by a leader's command.
    pub const fn is_derived(self) -> bool {
        match self {
            Self::Unconfirmed
            | Self::Consent
            | Self::Approval
            | Self::Decision
            | Self::Unclosed
            | Self::Missed
            | Self::Drill => true,
            Self::Blocked
            | Self::ShouldMove
            | Self::Down
            | Self::Overdue
            | Self::Unprotected
            | Self::Began
            | Self::Moved
            | Self::RolledBack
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
            | Self::Blocked
            | Self::ShouldMove
            | Self::Down
            | Self::Missed
            | Self::Overdue
            | Self::Unprotected
            | Self::Drill => true,
            Self::Began
            | Self::Moved
            | Self::RolledBack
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

    /// Is a notice sent for it that is only for what is urgent?
    pub const fn pages(self) -> bool {
        self.needs_a_person_now() || matches!(self, Self::Replica | Self::Certificate | Self::Test)
    }
}

impl Remedy {
    pub fn new(does: impl Into<String>, command: impl Into<String>) -> Self {
        Self { does: does.into(), command: command.into() }
    }
}

impl Item {
    /// The sentence and the commands, as a notification has them.
    pub fn in_full(&self) -> String {
        in_full(&self.text, &self.remedies)
    }
}

pub(crate) fn in_full(text: &str, remedies: &[Remedy]) -> String {
    let remedies = remedies.iter().map(|Remedy { does, command }| format!("\n{does}:\n  {command}"));
    std::iter::once(text.to_owned()).chain(remedies).collect()
}

/// Of all services, most urgent first; of equals the oldest.
pub fn items(fleet: &Fleet, now: Timestamp) -> Vec<Item> {
    let mut items: Vec<Item> = fleet.services.keys().flat_map(|service| of_service(fleet, service, now)).collect();
    items.sort_by(|a, b| (a.kind, a.since, &a.service).cmp(&(b.kind, b.since, &b.service)));
    items
}

/// Of one service, most urgent first.
pub fn of_service(fleet: &Fleet, id: &ServiceId, now: Timestamp) -> Vec<Item> {
    let Some(service) = fleet.services.get(id) else { return Vec::new() };
    let mut items = derived(fleet, service, now);
    for (kind, episode) in &service.episodes {
        if !kind.is_derived() && kind.needs_a_person() && episode.ended.is_none() {
            items.push(Item {
                kind: *kind,
                service: id.clone(),
                subject: episode.subject.clone(),
                to: episode.to.clone(),
                since: episode.at,
                text: episode.text.clone(),
                remedies: noted_remedies(*kind, id, episode),
            });
        }
    }
    // It says what the other says, and for how long it has lasted.
    if items.iter().any(|item| item.kind == Kind::Overdue) {
        items.retain(|item| item.kind != Kind::Unprotected);
    }
    items.sort_by_key(|item| (item.kind, item.since));
    items
}

/// What follows from the replicated state alone.
pub(crate) fn derived(fleet: &Fleet, service: &Service, now: Timestamp) -> Vec<Item> {
    // An abort opens again what was closed on a region's return: that can be held, too.
    let beside = service.closing.values().map(|closing| &closing.run);
    let runs = service.current_run.iter().chain(beside).chain(&service.procedure);
    let runs = runs.filter_map(|run| fleet.runs.get(run));
    let mut items: Vec<Item> = runs.filter_map(|run| held::item(fleet, service, run, now)).collect();
    items.extend(unclosed::items(fleet, service, now));
    items.extend(unconfirmed::item(service, now));
    items.extend(missed::item(service, now));
    items.extend(drill::item(service, now));
    for item in &mut items {
        let known = service.episodes.get(&item.kind).filter(|episode| episode.is_about(&item.subject));
        item.since = known.map_or(now, |episode| episode.at);
    }
    items
}

/// For the kinds that are committed with their sentence.
pub(crate) fn noted_remedies(kind: Kind, service: &ServiceId, episode: &Episode) -> Vec<Remedy> {
    let to = &episode.to;
    let why = || Remedy::new("See which rule blocks it", format!("meshctl why-not {service}"));
    let go = || Remedy::new(format!("Move it to {to}"), format!("meshctl failover {service} --to {to}"));
    match kind {
        Kind::Blocked => vec![why(), go()],
        Kind::ShouldMove | Kind::Down => vec![go(), why()],
        Kind::Replica => vec![Remedy::new("See which coordinators differ, and how to fix it", "meshctl doctor")],
        Kind::Certificate => vec![Remedy::new("See how to renew it", "meshctl doctor")],
        Kind::Overdue | Kind::Unprotected => unprotected::remedies(service, &episode.subject),
        Kind::Began => vec![
            Remedy::new("Follow it", format!("meshctl watch {}", episode.subject)),
            Remedy::new("See the reason", format!("meshctl why {}", episode.subject)),
        ],
        Kind::Moved | Kind::RolledBack => {
            vec![Remedy::new("See what was done, and what was lost", format!("meshctl report {}", episode.subject))]
        }
        Kind::ProtectedAgain | Kind::Recovered => vec![Remedy::new("See how your services are", "meshctl status")],
        Kind::Test => vec![Remedy::new("See the result of each channel", format!("meshctl notices {service}"))],
        Kind::Health
        | Kind::Unconfirmed
        | Kind::Consent
        | Kind::Approval
        | Kind::Decision
        | Kind::Unclosed
        | Kind::Missed
        | Kind::Drill => Vec::new(),
    }
}

/// What the run `id` needs of people.
pub fn of_run(fleet: &Fleet, id: &RunId, now: Timestamp) -> Vec<Item> {
    let service = fleet.runs.get(id).and_then(|run: &Run| fleet.services.get(&run.plan.service));
    let items = service.map(|service| derived(fleet, service, now)).unwrap_or_default();
    let of_service = |item: &Item| matches!(item.kind, Kind::Unclosed | Kind::Unconfirmed | Kind::Missed | Kind::Drill);
    let is_about = |item: &Item| !of_service(item) && item.subject.split('/').next() == Some(id.as_str());
    items.into_iter().filter(is_about).collect()
}

pub(crate) fn quoted(text: &str) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let line = line.trim_end_matches('.');
    if line.chars().count() <= QUOTED_MAX {
        return line.to_owned();
    }
    line.chars().take(QUOTED_MAX).chain(std::iter::once('…')).collect()
}
