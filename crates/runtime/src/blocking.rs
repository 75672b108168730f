//! Runs work that waits for the disk outside the threads that answer requests.
//!
//! A simulation has one thread, whose time does not advance while it works: there the work is done at once, so that its
//! end does not depend on how busy the machine is.

use std::cell::Cell;

thread_local! {
    static INLINE: Cell<bool> = const { Cell::new(false) };
}

/// The work panicked, or the program ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the work did not finish")]
pub struct TaskAborted;

/// Makes this thread run blocking work inline from now on.
pub fn run_inline_on_this_thread() {
    INLINE.set(true);
}

/// Runs blocking `work` and returns its result. The work continues if this future is dropped.
pub async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, TaskAborted> {
    match INLINE.get() {
        true => Ok(work()),
        false => tokio::task::spawn_blocking(work).await.map_err(|_| TaskAborted),
    }
}

#[cfg(test)]
mod tests {
    use std::thread::{self, ThreadId};

    use super::*;

    fn thread_id_task() -> impl FnOnce() -> ThreadId + Send {
        || thread::current().id()
    }

    #[tokio::test]
    async fn work_runs_on_another_thread_unless_inline_mode_is_set() {
        assert_ne!(run(thread_id_task()).await, Ok(thread::current().id()));
        run_inline_on_this_thread();
        assert_eq!(run(thread_id_task()).await, Ok(thread::current().id()));
    }

    #[tokio::test]
    async fn work_that_panics_returns_an_error() {
        assert_eq!(run(|| assert!(std::env::args().count() == 0, "always")).await, Err(TaskAborted));
    }
}
