//! The role of each action, and the system that carries it out. All rules about steps derive from these two: which
//! steps prove a region fenced, need write authority, cannot be undone, or wait for older calls.
//!
//! A new action that is missing here does not compile.

use super::Action;

pub use crate::model::role::StepRole;

/// The names that manifests use for groups of steps, with their rank. In every plan, a lower rank comes first.
pub const STEP_KINDS: &[(&str, u8)] = &[
    ("preflight", 0),
    ("fence", 1),
    ("promotion", 2),
    ("capacity", 1),
    ("data", 1),
    ("traffic", 3),
    ("verify", 4),
    ("notification", 5),
];

/// The system that carries out an action.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TargetSystem {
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
    pub fn role(&self) -> StepRole {
        match self {
            Self::HookFence { .. } => StepRole::Fence,
            Self::Grant => StepRole::Grant,
            Self::HookUnfence { .. } => StepRole::Unfence,
            Self::HttpVerify { .. } => StepRole::Verify,
            Self::AwaitClientDrain { .. } | Self::AwaitDnsPropagation { .. } => StepRole::Drain,
            Self::SnsNotify { .. } | Self::Notify { .. } => StepRole::Notify,
            Self::RunProgram { program } if program.run.is_empty() => StepRole::CustomCheck,
            Self::RunProgram { .. } => StepRole::Custom,
            Self::Wait { .. } | Self::Approve { .. } | Self::ChildRun { .. } | Self::Preflight => StepRole::Pause,
            Self::Resource(step) => step.role(),
        }
    }

    pub const fn system(&self) -> TargetSystem {
        match self {
            Self::Grant | Self::Wait { .. } | Self::Approve { .. } | Self::ChildRun { .. } | Self::Preflight => {
                TargetSystem::Mesh
            }
            Self::AwaitDnsPropagation { .. } => TargetSystem::Dns,
            Self::AwaitClientDrain { .. } => TargetSystem::Cloudwatch,
            Self::HookFence { .. } | Self::HookUnfence { .. } => TargetSystem::Hook,
            Self::HttpVerify { .. } | Self::Notify { .. } => TargetSystem::Http,
            Self::SnsNotify { .. } => TargetSystem::Sns,
            Self::RunProgram { .. } => TargetSystem::Program,
            Self::Resource(_) => TargetSystem::Resource,
        }
    }

    /// Whether it changes an external system.
    pub fn mutates(&self) -> bool {
        self.role().mutates()
    }

    /// Whether it enables writes in a region.
    pub fn enables_writes(&self) -> bool {
        self.role().enables_writes()
    }

    /// Whether it makes a region's database writable.
    pub fn is_promotion(&self) -> bool {
        matches!(self.role(), StepRole::Promote)
    }
}
