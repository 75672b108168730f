//! What each action is for, and which system carries it out. Every rule about kinds of steps follows from these two: which
//! steps prove a region closed, which need write authority, which cannot be undone, which wait for older calls.
//!
//! A new action that is missing here does not compile.

use super::Action;

/// What an action does for the plan that it is part of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Looks whether a database can take over. No run goes on without it: it is part of invariant OneWriter.
    LookAtTarget,
    /// Looks whether something else is as the plan needs it.
    Look,
    /// Closes a region to writes, and proves it.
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
    Admit,
    /// Makes room for the load, or takes it back.
    Capacity,
    /// Keeps, moves or rebuilds data of a region that does not serve.
    Rebuild,
    /// Changes what DNS names answer.
    Traffic,
    /// Sees that the service answers.
    Verify,
    /// Sees who still uses the old region. Nothing waits for it, and no run is held for it.
    Clients,
    /// Notifies people. It cannot be taken back.
    Notify,
    /// A command of the team's own. The mesh knows only what its step says of it.
    Custom,
    /// Looks whether something is as the team's own check wants it.
    CustomCheck,
    /// Lets time pass, asks a person, or waits for another run.
    Pause,
}

impl Role {
    /// Does it change anything outside?
    pub const fn mutates(self) -> bool {
        match self {
            Self::LookAtTarget | Self::Look | Self::CatchUp | Self::AwaitLag | Self::Grant | Self::Verify => false,
            Self::Clients | Self::CustomCheck | Self::Pause => false,
            Self::Fence
            | Self::StopRequests
            | Self::Promote
            | Self::Admit
            | Self::Capacity
            | Self::Rebuild
            | Self::Traffic
            | Self::Notify
            | Self::Custom => true,
        }
    }

    /// Does it make a region one that can write, or let it write again?
    pub const fn lets_write(self) -> bool {
        match self {
            Self::Promote | Self::Admit => true,
            Self::LookAtTarget
            | Self::Look
            | Self::Fence
            | Self::StopRequests
            | Self::CatchUp
            | Self::AwaitLag
            | Self::Grant
            | Self::Capacity
            | Self::Rebuild
            | Self::Traffic
            | Self::Verify
            | Self::Clients
            | Self::Notify
            | Self::Custom
            | Self::CustomCheck
            | Self::Pause => false,
        }
    }

    /// Is it part of the proof that the old region accepts no more writes and that none of them is missing?
    pub const fn closes(self) -> bool {
        match self {
            Self::Fence | Self::CatchUp => true,
            Self::LookAtTarget
            | Self::Look
            | Self::StopRequests
            | Self::AwaitLag
            | Self::Grant
            | Self::Promote
            | Self::Admit
            | Self::Capacity
            | Self::Rebuild
            | Self::Traffic
            | Self::Verify
            | Self::Clients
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
            Self::LookAtTarget
            | Self::Look
            | Self::Fence
            | Self::StopRequests
            | Self::CatchUp
            | Self::AwaitLag
            | Self::Admit
            | Self::Capacity
            | Self::Rebuild
            | Self::Verify
            | Self::Clients
            | Self::Notify
            | Self::Custom
            | Self::CustomCheck
            | Self::Pause => false,
        }
    }

    /// No run goes on without it, whoever consents: it keeps one writer. (The fence has a consent of its own.)
    pub const fn keeps_one_writer(self) -> bool {
        match self {
            Self::LookAtTarget | Self::Grant | Self::Promote => true,
            Self::Look
            | Self::Fence
            | Self::StopRequests
            | Self::CatchUp
            | Self::AwaitLag
            | Self::Admit
            | Self::Capacity
            | Self::Rebuild
            | Self::Traffic
            | Self::Verify
            | Self::Clients
            | Self::Notify
            | Self::Custom
            | Self::CustomCheck
            | Self::Pause => false,
        }
    }

    /// Without an undo it leaves something behind that nothing can restore.
    pub const fn is_one_way(self) -> bool {
        match self {
            Self::Promote | Self::Notify => true,
            Self::LookAtTarget
            | Self::Look
            | Self::Fence
            | Self::StopRequests
            | Self::CatchUp
            | Self::AwaitLag
            | Self::Grant
            | Self::Admit
            | Self::Capacity
            | Self::Rebuild
            | Self::Traffic
            | Self::Verify
            | Self::Clients
            | Self::Custom
            | Self::CustomCheck
            | Self::Pause => false,
        }
    }

    /// What manifests call steps of this role.
    pub const fn kind(self) -> Option<&'static str> {
        match self {
            Self::LookAtTarget | Self::Look => Some("look"),
            Self::Fence | Self::StopRequests => Some("fence"),
            Self::CatchUp | Self::AwaitLag => Some("data"),
            Self::Promote | Self::Admit => Some("promotion"),
            Self::Capacity => Some("capacity"),
            Self::Traffic => Some("traffic"),
            Self::Verify => Some("verify"),
            Self::Notify => Some("notice"),
            Self::Grant | Self::Rebuild | Self::Clients | Self::Custom | Self::CustomCheck | Self::Pause => None,
        }
    }
}

/// What manifests call steps, with their rank: in every plan a kind of a lower rank comes before one of a higher rank.
pub const KINDS: &[(&str, u8)] = &[
    ("look", 0),
    ("fence", 1),
    ("promotion", 2),
    ("capacity", 1),
    ("data", 1),
    ("traffic", 3),
    ("verify", 4),
    ("notice", 5),
];

/// The system that carries out an action.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum System {
    /// The coordinators themselves, by a commit.
    Mesh,
    Rds,
    Postgresql,
    Route53,
    /// The server of a zone that is not in Route 53.
    Dns,
    ApiGateway,
    Cloudwatch,
    /// A command of the operator's own, by its name in the agent's configuration.
    Hook,
    Http,
    Sns,
    /// A program on the agent's host that its configuration allows.
    Program,
    /// An AWS service that a module of [`crate::kinds`] knows.
    Kind,
}

impl Action {
    pub const fn role(&self) -> Role {
        match self {
            Self::Rds(step) => step.role(),
            Self::Postgres(step) => step.role(),
            Self::Route53Check { .. } | Self::SteerCheck { .. } | Self::DnsCheck { .. } | Self::MeshDnsCheck { .. } => {
                Role::Look
            }
            Self::HookFence { .. } => Role::Fence,
            Self::ApiGatewayClose { .. } => Role::StopRequests,
            Self::Grant => Role::Grant,
            Self::HookUnfence { .. } | Self::ApiGatewayOpen { .. } => Role::Admit,
            Self::Route53Replace { .. }
            | Self::Route53CreateToken { .. }
            | Self::Route53HealthCheck { .. }
            | Self::Route53SetUp { .. }
            | Self::SteerMove { .. }
            | Self::DnsReplace { .. }
            | Self::DnsCreateToken { .. }
            | Self::MeshDnsAnswer { .. } => Role::Traffic,
            Self::HttpVerify { .. } => Role::Verify,
            Self::ClientsLeave { .. } | Self::ResolversAnswer { .. } => Role::Clients,
            Self::SnsNotify { .. } | Self::Notify { .. } => Role::Notify,
            Self::RunProgram { program } if program.run.is_empty() => Role::CustomCheck,
            Self::RunProgram { .. } => Role::Custom,
            Self::Wait { .. } | Self::Approve { .. } | Self::OtherRun { .. } => Role::Pause,
            Self::Kind { act } => act.facts().role,
        }
    }

    pub const fn system(&self) -> System {
        match self {
            Self::Grant | Self::Wait { .. } | Self::Approve { .. } | Self::OtherRun { .. } => System::Mesh,
            Self::Rds(_) => System::Rds,
            Self::Route53Check { .. }
            | Self::Route53Replace { .. }
            | Self::Route53CreateToken { .. }
            | Self::Route53HealthCheck { .. }
            | Self::Route53SetUp { .. }
            | Self::SteerCheck { .. }
            | Self::SteerMove { .. } => System::Route53,
            Self::DnsCheck { .. }
            | Self::DnsReplace { .. }
            | Self::DnsCreateToken { .. }
            | Self::MeshDnsCheck { .. }
            | Self::ResolversAnswer { .. }
            | Self::MeshDnsAnswer { .. } => System::Dns,
            Self::Postgres(_) => System::Postgresql,
            Self::ClientsLeave { .. } => System::Cloudwatch,
            Self::HookFence { .. } | Self::HookUnfence { .. } => System::Hook,
            Self::ApiGatewayClose { .. } | Self::ApiGatewayOpen { .. } => System::ApiGateway,
            Self::HttpVerify { .. } | Self::Notify { .. } => System::Http,
            Self::SnsNotify { .. } => System::Sns,
            Self::RunProgram { .. } => System::Program,
            Self::Kind { .. } => System::Kind,
        }
    }

    /// Does it change anything outside?
    pub const fn mutates(&self) -> bool {
        self.role().mutates()
    }

    /// Does it make a region one that can write, or let it write again?
    pub const fn lets_write(&self) -> bool {
        self.role().lets_write()
    }

    /// Does it make a region's database one that can be written?
    pub const fn is_promotion(&self) -> bool {
        matches!(self.role(), Role::Promote)
    }

    /// Is it carried out by a PostgreSQL server or on its host?
    pub const fn is_postgres(&self) -> bool {
        matches!(self.system(), System::Postgresql)
    }

    /// Is it about a copy of data that every region writes?
    pub const fn is_of_multi_writer(&self) -> bool {
        matches!(self, Self::Kind { act } if act.is_of_multi_writer())
    }

    /// Does it look at the target's copy of the data?
    pub const fn looks_at_replica(&self) -> bool {
        matches!((self.role(), self.is_of_multi_writer()), (Role::LookAtTarget, _) | (Role::Look, true))
    }

    /// Does it look whether a name can be moved?
    pub const fn looks_at_name(&self) -> bool {
        matches!((self.system(), self.role()), (System::Route53 | System::Dns, Role::Look))
    }

    /// Does the provider itself refuse it when it is older than what is there? Otherwise an outstanding call must be
    /// waited out before the next one on the same resource. Each change of records carries the fencing token in its batch,
    /// a late health check is used by no record, and what moves a name by health checks calls nobody.
    pub const fn provider_checked(&self) -> bool {
        matches!((self.system(), self.role()), (System::Route53 | System::Dns, Role::Traffic))
    }
}
