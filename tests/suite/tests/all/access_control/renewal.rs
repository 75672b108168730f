//! Programs that were given certificates of seconds.

use std::time::{Duration, Instant};

use mesh_core::model::time::Timestamp;
use mesh_runtime::clock::unix_now;
use mesh_runtime::identity::Subject;
use mesh_runtime::pki::{self, write_pair};
use mesh_runtime::tls::TlsFiles;
use mesh_suite::Harness;
use mesh_suite::harness::LONG_TIMEOUT;

use super::certificates;

const LIFETIME: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub struct RenewalTest {
    programs: Vec<(String, TlsFiles, Timestamp)>,
    follower: String,
}

/// Restarts a follower and an agent with short-lived certificates.
pub async fn begin(harness: &mut Harness) -> RenewalTest {
    let leader = harness.leader().await;
    let follower = if leader == "coordinator-3" { "coordinator-2" } else { "coordinator-3" };
    let mut programs = Vec::new();
    for (process, stem) in [(follower, "coordinator"), ("agent-usw2-a", "agent")] {
        let config_dir = harness.deployment.layout.dir.join(process);
        let (certificate, key) = (config_dir.join(format!("{stem}.pem")), config_dir.join(format!("{stem}.key")));
        let tls = TlsFiles { certificate, key, authorities: certificates::admin(harness).tls.authorities };
        harness.kill(process);
        let Subject { identity, names, .. } = certificate_subject(&tls);
        let authority = harness.deployment.layout.authority().expect("the mesh's authority");
        let issued = authority.issue(&identity, &names, LIFETIME).expect("a certificate");
        write_pair(&tls.certificate, &tls.key, &issued.chain_pem, &issued.key_pem).expect("writable");
        programs.push((process.to_owned(), tls.clone(), certificate_subject(&tls).not_after));
        harness.restart(process);
    }
    harness.until_all_connected().await;
    RenewalTest { programs, follower: follower.to_owned() }
}

impl RenewalTest {
    pub async fn outlives_its_first_certificates(self, harness: &mut Harness) {
        for (process, tls, first_expiry) in &self.programs {
            until(&format!("{process} renews"), || certificate_subject(tls).not_after > *first_expiry).await;
        }
        let last = self.programs.iter().map(|(.., end)| *end).max().expect("two programs");
        until("the first certificates end", || unix_now() > last).await;
        // New connections, each verified anew: of the follower by us, of the agent by the next leader.
        let admin = certificates::identities(harness, "witness", "spiffe://demo/region/us-east-1/admin/witness");
        let nth: usize = self.follower.trim_start_matches("coordinator-").parse().expect("a node id");
        let address = certificates::coordinators(harness).swap_remove(nth - 1);
        let serving = super::wire::health(&address, &admin).await;
        assert_eq!(serving, Ok(tonic_health::pb::health_check_response::ServingStatus::Serving), "{}", self.follower);
        let leader = harness.leader().await;
        harness.kill(&leader);
        harness.restart(&leader);
        harness.until_all_connected().await;
        harness.ctl(&["status"]).await.expect(0);
        for (process, ..) in &self.programs {
            let log = std::fs::read_to_string(harness.deployment.layout.log(process)).expect("its log");
            assert!(log.contains("certificate renewed"), "{process}: {log}");
        }
    }
}

fn certificate_subject(tls: &TlsFiles) -> Subject {
    let chain = std::fs::read_to_string(&tls.certificate).expect("a certificate");
    pki::inspect(&chain).expect("a certificate")
}

async fn until(description: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + LONG_TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "never: {description}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
