//! Invariant OneWriter over the whole space of each scenario, and a trace for each rule that is broken.

use mesh_models::{Exploration, Rules, Scenario, World, explore};

/// Beyond this a scenario has grown by mistake.
const TRANSITIONS_MAX: usize = 30_000_000;

fn explored(scenario: Scenario, rules: Rules) -> Exploration {
    let result = explore(World::new(scenario, rules), TRANSITIONS_MAX).expect("the space is bounded");
    println!("{rules:?}: {} states, {} transitions, {} deep", result.states, result.transitions, result.depth);
    if let Some(trace) = &result.violation {
        trace.iter().for_each(|event| println!("  {event:?}"));
    }
    result
}

fn assert_safe(scenario: Scenario) {
    let result = explored(scenario, Rules::Kept);
    assert_eq!(result.violation, None, "two regions may write");
    assert!(result.unreached.is_empty(), "this never came about: {:?}", result.unreached);
}

/// The same scenario holds with the rule kept: what breaks it is the rule alone.
fn assert_violated(scenario: Scenario, rules: Rules) {
    let result = explored(scenario, rules);
    assert!(result.violation.is_some(), "the model does not see that {rules:?} is broken");
}

/// A writer's agent and a witness's; a run from `y` to `x`.
fn plain() -> Scenario {
    Scenario {
        agents: vec!["y1", "w1"],
        lists: vec![vec!["y1", "w1"]],
        merging: false,
        restarting: Vec::new(),
        leaving: Vec::new(),
        wiped: Vec::new(),
        fenced_by_steps: false,
        restores: 0,
        outage: false,
        elections: 0,
        runs: 1,
        aborts: 0,
        loss_approvals: 0,
        calls: 0,
        promise_rounds: 1,
        ticks: 4,
    }
}

fn with_two_peers() -> Scenario {
    Scenario { agents: vec!["y1", "x1", "w1"], lists: vec![vec!["y1", "x1", "w1"]], ticks: 3, ..plain() }
}

/// At first the witness alone is asked, then the target's agent alone.
fn with_another_list() -> Scenario {
    Scenario { agents: vec!["y1", "x1", "w1"], lists: vec![vec!["y1", "w1"], vec!["y1", "x1"]], ticks: 3, ..plain() }
}

#[test]
fn one_region_writes_when_leases_end_and_promises_run_out() {
    assert_safe(plain());
}

#[test]
fn one_region_writes_when_all_must_promise() {
    assert_safe(Scenario { ticks: 2, ..with_two_peers() });
}

#[test]
fn one_region_writes_when_agents_restart() {
    assert_safe(Scenario { restarting: vec!["w1", "y1"], ticks: 3, ..plain() });
}

#[test]
fn one_region_writes_when_the_leader_changes() {
    assert_safe(Scenario { elections: 1, ticks: 3, ..plain() });
}

#[test]
fn one_region_writes_when_the_lease_peers_change() {
    assert_safe(Scenario { ticks: 2, ..with_another_list() });
}

#[test]
fn one_region_writes_when_a_run_is_aborted() {
    assert_safe(Scenario { agents: vec!["y1", "x1"], lists: vec![vec!["y1", "x1"]], aborts: 1, ticks: 2, ..plain() });
}

#[test]
fn one_region_writes_when_a_list_changes_an_agent_restarts_and_the_leader_changes() {
    let lists = vec![vec!["y1", "w1"], vec!["y1"]];
    assert_safe(Scenario { lists, restarting: vec!["w1"], elections: 1, ticks: 2, ..plain() });
}

#[test]
fn one_region_writes_with_two_agents_a_region() {
    let agents = vec!["y1", "y2", "w1"];
    assert_safe(Scenario { lists: vec![agents.clone()], agents, ticks: 2, ..plain() });
}

#[test]
fn a_lease_counted_from_the_reply_is_too_long() {
    assert_violated(plain(), Rules::LeaseFromTheAnswer);
}

#[test]
fn a_leader_that_skips_read_index_issues_leases_that_nobody_waits_for() {
    assert_violated(Scenario { elections: 1, ..plain() }, Rules::AnsweredWithoutReadIndex);
}

#[test]
fn a_new_leader_must_wait_out_earlier_leases() {
    assert_violated(Scenario { elections: 1, ..plain() }, Rules::NoWaitAfterElection);
}

/// If the old region is verified as fenced, a promise on every list has expired, and with it every lease extension. The
/// other promises then do not matter. They do when people approve continuing without the proof.
fn with_loss_approval() -> Scenario {
    Scenario { agents: vec!["y1", "x1"], lists: vec![vec!["y1", "x1"]], loss_approvals: 1, ticks: 3, ..plain() }
}

#[test]
fn a_lease_extension_ends_before_its_peer_may_write_even_after_a_loss_approval() {
    assert_safe(with_loss_approval());
}

#[test]
fn after_a_loss_approval_a_region_counts_as_fenced_only_when_it_cannot_write() {
    assert_violated(with_loss_approval(), Rules::ReturnedUnasked);
}

#[test]
fn a_newer_lease_taken_during_a_promise_overlaps_the_lease_extension() {
    assert_violated(with_loss_approval(), Rules::TakesNewerWhilePromised);
}

#[test]
fn promises_that_are_not_waited_for_extend_a_lease() {
    assert_violated(plain(), Rules::PromisesNotWaitedFor);
}

#[test]
fn unreported_promises_extend_a_lease() {
    assert_violated(plain(), Rules::PromisesDenied);
}

#[test]
fn a_promise_must_survive_a_restart() {
    assert_violated(Scenario { restarting: vec!["w1"], ..plain() }, Rules::PromiseNotOnDisk);
}

#[test]
fn a_promise_below_the_min_generation_extends_a_revoked_lease() {
    assert_violated(plain(), Rules::FloorNotChecked);
}

#[test]
fn one_promise_of_several_must_not_extend_a_lease() {
    assert_violated(with_two_peers(), Rules::OnePromiseIsEnough);
}

#[test]
fn an_older_peer_list_counts_as_long_as_it_may_be_used() {
    assert_violated(with_another_list(), Rules::LeasePeersNotVersioned);
}

#[test]
fn a_call_without_a_lease_unfences_a_fenced_region() {
    assert_violated(Scenario { calls: 1, ..plain() }, Rules::CallWithoutLease);
}

#[test]
fn a_dead_man_fence_needs_its_time() {
    assert_violated(plain(), Rules::NoTimeToReact);
}

#[test]
fn acknowledging_a_revocation_must_release_the_lease() {
    assert_violated(plain(), Rules::RightKeptAfterAck);
}

/// The witness's agent stops permanently and is retired, so that nobody waits for its word.
fn with_retirement() -> Scenario {
    Scenario { leaving: vec!["w1"], ticks: 5, ..plain() }
}

#[test]
fn one_region_writes_when_an_agent_is_retired() {
    assert_safe(with_retirement());
}

#[test]
fn an_agent_that_is_retired_too_soon_has_promised_something() {
    assert_violated(with_retirement(), Rules::RetiredTooSoon);
}

/// The witness's agent restarts without its generations and promises.
fn with_an_empty_disk() -> Scenario {
    Scenario { wiped: vec!["w1"], ticks: 3, ..plain() }
}

#[test]
fn one_region_writes_when_an_agent_loses_its_disk() {
    assert_safe(with_an_empty_disk());
}

#[test]
fn an_agent_that_lost_its_disk_denies_what_it_has_promised() {
    assert_violated(with_an_empty_disk(), Rules::EmptyDiskAdmitted);
}

#[test]
fn an_agent_that_lost_its_disk_would_extend_a_revoked_lease() {
    assert_violated(with_an_empty_disk(), Rules::PromisesUnreported);
}

/// An agent of the old region is replaced under another name and never acknowledges anything. Steps close the region.
fn with_replacement() -> Scenario {
    Scenario {
        agents: vec!["y1", "y2"],
        lists: vec![vec!["y1"], vec!["y2"]],
        leaving: vec!["y1"],
        fenced_by_steps: true,
        calls: 1,
        promise_rounds: 0,
        ticks: 2,
        ..plain()
    }
}

#[test]
fn one_region_writes_when_an_agent_is_replaced() {
    assert_safe(with_replacement());
}

#[test]
fn a_lost_agent_keeps_its_lease_until_it_expires() {
    assert_violated(with_replacement(), Rules::GoneNotWaitedFor);
}

/// The witness is asked, then the target's agent, then nobody: the first two lists become one.
fn with_merged_lists() -> Scenario {
    let lists = vec![vec!["y1", "w1"], vec!["y1", "x1"], vec!["y1"]];
    Scenario { lists, merging: true, ..with_another_list() }
}

#[test]
fn one_region_writes_when_peer_lists_are_merged() {
    assert_safe(Scenario { ticks: 2, ..with_merged_lists() });
}

#[test]
fn each_merged_peer_list_needs_its_own_refusal() {
    assert_violated(with_merged_lists(), Rules::MergedListsAsOne);
}

#[test]
fn a_new_leader_does_not_know_which_grants_were_used() {
    assert_violated(Scenario { elections: 1, ..plain() }, Rules::GrantsForgotten);
}

/// A move to the other region that the backup does not know of. Then a person names one of the two, rightly or not.
fn with_restore() -> Scenario {
    Scenario { agents: vec!["y1", "x1"], lists: vec![vec!["y1", "x1"]], restores: 1, ticks: 2, ..plain() }
}

#[test]
fn one_region_writes_when_the_coordinators_are_restored_and_a_person_names_the_writer() {
    assert_safe(with_restore());
}

#[test]
fn a_named_writer_waits_for_other_leases_to_expire() {
    assert_violated(with_restore(), Rules::NamedWritesAtOnce);
}

#[test]
fn a_backup_does_not_know_who_writes() {
    assert_violated(Scenario { promise_rounds: 0, ticks: 3, ..with_restore() }, Rules::BackupNamesTheWriter);
}

/// The coordinators return from an outage in which the other region's agent may have carried out an emergency order.
fn with_outage() -> Scenario {
    Scenario {
        agents: vec!["y1", "x1"],
        lists: vec![vec!["y1", "x1"]],
        outage: true,
        promise_rounds: 0,
        ticks: 2,
        ..plain()
    }
}

#[test]
fn one_region_writes_when_the_coordinators_return_after_an_emergency_order() {
    assert_safe(with_outage());
}

#[test]
fn a_leader_that_does_not_rule_out_an_order_lets_the_old_region_write_too() {
    assert_violated(with_outage(), Rules::OrdersNotRuledOut);
}
