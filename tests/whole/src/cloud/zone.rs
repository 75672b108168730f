//! What is published: a zone that takes batches all or nothing and shows them later, and a topic that drops repeats.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesh_core::agent::execute::repeat;
use mesh_core::manifest::RecordSet;
use mesh_core::model::ids::{Generation, IntentSeq, RunId, Token};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::Direction;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use rand::Rng;
use rand::rngs::StdRng;

use crate::harness::{Harness, REGIONS, region};
use crate::planted::PlantedBug;
use crate::service::{FAILOVER_SERVICE, RECORD, manifest};

const SYNC: std::ops::Range<u64> = 100..3_000;
/// Of so many runs so many meet one.
const BLOCKER_RATIO: (u32, u32) = (1, 8);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublishedRecord {
    pub token: Token,
    pub sets: Vec<RecordSet>,
    /// From then on every name server shows it.
    pub in_sync: Duration,
}

pub struct Zone {
    records: BTreeMap<String, PublishedRecord>,
    /// What was observed, for the calls that refer to it; and when each accepted batch is in sync.
    observations: Vec<PublishedRecord>,
    changes: Vec<Duration>,
    notifications: BTreeSet<String>,
    /// Of each run: would Route 53 refuse its change, as when the target's load balancer is gone? And the intent that met it first.
    blockers: BTreeMap<RunId, (bool, IntentSeq)>,
}

impl Default for Zone {
    /// As the service was taken over.
    fn default() -> Self {
        let sets = manifest(FAILOVER_SERVICE, false).traffic[0].active[&region(REGIONS[0])].clone();
        let token = Token { generation: Generation(0), intent: IntentSeq(0) };
        let records = BTreeMap::from([(RECORD.to_owned(), PublishedRecord { token, sets, in_sync: Duration::ZERO })]);
        Self {
            records,
            observations: Vec::new(),
            changes: Vec::new(),
            notifications: BTreeSet::new(),
            blockers: BTreeMap::new(),
        }
    }
}

impl Zone {
    pub fn snapshot(&self) -> &BTreeMap<String, PublishedRecord> {
        &self.records
    }

    /// Before anything is fenced. By the next intent somebody has repaired it.
    pub fn preflight(&mut self, job: &Job, rng: &mut StdRng, planted: PlantedBug) -> ResourceObservation {
        let intent = job.token.intent;
        let sampled = || (rng.random_ratio(BLOCKER_RATIO.0, BLOCKER_RATIO.1), intent);
        let (refused, first) = self.blockers.entry(job.run.clone()).or_insert_with(sampled);
        *refused &= intent == *first;
        match *refused && planted != PlantedBug::DnsPreflightSkipped {
            true => ResourceObservation::blocked("there is no such load balancer"),
            false => ResourceObservation::Satisfied { read_back: "{}".to_owned() },
        }
    }

    /// A writer is being fenced.
    pub fn check_fence(&self, job: &Job, now: Duration, harness: &Harness) {
        if job.direction == Direction::Forward && self.blockers.get(&job.run).is_some_and(|(refused, _)| *refused) {
            let text = format!("{} is fenced by {}, whose change of records would be refused", job.region, job.run);
            harness.checker().violation(now, "PreflightComplete", text);
        }
    }

    pub fn observe(
        &mut self,
        job: &Job,
        record: &str,
        desired: &[RecordSet],
        accepted: Option<&str>,
        now: Duration,
    ) -> ResourceObservation {
        let pending = || ResourceObservation::Pending { note: "PENDING".to_owned() };
        let change = accepted.and_then(|id| id.parse::<usize>().ok()).and_then(|id| self.changes.get(id));
        if change.is_some_and(|in_sync| *in_sync > now) {
            return pending();
        }
        let observed = self.records[record].clone();
        if observed.token > job.token {
            return ResourceObservation::Superseded { current: observed.token.to_string() };
        }
        if observed.token.generation == job.token.generation {
            return match same_sets(&observed.sets, desired) {
                true if observed.in_sync > now => pending(),
                true => ResourceObservation::Satisfied { read_back: "{}".to_owned() },
                false => ResourceObservation::blocked("it was changed by someone"),
            };
        }
        self.observations.push(observed);
        ResourceObservation::Ready { before: (self.observations.len() - 1).to_string() }
    }

    /// The token goes as it was observed, so do the sets; then ours come.
    #[allow(clippy::too_many_arguments)]
    pub fn replace(
        &mut self,
        job: &Job,
        record: &str,
        desired: &[RecordSet],
        before: &str,
        now: Duration,
        rng: &mut StdRng,
        harness: &Harness,
    ) -> CallResult {
        let observed = before.parse().ok().and_then(|index: usize| self.observations.get(index));
        let Some(observed) = observed else {
            return CallResult::Rejected { reason: "nothing was observed".to_owned() };
        };
        let published = self.records.get_mut(record).expect("it was observed");
        if (observed.token, &observed.sets) != (published.token, &published.sets) {
            return CallResult::NotApplied { reason: "it was not found".to_owned() };
        }
        if harness.planted == PlantedBug::BatchInTwo {
            published.sets.clear();
            harness.checker().check_dns_answer(now, record, &[], job);
        }
        let in_sync = now + Duration::from_millis(rng.random_range(SYNC));
        *published = PublishedRecord { token: job.token, sets: desired.to_vec(), in_sync };
        let mut checker = harness.checker();
        checker.on_effect(now, job);
        checker.check_once(now, job, "a batch was applied");
        checker.check_dns_answer(now, record, &published.sets, job);
        self.changes.push(in_sync);
        CallResult::Accepted { reference: (self.changes.len() - 1).to_string() }
    }

    pub fn observe_notification(&self, job: &Job, accepted: Option<&str>, wall: Timestamp) -> ResourceObservation {
        if accepted.is_some() {
            return ResourceObservation::Satisfied { read_back: "{}".to_owned() };
        }
        match repeat::check_dedup_window(job, None, wall) {
            Ok(_) => ResourceObservation::Ready { before: "{}".to_owned() },
            Err(reason) => ResourceObservation::Ambiguous { reason },
        }
    }

    pub fn notify(&mut self, job: &Job, now: Duration, harness: &Harness) -> CallResult {
        let mut checker = harness.checker();
        checker.on_effect(now, job);
        if self.notifications.insert(job.key.clone()) {
            checker.check_once(now, job, "a notification was delivered");
        }
        CallResult::Accepted { reference: "message".to_owned() }
    }
}

fn same_sets(left: &[RecordSet], right: &[RecordSet]) -> bool {
    left.len() == right.len() && left.iter().all(|set| right.contains(set))
}
