//! `Why` returns the evaluation that started a run, and `GetEvaluation` the leader's current evaluation of a service.

use mesh_core::alerts;
use mesh_core::auth::Identity;
use mesh_core::controller::evaluation::EvaluationRecord;
use mesh_core::model::ids::RegionId;
use mesh_proto::v1;
use tonic::Status;

use super::reads;
use crate::evidence::{self, ObserverSnapshot};
use crate::node::Node;

pub mod freeze;

pub async fn why(node: &Node, _: &Identity, request: v1::WhyRequest) -> Result<v1::WhyResponse, Status> {
    let id = reads::run_id(&request.run)?;
    let v1::GetRunResponse { run, omitted, alert_conditions, .. } = reads::find_run(node, &id).await?;
    Ok(v1::WhyResponse { run, omitted, alert_conditions })
}

/// Evaluates the service again for each request, because the stored evaluation may be a second old.
pub async fn get_evaluation(
    node: &Node,
    _: &Identity,
    request: v1::GetEvaluationRequest,
) -> Result<v1::GetEvaluationResponse, Status> {
    let service = reads::service_id(&request.service)?;
    let to = match request.to.as_str() {
        "" => None,
        to => Some(RegionId::new(to).map_err(|error| Status::invalid_argument(error.to_string()))?),
    };
    check_exists(node, &service, to.as_ref())?;
    let leader_since = node.evaluations.leader_since();
    let leader_since =
        leader_since.ok_or_else(|| Status::unavailable("this coordinator has just become the leader: try again"))?;
    let evaluation = evidence::evaluate(node, &ObserverSnapshot::take(node, leader_since), &service, to.as_ref());
    let evaluation = evaluation.ok_or_else(|| reads::service_not_found(&service))?;
    let evaluation = v1::FailoverEvaluation::from(EvaluationRecord::from(&evaluation));
    let now = node.now();
    let alert_conditions = node.replica.with_cluster(|cluster| alerts::service_conditions(cluster, &service, now));
    let alert_conditions = alert_conditions.iter().map(Into::into).collect();
    Ok(v1::GetEvaluationResponse { evaluation: Some(evaluation), forwarded: forwarded_agents(node), alert_conditions })
}

/// The agents whose sessions are forwarded, each with the forwarding coordinator.
fn forwarded_agents(node: &Node) -> std::collections::BTreeMap<String, String> {
    let live = node.sessions.live().into_iter();
    live.filter_map(|session| Some((session.agent.to_string(), session.via.clone()?))).collect()
}

fn check_exists(node: &Node, service: &mesh_core::model::ids::ServiceId, to: Option<&RegionId>) -> Result<(), Status> {
    node.replica.with_cluster(|cluster| {
        let stored = cluster.services.get(service).ok_or_else(|| reads::service_not_found(service))?;
        match to.filter(|to| !stored.manifest.regions.contains_key(*to)) {
            Some(to) => Err(Status::invalid_argument(format!("{service} has no region {to}"))),
            None => Ok(()),
        }
    })
}

/// The last evaluation of a service, shortened for a status that lists all services.
pub fn evaluation_summary(node: &Node, service: &mesh_core::model::ids::ServiceId) -> Option<v1::FailoverEvaluation> {
    let evaluation = node.evaluations.for_service(service)?;
    let mut short = EvaluationRecord::from(evaluation.as_ref());
    for region in short.regions.values_mut() {
        region.reports.clear();
    }
    short.rules.clear();
    Some(v1::FailoverEvaluation::from(short))
}
