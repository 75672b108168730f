//! A whole mesh for one test: three coordinators, six agents and the AWS double as real processes, which a test may
//! kill, restart and disturb, and whose double is the checker.
//!
//! The programs are those beside this test's own executable's directory: `cargo build --workspace --bins` makes them,
//! `make test` does so first.

#![allow(clippy::wildcard_enum_match_arm, reason = "a test expects few variants")]
#![allow(clippy::panic, clippy::indexing_slicing, reason = "a harness error fails the test")]

pub mod application;
pub mod assertions;
pub mod auto_failover;
pub mod chaos;
pub mod clocks;
pub mod copying;
pub mod ctl;
pub mod external_client;
pub mod fault;
pub mod harness;
pub mod health_routing;
pub mod histories;
pub mod manual;
pub mod many_services;
pub mod mounts;
pub mod orders;
pub mod policies;
pub mod power;
pub mod processes;
pub mod random_operator;
pub mod relay;
pub mod terminal;
pub mod wan_harness;
pub mod write_checker;
pub mod writing;

pub use ctl::CommandOutput;
pub use external_client::ExternalClient;
pub use harness::Harness;
pub use orders::OrdersHarness;
pub use terminal::Terminal;
pub use wan_harness::WanHarness;

use std::path::PathBuf;

/// Where cargo puts binaries: two levels above a test executable, `target/<profile>/deps/<test>`.
/// `MESH_BINARIES` names another directory, such as that of a release build.
pub fn binaries() -> PathBuf {
    if let Some(dir) = std::env::var_os("MESH_BINARIES") {
        return std::path::absolute(dir).expect("MESH_BINARIES is a path");
    }
    let current_exe = std::env::current_exe().expect("a running test has an executable");
    let profile = current_exe.parent().and_then(|deps| deps.parent()).expect("a test lies in target/<profile>/deps");
    profile.to_owned()
}

/// The AWS command line that `tests/install.sh` has installed. A test that needs it is skipped without it.
pub fn aws_command() -> Option<PathBuf> {
    let venv = std::env::var_os("MESH_VENV").map_or_else(|| binaries().with_file_name("venv"), PathBuf::from);
    let program = std::path::absolute(venv.join("bin/aws")).ok().filter(|path| path.is_file());
    if program.is_none() {
        eprintln!("SKIPPED: the AWS command line is missing: run `tests/install.sh {}`", venv.display());
    }
    program
}
