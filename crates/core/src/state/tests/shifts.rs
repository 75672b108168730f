//! Traffic moves in steps, and nothing that moves the whole service waits for it.

use super::{all_done, assert_accepted, at, outcome, run_until_idle};
use crate::controller::engine;
use crate::fixtures::{EAST, HASH, WEST, cluster, region, service, start, view};
use crate::kinds::dns::DnsStep;
use crate::manifest::{Check, Probe, RecordSet, Resource, RoutingPolicy, StandbyServes, Vantage, WriterMode};
use crate::model::ids::RunId;
use crate::plan::shift::Shares;
use crate::plan::{Action, Plan, ResourceStep};
use crate::planner::{self, plan_shift};
use crate::policy::guard::GuardHealth;
use crate::state::evaluation::DnsSyncState;
use crate::state::run::{OutcomeResult, RunCause, RunState};
use crate::state::{ClusterState, Command, Reply, Service};

/// The service writes in one region; the other may serve reads.
fn with_read_standby() -> ClusterState {
    let mut cluster = cluster();
    shop(&mut cluster).manifest.standby_serves = StandbyServes::Reads;
    cluster
}

/// The service writes everywhere.
fn multi_writer() -> ClusterState {
    let mut cluster = cluster();
    let shop = shop(&mut cluster);
    (shop.manifest.writer, shop.authority) = (WriterMode::Multi, Default::default());
    let kind = crate::fixtures::task_service("api", &[(EAST, "east"), (WEST, "west")]);
    shop.manifest.resources = vec![Resource { name: "tasks".to_owned(), kind }];
    cluster
}

fn shop(cluster: &mut ClusterState) -> &mut Service {
    cluster.services.get_mut(&service("shop")).expect("the service")
}

fn plan(cluster: &ClusterState, shares: &Shares) -> Plan {
    plan_shift(&cluster.services[&service("shop")], shares).expect("a plan")
}

fn start_command(plan: Plan) -> Command {
    Command::StartRun {
        plan: Box::new(plan),
        plan_hash: HASH,
        by: "operator".to_owned(),
        cause: RunCause::Manual,
        loss: None,
        safety: Vec::new(),
        approvals: Vec::new(),
        parent: None,
    }
}

fn shifted(mut cluster: ClusterState, second: u64, shares: &Shares) -> ClusterState {
    let start_command = start_command(plan(&cluster, shares));
    assert_accepted(&mut cluster, at(second), &start_command);
    run_until_idle(&mut cluster, second + 1, &[], &mut all_done);
    cluster
}

fn ten_percent() -> Shares {
    Shares::split(WEST, 10, EAST)
}

/// What the last step that replaces records sets them to.
fn records(plan: &Plan) -> (&[RecordSet], Option<&[RecordSet]>) {
    let replaced = plan.steps.iter().find_map(|step| match (&step.action, &step.undo) {
        (
            Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { sets, .. })),
            Some(Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { sets: before, .. }))),
        ) => Some((sets.as_slice(), Some(before.as_slice()))),
        (Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { sets, .. })), _) => Some((sets.as_slice(), None)),
        _ => None,
    });
    replaced.expect("a plan that replaces records")
}

#[test]
fn capacity_is_scaled_before_traffic_arrives_but_not_for_a_shift_back() {
    let cluster = multi_writer();
    let outbound = plan(&cluster, &ten_percent());
    let names: Vec<&str> = outbound.steps.iter().map(|step| step.action.name()).collect();
    assert_eq!(names, ["route53-check", "ecs-check", "ecs-scale", "route53-replace", "sns-notify"]);
    let replace = outbound.steps.iter().find(|step| step.action.name() == "route53-replace").expect("it moves traffic");
    assert!(replace.after.iter().any(|id| id.as_str() == "ecs-scale-tasks"), "{:?}", replace.after);

    let cluster = shifted(cluster, 1, &ten_percent());
    let back = plan(&cluster, &Shares::all_to(EAST));
    let names: Vec<&str> = back.steps.iter().map(|step| step.action.name()).collect();
    assert_eq!(names, ["route53-replace", "sns-notify"], "nothing keeps clients from the region that is active");
}

#[test]
fn a_shift_is_in_force_until_the_active_region_has_all_clients_again() {
    let cluster = shifted(with_read_standby(), 1, &ten_percent());
    assert_eq!(cluster.services[&service("shop")].shares, ten_percent());
    assert_eq!(cluster.services[&service("shop")].active, region(EAST));
    let cluster = shifted(cluster, 500, &Shares::all_to(EAST));
    assert!(cluster.services[&service("shop")].shares.is_empty());
}

#[test]
fn all_clients_in_another_region_make_it_the_active_one_where_every_region_writes() {
    let moved = shifted(multi_writer(), 1, &Shares::all_to(WEST));
    assert_eq!(moved.services[&service("shop")].active, region(WEST));
    assert!(moved.services[&service("shop")].shares.is_empty());
    let with_read_standby = shifted(with_read_standby(), 1, &Shares::all_to(WEST));
    assert_eq!(with_read_standby.services[&service("shop")].active, region(EAST), "the writer stays where it is");
    assert_eq!(with_read_standby.services[&service("shop")].shares, Shares::all_to(WEST));
}

#[test]
fn a_failover_ends_a_shift_and_leaves_no_weight() {
    let mut cluster = shifted(with_read_standby(), 1, &ten_percent());
    let Command::StartRun { plan, .. } = start(&cluster, WEST) else { panic!("a start") };
    let (after, before) = records(&plan);
    assert!(after.iter().all(|set| set.routing == RoutingPolicy::Simple), "{after:?}");
    let weighted = |set: &RecordSet| matches!(set.routing, RoutingPolicy::Weighted(_));
    assert!(before.is_some_and(|before| before.iter().all(weighted)), "an abort brings the shares back: {before:?}");
    assert!(plan.warnings.iter().any(|text| text.contains("this ends the shift")), "{:?}", plan.warnings);
    assert_accepted(&mut cluster, at(500), &start_command(*plan));
    run_until_idle(&mut cluster, 501, &[], &mut all_done);
    let shop = shop(&mut cluster);
    assert_eq!((&shop.active, shop.shares.is_empty()), (&region(WEST), true));
}

#[test]
fn a_failover_does_not_wait_for_a_shift_that_is_running() {
    let mut cluster = multi_writer();
    let shift = start_command(plan(&cluster, &ten_percent()));
    assert_accepted(&mut cluster, at(1), &shift);
    run_until_scaling(&mut cluster);
    let shift = RunId::new("shop-g1").expect("a run");
    let (step, direction, intent) = cluster.runs[&shift].open_intents().next().expect("it is at work");
    let (step, intent) = (step.id.clone(), intent.clone());

    let failover = start(&cluster, WEST);
    let now = cluster.now;
    let Reply::RunStarted { run, existing: false } = assert_accepted(&mut cluster, now, &failover) else {
        panic!("it begins")
    };
    assert!(matches!(&cluster.runs[&shift].state, RunState::Refused { reason } if reason.contains(run.as_str())));
    assert_eq!(shop(&mut cluster).current_run.as_ref(), Some(&run));
    assert_eq!(engine::cancellable_intents(&cluster).len(), 1, "its agent is asked to stop");

    // The agent had sent a call, and its outcome is unknown.
    let outcome = outcome(OutcomeResult::Unknown);
    let finish_command = Command::FinishIntent { run: shift, step, direction, seq: intent.seq, outcome };
    assert_accepted(&mut cluster, now, &finish_command);
    assert!(engine::cancellable_intents(&cluster).is_empty());
    run_until_idle(&mut cluster, now.as_millis() / 1000 + 1, &[], &mut all_done);
    let ended = cluster.runs[&run].ended_at.expect("it has ended");
    assert!(ended.since(now).as_secs() < 60, "the call may arrive for ten minutes, and does what the failover does");
    assert_eq!(shop(&mut cluster).active, region(WEST));
}

/// An agent scales the tasks, and is not ready.
fn run_until_scaling(cluster: &mut ClusterState) {
    for second in 2..6 {
        for command in engine::next(cluster, &view(cluster, at(second), &[])) {
            assert_accepted(cluster, at(second), &command);
        }
        let run = &cluster.runs[cluster.services[&service("shop")].current_run.as_ref().expect("a run")];
        let preflights = run.open_intents().filter(|(step, _, _)| step.action.name() != "ecs-scale");
        let preflights: Vec<_> =
            preflights.map(|(step, direction, intent)| (step.id.clone(), direction, intent.seq)).collect();
        let run = run.id.clone();
        for (step, direction, seq) in preflights {
            let outcome = outcome(OutcomeResult::Done);
            assert_accepted(
                cluster,
                at(second),
                &Command::FinishIntent { run: run.clone(), step, direction, seq, outcome },
            );
        }
    }
}

#[test]
fn a_repair_restores_the_shares_that_are_in_force() {
    let cluster = shifted(with_read_standby(), 1, &ten_percent());
    let repair = planner::plan_traffic_repair(&cluster.services[&service("shop")]).expect("a plan");
    let (sets, _) = records(&repair);
    assert_eq!(sets, records(&plan(&with_read_standby(), &ten_percent())).0);
}

#[test]
fn a_manifest_does_not_drop_a_destination_that_has_clients() {
    let mut cluster = shifted(with_read_standby(), 1, &ten_percent());
    let current = cluster.services[&service("shop")].clone();
    let mut manifest = current.manifest.clone();
    manifest.standby_serves = StandbyServes::Nothing;
    let apply = Command::ApplyManifest {
        manifest: Box::new(manifest),
        source: "b".to_owned(),
        by: "admin".to_owned(),
        expected_version: current.version,
    };
    let Reply::Refused(refusal) = cluster.apply(at(900), &apply).reply else { panic!("it must be refused") };
    assert!(refusal.message.contains("meshctl traffic shift shop us-east-1=100"), "{}", refusal.message);
}

#[test]
fn agents_expect_the_records_of_the_shift() {
    let cluster = shifted(with_read_standby(), 1, &ten_percent());
    let service = &cluster.services[&service("shop")];
    let watched = service.effective_manifest();
    assert_eq!(watched.traffic[0].active[&region(EAST)], records(&plan(&with_read_standby(), &ten_percent())).0);
}

/// A `multi` service with a health check and these shares.
fn with_health_check(shares: &Shares) -> ClusterState {
    let mut cluster = multi_writer();
    let addresses = [EAST, WEST].map(|region_name| (region(region_name), "192.0.2.1:80".to_owned())).into();
    let second = std::time::Duration::from_secs(1);
    shop(&mut cluster).manifest.checks = vec![Check {
        name: "api".to_owned(),
        probe: Probe::Tcp { addresses },
        interval: second,
        timeout: second,
        failure_threshold: 1,
        success_threshold: 1,
        critical: true,
        observe_only: false,
        from: Vantage::Both,
    }];
    shifted(cluster, 1, shares)
}

/// Plays a minute in which both regions have agents, and the first has this health. Returns whether a name was changed.
fn changes_dns(cluster: &mut ClusterState, east: Option<bool>) -> bool {
    changes_dns_with_state(cluster, east, DnsSyncState::Unknown)
}

fn changes_dns_with_state(cluster: &mut ClusterState, east: Option<bool>, dns: DnsSyncState) -> bool {
    let mut health: GuardHealth =
        east.map(|serves| (region(EAST), serves)).into_iter().chain([(region(WEST), true)]).collect();
    health.readings.dns = dns;
    let (from, mut changed) = (cluster.now.as_millis() / 1000, false);
    for second in from..from + 60 {
        let leader_view =
            engine::LeaderView { health: [(service("shop"), health.clone())].into(), ..view(cluster, at(second), &[]) };
        for command in engine::next(cluster, &leader_view) {
            let Reply::IntentOpened { seq } = assert_accepted(cluster, at(second), &command) else { continue };
            let Command::OpenIntent { run, step, direction, .. } = command else { continue };
            changed |= step.as_str().starts_with("route53-replace");
            let outcome = outcome(OutcomeResult::Done);
            assert_accepted(cluster, at(second), &Command::FinishIntent { run, step, direction, seq, outcome });
        }
    }
    changed
}

#[test]
fn no_shift_sends_more_clients_to_a_region_that_fails_its_checks_or_has_no_results() {
    for (east, sends) in [(Some(true), true), (Some(false), false), (None, false)] {
        let mut cluster = with_health_check(&Shares::split(WEST, 90, EAST));
        let back = start_command(plan(&cluster, &Shares::all_to(EAST)));
        assert_accepted(&mut cluster, at(1_000), &back);
        assert_eq!(changes_dns(&mut cluster, east), sends, "{east:?}");
        let has_alert = crate::alerts::conditions(&cluster, cluster.now)
            .iter()
            .any(|condition| condition.text.contains("health checks"));
        assert_eq!(has_alert, !sends, "a person is paged");
    }
}

#[test]
fn a_region_that_fails_its_checks_keeps_a_share_only_if_the_name_is_known_to_send_it_more() {
    let (half, all) = (Shares::split(WEST, 50, EAST), Shares::all_to(WEST));
    let cases = [
        (&half, DnsSyncState::InSync(at(990)), true),
        (&half, DnsSyncState::Unknown, false),
        (&all, DnsSyncState::Unknown, true),
    ];
    for (shares, dns, changes) in cases {
        let mut cluster = with_health_check(&ten_percent());
        let away = start_command(plan(&cluster, shares));
        assert_accepted(&mut cluster, at(1_000), &away);
        assert_eq!(changes_dns_with_state(&mut cluster, Some(false), dns), changes, "{shares}");
    }
}

#[test]
fn an_aborted_failover_does_not_send_clients_back_to_the_lost_region() {
    let mut cluster = with_health_check(&ten_percent());
    let failover = start(&cluster, WEST);
    let Reply::RunStarted { run, .. } = assert_accepted(&mut cluster, at(1_000), &failover) else { panic!("a run") };
    let now = run_until_idle(&mut cluster, 1_001, &[], &mut |_, _, job| {
        let fails = matches!(job.action, Action::HttpVerify { .. });
        Some(outcome(if fails { OutcomeResult::Refused { retry: false } } else { OutcomeResult::Done }))
    });
    assert_accepted(
        &mut cluster,
        at(now),
        &Command::Abort { run: run.clone(), by: "ann".to_owned(), reason: "x".to_owned() },
    );
    assert!(!changes_dns(&mut cluster, Some(false)));
    assert!(matches!(cluster.runs[&run].state, RunState::Blocked { .. }));
}
