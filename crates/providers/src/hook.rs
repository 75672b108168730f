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
use mesh_core::plan::job::{CallResult, Job, Observation};
use mesh_provider_api::config::HookConfig;
use tokio::process::Command;

use crate::process::{self, Ended, Failed, PATH, exit};

/// Exit codes of the check command.
const CLOSED: i32 = 0;
const OPEN: i32 = 1;

pub(crate) struct Hooks(pub BTreeMap<String, HookConfig>);

impl Hooks {
    pub(crate) async fn observe(&self, job: &Job) -> Observation {
        let Some((name, hook, closing)) = self.for_job(job) else {
            return Observation::blocked(self.unknown(job));
        };
        let ended = run(&hook.check, job, name, hook.timeout).await;
        match ended.map(|ended| (ended.code(), ended.said)) {
            Ok((Some(code @ (CLOSED | OPEN)), _)) if (code == CLOSED) == closing => {
                Observation::Satisfied { read_back: format!("{{\"hook\":\"{name}\",\"closed\":{closing}}}") }
            }
            Ok((Some(CLOSED | OPEN), _)) => Observation::Ready { before: format!("{{\"closed\":{}}}", !closing) },
            Ok((code, said)) => Observation::Unreadable { reason: format!("check of {name} {}{said}", exit(code)) },
            Err(reason) => Observation::Unreadable { reason: format!("check of {name}: {reason}") },
        }
    }

    pub(crate) async fn call(&self, job: &Job) -> CallResult {
        let Some((name, hook, closing)) = self.for_job(job) else {
            return CallResult::Rejected { reason: self.unknown(job) };
        };
        let command = if closing { &hook.fence } else { &hook.unfence };
        match run(command, job, name, hook.timeout).await {
            Ok(ended) if ended.code() == Some(0) => CallResult::Accepted { reference: job.key.clone() },
            // A failed command may have done everything or nothing; the check finds out.
            Ok(ended) => CallResult::Unknown { reason: format!("{name} {}{}", exit(ended.code()), ended.said) },
            Err(Failed::NotStarted(reason)) => CallResult::NotApplied { reason: format!("{name}: {reason}") },
            Err(failed) => CallResult::Unknown { reason: format!("{name}: {failed}") },
        }
    }

    /// Returns the hook's name, its commands, and whether the job closes the region.
    fn for_job<'a>(&'a self, job: &'a Job) -> Option<(&'a str, &'a HookConfig, bool)> {
        let (Action::HookFence { hook: name } | Action::HookUnfence { hook: name }) = &job.action else { return None };
        let closing = matches!(job.action, Action::HookFence { .. });
        Some((name, self.0.get(name)?, closing))
    }

    fn unknown(&self, job: &Job) -> String {
        let known: Vec<&str> = self.0.keys().map(String::as_str).collect();
        let wanted = job.action.resource(&job.region);
        format!("this agent's configuration has no {wanted}; its hooks: {}", known.join(", "))
    }
}

async fn run(words: &[String], job: &Job, hook: &str, timeout_ms: u64) -> Result<Ended, Failed> {
    let Some((program, arguments)) = words.split_first() else {
        return Err(Failed::NotStarted("no command is configured".to_owned()));
    };
    let mut command = Command::new(program);
    command.args(arguments).env_clear().env("PATH", PATH).current_dir("/").stdin(Stdio::null());
    process::describe(&mut command, job);
    command.env("MESH_HOOK", hook);
    process::run(command, Duration::from_millis(timeout_ms), 0).await
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use mesh_core::model::ids::RegionId;

    use super::*;
    use crate::test_jobs::job;

    /// A fence that is a file: there is one when it is closed.
    struct Gate {
        dir: tempfile::TempDir,
        hooks: Hooks,
    }

    impl Gate {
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

    const PLENTY: u64 = 50_000;

    fn fence() -> Job {
        job("hook-fence-gate", Action::HookFence { hook: "gate".to_owned() })
    }

    fn unfence() -> Job {
        job("hook-unfence-gate", Action::HookUnfence { hook: "gate".to_owned() })
    }

    #[tokio::test]
    async fn exit_codes_close_open_and_tell_which() {
        let gate = Gate::new("touch GATE", PLENTY);
        assert!(matches!(gate.hooks.observe(&fence()).await, Observation::Ready { .. }));
        assert!(matches!(gate.hooks.observe(&unfence()).await, Observation::Satisfied { .. }));
        assert!(matches!(gate.hooks.call(&fence()).await, CallResult::Accepted { .. }));
        assert!(matches!(gate.hooks.observe(&fence()).await, Observation::Satisfied { .. }));
        assert!(matches!(gate.hooks.observe(&unfence()).await, Observation::Ready { .. }));
        assert!(matches!(gate.hooks.call(&unfence()).await, CallResult::Accepted { .. }));
        assert!(matches!(gate.hooks.observe(&fence()).await, Observation::Ready { .. }));
    }

    #[tokio::test]
    async fn a_command_knows_what_is_wanted_and_nothing_of_the_agent_s_environment() {
        let gate = Gate::new("env > GATE", PLENTY);
        let wanted = fence();
        assert!(matches!(gate.hooks.call(&wanted).await, CallResult::Accepted { .. }));
        let seen = std::fs::read_to_string(gate.file("closed")).expect("it ran");
        for line in [
            format!("MESH_SERVICE={}", wanted.service),
            format!("MESH_REGION={}", wanted.region),
            format!("MESH_GENERATION={}", wanted.token.generation),
            format!("MESH_KEY={}", wanted.key),
            "MESH_HOOK=gate".to_owned(),
        ] {
            assert!(seen.lines().any(|known| known == line), "{line}: {seen}");
        }
        assert!(!seen.contains("CARGO"), "{seen}");
    }

    #[tokio::test]
    async fn a_command_that_fails_may_have_done_it_and_the_check_tells() {
        let gate = Gate::new("touch GATE; echo no room >&2; exit 3", PLENTY);
        let CallResult::Unknown { reason } = gate.hooks.call(&fence()).await else { panic!("not known") };
        assert!(reason.contains("exit code 3: no room"), "{reason}");
        assert!(matches!(gate.hooks.observe(&fence()).await, Observation::Satisfied { .. }));
    }

    #[tokio::test]
    async fn a_command_that_does_not_end_is_killed_with_all_that_it_started() {
        let gate = Gate::new("(sleep 1000; touch GATE) & echo $! > GATE.pid; wait", 2_000);
        let CallResult::Unknown { reason } = gate.hooks.call(&fence()).await else { panic!("not known") };
        assert!(reason.contains("was killed"), "{reason}");
        let pid = std::fs::read_to_string(gate.file("closed.pid")).expect("it began");
        let stat = PathBuf::from(format!("/proc/{}/stat", pid.trim()));
        for _ in 0..3_000 {
            // Nobody may have waited for it yet.
            let state = std::fs::read_to_string(&stat).unwrap_or_default();
            if state.is_empty() || state.contains(") Z ") {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("what it started goes on");
    }

    #[tokio::test]
    async fn what_it_leaves_behind_is_not_waited_for_and_ends() {
        let gate = Gate::new("sleep 1000 & touch GATE", PLENTY);
        assert!(matches!(gate.hooks.call(&fence()).await, CallResult::Accepted { .. }));
    }

    #[tokio::test]
    async fn a_check_that_cannot_tell_tells_nothing() {
        let mut gate = Gate::new("touch GATE", PLENTY);
        for hook in gate.hooks.0.values_mut() {
            hook.check = ["/bin/sh", "-c", "exit 2"].map(str::to_owned).to_vec();
        }
        assert!(matches!(gate.hooks.observe(&fence()).await, Observation::Unreadable { .. }));
        for hook in gate.hooks.0.values_mut() {
            hook.check = vec!["/nowhere/at-all".to_owned()];
            hook.fence = vec!["/nowhere/at-all".to_owned()];
        }
        assert!(matches!(gate.hooks.observe(&fence()).await, Observation::Unreadable { .. }));
        assert!(matches!(gate.hooks.call(&fence()).await, CallResult::NotApplied { .. }), "it never began");
    }

    #[tokio::test]
    async fn a_hook_that_is_not_configured_here_is_not_run() {
        let gate = Gate::new("touch GATE", PLENTY);
        let other = Job { region: RegionId::new("us-east-1").expect("a region"), ..fence() };
        let other = Job { action: Action::HookFence { hook: "other".to_owned() }, ..other };
        let Observation::Blocked { reason } = gate.hooks.observe(&other).await else { panic!("blocked") };
        assert!(reason.to_string().contains("no hook/us-east-1/other; its hooks: gate"), "{reason}");
        assert!(matches!(gate.hooks.call(&other).await, CallResult::Rejected { .. }));
    }
}
