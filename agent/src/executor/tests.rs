use std::path::Path;

use mesh_core::agent::executor::JOBS_MAX;
use mesh_core::manifest::steps::OnFailure;
use mesh_core::model::ids::IntentSeq;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::job::{CallResult, ResourceObservation};
use mesh_core::plan::{Action, Program};
use mesh_core::state::run::{Outcome, OutcomeResult};
use mesh_proto::v1::CheckResult;

use super::*;
use crate::fixtures::scripted::{Crash, CrashLog, Fault, ScriptedProvider};
use crate::fixtures::{FakeClock, FastClock, job};
use crate::journal::{Journal, JournalLog};

/// Turns of the runtime that a test waits for a condition: far more than any needs.
const YIELDS_MAX: u32 = 200_000;

struct Harness {
    executor: Arc<Executor>,
    gate: Arc<CallGate>,
    fake: Arc<ScriptedProvider>,
    log: Arc<CrashLog>,
    clock: Arc<FakeClock>,
}

/// A freshly started agent on `directory`; `fake` outlives it.
async fn start(directory: &Path, fake: &Arc<ScriptedProvider>, crash: Option<Crash>) -> Harness {
    let clock = FakeClock::new();
    clock.advance(fake.time());
    let mut journal = None;
    for _ in 0..YIELDS_MAX {
        // An aborted task releases the journal only when the runtime drops it.
        journal = Journal::open(directory, clock.stamp().unix()).ok();
        if journal.is_some() {
            break;
        }
        tokio::task::yield_now().await;
    }
    let fast: Arc<dyn Clock> = Arc::new(FastClock(Arc::clone(&clock)));
    let gate = CallGate::new(Arc::clone(&fast));
    gate.session_started();
    fake.connect(&gate, &clock);
    let log = Arc::new(CrashLog::new(JournalLog::new(journal.expect("the journal opens")), crash));
    let settings = ExecutorSettings {
        region: RegionId::new("us-east-1").expect("a name"),
        call_deadline: Duration::from_secs(10),
        observe_deadline: Duration::from_secs(60),
    };
    let provider = Arc::clone(fake) as Arc<dyn Provider>;
    let executor = Executor::start(Arc::clone(&log) as Arc<dyn Log>, Arc::clone(&gate), provider, fast, settings);
    Harness { executor: Arc::new(executor), gate, fake: Arc::clone(fake), log, clock }
}

impl Drop for Harness {
    /// The next agent's clock continues from this time.
    fn drop(&mut self) {
        self.fake.record_time(&self.clock);
    }
}

impl Harness {
    async fn wait_for(&self, description: &str, mut condition: impl FnMut(&Self) -> bool) {
        for _ in 0..YIELDS_MAX {
            if condition(self) {
                return;
            }
            tokio::task::yield_now().await;
        }
        panic!("never came: {description}");
    }

    fn reported(&self, job: &Job) -> Option<Outcome> {
        let reports = self.executor.unacknowledged();
        reports.into_iter().find(|report| report.job.token == job.token).map(|report| report.outcome)
    }

    async fn outcome(&self, job: &Job) -> Outcome {
        self.wait_for("an outcome", |harness| harness.reported(job).is_some()).await;
        self.reported(job).expect("it was there a moment ago")
    }
}

fn program(run: &[&str], repeatable: bool) -> Job {
    let program = Program {
        name: "copy".to_owned(),
        run: run.iter().map(|word| (*word).to_owned()).collect(),
        check: Vec::new(),
        expect: None,
        repeatable,
        saves_output: false,
        is_undo: false,
        inputs: BTreeMap::new(),
        on_failure: OnFailure::Block,
        repeat: None,
    };
    Job { action: Action::RunProgram { program }, ..job(3, 7) }
}

fn directory() -> tempfile::TempDir {
    tempfile::tempdir().expect("a directory")
}

const REFUSED: OutcomeResult = OutcomeResult::Refused { retry: false };
const RETRYABLE: OutcomeResult = OutcomeResult::Refused { retry: true };

#[tokio::test]
async fn every_call_fault_leaves_exactly_one_effect() {
    for (faults, calls) in [
        (vec![], 1),
        (vec![Fault::Throttled], 2),
        (vec![Fault::Throttled, Fault::Throttled, Fault::Throttled], 4),
        (vec![Fault::TimeoutNotApplied], 2),
        (vec![Fault::TimeoutApplied], 1),
        (vec![Fault::HangNotApplied], 2),
        (vec![Fault::HangApplied], 1),
        (vec![Fault::TimeoutNotApplied, Fault::Throttled, Fault::TimeoutApplied], 3),
    ] {
        let (directory, fake) = (directory(), ScriptedProvider::new(faults.clone()));
        let harness = start(directory.path(), &fake, None).await;
        let job = job(3, 7);
        assert_eq!(harness.executor.offer(job.clone()), OfferResult::Accepted);
        let outcome = harness.outcome(&job).await;
        assert_eq!(outcome.result, OutcomeResult::Done, "{faults:?}: {outcome:?}");
        assert_eq!((outcome.calls, fake.effects()), (calls, 1), "{faults:?}");
        assert_eq!(outcome.before, "{\"was\":true}", "{faults:?}");
    }
}

#[tokio::test]
async fn a_process_that_was_stopped_before_it_signed_sends_nothing_when_it_wakes() {
    let (directory, fake) = (directory(), ScriptedProvider::new(vec![Fault::StoppedBeforeSigning]));
    let harness = start(directory.path(), &fake, None).await;
    fake.lose_the_leader();
    let nonce = harness.gate.ping();
    harness.gate.pong(nonce, std::collections::BTreeSet::new());
    harness.executor.offer(job(3, 7));
    harness.wait_for("the call", |harness| harness.fake.calls() == 1).await;
    assert_eq!(fake.effects(), 0, "its permission had ended while it was stopped");
}

#[tokio::test]
async fn a_crash_at_any_record_leaves_one_effect() {
    for fault in [None, Some(Fault::Throttled), Some(Fault::TimeoutApplied), Some(Fault::TimeoutNotApplied)] {
        for (at, after) in (0..8).flat_map(|at| [(at, false), (at, true)]) {
            let (directory, fake) = (directory(), ScriptedProvider::new(fault.into_iter().collect()));
            let job = job(3, 7);
            let crash = Crash { at, after };
            let first = start(directory.path(), &fake, Some(crash)).await;
            first.executor.offer(job.clone());
            first
                .wait_for("a crash or an outcome", |harness| harness.log.crashed() || harness.reported(&job).is_some())
                .await;
            drop(first);

            let second = start(directory.path(), &fake, None).await;
            second.executor.offer(job.clone());
            let outcome = second.outcome(&job).await;
            assert_eq!(outcome.result, OutcomeResult::Done, "{fault:?} {crash:?}: {outcome:?}");
            assert_eq!(fake.effects(), 1, "{fault:?} {crash:?}");
        }
    }
}

#[tokio::test]
async fn a_call_without_its_record_would_be_seen_as_a_second_effect() {
    let (directory, fake) = (directory(), ScriptedProvider::new(vec![]));
    let harness = start(directory.path(), &fake, None).await;
    harness.log.forget_calls();
    harness.executor.offer(job(3, 7));
    harness.wait_for("the planted bug shows", |harness| harness.fake.effects() > 1).await;
}

#[tokio::test]
async fn after_a_restart_an_intent_that_is_not_offered_again_is_only_read_back() {
    let (directory, fake) = (directory(), ScriptedProvider::new(vec![]));
    let job = job(3, 7);
    let first = start(directory.path(), &fake, Some(Crash { at: 0, after: true })).await;
    first.executor.offer(job.clone());
    first.wait_for("the crash", |harness| harness.log.crashed()).await;
    drop(first);
    let second = start(directory.path(), &fake, None).await;
    let outcome = second.outcome(&job).await;
    assert_eq!((outcome.result, fake.calls()), (RETRYABLE, 0), "it may have been closed meanwhile: {outcome:?}");
}

#[tokio::test]
async fn a_refusal_is_read_back_once_and_final() {
    let (directory, fake) = (directory(), ScriptedProvider::new(vec![Fault::Rejected]));
    let harness = start(directory.path(), &fake, None).await;
    let job = job(3, 7);
    harness.executor.offer(job.clone());
    let outcome = harness.outcome(&job).await;
    assert_eq!((outcome.result, outcome.calls, fake.effects()), (REFUSED, 1, 0), "{outcome:?}");
}

#[tokio::test]
async fn a_stale_generation_is_refused_also_after_a_restart() {
    let (directory, fake) = (directory(), ScriptedProvider::new(vec![]));
    let (new, old, older) = (job(4, 8), job(3, 9), job(2, 10));
    let harness = start(directory.path(), &fake, None).await;
    harness.executor.offer(new.clone());
    assert_eq!(harness.outcome(&new).await.result, OutcomeResult::Done);
    harness.executor.offer(old.clone());
    assert_eq!(harness.outcome(&old).await.result, REFUSED);
    harness.executor.acknowledge(&IntentId::from(&new)).await.expect("the disk takes it");
    drop(harness);
    let harness = start(directory.path(), &fake, None).await;
    harness.executor.offer(older.clone());
    let outcome = harness.outcome(&older).await;
    assert_eq!((outcome.result, outcome.detail.as_str()), (REFUSED, "stale generation"));
    assert_eq!(fake.calls(), 1);
}

#[tokio::test]
async fn a_newer_generation_stops_an_older_job_before_its_next_call() {
    let (directory, fake) = (directory(), ScriptedProvider::new(vec![Fault::Throttled; 100]));
    let (old, new) = (job(3, 7), job(4, 8));
    let harness = start(directory.path(), &fake, None).await;
    let mut persistent = old.clone();
    persistent.retry.attempts_max = 1000;
    harness.executor.offer(persistent);
    harness.wait_for("a call", |harness| harness.fake.calls() >= 1).await;
    harness.executor.offer(new.clone());
    let outcome = harness.outcome(&old).await;
    assert_eq!(outcome.result, REFUSED, "nothing of it was applied: {outcome:?}");
    assert!(outcome.detail.contains("stale generation"));
}

#[tokio::test]
async fn another_run_of_the_service_does_not_end_a_step_that_only_waits_for_its_check() {
    let (directory, fake) = (directory(), ScriptedProvider::new(vec![]));
    let harness = start(directory.path(), &fake, None).await;
    let (newer, waits) = (job(4, 8), program(&[], false));
    harness.executor.offer(newer.clone());
    assert_eq!(harness.outcome(&newer).await.result, OutcomeResult::Done);
    harness.executor.offer(waits.clone());
    let outcome = harness.outcome(&waits).await;
    assert_eq!((outcome.result, outcome.calls), (OutcomeResult::Done, 0), "{outcome:?}");
}

#[tokio::test]
async fn a_halted_run_makes_no_call() {
    let (directory, fake) = (directory(), ScriptedProvider::new(vec![]));
    let harness = start(directory.path(), &fake, None).await;
    let job = job(3, 7);
    fake.pause(&job.run);
    harness.executor.halt(&job.run).await;
    harness.executor.offer(job.clone());
    let outcome = harness.outcome(&job).await;
    assert_eq!((outcome.result, fake.calls()), (RETRYABLE, 0), "its time ran out: {outcome:?}");
}

#[tokio::test]
async fn a_run_continues_when_the_leader_no_longer_reports_it_paused() {
    let (directory, fake) = (directory(), ScriptedProvider::new(vec![]));
    let harness = start(directory.path(), &fake, None).await;
    let job = job(3, 7);
    harness.executor.halt(&job.run).await;
    harness.executor.offer(job.clone());
    assert_eq!(harness.outcome(&job).await.result, OutcomeResult::Done);
}

#[tokio::test]
async fn without_the_leader_nothing_is_called() {
    let (directory, fake) = (directory(), ScriptedProvider::new(vec![]));
    let harness = start(directory.path(), &fake, None).await;
    fake.lose_the_leader();
    let job = job(3, 7);
    harness.executor.offer(job.clone());
    let outcome = harness.outcome(&job).await;
    assert_eq!((outcome.result, fake.calls()), (RETRYABLE, 0), "{outcome:?}");
}

#[tokio::test]
async fn permission_that_ends_while_the_journal_syncs_is_not_used() {
    let (directory, fake) = (directory(), ScriptedProvider::new(vec![]));
    let harness = start(directory.path(), &fake, None).await;
    let clock = Arc::clone(&harness.clock);
    harness.log.on_call_started(move || clock.advance(mesh_core::agent::gate::PERMIT_FOR));
    let job = job(3, 7);
    harness.executor.offer(job.clone());
    let outcome = harness.outcome(&job).await;
    assert_eq!((outcome.result, fake.calls()), (RETRYABLE, 0), "{outcome:?}");
}

#[tokio::test]
async fn an_intent_is_carried_out_once_however_often_it_is_offered() {
    let (directory, fake) = (directory(), ScriptedProvider::new(vec![]));
    let harness = start(directory.path(), &fake, None).await;
    let job = job(3, 7);
    assert_eq!(harness.executor.offer(job.clone()), OfferResult::Accepted);
    assert_eq!(harness.executor.offer(job.clone()), OfferResult::InProgress);
    let outcome = harness.outcome(&job).await;
    assert!(matches!(harness.executor.offer(job.clone()), OfferResult::Finished(report) if report.outcome == outcome));
    harness.executor.acknowledge(&IntentId::from(&job)).await.expect("the disk takes it");
    assert_eq!(harness.executor.offer(job.clone()), OfferResult::Acknowledged);
    assert_eq!(harness.executor.unacknowledged(), []);
    drop(harness);
    let harness = start(directory.path(), &fake, None).await;
    assert_eq!(harness.executor.offer(job), OfferResult::Acknowledged, "also after a restart");
    assert_eq!(fake.effects(), 1);
}

#[tokio::test]
async fn an_intent_that_was_finished_without_this_agent_is_dropped() {
    let (directory, fake) = (directory(), ScriptedProvider::new(vec![]));
    let harness = start(directory.path(), &fake, None).await;
    fake.lose_the_leader();
    let job = Job { time_left: Duration::from_secs(1_000_000), ..job(3, 7) };
    harness.executor.offer(job.clone());
    harness.wait_for("it is in the journal", |harness| !harness.executor.unfinished().is_empty()).await;
    harness.executor.acknowledge(&IntentId::from(&job)).await.expect("the disk takes it");
    harness.wait_for("its task ends", |harness| harness.executor.shared.running().is_empty()).await;
    assert_eq!((harness.executor.unacknowledged(), fake.calls()), (Vec::new(), 0));
}

#[tokio::test]
async fn a_command_that_runs_is_reported_and_ends_when_the_run_continues_without_it() {
    let (directory, fake) = (directory(), ScriptedProvider::new(vec![Fault::HangNotApplied]));
    let harness = start(directory.path(), &fake, None).await;
    let job = program(&["aws"], true);
    harness.executor.offer(job.clone());
    harness.wait_for("the command", |harness| harness.fake.calls() == 1).await;
    harness.clock.advance(Duration::from_secs(6));
    let stalls = harness.executor.stalls();
    assert!(stalls.iter().any(|(_, stall)| stall.reason == "the command is running"), "{stalls:?}");
    harness.executor.withdraw(&IntentId::from(&job));
    let outcome = harness.outcome(&job).await;
    assert_eq!((outcome.result, outcome.calls, fake.calls()), (OutcomeResult::Unknown, 1, 1), "{outcome:?}");
}

#[tokio::test]
async fn a_command_ends_when_the_leader_is_back_and_has_abandoned_the_step() {
    let heartbeat = |harness: &Harness| {
        let nonce = harness.gate.ping();
        harness.gate.pong(nonce, std::collections::BTreeSet::new());
    };
    for repeatable in [false, true] {
        let (directory, fake) = (directory(), ScriptedProvider::new(vec![Fault::HangNotApplied]));
        let harness = start(directory.path(), &fake, None).await;
        let job = program(&["aws"], repeatable);
        harness.executor.offer(job.clone());
        harness.wait_for("the command", |harness| harness.fake.calls() == 1).await;
        let later = harness.clock.stamp().monotonic + Duration::from_secs(120);
        harness
            .wait_for("two minutes with a leader", |harness| {
                heartbeat(harness);
                harness.clock.stamp().monotonic >= later
            })
            .await;
        assert_eq!(harness.reported(&job), None, "it goes on while the intent is offered");
        harness.gate.session_started();
        harness
            .wait_for("an outcome", |harness| {
                heartbeat(harness);
                harness.reported(&job).is_some()
            })
            .await;
        assert_eq!((harness.outcome(&job).await.result, fake.calls()), (OutcomeResult::Unknown, 1), "{repeatable}");
    }
}

#[tokio::test]
async fn a_newer_intent_at_the_same_effect_takes_over() {
    let (directory, fake) = (directory(), ScriptedProvider::new(vec![]));
    let harness = start(directory.path(), &fake, None).await;
    let old = job(3, 7);
    let mut new = old.clone();
    new.token.intent = IntentSeq(8);
    new.maybe_sent_since = Some(harness.clock.stamp().unix());
    harness.executor.offer(old.clone());
    harness.gate.forget(&IntentId::from(&old));
    harness.executor.offer(new.clone());
    assert_eq!(harness.outcome(&new).await.result, OutcomeResult::Done);
    harness.outcome(&old).await;
    assert_eq!(fake.effects(), 1);
}

#[tokio::test]
async fn the_provider_is_informed_of_a_call_with_unknown_outcome() {
    let (directory, fake) = (directory(), ScriptedProvider::new(vec![Fault::TimeoutNotApplied]));
    let harness = start(directory.path(), &fake, None).await;
    let job = job(3, 7);
    harness.executor.offer(job.clone());
    harness.outcome(&job).await;
    assert!(fake.saw_unknown_outcome());
}

#[tokio::test]
async fn the_mesh_s_time_continues_from_the_offer() {
    let (directory, fake) = (directory(), ScriptedProvider::new(vec![Fault::Throttled, Fault::Throttled]));
    let harness = start(directory.path(), &fake, None).await;
    let (mesh_time, offered_at) = (Timestamp::from_millis(1_700_000_000_000), harness.clock.stamp().monotonic);
    let job = Job { mesh_time: Some(mesh_time), ..job(3, 7) };
    harness.executor.offer(job.clone());
    harness.outcome(&job).await;
    let observations = fake.observations();
    assert!(observations.last().is_some_and(|(_, at)| *at > offered_at), "time went on: {observations:?}");
    for (mesh, at) in observations {
        let elapsed = Duration::from_millis(u64::try_from((at - offered_at).as_millis()).expect("minutes"));
        assert_eq!(mesh, Some(mesh_time.plus(elapsed)));
    }
}

#[tokio::test]
async fn after_a_restart_a_call_with_unknown_outcome_is_repeated_only_by_an_observation_that_has_the_mesh_s_time() {
    let (directory, fake) = (directory(), ScriptedProvider::new(vec![]));
    let first = start(directory.path(), &fake, Some(Crash { at: 1, after: true })).await;
    let mesh_time = Some(first.clock.stamp().unix());
    let job = Job { mesh_time, time_left: Duration::from_secs(1_000_000), ..job(3, 7) };
    first.executor.offer(job.clone());
    first.wait_for("the crash", |harness| harness.log.crashed()).await;
    // Earlier requests can no longer arrive, so the next observation may lead to a call.
    first.clock.advance(Duration::from_secs(3600));
    drop(first);

    let again = job.clone();
    let offers = Arc::new(Mutex::new(None::<Arc<Executor>>));
    let (offering, earlier_observations) = (Arc::clone(&offers), fake.observations().len());
    fake.on_next_observation(move || {
        let executor = offering.lock().expect("nobody panics while it holds this").take();
        executor.expect("it is there before anybody looks").offer(again);
    });
    let second = start(directory.path(), &fake, None).await;
    *offers.lock().expect("nobody panics while it holds this") = Some(Arc::clone(&second.executor));
    assert_eq!(second.outcome(&job).await.result, OutcomeResult::Done);
    let observations = fake.observations();
    assert!(
        matches!(observations.get(earlier_observations), Some((None, _))),
        "the first look knew nothing: {observations:?}"
    );
    assert_eq!((fake.calls(), fake.effects(), fake.calls_without_mesh_time()), (1, 1, 0));
}

#[tokio::test]
async fn a_check_observes_and_nothing_else() {
    let (directory, fake) = (directory(), ScriptedProvider::new(vec![]));
    let harness = start(directory.path(), &fake, None).await;
    let job = job(3, 7);
    assert_eq!(harness.executor.check(&job).await, (CheckResult::Ready, "{\"was\":true}".to_owned()));
    assert_eq!((fake.calls(), harness.executor.unfinished()), (0, Vec::new()));
    let other_region = Job { region: RegionId::new("us-west-2").expect("a name"), ..job };
    assert_eq!(harness.executor.check(&other_region).await.0, CheckResult::Blocked);
}

#[tokio::test]
async fn more_intents_than_fit_are_refused_and_may_be_tried_again() {
    let (directory, fake) = (directory(), ScriptedProvider::new(vec![]));
    let harness = start(directory.path(), &fake, None).await;
    for seq in 1..=JOBS_MAX as u64 {
        assert_eq!(harness.executor.offer(job(3, seq)), OfferResult::Accepted);
    }
    let refused = harness.executor.offer(job(3, 1000));
    assert!(matches!(refused, OfferResult::Refused(report) if report.outcome.result == RETRYABLE));
    let other_region = Job { region: RegionId::new("us-west-2").expect("a name"), ..job(3, 1001) };
    let refused = harness.executor.offer(other_region);
    assert!(matches!(refused, OfferResult::Refused(report) if report.outcome.result == REFUSED));
}

#[test]
fn the_scripted_provider_itself_counts_every_effect() {
    let fake = ScriptedProvider::new(vec![]);
    assert!(matches!(fake.call_now(), Some(CallResult::Accepted { .. })));
    assert!(matches!(fake.call_now(), Some(CallResult::Accepted { .. })));
    assert_eq!(fake.effects(), 2, "it is not idempotent: a second call would be seen");
    assert!(matches!(fake.observation(), ResourceObservation::Ready { .. }), "its reads lag its writes");
}
