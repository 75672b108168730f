//! Decides whether an agent accepts an offered intent.

use std::time::Duration;

use crate::agent::journal::{IntentId, JournalState};
use crate::model::ids::RegionId;
use crate::plan::job::Job;
use crate::state::run::{Outcome, OutcomeResult};

/// Intents that are carried out at once. A run has at most as many steps.
pub const JOBS_MAX: usize = 64;
/// The most intents in the journal, including those that are reported but not acknowledged.
const ENTRIES_MAX: usize = 256;

/// The result of an offer.
#[derive(Debug, PartialEq, Eq)]
pub enum OfferResult {
    Accepted,
    /// The agent is already working on the intent.
    InProgress,
    /// Its outcome is in the journal: report it again.
    Finished(Box<OutcomeReport>),
    /// It was finished and acknowledged before.
    Acknowledged,
    /// Refused, and not in the journal: report this once.
    Refused(Box<OutcomeReport>),
}

impl OfferResult {
    /// The answer to an offer that needs no work from this agent of `region`. With `None` the agent records the offer in its gate
    /// and asks [`Self::admit`].
    pub fn precheck(job: &Job, journal: &JournalState, region: &RegionId) -> Option<Self> {
        let intent = IntentId::from(job);
        if journal.is_acknowledged(&intent) {
            return Some(Self::Acknowledged);
        }
        if let Some(outcome) = journal.entry(&intent).and_then(|entry| entry.outcome.clone()) {
            return Some(Self::Finished(Box::new(OutcomeReport { job: job.clone(), outcome })));
        }
        (job.region != *region)
            .then(|| Self::refused(job, format!("this agent serves {region}, not {}", job.region), false))
    }

    /// `running` intents have a task, and `entries` are in the journal. `is_running`: this job is one of them.
    pub fn admit(job: &Job, is_running: bool, running: usize, entries: usize) -> Self {
        if is_running {
            return Self::InProgress;
        }
        if running >= JOBS_MAX || entries >= ENTRIES_MAX {
            let detail = format!("{running} intents running, {entries} in the journal: the agent accepts no more");
            return Self::refused(job, detail, true);
        }
        Self::Accepted
    }

    pub const fn name(&self) -> &'static str {
        match self {
            Self::Accepted => "taken",
            Self::InProgress => "known",
            Self::Finished(_) => "finished",
            Self::Acknowledged => "settled",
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
        Self::Refused(Box::new(OutcomeReport { job: job.clone(), outcome }))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutcomeReport {
    pub job: Job,
    pub outcome: Outcome,
}
