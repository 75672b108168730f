use std::time::Duration;

use super::{DATABASE, Watched, arm, freeze};
use crate::fixtures::{EAST, WEST, agent, at, region, service, start};
use crate::health::signal::{FenceState, Reading};
use crate::kinds::ResourceSpec;
use crate::kinds::lambda::LambdaEventSource;
use crate::manifest::{Resource, WriterMode};
use crate::state::alert::Kind;
use crate::state::run::OutcomeResult;
use crate::state::tests::returns::given_up;
use crate::state::tests::{all_done, outcome, play, refused};
use crate::state::{Command, RefusalCode, Service};

const FENCED_AGAIN: [&str; 2] = ["rds-fence us-east-1", "rds-reboot us-east-1"];

fn reopened() -> Watched {
    let mut mesh = Watched::moved(|_| {});
    mesh.both_open(DATABASE);
    mesh
}

#[test]
fn a_reopened_fence_pages_is_closed_again_and_its_writes_are_listed() {
    let mut mesh = reopened();
    mesh.lead();
    mesh.assert_alert(Kind::SecondWriter, "two databases accept writes");
    assert_eq!(mesh.carry_out(), FENCED_AGAIN);
    mesh.lead();
    assert!(!mesh.is_fencing(), "the readings are from before the fence");
    let left: Vec<_> = mesh.maip().unreconciled().map(|left| left.region.as_str()).collect();
    assert_eq!(left, [EAST]);

    mesh.read(EAST, DATABASE, FenceState::Closed);
    mesh.lead();
    mesh.assert_alert(Kind::SecondWriter, "us-east-1 is fenced now");
    mesh.apply(&Command::AcknowledgeNotices { service: service("maip"), by: "ann".to_owned() });
    mesh.lead();
    assert_eq!(mesh.alert(Kind::SecondWriter), None);

    mesh.read(EAST, DATABASE, FenceState::Partial);
    mesh.read(WEST, DATABASE, FenceState::Open);
    mesh.lead();
    mesh.assert_alert(Kind::SecondWriter, "two databases accept writes");
    assert_eq!(mesh.carry_out(), FENCED_AGAIN);
}

#[test]
fn nothing_is_fenced_before_the_alert_is_committed_or_at_another_generation_or_in_the_active_region() {
    let mut mesh = reopened();
    let due = mesh.due();
    let [note, fence @ Command::FenceAgain { generation, steps, .. }] = due.as_slice() else { panic!("{due:?}") };
    assert_eq!(refused(&mut mesh.fleet, at(mesh.now), fence), RefusalCode::Precondition);
    mesh.apply(note);
    let of = |place, generation| Command::FenceAgain {
        service: service("maip"),
        region: region(place),
        generation,
        steps: steps.clone(),
    };
    assert_eq!(refused(&mut mesh.fleet, at(mesh.now), &of(WEST, *generation)), RefusalCode::Precondition);
    assert_eq!(refused(&mut mesh.fleet, at(mesh.now), &of(EAST, generation.next())), RefusalCode::Conflict);
    mesh.apply(fence);
}

#[test]
fn the_only_writer_is_never_fenced() {
    for active in [FenceState::Closed, FenceState::Partial, FenceState::Unknown] {
        let mut mesh = Watched::moved(|_| {});
        mesh.read(WEST, DATABASE, FenceState::Open);
        mesh.read(EAST, DATABASE, FenceState::Open);
        assert_eq!(mesh.due(), Vec::new(), "the active region may have been closed since its reading");
        mesh.read(WEST, DATABASE, active);
        mesh.lead();
        assert!(!mesh.is_fencing(), "{active:?}");
        mesh.assert_alert(Kind::SecondWriter, "as soon as it sees us-west-2 open");
        mesh.read(WEST, DATABASE, FenceState::Open);
        mesh.lead();
        assert_eq!(mesh.carry_out(), FENCED_AGAIN);
    }
}

#[test]
fn a_freeze_or_a_disarmed_service_only_pages_and_ends_a_fence_that_is_under_way() {
    let thaw = Command::Unfreeze { service: None, by: "ann".to_owned() };
    for (stop, go, words) in [(freeze(90_000), thaw, "the mesh is frozen"), (arm(false), arm(true), "not armed")] {
        let mut mesh = reopened();
        mesh.lead();
        assert!(mesh.is_fencing());
        mesh.apply(&stop);
        mesh.lead();
        assert!(mesh.carry_out().is_empty(), "{stop:?}");
        mesh.assert_alert(Kind::SecondWriter, words);
        mesh.apply(&go);
        mesh.both_open(DATABASE);
        mesh.lead();
        assert_eq!(mesh.carry_out(), FENCED_AGAIN);
    }
}

#[test]
fn a_move_to_the_region_ends_its_fence_and_its_target_is_left_alone() {
    let mut mesh = reopened();
    mesh.lead();
    mesh.apply(&start(&mesh.fleet, EAST));
    assert!(!mesh.is_fencing());
    mesh.both_open(DATABASE);
    assert_eq!(mesh.due(), Vec::new());
    mesh.carry_out();
    mesh.lead();
    assert_eq!((mesh.maip().active.as_str(), mesh.is_fencing()), (EAST, false));
    assert_eq!(mesh.alert(Kind::SecondWriter), None, "a reading from before the move is no second writer");
}

#[test]
fn a_held_failover_pages_and_after_its_promotion_the_old_region_is_the_one_to_fence() {
    let mut before = Watched::held_at("rds-check-replica");
    before.read(WEST, DATABASE, FenceState::Open);
    before.read(EAST, DATABASE, FenceState::Open);
    before.lead();
    before.assert_alert(Kind::SecondWriter, "run maip-g1 may need us-west-2");
    assert!(!before.is_fencing());

    let mut after = Watched::held_at("route53-replace");
    assert_eq!(after.maip().active, region(EAST));
    after.both_open(DATABASE);
    after.lead();
    assert_eq!(after.carry_out(), FENCED_AGAIN);
}

#[test]
fn a_standby_that_was_promoted_by_hand_pages_at_once_and_is_fenced_if_no_failover_adopts_it() {
    let mut mesh = Watched::new(|_| {});
    mesh.read(WEST, DATABASE, FenceState::Open);
    mesh.read(EAST, DATABASE, FenceState::Open);
    mesh.lead();
    mesh.assert_alert(Kind::SecondWriter, "`meshctl failover maip --to us-west-2` can still adopt it");
    assert!(!mesh.is_fencing());
    mesh.now += 300;
    mesh.report(WEST, DATABASE, Reading::Fence { state: FenceState::Open, open_for: Duration::from_secs(302) });
    mesh.read(EAST, DATABASE, FenceState::Open);
    mesh.lead();
    assert_eq!(mesh.carry_out(), ["rds-fence us-west-2", "rds-reboot us-west-2"]);
}

#[test]
fn a_reading_counts_only_if_it_is_fresh_and_from_an_agent_of_that_region() {
    let mut stale = reopened();
    stale.now += 60;
    assert_eq!(stale.due(), Vec::new());
    let mut foreign = reopened();
    let sight = foreign.sights.get_mut(&(EAST, DATABASE)).expect("it was read");
    std::sync::Arc::make_mut(&mut sight.signal).observer = agent("west-b");
    assert_eq!(foreign.due(), Vec::new());
}

#[test]
fn a_new_leader_neither_pages_again_nor_ends_the_alert_without_readings() {
    let mut mesh = reopened();
    let [note, _] = &mesh.due()[..] else { panic!("an alert and a fence") };
    mesh.apply(note);
    let paged_at = mesh.maip().episodes[&Kind::SecondWriter].at;
    (mesh.led_since, mesh.now) = (mesh.now, mesh.now + 3_600);
    mesh.sights.clear();
    assert_eq!(mesh.due(), Vec::new());
    mesh.both_open(DATABASE);
    mesh.lead();
    assert_eq!(mesh.carry_out(), FENCED_AGAIN);
    assert_eq!(mesh.maip().episodes[&Kind::SecondWriter].at, paged_at);
}

#[test]
fn a_fence_that_is_reopened_during_the_snapshot_of_a_returned_region_is_repeated_by_that_run() {
    let mut mesh = Watched::new(|_| {});
    let now = given_up(&mut mesh.fleet);
    let run = mesh.maip().closing[&region(EAST)].run.clone();
    for second in now..now + 5 {
        let view = crate::fixtures::view(&mesh.fleet, at(second), &[]);
        for command in crate::controller::engine::next(&mesh.fleet, &view) {
            mesh.fleet.apply(at(second), &command);
            let Command::OpenIntent { step, direction, .. } = command else { continue };
            let job =
                crate::controller::engine::job(&mesh.fleet, &run, &step, direction, at(second)).expect("it is open");
            if job.action.snapshot().is_some() {
                continue;
            }
            let outcome = outcome(OutcomeResult::Done);
            mesh.fleet.apply(
                at(second),
                &Command::CloseIntent { run: run.clone(), step, direction, seq: job.token.intent, outcome },
            );
        }
    }
    mesh.now = now + 10;
    assert_eq!((mesh.maip().unclosed().count(), mesh.is_fencing()), (0, true));
    mesh.both_open(DATABASE);
    mesh.lead();
    assert_eq!(mesh.maip().closing[&region(EAST)].run, run);
    let done = mesh.carry_out();
    assert!(FENCED_AGAIN.iter().all(|action| done.iter().any(|one| one == action)), "{done:?}");
}

#[test]
fn the_event_sources_of_a_lost_region_of_a_multi_service_are_disabled_when_it_returns() {
    let mut mesh = Watched::new(|maip: &mut Service| {
        let mappings = [EAST, WEST].map(|place| (region(place), [format!("uuid-{place}")].into())).into();
        let kind = ResourceSpec::LambdaEventSource(LambdaEventSource { mappings });
        maip.manifest.resources = vec![Resource { name: "events".to_owned(), kind }];
        maip.manifest.writer = WriterMode::Multi;
        maip.authority.clear();
    });
    mesh.apply(&start(&mesh.fleet, WEST));
    mesh.now = 100 + play(&mut mesh.fleet, mesh.now, &[EAST], &mut all_done);
    assert_eq!(mesh.maip().active, region(WEST));
    mesh.both_open("fence/lambda-disable-events");
    mesh.lead();
    mesh.assert_alert(Kind::Unfenced, "uuid-us-east-1 is open");
    assert_eq!(mesh.carry_out(), ["lambda-disable us-east-1"]);
    assert_eq!(mesh.maip().unreconciled().count(), 0, "no database was open");
}

#[test]
fn writes_behind_a_fence_that_the_mesh_may_not_close_are_listed() {
    let mut mesh = Watched::moved(|_| {});
    mesh.fleet.services.values_mut().for_each(|service| service.left_behind.clear());
    mesh.apply(&freeze(mesh.now + 3600));
    mesh.both_open(DATABASE);
    mesh.lead();
    let listed = |mesh: &Watched| -> Vec<_> {
        mesh.maip().unreconciled().map(|lost| (lost.run.to_string(), lost.closed_at.is_some())).collect()
    };
    assert_eq!(listed(&mesh), [("maip-open-us-east-1".to_owned(), false)]);
    mesh.read(EAST, DATABASE, FenceState::Closed);
    mesh.lead();
    assert_eq!(listed(&mesh), [("maip-open-us-east-1".to_owned(), true)], "somebody has closed it by hand");
}

#[test]
fn a_repeated_fence_that_was_stopped_before_its_reboot_is_completed_later() {
    let mut mesh = Watched::moved(|_| {});
    mesh.both_open(DATABASE);
    mesh.lead();
    let mut fenced = None;
    play(&mut mesh.fleet, mesh.now, &[], &mut |fleet, view, job| {
        if job.action.name() == "rds-fence" {
            fenced.get_or_insert_with(|| fleet.clone());
        }
        all_done(fleet, view, job)
    });
    mesh.fleet = fenced.expect("the fence is called");
    mesh.now += 60;
    mesh.apply(&freeze(mesh.now + 1200));
    assert!(!mesh.is_fencing());
    assert_eq!(mesh.carry_out(), ["rds-fence us-east-1"]);

    mesh.now += 1300;
    mesh.read(EAST, DATABASE, FenceState::Closed);
    mesh.read(WEST, DATABASE, FenceState::Open);
    mesh.lead();
    assert_eq!(mesh.carry_out(), ["rds-fence us-east-1", "rds-reboot us-east-1"]);
}
