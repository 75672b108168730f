//! A person has named the writing region, after a restore or because somebody else changed the service. Its agents
//! get leases once no other region can have a right to write.
//!
//! Earlier rights continue without any coordinator, as long as other agents give promises. So every right that another
//! region may have is ended first. If the named region already writes, its right continues and its clients notice
//! nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::controller::leases::Ledger;
use crate::controller::leases::closing::{Case, Closing, FenceSeen, closing};
use crate::controller::leases::due::case_of_returned;
use crate::lease::{Mono, Proof, Terms};
use crate::model::ids::{AgentId, Generation, RegionId};
use crate::state::{AgentRecord, Service};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Naming {
    /// No other region can have a right any more, by these proofs.
    Closed(BTreeMap<RegionId, Proof>),
    /// Every right that is older has to end.
    EndOthers { wanted: Generation },
    /// `until`: when time alone may change the answer.
    Waiting { until: Option<Mono>, missing: Vec<(RegionId, String)> },
}

/// `longest`: the longest possible duration of a lease that somebody else granted.
pub fn naming(
    service: &Service,
    agents: &BTreeMap<AgentId, AgentRecord>,
    ledger: &Ledger,
    longest: Duration,
    now: Mono,
) -> Naming {
    let (id, fencing) = (&service.manifest.service, &service.manifest.fence);
    let newest = ledger.newest(id, agents).unwrap_or_default();
    // An agent that writes at a newer generation may be in another region.
    let Some(wanted) = service.others_end_at().filter(|ending| *ending == service.generation || *ending >= newest)
    else {
        // This generation was granted only after all other regions were closed.
        let wanted = ledger.writes_at(id, &service.active, agents).unwrap_or(service.generation);
        return Naming::EndOthers { wanted };
    };
    let terms = Terms { length: longest, margin: fencing.margin };
    // Fence steps come after this proof, and the region's agents would need a right to reopen a database.
    let fence = if fencing.dead_man().is_some() { FenceSeen::NoSteps } else { FenceSeen::Closed };
    let (mut closed, mut missing, mut until) = (BTreeMap::new(), Vec::new(), None);
    for region in service.others() {
        let case = Case { terms, fence, ..case_of_returned(id, &region, wanted, agents, fencing) };
        match closing(&case, ledger, now) {
            Closing::Proven(proof) => {
                closed.insert(region.clone(), proof);
            }
            Closing::Waiting { until: then, missing: what } => {
                until = [until, then].into_iter().flatten().min();
                missing.push((region.clone(), what));
            }
        }
    }
    if missing.is_empty() { Naming::Closed(closed) } else { Naming::Waiting { until, missing } }
}
