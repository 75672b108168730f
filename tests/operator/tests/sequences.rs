//! The seeds of `make test`: no invariant is violated, nothing that changes the mesh is left out, and planted bugs are found.

use std::collections::BTreeSet;

use mesh_core::state::Command;
use mesh_operator::generate;
use mesh_operator::plant::Bug;
use mesh_operator::script::Script;
use mesh_operator::swarm::Swarm;

const SEEDS: u64 = 1_500;

/// Each planted bug must be found within this many seeds.
const PLANTED_SEEDS: u64 = 2_000;

const READS: &[&str] = &[];

/// Every RPC, with the verbs of the scripts that stand for it.
const RPCS: &[(&str, &[&str])] = &[
    ("ApplyManifest", &["apply"]),
    ("SetEnabled", &["service enable", "service disable"]),
    ("RemoveService", &["service delete"]),
    ("RetireAgent", &["admin cluster retire-agent"]),
    ("ReplaceAgent", &["admin cluster replace-agent"]),
    ("DenyIdentity", &["admin pki revoke"]),
    ("StartRun", &["failover", "switchover", "failback", "service reprotect", "traffic shift", "execute", "run start"]),
    ("StartRun", &["traffic init", "traffic repair", "migrate start"]),
    ("ControlRun", &["run pause", "run resume", "run abort", "run retry", "migrate rollback"]),
    ("Approve", &["run approve", "migrate cutover", "migrate finish"]),
    ("EnrollKey", &["admin key enroll"]),
    ("RevokeKey", &["admin key revoke"]),
    ("EraseAudit", &["admin audit erase"]),
    ("ChangeMembership", &["admin cluster remove"]),
    ("Bootstrap", &["restore"]),
    ("Backup", &["backup"]),
    ("Freeze", &["freeze"]),
    ("Unfreeze", &["unfreeze"]),
    ("Acknowledge", &["service reset-cooldown"]),
    ("StartRun", &["traffic rollout start", "drill"]),
    ("TestNotifications", &["alert test"]),
    ("AcknowledgeNotifications", &["alert ack"]),
    ("ResolveLostWrites", &["run resolve"]),
    ("Run", &["emergency"]),
    ("Join", &["emergency"]),
    ("Execute", &["emergency"]),
    ("Inspect", READS),
    ("GetStatus", READS),
    ("GetService", READS),
    ("MakePlan", READS),
    ("CheckPlan", READS),
    ("Diagnose", READS),
    ("GetRun", READS),
    ("ListRuns", READS),
    ("WatchRun", READS),
    ("ListKeys", READS),
    ("ExportAudit", READS),
    ("GetMembership", READS),
    ("Why", READS),
    ("GetEvaluation", READS),
    // It creates a session of the web page, whose actions are the RPCs above.
    ("MakeWebLink", READS),
];

/// A mesh of one release has no cluster version to raise. `tests/whole` tests upgrades.
const COMMANDS_NOT_PLAYED: [&str; 1] = ["raiseclusterversion"];

#[test]
fn every_rpc_is_played_or_only_reads() {
    let protos =
        [include_str!("../../../proto/mesh/v1/operator.proto"), include_str!("../../../proto/mesh/v1/emergency.proto")];
    let lines = protos.into_iter().flat_map(str::lines);
    let declared: BTreeSet<&str> =
        lines.filter_map(|line| line.trim().strip_prefix("rpc ")?.split('(').next()).collect();
    let listed: BTreeSet<&str> = RPCS.iter().map(|(rpc, _)| *rpc).collect();
    assert_eq!(declared, listed, "play a new RPC in `people.rs` and `generate.rs`, and add it to RPCS");
}

#[test]
fn the_seeds_use_every_command_and_violate_no_invariant() {
    let swarm = Swarm::play(1..SEEDS + 1, None);
    let reports = swarm.reports(None);
    assert!(reports.is_empty(), "{}", reports.join("\n"));

    let verbs = RPCS.iter().flat_map(|(_, verbs)| *verbs).copied();
    let faults = [
        "lose",
        "cut",
        "return",
        "kill-leader",
        "kill-agent",
        "promote",
        "reopen",
        "fence",
        "move-record",
        "block-health-checks",
        "stop-database",
    ];
    let unused: Vec<&str> = verbs.chain(faults).filter(|verb| !swarm.coverage.verbs.contains_key(*verb)).collect();
    assert_eq!(unused, [""; 0], "these lines never had an effect");
    assert!(swarm.coverage.faulty_calls > 0, "no fault hit a call");

    let committed: BTreeSet<String> = swarm.coverage.commands().map(str::to_lowercase).collect();
    let unplayed: Vec<String> = command_names().into_iter().filter(|name| !committed.contains(name)).collect();
    assert_eq!(unplayed, COMMANDS_NOT_PLAYED, "no sequence committed these commands");
}

#[test]
fn each_planted_bug_is_found_by_its_invariant() {
    for (bug, invariant) in Bug::ALL {
        let finds = |seed: &u64| {
            let violations = generate::play(*seed, Some(bug)).violations;
            violations.iter().any(|violation| {
                violation.invariant == invariant && !generate::play(*seed, None).violations.contains(violation)
            })
        };
        let (first, step) = match (bug, invariant) {
            (Bug::ResourcesAreAssumed, _) => (generate::FIRST_SEED_WITH_RESOURCES, 1),
            (Bug::ChecksAreAssumed, _) | (_, "StandbyDisabled") => (generate::FIRST_EXTENDED_SEED, 8),
            (Bug::ResumeIsAssumed, _) => (generate::FIRST_SEED_WITH_HOSTS, 4),
            _ => (1, 1),
        };
        assert!((0..PLANTED_SEEDS).any(|nth| finds(&(first + nth * step))), "{invariant} does not find {bug:?}");
    }
}

#[test]
fn a_failure_shrinks_to_a_short_script_that_repeats_it() {
    let bug = Some(Bug::PagesAreDropped);
    let result = (1..=PLANTED_SEEDS).map(|seed| generate::play(seed, bug)).find(|result| !result.violations.is_empty());
    let result = result.expect("the bug is found");
    let violation = result.violations.first().unwrap();
    assert_eq!(result.script.play(bug, false), result.violations, "the script repeats its seed");

    let shrunk: Script = result.script.shrink(violation, bug).to_string().parse().unwrap();
    assert!(shrunk.lines.len() <= 4, "{shrunk}");
    assert!(shrunk.play(bug, false).contains(violation), "{shrunk}");
}

#[test]
fn no_script_that_once_failed_violates_an_invariant() {
    let scripts = include_str!("regressions.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let fails = |script: &&str| !script.parse::<Script>().unwrap().play(None, false).is_empty();
    assert_eq!(scripts.filter(fails).collect::<Vec<_>>(), [""; 0]);
}

/// Rust cannot list the variants of an enum, but serde names them all when it refuses an unknown one.
fn command_names() -> Vec<String> {
    let refusal = serde_json::from_str::<Command>(r#"{"command":"?"}"#).expect_err("no such command").to_string();
    refusal.split('`').skip(3).step_by(2).map(|name| name.replace('-', "")).collect()
}
