//! Checks whether the target can take over, before anything is fenced for it.
//!
//! A standalone instance may be the replica that somebody promoted an hour ago, a promoted replica of another primary,
//! or a database of its own. Only what this agent saw before the promotion distinguishes them.

use mesh_core::model::problem::Problem;
use mesh_core::model::resource_id::ResourceId;
use mesh_core::model::step_output::Findings;
use mesh_core::plan::job::Observation;
use serde_json::json;

use super::client::Instance;
use super::{Readiness, passing, readiness};

/// A rule that an instance breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Defect {
    Stuck,
    Changing,
    InCluster,
    Fenced,
    OtherSource,
    Standalone,
    ReplicationBroken,
}

/// The rules of the preflight check, which `doctor` reports, too. `source` is the instance that `found` must replicate from;
/// the writer has none.
pub(super) fn diagnose(found: &Instance, source: Option<&ResourceId>, closed_group: &str) -> Vec<(Defect, Problem)> {
    let mut defects = Vec::new();
    let status = format!("the instance is {}", found.status);
    match readiness(found) {
        Readiness::Stuck => {
            let message = format!("{status}, and will not recover automatically");
            defects.push((Defect::Stuck, Problem::new(message, "make it available")));
        }
        Readiness::Passing => {
            let hint = "wait until it is available: aws rds wait db-instance-available";
            defects.push((Defect::Changing, Problem::new(status, hint)));
        }
        Readiness::Ready => {}
    }
    if let Some(cluster) = found.cluster() {
        let message = format!(
            "the instance is a member of the DB cluster {cluster}, which RDS does not promote as a read replica"
        );
        let hint = "name its Aurora Global Database under `aurora`, and leave the instance out of the manifest";
        defects.push((Defect::InCluster, Problem::new(message, hint)));
    }
    if found.security_groups.get(closed_group).is_some_and(|state| state != "removing") {
        let message = format!("the instance is fenced: it has the closed security group {closed_group}");
        defects.push((Defect::Fenced, message.into()));
    }
    defects.extend(source.and_then(|source| replication(found, source)));
    defects
}

fn replication(found: &Instance, source: &ResourceId) -> Option<(Defect, Problem)> {
    let hint = format!("create a replica of {source} there first");
    let Some(from) = &found.source else {
        let message = format!("the instance is not a replica (it was promoted already, or never was one of {source})");
        return Some((Defect::Standalone, Problem::new(message, hint)));
    };
    if found.source_id().as_ref() != Some(source) {
        let message =
            format!("the instance replicates from {from}, not from {source}, so a promotion would lose all writes");
        return Some((Defect::OtherSource, Problem::new(message, hint)));
    }
    let message = format!("replication is in the state {}", broken_state(found)?);
    let hint = format!(
        "while {} is down this is expected; otherwise fix the replication, or make a new replica",
        source.region
    );
    Some((Defect::ReplicationBroken, Problem::new(message, hint)))
}

fn broken_state(found: &Instance) -> Option<String> {
    let broken = found.replication.iter().find(|replication| !replication.normal)?;
    let message = if broken.message.is_empty() { String::new() } else { format!(": {}", broken.message) };
    Some(format!("{}{message}", broken.status))
}

/// The check before an aborted run reopens the old primary. The instance need not be able to take over. RDS still names the
/// source while it promotes an instance, so one that is changing proves nothing yet.
pub(super) fn still_replica(found: &Instance) -> Observation {
    match (&found.source, readiness(found)) {
        (None, _) => Observation::writes_alone("it is no longer a read replica"),
        (Some(_), Readiness::Passing) => passing(found),
        (Some(source), Readiness::Ready | Readiness::Stuck) => {
            Observation::Satisfied { read_back: json!({ "replica_of": source }).to_string() }
        }
    }
}

/// `standalone_ok`: the target never had write authority, so it may have been promoted by hand. `former`: what it replicated
/// from, as far as this agent saw it.
pub(super) fn observe(
    found: &Instance,
    source: &ResourceId,
    closed_group: &str,
    standalone_ok: bool,
    former: Option<&ResourceId>,
) -> Observation {
    for (defect, problem) in diagnose(found, Some(source), closed_group) {
        match defect {
            Defect::Changing => return Observation::Pending { note: problem.message },
            Defect::Stuck | Defect::InCluster | Defect::Fenced | Defect::OtherSource => {
                return Observation::blocked(problem);
            }
            Defect::Standalone if standalone_ok && former == Some(source) => {}
            Defect::Standalone => return standalone(source, standalone_ok, former),
            // It does not stop a failover, because a replica whose primary is lost reports the same.
            Defect::ReplicationBroken => {}
        }
    }
    let replication_broken = broken_state(found);
    let findings = Findings { standalone: found.source.is_none(), replication_broken, ..Findings::default() };
    let read_back =
        mesh_providers::read_back::with(&findings, json!({ "status": found.status, "source": found.source }));
    Observation::Satisfied { read_back }
}

fn standalone(source: &ResourceId, standalone_ok: bool, former: Option<&ResourceId>) -> Observation {
    let remedy = format!("create a replica of {source} there first");
    if !standalone_ok {
        let reason = Problem::new("the target is not a replica: it is a former writer, with outdated data", remedy);
        return Observation::blocked(reason);
    }
    let why = match former.filter(|former| *former != source) {
        Some(former) => format!("it was promoted, and replicated from {former} before"),
        None => "this agent never saw it replicate, so it may be any database".to_owned(),
    };
    Observation::writes_alone(Problem::new(format!("the target accepts writes of its own: {why}"), remedy))
}
