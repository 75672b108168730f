//! Checks whether the target can take over, before anything is fenced for it.
//!
//! A standalone instance may be the replica that somebody promoted an hour ago, a promoted replica of another primary,
//! or a database of its own. Only what this agent saw before the promotion distinguishes them.

use mesh_core::model::problem::Problem;
use mesh_core::model::resource_id::ResourceId;
use mesh_core::model::step_output::StepOutput;
use mesh_core::plan::job::ResourceObservation;
use serde_json::json;

use super::client::Instance;
use super::{Availability, availability, pending_transition};

/// A rule that an instance breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReplicaDefect {
    Stuck,
    Changing,
    InCluster,
    Fenced,
    OtherSource,
    Standalone,
    ReplicationBroken,
}

/// The rules of the preflight check, which `doctor` reports, too. `source` is the instance that the observed one must
/// replicate from; the writer has none.
pub(super) fn diagnose(
    observed: &Instance,
    source: Option<&ResourceId>,
    fence_group: &str,
) -> Vec<(ReplicaDefect, Problem)> {
    let mut defects = Vec::new();
    let status = format!("the instance is {}", observed.status);
    match availability(observed) {
        Availability::Stuck => {
            let message = format!("{status}, and will not recover automatically");
            defects.push((ReplicaDefect::Stuck, Problem::new(message, "make it available")));
        }
        Availability::Transitioning => {
            let hint = "wait until it is available: aws rds wait db-instance-available";
            defects.push((ReplicaDefect::Changing, Problem::new(status, hint)));
        }
        Availability::Ready => {}
    }
    if let Some(cluster) = observed.cluster() {
        let message = format!(
            "the instance is a member of the DB cluster {cluster}, which RDS does not promote as a read replica"
        );
        let hint = "name its Aurora Global Database under `aurora`, and leave the instance out of the manifest";
        defects.push((ReplicaDefect::InCluster, Problem::new(message, hint)));
    }
    if observed.security_groups.get(fence_group).is_some_and(|state| state != "removing") {
        let message = format!("the instance is fenced: it has the fence security group {fence_group}");
        defects.push((ReplicaDefect::Fenced, message.into()));
    }
    defects.extend(source.and_then(|source| check_replication(observed, source)));
    defects
}

fn check_replication(observed: &Instance, source: &ResourceId) -> Option<(ReplicaDefect, Problem)> {
    let hint = format!("create a replica of {source} there first");
    let Some(from) = &observed.source else {
        let message = format!("the instance is not a replica (it was promoted already, or never was one of {source})");
        return Some((ReplicaDefect::Standalone, Problem::new(message, hint)));
    };
    if observed.source_id().as_ref() != Some(source) {
        let message =
            format!("the instance replicates from {from}, not from {source}, so a promotion would lose all writes");
        return Some((ReplicaDefect::OtherSource, Problem::new(message, hint)));
    }
    let message = format!("replication is in the state {}", broken_state(observed)?);
    let hint = format!(
        "while {} is down this is expected; otherwise fix the replication, or make a new replica",
        source.region
    );
    Some((ReplicaDefect::ReplicationBroken, Problem::new(message, hint)))
}

fn broken_state(observed: &Instance) -> Option<String> {
    let broken = observed.replication.iter().find(|replication| !replication.normal)?;
    let message = if broken.message.is_empty() { String::new() } else { format!(": {}", broken.message) };
    Some(format!("{}{message}", broken.status))
}

/// The check before an aborted run unfences the old primary. The instance need not be promotable. RDS still reports the
/// source while it promotes an instance, so one that is changing proves nothing yet.
pub(super) fn check_still_replica(observed: &Instance) -> ResourceObservation {
    match (&observed.source, availability(observed)) {
        (None, _) => ResourceObservation::standalone("it is no longer a read replica"),
        (Some(_), Availability::Transitioning) => pending_transition(observed),
        (Some(source), Availability::Ready | Availability::Stuck) => {
            ResourceObservation::Satisfied { read_back: json!({ "replica_of": source }).to_string() }
        }
    }
}

/// `standalone_ok`: the target never had write authority, so it may have been promoted by hand. `former_source`: what it replicated
/// from, as far as this agent saw it.
pub(super) fn observe(
    observed: &Instance,
    source: &ResourceId,
    fence_group: &str,
    standalone_ok: bool,
    former_source: Option<&ResourceId>,
) -> ResourceObservation {
    for (defect, problem) in diagnose(observed, Some(source), fence_group) {
        match defect {
            ReplicaDefect::Changing => return ResourceObservation::Pending { note: problem.message },
            ReplicaDefect::Stuck | ReplicaDefect::InCluster | ReplicaDefect::Fenced | ReplicaDefect::OtherSource => {
                return ResourceObservation::blocked(problem);
            }
            ReplicaDefect::Standalone if standalone_ok && former_source == Some(source) => {}
            ReplicaDefect::Standalone => return observe_standalone(source, standalone_ok, former_source),
            // It does not stop a failover, because a replica whose primary is lost reports the same.
            ReplicaDefect::ReplicationBroken => {}
        }
    }
    let replication_broken = broken_state(observed);
    let output = StepOutput { standalone: observed.source.is_none(), replication_broken, ..StepOutput::default() };
    let read_back =
        mesh_providers::read_back::encode(&output, json!({ "status": observed.status, "source": observed.source }));
    ResourceObservation::Satisfied { read_back }
}

fn observe_standalone(
    source: &ResourceId,
    standalone_ok: bool,
    former_source: Option<&ResourceId>,
) -> ResourceObservation {
    let hint = format!("create a replica of {source} there first");
    if !standalone_ok {
        let reason = Problem::new("the target is not a replica: it is a former writer, with outdated data", hint);
        return ResourceObservation::blocked(reason);
    }
    let cause = match former_source.filter(|former_source| *former_source != source) {
        Some(former_source) => format!("it was promoted, and replicated from {former_source} before"),
        None => "this agent never saw it replicate, so it may be any database".to_owned(),
    };
    ResourceObservation::standalone(Problem::new(format!("the target accepts writes of its own: {cause}"), hint))
}
