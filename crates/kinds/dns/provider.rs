//! What the DNS providers share: a zone as plain values, the fencing token, and the rules for changing a name.

use mesh_core::manifest::RecordSet;
use mesh_core::model::ids::StepId;
use mesh_core::plan::job::Job;
use serde::Deserialize;

use zone::TxtSet;

pub(crate) mod astray;
pub(crate) mod batch;
pub(crate) mod check;
pub(crate) mod decide;
pub(crate) mod diagnose;
pub(crate) mod remark;
pub(crate) mod targets;
#[cfg(test)]
mod tests;
pub(crate) mod zone;

/// The token's TTL. The token is read from Route 53's own name servers, so nothing waits for it to expire.
pub(crate) const TOKEN_TTL_S: u32 = 60;
/// What [`Observation::Ready`] carried to the call.
#[derive(Deserialize)]
pub(crate) struct Before {
    pub token: Option<TxtSet>,
    pub sets: Vec<RecordSet>,
}

/// Whether a person has seen that the name has no token and retried this step or the check before it. `look` is the
/// name of that check's action.
pub(crate) fn adopts(job: &Job, look: &str) -> bool {
    let look = || {
        let resource = job.step.as_str().strip_prefix(job.action.name())?;
        let step = StepId::new(format!("{look}{resource}")).ok()?;
        serde_json::from_str::<check::Looked>(job.evidence.get(&step)?).ok()
    };
    job.retried_by_person || look().is_some_and(|looked| looked.without_token)
}
