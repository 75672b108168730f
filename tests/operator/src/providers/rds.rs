//! RDS. A closed security group stops new sessions; open sessions write until a reboot.

use mesh_core::kinds::StepSpec;
use mesh_core::kinds::rds::{ASIDE, FormerInstance, RdsStep, SecurityGroupPurpose};
use mesh_core::model::step_output::Findings;
use mesh_core::plan::job::{Job, Observation};

use super::{blocked, done_if, found, pending, unreadable, writes_alone};
use crate::setup::region_of;
use crate::world::{Database, Region, World};

pub fn observe(world: &World, job: &Job, step: &RdsStep) -> Observation {
    let region = region_of(&job.region);
    let here = &world.regions[region].database;
    // RDS's control plane is outside the region's network.
    if !world.is_up(region) {
        return unreadable();
    }
    let standalone = Findings { standalone: true, ..Findings::default() };
    match step {
        RdsStep::CheckFormer { former } | RdsStep::SetAside { former } | RdsStep::CreateReplica { former } => {
            observe_former(world, here, former, step)
        }
        RdsStep::Snapshot { instance, .. } if instance.contains(ASIDE) => done_if(true),
        _ if !here.exists => blocked("there is no such instance"),
        _ if here.stopped => blocked("the instance is stopped"),
        RdsStep::CheckReplica { .. } if here.fenced => blocked("the target is fenced itself"),
        RdsStep::CheckReplica { source_region, standalone_ok, .. } => {
            let source = Some(region_of(source_region));
            match here.source {
                Some(_) if here.source != source || here.orphaned => blocked("the target has another source"),
                Some(_) => {
                    let replication_broken = (!world.is_streaming(region)).then(|| "error".to_owned());
                    found(&Findings { replication_broken, ..Findings::default() })
                }
                None if !standalone_ok => blocked("the target is a former writer"),
                None if here.former_source == source => found(&standalone),
                None => writes_alone(),
            }
        }
        RdsStep::SetSecurityGroups { purpose, .. } => match purpose {
            SecurityGroupPurpose::Fence => done_if(here.fenced),
            SecurityGroupPurpose::FencePrimary => done_if(here.fenced || here.source.is_some()),
            SecurityGroupPurpose::Unfence => done_if(!here.fenced),
        },
        RdsStep::Reboot { .. } if here.source.is_some() => done_if(true),
        RdsStep::Reboot { .. } if !here.fenced => blocked("the instance is not fenced"),
        RdsStep::Reboot { .. } => done_if(!here.old_sessions),
        RdsStep::AwaitCaughtUp { .. } if here.source.is_none() => found(&standalone),
        RdsStep::AwaitLag { .. } if here.source.is_none() => writes_alone(),
        RdsStep::AwaitCaughtUp { .. } | RdsStep::AwaitLag { .. } if here.caught_up_at < world.now => {
            pending("the replica is behind")
        }
        RdsStep::Promote { .. } => done_if(here.source.is_none()),
        RdsStep::Snapshot { snapshot, .. } => done_if(world.copies.contains(snapshot)),
        RdsStep::AwaitCaughtUp { .. }
        | RdsStep::AwaitLag { .. }
        | RdsStep::SetBackupRetention { .. }
        | RdsStep::SetParameterGroup { .. } => done_if(true),
    }
}

pub fn call(world: &mut World, job: &Job, step: &RdsStep) {
    let region = region_of(&job.region);
    let Region { database: here, kept, .. } = &mut world.regions[region];
    match step {
        RdsStep::SetSecurityGroups { purpose, .. } => {
            here.fenced = *purpose != SecurityGroupPurpose::Unfence;
            here.old_sessions = here.fenced && here.source.is_none();
        }
        RdsStep::Reboot { .. } => here.old_sessions = false,
        RdsStep::Promote { .. } => here.promote(),
        RdsStep::Snapshot { snapshot, .. } => {
            *kept = *kept | here.writes;
            world.copies.push(snapshot.clone());
        }
        RdsStep::SetAside { former } => {
            *kept = *kept | here.writes;
            world.copies.push(former.aside.clone());
            world.remove_database(region);
        }
        RdsStep::CreateReplica { former } => {
            let source = region_of(&former.source_region);
            world.regions[region].database = Database::replica_of(source, &world.regions[source].database, world.now);
        }
        _ => panic!("the model has no call for {}", step.name()),
    }
}

fn observe_former(world: &World, here: &Database, former: &FormerInstance, step: &RdsStep) -> Observation {
    let source = region_of(&former.source_region);
    let creates = matches!(step, RdsStep::CreateReplica { .. });
    if here.exists && here.source == Some(source) && !here.orphaned {
        done_if(true)
    } else if !here.exists && creates && !(world.is_up(source) && world.regions[source].database.is_running()) {
        blocked("the source is not available")
    } else if !here.exists {
        done_if(!creates)
    } else if creates || world.copies.contains(&former.aside) {
        blocked("the identifier is taken")
    } else if here.stopped {
        blocked("the instance is stopped")
    } else if here.source.is_none() && !here.fenced {
        blocked("the instance may accept writes")
    } else {
        done_if(matches!(step, RdsStep::CheckFormer { .. }))
    }
}
