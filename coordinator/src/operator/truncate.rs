//! Shortens a run so that it fits into one message.
//!
//! The core allows runs far larger than a gRPC message: 64 steps, two directions, 64 attempts each, with documents.
//! People mainly need the current status, so the oldest attempts are dropped first, and then documents and lines are
//! shortened. The answer reports how much was left out. The audit has everything.

use mesh_proto::{bounds, v1};
use mesh_runtime::grpc::MESSAGE_MAX;
use prost::Message;

/// Maximum size of an answer's largest part. It leaves room for the other fields.
pub const RESPONSE_BYTES_MAX: usize = MESSAGE_MAX - 64 * 1024;
/// The numbers of attempts to keep for each step and direction, tried in order until the run fits.
const ATTEMPTS_KEPT: [usize; 4] = [8, 4, 2, 1];
/// If dropping attempts is not enough, documents and texts are cut to this size, and lines are limited too. Then 64
/// steps in two directions fit, each with one attempt of three such texts, together with the lines and a plan of at
/// most half a message.
const TEXT_BYTES_KEPT: usize = 2 * 1024;
const LINES_KEPT: usize = 256;

/// The run, and how many attempts and lines were left out of it.
pub fn fit_to_message(mut run: v1::Run) -> (v1::Run, u32) {
    let mut omitted = 0;
    for kept in ATTEMPTS_KEPT {
        if run.encoded_len() <= RESPONSE_BYTES_MAX {
            return (run, omitted);
        }
        omitted += works(&mut run).map(|work| drop_oldest(&mut work.intents, kept)).sum::<u32>();
    }
    if run.encoded_len() > RESPONSE_BYTES_MAX {
        omitted += drop_oldest(&mut run.timeline, LINES_KEPT);
        run.timeline.iter_mut().for_each(|line| clip(&mut line.text));
        let intents = works(&mut run).flat_map(|work| &mut work.intents);
        for outcome in intents.filter_map(|intent| intent.outcome.as_mut()) {
            clip(&mut outcome.detail);
            // A truncated JSON document is useless, so drop it entirely.
            for document in [&mut outcome.read_back, &mut outcome.before] {
                if document.len() > TEXT_BYTES_KEPT {
                    "{}".clone_into(document);
                    omitted += 1;
                }
            }
        }
    }
    (run, omitted)
}

fn works(run: &mut v1::Run) -> impl Iterator<Item = &mut v1::StepExecution> {
    run.steps.values_mut().flat_map(|step| step.forward.iter_mut().chain(step.undo.iter_mut()))
}

fn drop_oldest<T>(list: &mut Vec<T>, kept: usize) -> u32 {
    let dropped = list.len().saturating_sub(kept);
    list.drain(..dropped);
    u32::try_from(dropped).unwrap_or(u32::MAX)
}

fn clip(text: &mut String) {
    text.truncate(bounds::truncate(text, TEXT_BYTES_KEPT).len());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(intents: usize, document: usize) -> v1::Run {
        let outcome = v1::Outcome {
            detail: "d".repeat(document.min(8 * 1024)),
            read_back: "r".repeat(document),
            before: "b".repeat(document),
            ..Default::default()
        };
        let intent = v1::Intent { outcome: Some(outcome), ..Default::default() };
        let work = v1::StepExecution { intents: vec![intent; intents], ..Default::default() };
        let step = v1::StepRun { forward: Some(work.clone()), undo: Some(work) };
        v1::Run { steps: (0..64).map(|n| (format!("step-{n}"), step.clone())).collect(), ..Default::default() }
    }

    #[test]
    fn a_run_that_fits_is_unchanged() {
        let small = run(2, 100);
        assert_eq!(fit_to_message(small.clone()), (small, 0));
    }

    #[test]
    fn the_largest_run_fits_a_message_and_reports_omissions() {
        let (fitted, omitted) = fit_to_message(run(64, 32 * 1024));
        assert!(fitted.encoded_len() <= RESPONSE_BYTES_MAX, "{} bytes", fitted.encoded_len());
        assert!(omitted > 64 * 2 * 62, "{omitted}");
        assert!(fitted.steps.values().all(|step| step.forward.as_ref().is_some_and(|work| work.intents.len() == 1)));
    }

    #[test]
    fn the_newest_attempts_are_kept() {
        let mut large = run(64, 2 * 1024);
        for work in works(&mut large) {
            work.intents.iter_mut().zip(1..).for_each(|(intent, seq)| intent.seq = seq);
        }
        let (mut fitted, _) = fit_to_message(large);
        assert!(works(&mut fitted).all(|work| work.intents.last().is_some_and(|intent| intent.seq == 64)));
    }
}
