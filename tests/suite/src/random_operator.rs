//! A random operator on the real programs, with real PostgreSQL servers and a real name server.
//!
//! A seed gives a [`Sequence`] of commands and faults. A [`Testbed`] performs it while clients write to every server
//! that accepts writes. The [`checker`] reads only what clients, a webhook and the output of `meshctl` have shown, and
//! uses no code of the mesh.

mod advice;
pub mod checker;
mod commands;
mod configuration;
mod data;
mod faults;
pub mod generate;
pub mod history;
mod observers;
pub mod sequence;
pub mod testbed;

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_demo::child::Programs;

pub use checker::{Rule, Violation};
pub use sequence::{Action, Sequence};
pub use testbed::Testbed;

/// What became of a sequence.
#[derive(Debug)]
pub struct Outcome {
    pub violations: Vec<Violation>,
    /// By kind: the commands that the mesh accepted, and the faults that changed something.
    pub fired: BTreeMap<String, u32>,
    pub rows: usize,
    /// Actions with their output, changes of the servers, and notifications, in the order of their times.
    pub transcript: String,
}

/// Performs the sequence on a new mesh. `bound`: see [`checker::check`].
pub fn run_sequence(programs: &Programs, sequence: &Sequence, bound: Duration) -> Result<Outcome, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| error.to_string())?.block_on(async {
        let mut testbed = Testbed::start(programs, sequence.leased, sequence.fence, bound).await?;
        for action in sequence.actions.iter().chain(&[Action::Wait, Action::Recover, Action::Wait]) {
            testbed.perform(action).await?;
        }
        testbed.finish().await
    })
}

/// A shorter sequence that still fails, found with at most `replays_max` calls of `fails`.
pub fn shrink(sequence: &Sequence, replays_max: usize, mut fails: impl FnMut(&Sequence) -> bool) -> Sequence {
    let (mut shortest, mut replays) = (sequence.clone(), 0);
    let mut chunk = sequence.actions.len().div_ceil(2);
    while chunk > 0 {
        // From the end: what follows the violation goes first.
        let mut end = shortest.actions.len();
        while end > 0 && replays < replays_max {
            let start = end.saturating_sub(chunk);
            let mut candidate = shortest.clone();
            candidate.actions.drain(start..end);
            replays += 1;
            if fails(&candidate) {
                shortest = candidate;
            }
            end = start;
        }
        chunk /= 2;
    }
    shortest
}
