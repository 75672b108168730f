//! `Why` returns the judgement that started a run, and `WhyNot` the leader's current judgement of a service.

use mesh_core::alerts;
use mesh_core::auth::Identity;
use mesh_core::controller::evaluation::JudgementRecord;
use mesh_core::model::ids::RegionId;
use mesh_proto::v1;
use tonic::Status;

use super::reads;
use crate::evidence::{self, Snapshot};
use crate::node::Node;

pub mod freeze;

pub async fn why(node: &Node, _: &Identity, request: v1::WhyRequest) -> Result<v1::WhyResponse, Status> {
    let id = reads::run_id(&request.run)?;
    let v1::GetRunResponse { run, left_out, attention, .. } = reads::whole_run(node, &id).await?;
    Ok(v1::WhyResponse { run, left_out, attention })
}

/// Judges the service again for each request, because the stored judgement may be a second old.
pub async fn why_not(node: &Node, _: &Identity, request: v1::WhyNotRequest) -> Result<v1::WhyNotResponse, Status> {
    let service = reads::service_id(&request.service)?;
    let to = match request.to.as_str() {
        "" => None,
        to => Some(RegionId::new(to).map_err(|error| Status::invalid_argument(error.to_string()))?),
    };
    known(node, &service, to.as_ref())?;
    let led_since = node.judgements.led_since();
    let led_since =
        led_since.ok_or_else(|| Status::unavailable("this coordinator has just become the leader: try again"))?;
    let judgement = evidence::judge(node, &Snapshot::take(node, led_since), &service, to.as_ref());
    let judgement = judgement.ok_or_else(|| reads::no_service(&service))?;
    let judgement = v1::Judgement::from(JudgementRecord::from(&judgement));
    let now = node.now();
    let attention = node.replica.with_fleet(|fleet| alerts::of_service(fleet, &service, now));
    let attention = attention.iter().map(Into::into).collect();
    Ok(v1::WhyNotResponse { judgement: Some(judgement), passed_on: passed_on(node), attention })
}

/// The agents that this node hears via another coordinator, each with that coordinator.
fn passed_on(node: &Node) -> std::collections::BTreeMap<String, String> {
    let live = node.sessions.live().into_iter();
    live.filter_map(|session| Some((session.agent.to_string(), session.via.clone()?))).collect()
}

fn known(node: &Node, service: &mesh_core::model::ids::ServiceId, to: Option<&RegionId>) -> Result<(), Status> {
    node.replica.with_fleet(|fleet| {
        let stored = fleet.services.get(service).ok_or_else(|| reads::no_service(service))?;
        match to.filter(|to| !stored.manifest.regions.contains_key(*to)) {
            Some(to) => Err(Status::invalid_argument(format!("{service} has no region {to}"))),
            None => Ok(()),
        }
    })
}

/// The last judgement of a service, shortened for a status that lists all services.
pub fn in_short(node: &Node, service: &mesh_core::model::ids::ServiceId) -> Option<v1::Judgement> {
    let judgement = node.judgements.for_service(service)?;
    let mut short = JudgementRecord::from(judgement.as_ref());
    for region in short.regions.values_mut() {
        region.views.clear();
    }
    short.rules.clear();
    Some(v1::Judgement::from(short))
}
