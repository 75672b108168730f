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
    /// The resolvers of a region.
    Dns,
    Cloudwatch,
    /// An operator's command, named in the agent's configuration.
    Hook,
    Http,
    Sns,
    /// A program on the agent's host that its configuration allows.
    Program,
    /// The provider of a kind of resource.
    Resource,
}

impl Action {
    pub fn role(&self) -> Role {
        match self {
            Self::HookFence { .. } => Role::Fence,
            Self::Grant => Role::Grant,
            Self::HookUnfence { .. } => Role::Admit,
            Self::HttpVerify { .. } => Role::Verify,
            Self::ClientsLeave { .. } | Self::ResolversAnswer { .. } => Role::Clients,
            Self::SnsNotify { .. } | Self::Notify { .. } => Role::Notify,
            Self::RunProgram { program } if program.run.is_empty() => Role::CustomCheck,
            Self::RunProgram { .. } => Role::Custom,
            Self::Wait { .. } | Self::Approve { .. } | Self::OtherRun { .. } | Self::Rehearse => Role::Pause,
            Self::Resource(step) => step.role(),
        }
    }

    pub const fn system(&self) -> System {
        match self {
            Self::Grant | Self::Wait { .. } | Self::Approve { .. } | Self::OtherRun { .. } | Self::Rehearse => {
                System::Mesh
            }
            Self::ResolversAnswer { .. } => System::Dns,
            Self::ClientsLeave { .. } => System::Cloudwatch,
            Self::HookFence { .. } | Self::HookUnfence { .. } => System::Hook,
            Self::HttpVerify { .. } | Self::Notify { .. } => System::Http,
            Self::SnsNotify { .. } => System::Sns,
            Self::RunProgram { .. } => System::Program,
            Self::Resource(_) => System::Resource,
        }
    }

    /// Whether it changes an external system.
    pub fn mutates(&self) -> bool {
        self.role().mutates()
    }

    /// Whether it enables writes in a region.
    pub fn lets_write(&self) -> bool {
        self.role().lets_write()
    }

    /// Whether it makes a region's database writable.
    pub fn is_promotion(&self) -> bool {
        matches!(self.role(), Role::Promote)
    }
}
