//! The commands that help if clients fail, or if a rollback is blocked.

use super::Remediation;
use crate::state::Service;
use crate::state::alert::Alert;

pub(super) fn remediations(service: &Service, alert: &Alert) -> Vec<Remediation> {
    let (id, active, to) = (&service.manifest.service, &service.active, &alert.to);
    let mut remediations = vec![Remediation::new("See the result of each check", format!("meshctl why {id}"))];
    if let Some(run) = &service.current_run {
        remediations.push(Remediation::new("Follow the run in progress", format!("meshctl run watch {run}")));
    } else if alert.subjects().any(|region| region == active.as_str()) {
        let failover = Remediation::new(format!("Move it to {to}"), format!("meshctl failover {id} --to {to}"));
        remediations.extend((to != active && service.enabled).then_some(failover));
    } else if let Some((rollout, _)) = service.active_rollout() {
        let abort = rollout.rollback_command(&format!("{} fails", alert.subject));
        remediations.insert(0, Remediation::new("Roll the traffic back", abort));
    } else if !service.shares.is_empty() && service.enabled {
        remediations.insert(
            0,
            Remediation::new(
                format!("Send all clients to {active}"),
                format!("meshctl traffic shift {id} {active}=100"),
            ),
        );
    }
    remediations
}

pub(super) fn blocked_rollback_remediations(service: &Service) -> Vec<Remediation> {
    let id = &service.manifest.service;
    let mut remediations =
        vec![Remediation::new("See its checks and its traffic", format!("meshctl status {id} --rollout"))];
    if let Some((rollout, _)) =
        service.active_rollout().filter(|(rollout, _)| rollout.paused.is_some() || rollout.blocked)
    {
        let run = &rollout.run;
        let command = if rollout.paused.is_some() {
            format!("meshctl run resume {run}")
        } else {
            format!("meshctl run retry {run}")
        };
        remediations.push(Remediation::new("Continue the rollback", command));
    }
    remediations.extend(
        service.current_run.iter().map(|run| Remediation::new("See the run", format!("meshctl run show {run}"))),
    );
    remediations
}
