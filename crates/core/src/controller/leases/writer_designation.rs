//! A person has named the writing region, after a restore or because somebody else changed the service. Its agents get
//! leases once no other region can have a write lease.
//!
//! Earlier write leases continue without any coordinator, as long as other agents give promises. So every write lease
//! that another region may have is ended first. If the named region already writes, its write lease continues and its
//! clients are unaffected.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::controller::leases::LeaseTable;
use crate::controller::leases::due::deferred_proof_input;
use crate::controller::leases::fence_proof::{FenceStepStatus, ProofInput, ProofStatus, prove_fenced};
use crate::lease::{FenceProof, LeaseTerms, MonotonicTime};
use crate::model::ids::{AgentId, Generation, RegionId};
use crate::state::{AgentRecord, Service};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DesignationStatus {
    /// No other region can have a write lease any more, by these proofs.
    Fenced(BTreeMap<RegionId, FenceProof>),
    /// Every write lease that is older has to end.
    RevokeOthers { next_generation: Generation },
    /// `until`: when time alone may change the answer.
    Waiting { until: Option<MonotonicTime>, missing: Vec<(RegionId, String)> },
}

/// `longest_lease`: the longest possible duration of a lease that somebody else granted.
pub fn designation_status(
    service: &Service,
    agents: &BTreeMap<AgentId, AgentRecord>,
    lease_table: &LeaseTable,
    longest_lease: Duration,
    now: MonotonicTime,
) -> DesignationStatus {
    let (id, fencing) = (&service.manifest.service, &service.manifest.fence);
    let newest = lease_table.newest_generation(id, agents).unwrap_or_default();
    // An agent that writes at a newer generation may be in another region.
    let Some(next_generation) =
        service.others_revoked_at().filter(|revoked_at| *revoked_at == service.generation || *revoked_at >= newest)
    else {
        // This generation was granted only after all other regions were fenced.
        let next_generation = lease_table.writing_generation(id, &service.active, agents).unwrap_or(service.generation);
        return DesignationStatus::RevokeOthers { next_generation };
    };
    let terms = LeaseTerms { length: longest_lease, margin: fencing.margin };
    // Fence steps come after this proof, and the region's agents would need a write lease to unfence a database.
    let fence = if fencing.dead_man_reaction().is_some() { FenceStepStatus::NoSteps } else { FenceStepStatus::Fenced };
    let (mut fenced, mut missing, mut until) = (BTreeMap::new(), Vec::new(), None);
    for region in service.other_regions() {
        let input = ProofInput { terms, fence, ..deferred_proof_input(id, &region, next_generation, agents, fencing) };
        match prove_fenced(&input, lease_table, now) {
            ProofStatus::Proven(proof) => {
                fenced.insert(region.clone(), proof);
            }
            ProofStatus::Waiting { until: expiry, missing: reason } => {
                until = [until, expiry].into_iter().flatten().min();
                missing.push((region.clone(), reason));
            }
        }
    }
    if missing.is_empty() { DesignationStatus::Fenced(fenced) } else { DesignationStatus::Waiting { until, missing } }
}
