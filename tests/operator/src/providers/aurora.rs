//! Aurora Global Database. One call exchanges the roles of two clusters, so the fence also promotes.

use mesh_core::kinds::StepParams;
use mesh_core::kinds::aurora::{Aurora, Step};
use mesh_core::model::step_output::Findings;
use mesh_core::plan::job::{Job, Observation};

use super::{blocked, done_if, found, pending, unreadable};
use crate::setup::region_of;
use crate::world::{Membership, World};

pub fn observe(world: &World, job: &Job, step: &StepParams<Aurora, Step>, accepted: bool) -> Observation {
    if !world.is_up(region_of(&job.region)) {
        return unreadable();
    }
    let (from, to, writer) = (region_of(&step.from), region_of(&step.to), world.global_writer());
    let cluster = |region: usize| &world.regions[region].database;
    let is_member = |region: usize| cluster(region).exists && cluster(region).membership != Membership::Detached;
    let has_third_writer = writer != Some(from) && writer != Some(to);
    let has_switched = job.evidence.keys().any(|step| step.as_str().starts_with("aurora-switchover"));
    match step.step {
        Step::HandOver | Step::HandBack if !is_member(from) => blocked("the source is not a member"),
        Step::HandBack => done_if(writer == Some(from)),
        Step::HandOver if writer != Some(from) && (accepted || world.is_streaming(from)) => done_if(true),
        Step::HandOver if writer != Some(from) => pending("the source is not a replica yet"),
        Step::AwaitHandedOver if has_third_writer => blocked("another cluster is the writer"),
        Step::AwaitHandedOver if writer == Some(to) => done_if(true),
        Step::AwaitHandedOver => pending("the source is still the writer"),
        Step::AwaitNear if cluster(to).caught_up_at < world.now => pending("the replica is behind"),
        Step::AwaitNear => done_if(true),
        _ if !is_member(to) => blocked("the target is not a member"),
        Step::HandOver => done_if(false),
        Step::Check | Step::Promote if cluster(to).stopped => pending("the cluster is stopped"),
        Step::Check if has_third_writer => blocked("another cluster is the writer"),
        Step::Check => {
            let is_broken = writer != Some(to) && !world.is_streaming(to);
            found(&Findings {
                replication_broken: is_broken.then(|| "pending-resync".to_owned()),
                ..Findings::default()
            })
        }
        Step::Promote if writer != Some(to) && has_switched => blocked("another cluster is the writer"),
        Step::Promote => done_if(writer == Some(to)),
        Step::AwaitReplica if writer == Some(to) => blocked("the cluster is the writer"),
        Step::AwaitReplica if world.is_streaming(to) => done_if(true),
        Step::AwaitReplica => pending("the cluster is not a replica yet"),
    }
}

pub fn call(world: &mut World, step: &StepParams<Aurora, Step>) -> Result<(), &'static str> {
    match step.step {
        Step::HandOver => world.switch_global_cluster(region_of(&step.to)),
        Step::HandBack => world.switch_global_cluster(region_of(&step.from)),
        Step::Promote => world.fail_global_cluster_over(region_of(&step.to)),
        other => panic!("the model has no call for {other:?}"),
    }
}
