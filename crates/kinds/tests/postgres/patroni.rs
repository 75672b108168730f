//! Two real Patroni clusters with two members each.

use mesh_core::kinds::postgres::Patroni;
use mesh_support::postgres::{MESH, PASSWORD, PatroniRegion};

use super::planned::{Deployment, EAST, WEST, until_replayed};
use super::round_trips::{Ledger, assert_retained};

async fn refusal(mesh: &mut Deployment) -> String {
    let check = mesh.steps(EAST, WEST).preflight(false).action;
    mesh.attempt(WEST, check).await.detail
}

fn declare(mesh: &mut Deployment, clusters: &[PatroniRegion], auth_file: Option<&str>) {
    for (region, cluster) in mesh.regions.iter().zip(clusters) {
        mesh.resource.instances.get_mut(region).expect("a server").patroni = Some(Box::new(Patroni {
            other_members: vec![cluster.members[1].host.to_string()],
            port: cluster.api_port,
            auth_file: auth_file.map(str::to_owned),
            ca_file: None,
        }));
    }
}

async fn until_all_replayed(primary: &PatroniRegion, clusters: &[PatroniRegion]) {
    let primary = primary.primary().await;
    for member in clusters.iter().flat_map(|cluster| &cluster.members).filter(|member| member.host != primary.host) {
        until_replayed(primary, member).await;
    }
}

/// `MESH_SOAK_ROUND_TRIPS` repeats it.
#[tokio::test(flavor = "multi_thread")]
async fn clusters_switch_over_fail_over_and_rejoin_with_every_row_accounted_for() {
    if !PatroniRegion::is_installed() {
        return eprintln!("SKIPPED: it needs Patroni in MESH_PATRONI_BIN, and etcd (Debian: etcd-server)");
    }
    let east = PatroniRegion::start("east", None).await.expect("it starts");
    let west = PatroniRegion::start("west", Some(&east)).await.expect("it starts");
    let mut mesh = Deployment::new(east.directory.path(), &[&east.members[0], &west.members[0]]).await;
    std::fs::write(east.directory.path().join("api"), format!("{MESH}:{PASSWORD}\n")).expect("a file");
    let (mut clusters, mut ledger) = ([east, west], Ledger::default());
    clusters[WEST].members[0].until("SELECT bool_or(application_name ~ '^Patroni') FROM pg_stat_activity", "t").await;
    assert!(refusal(&mut mesh).await.contains("add `patroni`"));
    declare(&mut mesh, &clusters, None);
    assert!(refusal(&mut mesh).await.contains("patroni.auth-file"));
    declare(&mut mesh, &clusters, Some("api"));

    mesh.begin();
    mesh.fence(EAST, WEST).await;
    mesh.unfence(EAST, WEST).await;
    let round_trips = std::env::var("MESH_SOAK_ROUND_TRIPS").map_or(1, |count| count.parse().expect("a number"));
    for _ in 0..round_trips {
        let writer = ledger.writer(clusters.iter().flat_map(|cluster| &cluster.members));
        writer.until_written_at(clusters[EAST].primary().await.address()).await;
        until_all_replayed(&clusters[EAST], &clusters).await;
        mesh.switch_over(EAST, WEST).await;
        assert!(mesh.reprotect(EAST, WEST).await["retained_directories"].is_null());
        ledger.record(writer, clusters[WEST].primary().await).await;
        until_all_replayed(&clusters[WEST], &clusters).await;

        // The old cluster is only cut off, and goes on writing.
        mesh.preflight(WEST, EAST).await;
        mesh.promote(WEST, EAST).await;
        let stray = ledger.writer(&clusters[WEST].members);
        stray.until_written_at(clusters[WEST].primary().await.address()).await;
        mesh.fence_returned(WEST, EAST).await;
        assert_retained(&stray.stop(), &mesh.reprotect(WEST, EAST).await, &clusters[WEST].members[0].bin_dir).await;
        ledger.assert_in(clusters[EAST].primary().await).await;
    }
    if round_trips > 1 {
        collide(&mut mesh, &mut clusters, &mut ledger).await;
    }
}

/// The old cluster restarts after the failover, and Patroni promotes it to the new cluster's timeline number.
async fn collide(mesh: &mut Deployment, clusters: &mut [PatroniRegion], ledger: &mut Ledger) {
    until_all_replayed(&clusters[EAST], clusters).await;
    mesh.preflight(EAST, WEST).await;
    mesh.promote(EAST, WEST).await;
    let stray = ledger.writer(&clusters[EAST].members);
    stray.until_written_at(clusters[EAST].primary().await.address()).await;
    let lost = stray.stop();
    until_all_replayed(&clusters[EAST], &clusters[..WEST]).await;
    clusters[EAST].kill();
    clusters[EAST].resume().await.expect("it returns");
    clusters[EAST].primary().await;
    mesh.fence_returned(EAST, WEST).await;
    let refusal = mesh.attempt(EAST, mesh.rejoin_step(EAST, WEST)).await.detail;
    assert!(refusal.contains("patronictl switchover"), "{refusal}");

    let leader = clusters[WEST].primary().await;
    let request = reqwest::Client::builder()
        .no_proxy()
        .build()
        .expect("a client")
        .post(format!("http://{}:{}/switchover", leader.host, clusters[WEST].api_port));
    let body = serde_json::json!({ "leader": leader.data.file_name().and_then(|name| name.to_str()) });
    request
        .basic_auth(MESH, Some(PASSWORD))
        .json(&body)
        .send()
        .await
        .expect("an answer")
        .error_for_status()
        .expect("it switches");
    until_all_replayed(&clusters[WEST], &clusters[WEST..]).await;
    assert_retained(&lost, &mesh.reprotect(EAST, WEST).await, &leader.bin_dir).await;
}
