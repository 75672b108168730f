//! What people read while a run waits: it fits a narrow terminal, and each command in it works as it is printed.

#![allow(clippy::expect_used, clippy::indexing_slicing, clippy::panic, reason = "a helper that fails ends its test")]

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use clap::Parser;
use mesh_core::alerts::{self, AlertCondition, AlertKind};
use mesh_core::auth;
use mesh_core::controller::engine::{self, AgentPresence, LeaderView};
use mesh_core::controller::readiness;
use mesh_core::manifest::{AutomaticMode, Fence};
use mesh_core::model::ids::{AgentId, Generation, Hash32, KeyId, RegionId, RunId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::{Direction, PredictedLoss};
use mesh_core::planner::{LossEvidence, plan_failover};
use mesh_core::state::run::{Approval, Outcome, OutcomeResult, Run, RunCause, Stall, StallKind};
use mesh_core::state::{ClusterState, Command, Reply};
use meshctl::args::Cli;
use meshctl::output::TextStyle;
use meshctl::render::{alerts as render, live, progress};
use meshctl::timings::StepTimings;

fn at(second: u64) -> Timestamp {
    Timestamp::from_millis(second * 1000)
}

fn region(name: &str) -> RegionId {
    RegionId::new(name).expect("a region")
}

fn shop() -> ServiceId {
    ServiceId::new("shop").expect("a service")
}

fn run_id() -> RunId {
    RunId::new("shop-g1").expect("a run")
}

fn apply(cluster: &mut ClusterState, second: u64, command: &Command) {
    let reply = cluster.apply(at(second), command).reply;
    assert!(!matches!(reply, Reply::Refused(_)), "{command:?}: {reply:?}");
}

/// The example's service with an agent in each region, and a mode.
fn mesh(mode: AutomaticMode) -> ClusterState {
    let source = include_str!("../../../examples/shop.yaml");
    let mut manifest = mesh_manifest::parse(source, "shop.yaml").expect("the example is valid");
    manifest.policy.automatic = mode;
    let mut cluster = ClusterState::default();
    let by = || "ann".to_owned();
    for (agent, region_name) in [("east", "us-east-1"), ("west", "us-west-2")] {
        let agent = AgentId::new(agent).expect("an agent");
        apply(&mut cluster, 1, &Command::RegisterAgent { agent, region: region(region_name) });
    }
    let (manifest, source) = (Box::new(manifest), source.to_owned());
    apply(&mut cluster, 1, &Command::ApplyManifest { manifest, source, by: by(), expected_version: 0 });
    apply(&mut cluster, 1, &Command::SetEnabled { service: shop(), enabled: true, writer: None, by: by() });
    cluster
}

/// A failover whose steps end with `step_result`. `None` leaves the step in progress.
fn running_failover(step_result: &dyn Fn(&str) -> Option<OutcomeResult>) -> ClusterState {
    let mut cluster = mesh(AutomaticMode::Off);
    let plan =
        plan_failover(&cluster.services[&shop()], &region("us-west-2"), &LossEvidence::default()).expect("a plan");
    let start = Command::StartRun {
        plan: Box::new(plan),
        plan_hash: Hash32([1; 32]),
        by: "ann".to_owned(),
        cause: RunCause::Manual,
        loss: None,
        safety: Vec::new(),
        approvals: Vec::new(),
        parent: None,
    };
    apply(&mut cluster, 2, &start);
    advance(&mut cluster, 3..90, step_result);
    cluster
}

fn advance(cluster: &mut ClusterState, seconds: Range<u64>, step_result: &dyn Fn(&str) -> Option<OutcomeResult>) {
    for second in seconds {
        let presence = |(id, record): (&AgentId, &mesh_core::state::AgentRecord)| {
            (id.clone(), AgentPresence { region: record.region.clone(), last_seen: at(second), load: 0 })
        };
        let agents: BTreeMap<_, _> = cluster.agents.iter().map(presence).collect();
        let view = LeaderView {
            now: at(second),
            agents,
            agent_timeout: Duration::from_secs(6),
            leader_since: at(0),
            active_health: BTreeMap::new(),
            health: BTreeMap::new(),
        };
        for command in engine::next(cluster, &view) {
            cluster.apply(at(second), &command);
        }
        let run = &cluster.runs[&run_id()];
        let open: Vec<_> = run.open_intents().map(|(step, _, intent)| (step.id.clone(), intent.seq)).collect();
        for (step, seq) in open {
            let Some(result) = step_result(step.as_str()) else { continue };
            let (detail, provider_wait) = ("the provider said no".to_owned(), Duration::ZERO);
            let (read_back, before) = ("{}".to_owned(), "{}".to_owned());
            let outcome = Outcome { result, detail, read_back, before, calls: 0, provider_wait };
            let finish = Command::FinishIntent { run: run_id(), step, direction: Direction::Forward, seq, outcome };
            apply(cluster, second, &finish);
        }
    }
}

fn all_but_the_fence(step: &str) -> Option<OutcomeResult> {
    (!step.starts_with("rds-fence")).then_some(OutcomeResult::Done)
}

/// The fence of the old region gets no answer.
fn stalled_fence() -> ClusterState {
    let mut cluster = running_failover(&all_but_the_fence);
    let run = &cluster.runs[&run_id()];
    let open: Vec<_> = run.open_intents().map(|(step, _, intent)| (step.id.clone(), intent.seq)).collect();
    assert!(!open.is_empty());
    for (step, seq) in open {
        let stall = Stall { kind: StallKind::Unanswered, reason: "connection refused".to_owned(), since: at(80) };
        let (run, direction) = (run_id(), Direction::Forward);
        apply(&mut cluster, 90, &Command::RecordStall { run, step, direction, seq, stall: Some(stall) });
    }
    cluster
}

/// The service was moved with a data-loss approval, and the old region has been unreachable since.
fn unfenced_failover() -> ClusterState {
    let mut cluster = stalled_fence();
    for (nth, name) in (0..).zip(["ann", "bob"]) {
        let (key, owner) = (KeyId::new(name).expect("a name"), name.to_owned());
        let (public_key, approvals, by) = (vec![nth; 32], Vec::new(), name.to_owned());
        apply(&mut cluster, 91, &Command::EnrollKey { key: key.clone(), owner, public_key, approvals, by: by.clone() });
        let subject = auth::loss_subject(&run_id(), &Hash32([1; 32]), &PredictedLoss::Unknown);
        let approval = Approval { key, subject, expires_at: at(9_999), signature: vec![0; 64], at: at(91) };
        apply(&mut cluster, 91, &Command::Approve { run: run_id(), approval, by });
    }
    advance(&mut cluster, 92..120, &all_but_the_fence);
    cluster
}

/// An agent knows more of the service than this mesh.
fn outdated() -> ClusterState {
    let mut cluster = mesh(AutomaticMode::Off);
    let fence = Fence::LeaseEndpoint { reaction: Duration::from_secs(5) };
    cluster.services.get_mut(&shop()).expect("it was applied").manifest.fence.fences = vec![fence];
    let (agent, generation) = (AgentId::new("west").expect("an agent"), Generation(9));
    apply(&mut cluster, 3, &Command::RecordNewerGeneration { service: shop(), agent, generation });
    cluster
}

/// Every state in which a person is needed or notified.
fn alerting_states() -> Vec<ClusterState> {
    let refused = |failing: &'static str| {
        running_failover(&move |step| {
            let failed = OutcomeResult::Refused { retry: false };
            Some(if step.starts_with(failing) { failed } else { OutcomeResult::Done })
        })
    };
    let mut clusters = vec![stalled_fence(), unfenced_failover(), outdated()];
    clusters.extend(["rds-fence", "rds-check", "rds-promote", "route53-replace", "http-verify"].map(refused));
    for mode in [AutomaticMode::Off, AutomaticMode::Notify, AutomaticMode::Full] {
        let mut cluster = mesh(mode);
        let text = "it is frozen. `meshctl unfreeze shop` ends it".to_owned();
        apply(&mut cluster, 3, &Command::RecordFailoverNeeded { service: shop(), to: region("us-west-2"), text });
        clusters.push(cluster);
    }
    for cause in readiness::NotReadyCause::ALL.into_iter().filter(|cause| *cause != readiness::NotReadyCause::Replica) {
        let mut cluster = mesh(AutomaticMode::Off);
        let (to, text) = (region("us-west-2"), "database in us-west-2 is 5 min behind".to_owned());
        apply(&mut cluster, 3, &Command::RecordNotReady { service: shop(), to, since: at(2), cause, text });
        clusters.push(cluster);
    }
    clusters
}

/// Commands are in backquotes, or on a line of their own.
fn commands(text: &str) -> Vec<String> {
    let quoted = text.split('`').skip(1).step_by(2).map(str::to_owned);
    let lines = text.lines().map(str::trim).filter(|line| line.starts_with("meshctl ")).map(str::to_owned);
    quoted.chain(lines).filter(|command| command.starts_with("meshctl ")).collect()
}

/// As a shell would split it.
fn shell_split(command: &str) -> Vec<String> {
    let parts = command.split('"').enumerate();
    let shell_split = parts.flat_map(|(nth, part)| match nth % 2 {
        1 => vec![part.to_owned()],
        _ => part.split_whitespace().map(str::to_owned).collect(),
    });
    shell_split.collect()
}

#[test]
fn every_suggested_command_parses_as_printed() {
    let mut kinds = Vec::new();
    for cluster in alerting_states() {
        let items: Vec<AlertCondition> = alerts::conditions(&cluster, at(91));
        let [item] = items.as_slice() else { panic!("one thing needs a person: {items:?}") };
        kinds.push(item.kind);
        let alerts = cluster.services[&shop()].alerts.values().map(|alert| alert.text.clone());
        let rendered = render::section(&items, at(91), TextStyle::PLAIN);
        let suggested: Vec<String> =
            alerts.chain([item.full_text(), rendered]).flat_map(|text| commands(&text)).collect();
        assert!(!suggested.is_empty(), "{item:?}");
        for command in suggested {
            Cli::try_parse_from(shell_split(&command)).unwrap_or_else(|error| panic!("`{command}`: {error}"));
        }
    }
    let reached = [
        AlertKind::WriterUnconfirmed,
        AlertKind::LossApproval,
        AlertKind::Decision,
        AlertKind::Unfenced,
        AlertKind::FailoverBlocked,
        AlertKind::FailoverRecommended,
        AlertKind::Down,
        AlertKind::NotReady,
    ];
    for kind in reached {
        assert!(kinds.contains(&kind), "{kind:?} was not reached: {kinds:?}");
    }
}

#[test]
fn a_running_plan_has_one_line_for_each_active_step_and_fits_the_terminal() {
    let cluster = stalled_fence();
    let run: &Run = &cluster.runs[&run_id()];
    let waits = alerts::waits(&cluster, run, at(100));
    for width in [45, 80] {
        let frame = live::frame(run, &waits, &StepTimings::default(), at(100), TextStyle { width, ..TextStyle::PLAIN });
        let too_wide = |line: &&String| line.chars().count() > width && !line.contains("`meshctl ");
        assert_eq!(frame.iter().find(too_wide), None, "{}", frame.join("\n"));
        let active = frame.iter().filter(|line| line.contains("rds-fence")).count();
        assert_eq!(active, 1, "{}", frame.join("\n"));
        let text = frame.join(" ").split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(text.contains("does not answer") && text.contains("`meshctl run approve shop-g1`"), "{text}");
        assert!(
            live::finished_steps(None, run, TextStyle { width, ..TextStyle::PLAIN })
                .iter()
                .all(|line| line.chars().count() <= width)
        );
    }
}

#[test]
fn a_blocked_run_is_shown_with_the_risk_to_approve() {
    let cluster = running_failover(&|step| {
        let refused = OutcomeResult::Refused { retry: false };
        Some(if step.starts_with("rds-fence") { refused } else { OutcomeResult::Done })
    });
    let rendered = progress::changes(None, &cluster.runs[&run_id()], TextStyle::PLAIN).join("\n");
    assert!(
        rendered.contains("us-east-1 is not proven fenced") && rendered.contains("\n      meshctl run approve shop-g1"),
        "{rendered}"
    );
}
