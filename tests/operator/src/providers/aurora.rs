//! Aurora Global Database. One call exchanges the roles of two clusters, so the fence also promotes.

use mesh_core::kinds::Deed;
use mesh_core::kinds::aurora::{Aurora, Does};
use mesh_core::model::step_output::Findings;
use mesh_core::plan::job::{Job, Observation};

use super::{blocked, done_if, found, pending, unreadable};
use crate::setup::region_of;
use crate::world::{Membership, World};

pub fn observe(world: &World, job: &Job, step: &Deed<Aurora, Does>, accepted: bool) -> Observation {
    if !world.is_up(region_of(&job.region)) {
        return unreadable();
    }
    let (from, to, writer) = (region_of(&step.from), region_of(&step.to), world.global_writer());
    let cluster = |region: usize| &world.regions[region].database;
    let is_member = |region: usize| cluster(region).exists && cluster(region).membership != Membership::Detached;
    let has_third_writer = writer != Some(from) && writer != Some(to);
    let has_switched = job.evidence.keys().any(|step| step.as_str().starts_with("aurora-switchover"));
    match step.does {
        Does::HandOver | Does::HandBack if !is_member(from) => blocked("the source is not a member"),
        Does::HandBack => done_if(writer == Some(from)),
        Does::HandOver if writer != Some(from) && (accepted || world.is_streaming(from)) => done_if(true),
        Does::HandOver if writer != Some(from) => pending("the source is not a replica yet"),
        Does::AwaitHandedOver if has_third_writer => blocked("another cluster is the writer"),
        Does::AwaitHandedOver if writer == Some(to) => done_if(true),
        Does::AwaitHandedOver => pending("the source is still the writer"),
        Does::AwaitNear if cluster(to).caught_up_at < world.now => pending("the replica is behind"),
        Does::AwaitNear => done_if(true),
        _ if !is_member(to) => blocked("the target is not a member"),
        Does::HandOver => done_if(false),
        Does::Check | Does::Promote if cluster(to).stopped => pending("the cluster is stopped"),
        Does::Check if has_third_writer => blocked("another cluster is the writer"),
        Does::Check => {
            let is_broken = writer != Some(to) && !world.is_streaming(to);
            found(&Findings {
                replication_broken: is_broken.then(|| "pending-resync".to_owned()),
                ..Findings::default()
            })
        }
        Does::Promote if writer != Some(to) && has_switched => blocked("another cluster is the writer"),
        Does::Promote => done_if(writer == Some(to)),
        Does::AwaitReplica if writer == Some(to) => blocked("the cluster is the writer"),
        Does::AwaitReplica if world.is_streaming(to) => done_if(true),
        Does::AwaitReplica => pending("the cluster is not a replica yet"),
    }
}

pub fn call(world: &mut World, step: &Deed<Aurora, Does>) -> Result<(), &'static str> {
    match step.does {
        Does::HandOver => world.switch_global_cluster(region_of(&step.to)),
        Does::HandBack => world.switch_global_cluster(region_of(&step.from)),
        Does::Promote => world.fail_global_cluster_over(region_of(&step.to)),
        other => panic!("the model has no call for {other:?}"),
    }
}
