//! A failover needs no approvals exactly while its target is the proven synchronous standby.

use std::sync::Arc;
use std::time::Duration;

use super::lost_writes::with_postgres;
use super::{all_done, assert_accepted, assert_refused, outcome, run_until_idle};
use crate::controller::{drift, engine};
use crate::fixtures::{EAST, HASH, WEST, agent, at, region, service, start, view};
use crate::health::signal::{FenceState, Reading, Signal};
use crate::health::{Evidence, Observation, Observer};
use crate::kinds::ResourceSpec;
use crate::kinds::postgres::{StandbyLoss, Synchronous};
use crate::lease::FenceProof;
use crate::manifest::{Fence, Manifest, Risk};
use crate::plan::{PredictedLoss, StepRole};
use crate::planner::{plan_reprotect, validation};
use crate::state::alert::AlertKind;
use crate::state::run::{MeasuredLoss, OutcomeResult, RequiredAction, Run, RunState};
use crate::state::{ClusterState, Command, Service};

/// The states of `commits-without-us-west-2` and `commit-stalls`.
const ASYNCHRONOUS: [FenceState; 2] = [FenceState::Unfenced, FenceState::Fenced];
const STALLED: [FenceState; 2] = [FenceState::Fenced, FenceState::Partial];

#[test]
fn a_protected_failover_needs_no_approval_and_fences_on_return() {
    let mut cluster = protected(StandbyLoss::Wait);
    let run = fail_over(&mut cluster);
    assert_eq!((&run.state, &run.loss), (&RunState::Done, &PredictedLoss::Nothing));
    assert!(matches!(run.measured_loss, Some(MeasuredLoss::Nothing { .. })));
    assert_eq!((shop(&cluster).unfenced_regions().count(), is_protected(&cluster)), (1, false));
    run_until_idle(&mut cluster, 5000, &[], &mut all_done);
    assert_eq!(shop(&cluster).unfenced_regions().count(), 0);
}

#[test]
fn a_failed_catch_up_does_not_block_a_protected_failover() {
    let mut cluster = protected(StandbyLoss::Wait);
    let command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(300), &command);
    run_until_idle(&mut cluster, 300, &[], &mut |_, _, job| {
        let has_fence = job.evidence.keys().any(|step| step.as_str().starts_with("postgres-fence"));
        assert!(!(job.action.is_promotion() && has_fence), "the promotion would require the fence's last WAL");
        let fails = job.action.role() == StepRole::CatchUp;
        Some(outcome(if fails { OutcomeResult::Refused { retry: false } } else { OutcomeResult::Done }))
    });
    assert_eq!(shop(&cluster).active, region(WEST));
}

#[test]
fn the_protection_ends_before_commits_are_released() {
    let mut cluster = protected(StandbyLoss::Continue);
    observe(&mut cluster, 200, STALLED);
    assert!(!is_protected(&cluster) && current(&cluster).open_intents().next().is_none());
    let run = fail_over(&mut cluster);
    assert!(needs_approval(&run), "{:?}", run.state);
    let proof = Command::ProveFenced { run: run.id, region: region(EAST), proof: FenceProof::Synchronous };
    assert_refused(&mut cluster, at(5000), &proof);
}

#[test]
fn waiting_commits_stay_protected_and_raise_an_alert() {
    let mut cluster = protected(StandbyLoss::Wait);
    observe(&mut cluster, 200, STALLED);
    assert!(is_protected(&cluster) && shop(&cluster).open_alert(AlertKind::CommitsBlocked).is_some());
}

#[test]
fn the_alert_lasts_as_long_as_commits_wait() {
    let (mut cluster, by) = (protected(StandbyLoss::Wait), || "ann".to_owned());
    observe(&mut cluster, 200, STALLED);
    let manifest = Box::new(shop(&with_postgres()).manifest.clone());
    let removal = Command::ApplyManifest { manifest, source: "b".to_owned(), by: by(), expected_version: 1 };
    assert_refused(&mut cluster, at(201), &removal);
    let disable = Command::SetEnabled { service: service("shop"), enabled: false, writer: None, by: by() };
    assert_accepted(&mut cluster, at(202), &disable);
    observe(&mut cluster, 203, STALLED);
    assert!(shop(&cluster).open_alert(AlertKind::CommitsBlocked).is_some());
    observe(&mut cluster, 204, ASYNCHRONOUS);
    assert_accepted(&mut cluster, at(205), &removal);
}

#[test]
fn the_risk_of_continuing_names_a_promoted_standby() {
    for on_loss in [StandbyLoss::Wait, StandbyLoss::Continue] {
        let mut manifest = shop(&configured(on_loss)).manifest.clone();
        manifest.accepted_risks.clear();
        let is_named = validation::check(&manifest)[0].message.contains("promotes an unreachable standby");
        assert_eq!(is_named, on_loss == StandbyLoss::Continue);
    }
}

#[test]
fn a_changed_setting_ends_the_protection_until_it_is_proven_again() {
    let mut cluster = protected(StandbyLoss::Wait);
    let planned = start(&cluster, WEST);
    observe(&mut cluster, 200, ASYNCHRONOUS);
    assert_refused(&mut cluster, at(200), &planned);
    observe(&mut cluster, 201, ASYNCHRONOUS);
    run_until_idle(&mut cluster, 201, &[], &mut all_done);
    assert!(is_protected(&cluster) && shop(&cluster).open_alert(AlertKind::NotSynchronous).is_none());
}

#[test]
fn the_grant_checks_the_protection_again() {
    let mut cluster = protected(StandbyLoss::Wait);
    let command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(300), &command);
    let mut before_grant = None;
    run_until_idle(&mut cluster, 300, &[], &mut |cluster, view, job| {
        if job.action.role() == StepRole::Fence {
            before_grant.get_or_insert_with(|| cluster.clone());
        }
        all_done(cluster, view, job)
    });
    let mut cluster = before_grant.expect("a region that answers is fenced");
    for command in engine::next(&cluster, &view(&cluster, at(310), &[EAST])) {
        assert_accepted(&mut cluster, at(310), &command);
    }
    observe(&mut cluster, 315, ASYNCHRONOUS);
    run_until_idle(&mut cluster, 315, &[EAST], &mut all_done);
    assert!(needs_approval(current(&cluster)) && current(&cluster).loss == PredictedLoss::Unknown);
}

#[test]
fn a_failed_change_ends_and_is_repeated_after_a_pause() {
    let mut cluster = configured(StandbyLoss::Wait);
    observe(&mut cluster, 100, ASYNCHRONOUS);
    run_until_idle(&mut cluster, 100, &[], &mut |_, _, _| Some(outcome(OutcomeResult::Refused { retry: false })));
    observe(&mut cluster, 120, ASYNCHRONOUS);
    assert!(shop(&cluster).current_run.is_none() && shop(&cluster).open_alert(AlertKind::NotSynchronous).is_some());
    observe(&mut cluster, 200, ASYNCHRONOUS);
    assert!(shop(&cluster).current_run.is_some() && !is_protected(&cluster));
}

#[test]
fn a_restore_a_rebuild_and_other_resources_end_the_protection() {
    let (cluster, by) = (protected(StandbyLoss::Wait), || "ann".to_owned());
    let mut rebuild = start(&cluster, WEST);
    if let Command::StartRun { plan, .. } = &mut rebuild {
        **plan = plan_reprotect(shop(&cluster), None).expect("a plan");
    }
    let manifest = Box::new(shop(&configured(StandbyLoss::Continue)).manifest.clone());
    for command in [
        rebuild,
        Command::Restored { backup: HASH, made_at: at(150), lost_at: at(160), by: by() },
        Command::ApplyManifest { manifest, source: "b".to_owned(), by: by(), expected_version: 1 },
        Command::SetEnabled { service: service("shop"), enabled: false, writer: None, by: by() },
    ] {
        let mut cluster = cluster.clone();
        assert_accepted(&mut cluster, at(200), &command);
        assert!(!is_protected(&cluster), "{command:?}");
    }
}

#[test]
fn unsafe_combinations_are_refused() {
    let valid = shop(&configured(StandbyLoss::Wait)).manifest.clone();
    assert_eq!(validation::check(&valid), []);
    let changes: [fn(&mut Manifest); 4] = [
        |manifest| manifest.accepted_risks.clear(),
        |manifest| manifest.objectives.rpo = Duration::from_secs(1),
        |manifest| manifest.resources.extend(crate::fixtures::shop().resources),
        |manifest| manifest.fence.fences.push(Fence::Hook { name: "stop".to_owned() }),
    ];
    for change in changes {
        let mut manifest = valid.clone();
        change(&mut manifest);
        assert_ne!(validation::check(&manifest), []);
    }
}

fn configured(on_standby_loss: StandbyLoss) -> ClusterState {
    let mut cluster = with_postgres();
    let manifest = &mut cluster.services.get_mut(&service("shop")).expect("it exists").manifest;
    (manifest.objectives.rpo, manifest.accepted_risks) = (Duration::ZERO, [Risk::UnconfirmedCommits].into());
    let ResourceSpec::Postgresql(resource) = &mut manifest.resources[0].kind else { panic!("PostgreSQL") };
    resource.synchronous = Some(Synchronous { on_standby_loss });
    cluster
}

fn protected(on_standby_loss: StandbyLoss) -> ClusterState {
    let mut cluster = configured(on_standby_loss);
    observe(&mut cluster, 100, ASYNCHRONOUS);
    run_until_idle(&mut cluster, 100, &[], &mut all_done);
    assert!(is_protected(&cluster));
    cluster
}

/// Commits what the leader proposes for these readings.
fn observe(cluster: &mut ClusterState, second: u64, states: [FenceState; 2]) {
    let now = at(second);
    let observation = |about: &str, subject: String, reading| {
        let signal = Signal {
            observer: agent("east-a"),
            observer_region: region(EAST),
            service: service("shop"),
            region: region(about),
            subject,
            reading,
            answered: true,
            at: now,
        };
        Observation { signal: Arc::new(signal), observed_at: now, failing_since: None, received_at: now, flaps: 0 }
    };
    let mut observations = vec![observation(WEST, "ledger".to_owned(), Reading::ReplicaLag { lag: Duration::ZERO })];
    for (step, state) in drift::watched_replication(&shop(cluster).manifest, &region(EAST)).iter().zip(states) {
        let reading = Reading::Fence { state, unfenced_for: Duration::from_secs(60) };
        observations.push(observation(EAST, drift::subject(step), reading));
    }
    let observer = Observer { region: region(EAST), last_seen_at: Some(now), degradation: None };
    let evidence =
        Evidence::new(now, at(0), std::collections::BTreeMap::from([(agent("east-a"), observer)]), observations);
    for command in drift::due(cluster, shop(cluster), &evidence, &|_| HASH) {
        assert_accepted(cluster, now, &command);
    }
}

fn fail_over(cluster: &mut ClusterState) -> Run {
    let command = start(cluster, WEST);
    assert_accepted(cluster, at(300), &command);
    let id = current(cluster).id.clone();
    run_until_idle(cluster, 300, &[EAST], &mut all_done);
    cluster.runs[&id].clone()
}

fn shop(cluster: &ClusterState) -> &Service {
    &cluster.services[&service("shop")]
}

fn current(cluster: &ClusterState) -> &Run {
    &cluster.runs[shop(cluster).current_run.as_ref().expect("a run")]
}

fn is_protected(cluster: &ClusterState) -> bool {
    shop(cluster).synchronous_standby.is_some()
}

fn needs_approval(run: &Run) -> bool {
    matches!(run.state, RunState::Blocked { need: RequiredAction::LossApproval { .. }, .. })
}
