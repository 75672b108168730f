//! The rejoin of a Patroni cluster. Patroni stops, rewinds and starts its servers; the mesh only names the source.
//!
//! Patroni keeps nothing of what it rewinds. So a cluster that has diverged is first copied by a base backup, which is
//! a call of its own: the permission for the second call is checked when the copy is complete.

use mesh_core::kinds::postgres::PostgresInstance;
use mesh_core::model::problem::Problem;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_providers::kind::{blocked, pending, ready};
use serde_json::{Value, json};

use super::copies::DirectoryCopies;
use super::divergence::Lineage;
use super::rebuild::{blocking, read_control};
use super::{Replication, divergence, upstream};
use crate::postgres::provider::connect::ConnectError;
use crate::postgres::provider::demote::not_applied;
use crate::postgres::provider::host::{Host, files};
use crate::postgres::provider::patroni::{ClusterRole, PatroniCluster};
use crate::postgres::provider::state::ServerState;
use crate::postgres::provider::tasks::Tasks;

/// A file in a copy, with the position of the member when it was copied.
const POSITION_FILE: &str = "mesh-position";

enum NextCall {
    /// The cluster replicates already.
    Confirm,
    Follow,
    Copy {
        member: Box<PostgresInstance>,
        host: Host,
        position: String,
    },
}

pub(super) async fn observe(
    job: &Job,
    replication: &Replication,
    source: &ServerState,
    host: Result<Host, String>,
) -> Result<ResourceObservation, ConnectError> {
    let cluster = PatroniCluster::read(&replication.sessions, &replication.instance).await?;
    Ok(next_call(&cluster, job, replication, source, host).await?.err().unwrap_or_else(|| ready(&json!({}), false)))
}

pub(super) async fn call(
    job: &Job,
    replication: Replication,
    host: Result<Host, String>,
    tasks: &Tasks,
) -> Result<String, CallResult> {
    let cluster = PatroniCluster::read(&replication.sessions, &replication.instance).await.map_err(not_applied)?;
    let session = replication.sessions.open(&replication.source).await.map_err(not_applied)?;
    let source = ServerState::read(&session).await.map_err(not_applied)?;
    let next = next_call(&cluster, job, &replication, &source, host).await.map_err(not_applied)?;
    match next.map_err(|_| not_applied("the cluster has changed since it was read"))? {
        NextCall::Confirm => {}
        NextCall::Follow => cluster.follow(job, &replication.source).await?,
        NextCall::Copy { member, host, position } => {
            let lock = host.lock().map_err(not_applied)?;
            tasks.spawn(job, async move {
                let _lock = lock;
                copy(&replication, &member, &host, source.timeline, &position).await.map(|()| Value::Null)
            });
            return Ok("copying".to_owned());
        }
    }
    let timeout = job.time_left;
    tasks.spawn(job, async move { replication.confirm("Patroni", timeout).await });
    Ok("following".to_owned())
}

/// The inner error is the reason why no call can be made now.
async fn next_call(
    cluster: &PatroniCluster,
    job: &Job,
    replication: &Replication,
    source: &ServerState,
    host: Result<Host, String>,
) -> Result<Result<NextCall, ResourceObservation>, ConnectError> {
    if let Some(refusal) = cluster.refusal(job) {
        return Ok(Err(refusal));
    }
    if cluster.role() == ClusterRole::Primary {
        return Ok(Err(blocked("the cluster is still a primary cluster. Retry when `meshctl status` shows it fenced")));
    }
    let is_replicating = |local: ServerState| local.streaming && local.received_timeline == source.timeline;
    if cluster.role() == ClusterRole::Standby && replication.local_state().await.is_some_and(is_replicating) {
        return Ok(Ok(NextCall::Confirm));
    }
    let Some((member, state)) = cluster.most_advanced().await? else {
        return Ok(Err(pending("a member is not in recovery, or is replaying")));
    };
    let (local, upstream) =
        (replication.sessions.open(&member).await?, replication.sessions.open(&replication.source).await?);
    match divergence::lineage((&local, &state), (&upstream, source)).await {
        Lineage::Ancestor => return Ok(Ok(NextCall::Follow)),
        Lineage::Collision => return Ok(Err(blocked(collision(state.received_timeline, source.timeline)))),
        Lineage::Diverged => {}
    }
    let host = match host {
        Ok(host) => host,
        Err(reason) => {
            let reason =
                format!("the cluster may have writes that the source lacks, which must be copied first: {reason}");
            return Ok(Err(ResourceObservation::OtherHost { reason }));
        }
    };
    let position = format!("{} {}\n", state.received_timeline, state.replay_lsn.unwrap_or_default());
    let copies = DirectoryCopies { directory: host.directory.clone(), timeline: source.timeline }.retained();
    let is_copied =
        copies.iter().any(|copy| std::fs::read_to_string(copy.join(POSITION_FILE)).is_ok_and(|it| it == position));
    Ok(Ok(if is_copied { NextCall::Follow } else { NextCall::Copy { member: Box::new(member), host, position } }))
}

fn collision(timeline: u32, source_timeline: u32) -> Problem {
    let rebuild = "stop its members, move their data directories away, run `patronictl remove`, and bootstrap it as a standby cluster";
    let hint = match timeline == source_timeline {
        true => format!(
            "run `patronictl switchover` in the active cluster, which starts a new timeline, and retry. Or rebuild this one: {rebuild}"
        ),
        false => format!("rebuild this cluster, then retry: {rebuild}"),
    };
    Problem::new(format!("both clusters have written a timeline {timeline}, so Patroni cannot rewind this one"), hint)
}

async fn copy(
    replication: &Replication,
    member: &PostgresInstance,
    host: &Host,
    timeline: u32,
    position: &str,
) -> Result<(), String> {
    let copies = DirectoryCopies { directory: host.directory.clone(), timeline };
    let preparing = copies.clone();
    let partial = blocking(move || preparing.check_disk_space().and_then(|()| preparing.clear_partial())).await?;
    let conninfo = upstream::conninfo(&replication.sessions, host, member).await?;
    upstream::base_backup(host, &conninfo, &partial).await?;
    // A backup of a standby ends at its minimum recovery point, which may precede its last commit.
    let (session, control) = (replication.sessions.open(member).await?, read_control(host, &partial).await?);
    if ServerState::read(&session).await?.replay_lsn > Some(control.min_recovery_point) {
        return Err("the base backup ends before the cluster's last WAL, so nothing was rewound".to_owned());
    }
    files::replace(&partial.join(POSITION_FILE), position)?;
    copies.retain_partial().map(drop)
}
