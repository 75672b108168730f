//! Decides whether a region that lost its right is closed. That takes either the acknowledgement of all agents that
//! could write, or the certain end of every lease and promise that could let them.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::controller::leases::Ledger;
use crate::lease::{Mono, PROOF_AGENTS_MAX, Proof, Terms};
use crate::model::ids::{AgentId, Generation, RegionId, ServiceId};
use crate::model::time::duration_millis;

/// The facts about the region that the decision needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Case<'a> {
    pub service: &'a ServiceId,
    pub region: &'a RegionId,
    pub wanted: Generation,
    /// The agents of the region that may have had a lease.
    pub holders: BTreeSet<AgentId>,
    /// Every ask list that they may still use, without their own region's agents.
    pub lists: Vec<BTreeSet<AgentId>>,
    /// With the longest lease that was answered since the region was granted.
    pub terms: Terms,
    /// Time that the slowest dead-man fence needs; `None`: there is none.
    pub dead_man: Option<Duration>,
    pub fence: FenceSeen,
    /// A declared fence that only an agent can close was not seen closed: the end of the leases proves nothing of it.
    pub needs_agent: bool,
    /// May an agent of the region have got a lease at all? Without one nobody there can write, or ask for a promise.
    pub is_written: bool,
}

/// What the steps that close the region have shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FenceSeen {
    /// All are done and were read back.
    Closed,
    /// Not all are done.
    Open,
    /// There are none: only a dead-man fence closes it.
    NoSteps,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Closing {
    Proven(Proof),
    /// `until`: when time alone may change the answer.
    Waiting {
        until: Option<Mono>,
        missing: String,
    },
}

/// `now` and what the ledger has are of the same leader's clock.
pub fn closing(case: &Case<'_>, ledger: &Ledger, now: Mono) -> Closing {
    let given_up = given_up(case, ledger, now);
    if let Closing::Proven(_) = given_up {
        return given_up;
    }
    match (given_up, lease_ended(case, ledger, now)) {
        (_, proven @ Closing::Proven(_)) => proven,
        (Closing::Waiting { until: one, missing: a }, Closing::Waiting { until: other, missing: b }) => {
            Closing::Waiting { until: [one, other].into_iter().flatten().min(), missing: format!("{a}; {b}") }
        }
        (given_up, Closing::Waiting { .. }) => given_up,
    }
}

/// No agent of the region has a right left, the steps that close the region were read back, and the dead-man fence has had its
/// time since. An agent that is gone and never acknowledges has a right until its lease and all promises to it have ended.
fn given_up(case: &Case<'_>, ledger: &Ledger, now: Mono) -> Closing {
    let mut over = Mono::ZERO;
    let mut agents = BTreeSet::new();
    let without_word = rights_over(case, ledger).filter(|_| case.fence == FenceSeen::Closed).map(|(over, _)| over);
    for agent in case.holders.iter().filter(|_| case.is_written) {
        let acked = ledger.acked(case.service, agent).filter(|acked| acked.ack.floor >= case.wanted);
        match (acked, without_word) {
            (Some(acked), _) if acked.ack.writes.is_none_or(|writes| writes >= case.wanted) => {
                over = over.max(acked.since);
                agents.insert(agent.clone());
            }
            (Some(_), _) => return waiting(None, format!("{agent} has a call in flight")),
            (None, Some(ended)) => over = over.max(ended),
            (None, None) => return waiting(None, format!("{agent} has not acknowledged")),
        }
    }
    match (case.fence, case.dead_man) {
        (FenceSeen::Open, _) => return waiting(None, "the fence was not seen closed".to_owned()),
        (FenceSeen::NoSteps, None) => return waiting(None, "there is no fence that closes it".to_owned()),
        (FenceSeen::Closed, None) => {}
        // If no agent ever had a lease, the dead-man fence has no sessions to cut.
        (FenceSeen::Closed | FenceSeen::NoSteps, Some(_)) if !case.is_written => {}
        (FenceSeen::Closed | FenceSeen::NoSteps, Some(reaction)) => {
            over = over.saturating_add(crate::lease::stretched(reaction));
        }
    }
    if now < over {
        return waiting(
            Some(over),
            "a lease may not have ended, or the dead-man fence has had too little time".to_owned(),
        );
    }
    Closing::Proven(Proof::Fenced { agents: named(agents) })
}

/// Proves that all leases have ended, no agent extends them, and the dead-man fence has had time to react.
fn lease_ended(case: &Case<'_>, ledger: &Ledger, now: Mono) -> Closing {
    let Some(reaction) = case.dead_man else {
        return waiting(None, "no dead-man fence is declared".to_owned());
    };
    if case.needs_agent {
        return waiting(None, "a fence that an agent has to close was not seen closed".to_owned());
    }
    let Some((over, promises)) = rights_over(case, ledger) else {
        return waiting(None, "no agent of another region has acknowledged".to_owned());
    };
    let over = if case.is_written { over.saturating_add(crate::lease::stretched(reaction)) } else { over };
    if now < over {
        return waiting(Some(over), "its lease may not have ended".to_owned());
    }
    let lease_over = ledger.lease_over(case.service, case.region, case.terms);
    let waited = match case.is_written {
        true => now.saturating_sub(lease_over.saturating_sub(case.terms.waited_out())),
        false => Duration::ZERO,
    };
    // Rounded to the precision of the log.
    let waited = Duration::from_millis(duration_millis(waited));
    Closing::Proven(Proof::LeaseEnded { waited, promises: named(promises) })
}

/// When every lease of the region and every promise that prolongs one has certainly ended, and the agents that have
/// stopped promising. `None` if all agents of some ask list may still promise.
fn rights_over(case: &Case<'_>, ledger: &Ledger) -> Option<(Mono, BTreeSet<AgentId>)> {
    if !case.is_written {
        return Some((Mono::ZERO, BTreeSet::new()));
    }
    let mut over = ledger.lease_over(case.service, case.region, case.terms);
    let mut promises = BTreeSet::new();
    // Nobody is asked for a promise by a list without members, and without a promise there is no hold.
    for list in case.lists.iter().filter(|list| !list.is_empty()) {
        let freed = |agent: &AgentId| {
            let acked = ledger.acked(case.service, agent).filter(|acked| acked.ack.floor >= case.wanted)?;
            Some((acked.free_at, agent.clone()))
        };
        let (free_at, agent) = list.iter().filter_map(freed).min()?;
        over = over.max(free_at.saturating_add(case.terms.margin));
        promises.insert(agent);
    }
    Some((over, promises))
}

/// Limits the agents that a committed proof names, however many the mesh has.
fn named(agents: BTreeSet<AgentId>) -> BTreeSet<AgentId> {
    agents.into_iter().take(PROOF_AGENTS_MAX).collect()
}

const fn waiting(until: Option<Mono>, missing: String) -> Closing {
    Closing::Waiting { until, missing }
}
