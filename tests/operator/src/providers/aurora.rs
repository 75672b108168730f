//! Aurora Global Database. One call exchanges the roles of two clusters, so the fence also promotes.

use mesh_core::kinds::StepParams;
use mesh_core::kinds::aurora::{Aurora, AuroraStep};
use mesh_core::model::step_output::StepOutput;
use mesh_core::plan::job::{Job, ResourceObservation};

use super::{blocked, done_if, pending, satisfied_with, unreadable};
use crate::setup::region_of;
use crate::world::{Membership, World};

pub fn observe(world: &World, job: &Job, step: &StepParams<Aurora, AuroraStep>, accepted: bool) -> ResourceObservation {
    if !world.is_up(region_of(&job.region)) {
        return unreadable();
    }
    let (from, to, writer) = (region_of(&step.from), region_of(&step.to), world.global_writer());
    let cluster = |region: usize| &world.regions[region].database;
    let is_member = |region: usize| cluster(region).exists && cluster(region).membership != Membership::Detached;
    let has_third_writer = writer != Some(from) && writer != Some(to);
    let has_switched = job.evidence.keys().any(|step| step.as_str().starts_with("aurora-switchover"));
    match step.step {
        AuroraStep::Switchover | AuroraStep::SwitchBack if !is_member(from) => blocked("the source is not a member"),
        AuroraStep::SwitchBack => done_if(writer == Some(from)),
        AuroraStep::Switchover if writer != Some(from) && (accepted || world.is_streaming(from)) => done_if(true),
        AuroraStep::Switchover if writer != Some(from) => pending("the source is not a replica yet"),
        AuroraStep::AwaitWriter if has_third_writer => blocked("another cluster is the writer"),
        AuroraStep::AwaitWriter if writer == Some(to) => done_if(true),
        AuroraStep::AwaitWriter => pending("the source is still the writer"),
        AuroraStep::AwaitLag if cluster(to).caught_up_at < world.now => pending("the replica is behind"),
        AuroraStep::AwaitLag => done_if(true),
        _ if !is_member(to) => blocked("the target is not a member"),
        AuroraStep::Switchover => done_if(false),
        AuroraStep::Check | AuroraStep::Promote if cluster(to).stopped => pending("the cluster is stopped"),
        AuroraStep::Check if has_third_writer => blocked("another cluster is the writer"),
        AuroraStep::Check => {
            let is_broken = writer != Some(to) && !world.is_streaming(to);
            satisfied_with(&StepOutput {
                replication_broken: is_broken.then(|| "pending-resync".to_owned()),
                ..StepOutput::default()
            })
        }
        AuroraStep::Promote if writer != Some(to) && has_switched => blocked("another cluster is the writer"),
        AuroraStep::Promote => done_if(writer == Some(to)),
        AuroraStep::AwaitReplica if writer == Some(to) => blocked("the cluster is the writer"),
        AuroraStep::AwaitReplica if world.is_streaming(to) => done_if(true),
        AuroraStep::AwaitReplica => pending("the cluster is not a replica yet"),
    }
}

pub fn call(world: &mut World, step: &StepParams<Aurora, AuroraStep>) -> Result<(), &'static str> {
    match step.step {
        AuroraStep::Switchover => world.switch_global_cluster(region_of(&step.to)),
        AuroraStep::SwitchBack => world.switch_global_cluster(region_of(&step.from)),
        AuroraStep::Promote => world.fail_global_cluster_over(region_of(&step.to)),
        other => panic!("the model has no call for {other:?}"),
    }
}
