//! The interface of a step of any kind. The core decides by a step's role and properties, never by its kind.

use std::time::Duration;

use mesh_model::ids::{Generation, RegionId};
use mesh_model::role::StepRole;
use mesh_model::step_output::StepOutput;

use crate::ResourceStep;
use crate::dns::RecordStep;

/// How long a sent AWS call may still arrive, the longest of all. Its signature is valid for five minutes from the date
/// in it (AWS General Reference, "Signature Version 4"), and that date may be up to five minutes ahead of AWS's clock,
/// if the agent's is.
pub const CALL_LIFETIME: Duration = Duration::from_secs(600);
/// After an accepted or unknown call the provider's reads may lag its writes: a repeat waits at least this long.
pub const SETTLE_TIME: Duration = Duration::from_secs(10);

/// One step on one resource, with all its parameters. Its serde form has a `type` that no other kind uses.
pub trait StepSpec {
    /// The id of the step is this name, followed by the name of the resource.
    fn name(&self) -> &'static str;

    fn role(&self) -> StepRole;

    fn properties(&self) -> StepProperties;

    /// The resource that no two calls may change at once: `aurora/shop`, `auto-scaling/us-east-1/web`.
    fn resource(&self, region: &RegionId) -> String;

    /// What the step does, with its parameters. `duration` formats a time for the reader.
    fn details(&self, duration: fn(Duration) -> String) -> String;

    /// What must be true before the call.
    fn precondition(&self) -> &'static str;

    /// What is read from the provider before the step counts as done.
    fn read_back(&self) -> &'static str;

    /// The variant of this fence for a use outside a move. `None`: it is used as it is.
    fn fence_for(&self, _: FencePurpose) -> Option<ResourceStep> {
        None
    }

    /// The variant of this check for a target that has every confirmed commit. `None`: it is used as it is.
    fn for_synchronous_target(&self) -> Option<ResourceStep> {
        None
    }

    /// The step that follows this fence in a region that has returned, and keeps the writes that the new region lacks.
    fn retain_lost_writes(&self, _failover: Generation, _to: &RegionId) -> Option<StepDraft> {
        None
    }

    /// The name of the snapshot that the step creates.
    fn snapshot(&self) -> Option<&str> {
        None
    }

    /// Why a target that has passed this preflight check no longer receives the current writer's writes.
    fn replication_problem(&self, output: &StepOutput) -> Option<String> {
        let broken = output.replication_broken.as_ref()?;
        Some(format!("it no longer receives writes from the current writer ({broken})"))
    }

    /// The DNS name that the step checks or moves.
    fn record(&self) -> Option<RecordStep<'_>> {
        None
    }
}

/// The properties of a step that do not follow from its role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StepProperties {
    /// How long a sent call may still arrive.
    pub call_lifetime: Duration,
    /// The shortest wait before a call is repeated.
    pub settle_time: Duration,
    /// A late call neither fences nor unfences a database, nor changes its source.
    pub harmless_when_late: bool,
    /// The provider refuses the call if a newer change exists.
    pub provider_checked: bool,
    /// An agent of any region may carry it out.
    pub any_region: bool,
    /// It may need files or programs on the resource's host. Other agents decline it then.
    pub needs_host: bool,
    /// It pauses, repoints or resumes a connection pool.
    pub changes_pool: bool,
    /// Every region's copy of the data accepts writes.
    pub multi_writer: bool,
    /// The provider exchanges the roles of writer and replica itself. So a promotion makes no second writer, and the fence
    /// cannot stop a database that has left its cluster.
    pub managed_switchover: bool,
    /// How often agents read the fence. After drift, it is restored within two intervals: one to observe it open, one to
    /// observe the active region's writer after that.
    pub fence_read_interval: Duration,
    /// The step only ends the sessions of a fenced database, so it does not show whether that accepts writes.
    pub completes_fence: bool,
    /// Each part of the fence stops clients, even without the others.
    pub partial_fence_stops_clients: bool,
    /// The fence stops all requests to the region, so it may stay open in a standby that serves.
    pub stops_all_requests: bool,
    /// `active` under the manifest's `fence` refers to this fence.
    pub database_fence: bool,
    /// The output of the fence has the last position of the database's log.
    pub reports_log_position: bool,
    /// The catch-up passes for a target that was promoted by hand, without showing which writes it lacks.
    pub catch_up_accepts_standalone: bool,
    /// The rebuild is done only when the database replicates.
    pub rebuild_awaits_replication: bool,
    /// The step and its undo may restart a server, which fails the health checks of its region.
    pub restarts_server: bool,
}

impl StepProperties {
    /// The properties of a call to an AWS control plane.
    pub const DEFAULT: Self = Self {
        call_lifetime: CALL_LIFETIME,
        settle_time: SETTLE_TIME,
        harmless_when_late: false,
        provider_checked: false,
        any_region: false,
        needs_host: false,
        changes_pool: false,
        multi_writer: false,
        managed_switchover: false,
        // AWS limits the calls of an account.
        fence_read_interval: Duration::from_secs(10),
        completes_fence: false,
        partial_fence_stops_clients: false,
        stops_all_requests: false,
        database_fence: false,
        reports_log_position: false,
        catch_up_accepts_standalone: false,
        rebuild_awaits_replication: false,
        restarts_server: false,
    };
}

/// Why a fence runs outside a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FencePurpose {
    /// The region has returned after a failover that could not fence it.
    ReturnedRegion,
    /// The region is a standby: a replica must be left unchanged.
    Standby,
}

/// A step that has no place in a plan yet.
pub struct StepDraft<A = ResourceStep> {
    pub title: String,
    pub action: A,
    pub undo: Option<A>,
}

impl<A> StepDraft<A> {
    pub const fn new(title: String, action: A) -> Self {
        Self { title, action, undo: None }
    }
}
