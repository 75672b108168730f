//! What the DNS providers share: a zone as plain values, the fencing token, and the rules for changing a name.

use mesh_core::manifest::RecordSet;
use mesh_core::model::ids::StepId;
use mesh_core::plan::job::Job;
use serde::Deserialize;

use zone::TxtSet;

pub(crate) mod batch;
pub(crate) mod check;
pub(crate) mod decide;
pub(crate) mod diagnose;
pub(crate) mod drift;
pub(crate) mod targets;
#[cfg(test)]
mod tests;
pub(crate) mod zone;
pub(crate) mod zone_issue;

/// The token's TTL. The token is read from Route 53's own name servers, so nothing waits for it to expire.
pub(crate) const TOKEN_TTL_S: u32 = 60;
/// What [`ResourceObservation::Ready`] carried to the call.
#[derive(Deserialize)]
pub(crate) struct ObservedRecords {
    pub token: Option<TxtSet>,
    pub sets: Vec<RecordSet>,
}

/// Whether an operator has seen that the record has no token and retried this step or its preflight check.
/// `read_preflight` is the name of that check's action.
pub(crate) fn may_adopt(job: &Job, read_preflight: &str) -> bool {
    let read_preflight = || {
        let resource = job.step.as_str().strip_prefix(job.action.name())?;
        let step = StepId::new(format!("{read_preflight}{resource}")).ok()?;
        serde_json::from_str::<check::PreflightOutput>(job.evidence.get(&step)?).ok()
    };
    job.retried_by_person || read_preflight().is_some_and(|preflight_output| preflight_output.without_token)
}
