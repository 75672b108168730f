//! `ControlDrill`, and the obstacles to starting a drill.

use std::time::Duration;

use mesh_core::alerts::{self, Kind as Attention};
use mesh_core::auth::Identity;
use mesh_core::controller::drill::{Kind, Outcome};
use mesh_core::controller::readiness::{self, Protection};
use mesh_core::health::Verdict;
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::state::Command;
use mesh_proto::v1;
use tonic::Status;
use v1::control_drill_request::Order;

use super::reads;
use crate::node::Node;
use crate::refusal;

const REASON_LEN_MAX: usize = 1024;

/// Why the service cannot leave its region for a drill now.
pub enum Obstacle {
    Stands(String),
    /// This leader will know it soon.
    NotKnown(String),
}

pub async fn control(
    node: &Node,
    caller: &Identity,
    request: v1::ControlDrillRequest,
) -> Result<v1::ControlDrillResponse, Status> {
    let (service, by) = (reads::service_id(&request.service)?, caller.to_string());
    match request.order.ok_or_else(|| Status::invalid_argument("order is missing"))? {
        Order::Start(start) => {
            let invalid = |error: &dyn std::fmt::Display| Status::invalid_argument(error.to_string());
            let kind = Kind::try_from(start.kind()).map_err(|error| invalid(&error))?;
            let to = Some(start.to).filter(|to| !to.is_empty()).map(RegionId::new).transpose();
            let until = node.now().plus(Duration::from_millis(start.within_ms));
            begin(node, &service, kind, to.map_err(|error| invalid(&error))?, until, by).await?;
        }
        Order::End(reason) if reason.len() > REASON_LEN_MAX => {
            return Err(Status::invalid_argument(format!("the reason is longer than {REASON_LEN_MAX} bytes")));
        }
        Order::End(reason) => {
            let reason = if reason.is_empty() { "a person ended it".to_owned() } else { reason };
            let command = Command::EndDrill { service, result: Outcome::EndedEarly, reason, by };
            refusal::commit(node, command).await?;
        }
    }
    Ok(v1::ControlDrillResponse {})
}

/// Commits that a drill begins, unless something certainly keeps the service from leaving its region.
pub async fn begin(
    node: &Node,
    service: &ServiceId,
    kind: Kind,
    to: Option<RegionId>,
    until: Timestamp,
    by: String,
) -> Result<(), Status> {
    let to = match to {
        Some(to) => to,
        None => target(node, service)?,
    };
    if kind == Kind::Switchover
        && let Some(Obstacle::Stands(why)) = obstacle(node, service)
    {
        return Err(Status::failed_precondition(format!("no drill of {service} can start now: {why}")));
    }
    refusal::commit(node, Command::StartDrill { service: service.clone(), kind, to, until, by }).await.map(drop)
}

/// The region that could take over according to the last check, or else the only other one.
fn target(node: &Node, id: &ServiceId) -> Result<RegionId, Status> {
    if let Some(Protection::Protected { by }) = node.judgements.protection(id).map(|watch| watch.protection) {
        return Ok(by);
    }
    node.replica.with_fleet(|fleet| {
        let service = fleet.services.get(id).ok_or_else(|| reads::no_service(id))?;
        let mut others = readiness::targets(service);
        match (others.next(), others.next()) {
            (Some(only), None) => Ok(only.clone()),
            _ => Err(Status::invalid_argument(format!("{id} has several other regions: name one with `--to`"))),
        }
    })
}

/// Returns an obstacle if a region is failing. A drill then moves the service neither away nor back.
pub fn failing(node: &Node, id: &ServiceId) -> Option<Obstacle> {
    let Some(judged) = node.judgements.for_service(id) else {
        return Some(Obstacle::NotKnown("the leader has no verdict about its regions yet".to_owned()));
    };
    let fails = |verdict: Verdict| matches!(verdict, Verdict::Down | Verdict::Suspect);
    let (region, seen) = judged.regions.iter().find(|(_, seen)| fails(seen.verdict))?;
    Some(Obstacle::Stands(format!("{region} is {}: `meshctl why-not {id}`", seen.verdict.name())))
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
