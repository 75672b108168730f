//! A service that no standby could take over.

use super::Remediation;
use crate::model::ids::ServiceId;
use crate::state::readiness::NotReadyCause;

/// `cause` is the name of a [`NotReadyCause`], or [`crate::state::readiness::RECHECK`].
pub(super) fn remediations(service: &ServiceId, cause: &str) -> Vec<Remediation> {
    let diagnose = Remediation::new("See what prevents it", format!("meshctl doctor {service}"));
    match NotReadyCause::from_name(cause) {
        Some(NotReadyCause::Replica) => {
            vec![
                Remediation::new("Create a replica that can take over", format!("meshctl service reprotect {service}")),
                diagnose,
            ]
        }
        Some(
            NotReadyCause::Unfenced
            | NotReadyCause::Lag
            | NotReadyCause::Capacity
            | NotReadyCause::Dns
            | NotReadyCause::Manifest,
        )
        | None => vec![diagnose],
    }
}
