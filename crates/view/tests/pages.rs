//! The pages of a mesh during an incident, and of a large one. `MESH_PAGES=DIR` saves them for review in a browser.

#![allow(clippy::wildcard_enum_match_arm, reason = "a test expects few variants")]
#![allow(clippy::expect_used, reason = "a helper that fails ends its test")]

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_core::alerts::{AlertCondition, AlertKind, Remediation};
use mesh_core::auth::AccessRole;
use mesh_core::controller::evaluation::{Conclusion, EvaluationRecord};
use mesh_core::health::signal::{Reading, Signal};
use mesh_core::health::{FailurePattern, HealthStatus, Quorum, RegionHealth};
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::planner::{LossEvidence, plan_failover};
use mesh_core::state::run::{ExecutionState, RequiredAction, Run, RunCause, RunState, TimelineEntry};
use mesh_core::state::{ClusterState, Command, Freeze};
use mesh_proto::v1;
use mesh_view::action::{ActionPrompt, OperatorAction};
use mesh_view::page::actions::{self, Permissions};
use mesh_view::page::{self, Freshness, PageContext, Tab, overview, service};
use mesh_view::run::RunView;
use mesh_view::status::MeshStatus;
use mesh_view::timings::{RemainingTime, StepTimings};

const STARTED: u64 = 1_700_000_000_000;
const HOSTILE: &str = "\"><script>alert(1)</script><img src=x onerror=alert(1)>'`<b>";

fn at(millis: u64) -> Timestamp {
    Timestamp::from_millis(STARTED + millis)
}

fn region(name: &str) -> RegionId {
    name.parse().expect("a region")
}

fn id(name: &str) -> ServiceId {
    name.parse().expect("a service")
}

/// Services like the example, all active in us-east-1.
fn cluster(names: impl Iterator<Item = String>) -> ClusterState {
    let example = include_str!("../../../examples/shop.yaml");
    let mut cluster = ClusterState::default();
    for name in names {
        // Two services cannot share a database.
        let yaml = example.replace("shop-", &format!("{name}-"));
        let mut manifest = mesh_manifest::parse(&yaml, "shop.yaml").expect("the example is valid");
        (manifest.service, manifest.description) = (id(&name), HOSTILE.to_owned());
        let by = "spiffe://demo/region/us-east-1/admin/ann".to_owned();
        let (manifest, source) = (Box::new(manifest), String::new());
        cluster.apply(at(0), &Command::ApplyManifest { manifest, source, by: by.clone(), expected_version: 0 });
        cluster.apply(at(0), &Command::SetEnabled { service: id(&name), enabled: true, writer: None, by });
    }
    cluster
}

fn evaluation(service: &ServiceId, east: HealthStatus) -> EvaluationRecord {
    let health = |health| RegionHealth {
        health,
        pattern: if health == HealthStatus::Healthy { FailurePattern::Healthy } else { FailurePattern::Outage },
        since: (health != HealthStatus::Healthy).then(|| at(0)),
        quorum: Quorum { needed: 3, fresh: 4, failing: 4, regions_failing: 2, regions_needed: 2 },
        observers_missing: None,
        reports: Vec::new(),
        missing: Vec::new(),
    };
    let conclusion = match east {
        HealthStatus::Down => Conclusion::Blocked { text: "`policy.automatic: off`".to_owned() },
        _ => Conclusion::NoAction { text: "every region is healthy".to_owned() },
    };
    EvaluationRecord {
        service: service.clone(),
        at: at(60_000),
        regions: BTreeMap::from([
            (region("us-east-1"), health(east)),
            (region("us-west-2"), health(HealthStatus::Healthy)),
        ]),
        rules: Vec::new(),
        conclusion,
        next_evaluation_at: None,
    }
}

fn view(cluster: ClusterState) -> MeshStatus {
    let agent = |(name, region): (&str, &str)| v1::AgentStatus {
        agent: name.to_owned(),
        region: region.to_owned(),
        connected: true,
        ..Default::default()
    };
    let agents = [("use1-a", "us-east-1"), ("usw2-a", "us-west-2"), ("euc1-a", "eu-central-1")];
    let member = |(id, (_, region)): (u64, (&str, &str))| v1::Member {
        id,
        region: region.to_owned(),
        voter: true,
        ..Default::default()
    };
    MeshStatus {
        mesh: "demo".to_owned(),
        now: at(94_000),
        stale: false,
        answered_by: 1,
        applied_index: 7,
        state_hash: String::new(),
        evaluations: cluster.services.keys().map(|id| (id.clone(), evaluation(id, HealthStatus::Healthy))).collect(),
        services: cluster.services,
        agents: agents.map(agent).to_vec(),
        membership: v1::Membership { leader: 3, term: 2, members: (1..).zip(agents).map(member).collect() },
        signals: Vec::new(),
        signals_omitted: 0,
        readiness_checks: BTreeMap::new(),
        freeze: None,
        alert_conditions: Vec::new(),
        runs: BTreeMap::new(),
        aws_events: Vec::new(),
    }
}

/// us-east-1 is down, and the failover of `shop` is half done.
fn incident() -> (MeshStatus, RunView) {
    let mut cluster = cluster(["shop", "orders", "search"].map(str::to_owned).into_iter());
    let service = cluster.services.get(&id("shop")).expect("applied");
    let plan = Box::new(plan_failover(service, &region("us-west-2"), &LossEvidence::default()).expect("a plan"));
    let plan_hash = mesh_proto::plan_hash(&plan);
    let by = "spiffe://demo/region/us-east-1/operator/ann".to_owned();
    let start = Command::StartRun {
        plan,
        plan_hash,
        by,
        cause: RunCause::Manual,
        loss: None,
        safety: Vec::new(),
        approvals: Vec::new(),
        parent: None,
    };
    cluster.apply(at(1_000), &start);
    let mut run = cluster.runs.values().next().expect("a run").clone();
    half_done(&mut run);
    let mut view = view(cluster);
    let east = |name: &str| (id(name), evaluation(&id(name), HealthStatus::Down));
    view.evaluations.extend([east("shop"), east("orders")]);
    let remediation = Remediation::new("Accept it: two people have to sign", format!("meshctl run approve {}", run.id));
    let condition = AlertCondition {
        kind: AlertKind::LossApproval,
        service: id("shop"),
        subject: run.id.to_string(),
        to: region("us-west-2"),
        since: at(30_000),
        text: format!("us-east-1 is not proven fenced: {HOSTILE}"),
        remediations: vec![remediation],
    };
    view.alert_conditions.push(condition.clone());
    view.signals = ["usw2-a", "euc1-a"]
        .map(|observer| signal(observer, Reading::Failing { reason: HOSTILE.to_owned(), since: at(0) }))
        .to_vec();
    view.signals.push(signal("use1-a", Reading::Passing { latency: Duration::from_millis(3) }));
    let remaining = StepTimings::default().forecast(&run, view.now);
    (view, RunView { run, waits: Vec::new(), alert_conditions: vec![condition], remaining })
}

/// The failover of `shop`, when it needs two people.
fn blocked_run() -> Run {
    let mut run = incident().1.run;
    run.state = RunState::Blocked {
        reason: HOSTILE.to_owned(),
        need: RequiredAction::LossApproval { region: region("us-east-1") },
    };
    run
}

fn confirmation(action: &OperatorAction, prompt: &ActionPrompt) -> String {
    let signer = &actions::Approver { owner: "ann".to_owned(), keys: Vec::new() };
    actions::confirm(&actions::ConfirmationForm { mesh: "demo", action, prompt, signer, shown_at: at(0), token: "00" })
}

fn signal(observer: &str, reading: Reading) -> Signal {
    Signal {
        observer: observer.parse().expect("an agent"),
        observer_region: region("us-west-2"),
        service: id("shop"),
        region: region("us-east-1"),
        subject: "api".to_owned(),
        reading,
        answered: false,
        at: at(90_000),
    }
}

fn half_done(run: &mut Run) {
    let steps: Vec<_> = run.plan.steps.iter().map(|step| step.id.clone()).collect();
    for (nth, step) in (0..).zip(&steps) {
        let execution = &mut run.steps.entry(step.clone()).or_default().forward;
        match nth {
            0..=3 => {
                execution.state = ExecutionState::Done;
                (execution.started_at, execution.ended_at) =
                    (Some(at(1_000 + nth * 4_000)), Some(at(9_000 + nth * 15_000)));
            }
            4 => (execution.state, execution.started_at) = (ExecutionState::Open, Some(at(54_000))),
            5 => {
                execution.state = ExecutionState::Failed { reason: HOSTILE.to_owned() };
                (execution.started_at, execution.ended_at) = (Some(at(54_000)), Some(at(60_000)));
            }
            _ => {}
        }
    }
}

fn page_context(freshness: Freshness) -> PageContext {
    PageContext {
        mesh: "demo".to_owned(),
        viewer: "ann (viewer)".to_owned(),
        answered_by: "coordinator 1 in us-east-1".to_owned(),
        now: at(94_000),
        freshness,
        permissions: Permissions::default(),
    }
}

fn render_page(name: &str, freshness: Freshness, body: &page::Markup) -> String {
    let page_context = page_context(freshness);
    let text = page::render(&page_context, "Now", Tab::Overview, &page::content(&page_context, body));
    if let Some(dir) = std::env::var_os("MESH_PAGES") {
        let path = std::path::PathBuf::from(dir).join(format!("{name}.html"));
        std::fs::write(path, &text).expect("written");
    }
    text
}

#[test]
fn the_overview_starts_with_alerts_and_remediations() {
    let (view, active) = incident();
    let activity = overview::Activity { active_runs: vec![active], ..Default::default() };
    let text =
        render_page("trouble", Freshness::Confirmed, &overview::overview(&view, &Freshness::Confirmed, &activity));
    let position = |needle: &str| text.find(needle).unwrap_or_else(|| panic!("{needle} is missing:\n{text}"));
    let order = [
        "2 services require action",
        "meshctl run approve shop-g",
        "meshctl failover orders --to us-west-2",
        "steps done",
        "DOWN",
        ">Regions<",
    ]
    .map(position);
    assert!(order.is_sorted(), "{order:?}:\n{text}");
    assert!(text.contains("at most") && text.contains("time limits"), "no time is invented:\n{text}");
}

#[test]
fn a_service_that_is_down_comes_before_a_drill_and_is_enabled_before_it_is_moved() {
    let mut view = view(cluster(["shop", "orders"].map(str::to_owned).into_iter()));
    view.services.get_mut(&id("orders")).expect("applied").enabled = false;
    view.evaluations.insert(id("orders"), evaluation(&id("orders"), HealthStatus::Down));
    view.alert_conditions.push(AlertCondition {
        kind: AlertKind::Drill,
        service: id("shop"),
        subject: String::new(),
        to: region("us-west-2"),
        since: at(0),
        text: "no drill has passed in time".to_owned(),
        remediations: vec![Remediation::new("Run a drill", "meshctl drill shop")],
    });
    let body = overview::overview(&view, &Freshness::Confirmed, &overview::Activity::default());
    let text = render_page("observed", Freshness::Confirmed, &body);
    let order = ["meshctl service enable orders", "meshctl failover orders --to us-west-2", "meshctl drill shop"];
    let order = order.map(|command| text.find(command).unwrap_or_else(|| panic!("{command} is missing:\n{text}")));
    assert!(order.is_sorted(), "{order:?}:\n{text}");
}

#[test]
fn a_freeze_is_shown_with_the_command_that_ends_it() {
    let mut view = view(cluster(["shop".to_owned()].into_iter()));
    let freeze = Freeze { until: at(3_600_000), by: "ann".to_owned(), reason: "a release".to_owned(), at: at(0) };
    view.freeze = Some(freeze.clone());
    let text = overview::overview(&view, &Freshness::Confirmed, &overview::Activity::default()).into_string();
    assert!(text.contains("a release") && text.contains("<code>meshctl unfreeze</code>"), "{text}");
    view.services.get_mut(&id("shop")).expect("applied").freeze = Some(freeze);
    let shop = id("shop");
    let text =
        service::service(&view, &shop, &view.services[&shop], None, &[], &[], Permissions::default()).into_string();
    assert!(text.contains("<code>meshctl unfreeze shop</code>"), "{text}");
}

#[test]
fn one_slow_run_does_not_change_what_is_expected_of_the_next() {
    let (view, RunView { mut run, .. }) = incident();
    let took = |seconds: u64| {
        let mut previous = run.clone();
        for step in previous.steps.values_mut() {
            step.forward.state = ExecutionState::Done;
            (step.forward.started_at, step.forward.ended_at) = (Some(at(0)), Some(at(seconds * 1_000)));
        }
        previous
    };
    let usual = StepTimings::from_runs(&[took(100), took(100)]);
    // One run in which a person had to be found overnight.
    let timings = StepTimings::from_runs(&[took(100), took(30_000), took(100)]);
    let remaining = timings.forecast(&run, view.now);
    assert!(matches!(remaining, Some(RemainingTime::Typical(_))), "{remaining:?}");
    assert_eq!(remaining, usual.forecast(&run, view.now));
    run.state = RunState::Done;
    assert_eq!(timings.forecast(&run, view.now), None);
}

#[test]
fn each_line_of_a_timeline_names_its_step() {
    let (view, mut active) = incident();
    let step = active.run.plan.steps.first().expect("a step").id.clone();
    active.run.timeline.push(TimelineEntry {
        at: at(9_000),
        step: Some(step.clone()),
        text: "done by usw2-a".to_owned(),
    });
    let text =
        render_page("timeline", Freshness::Confirmed, &page::run::page(&active, view.now, Permissions::default()));
    assert!(text.contains(&format!("<code>{step}</code>: done by usw2-a")), "{text}");
}

#[test]
fn a_service_in_failover_is_not_shown_as_blocked() {
    let (view, active) = incident();
    let activity = overview::Activity { active_runs: vec![active], ..Default::default() };
    let text =
        render_page("moving", Freshness::Confirmed, &overview::overview(&view, &Freshness::Confirmed, &activity));
    assert_eq!(text.matches("does not act").count(), 1, "for orders, not for shop:\n{text}");
}

#[test]
fn untrusted_text_is_escaped() {
    let (view, active) = incident();
    let shop = id("shop");
    let service = view.services.get(&shop).expect("a service");
    let active_runs = [active.clone()];
    let pages = [
        render_page(
            "service",
            Freshness::Confirmed,
            &service::service(
                &view,
                &shop,
                service,
                view.evaluations.get(&shop),
                &active_runs,
                &[],
                Permissions::default(),
            ),
        ),
        render_page("run", Freshness::Confirmed, &page::run::page(&active, view.now, Permissions::default())),
        page::sign_in::sign_in_page(HOSTILE, HOSTILE, AccessRole::Admin, HOSTILE),
        confirmation(
            &OperatorAction::Approve(active.run.id.clone(), None),
            &ActionPrompt::approve(&blocked_run(), None, "ann").expect("blocked"),
        ),
        page::sign_in::signed_out(HOSTILE, HOSTILE),
        page::sign_in::failed(HOSTILE, HOSTILE),
    ];
    for page in pages {
        assert!(!page.contains("<img") && !page.contains("<script>alert"), "{page}");
        assert!(page.contains("&lt;img src=x"), "it is shown nevertheless:\n{page}");
    }
}

#[test]
fn a_mesh_is_shown_as_healthy_only_with_a_quorum() {
    let healthy = || view(cluster(["shop", "orders", "search"].map(str::to_owned).into_iter()));
    let page = |name, freshness: Freshness| {
        let body = overview::overview(&healthy(), &freshness, &overview::Activity::default());
        render_page(name, freshness, &body)
    };
    assert!(page("quiet", Freshness::Confirmed).contains("Everything is healthy"));
    let no_quorum = Freshness::NoQuorum { confirmed_at: Some(at(0)), reason: "no leader is known".to_owned() };
    let text = page("alone", no_quorum);
    assert!(!text.contains("Everything is healthy"), "{text}");
    for expected in ["No quorum", "22:13:20 UTC", "1 min ago", "meshctl doctor"] {
        assert!(text.contains(expected), "{expected} is missing:\n{text}");
    }
}

#[test]
fn a_diverged_coordinator_is_not_shown_as_healthy() {
    let mut view = view(cluster(["shop".to_owned()].into_iter()));
    view.membership.members.iter_mut().take(1).for_each(|member| member.state_diverged = true);
    let text = overview::overview(&view, &Freshness::Confirmed, &overview::Activity::default()).into_string();
    assert!(!text.contains("Everything is healthy"), "{text}");
    assert!(text.contains("1 coordinator has a different state") && text.contains("meshctl doctor"), "{text}");
}

#[test]
fn without_a_quorum_no_run_is_shown_as_progressing() {
    let (mut view, _) = incident();
    view.alert_conditions.clear();
    view.evaluations.insert(id("orders"), evaluation(&id("orders"), HealthStatus::Healthy));
    let headline =
        |freshness: Freshness| overview::overview(&view, &freshness, &overview::Activity::default()).into_string();
    assert!(headline(Freshness::Confirmed).contains("A run is in progress for shop"));
    let no_quorum =
        headline(Freshness::NoQuorum { confirmed_at: Some(at(0)), reason: "no leader is known".to_owned() });
    assert!(no_quorum.contains("Health is unknown") && !no_quorum.contains("in progress for"), "{no_quorum}");
}

#[test]
fn a_thousand_services_are_shown_in_less_than_150_kb() {
    let mut view = view(cluster((0..1000).map(|nth| format!("service-{nth:04}"))));
    for name in ["service-0007", "service-0400"] {
        view.evaluations.insert(id(name), evaluation(&id(name), HealthStatus::Down));
    }
    let activity = overview::Activity {
        active_runs: vec![incident().1],
        permissions: Permissions(Some(AccessRole::Admin)),
        ..Default::default()
    };
    let text = render_page("large", Freshness::Confirmed, &overview::overview(&view, &Freshness::Confirmed, &activity));
    assert!(text.len() < 150_000, "{} bytes", text.len());
    assert!(text.contains("2 services require action") && text.contains("service-0999"));
    // A service that is not evaluated has an indicator, too.
    view.evaluations.clear();
    let text =
        render_page("unjudged", Freshness::Confirmed, &overview::overview(&view, &Freshness::Confirmed, &activity));
    assert!(text.len() < 150_000, "{} bytes", text.len());
}

#[test]
fn each_role_gets_the_buttons_of_the_calls_that_it_may_make() {
    let buttons = |role: Option<AccessRole>| {
        let (view, active) = incident();
        let activity =
            overview::Activity { active_runs: vec![active], permissions: Permissions(role), ..Default::default() };
        let text =
            render_page("buttons", Freshness::Confirmed, &overview::overview(&view, &Freshness::Confirmed, &activity));
        ["approve", "pause", "freeze"].map(|verb| text.contains(&format!("href=\"/act/{verb}")))
    };
    assert_eq!(buttons(None), [false; 3], "without a quorum");
    assert_eq!(buttons(Some(AccessRole::Viewer)), [false; 3]);
    assert_eq!(buttons(Some(AccessRole::Operator)), [false, true, true]);
    assert_eq!(buttons(Some(AccessRole::Approver)), [true, false, false]);
    assert_eq!(buttons(Some(AccessRole::Admin)), [true; 3]);
}

#[test]
fn a_form_for_one_decision_does_not_confirm_another() {
    let prompt = |run: &Run| ActionPrompt::approve(run, None, "ann").expect("it waits");
    let subject = prompt(&blocked_run()).subject;
    let (decision, _) = subject.rsplit_once(' ').expect("a loss");
    assert!(prompt(&blocked_run()).matches_subject(&format!("{decision} at-most-5ms")), "the core compares the loss");
    assert!(!prompt(&blocked_run()).matches_subject(&subject.replace("accept-loss", "proceed")));
    let other_plan = Run { plan_hash: "ab".repeat(32).parse().expect("a hash"), ..blocked_run() };
    let other_run = Run { id: "shop-g99".parse().expect("a run"), ..blocked_run() };
    assert!(!prompt(&other_plan).matches_subject(&subject) && !prompt(&other_run).matches_subject(&subject));
    assert!(ActionPrompt::approve(&Run { state: RunState::Done, ..blocked_run() }, None, "ann").is_err());
}

#[test]
fn the_map_has_regions_in_their_places_and_lists_those_without_one() {
    let (mut view, active) = incident();
    view.agents.push(v1::AgentStatus { region: "basement".to_owned(), ..Default::default() });
    let activity = overview::Activity { active_runs: vec![active], ..Default::default() };
    let text = render_page("map", Freshness::Confirmed, &overview::overview(&view, &Freshness::Confirmed, &activity));
    let (_, map) = text.split_once("<section class=\"map\">").expect("a map");
    let (map, _) = map.split_once("</section>").expect("its end");
    let x = |name: &str| -> u32 {
        let (before, _) = map.split_once(&format!(" {name}</text>")).expect("a label");
        before.rsplit("cx=\"").next().and_then(|rest| rest.split('"').next()?.parse().ok()).expect("a dot")
    };
    assert!(["us-west-2", "us-east-1", "eu-central-1"].map(x).is_sorted(), "{map}");
    for expected in
        ["runs 3 services", "down: 2 services", "class=\"way\"", "<b>basement</b>: no service, agents missing: 1"]
    {
        assert!(map.contains(expected), "{expected} is missing:\n{map}");
    }
}

#[test]
fn a_run_is_drawn_with_a_dot_for_each_step_in_its_state() {
    let (view, active) = incident();
    let text = page::run::page(&active, view.now, Permissions::default()).into_string();
    assert_eq!(text.matches("<circle").count(), active.run.plan.steps.len());
    let count = |indicator: &str| text.matches(&format!("<g class=\"{indicator}\">")).count();
    assert_eq!(["good", "busy", "bad"].map(count), [4, 1, 1]);
}
