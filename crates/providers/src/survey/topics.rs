//! Checks that the SNS topics of the notices exist, and that they reach somebody.

use mesh_core::diagnostics::{Examination, Finding};
use mesh_core::manifest::Notice;

use super::{Scene, bounded, failed};
use crate::aws::lists;

pub(super) async fn look(scene: &Scene<'_>, examination: &Examination) -> Vec<Finding> {
    let mut findings = Vec::new();
    for notice in &examination.manifest.notices {
        let Some(arn) = notice.topics().and_then(|topics| topics.get(scene.region)) else { continue };
        let subject = format!("{} sns {}", scene.region, arn.rsplit(':').next().unwrap_or(arn));
        match bounded(&subject, lists::sns::subscribers(&scene.aws, arn)).await {
            Ok(Ok(subscribers)) => {
                findings.push(of_kind(&subject, arn));
                findings.extend(only_queues(&subject, &examination.manifest.notices));
                findings.extend(heard(&subject, arn, subscribers));
            }
            Ok(Err(error)) => findings.push(failed(&subject, error)),
            Err(finding) => findings.push(finding),
        }
    }
    findings
}

fn of_kind(subject: &str, arn: &str) -> Finding {
    if arn.ends_with(".fifo") {
        return Finding::ok(subject, "exists, and accepts each notice once");
    }
    Finding::warning(
        subject,
        "is a standard topic: a notice whose reply is lost cannot be looked up, and its step is held",
        "use a FIFO topic (a name that ends in .fifo) for programs. It reaches SQS queues alone, so add an `email` or a \
         `webhook` under `notices` for people",
    )
}

/// Warns if the only channels are FIFO topics, which do not reach people directly.
fn only_queues(subject: &str, notices: &[Notice]) -> Option<Finding> {
    let is_fifo =
        |notice: &Notice| notice.topics().is_some_and(|topics| topics.values().all(|arn| arn.ends_with(".fifo")));
    notices.iter().all(is_fifo).then(|| {
        Finding::warning(
            subject,
            "is a FIFO topic, which cannot reach e-mail, SMS or HTTPS, and the service has no other kind of channel",
            "add an `email` or a `webhook` under `notices`, unless a program of yours forwards the topic's queue to people",
        )
    })
}

/// Warns about a topic without subscribers: a notice to it succeeds, but nobody is notified.
fn heard(subject: &str, arn: &str, subscribers: Option<u32>) -> Option<Finding> {
    if subscribers != Some(0) {
        return None;
    }
    let remedy = match arn.ends_with(".fifo") {
        true => format!(
            "aws sns subscribe --topic-arn {arn} --protocol sqs --notification-endpoint QUEUE-ARN (a FIFO topic takes no \
             e-mail, SMS or HTTPS)"
        ),
        false => format!(
            "aws sns subscribe --topic-arn {arn} --protocol email --notification-endpoint ADDRESS, and confirm it"
        ),
    };
    Some(Finding::warning(subject, "has no confirmed subscription: nobody would hear of a failover", remedy))
}

#[cfg(test)]
mod tests {
    use mesh_core::diagnostics::Level;
    use mesh_core::manifest::{Channel, Outlet, Payload, Severity};

    use super::*;

    #[test]
    fn a_topic_that_nobody_hears_is_a_warning() {
        assert!(heard("x", "arn:aws:sns:us-east-1:1:a.fifo", Some(0)).is_some_and(|found| found.mend.contains("sqs")));
        assert_eq!(heard("x", "arn:aws:sns:us-east-1:1:a.fifo", Some(1)), None);
        assert_eq!(heard("x", "arn:aws:sns:us-east-1:1:a.fifo", None), None, "not told is not none");
    }

    #[test]
    fn fifo_topics_are_a_warning_unless_another_channel_reaches_people() {
        let notice = |channel| Notice { name: "a".to_owned(), severity: Severity::Info, repeat: None, channel };
        let topic = |arn: &str| notice(Channel::Sns([("us-east-1".parse().expect("a region"), arn.to_owned())].into()));
        let chat = notice(Channel::Outlet(Outlet::Webhook { payload: Payload::Slack, secret: "chat".to_owned() }));
        let fifo = topic("arn:aws:sns:us-east-1:1:a.fifo");
        assert!(only_queues("x", &[fifo.clone(), fifo.clone()]).is_some_and(|found| found.level == Level::Warning));
        assert_eq!(only_queues("x", &[fifo.clone(), chat]), None);
        assert_eq!(only_queues("x", &[fifo, topic("arn:aws:sns:us-east-1:1:a")]), None);
    }

    #[test]
    fn a_standard_topic_is_a_warning() {
        assert_eq!(of_kind("x", "arn:aws:sns:us-east-1:1:a.fifo").level, Level::Ok);
        assert_eq!(of_kind("x", "arn:aws:sns:us-east-1:1:a").level, Level::Warning);
    }
}
