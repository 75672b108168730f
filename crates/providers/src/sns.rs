//! Publishes notices without duplicates. SNS cannot be asked whether a message was sent. A FIFO topic drops a repeat
//! within five minutes, and a standard topic does not. So a publication with an unknown outcome is repeated soon on a
//! FIFO topic, and never on a standard one.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use mesh_core::agent::execute::repeat;
use mesh_core::alerts::notification;
use mesh_core::model::ids::RegionId;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::Action;
use mesh_core::plan::job::{CallResult, Job, NOTICE_LOSS, Observation};
use serde_json::json;
use sha2::{Digest, Sha256};

use crate::aws::error::ReadError;
use crate::aws::sns::{Publication, Sns};

/// Publications that are remembered. Those that SNS has confirmed make room for new ones.
const SENT_MAX: usize = 1024;
/// How long a sent message is remembered. By then the executor knows the outcome, and a successor decides by
/// `maybe_sent_since`.
const SENT_KEPT: Duration = Duration::from_secs(3600);
/// For this long after a topic accepted a message, AWS Health events are published to it without checking the topic
/// first. The check keeps a notice from having an unknown outcome while SNS is down; an event with an unknown outcome
/// is simply sent again.
const WORKS_FOR: Duration = Duration::from_secs(5);
/// SNS, "Publish": a subject has at most 100 ASCII characters.
const SUBJECT_MAX: usize = 100;
/// SNS, "Publish": a deduplication or group id has at most 128.
const ID_MAX: usize = 128;

pub(crate) struct Notices {
    sns: Sns,
    region: RegionId,
    sent: Mutex<Sent>,
    /// The topics whose last publication was accepted, within [`WORKS_FOR`], and when.
    working: Mutex<BTreeMap<String, Instant>>,
}

/// When the first publication with a key was sent, unless it certainly failed.
#[derive(Default)]
struct Sent(BTreeMap<String, FirstSent>);

struct FirstSent {
    at: Instant,
    /// SNS has accepted a publication with this key.
    is_confirmed: bool,
}

impl Notices {
    pub(crate) fn new(sns: Sns, region: RegionId) -> Self {
        Self { sns, region, sent: Mutex::default(), working: Mutex::default() }
    }

    pub(crate) async fn observe(&self, job: &Job, accepted: Option<&str>, now: Timestamp) -> Observation {
        let Action::SnsNotify { topic_arn, possible_repeat, .. } = &job.action else {
            return Observation::blocked(format!("{} is not a notice", job.action.name()));
        };
        if let Some(message_id) = accepted {
            return Observation::Satisfied { read_back: json!({ "message_id": message_id }).to_string() };
        }
        if let Some(reason) = self.misplaced(topic_arn) {
            return Observation::blocked(reason);
        }
        // A notice that is marked as a possible repeat is sent regardless of this process's earlier intents.
        let sent_ago = lock(&self.sent).age(&job.key).filter(|_| !possible_repeat);
        match may_publish(is_fifo(topic_arn), job, sent_ago, now) {
            Ok(repeat) => match self.check_topic(job, topic_arn).await {
                Ok(()) => Observation::Ready { before: json!({ "repeat": repeat }).to_string() },
                Err(error) => error.into(),
            },
            Err(reason) => Observation::Ambiguous { reason },
        }
    }

    pub(crate) async fn call(&self, job: &Job) -> CallResult {
        let Action::SnsNotify { topic_arn, subject, message, .. } = &job.action else {
            return CallResult::Rejected { reason: format!("{} is not a notice", job.action.name()) };
        };
        let Some(first) = lock(&self.sent).remember(&job.key) else {
            return CallResult::NotApplied { reason: format!("{SENT_MAX} notices are already waiting for an answer") };
        };
        let fifo = is_fifo(topic_arn).then(|| (fit_id(job.service.as_str()), fit_id(&job.key)));
        let result = self
            .sns
            .publish(Publication {
                topic_arn,
                subject: fit_subject(subject),
                message: format!("{message}\n{}\nIdempotency-Key: {}", loss(job), job.key),
                key: &job.key,
                fifo,
            })
            .await;
        lock(&self.sent).record(&job.key, first, &result);
        let mut working = lock(&self.working);
        working.retain(|topic, at| topic != topic_arn && at.elapsed() < WORKS_FOR);
        if matches!(result, CallResult::Accepted { .. }) {
            working.insert(topic_arn.clone(), Instant::now());
        }
        result
    }

    async fn check_topic(&self, job: &Job, topic_arn: &str) -> Result<(), ReadError> {
        let works = lock(&self.working).get(topic_arn).is_some_and(|at| at.elapsed() < WORKS_FOR);
        if works && notification::is_of_event(job) { Ok(()) } else { self.sns.check_topic(topic_arn).await }
    }

    /// A topic is published to in its own region, by that region's agents.
    fn misplaced(&self, topic_arn: &str) -> Option<String> {
        match topic_arn.split(':').nth(3) {
            Some(region) if region == self.region.as_str() => None,
            Some(region) => Some(format!("the topic is in {region:?}, and this agent publishes in {}", self.region)),
            None => Some(format!("{topic_arn} is not a topic ARN")),
        }
    }
}

impl Sent {
    fn age(&self, key: &str) -> Option<Duration> {
        self.0.get(key).map(|first| first.at.elapsed())
    }

    /// Is this the first publication with this key? `None`: there is no room to remember it.
    fn remember(&mut self, key: &str) -> Option<bool> {
        if self.0.contains_key(key) {
            return Some(false);
        }
        if self.0.len() >= SENT_MAX {
            self.0.retain(|_, first| !first.is_confirmed && first.at.elapsed() < SENT_KEPT);
        }
        if self.0.len() >= SENT_MAX {
            return None;
        }
        self.0.insert(key.to_owned(), FirstSent { at: Instant::now(), is_confirmed: false });
        Some(true)
    }

    fn record(&mut self, key: &str, is_first: bool, result: &CallResult) {
        match result {
            CallResult::Accepted { .. } => {
                if let Some(first) = self.0.get_mut(key) {
                    first.is_confirmed = true;
                }
            }
            CallResult::NotApplied { .. } | CallResult::Rejected { .. } if is_first => {
                self.0.remove(key);
            }
            CallResult::NotApplied { .. } | CallResult::Rejected { .. } | CallResult::Unknown { .. } => {}
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns whether the publication is a repeat, or why it must not be sent.
fn may_publish(fifo: bool, job: &Job, sent_ago: Option<Duration>, now: Timestamp) -> Result<bool, String> {
    if !fifo && (sent_ago.is_some() || job.maybe_sent_since.is_some()) {
        return Err("the notice may have been published, and a standard topic would deliver it twice".to_owned());
    }
    repeat::within_reach(job, sent_ago, now)
        .map_err(|why| format!("the notice may have been published, {why}, and SNS drops a repeat for 300 s only"))
}

/// The known data loss, as lines of the message.
fn loss(job: &Job) -> String {
    let loss_entry = job.evidence.iter().find(|(name, _)| name.as_str() == NOTICE_LOSS);
    loss_entry.map(|(_, text)| format!("\n{text}\n")).unwrap_or_default()
}

fn is_fifo(topic_arn: &str) -> bool {
    topic_arn.ends_with(".fifo")
}

/// An id that is too long keeps its beginning and ends in a hash of the whole.
fn fit_id(id: &str) -> String {
    if id.len() <= ID_MAX {
        return id.to_owned();
    }
    let kept: String = id.chars().filter(char::is_ascii).take(ID_MAX - 33).collect();
    format!("{kept}-{}", hex::encode(Sha256::digest(id.as_bytes()).split_at(16).0))
}

fn fit_subject(subject: &str) -> String {
    let shown = |c: char| if c.is_ascii_graphic() || c == ' ' { c } else { '?' };
    subject.trim_start().chars().map(shown).take(SUBJECT_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp::from_millis(1_700_000_000_000);

    fn notice() -> Job {
        let action = Action::SnsNotify {
            topic_arn: "arn:aws:sns:us-west-2:1:oncall.fifo".to_owned(),
            subject: String::new(),
            message: String::new(),
            possible_repeat: false,
        };
        crate::test_jobs::job("notify", action)
    }

    #[test]
    fn an_unknown_notice_is_repeated_on_a_fifo_topic_alone_and_only_soon() {
        let before = |seconds| Some(NOW.minus(Duration::from_secs(seconds)));
        for (fifo, since, mesh_time, expected) in [
            (true, None, None, Some(false)),
            (false, None, None, Some(false)),
            (true, before(100), None, Some(true)),
            (true, before(100), before(5), Some(true)),
            (true, before(120), None, None),
            (true, before(100), before(31), None),
            (false, before(1), None, None),
        ] {
            let job = Job { maybe_sent_since: since, mesh_time, ..notice() };
            assert_eq!(may_publish(fifo, &job, None, NOW).ok(), expected, "{fifo} {since:?} {mesh_time:?}");
        }
        let job = notice();
        assert!(may_publish(false, &job, Some(Duration::from_secs(1)), NOW).is_err());
        assert_eq!(may_publish(true, &job, Some(Duration::from_secs(1)), NOW).ok(), Some(true));
    }

    #[test]
    fn confirmed_notices_make_room_for_new_ones_and_those_in_doubt_do_not() {
        let mut sent = Sent::default();
        sent.remember("doubtful");
        sent.record("doubtful", true, &CallResult::Unknown { reason: String::new() });
        for key in (0..3 * SENT_MAX).map(|nth| nth.to_string()) {
            assert_eq!(sent.remember(&key), Some(true), "{key}");
            sent.record(&key, true, &CallResult::Accepted { reference: String::new() });
        }
        assert_eq!(sent.remember("doubtful"), Some(false));
    }

    #[test]
    fn ids_and_subjects_fit_what_sns_accepts() {
        assert_eq!(fit_id("maip-g1/notify"), "maip-g1/notify");
        let (one, two) = (fit_id(&format!("{}a", "x".repeat(150))), fit_id(&format!("{}b", "x".repeat(150))));
        assert_ne!(one, two);
        assert!(one.len() <= ID_MAX && two.len() <= ID_MAX);
        assert_eq!(fit_subject("failover\nof maïp"), "failover?of ma?p");
        assert_eq!(fit_subject(&"x".repeat(200)).len(), SUBJECT_MAX);
    }
}
