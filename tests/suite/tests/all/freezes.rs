//! What ends a freeze, on real processes.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a helper that finds something else fails its test"
)]

use mesh_suite::Harness;

#[tokio::test]
async fn ending_a_freeze_reports_what_stays_frozen() {
    let harness = Harness::start_automatic("").await;
    harness.ctl(&["freeze", "shop", "--for", "1h", "--reason", "a release"]).await.expect(0);
    harness.ctl(&["freeze", "--for", "1h", "--reason", "an exercise"]).await.expect(0);
    let output = harness.ctl(&["unfreeze", "shop"]).await.expect(0).stdout;
    assert!(
        output.contains("every service is still frozen") && output.contains("`meshctl unfreeze` ends that"),
        "{output}"
    );
    harness.ctl(&["freeze", "shop", "--for", "1h", "--reason", "a release"]).await.expect(0);
    let output = harness.ctl(&["unfreeze"]).await.expect(0).stdout;
    assert!(
        output.contains("shop is still frozen") && output.contains("`meshctl unfreeze shop` ends that"),
        "{output}"
    );
    let output = harness.ctl(&["unfreeze", "shop"]).await.expect(0).stdout;
    assert!(output.contains("shop: no longer frozen") && !output.contains("still"), "{output}");
    let again = harness.ctl(&["unfreeze", "shop"]).await;
    assert!(again.code != 0 && again.stderr.contains("shop is not frozen"), "{}", again.stderr);
}
