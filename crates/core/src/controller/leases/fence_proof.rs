//! Decides whether a region that lost its write lease is fenced. That takes either the acknowledgement of all agents
//! that could write, or the certain end of every lease and promise that could let them.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::controller::leases::LeaseTable;
use crate::lease::{FenceProof, LeaseTerms, MonotonicTime, PROOF_AGENTS_MAX};
use crate::model::ids::{AgentId, Generation, RegionId, ServiceId};
use crate::model::time::duration_millis;

/// The facts about the region that the decision needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProofInput<'a> {
    pub service: &'a ServiceId,
    pub region: &'a RegionId,
    pub next_generation: Generation,
    /// The agents of the region that may have had a lease.
    pub holders: BTreeSet<AgentId>,
    /// Every lease peer list that they may still use, without their own region's agents.
    pub peer_lists: Vec<BTreeSet<AgentId>>,
    /// With the longest lease that was issued since the region was granted.
    pub terms: LeaseTerms,
    /// Time that the slowest dead-man fence needs; `None`: there is none.
    pub dead_man: Option<Duration>,
    pub fence: FenceStepStatus,
    /// A declared fence that only an agent can apply was not confirmed: the end of the leases proves nothing of it.
    pub needs_agent: bool,
    /// May an agent of the region have got a lease at all? Without one nobody there can write, or ask for a promise.
    pub may_have_lease: bool,
}

/// What the steps that fence the region have shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FenceStepStatus {
    /// All are done and were read back.
    Fenced,
    /// Not all are done.
    Unfenced,
    /// There are none: only a dead-man fence stops its writes.
    NoSteps,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProofStatus {
    Proven(FenceProof),
    /// `until`: when time alone may change the answer.
    Waiting {
        until: Option<MonotonicTime>,
        missing: String,
    },
}

/// `now` and what the lease table has are of the same leader's clock.
pub fn prove_fenced(input: &ProofInput<'_>, lease_table: &LeaseTable, now: MonotonicTime) -> ProofStatus {
    let released = prove_released(input, lease_table, now);
    if let ProofStatus::Proven(_) = released {
        return released;
    }
    match (released, prove_expired(input, lease_table, now)) {
        (_, proven @ ProofStatus::Proven(_)) => proven,
        (ProofStatus::Waiting { until: first, missing: a }, ProofStatus::Waiting { until: other, missing: b }) => {
            ProofStatus::Waiting { until: [first, other].into_iter().flatten().min(), missing: format!("{a}; {b}") }
        }
        (released, ProofStatus::Waiting { .. }) => released,
    }
}

/// No agent of the region has a write lease left, the steps that fence the region were read back, and the dead-man
/// fence has had its time since. An agent that is gone and never acknowledges has a write lease until its lease and all
/// promises to it have ended.
fn prove_released(input: &ProofInput<'_>, lease_table: &LeaseTable, now: MonotonicTime) -> ProofStatus {
    let mut expires_at = MonotonicTime::ZERO;
    let mut agents = BTreeSet::new();
    let unacked_expiry = leases_expire_at(input, lease_table)
        .filter(|_| input.fence == FenceStepStatus::Fenced)
        .map(|(expires_at, _)| expires_at);
    for agent in input.holders.iter().filter(|_| input.may_have_lease) {
        let acked = lease_table
            .last_ack(input.service, agent)
            .filter(|acked| acked.ack.min_generation >= input.next_generation);
        match (acked, unacked_expiry) {
            (Some(acked), _) if acked.ack.writes.is_none_or(|writes| writes >= input.next_generation) => {
                expires_at = expires_at.max(acked.since);
                agents.insert(agent.clone());
            }
            (Some(_), _) => return waiting(None, format!("{agent} has a call in flight")),
            (None, Some(ended)) => expires_at = expires_at.max(ended),
            (None, None) => return waiting(None, format!("{agent} has not acknowledged")),
        }
    }
    match (input.fence, input.dead_man) {
        (FenceStepStatus::Unfenced, _) => return waiting(None, "the fence is not confirmed".to_owned()),
        (FenceStepStatus::NoSteps, None) => return waiting(None, "no fence is declared for it".to_owned()),
        (FenceStepStatus::Fenced, None) => {}
        // If no agent ever had a lease, the dead-man fence has no sessions to cut.
        (FenceStepStatus::Fenced | FenceStepStatus::NoSteps, Some(_)) if !input.may_have_lease => {}
        (FenceStepStatus::Fenced | FenceStepStatus::NoSteps, Some(reaction)) => {
            expires_at = expires_at.saturating_add(crate::lease::plus_drift(reaction));
        }
    }
    if now < expires_at {
        return waiting(
            Some(expires_at),
            "a lease may not have ended, or the dead-man fence has had too little time".to_owned(),
        );
    }
    ProofStatus::Proven(FenceProof::Fenced { agents: truncate_agents(agents) })
}

/// Proves that all leases have ended, no agent extends them, and the dead-man fence has had time to react.
fn prove_expired(input: &ProofInput<'_>, lease_table: &LeaseTable, now: MonotonicTime) -> ProofStatus {
    let Some(reaction) = input.dead_man else {
        return waiting(None, "no dead-man fence is declared".to_owned());
    };
    if input.needs_agent {
        return waiting(None, "a fence that needs an agent is not confirmed".to_owned());
    }
    let Some((expires_at, promises)) = leases_expire_at(input, lease_table) else {
        return waiting(None, "no agent of another region has acknowledged".to_owned());
    };
    let expires_at =
        if input.may_have_lease { expires_at.saturating_add(crate::lease::plus_drift(reaction)) } else { expires_at };
    if now < expires_at {
        return waiting(Some(expires_at), "its lease may not have ended".to_owned());
    }
    let lease_expiry = lease_table.lease_expires_at(input.service, input.region, input.terms);
    let waited = match input.may_have_lease {
        true => now.saturating_sub(lease_expiry.saturating_sub(input.terms.expiry_wait())),
        false => Duration::ZERO,
    };
    // Rounded to the precision of the log.
    let waited = Duration::from_millis(duration_millis(waited));
    ProofStatus::Proven(FenceProof::LeaseExpired { waited, promises: truncate_agents(promises) })
}

/// When every lease of the region and every promise that prolongs one has certainly ended, and the agents that have
/// stopped promising. `None` if all agents of some lease peer list may still promise.
fn leases_expire_at(input: &ProofInput<'_>, lease_table: &LeaseTable) -> Option<(MonotonicTime, BTreeSet<AgentId>)> {
    if !input.may_have_lease {
        return Some((MonotonicTime::ZERO, BTreeSet::new()));
    }
    let mut expires_at = lease_table.lease_expires_at(input.service, input.region, input.terms);
    let mut promises = BTreeSet::new();
    // An empty peer list yields no promise, and so no lease extension.
    for list in input.peer_lists.iter().filter(|list| !list.is_empty()) {
        let promise_expiry = |agent: &AgentId| {
            let acked = lease_table
                .last_ack(input.service, agent)
                .filter(|acked| acked.ack.min_generation >= input.next_generation)?;
            Some((acked.promises_expire_at, agent.clone()))
        };
        let (promises_expire_at, agent) = list.iter().filter_map(promise_expiry).min()?;
        expires_at = expires_at.max(promises_expire_at.saturating_add(input.terms.margin));
        promises.insert(agent);
    }
    Some((expires_at, promises))
}

/// Limits the agents that a committed proof names, however many the mesh has.
fn truncate_agents(agents: BTreeSet<AgentId>) -> BTreeSet<AgentId> {
    agents.into_iter().take(PROOF_AGENTS_MAX).collect()
}

const fn waiting(until: Option<MonotonicTime>, missing: String) -> ProofStatus {
    ProofStatus::Waiting { until, missing }
}
