//! The preconditions of a drill that only the leader knows.

use mesh_core::alerts::{self, AlertKind};
use mesh_core::controller::drill::DrillKind;
use mesh_core::controller::readiness::ServiceReadiness;
use mesh_core::health::HealthStatus;
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_core::plan::Plan;
use mesh_core::plan::workflow::Workflow;
use tonic::Status;

use crate::node::Node;

/// Why the service cannot leave its region for a drill now.
pub enum DrillBlocker {
    Confirmed(String),
    /// This leader will know it soon.
    Unknown(String),
}

/// Refuses the plan of a drill if something certainly keeps the service from leaving its region.
pub fn admit(node: &Node, plan: &Plan) -> Result<(), Status> {
    if matches!(plan.workflow, Some(Workflow::Drill { kind: DrillKind::Switchover, .. }))
        && let Some(DrillBlocker::Confirmed(reason)) = blocker(node, &plan.service)
    {
        return Err(Status::failed_precondition(format!("no drill of {} can start now: {reason}", plan.service)));
    }
    Ok(())
}

/// The default target: the region that could take over according to the last readiness check.
pub fn target(node: &Node, id: &ServiceId) -> Option<RegionId> {
    let ServiceReadiness::Ready { standby } = node.evaluations.readiness(id)?.readiness else { return None };
    Some(standby)
}

/// Returns a blocker if a region is failing. A drill then moves the service neither away nor back.
pub fn health_blocker(node: &Node, id: &ServiceId) -> Option<DrillBlocker> {
    let Some(evaluation) = node.evaluations.for_service(id) else {
        return Some(DrillBlocker::Unknown("the leader has not evaluated the health of its regions yet".to_owned()));
    };
    let fails = |health: HealthStatus| matches!(health, HealthStatus::Down | HealthStatus::Suspect);
    let (region, status) = evaluation.regions.iter().find(|(_, status)| fails(status.health))?;
    Some(DrillBlocker::Confirmed(format!("{region} is {}: `meshctl why {id}`", status.health.name())))
}

/// Returns why the service cannot leave its region: it is not ready, or it has a problem.
pub fn blocker(node: &Node, id: &ServiceId) -> Option<DrillBlocker> {
    if let Some(failing) = health_blocker(node, id) {
        return Some(failing);
    }
    let now = node.now();
    let conditions = node.replica.with_cluster(|cluster| alerts::service_conditions(cluster, id, now));
    if let Some(condition) = conditions.into_iter().find(|condition| condition.kind != AlertKind::Drill) {
        return Some(DrillBlocker::Confirmed(condition.text));
    }
    match node.evaluations.readiness(id).map(|tracker| tracker.readiness) {
        Some(ServiceReadiness::Ready { .. }) => None,
        Some(ServiceReadiness::NotReady { text, .. }) => Some(DrillBlocker::Confirmed(text)),
        Some(ServiceReadiness::Unknown { text }) => Some(DrillBlocker::Unknown(text)),
        None => {
            Some(DrillBlocker::Unknown("the leader has not yet checked whether a standby could take over".to_owned()))
        }
    }
}
