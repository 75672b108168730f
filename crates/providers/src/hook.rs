//! The operator's own commands on the agent's host. A manifest only names a hook. Its program and arguments are defined
//! in the agent's configuration, so no text from a manifest is ever part of a command line.
//!
//! A command sees a minimal environment that describes the request: `MESH_SERVICE`, `MESH_REGION`, `MESH_GENERATION`,
//! `MESH_RUN`, `MESH_KEY` (the same for every attempt), `MESH_STEP` and `MESH_HOOK`. It must refuse a generation older
//! than the last one that it handled. If it exceeds its timeout, it is killed with all its child processes.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::Duration;

use mesh_core::plan::Action;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_provider_api::config::HookConfig;
use tokio::process::Command;

use crate::process::{self, PATH, ProcessError, ProcessOutput, describe_exit};

/// Exit codes of the check command.
const FENCED: i32 = 0;
const UNFENCED: i32 = 1;

pub(crate) struct Hooks(pub BTreeMap<String, HookConfig>);

impl Hooks {
    pub(crate) async fn observe(&self, job: &Job) -> ResourceObservation {
        let Some((name, hook, fencing)) = self.for_job(job) else {
            return ResourceObservation::blocked(self.unknown_hook_message(job));
        };
        let output = run(&hook.check, job, name, hook.timeout).await;
        match output.map(|output| (output.code(), output.stderr)) {
            Ok((Some(code @ (FENCED | UNFENCED)), _)) if (code == FENCED) == fencing => {
                ResourceObservation::Satisfied { read_back: format!("{{\"hook\":\"{name}\",\"closed\":{fencing}}}") }
            }
            Ok((Some(FENCED | UNFENCED), _)) => {
                ResourceObservation::Ready { before: format!("{{\"closed\":{}}}", !fencing) }
            }
            Ok((code, stderr)) => {
                ResourceObservation::Unreadable { reason: format!("check of {name} {}{stderr}", describe_exit(code)) }
            }
            Err(reason) => ResourceObservation::Unreadable { reason: format!("check of {name}: {reason}") },
        }
    }

    pub(crate) async fn call(&self, job: &Job) -> CallResult {
        let Some((name, hook, fencing)) = self.for_job(job) else {
            return CallResult::Rejected { reason: self.unknown_hook_message(job) };
        };
        let command = if fencing { &hook.fence } else { &hook.unfence };
        match run(command, job, name, hook.timeout).await {
            Ok(output) if output.code() == Some(0) => CallResult::Accepted { reference: job.key.clone() },
            // A failed command may have done everything or nothing; the check finds out.
            Ok(output) => {
                CallResult::Unknown { reason: format!("{name} {}{}", describe_exit(output.code()), output.stderr) }
            }
            Err(ProcessError::NotStarted(reason)) => CallResult::NotApplied { reason: format!("{name}: {reason}") },
            Err(error) => CallResult::Unknown { reason: format!("{name}: {error}") },
        }
    }

    /// Returns the hook's name, its commands, and whether the job fences the region.
    fn for_job<'a>(&'a self, job: &'a Job) -> Option<(&'a str, &'a HookConfig, bool)> {
        let (Action::HookFence { hook: name } | Action::HookUnfence { hook: name }) = &job.action else { return None };
        let fencing = matches!(job.action, Action::HookFence { .. });
        Some((name, self.0.get(name)?, fencing))
    }

    fn unknown_hook_message(&self, job: &Job) -> String {
        let configured: Vec<&str> = self.0.keys().map(String::as_str).collect();
        let resource = job.action.resource(&job.region);
        format!("this agent's configuration has no {resource}; its hooks: {}", configured.join(", "))
    }
}

async fn run(argv: &[String], job: &Job, hook: &str, timeout_ms: u64) -> Result<ProcessOutput, ProcessError> {
    let Some((program, arguments)) = argv.split_first() else {
        return Err(ProcessError::NotStarted("no command is configured".to_owned()));
    };
    let mut command = Command::new(program);
    command.args(arguments).env_clear().env("PATH", PATH).current_dir("/").stdin(Stdio::null());
    process::set_job_environment(&mut command, job);
    command.env("MESH_HOOK", hook);
    process::run(command, Duration::from_millis(timeout_ms), 0).await
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use mesh_core::model::ids::RegionId;

    use super::*;
    use crate::test_jobs::job;

    /// A fence backed by a file, which exists while the region is fenced.
    struct FileFence {
        dir: tempfile::TempDir,
        hooks: Hooks,
    }

    impl FileFence {
        fn new(fence: &str, timeout: u64) -> Self {
            let dir = tempfile::tempdir().expect("a directory");
            let shell = |script: &str| {
                let script = script.replace("GATE", &dir.path().join("closed").display().to_string());
                ["/bin/sh", "-c", &script].map(str::to_owned).to_vec()
            };
            let hook = HookConfig {
                fence: shell(fence),
                unfence: shell("rm -f GATE"),
                check: shell("if [ -e GATE ]; then exit 0; else exit 1; fi"),
                timeout,
            };
            Self { hooks: Hooks(BTreeMap::from([("gate".to_owned(), hook)])), dir }
        }

        fn file(&self, name: &str) -> PathBuf {
            self.dir.path().join(name)
        }
    }

    const LONG_TIMEOUT_MS: u64 = 50_000;

    fn fence() -> Job {
        job("hook-fence-gate", Action::HookFence { hook: "gate".to_owned() })
    }

    fn unfence() -> Job {
        job("hook-unfence-gate", Action::HookUnfence { hook: "gate".to_owned() })
    }

    #[tokio::test]
    async fn hooks_fence_unfence_and_report_the_state_by_exit_code() {
        let gate = FileFence::new("touch GATE", LONG_TIMEOUT_MS);
        assert!(matches!(gate.hooks.observe(&fence()).await, ResourceObservation::Ready { .. }));
        assert!(matches!(gate.hooks.observe(&unfence()).await, ResourceObservation::Satisfied { .. }));
        assert!(matches!(gate.hooks.call(&fence()).await, CallResult::Accepted { .. }));
        assert!(matches!(gate.hooks.observe(&fence()).await, ResourceObservation::Satisfied { .. }));
        assert!(matches!(gate.hooks.observe(&unfence()).await, ResourceObservation::Ready { .. }));
        assert!(matches!(gate.hooks.call(&unfence()).await, CallResult::Accepted { .. }));
        assert!(matches!(gate.hooks.observe(&fence()).await, ResourceObservation::Ready { .. }));
    }

    #[tokio::test]
    async fn a_command_receives_the_request_and_nothing_of_the_agent_s_environment() {
        let gate = FileFence::new("env > GATE", LONG_TIMEOUT_MS);
        let request = fence();
        assert!(matches!(gate.hooks.call(&request).await, CallResult::Accepted { .. }));
        let observed = std::fs::read_to_string(gate.file("closed")).expect("it ran");
        for line in [
            format!("MESH_SERVICE={}", request.service),
            format!("MESH_REGION={}", request.region),
            format!("MESH_GENERATION={}", request.token.generation),
            format!("MESH_KEY={}", request.key),
            "MESH_HOOK=gate".to_owned(),
        ] {
            assert!(observed.lines().any(|actual| actual == line), "{line}: {observed}");
        }
        assert!(!observed.contains("CARGO"), "{observed}");
    }

    #[tokio::test]
    async fn a_command_that_fails_may_have_done_it_and_the_check_decides() {
        let gate = FileFence::new("touch GATE; echo no room >&2; exit 3", LONG_TIMEOUT_MS);
        let CallResult::Unknown { reason } = gate.hooks.call(&fence()).await else { panic!("not known") };
        assert!(reason.contains("exit code 3: no room"), "{reason}");
        assert!(matches!(gate.hooks.observe(&fence()).await, ResourceObservation::Satisfied { .. }));
    }

    #[tokio::test]
    async fn a_command_that_does_not_end_is_killed_with_all_that_it_started() {
        let gate = FileFence::new("(sleep 1000; touch GATE) & echo $! > GATE.pid; wait", 2_000);
        let CallResult::Unknown { reason } = gate.hooks.call(&fence()).await else { panic!("not known") };
        assert!(reason.contains("was killed"), "{reason}");
        let pid = std::fs::read_to_string(gate.file("closed.pid")).expect("it began");
        let stat = PathBuf::from(format!("/proc/{}/stat", pid.trim()));
        for _ in 0..3_000 {
            // The process may not have been reaped yet.
            let state = std::fs::read_to_string(&stat).unwrap_or_default();
            if state.is_empty() || state.contains(") Z ") {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("what it started goes on");
    }

    #[tokio::test]
    async fn background_children_are_killed_and_not_awaited() {
        let gate = FileFence::new("sleep 1000 & touch GATE", LONG_TIMEOUT_MS);
        assert!(matches!(gate.hooks.call(&fence()).await, CallResult::Accepted { .. }));
    }

    #[tokio::test]
    async fn a_failed_check_is_unreadable() {
        let mut gate = FileFence::new("touch GATE", LONG_TIMEOUT_MS);
        for hook in gate.hooks.0.values_mut() {
            hook.check = ["/bin/sh", "-c", "exit 2"].map(str::to_owned).to_vec();
        }
        assert!(matches!(gate.hooks.observe(&fence()).await, ResourceObservation::Unreadable { .. }));
        for hook in gate.hooks.0.values_mut() {
            hook.check = vec!["/nowhere/at-all".to_owned()];
            hook.fence = vec!["/nowhere/at-all".to_owned()];
        }
        assert!(matches!(gate.hooks.observe(&fence()).await, ResourceObservation::Unreadable { .. }));
        assert!(matches!(gate.hooks.call(&fence()).await, CallResult::NotApplied { .. }), "it never began");
    }

    #[tokio::test]
    async fn a_hook_that_is_not_configured_here_is_not_run() {
        let gate = FileFence::new("touch GATE", LONG_TIMEOUT_MS);
        let other = Job { region: RegionId::new("us-east-1").expect("a region"), ..fence() };
        let other = Job { action: Action::HookFence { hook: "other".to_owned() }, ..other };
        let ResourceObservation::Blocked { reason } = gate.hooks.observe(&other).await else { panic!("blocked") };
        assert!(reason.to_string().contains("no hook/us-east-1/other; its hooks: gate"), "{reason}");
        assert!(matches!(gate.hooks.call(&other).await, CallResult::Rejected { .. }));
    }
}
