//! MSK clusters and DynamoDB global tables. Their steps make no call.

use std::time::Duration;

use mesh_core::kinds::StepParams;
use mesh_core::kinds::dynamodb::{DynamodbGlobalTable, DynamodbStep};
use mesh_core::model::ids::RegionId;
use mesh_core::plan::job::ResourceObservation;

use super::{blocked, done_if, pending};
use crate::setup::region_of;
use crate::world::{Resource, World};

pub fn observe_global_table(
    world: &World,
    step: &StepParams<DynamodbGlobalTable, DynamodbStep>,
) -> ResourceObservation {
    let (from, to) = (region_of(&step.from), region_of(&step.to));
    let is_behind = Duration::from_millis(world.global_table_lag(to)) > step.lag_max;
    match step.step {
        DynamodbStep::Check => match observe_status(world, Resource::GlobalTable, &step.to) {
            ResourceObservation::Satisfied { .. } => observe_status(world, Resource::GlobalTable, &step.from),
            other => other,
        },
        // Only the region that sends publishes the lag.
        DynamodbStep::AwaitLag if is_behind && world.reaches(to, from) => pending("the replica is behind"),
        DynamodbStep::AwaitLag => done_if(true),
    }
}

pub fn observe_status(world: &World, resource: Resource, region: &RegionId) -> ResourceObservation {
    match world.resource(resource, region_of(region)) {
        state if state.serves() => done_if(true),
        state if state.size > 0 => pending("it is being created"),
        _ => blocked("it has failed, or does not exist"),
    }
}
