//! What happens when the disk or consensus fails: the process ends, and its supervisor starts it again.
//!
//! After a failed write or fsync the content of the disk is unknown (the kernel may have dropped the dirty pages), so
//! continuing could acknowledge data that is lost. A restart reads what is really on disk. A coordinator without its
//! consensus task would still answer requests, but take part in no decision.

use std::fmt;
use std::sync::Arc;

use super::StoreError;

/// EX_IOERR of sysexits.h.
pub const EXIT_CODE: i32 = 74;

/// EX_SOFTWARE of sysexits.h.
pub const EXIT_CONSENSUS: i32 = 70;

/// The handler for failures that this process cannot repair. Tests substitute their own.
#[derive(Clone)]
pub struct FatalHandler(Arc<Hook>);

type Hook = dyn Fn(FatalKind, &str) + Send + Sync;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FatalKind {
    Storage,
    Consensus,
    /// This version cannot apply what a newer version committed.
    Version,
}

impl FatalHandler {
    pub fn new(hook: impl Fn(&str) + Send + Sync + 'static) -> Self {
        Self(Arc::new(move |_, reason| hook(reason)))
    }

    pub fn exit_process() -> Self {
        Self(Arc::new(|kind, reason| match kind {
            FatalKind::Storage => {
                let next = match reason.contains("os error 28") {
                    true => "the disk is full: make room, then start this coordinator again",
                    false => "check the disk, then start this coordinator again: it recovers from what is on the disk",
                };
                tracing::error!(reason, next, exit_code = EXIT_CODE, "storage failed; the process ends");
                std::process::exit(EXIT_CODE);
            }
            FatalKind::Version => {
                tracing::error!(reason, exit_code = EXIT_CONSENSUS, "this version cannot take part; the process ends");
                std::process::exit(EXIT_CONSENSUS);
            }
            FatalKind::Consensus => {
                let next = "start this coordinator again: what was acknowledged is on its disk";
                tracing::error!(reason, next, exit_code = EXIT_CONSENSUS, "consensus failed; the process ends");
                std::process::exit(EXIT_CONSENSUS);
            }
        }))
    }

    /// Reports that the disk failed.
    pub fn storage(&self, reason: &str) {
        (self.0)(FatalKind::Storage, reason);
    }

    /// Reports that this version cannot apply what the other coordinators have applied.
    pub fn version(&self, error: &StoreError) {
        (self.0)(FatalKind::Version, &error.to_string());
    }

    /// Reports that this node no longer takes part in consensus.
    pub fn consensus(&self, reason: &str) {
        (self.0)(FatalKind::Consensus, reason);
    }

    /// Ends the process. If a test's hook returns instead, returns the corresponding error.
    pub fn fail(&self, attempted: &str, error: impl fmt::Display) -> StoreError {
        let reason = format!("{attempted}: {error}");
        self.storage(&reason);
        StoreError::Failed(reason)
    }
}

impl fmt::Debug for FatalHandler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Fatal")
    }
}
