//! Checks which region's database accepts writes before a person names the writer. After a restore, naming the wrong
//! one loses data.

use std::time::Duration;

use futures::future::join_all;
use mesh_core::auth::writer_subject;
use mesh_core::manifest::WriterMode;
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_core::plan::{Plan, Step};
use mesh_core::planner::plan_closing;
use mesh_core::state::Service;
use mesh_proto::v1;
use serde::Deserialize;
use tonic::Status;
use v1::CheckVerdict as Verdict;

use super::check;
use super::looking::settle;
use crate::node::Node;

/// The time limit for waiting for the agents and then asking them concurrently.
pub const LOOK_MAX: Duration = Duration::from_secs(30);
const SETTLED_WITHIN: Duration = Duration::from_secs(3);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Seen {
    Writer,
    /// A replica, or fenced.
    Closed,
    Unknown(String),
}

/// Whether naming `writer` decides which region writes. Repeating a name that was accepted decides nothing.
pub fn is_asked(node: &Node, id: &ServiceId, writer: &RegionId) -> bool {
    let is_asked = |service: &Service| {
        let is_decided = match service.unconfirmed {
            true => service.is_named() && service.active == *writer,
            // The core refuses any other region.
            false => service.active != *writer,
        };
        service.awaits_writer()
            && !is_decided
            && service.manifest.writer == WriterMode::Single
            && service.manifest.regions.contains_key(writer)
    };
    node.replica.with_fleet(|fleet| fleet.services.get(id).is_some_and(is_asked))
}

/// Refuses to name `writer` unless its databases accept writes, and those of no other region do. The end of the leases
/// is no proof here: an emergency order, or agents that the backup does not contain, can extend a region's right.
pub async fn check_named(node: &Node, id: &ServiceId, writer: &RegionId) -> Result<(), Status> {
    let Some(service) = node.replica.with_fleet(|fleet| fleet.services.get(id).cloned()) else { return Ok(()) };
    settle(node, SETTLED_WITHIN).await;
    let plans: Vec<Plan> =
        service.manifest.regions.keys().filter_map(|region| plan_closing(&service, region)).collect();
    let fences = plans.iter().flat_map(|plan| plan.steps.iter().map(move |step| (plan, step)));
    let looks: Vec<(&Plan, &Step)> = fences.filter(|(_, step)| step.action.shows_writer()).collect();
    let is_unchecked = |region: &&RegionId| {
        *region != writer
            && service.manifest.fence.is_leased()
            && !looks.iter().any(|(_, step)| step.region == **region)
    };
    let unchecked = service.manifest.regions.keys().filter(is_unchecked);
    let mut problems: Vec<String> = unchecked
        .map(|region| format!("it is unknown whether {region} accepts writes (agents can check no database there)"))
        .collect();
    let looked =
        looks.into_iter().map(|(plan, step)| async move { (step, seen(&check::ask(node, plan, step, 0).await)) });
    problems.extend(join_all(looked).await.into_iter().filter_map(|(step, seen)| problem(step, &seen, writer)));
    if problems.is_empty() {
        return Ok(());
    }
    let subject = writer_subject(id, writer);
    Err(Status::failed_precondition(format!(
        "{writer} was not named as the writer of {id}: {}. First close the databases that do not have the newest \
         writes. Or two people accept that another region may still write: each runs `meshctl admin key sign \
         --subject {subject:?} --key FILE --file APPROVAL`, then `meshctl service enable {id} --writer {writer} \
         --force --approval FILE --approval FILE`. The writes that only the other regions have will be missing in \
         {writer}",
        problems.join("; ")
    )))
}

fn seen(looked: &v1::StepCheck) -> Seen {
    /// The state of the database before the fence, as far as PostgreSQL reports it.
    #[derive(Deserialize)]
    struct Before {
        state: Option<String>,
        databases_admitting: Option<u64>,
    }
    let unknown = || Seen::Unknown(looked.detail.clone());
    match looked.verdict() {
        Verdict::Satisfied => Seen::Closed,
        // A database that was fenced at an older generation is reported as ready to be fenced again, although it is
        // closed.
        Verdict::Ready => match serde_json::from_str::<Before>(&looked.detail) {
            Ok(before) if before.state.as_deref() == Some("closed") && before.databases_admitting == Some(0) => {
                Seen::Closed
            }
            Ok(_) => Seen::Writer,
            Err(_) => unknown(),
        },
        Verdict::Blocked | Verdict::Denied | Verdict::Unknown | Verdict::Unspecified => unknown(),
    }
}

fn problem(step: &Step, seen: &Seen, writer: &RegionId) -> Option<String> {
    let mut database = step.action.resource(&step.region);
    // The regions share the name of a global cluster.
    if !database.contains(step.region.as_str()) {
        database = format!("{database} in {}", step.region);
    }
    match (step.region == *writer, seen) {
        (true, Seen::Writer) | (false, Seen::Closed) => None,
        (true, Seen::Closed) => Some(format!("{database} accepts no writes")),
        (false, Seen::Writer) => Some(format!("{database} accepts writes")),
        (_, Seen::Unknown(reason)) => Some(format!("it is unknown whether {database} accepts writes ({reason})")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn looked(verdict: Verdict, detail: &str) -> Seen {
        seen(&v1::StepCheck { verdict: verdict.into(), detail: detail.to_owned(), ..Default::default() })
    }

    #[test]
    fn what_could_be_fenced_accepts_writes_unless_it_was_fenced_before() {
        let closed = r#"{"state":"closed","token":"3/7","databases_admitting":0}"#;
        let half = r#"{"state":"closed","token":"3/7","databases_admitting":2}"#;
        for (verdict, detail, expected) in [
            (Verdict::Satisfied, r#"{"replica_of":"primary"}"#, Seen::Closed),
            (Verdict::Ready, r#"{"security_groups":["sg-open"]}"#, Seen::Writer),
            (Verdict::Ready, r#"{"state":"open","read_only":false}"#, Seen::Writer),
            (Verdict::Ready, closed, Seen::Closed),
            (Verdict::Ready, half, Seen::Writer),
            (Verdict::Ready, "a change is under way", Seen::Unknown("a change is under way".to_owned())),
            (Verdict::Unknown, "no agent", Seen::Unknown("no agent".to_owned())),
        ] {
            assert_eq!(looked(verdict, detail), expected, "{detail}");
        }
    }
}
