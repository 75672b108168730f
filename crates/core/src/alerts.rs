//! What needs a person now, most urgent first: the one source of what `status`, `watch`, `why`, `doctor` and
//! notifications say about it.
//!
//! Every item follows from the replicated state, so all coordinators and each new leader name the same ones. What only a
//! leader can see (a verdict, a lag) is committed first, as an [`crate::state::alert::Episode`], and shown from there. A new kind is
//! one variant of [`Kind`] and one function that finds it.

use serde::{Deserialize, Serialize};

use crate::model::ids::{RegionId, RunId, ServiceId};
use crate::model::time::Timestamp;
use crate::state::alert::Episode;
use crate::state::readiness::RECHECK;
use crate::state::run::Run;
use crate::state::{Fleet, Service};

pub mod aws_events;
mod drift;
pub mod drills;
mod held;
mod missed;
pub mod notification;
mod outage;
pub mod stall;
#[cfg(test)]
mod tests;
mod unclosed;
mod unconfirmed;
mod unprotected;
pub mod wait;

pub use crate::state::alert::Kind;
pub use held::{displaced, held};
pub use wait::{Wait, waits};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    pub kind: Kind,
    pub service: ServiceId,
    /// The run or the step that it is about: the same kind with another subject is another episode.
    pub subject: String,
    /// The region that the service moves to, or should move to.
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

impl Remedy {
    pub fn new(does: impl Into<String>, command: impl Into<String>) -> Self {
        Self { does: does.into(), command: command.into() }
    }
}

impl Item {
    /// The text and the commands, as they appear in a notification.
    pub fn in_full(&self) -> String {
        in_full(&self.text, &self.remedies)
    }
}

pub(crate) fn in_full(text: &str, remedies: &[Remedy]) -> String {
    let remedies = remedies.iter().map(|Remedy { does, command }| format!("\n{does}:\n  {command}"));
    std::iter::once(text.to_owned()).chain(remedies).collect()
}

/// The items of all services, by urgency and then by age.
pub fn items(fleet: &Fleet, now: Timestamp) -> Vec<Item> {
    let mut items: Vec<Item> = fleet.services.keys().flat_map(|service| of_service(fleet, service, now)).collect();
    items.sort_by(|a, b| (a.kind, a.since, &a.service).cmp(&(b.kind, b.since, &b.service)));
    items
}

/// The items of one service, most urgent first.
pub fn of_service(fleet: &Fleet, id: &ServiceId, now: Timestamp) -> Vec<Item> {
    let Some(service) = fleet.services.get(id) else { return Vec::new() };
    let mut items = derived(fleet, service, now);
    for (kind, episode) in &service.episodes {
        if !kind.is_derived() && kind.needs_a_person() && episode.ended.is_none() && !episode.is_about(RECHECK) {
            items.push(Item {
                kind: *kind,
                service: id.clone(),
                subject: episode.subject.clone(),
                to: episode.to.clone(),
                since: episode.at,
                text: episode.text.clone(),
                remedies: noted_remedies(*kind, service, episode),
            });
        }
    }
    // `Overdue` includes what `Unprotected` says, plus its duration.
    if items.iter().any(|item| item.kind == Kind::Overdue) {
        items.retain(|item| item.kind != Kind::Unprotected);
    }
    items.sort_by_key(|item| (item.kind, item.since));
    items
}

/// The items that are derived from the replicated state alone.
pub(crate) fn derived(fleet: &Fleet, service: &Service, now: Timestamp) -> Vec<Item> {
    // An abort reopens what was closed when a region returned. That run can be held, too.
    let beside = service.closing.values().map(|closing| &closing.run);
    // A missed switchover has an item of its own.
    let workflows = service.workflows.iter().filter(|run| !service.has_missed(run));
    let runs = service.current_run.iter().chain(beside).chain(&service.procedure).chain(workflows);
    let runs = runs.filter_map(|run| fleet.runs.get(run));
    let mut items: Vec<Item> = runs.filter_map(|run| held::item(fleet, service, run, now)).collect();
    items.extend(unclosed::items(fleet, service, now));
    items.extend(unconfirmed::item(service, now));
    items.extend(missed::item(service, now));
    items.extend(drills::item(service, now));
    for item in &mut items {
        let known = service.episodes.get(&item.kind).filter(|episode| episode.is_about(&item.subject));
        item.since = known.map_or(now, |episode| episode.at);
    }
    items
}

/// The remedies for the kinds of episode that are committed with their text.
pub(crate) fn noted_remedies(kind: Kind, state: &Service, episode: &Episode) -> Vec<Remedy> {
    let (service, to) = (&state.manifest.service, &episode.to);
    let why = || Remedy::new("See which rule blocks it", format!("meshctl why {service}"));
    let go = || Remedy::new(format!("Move it to {to}"), format!("meshctl failover {service} --to {to}"));
    match kind {
        Kind::Outage => outage::remedies(state, episode),
        Kind::RollbackBlocked => outage::of_blocked_rollback(state),
        Kind::Unobserved => vec![Remedy::new("Check the agents and their probes", format!("meshctl doctor {service}"))],
        Kind::TrafficReverted | Kind::Shifted => {
            vec![Remedy::new("See where the traffic goes", format!("meshctl traffic shift {service}"))]
        }
        Kind::Blocked => vec![why(), go()],
        Kind::ShouldMove | Kind::Down => vec![go(), why()],
        Kind::Replica => vec![Remedy::new("See which coordinators differ, and how to fix it", "meshctl doctor")],
        Kind::Certificate => vec![Remedy::new("See how to renew it", "meshctl doctor")],
        Kind::Overdue | Kind::Unprotected => unprotected::remedies(service, &episode.subject),
        Kind::SecondWriter | Kind::Unfenced | Kind::DnsDrift => drift::remedies(kind, service, episode),
        Kind::Began => vec![
            Remedy::new("Follow it", format!("meshctl run watch {}", episode.subject)),
            Remedy::new("See the reason", format!("meshctl why {}", episode.subject)),
        ],
        Kind::Moved | Kind::RolledBack => {
            vec![Remedy::new("See what was done, and what was lost", format!("meshctl run show {}", episode.subject))]
        }
        Kind::ProtectedAgain | Kind::Recovered => vec![Remedy::new("Check your services", "meshctl status")],
        Kind::Test => vec![Remedy::new("See the result of each channel", format!("meshctl alert list {service}"))],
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

/// The items of run `id` that need a person.
pub fn of_run(fleet: &Fleet, id: &RunId, now: Timestamp) -> Vec<Item> {
    let service = fleet.runs.get(id).and_then(|run: &Run| fleet.services.get(&run.plan.service));
    let items = service.map(|service| derived(fleet, service, now)).unwrap_or_default();
    let of_service = |item: &Item| matches!(item.kind, Kind::Unclosed | Kind::Unconfirmed | Kind::Missed | Kind::Drill);
    let is_about = |item: &Item| !of_service(item) && item.subject.split('/').next() == Some(id.as_str());
    items.into_iter().filter(is_about).collect()
}
