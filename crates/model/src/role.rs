//! What a step is for. The order of steps in a plan, and every rule about promotions, fences and undoing, follow from it.

/// What an action does for the plan that it is part of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StepRole {
    /// Checks whether a database can take over. No run continues without it: it is part of invariant OneWriter.
    TargetPreflight,
    /// Checks another precondition of the plan.
    Preflight,
    /// Makes a connection pool queue its clients before a planned fence. It proves nothing.
    Quiesce,
    /// Changes a server or a connection pool without fencing or unfencing it.
    Reconfigure,
    /// Fences a region, and proves it.
    Fence,
    /// Keeps requests out of a region as well as its system can; it proves nothing.
    StopRequests,
    /// Waits until the target has every write of the fenced region.
    CatchUp,
    /// Waits until replication is close enough.
    AwaitLag,
    /// Gives write authority.
    Grant,
    /// Makes a replica a database that can be written. It cannot be undone.
    Promote,
    /// Lets a region accept writes again, or for the first time.
    Unfence,
    /// Scales capacity up or down.
    Capacity,
    /// Keeps, moves or rebuilds data of a region that does not serve.
    Rebuild,
    /// Changes what DNS names answer.
    Traffic,
    /// Verifies that the service answers.
    Verify,
    /// Watches which clients still use the old region. Nothing waits for it, and no run is blocked on it.
    Drain,
    /// Notifies people. It cannot be taken back.
    Notify,
    /// A user-defined command. The mesh knows only what its step declares.
    Custom,
    /// Runs a user-defined check.
    CustomCheck,
    /// Waits for a time, an approval or another run.
    Pause,
}

impl StepRole {
    /// Does it change anything outside?
    pub const fn mutates(self) -> bool {
        match self {
            Self::TargetPreflight | Self::Preflight | Self::CatchUp | Self::AwaitLag | Self::Grant | Self::Verify => {
                false
            }
            Self::Drain | Self::CustomCheck | Self::Pause => false,
            Self::Fence
            | Self::StopRequests
            | Self::Promote
            | Self::Unfence
            | Self::Capacity
            | Self::Rebuild
            | Self::Quiesce
            | Self::Reconfigure
            | Self::Traffic
            | Self::Notify
            | Self::Custom => true,
        }
    }

    /// Does it make a region one that can write, or let it write again?
    pub const fn enables_writes(self) -> bool {
        match self {
            Self::Promote | Self::Unfence => true,
            Self::TargetPreflight
            | Self::Preflight
            | Self::Fence
            | Self::StopRequests
            | Self::CatchUp
            | Self::AwaitLag
            | Self::Grant
            | Self::Capacity
            | Self::Rebuild
            | Self::Quiesce
            | Self::Reconfigure
            | Self::Traffic
            | Self::Verify
            | Self::Drain
            | Self::Notify
            | Self::Custom
            | Self::CustomCheck
            | Self::Pause => false,
        }
    }

    /// Is it part of the proof that the old region accepts no more writes and that none of them is missing?
    pub const fn is_fence_proof(self) -> bool {
        match self {
            Self::Fence | Self::CatchUp => true,
            Self::TargetPreflight
            | Self::Preflight
            | Self::StopRequests
            | Self::AwaitLag
            | Self::Grant
            | Self::Promote
            | Self::Unfence
            | Self::Capacity
            | Self::Rebuild
            | Self::Quiesce
            | Self::Reconfigure
            | Self::Traffic
            | Self::Verify
            | Self::Drain
            | Self::Notify
            | Self::Custom
            | Self::CustomCheck
            | Self::Pause => false,
        }
    }

    /// After a promotion a run must go forward until all of these are done.
    pub const fn is_essential(self) -> bool {
        match self {
            Self::Grant | Self::Promote | Self::Traffic => true,
            Self::TargetPreflight
            | Self::Preflight
            | Self::Fence
            | Self::StopRequests
            | Self::CatchUp
            | Self::AwaitLag
            | Self::Unfence
            | Self::Capacity
            | Self::Rebuild
            | Self::Quiesce
            | Self::Reconfigure
            | Self::Verify
            | Self::Drain
            | Self::Notify
            | Self::Custom
            | Self::CustomCheck
            | Self::Pause => false,
        }
    }

    /// Whether the step ensures that there is only one writer, so that no approval can skip it. (The fence has its own
    /// data-loss approval.)
    pub const fn ensures_one_writer(self) -> bool {
        match self {
            Self::TargetPreflight | Self::Grant | Self::Promote => true,
            Self::Preflight
            | Self::Fence
            | Self::StopRequests
            | Self::CatchUp
            | Self::AwaitLag
            | Self::Unfence
            | Self::Capacity
            | Self::Rebuild
            | Self::Quiesce
            | Self::Reconfigure
            | Self::Traffic
            | Self::Verify
            | Self::Drain
            | Self::Notify
            | Self::Custom
            | Self::CustomCheck
            | Self::Pause => false,
        }
    }

    /// Without an undo, its effect is irreversible.
    pub const fn is_one_way(self) -> bool {
        match self {
            Self::Promote | Self::Notify => true,
            Self::TargetPreflight
            | Self::Preflight
            | Self::Fence
            | Self::StopRequests
            | Self::CatchUp
            | Self::AwaitLag
            | Self::Grant
            | Self::Unfence
            | Self::Capacity
            | Self::Rebuild
            | Self::Quiesce
            | Self::Reconfigure
            | Self::Traffic
            | Self::Verify
            | Self::Drain
            | Self::Custom
            | Self::CustomCheck
            | Self::Pause => false,
        }
    }

    /// What manifests call steps of this role.
    pub const fn kind(self) -> Option<&'static str> {
        match self {
            Self::TargetPreflight | Self::Preflight => Some("preflight"),
            Self::Quiesce | Self::Fence | Self::StopRequests => Some("fence"),
            Self::CatchUp | Self::AwaitLag => Some("data"),
            Self::Promote | Self::Unfence => Some("promotion"),
            Self::Capacity => Some("capacity"),
            Self::Traffic => Some("traffic"),
            Self::Verify => Some("verify"),
            Self::Notify => Some("notification"),
            Self::Grant
            | Self::Reconfigure
            | Self::Rebuild
            | Self::Drain
            | Self::Custom
            | Self::CustomCheck
            | Self::Pause => None,
        }
    }
}
