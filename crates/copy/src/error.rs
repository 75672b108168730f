use std::io;
use std::path::{Path, PathBuf};

use crate::aws::CallError;

/// Why a copy ended. What it has done stays, and the same command continues from there.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    #[error(transparent)]
    Call(#[from] CallError),
    /// The state of one of the two sides forbids it.
    #[error("{reason}")]
    Refused { reason: String, hint: Option<String> },
    #[error("cannot {operation} {}: {source}", .path.display())]
    File { operation: &'static str, path: PathBuf, source: io::Error },
}

impl CopyError {
    pub(crate) fn refused(reason: impl Into<String>) -> Self {
        Self::Refused { reason: reason.into(), hint: None }
    }

    pub(crate) fn hint(self, hint: impl Into<String>) -> Self {
        match self {
            Self::Refused { reason, .. } => Self::Refused { reason, hint: Some(hint.into()) },
            other @ (Self::Call(_) | Self::File { .. }) => other,
        }
    }

    /// A changes-only copy has lost its starting point.
    pub(crate) fn progress_lost(state_dir: &Path) -> Self {
        let reason = format!(
            "this copy has no saved progress in {}, so it would miss every change that was made before now",
            state_dir.display()
        );
        Self::refused(reason).hint(
            "run it where it was started, or move that directory here. Only if both sides are equal now \
             (`meshctl tools copy verify`), start it with --begin. Otherwise see docs/tools/copy.md, \"Lost progress\"",
        )
    }

    pub(crate) fn emptied(source: &str, deleted: u64, remaining: u64) -> Self {
        let reason = format!(
            "{source} has shrunk by {deleted}, and only {remaining} are left: the copy has stopped before it deletes more in \
             the target, which may be the only copy"
        );
        Self::refused(reason).hint("to apply these deletions to the target too, add --allow-deletions")
    }

    pub(crate) fn file(operation: &'static str, path: &Path) -> impl Fn(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::File { operation, path: path.clone(), source }
    }
}
