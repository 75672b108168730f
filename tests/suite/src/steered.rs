//! A mesh whose public name follows health checks that its agents answer.

use std::time::Instant;

use mesh_demo::child::Processes;
use mesh_demo::lookup;
use mesh_demo::maip::{self, Plot};
use mesh_demo::stand::{Stand, Story};
use serde_json::Value;

use crate::Rig;
use crate::rig::{LONG, POLL};

/// Leases prove within seconds that a lost region is closed, so that nobody has to consent, however late its lag was measured.
const LEASES: &str =
    "policy: { loss: accept }\nfence:\n  - lease-endpoint: { reaction: 1s }\nlease: { length: 5s, margin: 1s }\n";

/// What Route 53 makes of the agents' answers in one region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checked {
    pub healthy: bool,
    /// What its health checkers saw last.
    pub last: String,
}

impl Rig {
    pub async fn raise_steered() -> Self {
        let (dir, programs, output) = Self::ground();
        let story = Story { output: &output, began: Instant::now() };
        let tie = programs.clone();
        let raised =
            Stand::raise_empty(maip::WORLD, dir.path(), programs, || Processes::tied_to_us(&tie), &story).await;
        let raised = match raised {
            Ok(mut stand) => {
                stand.steered = true;
                let plot = Plot { asked_at: None, policy: LEASES.to_owned() };
                stand.adopt(&story, &plot).await.map(|()| stand)
            }
            Err(failure) => Err(failure),
        };
        Self::on(dir, raised)
    }

    /// The region whose application the public name leads to.
    pub async fn named(&self) -> String {
        let name = self.stand.world.public_name().expect("the world has a public name");
        let address = lookup::resolve(&self.stand.ready.dns, name).await.expect("the name server answers").to_string();
        let of = |(region, app): (&String, &String)| app.starts_with(&format!("{address}:")).then(|| region.clone());
        self.stand.ready.apps.iter().find_map(of).unwrap_or_else(|| panic!("{address} is of no region"))
    }

    /// Waits until the health check of a region is `reached`. Meanwhile the name has to lead to `named` all the time.
    pub async fn until_checked(&self, region: &str, named: &str, what: &str, reached: impl Fn(&Checked) -> bool) {
        let deadline = Instant::now() + LONG;
        loop {
            assert_eq!(self.named().await, named, "until {what} in {region}");
            let state = self.get("state").await;
            let checks = state["health_checks"].as_array().cloned().unwrap_or_default();
            let is_of =
                |check: &&Value| check["path"].as_str().is_some_and(|path| path.ends_with(&format!("/{region}")));
            let check = checks.iter().find(is_of).unwrap_or_else(|| panic!("{region} has no health check: {checks:?}"));
            let checked = Checked {
                healthy: check["healthy"] == true,
                last: check["last"].as_str().unwrap_or_default().to_owned(),
            };
            if reached(&checked) {
                return;
            }
            assert!(Instant::now() < deadline, "{region} never came to: {what}; {checked:?}");
            tokio::time::sleep(POLL).await;
        }
    }

    /// What the region's agents answer to a health check now.
    pub async fn answer(&self, region: &str) -> u16 {
        let endpoint = &self.stand.health_endpoints[region];
        let url = format!("http://{endpoint}/v1/traffic/{}/{region}", maip::SERVICE);
        let answer = reqwest::get(&url).await.unwrap_or_else(|error| panic!("{url}: {error}"));
        answer.status().as_u16()
    }

    /// Waits until no agent of the region says that it may write.
    pub async fn until_without_lease(&self, region: &str) {
        let (http, deadline) = (reqwest::Client::new(), Instant::now() + LONG);
        for url in &self.stand.leases[region] {
            while http.get(url).send().await.is_ok_and(|answer| answer.status().is_success()) {
                assert!(Instant::now() < deadline, "{url} still says yes");
                tokio::time::sleep(POLL).await;
            }
        }
    }
}
