//! One call of the real `meshctl`.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use serde_json::Value;

/// Longer than any command that waits for a run in these tests.
const TIMEOUT: Duration = Duration::from_secs(300);
/// A command's default timeout for finding a coordinator. It allows for a busy machine.
const CONNECT_TIMEOUT_SECONDS: &str = "40";

/// A command's output.
#[derive(Clone, Debug)]
pub struct CommandOutput {
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
}

impl CommandOutput {
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("no JSON ({error}): {self:?}"))
    }

    /// Its output must have this in it.
    #[track_caller]
    pub fn assert_contains(self, text: &str) -> Self {
        assert!(self.stdout.contains(text), "no `{text}` in {}", self.stdout);
        self
    }

    /// The command must have ended with this code.
    #[track_caller]
    pub fn expect(self, code: i32) -> Self {
        assert_eq!(self.code, code, "stdout: {}\nstderr: {}", self.stdout, self.stderr);
        self
    }
}

pub async fn meshctl(profile: &Path, args: &[&str]) -> CommandOutput {
    meshctl_in(Path::new("."), profile, args).await
}

pub(crate) async fn meshctl_in(directory: &Path, profile: &Path, args: &[&str]) -> CommandOutput {
    let program = crate::binaries().join("meshctl");
    let child = tokio::process::Command::new(&program)
        .args(if args.contains(&"--timeout") { [].as_slice() } else { &["--timeout", CONNECT_TIMEOUT_SECONDS] })
        .args(args)
        .current_dir(directory)
        .env("MESH_PROFILE", profile)
        .env("NO_COLOR", "1")
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let output = tokio::time::timeout(TIMEOUT, child)
        .await
        .unwrap_or_else(|_| panic!("meshctl {args:?} did not end"))
        .unwrap_or_else(|error| panic!("{}: {error}: `cargo build --workspace --bins` first", program.display()));
    CommandOutput {
        code: output.status.code().unwrap_or(-1),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}
