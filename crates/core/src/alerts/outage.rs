//! The commands that help if clients fail, or if a rollback is blocked.

use super::Remedy;
use crate::state::Service;
use crate::state::alert::Episode;

pub(super) fn remedies(service: &Service, alert: &Episode) -> Vec<Remedy> {
    let (id, active, to) = (&service.manifest.service, &service.active, &alert.to);
    let mut remedies = vec![Remedy::new("See the result of each check", format!("meshctl why {id}"))];
    if let Some(run) = &service.current_run {
        remedies.push(Remedy::new("Follow the run in progress", format!("meshctl run watch {run}")));
    } else if alert.subjects().any(|region| region == active.as_str()) {
        let failover = Remedy::new(format!("Move it to {to}"), format!("meshctl failover {id} --to {to}"));
        remedies.extend((to != active && service.armed).then_some(failover));
    } else if let Some((rollout, _)) = service.rolling() {
        let abort = rollout.rollback_command(&format!("{} fails", alert.subject));
        remedies.insert(0, Remedy::new("Roll the traffic back", abort));
    } else if !service.shares.is_empty() && service.armed {
        remedies.insert(
            0,
            Remedy::new(format!("Send all clients to {active}"), format!("meshctl traffic shift {id} {active}=100")),
        );
    }
    remedies
}

pub(super) fn of_blocked_rollback(service: &Service) -> Vec<Remedy> {
    let id = &service.manifest.service;
    let mut remedies = vec![Remedy::new("See its checks and its traffic", format!("meshctl status {id} --rollout"))];
    if let Some((rollout, _)) = service.rolling().filter(|(rollout, _)| rollout.paused.is_some() || rollout.held) {
        let run = &rollout.run;
        let command = if rollout.paused.is_some() {
            format!("meshctl run resume {run}")
        } else {
            format!("meshctl run retry {run}")
        };
        remedies.push(Remedy::new("Let the traffic go back", command));
    }
    remedies
        .extend(service.current_run.iter().map(|run| Remedy::new("See the run", format!("meshctl run show {run}"))));
    remedies
}
