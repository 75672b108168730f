//! Keeps the sealed history complete: each node verifies its segments once after startup, and fetches missing ones from
//! the others.

use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use mesh_proto::v1;
use mesh_runtime::blocking;
use mesh_runtime::log_throttle::LogThrottle;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Code, Status};

use super::network::{CHUNK_BYTES, RaftPeers};
use super::types::Raft;
use crate::store::Store;

/// The pause between verifying two segments. Verification is not urgent and shares the disk with the log.
const VERIFY_PAUSE: Duration = Duration::from_millis(50);
/// The interval between checks for missing segments.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The interval until the next check after a segment could not be fetched.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// The deadline for fetching one segment from one peer.
const FETCH_DEADLINE: Duration = Duration::from_secs(60);
/// A segment ends with the command that fills it, which can hold one run of the largest size.
const SEGMENT_BYTES_MAX: u64 = 1024 * 1024 * 1024;
/// Chunks that wait for a slow reader.
const CHUNK_QUEUE_MAX: usize = 2;

/// Limits how often a failed fetch is logged for each coordinator.
static FETCH_LOG_THROTTLE: LogThrottle = LogThrottle::new();

/// Verifies the segments and fetches missing ones for as long as consensus runs.
pub async fn maintain(own_id: u64, store: Arc<Store>, raft: Raft, peers: Arc<RaftPeers>) {
    let _verifying = AbortOnDropHandle::new(tokio::spawn(verify(Arc::clone(&store))));
    loop {
        let unavailable_segments = store.history().unavailable_segments();
        let nodes: Vec<(u64, String)> = {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            metrics.membership_config.nodes().map(|(id, member)| (*id, member.address.clone())).collect()
        };
        let mut others: Vec<(u64, String)> = nodes.into_iter().filter(|(id, _)| *id != own_id).collect();
        let mut all_fetched = true;
        for (number, reason) in unavailable_segments {
            all_fetched &= fetch_from_any(&store, &peers, &mut others, number, &reason).await;
        }
        tokio::time::sleep(if all_fetched { POLL_INTERVAL } else { RETRY_AFTER }).await;
    }
}

/// Fetches a segment from the first peer that has it. A peer that does not answer is not asked again in this round.
async fn fetch_from_any(
    store: &Arc<Store>,
    peers: &RaftPeers,
    others: &mut Vec<(u64, String)>,
    number: u64,
    reason: &str,
) -> bool {
    for node in others.clone() {
        let error = match fetch(store, peers, &node, number).await {
            Ok(()) => {
                tracing::info!(number, from = node.0, reason, "a segment of the history was fetched from a peer");
                return true;
            }
            Err(FetchError::Peer(error)) => {
                others.retain(|other| *other != node);
                error
            }
            Err(FetchError::Segment(error)) => error,
        };
        if let Some(suppressed) = FETCH_LOG_THROTTLE.log(&node.1) {
            tracing::warn!(
                number,
                from = node.0,
                reason,
                error,
                suppressed,
                "a segment of the history could not be fetched"
            );
        }
    }
    false
}

enum FetchError {
    /// The peer did not answer, or its answer broke off.
    Peer(String),
    /// The peer does not have the segment, or has a wrong one.
    Segment(String),
}

fn fetch_error(status: &Status) -> FetchError {
    let message = status.message().to_owned();
    #[expect(clippy::wildcard_enum_match_arm, reason = "all other gRPC codes are treated alike")]
    match status.code() {
        Code::DataLoss | Code::FailedPrecondition => FetchError::Segment(message),
        _ => FetchError::Peer(message),
    }
}

async fn verify(store: Arc<Store>) {
    let count = store.history().count();
    let mut damaged = 0;
    for number in 0..count {
        let store = Arc::clone(&store);
        let read = blocking::run(move || store.history().segment(number).map(drop)).await;
        damaged += u64::from(!matches!(read, Ok(Ok(()))));
        tokio::time::sleep(VERIFY_PAUSE).await;
    }
    if count > 0 {
        tracing::info!(segments = count, damaged, "the history was verified");
    }
}

async fn fetch(
    store: &Arc<Store>,
    peers: &RaftPeers,
    (id, address): &(u64, String),
    number: u64,
) -> Result<(), FetchError> {
    let local = |error: &dyn std::fmt::Display| FetchError::Segment(error.to_string());
    let path = store.history().path(number).with_extension("part");
    let request = v1::SegmentRequest { number };
    let call = peers.call((*id, address), request, FETCH_DEADLINE, |mut client, request| async move {
        client.segment(request).await
    });
    let mut chunks = call.await.map_err(|status| fetch_error(&status))?;
    let received = tokio::time::timeout(FETCH_DEADLINE, async {
        let mut file = std::fs::File::create(&path).map_err(|error| local(&error))?;
        let mut bytes = 0;
        while let Some(chunk) = chunks.message().await.map_err(|status| fetch_error(&status))? {
            bytes += chunk.data.len() as u64;
            if bytes > SEGMENT_BYTES_MAX {
                return Err(local(&format!("it has over {SEGMENT_BYTES_MAX} bytes")));
            }
            file.write_all(&chunk.data).map_err(|error| local(&error))?;
        }
        file.sync_all().map_err(|error| local(&error))
    });
    let received = received.await.unwrap_or_else(|_| Err(FetchError::Peer("it did not arrive in time".to_owned())));
    let result = match received {
        Ok(()) => {
            let (store, path) = (Arc::clone(store), path.clone());
            let install = blocking::run(move || store.history().install_segment(number, &path));
            install.await.map_err(|error| local(&error))?.map_err(|error| local(&error))
        }
        Err(error) => Err(error),
    };
    if result.is_err() {
        let _ = std::fs::remove_file(&path);
    }
    result
}

/// The chunks of a segment, verified before any is sent.
pub fn send(store: Arc<Store>, number: u64) -> mpsc::Receiver<Result<v1::SegmentChunk, Status>> {
    stream_file(move || {
        store.history().segment(number).map_err(|error| Status::data_loss(error.to_string()))?;
        Ok(store.history().path(number))
    })
}

/// The chunks of a snapshot that is made now.
pub fn send_state(store: Arc<Store>) -> mpsc::Receiver<Result<v1::SegmentChunk, Status>> {
    stream_file(move || {
        let snapshot = store.build_snapshot(&store.capture()).map_err(|error| Status::internal(error.to_string()))?;
        Ok(snapshot.path)
    })
}

fn stream_file(
    make: impl FnOnce() -> Result<PathBuf, Status> + Send + 'static,
) -> mpsc::Receiver<Result<v1::SegmentChunk, Status>> {
    let (chunks, receiver) = mpsc::channel(CHUNK_QUEUE_MAX);
    tokio::task::spawn_blocking(move || {
        let send = |data| chunks.blocking_send(Ok(v1::SegmentChunk { data })).is_ok();
        if let Err(status) = make().and_then(|path| send_file(&path, send)) {
            let _ = chunks.blocking_send(Err(status));
        }
    });
    receiver
}

/// Passes a file to `send` in chunks, until the file ends or `send` returns false.
pub fn send_file(path: &Path, mut send: impl FnMut(Vec<u8>) -> bool) -> Result<(), Status> {
    let failed = |error: std::io::Error| Status::internal(format!("read {}: {error}", path.display()));
    let mut file = std::fs::File::open(path).map_err(failed)?;
    loop {
        let mut data = Vec::new();
        let read = Read::by_ref(&mut file).take(CHUNK_BYTES as u64).read_to_end(&mut data).map_err(failed)?;
        if read == 0 || !send(data) {
            return Ok(());
        }
    }
}
