//! Sequences with a cache, capacity, an event source, a throttle, MSK, a global table, Patroni and PgBouncers.

use mesh_core::state::alert::AlertKind;
use mesh_core::state::run::RunState;
use mesh_operator::coverage::FEATURES;
use mesh_operator::generate::{
    FIRST_EXTENDED_SEED, FIRST_SEED_WITH_HOSTS, FIRST_SEED_WITH_RESOURCES, FIRST_SYNCHRONOUS_SEED,
};
use mesh_operator::plant::Bug;
use mesh_operator::script::Script;
use mesh_operator::setup::{EXTENDED_OPTIONS, RESOURCE_OPTIONS};
use mesh_operator::swarm::Swarm;

#[test]
fn resources_meet_migrations_rollouts_and_outsiders_without_a_violation() {
    let swarm = Swarm::play((FIRST_SEED_WITH_RESOURCES..).step_by(4).take(400), None);
    assert_covers(&swarm, RESOURCE_OPTIONS);
}

#[test]
fn slow_partial_and_checked_resources_meet_them_without_a_violation() {
    let swarm = Swarm::play((FIRST_EXTENDED_SEED..).step_by(8).take(400), None);
    assert_covers(&swarm, EXTENDED_OPTIONS);
    for verb in ["open-part", "reject-part", "stall", "unstall"] {
        assert!(swarm.coverage.verbs.contains_key(verb), "{verb} never had an effect");
    }
}

#[test]
fn a_target_that_is_left_without_a_resource_is_found() {
    for resource in RESOURCE_OPTIONS {
        let script = format!("rds off {resource}; meshctl switchover orders --to us-west-2");
        assert_finds(&script, Bug::ResourcesAreAssumed, "ReadyToServe");
    }
}

#[test]
fn a_shift_sends_no_clients_to_a_closed_stage() {
    let script: Script = "rds off throttle; meshctl traffic shift orders us-west-2=100".parse().unwrap();
    assert!(script.play(None, false).is_empty(), "{script}");
}

#[test]
fn a_standby_that_stays_enabled_in_whole_or_in_part_is_found() {
    let moved = "rds off passive-standby events throttle slow; meshctl switchover orders --to us-west-2; wait 3000s";
    for fault in ["turn-on event-source", "open-part event-source", "turn-on stage", "open-part stage"] {
        assert_finds(&format!("{moved}; {fault} us-east-1"), Bug::FencesAreNotRead, "StandbyDisabled");
    }
}

#[test]
fn a_shift_to_a_failed_cluster_or_an_unusable_replica_is_found() {
    let shift = "wait 45s; wait 5s; meshctl traffic shift orders us-east-1=50 us-west-2=50";
    for fault in ["turn-off msk", "turn-off global-table", "stall global-table"] {
        let script = format!("web off msk global-table; {fault} us-west-2; {shift}");
        assert_finds(&script, Bug::ChecksAreAssumed, "ReadyToServe");
    }
}

#[test]
fn a_resource_that_fails_the_health_check_pages() {
    let setup = "rds off capacity events throttle msk global-table slow resource-check";
    for resource in ["tasks", "event-source", "stage", "msk", "global-table"] {
        assert_finds(&format!("{setup}; turn-off {resource} us-east-1"), Bug::PagesAreDropped, "NoSilentOutage");
    }
}

#[test]
fn demotions_patroni_and_pools_violate_no_invariant() {
    let swarm = Swarm::play((FIRST_SEED_WITH_HOSTS..).step_by(4).take(600), None);
    let reports = swarm.reports(None);
    assert!(reports.is_empty(), "{}", reports.join("\n"));
    for verb in ["kill-host-agent", "stop-pool", "restart-pool"] {
        assert!(swarm.coverage.verbs.contains_key(verb), "{verb} never had an effect");
    }
}

/// The bug shows only if the move reaches its end.
#[test]
fn a_pool_that_stays_paused_is_found_after_each_kind_of_fence() {
    for start in [
        "demote; meshctl switchover",
        "patroni; meshctl switchover",
        "demote; stop-database us-east-1; meshctl failover",
        "demote; kill-host-agent us-east-1; meshctl failover",
    ] {
        let script = format!("postgres off two-agents pgbouncers {start} orders --to us-west-2; wait 300s");
        // Without its host, the pool in the east is skipped, which pages.
        let bug = if start.contains("kill") { Bug::PagesAreDropped } else { Bug::ResumeIsAssumed };
        assert_finds(&script, bug, "PoolsFollow");
    }
}

#[test]
fn synchronous_replication_has_no_violation() {
    let reports = Swarm::play((FIRST_SYNCHRONOUS_SEED..).step_by(8).take(400), None).reports(None);
    assert!(reports.is_empty(), "{}", reports.join("\n"));
}

#[test]
fn an_accepted_abort_is_rolled_back_completely_at_any_moment() {
    // An undo may wait ten minutes for a late call. The rounds of one long wait would skip its timeout.
    let waits = "; wait 30s".repeat(25);
    for setup in ["aurora", "rds", "postgres", "postgres demote", "postgres-lease", "table", "web"] {
        let mut aborts = 0;
        for (verb, seconds) in (1..=20).flat_map(|seconds| [("failover", seconds), ("switchover", seconds)]) {
            let script = format!(
                "{setup} off passive-standby cache events throttle slow; meshctl {verb} orders --to us-west-2; \
                 wait {seconds}s; meshctl run abort RUN:orders{waits}"
            );
            let cluster = script.parse::<Script>().expect("a script").final_state();
            for run in cluster.runs.values().filter(|run| run.rollback.is_some()) {
                assert_eq!(run.state, RunState::Compensated, "{script}");
                let alerts = &cluster.services[&run.plan.service].alerts;
                assert!(!alerts.contains_key(&AlertKind::RollbackIncomplete), "{script}");
                aborts += 1;
            }
        }
        assert!(aborts > 0, "{setup}: no abort was accepted");
    }
}

#[test]
fn an_incomplete_rollback_alerts_until_an_acknowledgement_or_a_move() {
    let abandoned = "postgres-two-fences off throttle; reject-next-call; meshctl failover orders --to us-west-2; wait 150s; \
                     reject-next-call; meshctl run abort RUN:orders; wait 6s; meshctl run abort RUN:orders; wait 1000s";
    for (line, is_open) in
        [("wait 1s", true), ("meshctl alert ack orders", false), ("meshctl failover orders --to us-west-2", false)]
    {
        let cluster = format!("{abandoned}; {line}").parse::<Script>().expect("a script").final_state();
        let alert = cluster.services.values().find_map(|service| service.alerts.get(&AlertKind::RollbackIncomplete));
        assert_eq!(alert.map(|alert| alert.resolved_at.is_none()), Some(is_open), "{line}");
    }
}

fn assert_covers(swarm: &Swarm, options: [&str; 4]) {
    let reports = swarm.reports(None);
    assert!(reports.is_empty(), "{}", reports.join("\n"));

    let index = |feature: &str| FEATURES.iter().position(|existing| *existing == feature).expect("a feature");
    for option in options {
        for other in ["migration", "rollout", "outsider"] {
            let count = swarm.coverage.pairs.get(index(option)).and_then(|row| row.get(index(other)));
            assert!(count.is_some_and(|count| *count > 0), "{option} never met {other}");
        }
    }
}

fn assert_finds(script: &str, bug: Bug, invariant: &str) {
    let script: Script = script.parse().expect("a script");
    assert!(script.play(None, false).is_empty(), "{script}");
    let violations = script.play(Some(bug), false);
    assert!(violations.iter().any(|violation| violation.invariant == invariant), "{script}: {violations:?}");
}
