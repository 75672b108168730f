//! `WatchRun` streams the run, now and after every change. It reads once through the leader and then from this node's
//! own state, so a watch on a follower survives the loss of the leader.

use std::sync::Arc;
use std::time::Duration;

use mesh_core::alerts::{self, WaitingStep};
use mesh_core::model::ids::RunId;
use mesh_core::state::run::Run;
use mesh_proto::v1;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status};

use super::route::{self, CallerRequest, Route, forward};
use super::{StreamOf, reads};
use crate::node::Node;

/// A watcher that reads slowly gets fewer, newer states: each is taken when there is room for it.
const QUEUE_MAX: usize = 2;
/// How long a follower may take to apply the run that the leader knows.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a watch without updates checks that this node is not cut off.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(5);

pub async fn watch_run(
    node: &Arc<Node>,
    request: CallerRequest<v1::GetRunRequest>,
) -> Result<Response<StreamOf<v1::GetRunResponse>>, Status> {
    let id = reads::run_id(&request.body.run)?;
    match route::route(node, request.forwarded).await? {
        Route::Local => {
            if !node.replica.with_cluster(|cluster| cluster.runs.contains_key(&id)) {
                return Ok(once(reads::find_run(node, &id).await?));
            }
        }
        Route::Forward(mut leader) => {
            let run = leader.get_run(forward(&request.caller, request.body)).await?.into_inner();
            // An ended run will not change any more, and may already have left the state.
            if run.run.as_ref().is_some_and(|run| run.ended_at.is_some()) {
                return Ok(once(run));
            }
            wait_for_run(node, &id).await?;
        }
    }
    let (states, stream) = mpsc::channel(QUEUE_MAX);
    tokio::spawn(stream_updates(Arc::clone(node), id, states));
    Ok(Response::new(Box::pin(ReceiverStream::new(stream))))
}

fn once(run: v1::GetRunResponse) -> Response<StreamOf<v1::GetRunResponse>> {
    Response::new(Box::pin(tokio_stream::once(Ok(run))))
}

async fn wait_for_run(node: &Node, id: &RunId) -> Result<(), Status> {
    let deadline = Instant::now() + CATCH_UP_TIMEOUT;
    let mut applied = node.replica.applied();
    while !node.replica.with_cluster(|cluster| cluster.runs.contains_key(id)) {
        match timeout_at(deadline, applied.changed()).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) | Err(_) => return Err(Status::unavailable("this coordinator is behind: try another")),
        }
    }
    Ok(())
}

async fn stream_updates(node: Arc<Node>, id: RunId, states: mpsc::Sender<Result<v1::GetRunResponse, Status>>) {
    let mut applied = node.replica.applied();
    let mut last_sent: Option<(Run, Vec<WaitingStep>)> = None;
    loop {
        // Reserve queue space before reading the state, so that the newest state is sent.
        let Ok(permit) = states.reserve().await else { return };
        applied.mark_unchanged();
        let now = node.now();
        let (update, gone) = node.replica.with_cluster(|cluster| {
            let Some(run) = cluster.runs.get(&id) else { return (None, true) };
            let waits = alerts::waits(cluster, run, now);
            let is_unchanged = last_sent.as_ref().is_some_and(|(previous, before)| previous == run && *before == waits);
            ((!is_unchanged).then(|| (reads::run_response(cluster, run, now), (run.clone(), waits))), false)
        });
        if gone {
            return permit.send(Err(Status::not_found(format!("run {id} is no longer kept"))));
        }
        if let Some((response, now)) = update {
            let ended = now.0.state.is_terminal();
            permit.send(Ok(response));
            if ended {
                return;
            }
            last_sent = Some(now);
            continue;
        }
        let wait = async {
            tokio::select! {
                () = node.draining.cancelled() => Err(Status::unavailable("this coordinator is stopping: watch again")),
                () = states.closed() => Err(Status::cancelled("the watcher is gone")),
                changed = applied.changed() => changed.map_err(|_| Status::unavailable("consensus has stopped")),
                () = tokio::time::sleep(CONFIRM_INTERVAL) => check_connected(&node).await,
            }
        };
        if let Err(status) = wait.await {
            return permit.send(Err(status));
        }
    }
}

/// Ends the watch if this node is cut off. It would get no updates, and the run would wrongly appear unchanged.
async fn check_connected(node: &Node) -> Result<(), Status> {
    let (is_leader, has_leader) = {
        let leadership = node.replica.leadership();
        let leadership = leadership.borrow();
        (leadership.is_self, leadership.leader.is_some())
    };
    let partitioned = || Status::unavailable("this coordinator has lost contact with the others: watch again");
    if is_leader {
        let confirmed = tokio::time::timeout(CONFIRM_INTERVAL, node.replica.read_index()).await;
        return confirmed.map_err(|_| partitioned())?.map_err(|_| partitioned());
    }
    if has_leader { Ok(()) } else { Err(partitioned()) }
}
