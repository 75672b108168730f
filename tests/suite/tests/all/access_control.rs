//! Unauthorized callers are refused: by certificate, role, signature or request content. Each refusal explains
//! what to do, and the mesh is as it was before.

#![allow(clippy::expect_used, clippy::indexing_slicing, clippy::panic, reason = "a test fails by panicking")]

mod agents;
mod audit;
mod certificates;
mod configs;
mod loss_approval;
mod people;
mod plans;
mod renewal;
mod snapshot;
mod wire;

use mesh_suite::Harness;
use snapshot::StateSnapshot;

#[tokio::test]
async fn an_unauthorized_caller_is_refused_and_nothing_changes() {
    let harness = Harness::start().await;
    let before = StateSnapshot::capture(&harness).await;
    people::a_certificate_that_does_not_fit_is_refused(&harness).await;
    people::a_role_may_do_what_the_table_allows_and_no_more(&harness).await;
    people::a_viewer_s_draft_makes_no_agent_connect_to_its_hosts(&harness).await;
    people::a_manifest_that_is_too_large_is_refused_with_its_location(&harness).await;
    before.assert_unchanged(&harness, "people").await;
    wire::a_connection_without_a_certificate_of_the_mesh_gets_no_answer(&harness).await;
    wire::a_message_above_the_limit_is_refused_and_the_coordinator_lives(&harness).await;
    wire::a_path_that_the_table_does_not_list_is_refused_to_everyone(&harness).await;
    wire::nobody_but_a_coordinator_impersonates_another(&harness).await;
    wire::health_and_reflection_answer_every_certificate_of_the_mesh(&harness).await;
    before.assert_unchanged(&harness, "the wire").await;
    plans::an_altered_plan_is_neither_run_nor_checked(&harness).await;
    before.assert_unchanged(&harness, "plans").await;
    audit::an_export_proves_what_was_done_to_it(&harness).await;
    before.assert_unchanged(&harness, "the audit").await;
}

#[tokio::test]
async fn loss_approval_counts_only_from_the_key_s_owner_for_this_run_and_in_time() {
    let mut harness = Harness::start().await;
    loss_approval::of_the_wrong_kind_counts_for_nothing(&mut harness).await;
}

#[tokio::test]
async fn an_unauthorized_agent_never_appears_and_certificates_outlive_their_first_expiry() {
    let mut harness = Harness::start().await;
    let renewing = renewal::begin(&mut harness).await;
    let before = StateSnapshot::capture(&harness).await;
    agents::with_foreign_certificates_are_kept_out_and_report_why(&mut harness).await;
    agents::that_lie_about_themselves_are_refused(&harness).await;
    before.assert_unchanged(&harness, "agents").await;
    renewing.outlives_its_first_certificates(&mut harness).await;
}
