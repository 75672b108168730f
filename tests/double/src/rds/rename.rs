//! An instance gets another identifier: its server restarts, and the old identifier is free only at the end.

use super::{InstanceKey, InstanceStatus, create, data, describe, key};
use crate::error::ApiError;
use crate::wire::Node;
use crate::world::World;
use crate::world::timers::Timer;

pub const RENAMING: &str = "renaming";

pub fn begin(world: &mut World, region: &str, id: &str, name: &str, immediately: bool) -> Result<Node, ApiError> {
    create::check_id(name)?;
    if !immediately {
        return Err(ApiError::unsupported("a rename in the maintenance window"));
    }
    let (now_ms, delay, requested) = (world.now_ms, world.settings.rename_ms, key(region, name));
    let taken = world
        .rds
        .instances
        .values()
        .any(|other| other.key == requested || other.renamed_to.as_ref() == Some(&requested));
    if taken {
        return Err(ApiError::bad("DBInstanceAlreadyExists", "DB instance already exists"));
    }
    let instance = world.rds.find_mut(region, id)?;
    instance.status = InstanceStatus::Renaming;
    instance.renamed_to = Some(requested);
    data::stop(instance);
    let old = instance.key.clone();
    world.activities.start(old.to_string(), RENAMING, now_ms);
    world.timers.set(now_ms + delay, Timer::Renamed { instance: old });
    describe::response(world, region, id)
}

/// Replicas keep replicating from the renamed instance.
pub fn renamed(world: &mut World, old: &InstanceKey) {
    let now_ms = world.now_ms;
    let Some(mut instance) = world.rds.instances.remove(old) else { return };
    let Some(new) = instance.renamed_to.take() else { return };
    instance.key = new.clone();
    instance.status = InstanceStatus::Available;
    instance.address = None;
    data::start(&mut instance);
    world.rds.instances.insert(new.clone(), instance);
    for other in world.rds.instances.values_mut() {
        for of in [&mut other.source, &mut other.promoted_from].into_iter().flatten().filter(|of| *of == old) {
            *of = new.clone();
        }
    }
    world.emit(&new, &format!("Renamed instance from {} to {}", old.id, new.id), &["configuration change"]);
    world.activities.end(&old.to_string(), RENAMING, now_ms);
}
