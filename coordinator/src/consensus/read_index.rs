//! Batches ReadIndex requests. Each round sends a message to every other node, so callers that arrive while the maximum
//! number of rounds is running all share the next round.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::future::{BoxFuture, FutureExt, Shared};
use tokio::sync::Semaphore;

use super::ConsensusError;

/// Maximum number of concurrent rounds. If they are evenly spaced, a caller waits a quarter of a round trip for the
/// next one.
const ROUNDS_MAX: usize = 4;

type ReadIndexResult = Result<(), ConsensusError>;
type Round = Shared<BoxFuture<'static, ReadIndexResult>>;

pub struct ReadIndexBatcher {
    in_progress: Arc<Semaphore>,
    /// The next round, which has not begun yet.
    next: Arc<Mutex<Option<Round>>>,
}

impl Default for ReadIndexBatcher {
    fn default() -> Self {
        Self { in_progress: Arc::new(Semaphore::new(ROUNDS_MAX)), next: Arc::default() }
    }
}

impl ReadIndexBatcher {
    /// Returns the result of a round that begins after this call.
    pub fn join(&self, confirm: impl FnOnce() -> BoxFuture<'static, ReadIndexResult> + Send + 'static) -> Round {
        let (in_progress, waiting) = (Arc::clone(&self.in_progress), Arc::clone(&self.next));
        lock(&self.next)
            .get_or_insert_with(|| {
                let round = async move {
                    let _permit = in_progress.acquire().await;
                    // From here on, new callers wait for the next round.
                    lock(&waiting).take();
                    confirm().await
                };
                round.boxed().shared()
            })
            .clone()
    }
}

fn lock(next: &Mutex<Option<Round>>) -> MutexGuard<'_, Option<Round>> {
    next.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::future::join_all;
    use tokio::sync::watch;

    use super::*;

    /// Rounds that end when the test releases them.
    struct Quorum {
        started: Arc<AtomicUsize>,
        ended: watch::Sender<usize>,
    }

    impl Quorum {
        fn new() -> Self {
            Self { started: Arc::default(), ended: watch::Sender::new(0) }
        }

        fn request(&self, rounds: &ReadIndexBatcher) -> Round {
            let (started, mut ended) = (Arc::clone(&self.started), self.ended.subscribe());
            rounds.join(move || {
                async move {
                    let index = started.fetch_add(1, Ordering::SeqCst) + 1;
                    ended.wait_for(|ended| *ended >= index).await.expect("the test lives");
                    Ok(())
                }
                .boxed()
            })
        }

        fn started(&self) -> usize {
            self.started.load(Ordering::SeqCst)
        }
    }

    #[tokio::test]
    async fn concurrent_requests_share_a_round() {
        let (rounds, quorum) = (ReadIndexBatcher::default(), Quorum::new());
        quorum.ended.send_replace(usize::MAX);
        let requests: Vec<_> = (0..1_000).map(|_| quorum.request(&rounds)).collect();
        assert!(join_all(requests).await.iter().all(Result::is_ok));
        assert_eq!(quorum.started(), 1);
    }

    #[tokio::test]
    async fn a_request_never_joins_a_round_that_has_already_started() {
        let (rounds, quorum) = (ReadIndexBatcher::default(), Quorum::new());
        let mut requests: Vec<_> = (0..ROUNDS_MAX)
            .map(|index| {
                let mut first = quorum.request(&rounds);
                assert!((&mut first).now_or_never().is_none());
                assert_eq!(quorum.started(), index + 1, "as long as few are under way, each is its own");
                first
            })
            .collect();
        let mut late: Vec<_> = (0..100).map(|_| quorum.request(&rounds)).collect();
        assert!(late.iter_mut().all(|request| request.now_or_never().is_none()));
        assert_eq!(quorum.started(), ROUNDS_MAX);
        quorum.ended.send_replace(1);
        assert!(requests.remove(0).await.is_ok());
        assert!(late.iter_mut().all(|request| request.now_or_never().is_none()), "their round has only begun");
        assert_eq!(quorum.started(), ROUNDS_MAX + 1);
        quorum.ended.send_replace(usize::MAX);
        assert!(join_all(late).await.iter().all(Result::is_ok));
        assert_eq!(quorum.started(), ROUNDS_MAX + 1, "all of them shared it");
    }

    #[tokio::test]
    async fn a_cancelled_request_blocks_no_other() {
        let (rounds, quorum) = (ReadIndexBatcher::default(), Quorum::new());
        let mut cancelled: Vec<_> = (0..2 * ROUNDS_MAX).map(|_| quorum.request(&rounds)).collect();
        assert!(cancelled.iter_mut().all(|request| request.now_or_never().is_none()));
        drop(cancelled);
        quorum.ended.send_replace(usize::MAX);
        assert!(quorum.request(&rounds).await.is_ok());
    }
}
