//! Runs every check on every region, and measures the lag of this region's replicas and of those that it feeds. Results
//! are published on the [`board`]; the prober decides nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mesh_core::health::signal::{Reading, Signal};
use mesh_core::model::ids::{AgentId, RegionId};
use mesh_provider_api::Probes;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::clock::Clock;

mod asker;
pub mod board;
pub mod schedule;
pub mod slip;
pub mod slots;
pub mod watched;

use asker::Asker;
use board::{Board, Subject};
use slip::Slip;
use slots::Slots;
use watched::{Ask, Question, Watched};

/// The most questions over all services. Further ones are not asked, and that is logged.
pub const QUESTIONS_MAX: usize = 4096;

/// The interval between two checks of published records by one agent.
const RECORDS_APART: Duration = Duration::from_secs(4);

pub struct Prober {
    pub observer: AgentId,
    pub region: RegionId,
    pub probes: Arc<dyn Probes>,
    pub board: Arc<Board>,
    pub clock: Arc<dyn Clock>,
    pub slip: Arc<Slip>,
    pub seed: u64,
}

impl Prober {
    /// Follows the watchlist until `stop`. A question that stays the same keeps its history.
    pub async fn run(self, mut watchlist: watch::Receiver<Arc<Vec<Watched>>>, stop: CancellationToken) {
        let slots = Arc::new(Slots::default());
        let mut seeds = StdRng::seed_from_u64(self.seed);
        let mut asked: BTreeMap<Subject, (Question, AbortOnDropHandle<()>)> = BTreeMap::new();
        loop {
            let services = Arc::clone(&watchlist.borrow_and_update());
            let wanted = self.wanted(&services);
            asked.retain(|subject, (question, _)| {
                let stays = wanted.get(subject) == Some(question);
                if !stays {
                    self.board.retract(subject);
                }
                stays
            });
            for (subject, question) in wanted {
                asked.entry(subject).or_insert_with_key(|subject| {
                    let asker = self.asker(subject, question.clone(), &slots, seeds.random());
                    (question, AbortOnDropHandle::new(tokio::spawn(asker.run())))
                });
            }
            tokio::select! {
                changed = watchlist.changed() => if changed.is_err() { return },
                () = stop.cancelled() => return,
            }
        }
    }

    fn wanted(&self, services: &[Watched]) -> BTreeMap<Subject, Question> {
        let mut wanted: BTreeMap<Subject, Question> =
            services.iter().flat_map(|service| service.questions(&self.region)).collect();
        spread_looks_at_records(&mut wanted);
        if wanted.len() > QUESTIONS_MAX {
            tracing::warn!(
                questions = wanted.len(),
                max = QUESTIONS_MAX,
                "too many checks for one agent: the excess is not run"
            );
            wanted = wanted.into_iter().take(QUESTIONS_MAX).collect();
        }
        wanted
    }

    fn asker(&self, subject: &Subject, question: Question, slots: &Arc<Slots>, seed: u64) -> Asker {
        let signal = Signal {
            observer: self.observer.clone(),
            observer_region: self.region.clone(),
            service: subject.service.clone(),
            region: subject.region.clone(),
            subject: subject.name.clone(),
            reading: Reading::Unknown { reason: "not checked yet".to_owned() },
            at: self.clock.stamp().unix(),
            answered: false,
        };
        Asker {
            signal,
            question,
            probes: Arc::clone(&self.probes),
            board: Arc::clone(&self.board),
            clock: Arc::clone(&self.clock),
            slots: Arc::clone(slots),
            slip: Arc::clone(&self.slip),
            rng: StdRng::seed_from_u64(seed),
            trouble: String::new(),
            count: asker::Counting::default(),
            found_at: None,
        }
    }
}

/// Spreads out the record checks: Route 53 allows an account five requests a second, and runs need most of them.
fn spread_looks_at_records(wanted: &mut BTreeMap<Subject, Question>) {
    let looks = || |question: &&mut Question| matches!(question.ask, Ask::Records { .. });
    let count = u32::try_from(wanted.values_mut().filter(looks()).count()).unwrap_or(u32::MAX);
    for question in wanted.values_mut().filter(looks()) {
        question.interval = question.interval.max(RECORDS_APART.saturating_mul(count));
    }
}

#[cfg(test)]
mod tests;
