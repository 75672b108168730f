//! The resources of `orders` that hold no durable data: a cache, capacity, an event source and an API Gateway stage.

use mesh_core::model::ids::Generation;

use super::World;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    Cache,
    Tasks,
    Nodes,
    Pods,
    Instances,
    EventSource,
    Stage,
}

/// One resource in one region.
#[derive(Clone, Copy, Debug, Default)]
pub struct ResourceState {
    /// 0: secondary, scaled down, disabled or throttled. 1: what a region needs to serve. Only capacity can be larger.
    pub size: u32,
    pub changed_at: u64,
    /// An outsider made the last change.
    pub edited: bool,
    /// The fencing token of a deployment, or of a stage that the mesh has closed.
    pub generation: Option<Generation>,
}

impl Resource {
    /// Each resource, with its name in a script.
    pub const ALL: [(Self, &str); 7] = [
        (Self::Cache, "cache"),
        (Self::Tasks, "tasks"),
        (Self::Nodes, "nodes"),
        (Self::Pods, "pods"),
        (Self::Instances, "instances"),
        (Self::EventSource, "event-source"),
        (Self::Stage, "stage"),
    ];

    /// The option of the setup that adds it.
    pub const fn option(self) -> &'static str {
        match self {
            Self::Cache => "cache",
            Self::Tasks | Self::Nodes | Self::Pods | Self::Instances => "capacity",
            Self::EventSource => "events",
            Self::Stage => "throttle",
        }
    }

    pub fn is_capacity(self) -> bool {
        self.option() == "capacity"
    }
}

impl World {
    pub const fn resource(&self, resource: Resource, region: usize) -> ResourceState {
        self.regions[region].resources[resource as usize]
    }

    /// A new primary of the cache makes the others secondaries.
    pub fn resize(&mut self, resource: Resource, region: usize, size: u32, edited: bool) {
        for index in (0..3).filter(|index| *index == region || resource == Resource::Cache) {
            let state = &mut self.regions[index].resources[resource as usize];
            let size = if index == region { size } else { 0 };
            *state = ResourceState { size, changed_at: self.now, edited, ..*state };
        }
    }
}
