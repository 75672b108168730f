//! The agent's own `curl`, `kubectl` and `psql` against servers, and beside the real programs where they are installed.

#![allow(clippy::expect_used, clippy::panic, reason = "what fails here fails a test")]

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use mesh_core::execute::{CallResult, Job, Observation};
use mesh_core::ids::{RegionId, RunId, ServiceId, StepId};
use mesh_core::manifest::steps::OnFailure;
use mesh_core::plan::{Action, Program, Retry};
use mesh_core::run::Direction;
use mesh_core::words;
use mesh_providers::{Provider, Providers, ProvidersConfig};
use tokio::process::Command;

mod curl;
mod kubectl;
mod psql;

const AGENT: &str = env!("CARGO_BIN_EXE_mesh-agent");
const REGION: &str = "us-west-2";

#[derive(Debug)]
struct Ended {
    code: i32,
    stdout: String,
    stderr: String,
}

/// A host with a directory of credentials.
struct Host {
    directory: tempfile::TempDir,
    environment: Vec<(&'static str, String)>,
}

impl Host {
    fn new(environment: &[(&'static str, &str)]) -> Self {
        let environment = environment.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
        Self { directory: tempfile::tempdir().expect("a directory"), environment }
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.directory.path().join(name), text).expect("written");
    }

    async fn own(&self, line: &str) -> Ended {
        ended(self.command(AGENT).args(split(line))).await.expect("the agent starts")
    }

    /// Runs the built-in program. If the real one is installed, it must end the same way.
    async fn both(&self, line: &str) -> Ended {
        let (own, words) = (self.own(line).await, split(line));
        let (program, arguments) = words.split_first().expect("a command");
        match ended(self.command(program).args(arguments)).await {
            Some(real) => assert_eq!((own.code, &own.stdout), (real.code, &real.stdout), "{line}: {own:?}, {real:?}"),
            None => eprintln!("SKIPPED: the comparison needs {program}"),
        }
        own
    }

    fn command(&self, program: &str) -> Command {
        let (mut command, directory) = (Command::new(program), self.directory.path());
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default()).env("HOME", directory);
        command.env("MESH_CREDENTIALS_DIR", directory).envs(self.environment.clone()).current_dir(directory);
        command.stdin(Stdio::null()).kill_on_drop(true);
        command
    }
}

async fn ended(command: &mut Command) -> Option<Ended> {
    let output = command.output().await.ok()?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Some(Ended { code: output.status.code()?, stdout: text(&output.stdout), stderr: text(&output.stderr) })
}

fn split(line: &str) -> Vec<String> {
    words::split(line).expect("words").iter().map(|word| word.replace("$$", "$")).collect()
}

/// The providers of an agent whose configuration has these `[programs.NAME]` tables.
async fn agent(programs: &str, credentials: &Path) -> std::sync::Arc<Providers> {
    let text = format!("region = {REGION:?}\ncredentials_dir = {credentials:?}\n{programs}");
    let config: ProvidersConfig = toml::from_str(&text).expect("a configuration");
    Providers::new(ProvidersConfig { supervisor: Some(AGENT.into()), ..config }).await.expect("it is valid")
}

fn job(run: &str, check: &str, expect: Option<&str>) -> Job {
    let program = Program {
        name: "own".to_owned(),
        run: words::split(run).expect("words"),
        check: words::split(check).expect("words"),
        expect: expect.map(str::to_owned),
        repeatable: false,
        saves: false,
        undoes: false,
        inputs: BTreeMap::new(),
        on_failure: OnFailure::Hold,
        again: None,
    };
    Job {
        service: ServiceId::new("shop").expect("a name"),
        run: RunId::new("shop-g7").expect("a name"),
        step: StepId::new("own").expect("a name"),
        direction: Direction::Forward,
        token: "7.1".parse().expect("a token"),
        key: "shop-g7/own".to_owned(),
        region: RegionId::new(REGION).expect("a region"),
        action: Action::RunProgram { program },
        time_left: Duration::from_secs(120),
        retry: Retry { attempts_max: 4, backoff_min: Duration::ZERO, backoff_max: Duration::ZERO },
        maybe_sent_since: None,
        mesh_time: None,
        retried_by_person: false,
        evidence: BTreeMap::new(),
    }
}

async fn refusal(agent: &Providers, line: &str) -> Option<String> {
    match agent.observe(&job(line, "", None), None).await {
        Observation::Blocked { reason } => Some(reason),
        Observation::Ready { .. } => None,
        other => panic!("{line}: {other:?}"),
    }
}

#[tokio::test]
async fn what_is_not_supported_is_refused_before_it_runs_and_no_refusal_repeats_a_secret() {
    let agent = agent("[programs.curl]\n[programs.kubectl]\n[programs.psql]", Path::new("/nonexistent")).await;
    for line in [
        "curl -X POST $URL/process -H 'Content-Type: application/json' -d '{}' -w '\\nStatus: %{http_code}\\n'",
        "kubectl --context shop scale deployment --all -n $NAMESPACE --replicas=$COUNT",
        "kubectl --context shop wait --for=condition=complete job/migrate --timeout=1h30m",
        "psql -h $HOST -p $PORT -U app -tAc 'SELECT 1' orders",
    ] {
        assert_eq!(refusal(&agent, line).await, None, "{line}");
    }
    for (line, says) in [
        ("curl -sL https://a.example", "-L is not supported; change the step (docs/steps.md), or install curl"),
        ("curl --retry 3 https://a.example", "--retry is not supported"),
        ("curl --user=ann:hunter2 https://a.example", "--user=… is not supported"),
        ("curl https://ann:hunter2@a.example", "a password must not be in a manifest"),
        ("curl -d @/etc/mesh/agent.key https://a.example", "`credentials_dir`"),
        ("curl -H @../agent.key https://a.example", "`credentials_dir`"),
        ("curl -o /etc/passwd https://a.example", "only /dev/null"),
        ("curl file:///etc/passwd", "only http and https"),
        ("curl https://a.example https://b.example", "one URL"),
        ("curl 'https://a.example/[1-9]'", "--globoff"),
        ("curl -w '%{remote_ip}' https://a.example", "not %{remote_ip}"),
        ("kubectl get pods", "--context or EKS_CLUSTER"),
        (
            "kubectl --context arn:aws:eks:us-east-1:123456789012:cluster/shop get pods",
            "not the name of an EKS cluster",
        ),
        ("kubectl --context shop drain a", "supports only get, wait"),
        ("kubectl --context shop get secret a", "\"secret\" is not supported"),
        ("kubectl --context shop get pods ../secrets", "not a valid name"),
        ("kubectl --context shop get pods --replicas 1", "--replicas is not supported for this command"),
        ("kubectl --context shop get pods -o 'jsonpath={range .items[*]}'", "JSONPath"),
        ("kubectl --context shop scale deployment -l '' --replicas=0", "a name, a selector or --all"),
        ("kubectl --context shop wait pod/a --for=delete --timeout=5", "not a duration"),
        ("psql -h a -U app -f script.sql", "-f is not supported"),
        ("psql -h a -U app -c '\\! id'", "backslash commands"),
        ("psql postgresql://app:hunter2@a/orders -c 'SELECT 1'", "a password must not be in a manifest"),
        ("psql 'host=a user=app sslmode=require' -c 'SELECT 1'", "sslrootcert=FILE"),
        ("psql 'host=a user=app sslkey=k' -c 'SELECT 1'", "sslkey is not supported"),
    ] {
        let reason = refusal(&agent, line).await.unwrap_or_default();
        assert!(reason.contains(says) && !reason.contains("hunter2"), "{line}: {reason}");
    }
}

#[tokio::test]
async fn allow_lists_apply_and_no_variable_is_silently_ignored() {
    let programs = "[programs.curl]\nallow = ['-fsS https://a.example/*']\n\
                    [programs.kubectl]\nenvironment = { KUBECONFIG = '/etc/kubeconfig' }";
    let agent = agent(programs, Path::new("/nonexistent")).await;
    assert_eq!(refusal(&agent, "curl -fsS https://a.example/ready").await, None);
    for (line, says) in [
        ("curl -fsS https://b.example/ready", "does not allow"),
        ("kubectl --context shop get nodes", "KUBECONFIG is not supported"),
        ("psql -h a -U app -c 'SELECT 1'", "add `[programs.psql]` to its configuration"),
    ] {
        let result = agent.call(&job(line, "", None), "{}").await;
        assert!(matches!(&result, CallResult::Rejected { reason } if reason.contains(says)), "{line}: {result:?}");
    }
}
