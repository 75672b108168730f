//! The mesh under test and what may be done to it.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use mesh_core::model::ids::{RunId, ServiceId};
use mesh_core::state::run::{Run, RunState};
use mesh_demo::child::{Processes, Programs, tail};
use mesh_demo::configs::Layout;
use mesh_demo::deployment::{Deployment, ProgressLog};
use mesh_runtime::client::CallLimits;
use meshctl::failure::Failure;
use meshctl::mesh::Mesh;
use meshctl::output::Output;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::ctl::{CommandOutput, meshctl};

/// Milliseconds between readiness checks: longer than any test. Tests of readiness set their own.
pub const READINESS_INTERVAL_MS: u64 = 86_400_000;
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A run with every fault in it, on two busy cores.
pub const LONG_TIMEOUT: Duration = Duration::from_secs(240);
/// A call that finds nobody who can answer is repeated for so long: the machine may be busy.
const CALL_TIMEOUT: Duration = Duration::from_secs(40);

pub struct Harness {
    pub deployment: Deployment,
    /// Removed last.
    dir: TempDir,
    http: reqwest::Client,
}

impl Harness {
    /// A mesh with the service applied, its traffic record set up, and the keys of two approvers enrolled.
    pub async fn start() -> Self {
        Self::start_in(mesh_demo::shop::WORLD).await
    }

    /// Its coordinators check readiness once a second.
    pub async fn start_with_fast_readiness_checks() -> Self {
        let mut harness = Self::start().await;
        harness.speed_up_readiness_checks().await;
        harness
    }

    /// Restarts the coordinators one by one, so that they check readiness once a second.
    pub async fn speed_up_readiness_checks(&mut self) {
        for node in 1..=3 {
            let name = format!("coordinator-{node}");
            let path = self.path(&name).join("coordinator.toml");
            let config = std::fs::read_to_string(&path).expect("its configuration");
            let often = config.replace(&READINESS_INTERVAL_MS.to_string(), "1000");
            assert_ne!(often, config, "{config}");
            std::fs::write(&path, often).expect("written");
            self.kill(&name);
            self.restart(&name);
            self.until_all_connected().await;
        }
    }

    /// A mesh in the same world that knows no service and no keys yet.
    pub async fn start_empty() -> Self {
        Self::start_empty_in(mesh_demo::shop::WORLD).await
    }

    pub async fn start_empty_in(world: &str) -> Self {
        let (dir, programs, output) = Self::prepare();
        let progress = ProgressLog { output: &output, started_at: Instant::now() };
        let launcher = programs.clone();
        let deployment =
            Deployment::start_empty(world, dir.path(), programs, || Processes::attached(&launcher), &progress).await;
        Self::from_startup(dir, deployment)
    }

    /// The same in a larger world of the double.
    pub async fn start_in(world: &str) -> Self {
        let (dir, programs, output) = Self::prepare();
        let progress = ProgressLog { output: &output, started_at: Instant::now() };
        let launcher = programs.clone();
        let deployment =
            Deployment::start_in(world, dir.path(), programs, || Processes::attached(&launcher), &progress).await;
        Self::from_startup(dir, deployment)
    }

    pub(crate) fn prepare() -> (TempDir, Programs, Output) {
        let dir = tempfile::Builder::new().prefix("mesh-suite-").tempdir().expect("a temporary directory");
        // A readiness check would trigger the fault that a test has set for a failover.
        let timing = json!({ "readiness_interval": READINESS_INTERVAL_MS }).to_string();
        std::fs::write(Layout::timing(dir.path()), timing).expect("a file");
        let programs = Programs::next_to(&crate::binaries().join("meshctl")).expect("the programs are built");
        (dir, programs, Output::new(true))
    }

    pub(crate) fn from_startup(dir: TempDir, deployment: Result<Deployment, Failure>) -> Self {
        let deployment = deployment.unwrap_or_else(|failure| {
            panic!("the mesh did not come up: {failure}\n{}", log_tails(&dir.path().join("logs")))
        });
        Self::from_deployment(dir, deployment)
    }

    /// Around processes that run already.
    pub(crate) fn from_deployment(dir: TempDir, deployment: Deployment) -> Self {
        let http = reqwest::Client::builder().timeout(Duration::from_secs(10)).build().expect("an HTTP client");
        Self { deployment, dir, http }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Stores a manifest and lets its service move.
    pub async fn register_service(&self, service: &str, yaml: &str) {
        let path = self.path(&format!("{service}.yaml"));
        std::fs::write(&path, yaml).expect("a manifest");
        self.ctl(&["apply", "-f", &path.display().to_string(), "--yes"]).await.expect(0);
        let service = ServiceId::new(service).expect("a service's name");
        self.mesh().set_enabled(&service, true).await.unwrap_or_else(|failure| panic!("{failure}"));
    }

    /// Something small is decided: a service of this name is stored.
    pub async fn commit_dummy_service(&self, description: &str) {
        let name = format!("decided-{}", description.replace(' ', "-"));
        let yaml = format!(
            "apiVersion: mesh/v1\nservice: {name}\nwriter: multi\nregions: {{ us-east-1: primary, us-west-2: standby }}\n\
             objectives: {{ rto: 2m, rpo: 0s }}\ntraffic:\n  - name: www\n    zone-id: Z0123456789WEBEXAMPLE\n    \
             record: {name}.example.com\n    active:\n      us-east-1: [{{ type: CNAME, ttl: 60s, values: [a.example.net] }}]\n      \
             us-west-2: [{{ type: CNAME, ttl: 60s, values: [b.example.net] }}]\n"
        );
        self.register_service(&name, &yaml).await;
    }

    /// As the admin.
    pub async fn ctl(&self, args: &[&str]) -> CommandOutput {
        meshctl(&self.deployment.layout.profile(), args).await
    }

    /// As `operator`, `ann` or `bob`.
    pub async fn ctl_as(&self, person: &str, args: &[&str]) -> CommandOutput {
        meshctl(&self.deployment.layout.profile_of(person), args).await
    }

    pub fn mesh(&self) -> Mesh {
        let profile = meshctl::profile::load(Some(&self.deployment.layout.profile())).expect("the profile was written");
        let limits = CallLimits { total: CALL_TIMEOUT, ..CallLimits::default() };
        Mesh::open(&profile).expect("the profile is good").with_limits(limits)
    }

    /// Starts the failover and returns its run.
    pub async fn begin_failover(&self) -> RunId {
        let output = self.ctl(&["--json", "failover", "--to", "us-west-2", "--yes", "--no-wait"]).await.expect(0);
        let run = output.json()["runs"][0].as_str().expect("a run was started").to_owned();
        RunId::new(run).expect("a run's name is valid")
    }

    /// Polls the run until `reached`, through leader changes.
    pub async fn until(&self, run: &RunId, description: &str, mut condition: impl FnMut(&Run) -> bool) -> Run {
        let mesh = self.mesh();
        let deadline = Instant::now() + LONG_TIMEOUT;
        let mut last = String::from("nothing was read");
        while Instant::now() < deadline {
            match mesh.run(run).await {
                Ok(run) if condition(&run) => return run,
                Ok(run) => last = describe(&run),
                Err(failure) => last = failure.to_string(),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        panic!("{run} did not reach: {description}; {last}");
    }

    pub async fn until_settled(&self, run: &RunId) -> Run {
        self.until(run, "an end or a hold", |run| {
            run.state.is_terminal() || matches!(run.state, RunState::Blocked { .. })
        })
        .await
    }

    /// Name of the process that leads.
    pub async fn leader(&self) -> String {
        let mesh = self.mesh();
        let deadline = Instant::now() + LONG_TIMEOUT;
        while Instant::now() < deadline {
            if let Ok(membership) = mesh.membership().await
                && membership.leader != 0
            {
                return format!("coordinator-{}", membership.leader);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        panic!("no coordinator leads");
    }

    pub fn kill(&mut self, name: &str) {
        self.deployment.mesh.kill(name).unwrap_or_else(|failure| panic!("{failure}"));
    }

    pub fn restart(&mut self, name: &str) {
        self.deployment.mesh.restart(name).unwrap_or_else(|failure| panic!("{failure}"));
    }

    /// Waits until all three coordinators answer for themselves and six agents are connected.
    pub async fn until_all_connected(&self) {
        let mesh = self.mesh();
        let deadline = Instant::now() + LONG_TIMEOUT;
        while Instant::now() < deadline {
            if let Ok(status) = mesh.status(false).await
                && status.agents.iter().filter(|agent| agent.connected).count() == 6
            {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        panic!("the mesh did not become whole again");
    }

    // ---- the double ----

    fn control_url(&self, path: &str) -> String {
        format!("{}/_double/{path}", self.deployment.ready.aws.trim_end_matches('/'))
    }

    pub async fn get(&self, path: &str) -> Value {
        let url = self.control_url(path);
        let response = self.http.get(&url).send().await.and_then(reqwest::Response::error_for_status);
        let response = response.unwrap_or_else(|error| panic!("GET {url}: {error}"));
        response.json().await.unwrap_or_else(|error| panic!("GET {url}: {error}"))
    }

    pub async fn post(&self, path: &str, body: &Value) -> Value {
        let url = self.control_url(path);
        let response = self.http.post(&url).json(body).send().await.and_then(reqwest::Response::error_for_status);
        let response = response.unwrap_or_else(|error| panic!("POST {url} {body}: {error}"));
        response.json().await.unwrap_or(Value::Null)
    }

    /// Returns the fault's id.
    pub async fn fault(&self, service: &str, region: &str, operation: &str, kind: &str) -> String {
        let body = json!({ "service": service, "region": region, "operation": operation, "kind": kind, "count": 1 });
        let id = self.post("faults", &body).await["id"].clone();
        id.as_str().map_or_else(|| id.to_string(), str::to_owned)
    }

    /// How often the fault has fired.
    pub async fn fired(&self, id: &str) -> u64 {
        let faults = self.get("faults").await;
        let all = faults.as_array().cloned().unwrap_or_default();
        let matched = all.iter().find(|fault| {
            fault["id"].as_str() == Some(id) || fault["id"].as_u64().is_some_and(|own| own.to_string() == id)
        });
        matched.and_then(|fault| fault["fired"].as_u64()).unwrap_or(0)
    }

    pub async fn until_fired(&self, id: &str) {
        let deadline = Instant::now() + LONG_TIMEOUT;
        while self.fired(id).await == 0 {
            assert!(Instant::now() < deadline, "fault {id} never fired");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub async fn release(&self, id: &str) {
        let url = self.control_url(&format!("faults/{id}"));
        let response = self.http.delete(&url).send().await.and_then(reqwest::Response::error_for_status);
        response.unwrap_or_else(|error| panic!("DELETE {url}: {error}"));
    }

    pub async fn region(&self, region: &str, state: &str) {
        self.post(&format!("regions/{region}"), &json!({ "state": state })).await;
    }
}

/// The log tail of every process, for a failing test.
fn log_tails(logs: &Path) -> String {
    let mut files: Vec<PathBuf> = std::fs::read_dir(logs)
        .map(|entries| entries.filter_map(|entry| Some(entry.ok()?.path())).collect())
        .unwrap_or_default();
    files.sort();
    files.iter().map(|file| format!("{}:\n{}\n", file.display(), tail(file).join("\n"))).collect()
}

/// The state of a run, for a failing test.
pub fn describe(run: &Run) -> String {
    let steps: Vec<String> = run
        .plan
        .steps
        .iter()
        .filter_map(|step| Some(format!("{}={}", step.id, run.steps.get(&step.id)?.forward.state.name())))
        .collect();
    let last: Vec<&str> = run.timeline.iter().rev().take(8).map(|entry| entry.text.as_str()).collect();
    format!("it is {:?}; {}; last: {}", run.state, steps.join(" "), last.join(" <- "))
}
