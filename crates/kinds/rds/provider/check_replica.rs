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
use super::{Readiness, passing, readiness, stuck};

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
    match readiness(found) {
        Readiness::Stuck => return stuck(found),
        Readiness::Passing => return passing(found),
        Readiness::Ready => {}
    }
    if let Some(cluster) = found.cluster() {
        return Observation::blocked(Problem::new(
            format!("the target is a member of the DB cluster {cluster}, which RDS does not promote as a read replica"),
            "name its Aurora Global Database under `aurora`, and leave the instance out of the manifest",
        ));
    }
    if found.security_groups.contains_key(closed_group) {
        return Observation::blocked(format!(
            "the target is fenced itself: it has the closed security group {closed_group}"
        ));
    }
    match &found.source {
        Some(_) if found.source_id().as_ref() == Some(source) => {}
        Some(from) => {
            return Observation::blocked(Problem::new(
                format!(
                    "the target replicates from {from}, not from {source}: promoting it would lose every write of the \
                     latter"
                ),
                format!("create a replica of {source} there first"),
            ));
        }
        None if standalone_ok && former == Some(source) => {}
        None => return standalone(source, standalone_ok, former),
    }
    // Broken replication does not stop a failover, because a replica whose primary is lost reports the same.
    let replication_broken = found.replication.iter().find(|replication| !replication.normal).map(|broken| {
        let message = if broken.message.is_empty() { String::new() } else { format!(": {}", broken.message) };
        format!("{}{message}", broken.status)
    });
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
