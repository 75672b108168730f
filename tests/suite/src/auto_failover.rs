//! A mesh that may act automatically: for the demo's own service, or for one without a database beside it.

use std::collections::BTreeMap;
use std::time::Instant;

use mesh_core::model::ids::{RunId, ServiceId};
use mesh_core::plan::PlanKind;
use mesh_demo::child::{Processes, Programs};
use mesh_demo::configs::Layout;
use mesh_demo::deployment::{Deployment, ProgressLog};
use mesh_demo::dialer::DialerRegistry;
use mesh_demo::network::Network;
use mesh_demo::region_loss::{self, LOST};
use mesh_demo::shop::{ManifestOptions, NEW};
use meshctl::output::Output;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::Harness;
use crate::external_client::{ExternalClient, ZONE, set};
use crate::harness::{LONG_TIMEOUT, POLL_INTERVAL, READINESS_INTERVAL_MS};

/// The service without a database.
pub const WEB: &str = "web";
pub const WEB_NAME: &str = "web.shop.example.com";
const TTL: i64 = 30;

/// A probe a second, three seconds of failure.
pub fn policy(mode: &str) -> String {
    format!("policy:\n  automatic: {mode}\n  sustained: 3s\n  cooldown: 30m\n")
}

impl Harness {
    /// The demo's world whose primary is not where the control plane of Route 53 is. `policy` is that of the demo's own
    /// service.
    pub async fn start_automatic(policy: &str) -> Self {
        Self::start_automatic_with(Self::prepare(), policy).await
    }

    /// The same with coordinators that elect no other leader because the machine is busy for some seconds.
    pub async fn start_with_a_steady_leader(policy: &str) -> Self {
        let setup = Self::prepare();
        let timing = json!({ "readiness_interval": READINESS_INTERVAL_MS, "election_min": 5000, "election_max": 6000 });
        std::fs::write(Layout::timing(setup.0.path()), timing.to_string()).expect("a file");
        Self::start_automatic_with(setup, policy).await
    }

    async fn start_automatic_with((dir, programs, output): (TempDir, Programs, Output), policy: &str) -> Self {
        let progress = ProgressLog { output: &output, started_at: Instant::now() };
        let (launcher, world) = (programs.clone(), region_loss::world());
        let startup =
            Deployment::start_empty(&world, dir.path(), programs, || Processes::attached(&launcher), &progress).await;
        let startup = match startup {
            Ok(mut deployment) => {
                let manifest_options =
                    ManifestOptions { probe_addresses: Some(deployment.ready.apps.clone()), policy: policy.to_owned() };
                deployment.register_service(&progress, &manifest_options).await.map(|()| deployment)
            }
            Err(failure) => Err(failure),
        };
        Self::from_startup(dir, startup)
    }

    /// Stores the service without a database, asked at these addresses.
    pub async fn register_web_service(&self, addresses: &BTreeMap<String, String>, policy: &str) {
        let value = |region: &str| format!("{region}.example.net");
        let records = set(WEB_NAME, aws_sdk_route53::types::RrType::Cname).values(TTL, &[&value(LOST)]).build();
        ExternalClient::new(self).await.upsert(records).await;
        let urls: String =
            addresses.iter().map(|(region, address)| format!("        {region}: http://{address}/\n")).collect();
        let active: String = [LOST, NEW]
            .map(|region| format!("      {region}: [{{ type: CNAME, ttl: {TTL}s, values: [{}] }}]\n", value(region)))
            .concat();
        let yaml = format!(
            "apiVersion: mesh/v1\nservice: {WEB}\nwriter: multi\nregions: {{ {LOST}: primary, {NEW}: standby }}\n\
             objectives: {{ rto: 2m, rpo: 0s }}\nchecks:\n  - name: app\n    http:\n      urls:\n{urls}    interval: 1s\n    \
             timeout: 1s\n    failure-threshold: 2\n    success-threshold: 2\ntraffic:\n  - name: www\n    zone-id: {ZONE}\n    \
             record: {WEB_NAME}\n    active:\n{active}{policy}"
        );
        self.register_service(WEB, &yaml).await;
        self.ctl(&["traffic", "init", "--service", WEB, "--yes"]).await.expect(0);
        self.until_evaluated(WEB, "every region is healthy", |evaluation| {
            evaluation["regions"].as_object().is_some_and(|all| all.values().all(|item| item["health"] == "healthy"))
        })
        .await;
    }

    /// The network before the applications, as each region's agents use it.
    pub async fn network(&self) -> Network {
        let dialers = DialerRegistry::default();
        dialers.set_processes(
            self.deployment.mesh.all.iter().map(|process| (process.name.clone(), process.pid())).collect(),
        );
        let mut regions = BTreeMap::new();
        for region in self.deployment.world.regions() {
            let agents = self.deployment.world.agent_keys(region);
            regions.extend(agents.map(|key| (format!("agent-{}", key.name), region.to_owned())));
        }
        let network = Network::in_front_of(&self.deployment.ready.apps, &dialers, &regions).await;
        network.unwrap_or_else(|failure| panic!("{failure}"))
    }

    /// Polls `why` until `reached`, through leader changes.
    pub async fn until_evaluated(
        &self,
        service: &str,
        description: &str,
        mut condition: impl FnMut(&Value) -> bool,
    ) -> Value {
        let deadline = Instant::now() + LONG_TIMEOUT;
        loop {
            let output = self.ctl(&["--json", "why", service]).await;
            let evaluation = if output.code == 0 { output.json() } else { Value::Null };
            if condition(&evaluation) {
                return evaluation;
            }
            assert!(
                Instant::now() < deadline,
                "{service} never came to: {description}; {evaluation} {}",
                output.stderr
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The failovers of a service that were started, newest first.
    pub async fn failovers(&self, service: &str) -> Vec<RunId> {
        let service = ServiceId::new(service).expect("a service's name");
        let runs = self.mesh().runs(Some(&service), 100).await.unwrap_or_else(|failure| panic!("{failure}"));
        let failover = PlanKind::Failover.to_string();
        runs.iter().filter(|run| run.kind == failover).map(|run| RunId::new(&*run.run).expect("a name")).collect()
    }

    /// Waits until the service moves, the nth time.
    pub async fn until_failover(&self, service: &str, nth: usize) -> RunId {
        let service_id = ServiceId::new(service).expect("a service's name");
        let (mesh, deadline) = (self.mesh(), Instant::now() + LONG_TIMEOUT);
        while Instant::now() < deadline {
            if let Ok(runs) = mesh.runs(Some(&service_id), 100).await {
                let failover = PlanKind::Failover.to_string();
                let moved: Vec<_> = runs.iter().filter(|run| run.kind == failover).collect();
                if moved.len() >= nth
                    && let Some(newest) = moved.first()
                {
                    return RunId::new(&*newest.run).expect("a name");
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let output = self.ctl(&["why", service]).await;
        panic!("{service} did not move {nth} times: {}{}", output.stdout, output.stderr);
    }

    /// Everything in the region ends: what the double has there, its agents and its coordinator.
    pub async fn kill_region(&mut self, region: &str) {
        self.region(region, "down").await;
        let node =
            self.deployment.world.regions().iter().position(|item| *item == region).expect("a region of the world") + 1;
        let agents: Vec<String> =
            self.deployment.world.agent_keys(region).map(|key| format!("agent-{}", key.name)).collect();
        for name in agents.into_iter().chain([format!("coordinator-{node}")]) {
            self.kill(&name);
        }
    }

    /// Makes the coordinator in this region lead.
    pub async fn move_leader_to(&self, region: &str) {
        let node =
            self.deployment.world.regions().iter().position(|item| *item == region).expect("a region of the world") + 1;
        let deadline = Instant::now() + LONG_TIMEOUT;
        while self.leader().await != format!("coordinator-{node}") {
            assert!(Instant::now() < deadline, "coordinator-{node} never led");
            self.ctl(&["admin", "cluster", "transfer-leader", &node.to_string(), "--yes"]).await;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// The blocking rules.
pub fn blocking_rules(evaluation: &Value) -> Vec<String> {
    let rules = evaluation["rules"].as_array().cloned().unwrap_or_default();
    let blocking_rules = rules.iter().filter(|rule| rule["state"] == "blocking" || rule["state"] == "missing");
    blocking_rules.filter_map(|rule| rule["rule"].as_str().map(str::to_owned)).collect()
}
