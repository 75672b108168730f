//! Checks that the SNS topics of the notifications exist, and that they reach somebody.

use mesh_core::diagnostics::{DiagnoseParams, Diagnostic};
use mesh_core::manifest::Notification;

use super::{DiagnosticContext, read_failure, with_timeout};
use crate::aws::lists;

pub(super) async fn diagnose(context: &DiagnosticContext<'_>, request: &DiagnoseParams) -> Vec<Diagnostic> {
    let mut findings = Vec::new();
    for notification in &request.manifest.notifications {
        let Some(arn) = notification.topics().and_then(|topics| topics.get(context.region)) else { continue };
        let subject = format!("{} sns {}", context.region, arn.rsplit(':').next().unwrap_or(arn));
        match with_timeout(&subject, lists::sns::subscribers(&context.aws, arn)).await {
            Ok(Ok(subscribers)) => {
                findings.push(check_topic_type(&subject, arn));
                findings.extend(check_fifo_only(&subject, &request.manifest.notifications));
                findings.extend(check_subscribers(&subject, arn, subscribers));
            }
            Ok(Err(error)) => findings.push(read_failure(&subject, error)),
            Err(finding) => findings.push(finding),
        }
    }
    findings
}

fn check_topic_type(subject: &str, arn: &str) -> Diagnostic {
    if arn.ends_with(".fifo") {
        return Diagnostic::ok(subject, "exists, and accepts each notification once");
    }
    Diagnostic::warning(
        subject,
        "is a standard topic: a notification whose reply is lost cannot be looked up, and its step is blocked",
        "use a FIFO topic (a name that ends in .fifo) for programs. It reaches SQS queues alone, so add an `email` or a \
         `webhook` under `notifications` for people",
    )
}

/// Warns if the only receivers are FIFO topics, which do not reach people directly.
fn check_fifo_only(subject: &str, notifications: &[Notification]) -> Option<Diagnostic> {
    let is_fifo = |notification: &Notification| {
        notification.topics().is_some_and(|topics| topics.values().all(|arn| arn.ends_with(".fifo")))
    };
    notifications.iter().all(is_fifo).then(|| {
        Diagnostic::warning(
            subject,
            "is a FIFO topic, which cannot reach e-mail, SMS or HTTPS, and the service has no other kind of \
             receiver",
            "add an `email` or a `webhook` under `notifications`, unless a program of yours forwards the topic's queue to people",
        )
    })
}

/// Warns about a topic without subscribers: a notification to it succeeds, but nobody is notified.
fn check_subscribers(subject: &str, arn: &str, subscribers: Option<u32>) -> Option<Diagnostic> {
    if subscribers != Some(0) {
        return None;
    }
    let hint = match arn.ends_with(".fifo") {
        true => format!(
            "aws sns subscribe --topic-arn {arn} --protocol sqs --notification-endpoint QUEUE-ARN (a FIFO topic takes no \
             e-mail, SMS or HTTPS)"
        ),
        false => format!(
            "aws sns subscribe --topic-arn {arn} --protocol email --notification-endpoint ADDRESS, and confirm it"
        ),
    };
    Some(Diagnostic::warning(subject, "has no confirmed subscription: nobody would be notified of a failover", hint))
}

#[cfg(test)]
mod tests {
    use mesh_core::diagnostics::DiagnosticLevel;
    use mesh_core::manifest::{Channel, Payload, Receiver, Severity};

    use super::*;

    #[test]
    fn a_topic_without_subscribers_is_a_warning() {
        assert!(
            check_subscribers("x", "arn:aws:sns:us-east-1:1:a.fifo", Some(0))
                .is_some_and(|finding| finding.remediation.contains("sqs"))
        );
        assert_eq!(check_subscribers("x", "arn:aws:sns:us-east-1:1:a.fifo", Some(1)), None);
        assert_eq!(check_subscribers("x", "arn:aws:sns:us-east-1:1:a.fifo", None), None, "not told is not none");
    }

    #[test]
    fn fifo_topics_are_a_warning_unless_another_channel_reaches_people() {
        let notification =
            |channel| Notification { name: "a".to_owned(), severity: Severity::Info, repeat: None, channel };
        let topic =
            |arn: &str| notification(Channel::Sns([("us-east-1".parse().expect("a region"), arn.to_owned())].into()));
        let chat =
            notification(Channel::Receiver(Receiver::Webhook { payload: Payload::Slack, secret: "chat".to_owned() }));
        let fifo = topic("arn:aws:sns:us-east-1:1:a.fifo");
        assert!(
            check_fifo_only("x", &[fifo.clone(), fifo.clone()])
                .is_some_and(|finding| finding.level == DiagnosticLevel::Warning)
        );
        assert_eq!(check_fifo_only("x", &[fifo.clone(), chat]), None);
        assert_eq!(check_fifo_only("x", &[fifo, topic("arn:aws:sns:us-east-1:1:a")]), None);
    }

    #[test]
    fn a_standard_topic_is_a_warning() {
        assert_eq!(check_topic_type("x", "arn:aws:sns:us-east-1:1:a.fifo").level, DiagnosticLevel::Ok);
        assert_eq!(check_topic_type("x", "arn:aws:sns:us-east-1:1:a").level, DiagnosticLevel::Warning);
    }
}
