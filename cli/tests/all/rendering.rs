//! What a person reads, as text files. `MESH_BLESS=1` writes them anew; the difference is then read by a person.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use mesh_core::alerts;
use mesh_core::controller::drill::{Drill, Kind, Stage};
use mesh_core::controller::evaluation::{Conclusion, JudgementRecord, RuleRecord, RuleState};
use mesh_core::controller::readiness::{self, Protection};
use mesh_core::controller::rollout::{Phase, Rollout};
use mesh_core::health::{Pattern, Quorum, RegionVerdict, Sees, Verdict, View};
use mesh_core::manifest::AutomaticMode;
use mesh_core::model::ids::{AgentId, Generation, Hash32, IntentSeq, RegionId, RunId, StepId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::shift::Shares;
use mesh_core::plan::{Action, Plan, PlanKind, PredictedLoss, Step};
use mesh_core::planner::{Evidence, plan_failover};
use mesh_core::policy::progress::can_be_skipped;
use mesh_core::state::run::{
    Approval, Cause, Intent, MeasuredLoss, Need, Outcome, OutcomeResult, Pause, Run, RunState, StepRun, TimelineEntry,
    Unwind, Work, WorkState,
};
use mesh_core::state::{Command, Fleet, Freeze, Service};
use mesh_proto::v1::CheckVerdict;
use mesh_view::document::{html, markdown};
use mesh_view::readiness::ReadinessCheck;
use mesh_view::report::details;
use mesh_view::report::{AuditHead, Compliance, Report, loss_against, lost, outage, standby, summary};
use meshctl::commands::follow::may_change_target;
use meshctl::expected::{Expected, expected};
use meshctl::fold::fold;
use meshctl::mesh::{RunLine, StepCheck};
use meshctl::output::Paint;
use meshctl::pace::Pace;
use meshctl::render::document;
use meshctl::render::rehearsal::Forecast;
use meshctl::render::{diff, drill, json, plan, progress, rehearsal, report, rollout, status, top, why};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;

mod agreement;

const STARTED: u64 = 1_700_000_000_000;

fn fixture(name: &str, text: &str) {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures").join(name);
    if std::env::var_os("MESH_BLESS").is_some() {
        std::fs::create_dir_all(path.parent().expect("a directory")).expect("created");
        std::fs::write(&path, text).expect("written");
    }
    let expected = std::fs::read_to_string(&path).unwrap_or_default();
    assert_eq!(text, expected, "{} differs; MESH_BLESS=1 rewrites it", path.display());
}

fn sample_service() -> Service {
    let source = include_str!("../../../examples/maip.yaml");
    let manifest = mesh_manifest::parse(source, "maip.yaml").expect("the example is valid");
    let active = manifest.primary().expect("a primary").clone();
    Service {
        manifest,
        version: 1,
        source: source.to_owned(),
        applied_by: "spiffe://demo/region/us-east-1/admin/ann".to_owned(),
        applied_at: Timestamp::from_millis(STARTED),
        checks_since: Timestamp::from_millis(STARTED),
        generation: Generation(1),
        intent: IntentSeq(1),
        active,
        authority: BTreeMap::new(),
        current_run: None,
        procedure: None,
        workflows: Default::default(),
        closing: BTreeMap::new(),
        left_behind: Vec::new(),
        unconfirmed: false,
        unheard: None,
        named: false,
        newer: None,
        open_calls: Vec::new(),
        armed: true,
        asks: Vec::new(),
        merged_asks: None,
        lease_longest: Duration::ZERO,
        unreplicated: Default::default(),
        rejoined: Default::default(),
        automatic_at: None,
        acknowledged_at: None,
        freeze: None,
        scheduled: None,
        episodes: Default::default(),
        shares: Default::default(),
        rollout: None,
        drills: Vec::new(),
        ttls: Default::default(),
    }
}

fn sample_plan() -> Plan {
    let service = sample_service();
    let to = RegionId::new("us-west-2").expect("a region");
    plan_failover(&service, &to, &Evidence::default()).expect("a plan")
}

fn at(millis: u64) -> Timestamp {
    Timestamp::from_millis(STARTED + millis)
}

fn done(id: &StepId, seq: u64, start: u64, end: u64) -> StepRun {
    let intent = Intent {
        seq: IntentSeq(seq),
        key: format!("maip-g2/{id}"),
        generation: Generation(2),
        agent: AgentId::new("usw2-a").expect("an agent"),
        opened_at: at(start),
        closed_at: Some(at(end)),
        outcome: Some(Outcome {
            result: OutcomeResult::Done,
            detail: "done".to_owned(),
            read_back: format!("{{\"step\":{seq}}}"),
            before: String::new(),
            calls: 1,
            provider_wait: Duration::from_millis((end - start) / 2),
        }),
    };
    let forward = Work {
        gates: None,
        state: WorkState::Done,
        started_at: Some(at(start)),
        ended_at: Some(at(end)),
        intents: vec![intent],
        stall: None,
        retried_at: None,
        runs: Vec::new(),
        soak: Default::default(),
    };
    StepRun { forward, undo: None }
}

fn sample_run() -> Run {
    let plan = sample_plan();
    let steps: BTreeMap<StepId, StepRun> = plan
        .steps
        .iter()
        .zip(0u64..)
        .map(|(step, n)| (step.id.clone(), done(&step.id, n + 1, n * 1000, n * 1000 + 900)))
        .collect();
    let end = 1000 * plan.steps.len() as u64;
    let loss = plan.loss.clone();
    Run {
        id: RunId::new("maip-g2").expect("a run"),
        plan_hash: Hash32([0xab; 32]),
        plan,
        requested_by: "spiffe://demo/region/us-east-1/operator/ann".to_owned(),
        started_at: at(0),
        state: RunState::Done,
        paused: None,
        unwind: None,
        approvals: Vec::new(),
        steps,
        timeline: vec![
            TimelineEntry { at: at(0), step: None, text: "started".to_owned() },
            TimelineEntry { at: at(end), step: None, text: "done".to_owned() },
        ],
        ended_at: Some(at(end)),
        cause: Cause::Asked,
        loss,
        measured: None,
        released: None,
        overrides: BTreeSet::new(),
        events_omitted: 0,
        former_targets: BTreeMap::new(),
    }
}

fn waiting(mut run: Run) -> Run {
    for step in run.steps.values_mut() {
        *step = StepRun::default();
    }
    (run.state, run.ended_at) = (RunState::Running, None);
    run
}

const HASH: Hash32 = Hash32([0xab; 32]);

fn widest(text: &str) -> usize {
    text.lines().map(|line| line.chars().count()).max().unwrap_or(0)
}

#[test]
fn a_plan_is_one_line_for_each_step_and_ends_with_what_decides() {
    let plan = sample_plan();
    let expected = expected(&plan, None);
    let text = fold(&plan::render(&plan, &HASH, &expected, false, Paint::PLAIN), 80);
    let steps = text.lines().skip(1).take_while(|line| !line.contains("changes something"));
    assert_eq!(steps.count(), plan.steps.len(), "{text}");
    assert!(widest(&text) <= 80, "{text}");
    fixture("plan.txt", &text);
    let whole = plan::render(&plan, &HASH, &expected, true, Paint::PLAIN);
    assert!(plan.steps.iter().all(|step| whole.contains(step.id.as_str())), "{whole}");
    fixture("plan-verbose.txt", &fold(&whole, 80));
}

#[test]
fn the_expected_time_is_that_of_an_earlier_run_or_else_the_longest_that_the_steps_may_take() {
    let (plan, run) = (sample_plan(), sample_run());
    let Expected::AtMost(limit) = expected(&plan, None) else { panic!("there is no earlier run") };
    assert!(limit > Duration::from_secs(1800), "the promotion alone may take half an hour");
    let Expected::AsIn { run: named, took } = expected(&plan, Some(&run)) else { panic!("there is an earlier run") };
    assert_eq!(named, run.id);
    // Each step took 900 ms, and the longest way through them is not all of them.
    let all: Duration = plan.steps.iter().map(|_| Duration::from_millis(900)).sum();
    assert!(took.as_millis() % 900 == 0 && took < all, "{took:?}");
    let mut partly = run;
    partly.steps.pop_last();
    assert!(matches!(expected(&plan, Some(&partly)), Expected::AtMost(_)), "no figure is invented for a new step");
}

#[test]
fn the_expected_time_is_that_until_the_service_has_moved_and_not_its_clients() {
    let mut plan = sample_plan();
    let before = expected(&plan, None);
    let from = plan.from.clone();
    plan.steps.push(Step {
        id: StepId::new("clients-leave-api").expect("a name"),
        action: Action::ClientsLeave { from, balancers: BTreeSet::new(), percent: 99 },
        timeout: Duration::from_secs(100_000),
        ..plan.steps[0].clone()
    });
    assert_eq!(expected(&plan, None), before);
}

#[test]
fn what_would_stop_a_failover_is_said_in_full() {
    let plan = sample_plan();
    let mend = "maip-prod-postgres-replica is missing: create a replica of maip-prod-postgres in us-west-2 and wait until \
                it is available, since without it there is nothing to promote, and the failover is held";
    let check = |step: &Step| StepCheck {
        step: step.id.to_string(),
        verdict: CheckVerdict::Ready,
        detail: r#"{"note":"all is well"}"#.to_owned(),
        agent: "usw2-a".to_owned(),
    };
    let mut checks: Vec<StepCheck> = plan.steps.iter().map(check).collect();
    let first = checks.first_mut().expect("a step");
    (first.verdict, first.detail) = (CheckVerdict::Blocked, mend.to_owned());
    let text = rehearsal::render(&plan, &checks, false, Paint::PLAIN);
    assert!(text.contains(mend) && !text.contains("all is well"), "{text}");
    fixture("dry-run.txt", &fold(&text, 80));
    assert!(rehearsal::render(&plan, &checks, true, Paint::PLAIN).contains("all is well"));
}

#[test]
fn only_silence_of_the_region_that_is_left_does_not_stop_a_failover() {
    let plan = sample_plan();
    let checks = |unseen: Option<&RegionId>, agent: &str| -> Vec<StepCheck> {
        let check = |step: &Step| StepCheck {
            step: step.id.to_string(),
            verdict: if Some(&step.region) == unseen { CheckVerdict::Unknown } else { CheckVerdict::Ready },
            detail: String::new(),
            agent: agent.to_owned(),
        };
        plan.steps.iter().map(check).collect()
    };
    let forecast = |unseen, agent| rehearsal::forecast(&plan, &checks(unseen, agent));
    assert_eq!(forecast(None, "use1-a"), Forecast::Goes);
    assert_eq!(forecast(Some(&plan.from), ""), Forecast::LeavesSilent);
    assert_eq!(forecast(Some(&plan.from), "use1-a"), Forecast::Stops, "an agent is there, and cannot look");
    let switchover = Plan { kind: PlanKind::Switchover, ..plan.clone() };
    assert_eq!(rehearsal::forecast(&switchover, &checks(Some(&plan.from), "")), Forecast::Stops);
    assert_eq!(forecast(Some(&plan.to), ""), Forecast::Stops);
    let mut names = checks(Some(&plan.from), "");
    let is_name = |check: &&mut StepCheck| check.step.starts_with("route53-");
    for check in names.iter_mut().filter(is_name) {
        (check.verdict, check.agent) = (CheckVerdict::Unknown, "usw2-a".to_owned());
    }
    assert_eq!(rehearsal::forecast(&plan, &names), Forecast::LeavesSilent, "Route 53 is lost with the region");
}

#[test]
fn a_notice_that_nobody_would_get_stops_no_failover() {
    let plan = sample_plan();
    let check = |step: &Step| StepCheck {
        step: step.id.to_string(),
        verdict: if step.id.as_str().starts_with("sns-") { CheckVerdict::Blocked } else { CheckVerdict::Ready },
        detail: r#"{"note":"Topic does not exist"}"#.to_owned(),
        agent: "usw2-a".to_owned(),
    };
    let checks: Vec<StepCheck> = plan.steps.iter().map(check).collect();
    assert_eq!(rehearsal::forecast(&plan, &checks), Forecast::Goes);
    let text = rehearsal::render(&plan, &checks, false, Paint::PLAIN);
    assert!(text.contains("WARNING: nobody would be notified: Topic does not exist"), "{text}");
}

#[test]
fn everything_fits_a_terminal_of_45_columns() {
    let narrow = Paint { width: 45, ..Paint::PLAIN };
    let (plan, run) = (sample_plan(), sample_run());
    let expected = expected(&plan, Some(&run));
    for text in [
        plan::render(&plan, &HASH, &expected, false, narrow),
        plan::render(&plan, &HASH, &expected, true, narrow),
        document::write(&details(&run), narrow),
        why::judgement(&local_only(), narrow),
        status::render(&sample_status(), narrow),
        progress::changes(None, &run, narrow).join("\n"),
    ] {
        // A hash, a URL or a command is not broken: it must work when it is copied.
        let too_wide =
            |line: &&str| line.chars().count() > 45 && line.trim().contains(' ') && !line.contains("meshctl ");
        let folded = fold(&text, 45);
        assert_eq!(folded.lines().find(too_wide), None, "{folded}");
    }
}

#[test]
fn a_held_run_suggests_to_leave_a_step_out_only_where_that_would_be_accepted() {
    let mut run = waiting(sample_run());
    let text = |run: &Run, step: &str| {
        let need = Need::Decision { step: StepId::new(step).expect("a step") };
        let run = Run { state: RunState::Held { reason: String::new(), need }, ..run.clone() };
        document::write(&details(&run), Paint::PLAIN)
    };
    for step in run.plan.steps.clone() {
        let suggested = text(&run, step.id.as_str()).contains("--skip");
        assert_eq!(suggested, can_be_skipped(&run, &step.id), "{}", step.id);
    }
    assert!(!text(&run, "rds-check-replica-database").contains("--skip"));
    assert!(text(&run, "sns-notify-oncall").contains("--skip sns-notify-oncall"));
    run.unwind =
        Some(Unwind { generation: Generation(3), by: "ann".to_owned(), reason: "a rehearsal".to_owned(), at: at(1) });
    assert!(!text(&run, "sns-notify-oncall").contains("--skip"), "an undo leaves nothing out");
}

#[test]
fn a_plan_s_json_has_every_step_and_the_hash() {
    let plan = sample_plan();
    let value = json::plan(&plan, &HASH);
    assert_eq!(value["steps"].as_array().map(Vec::len), Some(plan.steps.len()));
    assert_eq!(value["hash"], "ab".repeat(32));
}

#[test]
fn protect_is_offered_only_after_a_move_that_promoted_a_database() {
    let offers =
        |run: &Run| report::summary(run).contains("`meshctl service reprotect maip` makes us-east-1 a standby again");
    let moved = Run { state: RunState::Done, ..sample_run() };
    assert!(offers(&moved), "{}", report::summary(&moved));
    assert!(!offers(&Run { state: RunState::Compensated, ..moved.clone() }), "the service has not moved");
    let mut stateless = moved;
    stateless.plan.steps.retain(|step| !step.action.is_promotion());
    assert!(!offers(&stateless), "no database needs a replica");
}

#[test]
fn a_report_says_what_took_how_long_and_what_was_read_back() {
    fixture("report.txt", &document::write(&details(&sample_run()), Paint::PLAIN));
}

/// Words that would do harm in a page, a table or a code span.
const HOSTILE: &str = "<img src=x onerror=alert(1)> | ``` [a](http://example.com)";

/// An automatic failover that ended 18 s after it began; the region had been lost 6.9 s before that.
fn sample_report() -> Report {
    let mut run = sample_run();
    let (mut judgement, lost_at) = (region_lost(), STARTED - 6_900);
    for region in judgement.regions.values_mut() {
        region.since = region.since.map(|_| Timestamp::from_millis(lost_at));
        region.views.retain(|view| !matches!(view.sees, Sees::Failing { .. }));
    }
    run.cause = Cause::Automatic { judgement: Box::new(judgement) };
    run.measured = Some(MeasuredLoss::After {
        through: Timestamp::from_millis(lost_at - 200),
        outage: Some(Timestamp::from_millis(lost_at)),
        closed: Some(at(6_900)),
        bytes_at_least: None,
        source: "rds-promote-database".to_owned(),
    });
    run.approvals = vec![Approval {
        key: "ann-2026".parse().expect("a key"),
        subject: "maip-g2 accept-loss".to_owned(),
        expires_at: at(900_000),
        signature: vec![0; 64],
        at: at(5_000),
    }];
    run.timeline.insert(1, TimelineEntry { at: at(9_000), step: None, text: HOSTILE.to_owned() });
    let mut view = unprotected(readiness::Cause::Replica);
    Report {
        mesh: "demo".to_owned(),
        run,
        at: view.now,
        objectives: Some(sample_service().manifest.objectives),
        standby: None,
        open: std::mem::take(&mut view.attention),
        left_behind: None,
        left_out: 0,
        head: Some(AuditHead { index: 412, hash: HASH }),
    }
}

#[test]
fn a_report_begins_with_one_sentence_that_holds_the_outage_and_the_loss_against_the_objectives() {
    let report = sample_report();
    let text = summary(&report);
    assert!(
        text.starts_with("maip moved from us-east-1 to us-west-2 in 18.0 s; it was unavailable for 23.8 s"),
        "{text}"
    );
    assert!(text.contains(": met) and lost up to 14.0 s of writes (RPO"), "{text}");
    let value = mesh_view::report::json(&report);
    assert_eq!((&value["outage"]["duration_ms"], &value["rpo"]), (&23_800.into(), &"met".into()));
    assert_eq!(value["audit_head"]["hash"], "ab".repeat(32));
}

#[test]
fn a_markdown_report_draws_each_step_and_keeps_what_came_from_outside_in_code_spans() {
    let report = sample_report();
    let page = markdown::write(&report.title(), &report.full());
    assert_eq!(page.lines().filter(|line| line.contains('█')).count(), report.run.plan.steps.len(), "{page}");
    assert!(page.contains(&format!("````{HOSTILE}````")), "no text ends its own span: {page}");
    for part in [
        "## Who decided what",
        "## Still open on",
        "meshctl service reprotect maip",
        "meshctl admin audit verify --head abab",
    ] {
        assert!(page.contains(part), "{part}: {page}");
    }
}

#[test]
fn an_html_report_is_one_file_that_loads_and_runs_nothing() {
    let page = html::write(HOSTILE, &sample_report().full());
    assert!(page.contains("&lt;img src=x onerror=alert(1)&gt;"), "what came from outside is shown as it is");
    for bad in ["<img", "<script", "<link", "<a ", "url(", "@import"] {
        assert!(!page.contains(bad), "{bad}");
    }
    let bars = page.matches("<rect").count();
    assert_eq!(bars, sample_report().run.plan.steps.len(), "each step has its place in the picture");
}

#[test]
fn an_objective_counts_as_met_only_if_the_whole_outage_was_seen() {
    let mut run = sample_run();
    let minute = Duration::from_secs(60);
    let known = |run: &Run| outage(run).expect("a failover").against(minute, at(20_000));
    assert_eq!(known(&run), Compliance::Unknown, "a person began it, and nobody knows when the region failed");
    run.cause = sample_report().run.cause;
    assert_eq!(known(&run), Compliance::Met);
    assert_eq!(outage(&run).expect("a failover").against(minute / 6, at(20_000)), Compliance::Missed);
    let mut report = sample_report();
    report.run = waiting(run);
    assert_eq!(outage(&report.run).expect("a failover").ended, None);
    assert!(summary(&report).contains("is still in progress: 0 of 18 steps"), "{}", summary(&report));
}

#[test]
fn a_report_compares_the_time_without_a_standby_with_its_objective() {
    let (run, service, hour) = (sample_run(), sample_service(), Duration::from_secs(3600));
    let later = |kind: PlanKind, began: u64| RunLine {
        run: format!("maip-{kind}"),
        service: "maip".to_owned(),
        kind: kind.to_string(),
        from: "us-west-2".to_owned(),
        to: "us-east-1".to_owned(),
        state: RunState::Done.name().to_owned(),
        paused: false,
        requested_by: "mesh".to_owned(),
        started_at: at(began),
        ended_at: Some(at(began + 60_000)),
        waits: None,
    };
    let known = |runs: &[RunLine]| standby(&run, &service, runs).expect("a database has moved");
    assert_eq!(known(&[]).against(hour, at(60_000)), Compliance::Unknown, "it is not over");
    assert_eq!(known(&[]).against(hour, at(4_000_000)), Compliance::Missed);
    let protected = known(&[later(PlanKind::Protect, 100_000)]);
    assert_eq!((protected.again, protected.against(hour, at(9_000_000))), (Some(at(160_000)), Compliance::Met));
    let too_late = known(&[later(PlanKind::Switchover, 50_000), later(PlanKind::Protect, 200_000)]);
    assert_eq!((too_late.again, too_late.moved), (None, Some(at(50_000))), "that was for the next move");
}

/// `abort` after the promotion ends a run in this state, with the service in its new region.
#[test]
fn a_report_of_a_run_that_was_ended_early_does_not_say_that_nothing_was_changed() {
    let mut report = sample_report();
    report.run.state = RunState::Refused { reason: "aborted by ann after rds-promote-database".to_owned() };
    let text = summary(&report);
    assert!(
        text.starts_with("maip moved from us-east-1 to us-west-2, but the failover was ended after 18.0 s"),
        "{text}"
    );
    report.run.steps.values_mut().for_each(|step| *step = StepRun::default());
    let text = summary(&report);
    assert!(text.ends_with("Some of its changes may remain."), "{text}");
}

#[test]
fn nobody_measures_what_a_lost_region_had_not_replicated_of_a_global_table() {
    let mut run = sample_run();
    (run.plan.loss, run.measured) = (PredictedLoss::Nothing, None);
    let known = |run: &Run| (lost(run), loss_against(run, Duration::from_secs(30)));
    assert_eq!(known(&run), (None, Compliance::Unknown));
    run.plan.steps.retain(|step| !step.id.as_str().starts_with("dynamodb-"));
    assert_eq!(known(&run), (Some("lost no accepted write".to_owned()), Compliance::Met), "it stores nothing");
}

/// Two people may leave it out hours later, as where only the agents do not reach the public name.
#[test]
fn an_outage_does_not_last_until_people_leave_out_the_look_at_its_end() {
    let mut run = sample_report().run;
    let moved = run.steps[&StepId::new("route53-replace-api").expect("a step")].forward.ended_at;
    let look = run.steps.get_mut(&StepId::new("http-verify-api").expect("a step")).expect("it looks");
    look.forward.state = WorkState::Skipped { reason: "ann and bob go on without it".to_owned() };
    look.forward.ended_at = Some(at(9_000_000));
    run.ended_at = look.forward.ended_at;
    let outage = outage(&run).expect("a failover");
    assert_eq!((outage.ended, outage.shown), (moved, false));
    assert_eq!(outage.against(Duration::from_secs(900), at(9_000_000)), Compliance::Unknown);
}

#[test]
fn an_rpo_is_missed_only_if_writes_are_known_to_be_missing() {
    let mut run = sample_run();
    let mut known = |bytes_at_least| {
        run.measured = Some(MeasuredLoss::After {
            through: at(0),
            outage: Some(at(60_000)),
            closed: Some(at(90_000)),
            bytes_at_least,
            source: "the last ReplicaLag published from before the outage".to_owned(),
        });
        loss_against(&run, Duration::from_secs(30))
    };
    assert_eq!(known(None), Compliance::Unknown, "CloudWatch has one value a minute, and the replica went on after it");
    assert_eq!(known(Some(4_096)), Compliance::Missed);
}

#[test]
fn an_outage_begins_when_enough_observers_see_it_or_else_with_the_run() {
    let mut run = sample_report().run;
    let began = |run: &Run| outage(run).map(|outage| (outage.began, outage.seen));
    let seen = began(&run);
    let Cause::Automatic { judgement } = &mut run.cause else { panic!("an automatic failover") };
    let for_weeks = Sees::Failing { since: Timestamp::from_millis(0), reason: "no route".to_owned() };
    let from = judgement.regions.get_mut(&run.plan.from).expect("its verdict");
    from.views.push(view("euc1-a", "eu-central-1", for_weeks, true, "fresh"));
    assert_eq!(began(&run), seen, "one observer alone proves no outage");

    run.cause = Cause::Asked;
    let measured_at = Timestamp::from_millis(STARTED - 900_000);
    let counted_to = |before: u64| PredictedLoss::Lag {
        lag: Duration::ZERO,
        age: Duration::from_millis(900_000 - before),
        observer: "usw2-a".to_owned(),
        signal: String::new(),
        measured_at,
    };
    run.loss = counted_to(600_000);
    assert_eq!(began(&run), Some((Timestamp::from_millis(STARTED - 600_000), true)), "it was down for ten minutes");
    run.loss = counted_to(200);
    assert_eq!(began(&run), Some((at(0), false)), "the region was well when a person moved the service");
    run.state = RunState::Compensated;
    assert_eq!(began(&run), None, "nobody knows when the old region served again");
}

#[test]
fn progress_shows_each_change_once() {
    let run = sample_run();
    let before = waiting(run.clone());
    let all = progress::changes(Some(&before), &run, Paint::PLAIN);
    fixture("progress.txt", &(all.join("\n") + "\n"));
    assert!(progress::changes(Some(&run), &run, Paint::PLAIN).is_empty(), "no change, no line");
}

#[test]
fn a_run_that_stands_still_or_is_late_names_no_time_that_is_left() {
    let pace = Pace::of([&sample_run()]);
    let mut run = waiting(sample_run());
    assert!(pace.left(&run, at(0)).is_some(), "every step was done before");
    run.paused = Some(Pause { by: "ann".to_owned(), at: at(0) });
    assert_eq!(pace.left(&run, at(0)), None, "nobody knows when it goes on");

    let mut run = sample_run();
    (run.state, run.ended_at) = (RunState::Running, None);
    let last = &mut run.steps.values_mut().next().expect("a step").forward;
    (last.state, last.ended_at) = (WorkState::Open, None);
    assert_eq!(pace.left(&run, at(60_000)), None, "its last step takes longer than usual");
}

#[test]
fn a_held_run_says_which_decision_it_needs_and_how_to_give_it() {
    let mut run = sample_run();
    let region = RegionId::new("us-east-1").expect("a region");
    let reason = "us-east-1 did not answer within 5 min".to_owned();
    (run.state, run.ended_at) = (RunState::Held { reason, need: Need::Consent { region } }, None);
    run.paused = Some(Pause { by: "spiffe://demo/region/us-east-1/operator/ann".to_owned(), at: at(1) });
    let lines = progress::changes(Some(&waiting(sample_run())), &run, Paint::PLAIN);
    let text = lines.iter().skip(lines.len() - 2).cloned().collect::<Vec<_>>().join("\n") + "\n";
    assert!(text.contains("meshctl run approve maip-g2"));
    fixture("held.txt", &text);
}

#[test]
fn progress_says_that_the_run_goes_on_to_another_region() {
    let before = waiting(sample_run());
    let mut now = before.clone();
    now.former_targets.insert(before.plan.to.clone(), "us-west-2 is down".to_owned());
    now.plan.to = RegionId::new("eu-central-1").expect("a region");
    let lines = progress::run_changes(Some(&before), &now, Paint::PLAIN);
    assert_eq!(lines, ["  us-west-2 cannot take over (us-west-2 is down): the run continues with eu-central-1"]);
}

#[test]
fn a_failover_that_is_held_because_of_its_target_may_go_on_to_another_standby() {
    let held_at = |step: &str| {
        let need = Need::Decision { step: StepId::new(step).expect("a step") };
        Run { state: RunState::Held { reason: "why".to_owned(), need }, ..sample_run() }
    };
    assert!(may_change_target(&held_at("rds-check-replica-database")));
    assert!(!may_change_target(&held_at("rds-promote-database")), "a person decides");
    assert!(!may_change_target(&sample_run()));
}

#[test]
fn a_rollback_that_waits_for_another_run_says_which_and_how_to_let_traffic_go_back() {
    let mut service = sample_service();
    service.current_run = Some(RunId::new("maip-g2").expect("a name"));
    service.rollout = Some(Rollout {
        run: RunId::new("maip-w1").expect("a name"),
        held: false,
        name: "lambda".to_owned(),
        by: "ann".to_owned(),
        started_at: at(0),
        before: Shares::whole("us-east-1"),
        stage: 0,
        phase: Phase::RollingBack,
        since: at(0),
        soak: Default::default(),
        paused: None,
        note: String::new(),
    });
    let status = |kind| rollout::status(&service, Some(kind), &[], at(0));
    assert!(status(PlanKind::Protect).contains("WAITS for run maip-g2 (protect): meshctl run abort maip-g2"));
    assert!(status(PlanKind::Shift).contains("run maip-g2 changes its traffic"));
}

#[test]
fn who_ends_a_drill_reads_whether_its_run_still_moves_the_service() {
    let mut service = sample_service();
    let (home, away) = (service.active.clone(), RegionId::new("us-west-2").expect("a region"));
    let out = RunId::new("maip-g2").expect("a name");
    let drill = Drill {
        run: RunId::new("maip-w1").expect("a name"),
        kind: Kind::Switchover,
        home,
        away,
        by: "ann".to_owned(),
        started_at: at(0),
        until: at(900_000),
        stage: Stage::Out,
        runs: vec![out.clone()],
        ended: None,
    };
    service.drills.push(drill);
    assert_eq!(drill::ended_early(&service, false), "the drill of maip is over: maip stays in us-east-1");
    service.current_run = Some(out);
    let text = drill::ended_early(&service, true);
    assert!(text.contains("maip-g2 is rolling back") && !text.contains("abort"), "{text}");
    let text = drill::ended_early(&service, false);
    assert!(
        text.contains("its run maip-g2 continues: out to us-west-2") && text.contains("meshctl run abort maip-g2"),
        "{text}"
    );
}

#[test]
fn a_changed_manifest_is_shown_as_a_line_difference() {
    let old = include_str!("../../../examples/maip.yaml");
    let new = old.replace("rpo: 30s", "rpo: 10s");
    fixture("diff.txt", &diff::render(old, &new, Paint::PLAIN));
}

fn view(observer: &str, region: &str, sees: Sees, counts: bool, because: &str) -> View {
    View {
        observer: AgentId::new(observer).expect("an agent"),
        region: RegionId::new(region).expect("a region"),
        subject: "app".to_owned(),
        sees,
        counts,
        because: because.to_owned(),
    }
}

fn failing(since: u64) -> Sees {
    Sees::Failing { since: at(since), reason: "no answer within 1 s".to_owned() }
}

/// What the mesh made of it 20 s after the beginning.
fn judged(verdict: Verdict, pattern: Pattern, views: Vec<View>, conclusion: Conclusion) -> JudgementRecord {
    let failing = views.iter().filter(|view| view.counts && matches!(view.sees, Sees::Failing { .. })).count();
    let missing = match verdict {
        Verdict::Down => Vec::new(),
        _ => vec!["another observer, in a second region".to_owned()],
    };
    let region = |name: &str| RegionId::new(name).expect("a region");
    let primary = RegionVerdict {
        verdict,
        pattern,
        since: Some(at(13_800)),
        quorum: Quorum { needed: 3, fresh: 4, failing, regions_failing: failing.min(2), regions_needed: 2 },
        short: None,
        views,
        missing,
    };
    let standby = RegionVerdict {
        verdict: Verdict::Healthy,
        pattern: Pattern::Well,
        since: None,
        quorum: Quorum { needed: 3, fresh: 4, failing: 0, regions_failing: 0, regions_needed: 2 },
        short: None,
        views: vec![view("use1-a", "us-east-1", Sees::Passing, true, "")],
        missing: Vec::new(),
    };
    let rule = |rule: &str, state, text: &str| RuleRecord { rule: rule.to_owned(), state, text: text.to_owned() };
    let seen = if verdict == Verdict::Down { RuleState::Held } else { RuleState::Blocks };
    JudgementRecord {
        service: "maip".parse().expect("a service"),
        at: at(20_000),
        regions: BTreeMap::from([(region("us-east-1"), primary), (region("us-west-2"), standby)]),
        rules: vec![
            rule("armed", RuleState::Held, "maip is armed"),
            rule("verdict", seen, "us-east-1 must have been down for 3 s"),
            rule("rpo", RuleState::Missing, "replication lag was never measured while both regions were up"),
            rule("order", RuleState::NotApplicable, "it depends on no other service"),
        ],
        conclusion,
        next_look: Some(at(21_000)),
    }
}

fn local_only() -> JudgementRecord {
    let views = vec![
        view("use1-a", "us-east-1", failing(13_800), false, "it is in the region itself"),
        view("usw2-a", "us-west-2", Sees::Passing, true, ""),
        view(
            "euc1-a",
            "eu-central-1",
            Sees::Unknown { reason: "no name server answers".to_owned() },
            false,
            "it does not know",
        ),
    ];
    let text = "us-east-1 is suspect, not down".to_owned();
    judged(Verdict::Suspect, Pattern::LocalOnly, views, Conclusion::Blocked { text })
}

fn region_lost() -> JudgementRecord {
    let views = vec![
        view("usw2-a", "us-west-2", failing(13_800), true, ""),
        view("usw2-b", "us-west-2", failing(13_500), true, ""),
        view("euc1-a", "eu-central-1", failing(13_100), true, ""),
    ];
    let to = RegionId::new("us-west-2").expect("a region");
    judged(Verdict::Down, Pattern::Outage, views, Conclusion::Act { to, mode: AutomaticMode::Full })
}

#[test]
fn why_not_shows_who_saw_what_and_the_rule_that_blocks() {
    fixture("why-not.txt", &why::judgement(&local_only(), Paint::PLAIN));
    let value = why::json(&local_only());
    assert_eq!(
        (&value["conclusion"], &value["regions"]["us-east-1"]["pattern"]),
        (&"blocked".into(), &"local-only".into())
    );
}

#[test]
fn why_shows_the_judgement_that_a_run_came_of() {
    let mut run = sample_run();
    fixture("asked.txt", &(why::asked(&run) + "\n"));
    run.cause = Cause::Automatic { judgement: Box::new(region_lost()) };
    let judged = why::cause(&run).expect("a judgement");
    fixture("why.txt", &why::acted(judged, Paint::PLAIN));
}

#[test]
fn a_headline_changes_only_when_something_else_is_made_of_the_service() {
    let mut later = local_only();
    later.at = at(40_000);
    assert_eq!(why::headline(&local_only()), why::headline(&later));
    assert_eq!(why::headline(&local_only()), "maip: us-east-1 suspect (local-only); does not act: verdict, rpo");
    assert_eq!(why::headline(&region_lost()), "maip: us-east-1 down (outage); moves to us-west-2");
}

fn protected() -> ReadinessCheck {
    ReadinessCheck { protection: Protection::Protected { by: "us-west-2".parse().expect("a region") }, at: at(5_000) }
}

fn sample_status() -> status::View {
    let mut service = sample_service();
    service.manifest.policy.automatic = AutomaticMode::Full;
    service.automatic_at = Some(at(0));
    let freeze = |until, reason: &str| Freeze {
        until: at(until),
        by: "spiffe://demo/region/us-east-1/operator/ann".to_owned(),
        reason: reason.to_owned(),
        at: at(0),
    };
    service.freeze = Some(freeze(60_000, "a release"));
    status::View {
        mesh: "demo".to_owned(),
        now: at(20_000),
        stale: false,
        answered_by: 1,
        applied_index: 7,
        state_hash: "00".repeat(32),
        services: BTreeMap::from([(service.manifest.service.clone(), service)]),
        agents: Vec::new(),
        membership: Default::default(),
        signals: Vec::new(),
        signals_left_out: 0,
        evaluations: BTreeMap::from([("maip".parse().expect("a service"), local_only())]),
        readiness_checks: BTreeMap::from([("maip".parse().expect("a service"), protected())]),
        attention: Vec::new(),
        aws_events: Vec::new(),
        runs: BTreeMap::new(),
        freeze: Some(freeze(19_000, "it is over")),
    }
}

/// A mesh whose leader has noted that no standby could take over.
fn unprotected(cause: readiness::Cause) -> status::View {
    let mut fleet = Fleet::default();
    let mut service = sample_service();
    service.manifest.objectives.protected_again = Some(Duration::from_secs(4 * 3600));
    let id = service.manifest.service.clone();
    fleet.services.insert(id.clone(), service);
    let text = "rds/us-west-2/maip-prod-postgres-replica: the target is no replica: it was the writer before; create a replica first";
    let note = Command::NoteUnprotected {
        service: id.clone(),
        to: "us-west-2".parse().expect("a region"),
        since: at(0),
        cause,
        text: text.to_owned(),
    };
    fleet.apply(at(300_000), &note);
    let mut view = sample_status();
    view.now = at(3_900_000);
    view.attention = alerts::items(&fleet, view.now);
    view.services = fleet.services;
    view.readiness_checks.clear();
    view
}

#[test]
fn a_service_that_no_standby_could_take_over_stands_first_with_the_time_the_reason_and_the_command() {
    let view = unprotected(readiness::Cause::Replica);
    fixture("unprotected.txt", &status::render(&view, Paint::PLAIN));
    assert_eq!(
        view.json()["services"][0]["protection"],
        serde_json::json!({ "state": "unprotected", "since": STARTED })
    );
    assert_eq!(view.json()["attention"][0]["kind"], "unprotected");
}

#[test]
fn what_is_not_known_is_never_shown_as_protected() {
    let mut view = sample_status();
    let id = view.services.keys().next().expect("a service").clone();
    let unknown = Protection::Unknown { text: "no agent of us-west-2 is connected to the leader".to_owned() };
    let once = Protection::Unprotected {
        to: "us-west-2".parse().expect("a region"),
        cause: readiness::Cause::Lag,
        text: "it is 5 min behind".to_owned(),
    };
    for (protection, because) in
        [(None, "has not checked yet"), (Some(unknown), "no agent of us-west-2"), (Some(once), "the next one decides")]
    {
        view.readiness_checks = protection
            .map(|protection| (id.clone(), ReadinessCheck { protection, at: at(5_000) }))
            .into_iter()
            .collect();
        let shown = status::render(&view, Paint::PLAIN);
        assert!(shown.contains("not known whether protected: ") && shown.contains(because), "{shown}");
        assert_eq!(view.json()["services"][0]["protection"]["state"], "unknown");
    }
    view.services.values_mut().for_each(|service| service.armed = false);
    assert_eq!(view.json()["services"][0]["protection"], serde_json::Value::Null, "nobody can move it");
}

/// What a terminal of 80 columns and 24 lines shows.
fn screen(shown: &top::Shown, place: top::Place) -> String {
    let area = Rect::new(0, 0, 80, 24);
    let mut buffer = Buffer::empty(area);
    top::draw(shown, place, area, &mut buffer);
    let cells: Vec<&str> = buffer.content().iter().map(|cell| cell.symbol()).collect();
    cells.chunks(80).map(|line| format!("{}\n", line.concat().trim_end())).collect()
}

#[test]
fn the_whole_mesh_fits_a_terminal_of_80_by_24() {
    let shown = top::Shown { view: sample_status(), going: Vec::new(), lost: None };
    fixture("top.txt", &screen(&shown, top::Place::default()));
    let once = top::whole(&shown, 80);
    assert!(once.contains("  ◆ maip  us-east-1 suspect"), "nothing is chosen in a script: {once}");
}

#[test]
fn what_needs_a_person_stands_first_on_the_screen_with_its_command() {
    let view = unprotected(readiness::Cause::Replica);
    let command = view.attention[0].remedies[0].command.clone();
    let (run, pace) = (sample_run(), Pace::default());
    let (id, now) = (run.id.to_string(), view.now);
    let going = vec![top::Going { run, waits: Vec::new(), pace }];
    let shown = top::Shown { view, going, lost: Some("no answer; this is old".to_owned()) };
    let said = screen(&shown, top::Place::default());
    let place = |text: &str| said.find(text).unwrap_or_else(|| panic!("no {text:?} at {now}: {said}"));
    assert!(place("no answer") < place("What to do") && place("What to do") < place(&command));
    assert!(place(&command) < place(&id) && place(&id) < place("q end"), "{said}");
    let inside = screen(&shown, top::Place { inside: true, ..top::Place::default() });
    assert!(inside.contains("maip") && inside.contains("Esc back"), "{inside}");
}

#[test]
fn a_question_that_does_not_fit_the_screen_says_so() {
    let shown = top::Shown { view: sample_status(), going: Vec::new(), lost: None };
    let fits = |lines: usize| {
        let area = Rect::new(0, 0, 80, 24);
        top::draw_dialog(&shown, &"a line\n".repeat(lines), "", area, &mut Buffer::empty(area))
    };
    assert!(fits(20) && !fits(21));
}

#[test]
fn a_status_shows_verdicts_freezes_and_cool_downs() {
    let view = sample_status();
    fixture("status.txt", &status::render(&view, Paint::PLAIN));
    let lines: Vec<String> = status::lines(&view).into_values().collect();
    fixture("watch.txt", &(lines.join("\n") + "\n"));
    assert_eq!(view.json()["freeze"], serde_json::Value::Null, "it has expired");
}
