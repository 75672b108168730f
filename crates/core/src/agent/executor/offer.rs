//! Decides whether an agent accepts an offered intent.

use std::time::Duration;

use crate::agent::journal::{Book, IntentId};
use crate::model::ids::RegionId;
use crate::plan::job::Job;
use crate::state::run::{Outcome, OutcomeResult};

/// Intents that are carried out at once. A run has at most as many steps.
pub const JOBS_MAX: usize = 64;
/// The most intents in the journal, including those that are reported but not acknowledged.
const ENTRIES_MAX: usize = 256;

/// The result of an offer.
#[derive(Debug, PartialEq, Eq)]
pub enum Offered {
    Taken,
    /// The agent is already working on the intent.
    Known,
    /// Its outcome is in the journal: report it again.
    Finished(Box<Report>),
    /// It was finished and acknowledged before.
    Settled,
    /// Refused, and not in the journal: report this once.
    Refused(Box<Report>),
}

impl Offered {
    /// The answer to an offer that needs no work from this agent of `region`. With `None` the agent records the offer in its gate
    /// and asks [`Self::by_load`].
    pub fn without_work(job: &Job, book: &Book, region: &RegionId) -> Option<Self> {
        let intent = IntentId::from(job);
        if book.is_settled(&intent) {
            return Some(Self::Settled);
        }
        if let Some(outcome) = book.entry(&intent).and_then(|entry| entry.outcome.clone()) {
            return Some(Self::Finished(Box::new(Report { job: job.clone(), outcome })));
        }
        (job.region != *region)
            .then(|| Self::refused(job, format!("this agent serves {region}, not {}", job.region), false))
    }

    /// `running` intents have a task, and `entries` are in the journal. `is_running`: this job is one of them.
    pub fn by_load(job: &Job, is_running: bool, running: usize, entries: usize) -> Self {
        if is_running {
            return Self::Known;
        }
        if running >= JOBS_MAX || entries >= ENTRIES_MAX {
            let detail = format!("{running} intents running, {entries} in the journal: the agent accepts no more");
            return Self::refused(job, detail, true);
        }
        Self::Taken
    }

    pub const fn name(&self) -> &'static str {
        match self {
            Self::Taken => "taken",
            Self::Known => "known",
            Self::Finished(_) => "finished",
            Self::Settled => "settled",
            Self::Refused(_) => "refused",
        }
    }

    fn refused(job: &Job, detail: String, retry: bool) -> Self {
        let outcome = Outcome {
            result: OutcomeResult::Refused { retry },
            detail,
            read_back: String::new(),
            before: String::new(),
            calls: 0,
            provider_wait: Duration::ZERO,
        };
        Self::Refused(Box::new(Report { job: job.clone(), outcome }))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    pub job: Job,
    pub outcome: Outcome,
}
