//! The resources of `orders` whose data the checkers do not follow.
//!
//! A call sets the desired size at once. With the option `slow`, clients notice it only after a transition.

use mesh_core::model::ids::Generation;

use super::{SECOND, World};
use crate::setup::ORDERS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    Cache,
    Tasks,
    Nodes,
    Pods,
    Instances,
    EventSource,
    Stage,
    Msk,
    GlobalTable,
}

/// One resource in one region.
#[derive(Clone, Copy, Debug, Default)]
pub struct ResourceState {
    /// 0: secondary, scaled down, disabled, throttled or failed. 1: what a region needs to serve.
    /// Only capacity can be larger.
    pub size: u32,
    pub changed_at: u64,
    /// An outsider made the last change.
    pub edited: bool,
    /// The fencing token of a deployment, or of a stage that the mesh has closed.
    pub generation: Option<Generation>,
    /// Although the size is 0, one of two mappings is enabled, or one route of the stage is open.
    pub is_partial: bool,
    /// The next call changes only one of two mappings.
    pub rejects_part: bool,
    pub transition: Option<Transition>,
    /// Since when no transition ends, and a replica of the global table receives no writes.
    pub stalled_since: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
pub struct Transition {
    serves: bool,
}

impl ResourceState {
    /// Whether clients can use it.
    pub fn serves(self) -> bool {
        self.transition.map_or(self.size > 0, |transition| transition.serves)
    }
}

impl Resource {
    /// Each resource, with its name in a script.
    pub const ALL: [(Self, &str); 9] = [
        (Self::Cache, "cache"),
        (Self::Tasks, "tasks"),
        (Self::Nodes, "nodes"),
        (Self::Pods, "pods"),
        (Self::Instances, "instances"),
        (Self::EventSource, "event-source"),
        (Self::Stage, "stage"),
        (Self::Msk, "msk"),
        (Self::GlobalTable, "global-table"),
    ];

    /// The option of the setup that adds it.
    pub const fn option(self) -> &'static str {
        match self {
            Self::Cache => "cache",
            Self::Tasks | Self::Nodes | Self::Pods | Self::Instances => "capacity",
            Self::EventSource => "events",
            Self::Stage => "throttle",
            Self::Msk => "msk",
            Self::GlobalTable => "global-table",
        }
    }

    pub fn is_capacity(self) -> bool {
        self.option() == "capacity"
    }

    /// Whether it serves in every region, and the mesh never changes it.
    pub const fn is_only_checked(self) -> bool {
        matches!(self, Self::Msk | Self::GlobalTable)
    }

    /// Whether a region needs it for any share of the clients.
    pub fn is_prerequisite(self) -> bool {
        self.is_capacity() || self.is_only_checked()
    }

    /// Each is well below the timeout of its step, so only a stall exceeds that.
    const fn transition_time(self) -> u64 {
        match self {
            Self::Stage | Self::EventSource => 6 * SECOND,
            Self::Cache | Self::Tasks | Self::Pods => 12 * SECOND,
            Self::Nodes | Self::Instances | Self::Msk | Self::GlobalTable => 40 * SECOND,
        }
    }
}

impl World {
    pub const fn resource(&self, resource: Resource, region: usize) -> ResourceState {
        self.regions[region].resources[resource as usize]
    }

    /// A new primary of the cache makes the others secondaries.
    pub fn resize(&mut self, resource: Resource, region: usize, size: u32, edited: bool) {
        let is_slow = self.setup.declares("slow") && (size > 0 || !resource.is_prerequisite());
        for index in (0..3).filter(|index| *index == region || resource == Resource::Cache) {
            let state = &mut self.regions[index].resources[resource as usize];
            let size = if index == region { size } else { 0 };
            let transition = is_slow.then_some(Transition { serves: state.serves() });
            *state = ResourceState { size, changed_at: self.now, edited, is_partial: false, transition, ..*state };
        }
    }

    /// Leaves one mapping enabled, or one route open.
    pub fn open_in_part(&mut self, resource: Resource, region: usize, edited: bool) {
        self.resize(resource, region, 0, edited);
        self.regions[region].resources[resource as usize].is_partial = true;
    }

    /// How far the region's replica of the global table is behind, in milliseconds.
    pub fn global_table_lag(&self, region: usize) -> u64 {
        self.resource(Resource::GlobalTable, region).stalled_since.map_or(0, |since| self.now - since)
    }

    /// Whether the health check fails because of a resource that a move hands over: the stage is closed, or clients
    /// arrive while the cache changes its primary or no region processes all events.
    pub fn is_degraded(&self, service: usize, region: usize) -> bool {
        if !self.checks_resources(service) {
            return false;
        }
        let is_throttled = self.setup.has_stage(region) && !self.resource(Resource::Stage, region).serves();
        let lacks_cache = self.resource(Resource::Cache, region).transition.is_some();
        let has_backlog =
            self.setup.declares("events") && !(0..3).any(|any| self.resource(Resource::EventSource, any).serves());
        is_throttled || (self.applications[ORDERS].name.shares[region] > 0 && (lacks_cache || has_backlog))
    }

    pub(super) fn lacks_prerequisite(&self, service: usize, region: usize) -> bool {
        let lacks = |it: Resource| {
            !self.resource(it, region).serves() && it.is_prerequisite() && self.setup.declares(it.option())
        };
        self.checks_resources(service) && Resource::ALL.into_iter().any(|(resource, _)| lacks(resource))
    }

    /// A part of new capacity serves after half of the time, even if the rest stalls.
    pub(super) fn advance_transitions(&mut self) {
        if !self.setup.declares("slow") {
            return;
        }
        for region in &mut self.regions {
            for (state, (resource, _)) in region.resources.iter_mut().zip(Resource::ALL) {
                let Some(transition) = &mut state.transition else { continue };
                let elapsed = self.now - state.changed_at;
                transition.serves |= resource.is_capacity() && elapsed >= resource.transition_time() / 2;
                if elapsed >= resource.transition_time() && state.stalled_since.is_none() {
                    state.transition = None;
                }
            }
        }
    }

    fn checks_resources(&self, service: usize) -> bool {
        service == ORDERS && self.setup.declares("resource-check")
    }
}
