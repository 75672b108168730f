//! Golden files of the text output. `MESH_BLESS=1` rewrites them; review the diff.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use mesh_core::alerts;
use mesh_core::controller::drill::{Drill, DrillKind, DrillStage};
use mesh_core::controller::evaluation::{Conclusion, EvaluationRecord, RuleRecord, RuleState};
use mesh_core::controller::readiness::{self, ServiceReadiness};
use mesh_core::controller::rollout::{Rollout, RolloutPhase};
use mesh_core::health::{FailurePattern, HealthStatus, ObservedResult, ObserverReport, Quorum, RegionHealth};
use mesh_core::manifest::AutomaticMode;
use mesh_core::model::ids::{AgentId, Generation, Hash32, IntentSeq, RegionId, RunId, StepId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::shift::Shares;
use mesh_core::plan::{Action, Plan, PlanKind, PredictedLoss, Step};
use mesh_core::planner::{LossEvidence, plan_failover};
use mesh_core::policy::progress::can_be_skipped;
use mesh_core::state::run::{
    Approval, ExecutionState, Intent, MeasuredLoss, Outcome, OutcomeResult, Pause, RequiredAction, Rollback, Run,
    RunCause, RunState, StepExecution, StepRun, TimelineEntry,
};
use mesh_core::state::{ClusterState, Command, Freeze, Service};
use mesh_proto::v1::CheckResult;
use mesh_view::document::{html, markdown};
use mesh_view::readiness::ReadinessCheck;
use mesh_view::report::details;
use mesh_view::report::{
    AuditHead, Compliance, RunReport, describe_loss, outage, rpo_compliance, standby_gap, summary,
};
use meshctl::commands::follow::may_change_target;
use meshctl::estimate::{DurationEstimate, estimate_duration};
use meshctl::mesh::{RunSummary, StepCheck};
use meshctl::output::TextStyle;
use meshctl::render::document;
use meshctl::render::preflight::PreflightOutcome;
use meshctl::render::{diff, drill, json, plan, preflight, progress, report, rollout, status, top, why};
use meshctl::timings::StepTimings;
use meshctl::wrap::wrap_text;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;

mod consistency;

const STARTED: u64 = 1_700_000_000_000;

fn assert_golden(name: &str, text: &str) {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures").join(name);
    if std::env::var_os("MESH_BLESS").is_some() {
        std::fs::create_dir_all(path.parent().expect("a directory")).expect("created");
        std::fs::write(&path, text).expect("written");
    }
    let expected = std::fs::read_to_string(&path).unwrap_or_default();
    assert_eq!(text, expected, "{} differs; MESH_BLESS=1 rewrites it", path.display());
}

fn sample_service() -> Service {
    let source = include_str!("../../../examples/shop.yaml");
    let manifest = mesh_manifest::parse(source, "shop.yaml").expect("the example is valid");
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
        fence_runs: BTreeMap::new(),
        lost_writes: Vec::new(),
        unconfirmed: false,
        missing_reports: None,
        writer_designated: false,
        newer_generation: None,
        open_calls: Vec::new(),
        enabled: true,
        lease_peers: Vec::new(),
        merged_lease_peers: None,
        longest_lease: Duration::ZERO,
        unreplicated: Default::default(),
        rejoined: Default::default(),
        synchronous_standby: None,
        last_automatic_at: None,
        acknowledged_at: None,
        freeze: None,
        scheduled: None,
        alerts: Default::default(),
        shares: Default::default(),
        rollout: None,
        drills: Vec::new(),
        ttls: Default::default(),
    }
}

fn sample_plan() -> Plan {
    let service = sample_service();
    let to = RegionId::new("us-west-2").expect("a region");
    plan_failover(&service, &to, &LossEvidence::default()).expect("a plan")
}

fn at(millis: u64) -> Timestamp {
    Timestamp::from_millis(STARTED + millis)
}

fn done(id: &StepId, seq: u64, start: u64, end: u64) -> StepRun {
    let intent = Intent {
        seq: IntentSeq(seq),
        key: format!("shop-g2/{id}"),
        generation: Generation(2),
        agent: AgentId::new("usw2-a").expect("an agent"),
        opened_at: at(start),
        finished_at: Some(at(end)),
        outcome: Some(Outcome {
            result: OutcomeResult::Done,
            detail: "done".to_owned(),
            read_back: format!("{{\"step\":{seq}}}"),
            before: String::new(),
            calls: 1,
            provider_wait: Duration::from_millis((end - start) / 2),
        }),
    };
    let forward = StepExecution {
        gates: None,
        state: ExecutionState::Done,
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
        id: RunId::new("shop-g2").expect("a run"),
        plan_hash: Hash32([0xab; 32]),
        plan,
        requested_by: "spiffe://demo/region/us-east-1/operator/ann".to_owned(),
        started_at: at(0),
        state: RunState::Done,
        paused: None,
        rollback: None,
        approvals: Vec::new(),
        steps,
        timeline: vec![
            TimelineEntry { at: at(0), step: None, text: "started".to_owned() },
            TimelineEntry { at: at(end), step: None, text: "done".to_owned() },
        ],
        ended_at: Some(at(end)),
        cause: RunCause::Manual,
        loss,
        measured_loss: None,
        promotion_approval: None,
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
fn a_plan_is_one_line_per_step_and_ends_with_a_summary() {
    let plan = sample_plan();
    let expected = estimate_duration(&plan, None);
    let text = wrap_text(&plan::render(&plan, &HASH, &expected, false, TextStyle::PLAIN), 80);
    let steps = text.lines().skip(1).take_while(|line| !line.contains("changes something"));
    assert_eq!(steps.count(), plan.steps.len(), "{text}");
    assert!(widest(&text) <= 80, "{text}");
    assert_golden("plan.txt", &text);
    let verbose = plan::render(&plan, &HASH, &expected, true, TextStyle::PLAIN);
    assert!(plan.steps.iter().all(|step| verbose.contains(step.id.as_str())), "{verbose}");
    assert_golden("plan-verbose.txt", &wrap_text(&verbose, 80));
}

#[test]
fn the_expected_time_is_that_of_an_earlier_run_or_else_the_longest_that_the_steps_may_take() {
    let (plan, run) = (sample_plan(), sample_run());
    let DurationEstimate::AtMost(limit) = estimate_duration(&plan, None) else { panic!("there is no earlier run") };
    assert!(limit > Duration::from_secs(1800), "the promotion alone may take half an hour");
    let DurationEstimate::FromRun { run: reference, duration } = estimate_duration(&plan, Some(&run)) else {
        panic!("there is an earlier run")
    };
    assert_eq!(reference, run.id);
    // Each step took 900 ms, and not all of them are on the critical path.
    let all: Duration = plan.steps.iter().map(|_| Duration::from_millis(900)).sum();
    assert!(duration.as_millis() % 900 == 0 && duration < all, "{duration:?}");
    let mut partial = run;
    partial.steps.pop_last();
    assert!(
        matches!(estimate_duration(&plan, Some(&partial)), DurationEstimate::AtMost(_)),
        "no figure is invented for a new step"
    );
}

#[test]
fn the_expected_time_is_that_until_the_service_has_moved_and_not_its_clients() {
    let mut plan = sample_plan();
    let before = estimate_duration(&plan, None);
    let from = plan.from.clone();
    plan.steps.push(Step {
        id: StepId::new("client-drain-api").expect("a name"),
        action: Action::AwaitClientDrain { from, balancers: BTreeSet::new(), percent: 99 },
        timeout: Duration::from_secs(100_000),
        ..plan.steps[0].clone()
    });
    assert_eq!(estimate_duration(&plan, None), before);
}

#[test]
fn a_blocking_preflight_result_is_shown_in_full() {
    let plan = sample_plan();
    let remediation = "shop-prod-postgres-replica is missing: create a replica of shop-prod-postgres in us-west-2 and wait until \
                it is available, since without it there is nothing to promote, and the failover is blocked";
    let check = |step: &Step| StepCheck {
        step: step.id.to_string(),
        result: CheckResult::Ready,
        detail: r#"{"note":"all is well"}"#.to_owned(),
        agent: "usw2-a".to_owned(),
    };
    let mut checks: Vec<StepCheck> = plan.steps.iter().map(check).collect();
    let first = checks.first_mut().expect("a step");
    (first.result, first.detail) = (CheckResult::Blocked, remediation.to_owned());
    let text = preflight::render(&plan, &checks, false, TextStyle::PLAIN);
    assert!(text.contains(remediation) && !text.contains("all is well"), "{text}");
    assert_golden("dry-run.txt", &wrap_text(&text, 80));
    assert!(preflight::render(&plan, &checks, true, TextStyle::PLAIN).contains("all is well"));
}

#[test]
fn only_the_source_region_may_be_unreachable_in_a_dry_run() {
    let plan = sample_plan();
    let checks = |unreachable: Option<&RegionId>, agent: &str| -> Vec<StepCheck> {
        let check = |step: &Step| StepCheck {
            step: step.id.to_string(),
            result: if Some(&step.region) == unreachable { CheckResult::Unknown } else { CheckResult::Ready },
            detail: String::new(),
            agent: agent.to_owned(),
        };
        plan.steps.iter().map(check).collect()
    };
    let forecast = |unreachable, agent| preflight::forecast(&plan, &checks(unreachable, agent));
    assert_eq!(forecast(None, "use1-a"), PreflightOutcome::Passes);
    assert_eq!(forecast(Some(&plan.from), ""), PreflightOutcome::SourceUnreachable);
    assert_eq!(forecast(Some(&plan.from), "use1-a"), PreflightOutcome::Blocked, "an agent is there, and cannot look");
    let switchover = Plan { kind: PlanKind::Switchover, ..plan.clone() };
    assert_eq!(preflight::forecast(&switchover, &checks(Some(&plan.from), "")), PreflightOutcome::Blocked);
    assert_eq!(forecast(Some(&plan.to), ""), PreflightOutcome::Blocked);
    let mut names = checks(Some(&plan.from), "");
    let is_name = |check: &&mut StepCheck| check.step.starts_with("route53-");
    for check in names.iter_mut().filter(is_name) {
        (check.result, check.agent) = (CheckResult::Unknown, "usw2-a".to_owned());
    }
    assert_eq!(
        preflight::forecast(&plan, &names),
        PreflightOutcome::SourceUnreachable,
        "Route 53 is lost with the region"
    );
}

#[test]
fn a_notification_that_nobody_would_get_stops_no_failover() {
    let plan = sample_plan();
    let check = |step: &Step| StepCheck {
        step: step.id.to_string(),
        result: if step.id.as_str().starts_with("sns-") { CheckResult::Blocked } else { CheckResult::Ready },
        detail: r#"{"note":"Topic does not exist"}"#.to_owned(),
        agent: "usw2-a".to_owned(),
    };
    let checks: Vec<StepCheck> = plan.steps.iter().map(check).collect();
    assert_eq!(preflight::forecast(&plan, &checks), PreflightOutcome::Passes);
    let text = preflight::render(&plan, &checks, false, TextStyle::PLAIN);
    assert!(text.contains("WARNING: nobody would be notified: Topic does not exist"), "{text}");
}

#[test]
fn everything_fits_a_terminal_of_45_columns() {
    let narrow = TextStyle { width: 45, ..TextStyle::PLAIN };
    let (plan, run) = (sample_plan(), sample_run());
    let expected = estimate_duration(&plan, Some(&run));
    for text in [
        plan::render(&plan, &HASH, &expected, false, narrow),
        plan::render(&plan, &HASH, &expected, true, narrow),
        document::write(&details(&run), narrow),
        why::evaluation(&local_only(), narrow),
        status::render(&sample_status(), narrow),
        progress::changes(None, &run, narrow).join("\n"),
    ] {
        // A hash, a URL or a command is not broken: it must work when it is copied.
        let too_wide =
            |line: &&str| line.chars().count() > 45 && line.trim().contains(' ') && !line.contains("meshctl ");
        let folded = wrap_text(&text, 45);
        assert_eq!(folded.lines().find(too_wide), None, "{folded}");
    }
}

#[test]
fn a_blocked_run_suggests_skip_only_for_skippable_steps() {
    let mut run = waiting(sample_run());
    let text = |run: &Run, step: &str| {
        let need = RequiredAction::Decision { step: StepId::new(step).expect("a step") };
        let run = Run { state: RunState::Blocked { reason: String::new(), need }, ..run.clone() };
        document::write(&details(&run), TextStyle::PLAIN)
    };
    for step in run.plan.steps.clone() {
        let suggested = text(&run, step.id.as_str()).contains("--skip");
        assert_eq!(suggested, can_be_skipped(&run, &step.id), "{}", step.id);
    }
    assert!(!text(&run, "rds-check-replica-database").contains("--skip"));
    assert!(text(&run, "sns-notify-oncall").contains("--skip sns-notify-oncall"));
    run.rollback =
        Some(Rollback { generation: Generation(3), by: "ann".to_owned(), reason: "a drill".to_owned(), at: at(1) });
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
fn reprotect_is_suggested_only_after_a_promotion() {
    let offers =
        |run: &Run| report::summary(run).contains("`meshctl service reprotect shop` makes us-east-1 a standby again");
    let moved = Run { state: RunState::Done, ..sample_run() };
    assert!(offers(&moved), "{}", report::summary(&moved));
    assert!(!offers(&Run { state: RunState::Compensated, ..moved.clone() }), "the service has not moved");
    let mut stateless = moved;
    stateless.plan.steps.retain(|step| !step.action.is_promotion());
    assert!(!offers(&stateless), "no database needs a replica");
}

#[test]
fn a_report_shows_step_durations_and_read_backs() {
    assert_golden("report.txt", &document::write(&details(&sample_run()), TextStyle::PLAIN));
}

/// Words that would do harm in a page, a table or a code span.
const HOSTILE: &str = "<img src=x onerror=alert(1)> | ``` [a](http://example.com)";

/// An automatic failover that ended 18 s after it began; the region had been lost 6.9 s before that.
fn sample_report() -> RunReport {
    let mut run = sample_run();
    let (mut evaluation, lost_at) = (region_lost(), STARTED - 6_900);
    for region in evaluation.regions.values_mut() {
        region.since = region.since.map(|_| Timestamp::from_millis(lost_at));
        region.reports.retain(|view| !matches!(view.result, ObservedResult::Failing { .. }));
    }
    run.cause = RunCause::Automatic { evaluation: Box::new(evaluation) };
    run.measured_loss = Some(MeasuredLoss::After {
        replicated_through: Timestamp::from_millis(lost_at - 200),
        outage: Some(Timestamp::from_millis(lost_at)),
        fenced_at: Some(at(6_900)),
        bytes_at_least: None,
        source: "rds-promote-database".to_owned(),
    });
    run.approvals = vec![Approval {
        key: "ann-2026".parse().expect("a key"),
        subject: "shop-g2 accept-loss".to_owned(),
        expires_at: at(900_000),
        signature: vec![0; 64],
        at: at(5_000),
    }];
    run.timeline.insert(1, TimelineEntry { at: at(9_000), step: None, text: HOSTILE.to_owned() });
    let mut view = not_ready(readiness::NotReadyCause::Replica);
    RunReport {
        mesh: "demo".to_owned(),
        run,
        at: view.now,
        objectives: Some(sample_service().manifest.objectives),
        standby: None,
        open_alerts: std::mem::take(&mut view.alert_conditions),
        lost_writes: None,
        omitted: 0,
        audit_head: Some(AuditHead { index: 412, hash: HASH }),
    }
}

#[test]
fn a_report_summary_compares_outage_and_loss_with_rto_and_rpo() {
    let report = sample_report();
    let text = summary(&report);
    assert!(
        text.starts_with("shop moved from us-east-1 to us-west-2 in 18.0 s; it was unavailable for 23.8 s"),
        "{text}"
    );
    assert!(text.contains(": met) and lost up to 14.0 s of writes (RPO"), "{text}");
    let value = mesh_view::report::json(&report);
    assert_eq!((&value["outage"]["duration_ms"], &value["rpo"]), (&23_800.into(), &"met".into()));
    assert_eq!(value["audit_head"]["hash"], "ab".repeat(32));
}

#[test]
fn a_markdown_report_charts_each_step_and_escapes_untrusted_text() {
    let report = sample_report();
    let page = markdown::write(&report.title(), &report.full());
    assert_eq!(page.lines().filter(|line| line.contains('█')).count(), report.run.plan.steps.len(), "{page}");
    assert!(page.contains(&format!("````{HOSTILE}````")), "no text ends its own span: {page}");
    for part in
        ["## Decisions", "## Still open on", "meshctl service reprotect shop", "meshctl admin audit verify --head abab"]
    {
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
fn the_rto_is_met_only_if_the_whole_outage_was_observed() {
    let mut run = sample_run();
    let minute = Duration::from_secs(60);
    let compliance = |run: &Run| outage(run).expect("a failover").compliance(minute, at(20_000));
    assert_eq!(compliance(&run), Compliance::Unknown, "a person began it, and nobody knows when the region failed");
    run.cause = sample_report().run.cause;
    assert_eq!(compliance(&run), Compliance::Met);
    assert_eq!(outage(&run).expect("a failover").compliance(minute / 6, at(20_000)), Compliance::Missed);
    let mut report = sample_report();
    report.run = waiting(run);
    assert_eq!(outage(&report.run).expect("a failover").ended_at, None);
    assert!(summary(&report).contains("is still in progress: 0 of 18 steps"), "{}", summary(&report));
}

#[test]
fn a_report_compares_the_time_without_a_standby_with_its_objective() {
    let (run, service, hour) = (sample_run(), sample_service(), Duration::from_secs(3600));
    let later = |kind: PlanKind, started_at: u64| RunSummary {
        run: format!("shop-{kind}"),
        service: "shop".to_owned(),
        kind: kind.to_string(),
        from: "us-west-2".to_owned(),
        to: "us-east-1".to_owned(),
        state: RunState::Done.name().to_owned(),
        paused: false,
        requested_by: "mesh".to_owned(),
        started_at: at(started_at),
        ended_at: Some(at(started_at + 60_000)),
        waits: None,
    };
    let gap = |runs: &[RunSummary]| standby_gap(&run, &service, runs).expect("a database has moved");
    assert_eq!(gap(&[]).compliance(hour, at(60_000)), Compliance::Unknown, "it is not over");
    assert_eq!(gap(&[]).compliance(hour, at(4_000_000)), Compliance::Missed);
    let reprotected = gap(&[later(PlanKind::Reprotect, 100_000)]);
    assert_eq!(
        (reprotected.restored_at, reprotected.compliance(hour, at(9_000_000))),
        (Some(at(160_000)), Compliance::Met)
    );
    let too_late = gap(&[later(PlanKind::Switchover, 50_000), later(PlanKind::Reprotect, 200_000)]);
    assert_eq!((too_late.restored_at, too_late.moved_at), (None, Some(at(50_000))), "that was for the next move");
}

/// `abort` after the promotion ends a run in this state, with the service in its new region.
#[test]
fn a_report_of_an_aborted_run_does_not_claim_that_nothing_changed() {
    let mut report = sample_report();
    report.run.state = RunState::Refused { reason: "aborted by ann after rds-promote-database".to_owned() };
    let text = summary(&report);
    assert!(
        text.starts_with("shop moved from us-east-1 to us-west-2, but the failover was ended after 18.0 s"),
        "{text}"
    );
    report.run.steps.values_mut().for_each(|step| *step = StepRun::default());
    let text = summary(&report);
    assert!(text.ends_with("Some of its changes may remain."), "{text}");
}

#[test]
fn the_data_loss_of_a_global_table_is_unknown() {
    let mut run = sample_run();
    (run.plan.loss, run.measured_loss) = (PredictedLoss::Nothing, None);
    let compliance = |run: &Run| (describe_loss(run), rpo_compliance(run, Duration::from_secs(30)));
    assert_eq!(compliance(&run), (None, Compliance::Unknown));
    run.plan.steps.retain(|step| !step.id.as_str().starts_with("dynamodb-"));
    assert_eq!(compliance(&run), (Some("lost no accepted write".to_owned()), Compliance::Met), "it stores nothing");
}

/// Two people may skip the step hours later, for instance if only the agents cannot reach the public DNS name.
#[test]
fn a_skipped_verification_does_not_extend_the_outage() {
    let mut run = sample_report().run;
    let moved = run.steps[&StepId::new("route53-replace-api").expect("a step")].forward.ended_at;
    let verify_step = run.steps.get_mut(&StepId::new("http-verify-api").expect("a step")).expect("it looks");
    verify_step.forward.state = ExecutionState::Skipped { reason: "ann and bob go on without it".to_owned() };
    verify_step.forward.ended_at = Some(at(9_000_000));
    run.ended_at = verify_step.forward.ended_at;
    let outage = outage(&run).expect("a failover");
    assert_eq!((outage.ended_at, outage.end_verified), (moved, false));
    assert_eq!(outage.compliance(Duration::from_secs(900), at(9_000_000)), Compliance::Unknown);
}

#[test]
fn an_rpo_is_missed_only_if_writes_are_known_to_be_missing() {
    let mut run = sample_run();
    let mut compliance = |bytes_at_least| {
        run.measured_loss = Some(MeasuredLoss::After {
            replicated_through: at(0),
            outage: Some(at(60_000)),
            fenced_at: Some(at(90_000)),
            bytes_at_least,
            source: "the last ReplicaLag published from before the outage".to_owned(),
        });
        rpo_compliance(&run, Duration::from_secs(30))
    };
    assert_eq!(
        compliance(None),
        Compliance::Unknown,
        "CloudWatch has one value a minute, and the replica went on after it"
    );
    assert_eq!(compliance(Some(4_096)), Compliance::Missed);
}

#[test]
fn an_outage_begins_when_enough_observers_see_it_or_else_with_the_run() {
    let mut run = sample_report().run;
    let started_at = |run: &Run| outage(run).map(|outage| (outage.started_at, outage.start_observed));
    let baseline = started_at(&run);
    let RunCause::Automatic { evaluation } = &mut run.cause else { panic!("an automatic failover") };
    let for_weeks = ObservedResult::Failing { since: Timestamp::from_millis(0), reason: "no route".to_owned() };
    let from = evaluation.regions.get_mut(&run.plan.from).expect("its health");
    from.reports.push(observer_report("euc1-a", "eu-central-1", for_weeks, true, "fresh"));
    assert_eq!(started_at(&run), baseline, "one observer alone proves no outage");

    run.cause = RunCause::Manual;
    let measured_at = Timestamp::from_millis(STARTED - 900_000);
    let counted_to = |before: u64| PredictedLoss::Lag {
        lag: Duration::ZERO,
        age: Duration::from_millis(900_000 - before),
        observer: "usw2-a".to_owned(),
        signal: String::new(),
        measured_at,
    };
    run.loss = counted_to(600_000);
    assert_eq!(
        started_at(&run),
        Some((Timestamp::from_millis(STARTED - 600_000), true)),
        "it was down for ten minutes"
    );
    run.loss = counted_to(200);
    assert_eq!(started_at(&run), Some((at(0), false)), "the region was healthy when a person moved the service");
    run.state = RunState::Compensated;
    assert_eq!(started_at(&run), None, "nobody knows when the old region served again");
}

#[test]
fn progress_shows_each_change_once() {
    let run = sample_run();
    let before = waiting(run.clone());
    let all = progress::changes(Some(&before), &run, TextStyle::PLAIN);
    assert_golden("progress.txt", &(all.join("\n") + "\n"));
    assert!(progress::changes(Some(&run), &run, TextStyle::PLAIN).is_empty(), "no change, no line");
}

#[test]
fn a_paused_or_overdue_run_has_no_remaining_time_estimate() {
    let timings = StepTimings::from_runs([&sample_run()]);
    let mut run = waiting(sample_run());
    assert!(timings.typical_remaining(&run, at(0)).is_some(), "every step was done before");
    run.paused = Some(Pause { by: "ann".to_owned(), at: at(0) });
    assert_eq!(timings.typical_remaining(&run, at(0)), None, "nobody knows when it goes on");

    let mut run = sample_run();
    (run.state, run.ended_at) = (RunState::Running, None);
    let last = &mut run.steps.values_mut().next().expect("a step").forward;
    (last.state, last.ended_at) = (ExecutionState::Open, None);
    assert_eq!(timings.typical_remaining(&run, at(60_000)), None, "its last step takes longer than usual");
}

#[test]
fn a_blocked_run_shows_the_required_decision_and_its_command() {
    let mut run = sample_run();
    let region = RegionId::new("us-east-1").expect("a region");
    let reason = "us-east-1 did not answer within 5 min".to_owned();
    (run.state, run.ended_at) = (RunState::Blocked { reason, need: RequiredAction::LossApproval { region } }, None);
    run.paused = Some(Pause { by: "spiffe://demo/region/us-east-1/operator/ann".to_owned(), at: at(1) });
    let lines = progress::changes(Some(&waiting(sample_run())), &run, TextStyle::PLAIN);
    let text = lines.iter().skip(lines.len() - 2).cloned().collect::<Vec<_>>().join("\n") + "\n";
    assert!(text.contains("meshctl run approve shop-g2"));
    assert_golden("blocked.txt", &text);
}

#[test]
fn progress_reports_a_change_of_target() {
    let before = waiting(sample_run());
    let mut now = before.clone();
    now.former_targets.insert(before.plan.to.clone(), "us-west-2 is down".to_owned());
    now.plan.to = RegionId::new("eu-central-1").expect("a region");
    let lines = progress::run_changes(Some(&before), &now, TextStyle::PLAIN);
    assert_eq!(lines, ["  us-west-2 cannot take over (us-west-2 is down): the run continues with eu-central-1"]);
}

#[test]
fn a_failover_blocked_by_its_target_may_switch_to_another_standby() {
    let blocked_at = |step: &str| {
        let need = RequiredAction::Decision { step: StepId::new(step).expect("a step") };
        Run { state: RunState::Blocked { reason: "why".to_owned(), need }, ..sample_run() }
    };
    assert!(may_change_target(&blocked_at("rds-check-replica-database")));
    assert!(!may_change_target(&blocked_at("rds-promote-database")), "a person decides");
    assert!(!may_change_target(&sample_run()));
}

#[test]
fn a_waiting_rollback_shows_the_blocking_run_and_how_to_abort_it() {
    let mut service = sample_service();
    service.current_run = Some(RunId::new("shop-g2").expect("a name"));
    service.rollout = Some(Rollout {
        run: RunId::new("shop-w1").expect("a name"),
        blocked: false,
        name: "lambda".to_owned(),
        by: "ann".to_owned(),
        started_at: at(0),
        before: Shares::all_to("us-east-1"),
        stage: 0,
        phase: RolloutPhase::RollingBack,
        since: at(0),
        soak: Default::default(),
        paused: None,
        note: String::new(),
    });
    let status = |kind| rollout::status(&service, Some(kind), &[], at(0));
    assert!(status(PlanKind::Reprotect).contains("WAITS for run shop-g2 (reprotect): meshctl run abort shop-g2"));
    assert!(status(PlanKind::Shift).contains("run shop-g2 changes its traffic"));
}

#[test]
fn ending_a_drill_reports_whether_its_run_continues() {
    let mut service = sample_service();
    let (source, target) = (service.active.clone(), RegionId::new("us-west-2").expect("a region"));
    let out = RunId::new("shop-g2").expect("a name");
    let drill = Drill {
        run: RunId::new("shop-w1").expect("a name"),
        kind: DrillKind::Switchover,
        source,
        target,
        by: "ann".to_owned(),
        started_at: at(0),
        until: at(900_000),
        stage: DrillStage::Switchover,
        runs: vec![out.clone()],
        ended: None,
    };
    service.drills.push(drill);
    assert_eq!(drill::ended_early(&service, false), "the drill of shop is over: shop stays in us-east-1");
    service.current_run = Some(out);
    let text = drill::ended_early(&service, true);
    assert!(text.contains("shop-g2 is rolling back") && !text.contains("abort"), "{text}");
    let text = drill::ended_early(&service, false);
    assert!(
        text.contains("its run shop-g2 continues: switching over to us-west-2")
            && text.contains("meshctl run abort shop-g2"),
        "{text}"
    );
}

#[test]
fn a_changed_manifest_is_shown_as_a_line_difference() {
    let old = include_str!("../../../examples/shop.yaml");
    let new = old.replace("rpo: 30s", "rpo: 10s");
    assert_golden("diff.txt", &diff::render(old, &new, TextStyle::PLAIN));
}

fn observer_report(
    observer: &str,
    region: &str,
    result: ObservedResult,
    has_vote: bool,
    reason: &str,
) -> ObserverReport {
    ObserverReport {
        observer: AgentId::new(observer).expect("an agent"),
        region: RegionId::new(region).expect("a region"),
        subject: "app".to_owned(),
        result,
        has_vote,
        reason: reason.to_owned(),
    }
}

fn failing(since: u64) -> ObservedResult {
    ObservedResult::Failing { since: at(since), reason: "no answer within 1 s".to_owned() }
}

/// The evaluation 20 s after the start.
fn sample_evaluation(
    health: HealthStatus,
    pattern: FailurePattern,
    reports: Vec<ObserverReport>,
    conclusion: Conclusion,
) -> EvaluationRecord {
    let failing =
        reports.iter().filter(|view| view.has_vote && matches!(view.result, ObservedResult::Failing { .. })).count();
    let missing = match health {
        HealthStatus::Down => Vec::new(),
        _ => vec!["another observer, in a second region".to_owned()],
    };
    let region = |name: &str| RegionId::new(name).expect("a region");
    let primary = RegionHealth {
        health,
        pattern,
        since: Some(at(13_800)),
        quorum: Quorum { needed: 3, fresh: 4, failing, regions_failing: failing.min(2), regions_needed: 2 },
        observers_missing: None,
        reports,
        missing,
    };
    let standby = RegionHealth {
        health: HealthStatus::Healthy,
        pattern: FailurePattern::Healthy,
        since: None,
        quorum: Quorum { needed: 3, fresh: 4, failing: 0, regions_failing: 0, regions_needed: 2 },
        observers_missing: None,
        reports: vec![observer_report("use1-a", "us-east-1", ObservedResult::Passing, true, "")],
        missing: Vec::new(),
    };
    let rule = |rule: &str, state, text: &str| RuleRecord { rule: rule.to_owned(), state, text: text.to_owned() };
    let health_rule = if health == HealthStatus::Down { RuleState::Passed } else { RuleState::Blocking };
    EvaluationRecord {
        service: "shop".parse().expect("a service"),
        at: at(20_000),
        regions: BTreeMap::from([(region("us-east-1"), primary), (region("us-west-2"), standby)]),
        rules: vec![
            rule("enabled", RuleState::Passed, "shop is enabled"),
            rule("health", health_rule, "us-east-1 must have been down for 3 s"),
            rule("rpo", RuleState::Missing, "replication lag was never measured while both regions were up"),
            rule("order", RuleState::NotApplicable, "it depends on no other service"),
        ],
        conclusion,
        next_evaluation_at: Some(at(21_000)),
    }
}

fn local_only() -> EvaluationRecord {
    let reports = vec![
        observer_report("use1-a", "us-east-1", failing(13_800), false, "it is in the region itself"),
        observer_report("usw2-a", "us-west-2", ObservedResult::Passing, true, ""),
        observer_report(
            "euc1-a",
            "eu-central-1",
            ObservedResult::Unknown { reason: "no name server answers".to_owned() },
            false,
            "it does not know",
        ),
    ];
    let text = "us-east-1 is suspect, not down".to_owned();
    sample_evaluation(HealthStatus::Suspect, FailurePattern::LocalOnly, reports, Conclusion::Blocked { text })
}

fn region_lost() -> EvaluationRecord {
    let reports = vec![
        observer_report("usw2-a", "us-west-2", failing(13_800), true, ""),
        observer_report("usw2-b", "us-west-2", failing(13_500), true, ""),
        observer_report("euc1-a", "eu-central-1", failing(13_100), true, ""),
    ];
    let to = RegionId::new("us-west-2").expect("a region");
    sample_evaluation(
        HealthStatus::Down,
        FailurePattern::Outage,
        reports,
        Conclusion::Failover { to, mode: AutomaticMode::Full },
    )
}

#[test]
fn why_shows_observer_reports_and_the_blocking_rule() {
    assert_golden("evaluation.txt", &why::evaluation(&local_only(), TextStyle::PLAIN));
    let value = why::json(&local_only());
    assert_eq!(
        (&value["conclusion"], &value["regions"]["us-east-1"]["pattern"]),
        (&"blocked".into(), &"local-only".into())
    );
}

#[test]
fn why_shows_the_evaluation_that_started_a_run() {
    let mut run = sample_run();
    assert_golden("asked.txt", &(why::manual_cause(&run) + "\n"));
    run.cause = RunCause::Automatic { evaluation: Box::new(region_lost()) };
    let evaluation = why::cause(&run).expect("an evaluation");
    assert_golden("why.txt", &why::automatic_cause(evaluation, TextStyle::PLAIN));
}

#[test]
fn a_headline_changes_only_when_the_evaluation_changes() {
    let mut later = local_only();
    later.at = at(40_000);
    assert_eq!(why::headline(&local_only()), why::headline(&later));
    assert_eq!(why::headline(&local_only()), "shop: us-east-1 suspect (local-only); does not act: health, rpo");
    assert_eq!(why::headline(&region_lost()), "shop: us-east-1 down (outage); moves to us-west-2");
}

fn ready() -> ReadinessCheck {
    ReadinessCheck {
        readiness: ServiceReadiness::Ready { standby: "us-west-2".parse().expect("a region") },
        at: at(5_000),
    }
}

fn sample_status() -> status::MeshStatus {
    let mut service = sample_service();
    service.manifest.policy.automatic = AutomaticMode::Full;
    service.last_automatic_at = Some(at(0));
    let freeze = |until, reason: &str| Freeze {
        until: at(until),
        by: "spiffe://demo/region/us-east-1/operator/ann".to_owned(),
        reason: reason.to_owned(),
        at: at(0),
    };
    service.freeze = Some(freeze(60_000, "a release"));
    status::MeshStatus {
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
        signals_omitted: 0,
        evaluations: BTreeMap::from([("shop".parse().expect("a service"), local_only())]),
        readiness_checks: BTreeMap::from([("shop".parse().expect("a service"), ready())]),
        alert_conditions: Vec::new(),
        aws_events: Vec::new(),
        runs: BTreeMap::new(),
        freeze: Some(freeze(19_000, "it is over")),
    }
}

/// A mesh whose leader has noted that no standby could take over.
fn not_ready(cause: readiness::NotReadyCause) -> status::MeshStatus {
    let mut cluster = ClusterState::default();
    let mut service = sample_service();
    service.manifest.objectives.max_time_without_standby = Some(Duration::from_secs(4 * 3600));
    let id = service.manifest.service.clone();
    cluster.services.insert(id.clone(), service);
    let text = "rds/us-west-2/shop-prod-postgres-replica: the target is no replica: it was the writer before; create a replica first";
    let note = Command::RecordNotReady {
        service: id.clone(),
        to: "us-west-2".parse().expect("a region"),
        since: at(0),
        cause,
        text: text.to_owned(),
    };
    cluster.apply(at(300_000), &note);
    let mut view = sample_status();
    view.now = at(3_900_000);
    view.alert_conditions = alerts::conditions(&cluster, view.now);
    view.services = cluster.services;
    view.readiness_checks.clear();
    view
}

#[test]
fn a_service_without_a_ready_standby_is_listed_first_with_time_reason_and_command() {
    let view = not_ready(readiness::NotReadyCause::Replica);
    assert_golden("not-ready.txt", &status::render(&view, TextStyle::PLAIN));
    assert_eq!(view.json()["services"][0]["readiness"], serde_json::json!({ "state": "not-ready", "since": STARTED }));
    assert_eq!(view.json()["alert_conditions"][0]["kind"], "not-ready");
}

#[test]
fn unknown_readiness_is_never_shown_as_ready() {
    let mut view = sample_status();
    let id = view.services.keys().next().expect("a service").clone();
    let unknown = ServiceReadiness::Unknown { text: "no agent of us-west-2 is connected to the leader".to_owned() };
    let single_failure = ServiceReadiness::NotReady {
        to: "us-west-2".parse().expect("a region"),
        cause: readiness::NotReadyCause::Lag,
        text: "it is 5 min behind".to_owned(),
    };
    for (readiness, reason) in [
        (None, "has not checked yet"),
        (Some(unknown), "no agent of us-west-2"),
        (Some(single_failure), "the next one decides"),
    ] {
        view.readiness_checks =
            readiness.map(|readiness| (id.clone(), ReadinessCheck { readiness, at: at(5_000) })).into_iter().collect();
        let rendered = status::render(&view, TextStyle::PLAIN);
        assert!(rendered.contains("readiness unknown: ") && rendered.contains(reason), "{rendered}");
        assert_eq!(view.json()["services"][0]["readiness"]["state"], "unknown");
    }
    view.services.values_mut().for_each(|service| service.enabled = false);
    assert_eq!(view.json()["services"][0]["readiness"], serde_json::Value::Null, "nobody can move it");
}

/// What a terminal of 80 columns and 24 lines shows.
fn screen(dashboard: &top::Dashboard, cursor: top::Cursor) -> String {
    let area = Rect::new(0, 0, 80, 24);
    let mut buffer = Buffer::empty(area);
    top::draw(dashboard, cursor, area, &mut buffer);
    let cells: Vec<&str> = buffer.content().iter().map(|cell| cell.symbol()).collect();
    cells.chunks(80).map(|line| format!("{}\n", line.concat().trim_end())).collect()
}

#[test]
fn the_whole_mesh_fits_a_terminal_of_80_by_24() {
    let dashboard = top::Dashboard { view: sample_status(), active_runs: Vec::new(), stale_reason: None };
    assert_golden("top.txt", &screen(&dashboard, top::Cursor::default()));
    let once = top::render_text(&dashboard, 80);
    assert!(once.contains("  ◆ shop  us-east-1 suspect"), "nothing is chosen in a script: {once}");
}

#[test]
fn alerts_come_first_on_the_dashboard_with_their_commands() {
    let view = not_ready(readiness::NotReadyCause::Replica);
    let command = view.alert_conditions[0].remediations[0].command.clone();
    let (run, timings) = (sample_run(), StepTimings::default());
    let (id, now) = (run.id.to_string(), view.now);
    let active_runs = vec![top::ActiveRun { run, waits: Vec::new(), timings }];
    let dashboard = top::Dashboard { view, active_runs, stale_reason: Some("no answer; this is old".to_owned()) };
    let rendered = screen(&dashboard, top::Cursor::default());
    let position = |text: &str| rendered.find(text).unwrap_or_else(|| panic!("no {text:?} at {now}: {rendered}"));
    assert!(position("no answer") < position("What to do") && position("What to do") < position(&command));
    assert!(position(&command) < position(&id) && position(&id) < position("q quit"), "{rendered}");
    let detail = screen(&dashboard, top::Cursor { in_detail: true, ..top::Cursor::default() });
    assert!(detail.contains("shop") && detail.contains("Esc back"), "{detail}");
}

#[test]
fn a_dialog_that_does_not_fit_the_screen_is_detected() {
    let dashboard = top::Dashboard { view: sample_status(), active_runs: Vec::new(), stale_reason: None };
    let fits = |lines: usize| {
        let area = Rect::new(0, 0, 80, 24);
        top::draw_dialog(&dashboard, &"a line\n".repeat(lines), "", area, &mut Buffer::empty(area))
    };
    assert!(fits(20) && !fits(21));
}

#[test]
fn status_shows_health_freezes_and_cooldowns() {
    let view = sample_status();
    assert_golden("status.txt", &status::render(&view, TextStyle::PLAIN));
    let lines: Vec<String> = status::lines(&view).into_values().collect();
    assert_golden("watch.txt", &(lines.join("\n") + "\n"));
    assert_eq!(view.json()["freeze"], serde_json::Value::Null, "it has expired");
}
