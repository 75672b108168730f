//! Publishes notifications without duplicates. SNS cannot be asked whether a message was sent. A FIFO topic drops a repeat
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
use mesh_core::plan::job::{CallResult, Job, NOTIFICATION_LOSS, ResourceObservation};
use serde_json::json;
use sha2::{Digest, Sha256};

use crate::aws::error::ReadError;
use crate::aws::sns::{Publication, Sns};

/// Publications that are remembered. Those that SNS has confirmed make room for new ones.
const SENT_MAX: usize = 1024;
/// How long a sent message is remembered. By then the executor knows the outcome, and a successor decides by
/// `maybe_sent_since`.
const SENT_RETENTION: Duration = Duration::from_secs(3600);
/// For this long after a topic accepted a message, AWS Health events are published to it without checking the topic
/// first. The check keeps a notification from having an unknown outcome while SNS is down; an event with an unknown outcome
/// is simply sent again.
const TOPIC_CHECK_TTL: Duration = Duration::from_secs(5);
/// SNS, "Publish": a subject has at most 100 ASCII characters.
const SUBJECT_MAX: usize = 100;
/// SNS, "Publish": a deduplication or group id has at most 128.
const ID_MAX: usize = 128;

pub(crate) struct SnsNotifier {
    sns: Sns,
    region: RegionId,
    sent: Mutex<SentLog>,
    /// The topics whose last publication was accepted, within [`TOPIC_CHECK_TTL`], and when.
    healthy_topics: Mutex<BTreeMap<String, Instant>>,
}

/// When the first publication with a key was sent, unless it certainly failed.
#[derive(Default)]
struct SentLog(BTreeMap<String, FirstSent>);

struct FirstSent {
    at: Instant,
    /// SNS has accepted a publication with this key.
    is_confirmed: bool,
}

impl SnsNotifier {
    pub(crate) fn new(sns: Sns, region: RegionId) -> Self {
        Self { sns, region, sent: Mutex::default(), healthy_topics: Mutex::default() }
    }

    pub(crate) async fn observe(&self, job: &Job, accepted: Option<&str>, now: Timestamp) -> ResourceObservation {
        let Action::SnsNotify { topic_arn, possible_repeat, .. } = &job.action else {
            return ResourceObservation::blocked(format!("{} is not a notification", job.action.name()));
        };
        if let Some(message_id) = accepted {
            return ResourceObservation::Satisfied { read_back: json!({ "message_id": message_id }).to_string() };
        }
        if let Some(reason) = self.placement_error(topic_arn) {
            return ResourceObservation::blocked(reason);
        }
        // A notification that is marked as a possible repeat is sent regardless of this process's earlier intents.
        let sent_ago = lock(&self.sent).age(&job.key).filter(|_| !possible_repeat);
        match may_publish(is_fifo(topic_arn), job, sent_ago, now) {
            Ok(repeat) => match self.check_topic(job, topic_arn).await {
                Ok(()) => ResourceObservation::Ready { before: json!({ "repeat": repeat }).to_string() },
                Err(error) => error.into(),
            },
            Err(reason) => ResourceObservation::Ambiguous { reason },
        }
    }

    pub(crate) async fn call(&self, job: &Job) -> CallResult {
        let Action::SnsNotify { topic_arn, subject, message, .. } = &job.action else {
            return CallResult::Rejected { reason: format!("{} is not a notification", job.action.name()) };
        };
        let Some(first) = lock(&self.sent).track(&job.key) else {
            return CallResult::NotApplied {
                reason: format!("{SENT_MAX} notifications are already waiting for an answer"),
            };
        };
        let fifo = is_fifo(topic_arn).then(|| (shorten_id(job.service.as_str()), shorten_id(&job.key)));
        let result = self
            .sns
            .publish(Publication {
                topic_arn,
                subject: sanitize_subject(subject),
                message: format!("{message}\n{}\nIdempotency-Key: {}", loss(job), job.key),
                key: &job.key,
                fifo,
            })
            .await;
        lock(&self.sent).record(&job.key, first, &result);
        let mut healthy_topics = lock(&self.healthy_topics);
        healthy_topics.retain(|topic, at| topic != topic_arn && at.elapsed() < TOPIC_CHECK_TTL);
        if matches!(result, CallResult::Accepted { .. }) {
            healthy_topics.insert(topic_arn.clone(), Instant::now());
        }
        result
    }

    async fn check_topic(&self, job: &Job, topic_arn: &str) -> Result<(), ReadError> {
        let is_healthy = lock(&self.healthy_topics).get(topic_arn).is_some_and(|at| at.elapsed() < TOPIC_CHECK_TTL);
        if is_healthy && notification::is_for_aws_event(job) { Ok(()) } else { self.sns.check_topic(topic_arn).await }
    }

    /// A topic is published to in its own region, by that region's agents.
    fn placement_error(&self, topic_arn: &str) -> Option<String> {
        match topic_arn.split(':').nth(3) {
            Some(region) if region == self.region.as_str() => None,
            Some(region) => Some(format!("the topic is in {region:?}, and this agent publishes in {}", self.region)),
            None => Some(format!("{topic_arn} is not a topic ARN")),
        }
    }
}

impl SentLog {
    fn age(&self, key: &str) -> Option<Duration> {
        self.0.get(key).map(|first| first.at.elapsed())
    }

    /// Is this the first publication with this key? `None`: there is no room to remember it.
    fn track(&mut self, key: &str) -> Option<bool> {
        if self.0.contains_key(key) {
            return Some(false);
        }
        if self.0.len() >= SENT_MAX {
            self.0.retain(|_, first| !first.is_confirmed && first.at.elapsed() < SENT_RETENTION);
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
        return Err("the notification may have been published, and a standard topic would deliver it twice".to_owned());
    }
    repeat::check_dedup_window(job, sent_ago, now).map_err(|reason| {
        format!("the notification may have been published, {reason}, and SNS drops a repeat for 300 s only")
    })
}

/// The known data loss, as lines of the message.
fn loss(job: &Job) -> String {
    let loss_entry = job.evidence.iter().find(|(name, _)| name.as_str() == NOTIFICATION_LOSS);
    loss_entry.map(|(_, text)| format!("\n{text}\n")).unwrap_or_default()
}

fn is_fifo(topic_arn: &str) -> bool {
    topic_arn.ends_with(".fifo")
}

/// An id that is too long keeps its beginning and ends in a hash of the whole.
fn shorten_id(id: &str) -> String {
    if id.len() <= ID_MAX {
        return id.to_owned();
    }
    let prefix: String = id.chars().filter(char::is_ascii).take(ID_MAX - 33).collect();
    format!("{prefix}-{}", hex::encode(Sha256::digest(id.as_bytes()).split_at(16).0))
}

fn sanitize_subject(subject: &str) -> String {
    let sanitize = |c: char| if c.is_ascii_graphic() || c == ' ' { c } else { '?' };
    subject.trim_start().chars().map(sanitize).take(SUBJECT_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp::from_millis(1_700_000_000_000);

    fn notification() -> Job {
        let action = Action::SnsNotify {
            topic_arn: "arn:aws:sns:us-west-2:1:oncall.fifo".to_owned(),
            subject: String::new(),
            message: String::new(),
            possible_repeat: false,
        };
        crate::test_jobs::job("notify", action)
    }

    #[test]
    fn an_unknown_notification_is_repeated_on_a_fifo_topic_alone_and_only_soon() {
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
            let job = Job { maybe_sent_since: since, mesh_time, ..notification() };
            assert_eq!(may_publish(fifo, &job, None, NOW).ok(), expected, "{fifo} {since:?} {mesh_time:?}");
        }
        let job = notification();
        assert!(may_publish(false, &job, Some(Duration::from_secs(1)), NOW).is_err());
        assert_eq!(may_publish(true, &job, Some(Duration::from_secs(1)), NOW).ok(), Some(true));
    }

    #[test]
    fn confirmed_notifications_make_room_for_new_ones_and_those_with_unknown_outcome_do_not() {
        let mut sent = SentLog::default();
        sent.track("doubtful");
        sent.record("doubtful", true, &CallResult::Unknown { reason: String::new() });
        for key in (0..3 * SENT_MAX).map(|nth| nth.to_string()) {
            assert_eq!(sent.track(&key), Some(true), "{key}");
            sent.record(&key, true, &CallResult::Accepted { reference: String::new() });
        }
        assert_eq!(sent.track("doubtful"), Some(false));
    }

    #[test]
    fn ids_and_subjects_fit_what_sns_accepts() {
        assert_eq!(shorten_id("shop-g1/notify"), "shop-g1/notify");
        let (one, two) = (shorten_id(&format!("{}a", "x".repeat(150))), shorten_id(&format!("{}b", "x".repeat(150))));
        assert_ne!(one, two);
        assert!(one.len() <= ID_MAX && two.len() <= ID_MAX);
        assert_eq!(sanitize_subject("failover\nof maïp"), "failover?of ma?p");
        assert_eq!(sanitize_subject(&"x".repeat(200)).len(), SUBJECT_MAX);
    }
}
