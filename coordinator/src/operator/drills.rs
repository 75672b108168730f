//! The preconditions of a drill that only the leader knows.

use mesh_core::alerts::{self, Kind as Attention};
use mesh_core::controller::drill::Kind;
use mesh_core::controller::readiness::Protection;
use mesh_core::health::Verdict;
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_core::plan::Plan;
use mesh_core::plan::workflow::Workflow;
use tonic::Status;

use crate::node::Node;

/// Why the service cannot leave its region for a drill now.
pub enum Obstacle {
    Stands(String),
    /// This leader will know it soon.
    NotKnown(String),
}

/// Refuses the plan of a drill if something certainly keeps the service from leaving its region.
pub fn admit(node: &Node, plan: &Plan) -> Result<(), Status> {
    if matches!(plan.workflow, Some(Workflow::Drill { kind: Kind::Switchover, .. }))
        && let Some(Obstacle::Stands(why)) = obstacle(node, &plan.service)
    {
        return Err(Status::failed_precondition(format!("no drill of {} can start now: {why}", plan.service)));
    }
    Ok(())
}

/// The default target: the region that could take over according to the last readiness check.
pub fn target(node: &Node, id: &ServiceId) -> Option<RegionId> {
    let Protection::Protected { by } = node.judgements.protection(id)?.protection else { return None };
    Some(by)
}

/// Returns an obstacle if a region is failing. A drill then moves the service neither away nor back.
pub fn failing(node: &Node, id: &ServiceId) -> Option<Obstacle> {
    let Some(judged) = node.judgements.for_service(id) else {
        return Some(Obstacle::NotKnown("the leader has no verdict about its regions yet".to_owned()));
    };
    let fails = |verdict: Verdict| matches!(verdict, Verdict::Down | Verdict::Suspect);
    let (region, seen) = judged.regions.iter().find(|(_, seen)| fails(seen.verdict))?;
    Some(Obstacle::Stands(format!("{region} is {}: `meshctl why {id}`", seen.verdict.name())))
}

/// Returns why the service cannot leave its region: it is not protected, or it has a problem.
pub fn obstacle(node: &Node, id: &ServiceId) -> Option<Obstacle> {
    if let Some(failing) = failing(node, id) {
        return Some(failing);
    }
    let now = node.now();
    let items = node.replica.with_fleet(|fleet| alerts::of_service(fleet, id, now));
    if let Some(item) = items.into_iter().find(|item| item.kind != Attention::Drill) {
        return Some(Obstacle::Stands(item.text));
    }
    match node.judgements.protection(id).map(|watch| watch.protection) {
        Some(Protection::Protected { .. }) => None,
        Some(Protection::Unprotected { text, .. }) => Some(Obstacle::Stands(text)),
        Some(Protection::Unknown { text }) => Some(Obstacle::NotKnown(text)),
        None => Some(Obstacle::NotKnown("the leader has not yet checked whether a standby could take over".to_owned())),
    }
}
