//! Planted bugs, which show that each checker can fail.
//!
//! A bug changes the model, or the input or output of the core. The core has no switches for bugs.

use mesh_core::controller::engine::LeaderView;
use mesh_core::health::Observation;
use mesh_core::health::signal::Reading;
use mesh_core::plan::StepRole;
use mesh_core::plan::job::{Job, ResourceObservation};
use mesh_core::state::Command;

use crate::setup::region_id;
use crate::simulation::Simulation;
use crate::world::World;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// A PostgreSQL fence reads back as closed, and open sessions continue writing.
    FenceLeavesSessions,
    /// The guard assumes that every region is healthy.
    HealthIsAssumed,
    /// The guard takes any standby for a replica, in the check before an unfence and in the agents' readings.
    ReplicaIsAssumed,
    RewindKeepsNoCopy,
    /// The state does not keep which region has writes of its own.
    OnlyCopyIsForgotten,
    FencesAreNotRead,
    NamesAreNotRead,
    /// The leader pages about an open fence, and does not close it.
    FenceIsNotRepeated,
    /// A gate without data is reported as passing.
    NoDataPasses,
    /// The wait for the last writes ends at once.
    CatchUpIsAssumed,
    LostWritesAreNotListed,
    /// The leader's alerts about regions that serve are not committed.
    OutagesAreNotRaised,
    PagesAreDropped,
    /// The steps that add capacity or admit requests end at once, and no fence is read that would show it.
    ResourcesAreAssumed,
    /// The steps for MSK and the global table pass at once.
    ChecksAreAssumed,
    /// The resume of a pool ends without a call.
    ResumeIsAssumed,
}

impl Bug {
    /// Each bug, with the invariant that must find it.
    pub const ALL: [(Self, &str); 17] = [
        (Self::FenceLeavesSessions, "OneWriter"),
        (Self::HealthIsAssumed, "GuardAtEffect"),
        (Self::ReplicaIsAssumed, "GuardAtEffect"),
        (Self::RewindKeepsNoCopy, "NothingDestroyed"),
        (Self::OnlyCopyIsForgotten, "NothingDestroyed"),
        (Self::FencesAreNotRead, "FenceStays"),
        (Self::NamesAreNotRead, "FenceStays"),
        (Self::FenceIsNotRepeated, "FenceStays"),
        (Self::NoDataPasses, "Truthful"),
        (Self::CatchUpIsAssumed, "Truthful"),
        (Self::LostWritesAreNotListed, "Truthful"),
        (Self::OutagesAreNotRaised, "NoSilentOutage"),
        (Self::PagesAreDropped, "NoSilentOutage"),
        (Self::ResourcesAreAssumed, "ReadyToServe"),
        (Self::ChecksAreAssumed, "ReadyToServe"),
        (Self::FencesAreNotRead, "StandbyDisabled"),
        (Self::ResumeIsAssumed, "PoolsFollow"),
    ];
}

impl Simulation {
    pub fn plant_drops(&self, command: &Command) -> bool {
        matches!(
            (self.bug, command),
            (Some(Bug::FenceIsNotRepeated), Command::Refence { .. })
                | (Some(Bug::OutagesAreNotRaised), Command::RaiseAlert { .. })
        )
    }

    pub fn plant_in_state(&mut self) {
        for service in self.cluster.services.values_mut() {
            match self.bug {
                Some(Bug::OnlyCopyIsForgotten) => (service.unreplicated, service.lost_writes) = Default::default(),
                Some(Bug::LostWritesAreNotListed) => service.lost_writes.clear(),
                _ => {}
            }
        }
    }

    pub fn plant_after_call(&mut self, job: &Job, before: &World) {
        for (region, before) in self.world.regions.iter_mut().zip(&before.regions) {
            match (self.bug, job.action.name()) {
                (Some(Bug::FenceLeavesSessions), "postgres-fence") => region.database.old_sessions = true,
                (Some(Bug::RewindKeepsNoCopy), "postgres-rejoin") => region.retained = before.retained,
                _ => {}
            }
        }
    }

    pub fn plant_in_observation(&self, job: &Job, observation: ResourceObservation) -> ResourceObservation {
        let is_assumed = match self.bug {
            Some(Bug::ReplicaIsAssumed) => job.action.role() == StepRole::TargetPreflight,
            Some(Bug::CatchUpIsAssumed) => job.action.role() == StepRole::CatchUp,
            Some(Bug::ResourcesAreAssumed) => matches!(job.action.role(), StepRole::Capacity | StepRole::Unfence),
            Some(Bug::ResumeIsAssumed) => job.action.name() == "pgbouncer-resume",
            Some(Bug::ChecksAreAssumed) => {
                matches!(job.action.name(), "msk-check" | "dynamodb-check" | "dynamodb-await-lag")
            }
            _ => false,
        };
        if is_assumed { ResourceObservation::Satisfied { read_back: "{}".to_owned() } } else { observation }
    }

    pub fn plant_in_evidence(&self, observations: &mut Vec<Observation>) {
        observations.retain_mut(|observation| match (self.bug, &observation.signal.reading) {
            (Some(Bug::FencesAreNotRead | Bug::ResourcesAreAssumed), Reading::Fence { .. })
            | (Some(Bug::NamesAreNotRead), Reading::Drift { .. }) => false,
            (Some(Bug::NoDataPasses), Reading::Unknown { .. }) => {
                std::sync::Arc::make_mut(&mut observation.signal).reading =
                    Reading::Passing { latency: Default::default() };
                true
            }
            _ => true,
        });
    }

    pub fn plant_in_view(&self, view: &mut LeaderView) {
        for health in view.health.values_mut().filter(|_| self.bug == Some(Bug::ReplicaIsAssumed)) {
            health.readings.writers.clear();
        }
        for health in view.health.values_mut().filter(|_| self.bug == Some(Bug::HealthIsAssumed)) {
            health.serving = (0..3).map(|region| (region_id(region), true)).collect();
        }
    }
}
