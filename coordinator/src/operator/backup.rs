//! `Backup`: the whole state and history, as the leader holds them, in one file.

use std::sync::Arc;

use futures::StreamExt;
use mesh_proto::v1;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status};

use super::StreamOf;
use super::route::{self, CallerRequest, Route, forward_stream};
use crate::consensus::send_file;
use crate::node::Node;
use crate::refusal;

/// Pieces that wait for a slow reader.
const CHUNK_QUEUE_MAX: usize = 2;

pub async fn backup(
    node: &Arc<Node>,
    request: CallerRequest<v1::BackupRequest>,
) -> Result<Response<StreamOf<v1::BackupChunk>>, Status> {
    match route::route(node, request.forwarded).await? {
        Route::Forward(mut leader) => {
            let chunks = leader.backup(forward_stream(&request.caller, request.body)).await?.into_inner();
            let draining = node.draining.clone();
            Ok(Response::new(Box::pin(chunks.take_until(draining.cancelled_owned()))))
        }
        Route::Local => {
            // The route has waited for ReadIndex: the backup holds every commit that was acknowledged before.
            let backup = node.replica.backup().await.map_err(|error| refusal::from_consensus(&error))?;
            tracing::info!(by = %request.caller, "a backup is sent");
            let (chunks, stream) = mpsc::channel(CHUNK_QUEUE_MAX);
            tokio::task::spawn_blocking(move || {
                let send = |data| chunks.blocking_send(Ok(v1::BackupChunk { data })).is_ok();
                if let Err(status) = send_file(backup.part.path(), send) {
                    let _ = chunks.blocking_send(Err(status));
                }
            });
            Ok(Response::new(Box::pin(ReceiverStream::new(stream))))
        }
    }
}
