//! The health of a service, for checks of kind `aws-status`.

use mesh_providers::probe_error::ProbeError;

use super::client::Service;

/// A rolling deployment may stop half of the tasks; the probe fails if fewer than half run. A standby may have a
/// desired count of zero.
pub(super) fn evaluate(service: &Service) -> Result<(), ProbeError> {
    if service.status != "ACTIVE" {
        return Err(ProbeError::Target(format!("the service is {}", service.status)));
    }
    if service.running.saturating_mul(2) < service.desired {
        let event = service.newest_event.as_deref().unwrap_or("no reason reported");
        let Service { running, desired, .. } = service;
        return Err(ProbeError::Target(format!("{running} of {desired} tasks run; {event}")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_of_the_tasks_are_enough_and_a_standby_may_want_none() {
        let service = |running, desired| Service {
            status: "ACTIVE".to_owned(),
            desired,
            running,
            pending: 0,
            daemon: false,
            deployments: Vec::new(),
            newest_event: Some("unable to place a task".to_owned()),
            task_definition: String::new(),
        };
        for (running, desired, passes) in [(4, 4, true), (2, 4, true), (1, 4, false), (0, 1, false), (0, 0, true)] {
            assert_eq!(evaluate(&service(running, desired)).is_ok(), passes, "{running} of {desired}");
        }
        let inactive = Service { status: "DRAINING".to_owned(), ..service(4, 4) };
        assert!(evaluate(&inactive).is_err());
    }
}
