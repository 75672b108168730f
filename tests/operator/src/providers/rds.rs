//! RDS. A closed security group stops new sessions; open sessions write until a reboot.

use mesh_core::kinds::StepSpec;
use mesh_core::kinds::rds::{FormerInstance, RETAINED_SUFFIX, RdsStep, SecurityGroupPurpose};
use mesh_core::model::step_output::StepOutput;
use mesh_core::plan::job::{Job, ResourceObservation};

use super::{blocked, diverged, done_if, pending, satisfied_with, unreadable};
use crate::setup::region_of;
use crate::world::{Database, Region, World};

pub fn observe(world: &World, job: &Job, step: &RdsStep) -> ResourceObservation {
    let region = region_of(&job.region);
    let local = &world.regions[region].database;
    // RDS's control plane is outside the region's network.
    if !world.is_up(region) {
        return unreadable();
    }
    let standalone = StepOutput { standalone: true, ..StepOutput::default() };
    match step {
        RdsStep::CheckFormer { former } | RdsStep::Rename { former } | RdsStep::CreateReplica { former } => {
            observe_former(world, local, former, step)
        }
        RdsStep::Snapshot { instance, .. } if instance.contains(RETAINED_SUFFIX) => done_if(true),
        _ if !local.exists => blocked("there is no such instance"),
        _ if local.stopped => blocked("the instance is stopped"),
        RdsStep::CheckReplica { .. } if local.fenced => blocked("the target is fenced itself"),
        RdsStep::CheckReplica { source_region, standalone_ok, .. } => {
            let source = Some(region_of(source_region));
            match local.source {
                Some(_) if local.source != source || local.orphaned => blocked("the target has another source"),
                Some(_) => {
                    let replication_broken = (!world.is_streaming(region)).then(|| "error".to_owned());
                    satisfied_with(&StepOutput { replication_broken, ..StepOutput::default() })
                }
                None if !standalone_ok => blocked("the target is a former writer"),
                None if local.former_source == source => satisfied_with(&standalone),
                None => diverged(),
            }
        }
        RdsStep::SetSecurityGroups { purpose, .. } => match purpose {
            SecurityGroupPurpose::Fence => done_if(local.fenced),
            SecurityGroupPurpose::FencePrimary => done_if(local.fenced || local.source.is_some()),
            SecurityGroupPurpose::Unfence => done_if(!local.fenced),
        },
        RdsStep::Reboot { .. } if local.source.is_some() => done_if(true),
        RdsStep::Reboot { .. } if !local.fenced => blocked("the instance is not fenced"),
        RdsStep::Reboot { .. } => done_if(!local.old_sessions),
        RdsStep::AwaitCaughtUp { .. } if local.source.is_none() => satisfied_with(&standalone),
        RdsStep::AwaitLag { .. } if local.source.is_none() => diverged(),
        RdsStep::AwaitCaughtUp { .. } | RdsStep::AwaitLag { .. } if local.caught_up_at < world.now => {
            pending("the replica is behind")
        }
        RdsStep::Promote { .. } => done_if(local.source.is_none()),
        RdsStep::Snapshot { snapshot, .. } => done_if(world.copies.contains(snapshot)),
        RdsStep::AwaitCaughtUp { .. }
        | RdsStep::AwaitLag { .. }
        | RdsStep::SetBackupRetention { .. }
        | RdsStep::SetParameterGroup { .. } => done_if(true),
    }
}

pub fn call(world: &mut World, job: &Job, step: &RdsStep) {
    let region = region_of(&job.region);
    let Region { database: local, retained, .. } = &mut world.regions[region];
    match step {
        RdsStep::SetSecurityGroups { purpose, .. } => {
            local.fenced = *purpose != SecurityGroupPurpose::Unfence;
            local.old_sessions = local.fenced && local.source.is_none();
        }
        RdsStep::Reboot { .. } => local.old_sessions = false,
        RdsStep::Promote { .. } => local.promote(),
        RdsStep::Snapshot { snapshot, .. } => {
            *retained = *retained | local.writes;
            world.copies.push(snapshot.clone());
        }
        RdsStep::Rename { former } => {
            *retained = *retained | local.writes;
            world.copies.push(former.retained_name.clone());
            world.remove_database(region);
        }
        RdsStep::CreateReplica { former } => {
            let source = region_of(&former.source_region);
            world.regions[region].database = Database::replica_of(source, &world.regions[source].database, world.now);
        }
        _ => panic!("the model has no call for {}", step.name()),
    }
}

fn observe_former(world: &World, local: &Database, former: &FormerInstance, step: &RdsStep) -> ResourceObservation {
    let source = region_of(&former.source_region);
    let creates = matches!(step, RdsStep::CreateReplica { .. });
    if local.exists && local.source == Some(source) && !local.orphaned {
        done_if(true)
    } else if !local.exists && creates && !(world.is_up(source) && world.regions[source].database.is_running()) {
        blocked("the source is not available")
    } else if !local.exists {
        done_if(!creates)
    } else if creates || world.copies.contains(&former.retained_name) {
        blocked("the identifier is taken")
    } else if local.stopped {
        blocked("the instance is stopped")
    } else if local.source.is_none() && !local.fenced {
        blocked("the instance may accept writes")
    } else {
        done_if(matches!(step, RdsStep::CheckFormer { .. }))
    }
}
