//! PostgreSQL with the `demote` fence and a PgBouncer in each region: pool 1 in the east, pool 2 in the west.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{assert_accepted, done, outcome, run, run_until_idle};
use crate::controller::drift::open_alert;
use crate::controller::evaluation::tests::harness::lag;
use crate::controller::leases::LeaseTable;
use crate::controller::leases::due::proof_input;
use crate::fixtures::{EAST, HASH, WEST, at, cluster, region, service};
use crate::health::planned_restarts::PlannedRestarts;
use crate::health::{Evidence, Observation};
use crate::kinds::ResourceSpec;
use crate::kinds::postgres::{Patroni, PgBouncer, PostgresInstance, Postgresql};
use crate::manifest::{Fence, Resource};
use crate::model::ids::{Generation, StepId};
use crate::model::step_output::OTHER_HOST;
use crate::plan::job::Job;
use crate::plan::{Direction, Plan};
use crate::planner::{LossEvidence, plan_failover, plan_reprotect, plan_switchover};
use crate::policy::progress::successors;
use crate::state::alert::AlertKind;
use crate::state::run::{Outcome, OutcomeResult, RunCause, RunState};
use crate::state::{ClusterState, Command, Service};

#[test]
fn a_switchover_pauses_before_the_fence_repoints_before_the_grant_and_resumes_after_the_promotion() {
    let mut cluster = switchover();
    for nth in [1, 2] {
        let [check, pause, repoint, resume] =
            ["check", "pause", "repoint", "resume"].map(|verb| format!("pgbouncer-{verb}-db-{nth}"));
        assert_order(
            &cluster,
            &[&check, "postgres-checkpoint-db", "postgres-await-lag-db", &pause, "postgres-fence-db"],
        );
        assert_order(&cluster, &[&pause, &repoint, "grant", "postgres-promote-db", &resume, "route53-replace-api"]);
    }
    play(&mut cluster, None);
    assert_eq!((&run(&cluster).state, stale_pools(&cluster)), (&RunState::Done, None));
}

#[test]
fn a_rollback_resumes_a_pool_when_it_leads_to_the_unfenced_server() {
    let mut cluster = switchover();
    let jobs = play(&mut cluster, Some("postgres-await-caught-up-db"));
    let undone = |step: &str| {
        jobs.iter().position(|job| job.direction == Direction::Undo && job.step.as_str() == step).expect("an undo")
    };
    assert!(undone("postgres-fence-db").max(undone("pgbouncer-repoint-db-1")) < undone("pgbouncer-pause-db-1"));
    assert_eq!((&run(&cluster).state, stale_pools(&cluster)), (&RunState::Compensated, None));
}

#[test]
fn a_failover_waits_only_for_the_pools_of_its_target() {
    let cluster = failover();
    assert_order(&cluster, &["postgres-promote-db", "pgbouncer-repoint-db-1", "pgbouncer-resume-db-1"]);
    assert_order(
        &cluster,
        &["postgres-promote-db", "pgbouncer-repoint-db-2", "pgbouncer-resume-db-2", "sns-notify-oncall"],
    );
    assert!(successors(run(&cluster), &id("pgbouncer-resume-db-1")).is_empty());
}

#[test]
fn a_skipped_pool_blocks_no_run_and_pages_until_a_reprotect_repairs_it() {
    let mut cluster = failover();
    play(&mut cluster, Some("pgbouncer-repoint-db-1"));
    assert_eq!((&run(&cluster).state, stale_pools(&cluster)), (&RunState::Done, Some(EAST)));
    for (failing, stale) in [(Some("pgbouncer-resume-db-1"), Some(EAST)), (None, None)] {
        let mut cluster = cluster.clone();
        let plan = plan_reprotect(shop(&cluster), None).expect("a plan");
        start(&mut cluster, plan);
        let jobs = play(&mut cluster, failing);
        let steps: Vec<&str> =
            jobs.iter().map(|job| job.step.as_str()).filter(|step| step.starts_with("pgbouncer")).collect();
        assert_eq!(steps, ["pgbouncer-repoint-db-1", "pgbouncer-resume-db-1"]);
        assert_eq!((&shop(&cluster).current_run, stale_pools(&cluster)), (&None, stale));
    }
}

#[test]
fn an_abort_after_the_promotion_pages_about_a_paused_pool() {
    let mut cluster = failover();
    play(&mut cluster, Some("pgbouncer-resume-db-2"));
    let abort = Command::Abort { run: super::run_id(), by: "ann".to_owned(), reason: "it fails".to_owned() };
    assert_accepted(&mut cluster, at(9_000), &abort);
    assert_eq!(stale_pools(&cluster), Some(WEST));
}

#[test]
fn the_fence_goes_to_the_agent_that_has_checked_the_host() {
    let offers = offers_with_host(switchover(), "east-b");
    assert_eq!(offers, ["postgres-check-host east-a", "postgres-check-host east-b", "postgres-fence east-b"]);
}

#[test]
fn an_agent_may_fall_back_only_after_every_agent_has_declined() {
    let offers = offers_with_host(failover(), "nobody");
    assert_eq!(offers, ["postgres-fence east-a", "postgres-fence east-b", "postgres-fence east-a"]);
}

#[test]
fn only_the_reaction_of_a_proxy_before_a_demoted_server_is_skipped() {
    let reaction = Duration::from_secs(3);
    let cases = [
        (Fence::LeaseEndpoint { reaction }, r#"{"demoted":true}"#, Duration::ZERO),
        (Fence::LeaseEndpoint { reaction }, "{}", reaction),
        (Fence::Watchdog { reaction }, r#"{"demoted":true}"#, reaction),
    ];
    for (fence, read_back, expected) in cases {
        let mut cluster = failover();
        run_until_idle(&mut cluster, 2, &[], &mut |_, _, job| {
            Some(Outcome { read_back: read_back.to_owned(), ..done(job) })
        });
        let (mut leased, name, east) = (shop(&cluster).clone(), service("shop"), region(EAST));
        leased.manifest.fence.fences = vec![fence];
        let input = proof_input(&cluster, &LeaseTable::default(), &name, &leased, run(&cluster), &east, Generation(1));
        assert_eq!(input.dead_man, Some(expected), "{read_back}");
    }
}

#[test]
fn the_plan_states_that_even_an_aborted_move_empties_unlogged_tables() {
    for cluster in [switchover(), failover()] {
        let warnings = &run(&cluster).plan.warnings;
        assert!(warnings.iter().any(|it| it.contains("unlogged tables") && it.contains("aborted")), "{warnings:?}");
    }
}

#[test]
fn a_plan_names_a_patroni_cluster_and_not_its_member() {
    let mut managed = shop(&with_pools()).clone();
    let ResourceSpec::Postgresql(resource) = &mut managed.manifest.resources[0].kind else { panic!("PostgreSQL") };
    let patroni = Patroni { other_members: Vec::new(), port: 8008, auth_file: None, ca_file: None };
    resource.instances.values_mut().for_each(|instance| instance.patroni = Some(Box::new(patroni.clone())));
    let plan = plan_switchover(&managed, &region(WEST)).expect("a plan");
    assert!(plan.steps.iter().any(|step| step.title == "promote the Patroni cluster of pg.us-west-2:5432"));
}

#[test]
fn only_the_flap_that_a_restart_by_the_mesh_causes_is_not_counted() {
    let (before, mut fencing) = (switchover(), None);
    let mut after = before.clone();
    run_until_idle(&mut after, 2, &[], &mut |cluster, _, job| {
        if job.action.name() == "postgres-fence" {
            fencing.get_or_insert_with(|| cluster.clone());
        }
        Some(done(job))
    });
    let (fencing, mut restarts) = (fencing.expect("a fence"), PlannedRestarts::default());
    for (cluster, reported, counted, rule) in [
        (&before, 1, 1, "a flap before the restart counts"),
        (&fencing, 2, 1, "the restart does not count"),
        (&fencing, 3, 2, "one restart explains one flap"),
        (&after, 2, 1, "the observer forgets the oldest flap"),
        (&after, 1, 1, "and then the restart"),
        (&after, 2, 2, "a later flap counts"),
        (&fencing, 8, 8, "a count at its maximum may hide further flaps"),
    ] {
        let west = Observation { flaps: reported, ..lag("shop", 9_000, Duration::ZERO) };
        let mut east = west.clone();
        std::sync::Arc::make_mut(&mut east.signal).region = region(EAST);
        let evidence = Evidence::new(at(9_000), at(0), BTreeMap::new(), vec![east, west]);
        restarts.record(cluster, &service("shop"), &evidence);
        let flaps: Vec<u32> = restarts.discount(evidence).observations.iter().map(|it| it.flaps).collect();
        assert_eq!(flaps, [counted, reported], "{rule}");
    }
}

fn with_pools() -> ClusterState {
    let pool = |name: &str| PgBouncer {
        region: region(name),
        host: format!("pg.{name}"),
        port: 6432,
        user: "mesh".to_owned(),
        password_file: None,
        ca_file: None,
        databases: vec!["shop".to_owned()],
        config_file: "/etc/databases.ini".to_owned(),
        drain_timeout: Duration::from_secs(5),
    };
    let server = |name: &str| PostgresInstance {
        port: 5432,
        database: "shop".to_owned(),
        data_directory: Some("/pg".to_owned()),
        ..pool(name).console()
    };
    let instances = [EAST, WEST].map(|name| (region(name), server(name))).into();
    let kind =
        ResourceSpec::Postgresql(Postgresql { synchronous: None, instances, pgbouncers: vec![pool(EAST), pool(WEST)] });
    let mut cluster = cluster();
    cluster.services.get_mut(&service("shop")).expect("the service").manifest.resources =
        vec![Resource { name: "db".to_owned(), kind }];
    cluster
}

fn switchover() -> ClusterState {
    let mut cluster = with_pools();
    let plan = plan_switchover(shop(&cluster), &region(WEST)).expect("a plan");
    start(&mut cluster, plan);
    cluster
}

fn failover() -> ClusterState {
    let mut cluster = with_pools();
    let plan = plan_failover(shop(&cluster), &region(WEST), &LossEvidence::default()).expect("a plan");
    start(&mut cluster, plan);
    cluster
}

fn start(cluster: &mut ClusterState, plan: Plan) {
    let command = Command::StartRun {
        plan: Box::new(plan),
        plan_hash: HASH,
        by: "ann".to_owned(),
        cause: RunCause::Manual,
        loss: None,
        safety: Vec::new(),
        approvals: Vec::new(),
        parent: None,
    };
    let now = cluster.now;
    assert_accepted(cluster, now, &command);
}

/// Returns the jobs in their order. All succeed, except those of the step `failing`.
fn play(cluster: &mut ClusterState, failing: Option<&str>) -> Vec<Job> {
    let (mut jobs, second) = (Vec::new(), cluster.now.as_millis() / 1000 + 1);
    run_until_idle(cluster, second, &[], &mut |_, _, job| {
        jobs.push(job.clone());
        Some(if Some(job.step.as_str()) == failing {
            outcome(OutcomeResult::Refused { retry: false })
        } else {
            done(job)
        })
    });
    jobs
}

/// The agents that get the steps on the old server's host, until each step has succeeded once.
fn offers_with_host(mut cluster: ClusterState, host: &str) -> Vec<String> {
    let (mut offers, mut finished) = (Vec::new(), Vec::new());
    run_until_idle(&mut cluster, 2, &[], &mut |cluster, _, job| {
        let name = job.action.name();
        if matches!(name, "postgres-check-host" | "postgres-fence") && !finished.contains(&name) {
            let agent = &run(cluster).work(&job.step, job.direction)?.open_intent()?.agent;
            offers.push(format!("{name} {agent}"));
            if agent.as_str() != host && !job.is_declined_by_all() {
                return Some(Outcome {
                    read_back: OTHER_HOST.to_owned(),
                    calls: 0,
                    ..outcome(OutcomeResult::Refused { retry: true })
                });
            }
            finished.push(name);
        }
        Some(done(job))
    });
    offers
}

fn assert_order(cluster: &ClusterState, steps: &[&str]) {
    for pair in steps.windows(2) {
        assert!(successors(run(cluster), &id(pair[0])).contains(&id(pair[1])), "{pair:?}");
    }
}

fn stale_pools(cluster: &ClusterState) -> Option<&str> {
    open_alert(shop(cluster), AlertKind::StalePool).map(|alert| alert.subject.as_str())
}

fn shop(cluster: &ClusterState) -> &Service {
    &cluster.services[&service("shop")]
}

fn id(step: &str) -> StepId {
    StepId::new(step).expect("a name")
}
