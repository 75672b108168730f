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
    #[error("cannot {attempted} {}: {source}", .path.display())]
    File { attempted: &'static str, path: PathBuf, source: io::Error },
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

    pub(crate) fn file(attempted: &'static str, path: &Path) -> impl Fn(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::File { attempted, path: path.clone(), source }
    }
}
