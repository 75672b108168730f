//! The pages for a mesh in trouble and for a large one. `MESH_PAGES=DIR` keeps them, to be looked at in a browser.

#![allow(clippy::wildcard_enum_match_arm, reason = "a test expects few variants")]
#![allow(clippy::expect_used, reason = "a helper that fails ends its test")]

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_core::alerts::{Item, Kind, Remedy};
use mesh_core::auth::Role;
use mesh_core::controller::evaluation::{Conclusion, JudgementRecord};
use mesh_core::health::signal::{Reading, Signal};
use mesh_core::health::{Pattern, Quorum, RegionVerdict, Verdict};
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::planner::{Evidence, plan_failover};
use mesh_core::state::run::{Cause, Need, Run, RunState, TimelineEntry, WorkState};
use mesh_core::state::{Command, Fleet, Freeze};
use mesh_proto::v1;
use mesh_view::action::{Offer, OperatorAction};
use mesh_view::pace::{Left, Pace};
use mesh_view::page::act::{self, Rights};
use mesh_view::page::{self, Frame, Freshness, Tab, overview, service};
use mesh_view::run::RunView;
use mesh_view::status::View;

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
fn fleet(names: impl Iterator<Item = String>) -> Fleet {
    let example = include_str!("../../../examples/maip.yaml");
    let mut fleet = Fleet::default();
    for name in names {
        // Two services cannot share a database.
        let own = example.replace("maip-", &format!("{name}-"));
        let mut manifest = mesh_manifest::parse(&own, "maip.yaml").expect("the example is valid");
        (manifest.service, manifest.description) = (id(&name), HOSTILE.to_owned());
        let by = "spiffe://demo/region/us-east-1/admin/ann".to_owned();
        let (manifest, source) = (Box::new(manifest), String::new());
        fleet.apply(at(0), &Command::ApplyManifest { manifest, source, by: by.clone(), expected_version: 0 });
        fleet.apply(at(0), &Command::SetArmed { service: id(&name), armed: true, writer: None, by });
    }
    fleet
}

fn judged(service: &ServiceId, east: Verdict) -> JudgementRecord {
    let verdict = |verdict| RegionVerdict {
        verdict,
        pattern: if verdict == Verdict::Healthy { Pattern::Well } else { Pattern::Outage },
        since: (verdict != Verdict::Healthy).then(|| at(0)),
        quorum: Quorum { needed: 3, fresh: 4, failing: 4, regions_failing: 2, regions_needed: 2 },
        short: None,
        views: Vec::new(),
        missing: Vec::new(),
    };
    let conclusion = match east {
        Verdict::Down => Conclusion::Blocked { text: "`policy.automatic: off`".to_owned() },
        _ => Conclusion::Nothing { text: "every region is healthy".to_owned() },
    };
    JudgementRecord {
        service: service.clone(),
        at: at(60_000),
        regions: BTreeMap::from([
            (region("us-east-1"), verdict(east)),
            (region("us-west-2"), verdict(Verdict::Healthy)),
        ]),
        rules: Vec::new(),
        conclusion,
        next_look: None,
    }
}

fn view(fleet: Fleet) -> View {
    let agent = |(name, region): (&str, &str)| v1::AgentStatus {
        agent: name.to_owned(),
        region: region.to_owned(),
        connected: true,
        ..Default::default()
    };
    let places = [("use1-a", "us-east-1"), ("usw2-a", "us-west-2"), ("euc1-a", "eu-central-1")];
    let member = |(id, (_, region)): (u64, (&str, &str))| v1::Member {
        id,
        region: region.to_owned(),
        voter: true,
        ..Default::default()
    };
    View {
        mesh: "demo".to_owned(),
        now: at(94_000),
        stale: false,
        answered_by: 1,
        applied_index: 7,
        state_hash: String::new(),
        evaluations: fleet.services.keys().map(|id| (id.clone(), judged(id, Verdict::Healthy))).collect(),
        services: fleet.services,
        agents: places.map(agent).to_vec(),
        membership: v1::Membership { leader: 3, term: 2, members: (1..).zip(places).map(member).collect() },
        signals: Vec::new(),
        signals_left_out: 0,
        readiness_checks: BTreeMap::new(),
        freeze: None,
        attention: Vec::new(),
        runs: BTreeMap::new(),
        aws_events: Vec::new(),
    }
}

/// us-east-1 is down, and the failover of `maip` is half done.
fn trouble() -> (View, RunView) {
    let mut fleet = fleet(["maip", "orders", "search"].map(str::to_owned).into_iter());
    let service = fleet.services.get(&id("maip")).expect("applied");
    let plan = Box::new(plan_failover(service, &region("us-west-2"), &Evidence::default()).expect("a plan"));
    let plan_hash = mesh_proto::plan_hash(&plan);
    let by = "spiffe://demo/region/us-east-1/operator/ann".to_owned();
    let start = Command::StartRun {
        plan,
        plan_hash,
        by,
        cause: Cause::Asked,
        loss: None,
        safety: Vec::new(),
        approvals: Vec::new(),
        parent: None,
    };
    fleet.apply(at(1_000), &start);
    let mut run = fleet.runs.values().next().expect("a run").clone();
    half_done(&mut run);
    let mut view = view(fleet);
    let east = |name: &str| (id(name), judged(&id(name), Verdict::Down));
    view.evaluations.extend([east("maip"), east("orders")]);
    let remedy = Remedy::new("Accept it: two people have to sign", format!("meshctl run approve {}", run.id));
    let item = Item {
        kind: Kind::Consent,
        service: id("maip"),
        subject: run.id.to_string(),
        to: region("us-west-2"),
        since: at(30_000),
        text: format!("us-east-1 is not proven closed: {HOSTILE}"),
        remedies: vec![remedy],
    };
    view.attention.push(item.clone());
    view.signals = ["usw2-a", "euc1-a"]
        .map(|observer| seen(observer, Reading::Failing { reason: HOSTILE.to_owned(), since: at(0) }))
        .to_vec();
    view.signals.push(seen("use1-a", Reading::Passing { latency: Duration::from_millis(3) }));
    let left = Pace::default().forecast(&run, view.now);
    (view, RunView { run, waits: Vec::new(), attention: vec![item], left })
}

/// The failover of `maip`, when it needs two people.
fn held() -> Run {
    let mut run = trouble().1.run;
    run.state = RunState::Held { reason: HOSTILE.to_owned(), need: Need::Consent { region: region("us-east-1") } };
    run
}

fn confirmation(action: &OperatorAction, offer: &Offer) -> String {
    let signer = &act::Signer { owner: "ann".to_owned(), keys: Vec::new() };
    act::confirm(&act::Confirmation { mesh: "demo", action, offer, signer, shown_at: at(0), token: "00" })
}

fn seen(observer: &str, reading: Reading) -> Signal {
    Signal {
        observer: observer.parse().expect("an agent"),
        observer_region: region("us-west-2"),
        service: id("maip"),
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
        let work = &mut run.steps.entry(step.clone()).or_default().forward;
        match nth {
            0..=3 => {
                work.state = WorkState::Done;
                (work.started_at, work.ended_at) = (Some(at(1_000 + nth * 4_000)), Some(at(9_000 + nth * 15_000)));
            }
            4 => (work.state, work.started_at) = (WorkState::Open, Some(at(54_000))),
            5 => {
                work.state = WorkState::Failed { reason: HOSTILE.to_owned() };
                (work.started_at, work.ended_at) = (Some(at(54_000)), Some(at(60_000)));
            }
            _ => {}
        }
    }
}

fn around(known: Freshness) -> Frame {
    Frame {
        mesh: "demo".to_owned(),
        viewer: "ann (viewer)".to_owned(),
        answered_by: "coordinator 1 in us-east-1".to_owned(),
        now: at(94_000),
        known,
        rights: Rights::default(),
    }
}

fn kept(name: &str, known: Freshness, body: &page::Markup) -> String {
    let around = around(known);
    let text = page::whole(&around, "Now", Tab::Now, &page::content(&around, body));
    if let Some(dir) = std::env::var_os("MESH_PAGES") {
        let path = std::path::PathBuf::from(dir).join(format!("{name}.html"));
        std::fs::write(path, &text).expect("written");
    }
    text
}

#[test]
fn the_first_page_begins_with_what_is_wrong_and_what_helps() {
    let (view, going) = trouble();
    let beside = overview::Activity { going: vec![going], ..Default::default() };
    let text = kept("trouble", Freshness::Confirmed, &overview::overview(&view, &Freshness::Confirmed, &beside));
    let place = |what: &str| text.find(what).unwrap_or_else(|| panic!("{what} is missing:\n{text}"));
    let order = [
        "2 services need you",
        "meshctl run approve maip-g",
        "meshctl failover orders --to us-west-2",
        "steps done",
        "DOWN",
        ">Regions<",
    ]
    .map(place);
    assert!(order.is_sorted(), "{order:?}:\n{text}");
    assert!(text.contains("at most") && text.contains("time limits"), "no time is invented:\n{text}");
}

#[test]
fn a_service_that_is_down_comes_before_a_drill_and_is_armed_before_it_is_moved() {
    let mut view = view(fleet(["maip", "orders"].map(str::to_owned).into_iter()));
    view.services.get_mut(&id("orders")).expect("applied").armed = false;
    view.evaluations.insert(id("orders"), judged(&id("orders"), Verdict::Down));
    view.attention.push(Item {
        kind: Kind::Drill,
        service: id("maip"),
        subject: String::new(),
        to: region("us-west-2"),
        since: at(0),
        text: "no drill has passed in time".to_owned(),
        remedies: vec![Remedy::new("Rehearse it", "meshctl drill maip")],
    });
    let body = overview::overview(&view, &Freshness::Confirmed, &overview::Activity::default());
    let text = kept("observed", Freshness::Confirmed, &body);
    let order = ["meshctl service enable orders", "meshctl failover orders --to us-west-2", "meshctl drill maip"];
    let order = order.map(|command| text.find(command).unwrap_or_else(|| panic!("{command} is missing:\n{text}")));
    assert!(order.is_sorted(), "{order:?}:\n{text}");
}

#[test]
fn a_freeze_is_shown_with_the_command_that_ends_it() {
    let mut view = view(fleet(["maip".to_owned()].into_iter()));
    let freeze = Freeze { until: at(3_600_000), by: "ann".to_owned(), reason: "a release".to_owned(), at: at(0) };
    view.freeze = Some(freeze.clone());
    let text = overview::overview(&view, &Freshness::Confirmed, &overview::Activity::default()).into_string();
    assert!(text.contains("a release") && text.contains("<code>meshctl unfreeze</code>"), "{text}");
    view.services.get_mut(&id("maip")).expect("applied").freeze = Some(freeze);
    let maip = id("maip");
    let text = service::service(&view, &maip, &view.services[&maip], None, &[], &[], Rights::default()).into_string();
    assert!(text.contains("<code>meshctl unfreeze maip</code>"), "{text}");
}

#[test]
fn one_slow_run_does_not_change_what_is_expected_of_the_next() {
    let (view, RunView { mut run, .. }) = trouble();
    let took = |seconds: u64| {
        let mut former = run.clone();
        for step in former.steps.values_mut() {
            step.forward.state = WorkState::Done;
            (step.forward.started_at, step.forward.ended_at) = (Some(at(0)), Some(at(seconds * 1_000)));
        }
        former
    };
    let usual = Pace::of(&[took(100), took(100)]);
    // One run in which a person had to be found overnight.
    let pace = Pace::of(&[took(100), took(30_000), took(100)]);
    let left = pace.forecast(&run, view.now);
    assert!(matches!(left, Some(Left::Usually(_))), "{left:?}");
    assert_eq!(left, usual.forecast(&run, view.now));
    run.state = RunState::Done;
    assert_eq!(pace.forecast(&run, view.now), None);
}

#[test]
fn each_line_of_a_timeline_names_its_step() {
    let (view, mut going) = trouble();
    let step = going.run.plan.steps.first().expect("a step").id.clone();
    going.run.timeline.push(TimelineEntry {
        at: at(9_000),
        step: Some(step.clone()),
        text: "done by usw2-a".to_owned(),
    });
    let text = kept("timeline", Freshness::Confirmed, &page::run::page(&going, view.now, Rights::default()));
    assert!(text.contains(&format!("<code>{step}</code>: done by usw2-a")), "{text}");
}

#[test]
fn a_service_that_is_being_moved_is_not_said_to_be_left_alone() {
    let (view, going) = trouble();
    let beside = overview::Activity { going: vec![going], ..Default::default() };
    let text = kept("moving", Freshness::Confirmed, &overview::overview(&view, &Freshness::Confirmed, &beside));
    assert_eq!(text.matches("does not act").count(), 1, "for orders, not for maip:\n{text}");
}

#[test]
fn whatever_comes_from_outside_is_text() {
    let (view, going) = trouble();
    let maip = id("maip");
    let service = view.services.get(&maip).expect("a service");
    let goings = [going.clone()];
    let pages = [
        kept(
            "service",
            Freshness::Confirmed,
            &service::service(&view, &maip, service, view.evaluations.get(&maip), &goings, &[], Rights::default()),
        ),
        kept("run", Freshness::Confirmed, &page::run::page(&going, view.now, Rights::default())),
        page::sign_in::enter(HOSTILE, HOSTILE, Role::Admin, HOSTILE),
        confirmation(
            &OperatorAction::Approve(going.run.id.clone(), None),
            &Offer::approve(&held(), None, "ann").expect("held"),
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
fn a_quiet_mesh_says_so_and_without_a_quorum_nobody_does() {
    let quiet = || view(fleet(["maip", "orders", "search"].map(str::to_owned).into_iter()));
    let page = |name, known: Freshness| {
        let body = overview::overview(&quiet(), &known, &overview::Activity::default());
        kept(name, known, &body)
    };
    assert!(page("quiet", Freshness::Confirmed).contains("Everything is all right"));
    let alone = Freshness::NoQuorum { confirmed_at: Some(at(0)), because: "no leader is known".to_owned() };
    let text = page("alone", alone);
    assert!(!text.contains("Everything is all right"), "{text}");
    for said in ["No quorum", "22:13:20 UTC", "1 min ago", "meshctl doctor"] {
        assert!(text.contains(said), "{said} is missing:\n{text}");
    }
}

#[test]
fn a_coordinator_that_holds_another_state_is_not_all_right() {
    let mut view = view(fleet(["maip".to_owned()].into_iter()));
    view.membership.members.iter_mut().take(1).for_each(|member| member.state_differs = true);
    let text = overview::overview(&view, &Freshness::Confirmed, &overview::Activity::default()).into_string();
    assert!(!text.contains("Everything is all right"), "{text}");
    assert!(text.contains("1 coordinator holds a different state") && text.contains("meshctl doctor"), "{text}");
}

#[test]
fn without_a_quorum_the_mesh_is_not_said_to_be_at_work() {
    let (mut view, _) = trouble();
    view.attention.clear();
    view.evaluations.insert(id("orders"), judged(&id("orders"), Verdict::Healthy));
    let headline = |known: Freshness| overview::overview(&view, &known, &overview::Activity::default()).into_string();
    assert!(headline(Freshness::Confirmed).contains("The mesh is working on maip"));
    let alone = headline(Freshness::NoQuorum { confirmed_at: Some(at(0)), because: "no leader is known".to_owned() });
    assert!(alone.contains("Not known whether all is well") && !alone.contains("is working on"), "{alone}");
}

#[test]
fn a_thousand_services_are_shown_in_less_than_150_kb() {
    let mut view = view(fleet((0..1000).map(|nth| format!("service-{nth:04}"))));
    for name in ["service-0007", "service-0400"] {
        view.evaluations.insert(id(name), judged(&id(name), Verdict::Down));
    }
    let beside =
        overview::Activity { going: vec![trouble().1], rights: Rights(Some(Role::Admin)), ..Default::default() };
    let text = kept("large", Freshness::Confirmed, &overview::overview(&view, &Freshness::Confirmed, &beside));
    assert!(text.len() < 150_000, "{} bytes", text.len());
    assert!(text.contains("2 services need you") && text.contains("service-0999"));
    // The name of a service that is not judged has a sign, too.
    view.evaluations.clear();
    let text = kept("unjudged", Freshness::Confirmed, &overview::overview(&view, &Freshness::Confirmed, &beside));
    assert!(text.len() < 150_000, "{} bytes", text.len());
}

#[test]
fn each_role_gets_the_buttons_of_the_calls_that_it_may_make() {
    let buttons = |role: Option<Role>| {
        let (view, going) = trouble();
        let beside = overview::Activity { going: vec![going], rights: Rights(role), ..Default::default() };
        let text = kept("buttons", Freshness::Confirmed, &overview::overview(&view, &Freshness::Confirmed, &beside));
        ["approve", "pause", "freeze"].map(|verb| text.contains(&format!("href=\"/act/{verb}")))
    };
    assert_eq!(buttons(None), [false; 3], "without a quorum");
    assert_eq!(buttons(Some(Role::Viewer)), [false; 3]);
    assert_eq!(buttons(Some(Role::Operator)), [false, true, true]);
    assert_eq!(buttons(Some(Role::Approver)), [true, false, false]);
    assert_eq!(buttons(Some(Role::Admin)), [true; 3]);
}

#[test]
fn a_form_for_one_decision_does_not_confirm_another() {
    let offer = |run: &Run| Offer::approve(run, None, "ann").expect("it waits");
    let shown = offer(&held()).subject;
    let (decision, _) = shown.rsplit_once(' ').expect("a loss");
    assert!(offer(&held()).is_still(&format!("{decision} at-most-5ms")), "the core compares the loss");
    assert!(!offer(&held()).is_still(&shown.replace("accept-loss", "proceed")));
    let other_plan = Run { plan_hash: "ab".repeat(32).parse().expect("a hash"), ..held() };
    let other_run = Run { id: "maip-g99".parse().expect("a run"), ..held() };
    assert!(!offer(&other_plan).is_still(&shown) && !offer(&other_run).is_still(&shown));
    assert!(Offer::approve(&Run { state: RunState::Done, ..held() }, None, "ann").is_err());
}

#[test]
fn the_map_has_regions_in_their_places_and_lists_those_without_one() {
    let (mut view, going) = trouble();
    view.agents.push(v1::AgentStatus { region: "basement".to_owned(), ..Default::default() });
    let beside = overview::Activity { going: vec![going], ..Default::default() };
    let text = kept("map", Freshness::Confirmed, &overview::overview(&view, &Freshness::Confirmed, &beside));
    let (_, map) = text.split_once("<section class=\"map\">").expect("a map");
    let (map, _) = map.split_once("</section>").expect("its end");
    let x = |name: &str| -> u32 {
        let (before, _) = map.split_once(&format!(" {name}</text>")).expect("a label");
        before.rsplit("cx=\"").next().and_then(|rest| rest.split('"').next()?.parse().ok()).expect("a dot")
    };
    assert!(["us-west-2", "us-east-1", "eu-central-1"].map(x).is_sorted(), "{map}");
    for said in
        ["runs 3 services", "down: 2 services", "class=\"way\"", "<b>basement</b>: no service, agents missing: 1"]
    {
        assert!(map.contains(said), "{said} is missing:\n{map}");
    }
}

#[test]
fn a_run_is_drawn_with_a_dot_for_each_step_in_its_state() {
    let (view, going) = trouble();
    let text = page::run::page(&going, view.now, Rights::default()).into_string();
    assert_eq!(text.matches("<circle").count(), going.run.plan.steps.len());
    let count = |mark: &str| text.matches(&format!("<g class=\"{mark}\">")).count();
    assert_eq!(["good", "busy", "bad"].map(count), [4, 1, 1]);
}
