use std::time::Duration;

use super::{DATABASE, DriftHarness, freeze, set_enabled};
use crate::fixtures::{EAST, WEST, agent, at, region, service, start};
use crate::health::signal::{FenceState, Reading};
use crate::kinds::ResourceSpec;
use crate::kinds::lambda::LambdaEventSource;
use crate::lease::FenceProof;
use crate::manifest::{Resource, WriterMode};
use crate::state::alert::AlertKind;
use crate::state::run::OutcomeResult;
use crate::state::tests::deferred_fence::fail_over_unfenced;
use crate::state::tests::{all_done, assert_refused, outcome, run_until_idle};
use crate::state::{AuthorityState, Command, RefusalCode, Service};

const REFENCE_ACTIONS: [&str; 2] = ["rds-fence us-east-1", "rds-reboot us-east-1"];

fn drifted() -> DriftHarness {
    let mut mesh = DriftHarness::moved(|_| {});
    mesh.both_unfenced(DATABASE);
    mesh
}

#[test]
fn a_drifted_fence_pages_is_reapplied_and_its_writes_are_listed() {
    let mut mesh = drifted();
    mesh.run_leader();
    mesh.assert_alert(AlertKind::SecondWriter, "two databases accept writes");
    assert_eq!(mesh.execute(), REFENCE_ACTIONS);
    mesh.run_leader();
    assert!(!mesh.is_fencing(), "the readings are from before the fence");
    let lost: Vec<_> = mesh.shop().unresolved_lost_writes().map(|lost| lost.region.as_str()).collect();
    assert_eq!(lost, [EAST]);

    mesh.read(EAST, DATABASE, FenceState::Fenced);
    mesh.run_leader();
    mesh.assert_alert(AlertKind::SecondWriter, "us-east-1 is fenced now");
    mesh.apply(&Command::AcknowledgeNotifications { service: service("shop"), by: "ann".to_owned() });
    mesh.run_leader();
    assert_eq!(mesh.alert(AlertKind::SecondWriter), None);

    mesh.read(EAST, DATABASE, FenceState::Partial);
    mesh.read(WEST, DATABASE, FenceState::Unfenced);
    mesh.run_leader();
    mesh.assert_alert(AlertKind::SecondWriter, "two databases accept writes");
    assert_eq!(mesh.execute(), REFENCE_ACTIONS);
}

#[test]
fn after_a_failover_by_lease_the_alert_names_the_clients_that_can_write() {
    let mut mesh = drifted();
    let shop = mesh.cluster.services.get_mut(&service("shop")).expect("the service");
    let proof = FenceProof::LeaseExpired { waited: Duration::from_secs(5), promises: [].into() };
    shop.authority.get_mut(&region(EAST)).expect("it was active").state =
        AuthorityState::Proven { run: crate::state::tests::run_id(), proof };
    mesh.run_leader();
    mesh.assert_alert(AlertKind::SecondWriter, "only clients that bypass the lease fence");
    assert_eq!(mesh.execute(), REFENCE_ACTIONS);
    mesh.read(EAST, DATABASE, FenceState::Fenced);
    mesh.run_leader();
    mesh.assert_alert(AlertKind::SecondWriter, "expected once after a failover by lease");
}

#[test]
fn nothing_is_fenced_before_the_alert_is_committed_or_at_another_generation_or_in_the_active_region() {
    let mut mesh = drifted();
    let due = mesh.due();
    let [record_command, fence @ Command::Refence { generation, steps, .. }] = due.as_slice() else {
        panic!("{due:?}")
    };
    assert_eq!(assert_refused(&mut mesh.cluster, at(mesh.now), fence), RefusalCode::Precondition);
    mesh.apply(record_command);
    let refence = |region_name, generation| Command::Refence {
        service: service("shop"),
        region: region(region_name),
        generation,
        steps: steps.clone(),
    };
    assert_eq!(assert_refused(&mut mesh.cluster, at(mesh.now), &refence(WEST, *generation)), RefusalCode::Precondition);
    assert_eq!(
        assert_refused(&mut mesh.cluster, at(mesh.now), &refence(EAST, generation.next())),
        RefusalCode::Conflict
    );
    mesh.apply(fence);
}

#[test]
fn the_only_writer_is_never_fenced() {
    for active in [FenceState::Fenced, FenceState::Partial, FenceState::Unknown] {
        let mut mesh = DriftHarness::moved(|_| {});
        mesh.read(WEST, DATABASE, FenceState::Unfenced);
        mesh.read(EAST, DATABASE, FenceState::Unfenced);
        assert_eq!(mesh.due(), Vec::new(), "the active region may have been closed since its reading");
        mesh.read(WEST, DATABASE, active);
        mesh.run_leader();
        assert!(!mesh.is_fencing(), "{active:?}");
        mesh.assert_alert(AlertKind::SecondWriter, "as soon as it observes us-west-2 unfenced");
        mesh.read(WEST, DATABASE, FenceState::Unfenced);
        mesh.run_leader();
        assert_eq!(mesh.execute(), REFENCE_ACTIONS);
    }
}

#[test]
fn a_freeze_or_a_disabled_service_only_pages_and_ends_a_fence_that_is_under_way() {
    let unfreeze = Command::Unfreeze { service: None, by: "ann".to_owned() };
    for (stop, resume, expected_text) in
        [(freeze(90_000), unfreeze, "the mesh is frozen"), (set_enabled(false), set_enabled(true), "not enabled")]
    {
        let mut mesh = drifted();
        mesh.run_leader();
        assert!(mesh.is_fencing());
        mesh.apply(&stop);
        mesh.run_leader();
        assert!(mesh.execute().is_empty(), "{stop:?}");
        mesh.assert_alert(AlertKind::SecondWriter, expected_text);
        mesh.apply(&resume);
        mesh.both_unfenced(DATABASE);
        mesh.run_leader();
        assert_eq!(mesh.execute(), REFENCE_ACTIONS);
    }
}

#[test]
fn a_move_to_the_region_ends_its_fence_and_its_target_is_left_alone() {
    let mut mesh = drifted();
    mesh.run_leader();
    mesh.apply(&start(&mesh.cluster, EAST));
    assert!(!mesh.is_fencing());
    mesh.both_unfenced(DATABASE);
    assert_eq!(mesh.due(), Vec::new());
    mesh.execute();
    mesh.run_leader();
    assert_eq!((mesh.shop().active.as_str(), mesh.is_fencing()), (EAST, false));
    assert_eq!(mesh.alert(AlertKind::SecondWriter), None, "a reading from before the move is no second writer");
}

#[test]
fn a_blocked_failover_pages_and_after_its_promotion_the_old_region_is_the_one_to_fence() {
    let mut before = DriftHarness::blocked_at("rds-check-replica");
    before.read(WEST, DATABASE, FenceState::Unfenced);
    before.read(EAST, DATABASE, FenceState::Unfenced);
    before.run_leader();
    before.assert_alert(AlertKind::SecondWriter, "run shop-g1 may need us-west-2");
    assert!(!before.is_fencing());

    let mut after = DriftHarness::blocked_at("route53-replace");
    assert_eq!(after.shop().active, region(EAST));
    after.both_unfenced(DATABASE);
    after.run_leader();
    assert_eq!(after.execute(), REFENCE_ACTIONS);
}

#[test]
fn a_standby_that_was_promoted_manually_pages_at_once_and_is_fenced_if_no_failover_adopts_it() {
    let mut mesh = DriftHarness::new(|_| {});
    mesh.read(WEST, DATABASE, FenceState::Unfenced);
    mesh.read(EAST, DATABASE, FenceState::Unfenced);
    mesh.run_leader();
    mesh.assert_alert(AlertKind::SecondWriter, "`meshctl failover shop --to us-west-2` can still adopt it");
    assert!(!mesh.is_fencing());
    mesh.now += 300;
    mesh.report(WEST, DATABASE, Reading::Fence { state: FenceState::Unfenced, unfenced_for: Duration::from_secs(302) });
    mesh.read(EAST, DATABASE, FenceState::Unfenced);
    mesh.run_leader();
    assert_eq!(mesh.execute(), ["rds-fence us-west-2", "rds-reboot us-west-2"]);
}

#[test]
fn a_reading_counts_only_if_it_is_fresh_and_from_an_agent_of_that_region() {
    let mut stale = drifted();
    stale.now += 60;
    assert_eq!(stale.due(), Vec::new());
    let mut foreign = drifted();
    let observation = foreign.observations.get_mut(&(EAST, DATABASE)).expect("it was read");
    std::sync::Arc::make_mut(&mut observation.signal).observer = agent("west-b");
    assert_eq!(foreign.due(), Vec::new());
}

#[test]
fn a_new_leader_neither_pages_again_nor_ends_the_alert_without_readings() {
    let mut mesh = drifted();
    let [record_command, _] = &mesh.due()[..] else { panic!("an alert and a fence") };
    mesh.apply(record_command);
    let paged_at = mesh.shop().alerts[&AlertKind::SecondWriter].at;
    (mesh.led_since, mesh.now) = (mesh.now, mesh.now + 3_600);
    mesh.observations.clear();
    assert_eq!(mesh.due(), Vec::new());
    mesh.both_unfenced(DATABASE);
    mesh.run_leader();
    assert_eq!(mesh.execute(), REFENCE_ACTIONS);
    assert_eq!(mesh.shop().alerts[&AlertKind::SecondWriter].at, paged_at);
}

#[test]
fn a_fence_that_drifts_during_the_snapshot_of_a_returned_region_is_repeated_by_that_run() {
    let mut mesh = DriftHarness::new(|_| {});
    let now = fail_over_unfenced(&mut mesh.cluster);
    let run = mesh.shop().fence_runs[&region(EAST)].run.clone();
    for second in now..now + 5 {
        let view = crate::fixtures::view(&mesh.cluster, at(second), &[]);
        for command in crate::controller::engine::next(&mesh.cluster, &view) {
            mesh.cluster.apply(at(second), &command);
            let Command::OpenIntent { step, direction, .. } = command else { continue };
            let job =
                crate::controller::engine::job(&mesh.cluster, &run, &step, direction, at(second)).expect("it is open");
            if job.action.snapshot().is_some() {
                continue;
            }
            let outcome = outcome(OutcomeResult::Done);
            mesh.cluster.apply(
                at(second),
                &Command::FinishIntent { run: run.clone(), step, direction, seq: job.token.intent, outcome },
            );
        }
    }
    mesh.now = now + 10;
    assert_eq!((mesh.shop().unfenced_regions().count(), mesh.is_fencing()), (0, true));
    mesh.both_unfenced(DATABASE);
    mesh.run_leader();
    assert_eq!(mesh.shop().fence_runs[&region(EAST)].run, run);
    let done = mesh.execute();
    assert!(REFENCE_ACTIONS.iter().all(|action| done.iter().any(|executed| executed == action)), "{done:?}");
}

#[test]
fn the_event_sources_of_a_lost_region_of_a_multi_service_are_disabled_when_it_returns() {
    let mut mesh = DriftHarness::new(|shop: &mut Service| {
        let mappings =
            [EAST, WEST].map(|region_name| (region(region_name), [format!("uuid-{region_name}")].into())).into();
        let kind = ResourceSpec::LambdaEventSource(LambdaEventSource { mappings });
        shop.manifest.resources = vec![Resource { name: "events".to_owned(), kind }];
        shop.manifest.writer = WriterMode::Multi;
        shop.authority.clear();
    });
    mesh.apply(&start(&mesh.cluster, WEST));
    mesh.now = 100 + run_until_idle(&mut mesh.cluster, mesh.now, &[EAST], &mut all_done);
    assert_eq!(mesh.shop().active, region(WEST));
    mesh.both_unfenced("fence/lambda-disable-events");
    mesh.run_leader();
    mesh.assert_alert(AlertKind::FenceDrift, "uuid-us-east-1 is open");
    assert_eq!(mesh.execute(), ["lambda-disable us-east-1"]);
    assert_eq!(mesh.shop().unresolved_lost_writes().count(), 0, "no database was open");
}

#[test]
fn writes_behind_a_fence_that_the_mesh_may_not_reapply_are_listed() {
    let mut mesh = DriftHarness::moved(|_| {});
    mesh.cluster.services.values_mut().for_each(|service| service.lost_writes.clear());
    mesh.apply(&freeze(mesh.now + 3600));
    mesh.both_unfenced(DATABASE);
    mesh.run_leader();
    let listed = |mesh: &DriftHarness| -> Vec<_> {
        mesh.shop().unresolved_lost_writes().map(|lost| (lost.run.to_string(), lost.fenced_at.is_some())).collect()
    };
    assert_eq!(listed(&mesh), [("shop-open-us-east-1".to_owned(), false)]);
    mesh.read(EAST, DATABASE, FenceState::Fenced);
    mesh.run_leader();
    assert_eq!(listed(&mesh), [("shop-open-us-east-1".to_owned(), true)], "somebody has closed it by hand");
}

#[test]
fn a_repeated_fence_that_was_stopped_before_its_reboot_is_completed_later() {
    let mut mesh = DriftHarness::moved(|_| {});
    mesh.both_unfenced(DATABASE);
    mesh.run_leader();
    let mut fenced = None;
    run_until_idle(&mut mesh.cluster, mesh.now, &[], &mut |cluster, view, job| {
        if job.action.name() == "rds-fence" {
            fenced.get_or_insert_with(|| cluster.clone());
        }
        all_done(cluster, view, job)
    });
    mesh.cluster = fenced.expect("the fence is called");
    mesh.now += 60;
    mesh.apply(&freeze(mesh.now + 1200));
    assert!(!mesh.is_fencing());
    assert_eq!(mesh.execute(), ["rds-fence us-east-1"]);

    mesh.now += 1300;
    mesh.read(EAST, DATABASE, FenceState::Fenced);
    mesh.read(WEST, DATABASE, FenceState::Unfenced);
    mesh.run_leader();
    assert_eq!(mesh.execute(), ["rds-fence us-east-1", "rds-reboot us-east-1"]);
}

#[test]
fn a_failover_to_a_second_writer_warns_of_the_writes_that_it_lacks() {
    let mut mesh = DriftHarness::new(|_| {});
    let warns = |mesh: &DriftHarness| {
        let plan = crate::planner::plan_failover(mesh.shop(), &region(WEST), &Default::default()).expect("a plan");
        plan.warnings.iter().any(|warning| warning.contains("may lack all later writes"))
    };
    assert!(!warns(&mesh));
    mesh.read(WEST, DATABASE, FenceState::Unfenced);
    mesh.read(EAST, DATABASE, FenceState::Unfenced);
    mesh.run_leader();
    assert!(warns(&mesh));
}
