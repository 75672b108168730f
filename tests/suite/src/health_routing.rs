//! A mesh whose public DNS name follows health checks that its agents answer.

use std::time::Instant;

use mesh_demo::child::Processes;
use mesh_demo::deployment::{Deployment, ProgressLog};
use mesh_demo::lookup;
use mesh_demo::shop::{self, ManifestOptions};
use serde_json::Value;

use crate::Harness;
use crate::harness::{LONG_TIMEOUT, POLL_INTERVAL};

/// Leases prove within seconds that a lost region is fenced, so no data-loss approval is needed, however late its lag
/// was measured.
const LEASES: &str =
    "policy: { loss: accept }\nfence:\n  - lease-endpoint: { reaction: 1s }\nlease: { length: 5s, margin: 1s }\n";

/// What Route 53 makes of the agents' answers in one region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthCheckStatus {
    pub healthy: bool,
    /// What its health checkers saw last.
    pub last: String,
}

impl Harness {
    pub async fn start_with_health_routing() -> Self {
        let (dir, programs, output) = Self::prepare();
        let progress = ProgressLog { output: &output, started_at: Instant::now() };
        let launcher = programs.clone();
        let startup =
            Deployment::start_empty(shop::WORLD, dir.path(), programs, || Processes::attached(&launcher), &progress)
                .await;
        let startup = match startup {
            Ok(mut deployment) => {
                deployment.health_routing = true;
                let manifest_options = ManifestOptions { probe_addresses: None, policy: LEASES.to_owned() };
                deployment.register_service(&progress, &manifest_options).await.map(|()| deployment)
            }
            Err(failure) => Err(failure),
        };
        Self::from_startup(dir, startup)
    }

    /// The region whose application the public DNS name leads to.
    pub async fn resolved_region(&self) -> String {
        let name = self.deployment.world.public_name().expect("the world has a public name");
        let address =
            lookup::resolve(&self.deployment.ready.dns, name).await.expect("the name server answers").to_string();
        let of = |(region, app): (&String, &String)| app.starts_with(&format!("{address}:")).then(|| region.clone());
        self.deployment.ready.apps.iter().find_map(of).unwrap_or_else(|| panic!("{address} is of no region"))
    }

    /// Waits until the health check of a region is `reached`. Meanwhile the name has to lead to `named` all the time.
    pub async fn until_health_check(
        &self,
        region: &str,
        resolved_region: &str,
        description: &str,
        condition: impl Fn(&HealthCheckStatus) -> bool,
    ) {
        let deadline = Instant::now() + LONG_TIMEOUT;
        loop {
            assert_eq!(self.resolved_region().await, resolved_region, "until {description} in {region}");
            let state = self.get("state").await;
            let checks = state["health_checks"].as_array().cloned().unwrap_or_default();
            let is_of =
                |check: &&Value| check["path"].as_str().is_some_and(|path| path.ends_with(&format!("/{region}")));
            let check = checks.iter().find(is_of).unwrap_or_else(|| panic!("{region} has no health check: {checks:?}"));
            let status = HealthCheckStatus {
                healthy: check["healthy"] == true,
                last: check["last"].as_str().unwrap_or_default().to_owned(),
            };
            if condition(&status) {
                return;
            }
            assert!(Instant::now() < deadline, "{region} never came to: {description}; {status:?}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// What the region's agents answer to a health check now.
    pub async fn health_endpoint_status(&self, region: &str) -> u16 {
        let endpoint = &self.deployment.health_endpoints[region];
        let url = format!("http://{endpoint}/v1/traffic/{}/{region}", shop::SERVICE);
        let response = reqwest::get(&url).await.unwrap_or_else(|error| panic!("{url}: {error}"));
        response.status().as_u16()
    }

    /// Waits until no agent of the region reports that it may write.
    pub async fn until_without_lease(&self, region: &str) {
        let (http, deadline) = (reqwest::Client::new(), Instant::now() + LONG_TIMEOUT);
        for url in &self.deployment.leases[region] {
            while http.get(url).send().await.is_ok_and(|response| response.status().is_success()) {
                assert!(Instant::now() < deadline, "{url} still passes");
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }
}
