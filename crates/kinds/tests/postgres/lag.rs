//! Replica lag and the loss that a promotion reports, compared with the actual loss.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use mesh_provider_api::{Lag, Probes};
use mesh_support::postgres::Pair;

use super::harness::Harness;

const TIMEOUT: Duration = Duration::from_secs(5);

fn now_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970");
    u64::try_from(now.as_millis()).expect("not that late")
}

impl Harness {
    async fn lag(&self) -> Result<Option<Duration>, String> {
        Ok(self.providers.lag(&self.replica(), TIMEOUT).await?.map(|(Lag::Current(lag) | Lag::Published(lag, _))| lag))
    }

    /// Stops the replica from receiving WAL.
    async fn cut_stream(&self) {
        let replica = &self.pair.replica;
        replica.sql("ALTER SYSTEM SET primary_conninfo = ''").await.expect("set");
        replica.sql("SELECT pg_reload_conf()").await.expect("reloaded");
        for _ in 0..1000 {
            if replica.value("SELECT count(*) FROM pg_stat_wal_receiver").await.is_ok_and(|count| count == "0") {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("the replica went on receiving");
    }

    async fn measured_lag(&self) -> Duration {
        self.lag().await.expect("both answer").expect("it can be told")
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disconnected_replica_lags_although_it_reports_no_lag() {
    let Some(harness) = Harness::start().await else { return };
    harness.measured_lag().await;
    harness.cut_stream().await;
    let writer = harness.pair.writer().await;
    writer.until(|written| written.len() > 20).await;
    let (mut last, mut grew) = (harness.measured_lag().await, 0);
    for _ in 0..50 {
        tokio::time::sleep(Duration::from_millis(20)).await;
        let now = harness.measured_lag().await;
        grew += u32::from(now > last);
        last = now;
    }
    assert_eq!(grew, 50, "what it has is of one moment, and that moment recedes");
    drop(writer.stop());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_primary_that_dies_leaves_the_last_position_that_it_was_seen_at() {
    let Some(mut harness) = Harness::start().await else { return };
    harness.measured_lag().await;
    harness.pair.primary.kill();
    let first = harness.measured_lag().await;
    let later = harness.measured_lag().await;
    assert!(later > first, "the time since the primary was last asked counts: {first:?}, {later:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_writes_are_newer_than_the_reported_recovery_point() {
    let Some(mut harness) = Harness::start().await else { return };
    let writer = harness.pair.writer().await;
    writer.until(|written| written.len() > 20).await;
    harness.measured_lag().await;
    let mut run = harness.run(1);
    run.preflight().await;
    // From here on the replica replays nothing, and all that is acknowledged is lost.
    harness.cut_stream().await;
    let kept_before = writer.acknowledged().0.len();
    let started_at = now_ms();
    writer.until(|written| written.len() > kept_before + 50).await;
    harness.measured_lag().await;
    harness.pair.primary.kill();
    let promoted = run.promote().await;
    let acknowledged = writer.stop();
    let retained = Pair::stored_ids(&harness.pair.replica).await;
    let lost = acknowledged.0.difference(&retained.0).count();
    assert!(lost > 0, "nothing was lost: the test shows nothing");
    let through = promoted["replicated_through_ms"].as_u64().expect("the promotion names a moment");
    assert!(through <= started_at + 1000, "{through} is after what was lost began at {started_at}");
    let bytes = promoted["lost_bytes_at_least"].as_u64().expect("and how much was seen beyond it");
    assert!(bytes > 0, "{lost} writes are lost, and no bytes: {promoted}");
}
