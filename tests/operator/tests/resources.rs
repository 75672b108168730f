//! Sequences with a cache, capacity, an event source and a throttle.

use mesh_operator::coverage::FEATURES;
use mesh_operator::generate::FIRST_SEED_WITH_RESOURCES;
use mesh_operator::plant::Bug;
use mesh_operator::script::Script;
use mesh_operator::setup::RESOURCE_OPTIONS;
use mesh_operator::swarm::Swarm;

#[test]
fn resources_meet_migrations_rollouts_and_outsiders_without_a_violation() {
    let swarm = Swarm::play((FIRST_SEED_WITH_RESOURCES..).step_by(4).take(400), None);
    let reports = swarm.reports(None);
    assert!(reports.is_empty(), "{}", reports.join("\n"));

    let index = |feature: &str| FEATURES.iter().position(|existing| *existing == feature).unwrap();
    for resource in RESOURCE_OPTIONS {
        for other in ["migration", "rollout", "outsider"] {
            assert!(swarm.coverage.pairs[index(resource)][index(other)] > 0, "{resource} never met {other}");
        }
    }
}

#[test]
fn a_target_that_is_left_without_a_resource_is_found() {
    for resource in RESOURCE_OPTIONS {
        let script: Script = format!("rds off {resource}; meshctl switchover orders --to us-west-2").parse().unwrap();
        assert!(script.play(None, false).is_empty(), "{script}");
        let violations = script.play(Some(Bug::ResourcesAreAssumed), false);
        assert!(violations.iter().any(|service| service.invariant == "ReadyToServe"), "{script}: {violations:?}");
    }
}

#[test]
fn a_shift_sends_no_clients_to_a_closed_stage() {
    let script: Script = "rds off throttle; meshctl traffic shift orders us-west-2=100".parse().unwrap();
    assert!(script.play(None, false).is_empty(), "{script}");
}
