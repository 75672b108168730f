//! The planner's interface to a single-writer database. The database defines what each step does; the planner decides
//! its order, region and timeout.

use std::time::Duration;

use mesh_model::ids::{Generation, RegionId};

use crate::{ResourceStep, ServiceContext, StepDraft};

/// A database of the manifest, or why it cannot be moved between these regions.
pub type WriterResult<'m> = Result<Box<dyn Writer + 'm>, String>;

/// The properties of a kind that has a [`Writer`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DatabaseProperties {
    /// Its fence drops packets, so clients wait for their timeouts. Otherwise it refuses them.
    pub fence_drops_packets: bool,
    /// `active` under the manifest's `fence` may refer to its fence.
    pub database_fence: bool,
    /// A rebuild replaces the data of the former primary. Otherwise that is kept beside the new replica.
    pub rebuilds_in_place: bool,
    /// A safety rule may count the rows of a table.
    pub counts_rows: bool,
    /// A sentence on how long a promotion takes, if that is minutes.
    pub slow_promotion: Option<&'static str>,
}

/// One database in a move: the source is in the active region, the target in another one.
pub trait Writer {
    /// The name of the database's resource in the manifest.
    fn name(&self) -> &str;

    /// Checks whether the target can take over. With `promoted_ok`, a manually promoted target is accepted.
    fn preflight(&self, promoted_ok: bool) -> StepDraft;

    /// What a move loses although replication is complete.
    fn loss_warning(&self) -> Option<String> {
        None
    }

    /// Checks in the source's region that the source can be fenced without loss, and rebuilt afterwards.
    fn check_source(&self) -> Option<StepDraft> {
        None
    }

    /// Checks that the source can be rebuilt on its host, even if its fence does not need that host.
    fn check_host(&self) -> Option<StepDraft> {
        None
    }

    /// Work in the source's region that shortens the fence of a switchover.
    fn prepare_source(&self) -> Option<StepDraft> {
        None
    }

    /// The connection pools in front of the database, in all regions.
    fn pools(&self) -> Vec<PoolSteps> {
        Vec::new()
    }

    /// `None` unless the mesh manages its synchronous replication.
    fn synchronous(&self) -> Option<SynchronousSteps> {
        None
    }

    /// Waits until the target is at most `lag_max` behind. Returns the target's name, and the action.
    fn await_lag(&self, lag_max: Duration) -> (String, ResourceStep);

    /// After these steps, one after the other, the source accepts no writes.
    fn fence(&self) -> Vec<StepDraft>;

    /// Waits until the target has every write of the fenced source.
    fn catch_up(&self) -> StepDraft;

    fn promote(&self) -> StepDraft;

    /// What the target needs after its promotion. Traffic does not wait for it.
    fn after_promotion(&self) -> Option<StepDraft>;

    /// Waits until `percent` of the source's clients use the target. None: this database does not show its clients.
    fn watch_clients(&self, percent: u32) -> Option<StepDraft>;

    /// Makes the target a replica of the source again.
    fn reprotect(&self, context: &ServiceContext<'_>, history: RegionHistory) -> ReprotectSteps;

    /// The same on the target's own host, for `meshctl service reprotect --postgresql-only`. None: the mesh has no access to that host.
    fn rejoin(&self, context: &ServiceContext<'_>) -> Option<RebuildStep>;
}

/// The steps that make the target the only standby that confirms commits. Its promotion must end those confirmations.
pub struct SynchronousSteps {
    /// In the target's region.
    pub prepare: StepDraft,
    /// In the source's region. Read as a fence, it is open if a commit can succeed without the target.
    pub require: StepDraft,
    /// Lets the source commit alone. Read as a fence, it is partial while commits wait for a lost standby.
    pub release: StepDraft,
    /// The manifest allows `release`.
    pub may_release: bool,
}

/// The steps on one connection pool.
pub struct PoolSteps {
    /// Unique in the service.
    pub name: String,
    pub region: RegionId,
    /// The time limit of each step. Clients wait meanwhile.
    pub timeout: Duration,
    pub check: StepDraft,
    pub pause: StepDraft,
    /// Points the paused pool at the target.
    pub repoint: StepDraft,
    /// Closes its connections, which may hang on a lost server, and points it at the target.
    pub force_repoint: StepDraft,
    /// The same towards the source, for a pool that has missed a failover.
    pub repair: StepDraft,
    pub resume: StepDraft,
}

/// The history of the region that becomes a standby.
#[derive(Clone, Copy)]
pub struct RegionHistory {
    /// It had write authority once.
    pub has_written: bool,
    /// Distinguishes the data that is kept now from what was kept after earlier moves.
    pub demoted_at: Generation,
}

pub struct ReprotectSteps {
    pub steps: Vec<RebuildStep>,
    /// What is kept or replaced.
    pub warning: Option<String>,
}

/// A step that rebuilds a replica. Its region and its timeout do not follow from its role.
pub struct RebuildStep {
    pub draft: StepDraft,
    /// It runs in the source's region, not in the target's.
    pub at_source: bool,
    /// The name of the action of this database that it waits for.
    pub after: Option<&'static str>,
    pub timeout: Duration,
    /// None: as many as for any other call.
    pub attempts_max: Option<u32>,
}
