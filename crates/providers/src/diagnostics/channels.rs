//! Checks that this agent has the secrets of the notifications' webhooks and mail servers, and reaches them. Nothing is sent.

use mesh_core::diagnostics::{DiagnoseParams, Diagnostic};
use mesh_core::manifest::{Notification, Receiver};

use super::{DiagnosticContext, not_probed};
use crate::dns::Resolver;
use crate::probe::Dialer;
use crate::receivers::{ReceiverError, Receivers};

pub(super) async fn diagnose(context: &DiagnosticContext<'_>, request: &DiagnoseParams) -> Vec<Diagnostic> {
    let config = context.config;
    let dialer = Dialer::new(config, Resolver::new(config.nameservers.clone()));
    let receivers = Receivers::new(dialer, config.aws.call_timeout);
    let notifications = request.manifest.notifications.iter();
    let notifications =
        notifications.filter_map(|notification| notification.receiver().map(|receiver| (notification, receiver)));
    // A draft may name any mail server, and any file of credentials to send there.
    if !request.probe {
        return notifications.map(|(notification, _)| not_probed(subject(context, notification))).collect();
    }
    futures::future::join_all(
        notifications.map(|(notification, receiver)| check_receiver(context, &receivers, notification, receiver)),
    )
    .await
}

fn subject(context: &DiagnosticContext<'_>, notification: &Notification) -> String {
    format!("{} notification {}", context.region, notification.label())
}

async fn check_receiver(
    context: &DiagnosticContext<'_>,
    receivers: &Receivers,
    notification: &Notification,
    receiver: &Receiver,
) -> Diagnostic {
    let subject = subject(context, notification);
    match receivers.check(receiver).await {
        Ok(text) => Diagnostic::ok(&subject, text),
        Err(ReceiverError::Secret(reason)) => {
            let hint = format!(
                "put the file {} into `credentials_dir` of {} and of every other agent",
                receiver.secret(),
                context.agent
            );
            Diagnostic::problem(&subject, reason, hint)
        }
        Err(ReceiverError::Unreachable(reason)) => {
            let hint =
                "make the receiver reachable from the agents; another region's agents send the notification meanwhile";
            Diagnostic::warning(&subject, reason, hint)
        }
    }
}
