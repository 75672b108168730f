//! A service that no standby could take over.

use super::Remedy;
use crate::model::ids::ServiceId;
use crate::state::readiness::Cause;

/// `cause` is the name of a [`Cause`], or [`crate::state::readiness::RECHECK`].
pub(super) fn remedies(service: &ServiceId, cause: &str) -> Vec<Remedy> {
    let look = Remedy::new("See what prevents it", format!("meshctl doctor {service}"));
    match Cause::from_name(cause) {
        Some(Cause::Replica) => {
            vec![Remedy::new("Make a replica that can take over", format!("meshctl service reprotect {service}")), look]
        }
        Some(Cause::Unclosed | Cause::Lag | Cause::Capacity | Cause::Names | Cause::Manifest) | None => vec![look],
    }
}
