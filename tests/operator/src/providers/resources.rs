//! ElastiCache, ECS, EKS, Auto Scaling, Lambda and API Gateway.

use mesh_core::kinds::api_gateway::StageStep;
use mesh_core::kinds::{ResourceStep, elasticache};
use mesh_core::model::ids::{Generation, StepId};
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_core::plan::{Direction, StepRole};
use serde_json::{Value, json};

use super::{blocked, done_if, pending};
use crate::setup::{ORDERS, region_of};
use crate::world::{Resource, World};

pub fn observe(world: &World, job: &Job, step: &ResourceStep) -> ResourceObservation {
    let (resource, region, _) = target(job, step);
    if world.applications[ORDERS].destroyed[region] {
        return blocked("it does not exist");
    }
    let state = world.resource(resource, region);
    if job.action.mutates() && state.generation > Some(job.token.generation) {
        return ResourceObservation::Superseded { current: "a newer generation".to_owned() };
    }
    let has_old_note = job.action.mutates()
        && resource == Resource::Stage
        && state.generation.is_some()
        && state.generation != token(job, step);
    let is_changing = job.action.mutates() && state.transition.is_some();
    if is_changing && matches!(resource, Resource::Cache | Resource::Nodes | Resource::EventSource) {
        return pending("it is being modified");
    }
    let is_partial = job.action.mutates() && state.is_partial;
    match desired_size(world, job, step) {
        None => blocked("someone has changed its size, or the former size is not known"),
        Some(size) if size != state.size || has_old_note || is_partial => done_if(false),
        // A stage reads back its new limits before they apply.
        Some(_) if is_changing && resource.is_capacity() && job.direction == Direction::Forward => {
            pending("not all of it runs yet")
        }
        Some(size) => {
            let needed = match step {
                ResourceStep::AutoScaling(params) if world.reaches(region, region_of(&params.from)) => {
                    world.resource(resource, region_of(&params.from)).size.max(size).max(1)
                }
                _ => 1,
            };
            ResourceObservation::Satisfied { read_back: json!({ "desired": size, "needed": needed }).to_string() }
        }
    }
}

pub fn call(world: &mut World, job: &Job, step: &ResourceStep) -> CallResult {
    let (resource, region, _) = target(job, step);
    if std::mem::take(&mut world.regions[region].resources[resource as usize].rejects_part) {
        world.open_in_part(resource, region, false);
        return CallResult::Unknown { reason: "not every mapping was changed".to_owned() };
    }
    let size = desired_size(world, job, step).expect("it was observed as ready");
    world.resize(resource, region, size, false);
    world.regions[region].resources[resource as usize].generation = token(job, step);
    CallResult::Accepted { reference: String::new() }
}

/// The resource, its region, and the check that recorded its former size.
fn target<'s>(job: &Job, step: &'s ResourceStep) -> (Resource, usize, Option<&'s StepId>) {
    let local = region_of(&job.region);
    match step {
        ResourceStep::Elasticache(params) => {
            let primary = if params.step == elasticache::ElasticacheStep::Rollback { &params.from } else { &params.to };
            (Resource::Cache, region_of(primary), None)
        }
        ResourceStep::Ecs(params) => (Resource::Tasks, local, params.baseline_step.as_ref()),
        ResourceStep::Eks(params) => {
            let resource = if job.action.name().starts_with("eks-") { Resource::Nodes } else { Resource::Pods };
            (resource, local, params.baseline_step.as_ref())
        }
        ResourceStep::AutoScaling(params) => (Resource::Instances, local, params.baseline_step.as_ref()),
        ResourceStep::LambdaEventSource(_) => (Resource::EventSource, local, None),
        ResourceStep::ApiGateway(_) => (Resource::Stage, local, None),
        _ => panic!("the model has no provider for {}", job.action.name()),
    }
}

/// The generation that the call leaves on the resource.
fn token(job: &Job, step: &ResourceStep) -> Option<Generation> {
    let closes_stage = matches!(step, ResourceStep::ApiGateway(StageStep::Fence { .. }));
    (closes_stage || target(job, step).0 == Resource::Pods).then_some(job.token.generation)
}

/// `None`: an undo finds a size that its run is not known to have set.
fn desired_size(world: &World, job: &Job, step: &ResourceStep) -> Option<u32> {
    let (resource, region, check) = target(job, step);
    let size = world.resource(resource, region).size;
    let needed = recorded(job, check, "needed").unwrap_or(1);
    match job.action.role() {
        StepRole::Preflight => Some(size),
        StepRole::StopRequests if resource != Resource::Cache => Some(0),
        StepRole::Capacity if job.direction == Direction::Undo => {
            let before = recorded(job, check, "desired")?;
            // Only these two providers know what a scaling has set if its end was not observed.
            let aim = matches!(resource, Resource::Pods | Resource::Instances).then_some(needed.max(before));
            let left = recorded(job, Some(&job.step), "desired").or(aim);
            if size == before || left == Some(size) {
                return Some(before);
            }
            let was_not_scaled = left == Some(before) && resource != Resource::Instances;
            (was_not_scaled || job.retried_by_person).then_some(size)
        }
        _ => Some(size.max(needed)),
    }
}

fn recorded(job: &Job, step: Option<&StepId>, key: &str) -> Option<u32> {
    let read_back: Value = serde_json::from_str(job.evidence.get(step?)?).ok()?;
    u32::try_from(read_back.get(key)?.as_u64()?).ok()
}
