//! A bounded run without guidance: the same target, seed and number give the same inputs.

use std::path::PathBuf;

use crate::executor::{artifacts_dir, execute, write};
use crate::mutate::mutate;
use crate::rng::Rng;
use crate::{Target, corpus};

/// Accepted inputs that are mutated further, beside those that are kept.
const POOL_MAX: usize = 512;
/// Inputs that are tried to make a found one smaller.
const MINIMIZE_ATTEMPTS_MAX: usize = 2_000;

#[derive(Clone, Copy, Debug, Default)]
pub struct Report {
    pub corpus_size: u64,
    pub inputs: u64,
    pub accepted: u64,
    /// The most that one input allocated at once.
    pub bytes: u64,
}

/// A rule that was broken, and the smallest input that was found to break it.
#[derive(Clone, Debug, thiserror::Error)]
#[error(
    "target {target}: {reason}\n{} bytes in {}\nrepeat: cargo run -p mesh-fuzz -- repeat {target} {}\n\
     keep it once it is mended: cp {} {}/",
    input.len(), path.display(), path.display(), path.display(), corpus::regressions_dir(target).display()
)]
pub struct Crash {
    pub target: &'static str,
    pub reason: String,
    pub input: Vec<u8>,
    pub path: PathBuf,
}

/// Every kept input, then `inputs` mutated ones.
pub fn run(target: &Target, seed: u64, inputs: u32) -> Result<Report, Crash> {
    let mut pool = corpus::load(target);
    let mut report = Report { corpus_size: pool.len() as u64, ..Report::default() };
    for input in &pool {
        report.run_input(target, input)?;
    }
    let corpus_size = pool.len();
    let mut rng = Rng::new(target.name.bytes().fold(seed, |sum, byte| sum.wrapping_mul(31).wrapping_add(byte.into())));
    for _ in 0..inputs {
        let from = rng.pick(&pool).cloned().unwrap_or_default();
        let input = mutate(target, &from, &pool, &mut rng);
        let accepted = report.run_input(target, &input)?;
        if accepted && pool.len() < corpus_size + POOL_MAX {
            pool.push(input);
        } else if accepted {
            let position = corpus_size + rng.below(POOL_MAX);
            pool[position] = input;
        }
    }
    Ok(report)
}

impl Report {
    fn run_input(&mut self, target: &Target, input: &[u8]) -> Result<bool, Crash> {
        let stats = execute(target, input).map_err(|reason| save_crash(target, input, reason))?;
        self.inputs += 1;
        self.accepted += u64::from(stats.accepted);
        self.bytes = self.bytes.max(stats.bytes);
        Ok(stats.accepted)
    }
}

fn save_crash(target: &Target, input: &[u8], reason: String) -> Crash {
    let (input, reason) = minimize(target, input.to_vec(), reason);
    let path = artifacts_dir(target.name).join(format!("found-{}", mesh_proto::sha256(&input)));
    write(&path, &input);
    Crash { target: target.name, reason, input, path }
}

/// Takes away what the broken rule does not need.
fn minimize(target: &Target, mut input: Vec<u8>, mut reason: String) -> (Vec<u8>, String) {
    let mut length = input.len() / 2;
    let mut tries = 0;
    while length > 0 && tries < MINIMIZE_ATTEMPTS_MAX {
        let mut at = 0;
        while at < input.len() && tries < MINIMIZE_ATTEMPTS_MAX {
            let mut shorter = input.clone();
            shorter.drain(at..(at + length).min(input.len()));
            tries += 1;
            match execute(target, &shorter) {
                Err(other) => (input, reason) = (shorter, other),
                Ok(_) => at += length,
            }
        }
        length /= 2;
    }
    (input, reason)
}
