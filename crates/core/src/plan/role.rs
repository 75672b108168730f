//! The role of each action, and the system that carries it out. All rules about steps derive from these two: which
//! steps prove a region closed, need write authority, cannot be undone, or wait for older calls.
//!
//! A new action that is missing here does not compile.

use super::Action;

pub use crate::model::role::Role;

/// The names that manifests use for groups of steps, with their rank. In every plan, a lower rank comes first.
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
    /// An operator's command, named in the agent's configuration.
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
            Self::Dns(step) => step.role(),
            Self::ApiGateway(step) => step.role(),
            Self::HookFence { .. } => Role::Fence,
            Self::Grant => Role::Grant,
            Self::HookUnfence { .. } => Role::Admit,
            Self::HttpVerify { .. } => Role::Verify,
            Self::ClientsLeave { .. } | Self::ResolversAnswer { .. } => Role::Clients,
            Self::SnsNotify { .. } | Self::Notify { .. } => Role::Notify,
            Self::RunProgram { program } if program.run.is_empty() => Role::CustomCheck,
            Self::RunProgram { .. } => Role::Custom,
            Self::Wait { .. } | Self::Approve { .. } | Self::OtherRun { .. } | Self::Rehearse => Role::Pause,
            Self::Kind { act } => act.facts().role,
        }
    }

    pub const fn system(&self) -> System {
        match self {
            Self::Grant | Self::Wait { .. } | Self::Approve { .. } | Self::OtherRun { .. } | Self::Rehearse => {
                System::Mesh
            }
            Self::Rds(_) => System::Rds,
            Self::Dns(step) => step.system(),
            Self::ResolversAnswer { .. } => System::Dns,
            Self::Postgres(_) => System::Postgresql,
            Self::ClientsLeave { .. } => System::Cloudwatch,
            Self::HookFence { .. } | Self::HookUnfence { .. } => System::Hook,
            Self::ApiGateway(_) => System::ApiGateway,
            Self::HttpVerify { .. } | Self::Notify { .. } => System::Http,
            Self::SnsNotify { .. } => System::Sns,
            Self::RunProgram { .. } => System::Program,
            Self::Kind { .. } => System::Kind,
        }
    }

    /// Whether it changes an external system.
    pub const fn mutates(&self) -> bool {
        self.role().mutates()
    }

    /// Whether it enables writes in a region.
    pub const fn lets_write(&self) -> bool {
        self.role().lets_write()
    }

    /// Whether it makes a region's database writable.
    pub const fn is_promotion(&self) -> bool {
        matches!(self.role(), Role::Promote)
    }

    /// Whether it runs on a PostgreSQL server or its host.
    pub const fn is_postgres(&self) -> bool {
        matches!(self.system(), System::Postgresql)
    }

    /// Whether it acts on data that every region writes.
    pub const fn is_of_multi_writer(&self) -> bool {
        matches!(self, Self::Kind { act } if act.is_of_multi_writer())
    }

    /// Whether it checks the target's copy of the data.
    pub const fn looks_at_replica(&self) -> bool {
        matches!((self.role(), self.is_of_multi_writer()), (Role::LookAtTarget, _) | (Role::Look, true))
    }

    /// Whether it checks that a name can be moved.
    pub const fn looks_at_name(&self) -> bool {
        matches!((self, self.role()), (Self::Dns(_), Role::Look))
    }

    /// Whether the provider itself refuses the call if a newer change exists. Otherwise an outstanding call must expire
    /// before the next one on the same resource. Each change of records carries the fencing token in its batch, no
    /// record uses a late health check, and a move by health checks makes no call.
    pub const fn provider_checked(&self) -> bool {
        matches!((self, self.role()), (Self::Dns(_), Role::Traffic))
    }
}
