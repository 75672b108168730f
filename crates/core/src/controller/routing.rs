//! The agents' answers to Route 53's health checks, for names that those checks move.
//!
//! Each region has a record set and a health check that asks its agents. The first region's set is the PRIMARY, the other's
//! the SECONDARY. Route 53 answers the PRIMARY while that is healthy, and also while neither is:
//!
//! | PRIMARY | SECONDARY | answered |
//! |---|---|---|
//! | healthy | any | PRIMARY |
//! | unhealthy | healthy | SECONDARY |
//! | unhealthy | unhealthy | PRIMARY |
//!
//! So a "yes" from the PRIMARY's region overrules the other's, and must expire: otherwise an agent that is cut off from
//! the mesh would keep the name in a region that was left. A "no" from that region is harmless while the other says
//! "no". The SECONDARY's "yes" is the reverse: it is overruled as soon as the PRIMARY says "yes", and its expiry would
//! send clients back to a region that was left. So it lasts until a leader reports another target, through any loss of
//! quorum.

use std::time::Duration;

use crate::kinds::dns::Mechanism;
use crate::manifest::{Manifest, RecordSet, TrafficRecord, WriterMode};
use crate::model::ids::{RegionId, ServiceId};
use crate::plan::Action;
use crate::state::Service;
use crate::state::run::{Run, Work, WorkState};

/// How long the PRIMARY's region keeps saying "yes" after a leader's last report, for a service without leases. It
/// equals the usual length of a lease.
pub const KEPT_FOR: Duration = Duration::from_secs(15);

/// Where the clients of a service go, as a leader reported it after ReadIndex.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct News {
    pub to: RegionId,
    /// The region with the PRIMARY record set.
    pub primary: RegionId,
    /// Writing the service requires a lease.
    pub leased: bool,
}

/// May the agent's region write the service?
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    /// The service has no leases.
    NotNeeded,
    /// By a lease or a hold: no other region can have been given the service.
    Held,
    Ended,
}

/// The answer to a health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// 200: clients go to this region.
    Yes,
    /// 503.
    No(Why),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Why {
    /// No leader has reported anything of the service since the agent started.
    Unheard,
    Elsewhere,
    /// The region has neither lease nor hold.
    NoRight,
    /// No leader has been heard for [`KEPT_FOR`].
    Silence,
}

impl Why {
    pub const fn in_words(self) -> &'static str {
        match self {
            Self::Unheard => "no leader has reported yet where traffic goes",
            Self::Elsewhere => "traffic goes to another region",
            Self::NoRight => "this region has neither lease nor hold",
            Self::Silence => "no leader has been heard for 15 s",
        }
    }
}

/// What an agent of `own` answers. `heard`: the last report, and its age.
pub fn answer(own: &RegionId, heard: Option<(&News, Duration)>, right: Right) -> Answer {
    let Some((news, age)) = heard else { return Answer::No(Why::Unheard) };
    if news.to != *own {
        return Answer::No(Why::Elsewhere);
    }
    if news.primary != *own {
        return Answer::Yes;
    }
    match right {
        Right::Held => Answer::Yes,
        Right::Ended => Answer::No(Why::NoRight),
        Right::NotNeeded if age <= KEPT_FOR => Answer::Yes,
        Right::NotNeeded => Answer::No(Why::Silence),
    }
}

/// What to report to agents about a service. `None` if none of its names follows health checks, or if its writing
/// region is unknown; the previous report then stays in effect.
pub fn news(service: &Service, run: Option<&Run>) -> Option<News> {
    if !follows_health(&service.manifest) || service.unconfirmed {
        return None;
    }
    let manifest = &service.manifest;
    Some(News {
        to: target(service, run).clone(),
        primary: manifest.primary()?.clone(),
        leased: manifest.fence.is_leased() && manifest.writer == WriterMode::Single,
    })
}

/// Whether the agents' answers decide where the name leads. Only a leader changes those answers.
pub fn follows_agents(name: &TrafficRecord) -> bool {
    match name.steer.mechanism() {
        Mechanism::HealthChecks | Mechanism::AgentAnswers => true,
        Mechanism::ZoneUpdate => false,
    }
}

/// Does a name of the service follow health checks?
pub fn follows_health(manifest: &Manifest) -> bool {
    manifest.traffic.iter().any(|record| record.steer.mechanism() == Mechanism::HealthChecks)
}

/// Why the agents must keep answering for the service. None: without their answers Route 53 leads clients to the same
/// region.
pub fn needs_agents(service: &Service, run: Option<&Run>) -> Option<String> {
    let (id, manifest) = (&service.manifest.service, &service.manifest);
    let (to, primary) = (target(service, run), manifest.primary()?);
    let name = manifest.traffic.iter().find(|name| name.steer.mechanism() == Mechanism::HealthChecks)?;
    let provider = name.steer.provider().noun();
    (to != primary).then(|| {
        format!(
            "clients of {id} reach {to} only while its agents answer the health checks of {provider}: without them, \
             {provider} sends the clients to {primary}. Move {id} there first: \
             `meshctl switchover {id} --to {primary}`. If {primary} is lost for good, make {to} the `primary` in the \
             manifest, and run `meshctl traffic init {id}`"
        )
    })
}

/// Where the committed state sends clients. `run`: the service's current one. A move changes it with the first intent of a
/// step that steers, which the plan opens only after grant and promotion; an unwinding run with the first intent that undoes
/// one.
pub(crate) fn target<'a>(service: &'a Service, run: Option<&'a Run>) -> &'a RegionId {
    let Some(run) = run.filter(|run| run.plan.kind.moves()) else { return &service.active };
    let steers = run.plan.steps.iter().filter(|step| step.action.moves_by(Mechanism::HealthChecks).is_some());
    let (mut forward, mut undone) = (false, false);
    for step in steers.filter_map(|step| run.steps.get(&step.id)) {
        forward |= begun(&step.forward);
        undone |= step.undo.as_ref().is_some_and(begun);
    }
    if forward && !undone { &run.plan.to } else { &run.plan.from }
}

/// A name with `steer: mesh-dns`, as agents answer it. Without record sets: nobody knows where the service writes, and
/// the previous answer stays in effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServedName {
    pub zone: String,
    pub record: String,
    pub sets: Vec<RecordSet>,
    /// None if writing needs no lease, or if the name leads to several regions.
    pub writer: Option<Writer>,
}

/// The region that a name points to. Its own agents direct no clients there while it has no right to write: the service
/// may have left it while they were cut off from the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Writer {
    pub service: ServiceId,
    pub region: RegionId,
}

/// What agents answer for the service. `run`: its current one. As with health checks, the first intent of the step that steers
/// changes it, and the first that undoes the step changes it back.
pub fn served(service: &Service, run: Option<&Run>) -> Vec<ServedName> {
    let service = &*service.published();
    let names = service.manifest.traffic.iter().filter(|record| record.steer.mechanism() == Mechanism::AgentAnswers);
    let served = |record: &TrafficRecord| {
        let sets = match service.unconfirmed {
            true => Vec::new(),
            false => run
                .and_then(|run| steered_by(run, record))
                .or_else(|| service.answers_now(record).ok())
                .unwrap_or_default(),
        };
        let writer = writer(&service.manifest, record, &sets);
        ServedName { zone: record.zone_id.clone(), record: record.record.clone(), sets, writer }
    };
    names.map(served).collect()
}

fn writer(manifest: &Manifest, record: &TrafficRecord, sets: &[RecordSet]) -> Option<Writer> {
    if !manifest.fence.is_leased() || manifest.writer != WriterMode::Single {
        return None;
    }
    let mut regions = record.active.iter().filter(|(_, own)| own.as_slice() == sets).map(|(region, _)| region);
    match (regions.next(), regions.next()) {
        (Some(region), None) => Some(Writer { service: manifest.service.clone(), region: region.clone() }),
        _ => None,
    }
}

/// The record sets that the run has set for the name, or `None` if the run has not touched it.
fn steered_by(run: &Run, record: &TrafficRecord) -> Option<Vec<RecordSet>> {
    let answers = |action: &Action| {
        let name = action.moves_by(Mechanism::AgentAnswers)?;
        (name.record == record.record).then(|| name.sets.to_vec())
    };
    let (step, after) = run.plan.steps.iter().find_map(|step| Some((step, answers(&step.action)?)))?;
    let work = run.steps.get(&step.id)?;
    match begun(&work.forward) && !work.undo.as_ref().is_some_and(begun) {
        true => Some(after),
        false => step.undo.as_ref().and_then(answers),
    }
}

fn begun(work: &Work) -> bool {
    !work.intents.is_empty() || work.state == WorkState::Done
}

#[cfg(test)]
mod tests;
