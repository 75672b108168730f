//! Notifies people when the mesh's certificate authority expires soon, and when programs have not renewed their
//! certificates, once for each condition. Further overdue programs join the open alert without a new notification.

use std::collections::BTreeMap;
use std::time::Duration;

use super::replicas::{changed, notifying_services, services_with_open_alert};
use super::{ApplyResult, conflict};
use crate::alerts::AlertKind;
use crate::alerts::notification::{self, Alert};
use crate::model::time::Timestamp;
use crate::state::{ClusterState, Command};

/// How early people are warned: enough time to find the person who keeps the root key.
const EXPIRY_WARNING_PERIOD: Duration = Duration::from_secs(30 * 24 * 3600);

/// The subject of an alert about components. An alert about the CA has an empty subject.
const NOT_RENEWED: &str = "not renewed";
/// The most programs that a notification names.
const LISTED_MAX: usize = 5;

/// The command that the leader proposes for the expiry of its issuing CA (zero if unknown). `overdue` has the
/// components that should have renewed their certificates by now, like `agent use1-a`, with each one's expiry.
pub fn certificate_due(
    cluster: &ClusterState,
    authority: Timestamp,
    overdue: &BTreeMap<String, Timestamp>,
    now: Timestamp,
) -> Option<Command> {
    let mut soonest: Vec<_> = overdue.iter().map(|(component, until)| (*until, component)).collect();
    soonest.sort();
    let mut components: Vec<String> =
        soonest.iter().take(LISTED_MAX).map(|(_, component)| (*component).clone()).collect();
    if overdue.len() > LISTED_MAX {
        components.push(format!("{} more", overdue.len().saturating_sub(LISTED_MAX)));
    }
    let ca_expiry =
        (authority > Timestamp::default() && authority.since(now) < EXPIRY_WARNING_PERIOD).then_some(authority);
    let until = soonest.first().map(|(until, _)| *until).or(ca_expiry);
    let due = match until {
        Some(_) => {
            !is_recorded(cluster, &components) && !notifying_services(cluster, AlertKind::Certificate).is_empty()
        }
        None => !services_with_open_alert(cluster, AlertKind::Certificate).is_empty(),
    };
    due.then_some(Command::RecordCertificateExpiry { until, components })
}

impl ClusterState {
    pub(super) fn record_certificate_expiry(&mut self, until: Option<Timestamp>, components: &[String]) -> ApplyResult {
        let (now, alerting_services) = (self.now, services_with_open_alert(self, AlertKind::Certificate));
        let Some(until) = until else {
            if alerting_services.is_empty() {
                return Err(conflict("there is no open alert about an expiring certificate"));
            }
            for id in &alerting_services {
                let service = self.services.get_mut(id);
                if let Some(alert) = service.and_then(|service| service.alerts.get_mut(&AlertKind::Certificate)) {
                    alert.resolved_at = Some(now);
                }
            }
            return changed(alerting_services, "no certificate is about to expire any more".to_owned());
        };
        if is_recorded(self, components) {
            return Err(conflict("people were notified of the certificate already"));
        }
        let text = text(&self.mesh, until, components);
        let notifying_services = notifying_services(self, AlertKind::Certificate);
        for (id, steps) in &notifying_services {
            let Some(service) = self.services.get_mut(id) else { continue };
            let (to, manifest) = (service.active.clone(), &service.manifest);
            let mut alert = Alert::new(AlertKind::Certificate, now, subject(components), &to, &text, manifest);
            alert.deliveries.retain(|step, _| steps.contains(step));
            notification::raise(service, AlertKind::Certificate, alert);
        }
        changed(notifying_services.into_keys().collect(), text)
    }
}

fn is_recorded(cluster: &ClusterState, components: &[String]) -> bool {
    let mut alerts = cluster.services.values().filter_map(|service| service.alerts.get(&AlertKind::Certificate));
    alerts.any(|alert| alert.resolved_at.is_none() && alert.has_subject(subject(components)))
}

fn subject(components: &[String]) -> &'static str {
    if components.is_empty() { "" } else { NOT_RENEWED }
}

fn text(mesh: &str, until: Timestamp, components: &[String]) -> String {
    match components.is_empty() {
        true => format!(
            "The CA of mesh {mesh} expires at {until}. One day later the components of the mesh can no longer \
             connect to each other, and no failover is possible."
        ),
        false => format!(
            "These components of mesh {mesh} have not renewed their certificates: {}. The first certificate \
             expires at {until}. After that the component cannot connect to the others, which can prevent a \
             failover. Its log shows why the renewal failed.",
            components.join(", ")
        ),
    }
}
