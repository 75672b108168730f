//! Rules of the ECS actions, as tables over plain values.

use mesh_core::kinds::ecs::{Ecs, EcsService, EcsStep};
use mesh_core::kinds::{ResourceStep, StepParams};
use mesh_core::model::ids::StepId;
use mesh_core::plan::Action;
use mesh_core::plan::job::{Job, ResourceObservation};
use mesh_providers::aws::error::ReadError;

use super::client::{Service, ServiceDeployment};
use crate::tests::test_jobs;

fn service(desired: u32, running: u32, pending: u32, rollout: &str) -> Service {
    Service {
        status: "ACTIVE".to_owned(),
        desired,
        running,
        pending,
        daemon: false,
        deployments: vec![deployment("PRIMARY", rollout)],
        newest_event: None,
        task_definition: String::new(),
    }
}

fn deployment(status: &str, rollout: &str) -> ServiceDeployment {
    ServiceDeployment {
        status: status.to_owned(),
        rollout: (!rollout.is_empty()).then(|| rollout.to_owned()),
        rollout_reason: Some("the circuit breaker".to_owned()),
        failed_tasks: 0,
    }
}

fn job(id: &str, step: EcsStep, tasks: u32) -> Job {
    let service = EcsService { cluster: "dr".to_owned(), service: "web".to_owned(), tasks };
    let params = test_jobs::params(Ecs { services: [(test_jobs::local_region(), service)].into() }, step);
    let resource_step = ResourceStep::Ecs(StepParams { baseline_step: StepId::new("ecs-check-web").ok(), ..params });
    test_jobs::job(id, Action::Resource(resource_step))
}

fn decide(job: &Job, current: &Service, accepted: bool) -> ResourceObservation {
    let Action::Resource(ResourceStep::Ecs(params)) = &job.action else { panic!("no step of ECS") };
    super::decide(job, params, params.resource.services[&params.to].tasks, current, accepted)
}

fn scale(tasks: u32) -> Job {
    job("ecs-scale-web", EcsStep::Scale, tasks)
}

fn check() -> Job {
    job("ecs-check-web", EcsStep::Check, 6)
}

fn restore(before: u32, scaled: Option<u32>) -> Job {
    let baseline_step = StepId::new("ecs-check-web").expect("a name");
    let mut job = job("ecs-scale-web", EcsStep::Restore, 6);
    let read_back = |desired: u32| format!(r#"{{"desired":{desired},"running":0,"status":"ACTIVE"}}"#);
    job.evidence.insert(baseline_step, read_back(before));
    if let Some(scaled) = scaled {
        job.evidence.insert(job.step.clone(), read_back(scaled));
    }
    job
}

#[test]
fn a_service_is_scaled_when_it_is_steady_with_at_least_the_plans_tasks() {
    let two = Service {
        deployments: vec![deployment("PRIMARY", "COMPLETED"), deployment("ACTIVE", "COMPLETED")],
        ..service(6, 6, 0, "")
    };
    for (current, expected) in [
        (service(1, 1, 0, "COMPLETED"), "ready"),
        (service(6, 6, 0, "COMPLETED"), "satisfied"),
        (service(9, 9, 0, "COMPLETED"), "satisfied"),
        // With an external deployment controller, ECS reports no rollout state.
        (service(6, 6, 0, ""), "satisfied"),
        (service(6, 4, 2, "COMPLETED"), "pending"),
        (service(6, 6, 0, "IN_PROGRESS"), "pending"),
        (service(6, 7, 0, "COMPLETED"), "pending"),
        (two, "pending"),
        (service(6, 2, 0, "FAILED"), "blocked"),
        (Service { status: "DRAINING".to_owned(), ..service(0, 0, 0, "") }, "blocked"),
        (Service { daemon: true, ..service(6, 6, 0, "COMPLETED") }, "blocked"),
    ] {
        assert_eq!(test_jobs::kind(&decide(&scale(6), &current, false)), expected, "{current:?}");
    }
}

#[test]
fn an_accepted_count_that_is_not_readable_yet_is_waited_for() {
    assert_eq!(test_jobs::kind(&decide(&scale(6), &service(1, 1, 0, "COMPLETED"), true)), "pending");
}

#[test]
fn a_pending_step_quotes_the_newest_service_event() {
    let current = Service {
        newest_event: Some(
            "was unable to place a task because no container instance met all of its requirements".to_owned(),
        ),
        ..service(6, 2, 0, "IN_PROGRESS")
    };
    let ResourceObservation::Pending { note } = decide(&scale(6), &current, true) else {
        panic!("not yet");
    };
    assert!(note.contains("2 of 6 tasks run") && note.contains("unable to place a task"), "{note}");
}

#[test]
fn the_preflight_check_records_the_count() {
    let ResourceObservation::Satisfied { read_back } = decide(&check(), &service(1, 0, 1, "IN_PROGRESS"), false) else {
        panic!("it is there");
    };
    assert_eq!(read_back, r#"{"desired":1,"running":0,"status":"ACTIVE"}"#);
}

#[test]
fn a_failed_deployment_is_found_before_anything_is_fenced() {
    let current = service(1, 0, 0, "FAILED");
    let observation = decide(&check(), &current, false);
    assert!(
        matches!(&observation, ResourceObservation::Blocked { reason } if reason.to_string().contains("the circuit breaker")),
        "{observation:?}"
    );
    assert_eq!(test_jobs::kind(&decide(&restore(0, Some(1)), &current, false)), "ready", "an undo needs no tasks");
}

#[test]
fn an_undo_reverts_the_runs_change_and_never_an_external_one() {
    for (now, scaled, expected) in [
        (1, Some(6), "satisfied"),
        (6, Some(6), "ready"),
        (7, Some(6), "blocked"),
        // The scaling changed nothing, and an autoscaler has added tasks since.
        (3, Some(1), "satisfied"),
        (6, None, "blocked"),
        (0, None, "blocked"),
    ] {
        let observation = decide(&restore(1, scaled), &service(now, now, 0, "COMPLETED"), false);
        assert_eq!(test_jobs::kind(&observation), expected, "{now} left {scaled:?}: {observation:?}");
    }
    let mut unknown = restore(1, None);
    unknown.evidence.clear();
    assert_eq!(test_jobs::kind(&decide(&unknown, &service(6, 6, 0, "COMPLETED"), false)), "blocked");
    let mut retried = restore(1, Some(6));
    retried.retried_by_person = true;
    assert_eq!(test_jobs::kind(&decide(&retried, &service(7, 7, 0, "COMPLETED"), false)), "satisfied");
}

#[test]
fn images_in_another_or_an_unknown_region_are_reported() {
    let warned = |images| super::preflight_output(&check(), &service(1, 1, 0, "COMPLETED"), images).to_string();
    let image = |region: &str| Ok(vec![format!("123456789012.dkr.ecr.{region}.amazonaws.com/web:1")]);
    assert!(warned(image("eu-south-1")).contains("come from the registry of eu-south-1"));
    assert!(!warned(image(check().region.as_str())).contains("warnings"));
    let denied = ReadError::denied("ecs:DescribeTaskDefinition", "AccessDenied");
    assert!(warned(Err(denied)).contains("allow ecs:DescribeTaskDefinition"));
}
