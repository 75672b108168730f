//! Every planted bug is found: a sample here, all with `MESH_SOAK_PLANTED=all` (`make soak`), each within so many seeds.

use mesh_sim::plant::{Bug, BugOrigin, detectable_bugs};
use mesh_sim::planted;

const SEEDS: u64 = 24;
const SOAK_SEEDS: u64 = 1_000;
const MINUTES: u64 = 30;

/// Found by the first seeds, of as many rules as possible.
const SAMPLE: [Bug; 13] = [
    Bug::NoLeaseWait,
    Bug::CallBeforeJournal,
    Bug::KeyOfIntent,
    Bug::ForgetsDoubt,
    Bug::PromotingIsDone,
    Bug::BatchInTwo,
    Bug::NoOrder,
    Bug::LossAccepted,
    Bug::OneOwnerTwoKeys,
    Bug::RefusedUnaudited,
    Bug::AnsweredBeforeCommit,
    Bug::WrongServer,
    Bug::ClosedIsRebuilt,
];

/// What goes wrong in the life of a cluster. `AbortClosesTheGivenUp` needs dozens of seeds, and is left to `make soak`.
const LIFECYCLE_BUGS: [Bug; 12] = [
    Bug::BackupNamesTheWriter,
    Bug::GoneAreWaitedFor,
    Bug::AnyGenerationIsPromised,
    Bug::PlanFileKnowsTheLoss,
    Bug::DeniedStillSpeak,
    Bug::FirstByNameAreAsked,
    Bug::ViewersProbe,
    Bug::EndpointWithoutBounds,
    Bug::OneFenceIsEnough,
    Bug::QuickerFenceCounts,
    Bug::AnybodyIsTheAgent,
    Bug::LastPromiseIsKept,
];
/// The search ends with the first seed that finds a bug. Some need a dozen, and the number changes with the core.
const LIFECYCLE_SEEDS: u64 = 150;

#[test]
fn the_planted_lifecycle_bugs_are_found() {
    let is_missed = |bug: &Bug| planted::find(*bug, LIFECYCLE_SEEDS, MINUTES).is_none();
    let missed: Vec<Bug> = LIFECYCLE_BUGS.into_iter().filter(is_missed).collect();
    assert!(missed.is_empty(), "not found within {LIFECYCLE_SEEDS} seeds: {missed:?}");
}

#[test]
fn every_planted_bug_is_found() {
    let all = std::env::var_os("MESH_SOAK_PLANTED").is_some();
    let (bugs, seeds): (Vec<Bug>, u64) =
        if all { (detectable_bugs().collect(), SOAK_SEEDS) } else { (SAMPLE.to_vec(), SEEDS) };
    let missed: Vec<Bug> = bugs.into_iter().filter(|bug| planted::find(*bug, seeds, MINUTES).is_none()).collect();
    assert!(missed.is_empty(), "not found within {seeds} seeds: {missed:?}");
}

#[test]
fn each_invariant_has_a_planted_bug_and_many_were_written_after_the_checkers() {
    const RULES: [&str; 26] = [
        "OneWriter",
        "FenceOnReturn",
        "FencedGeneration",
        "IntentBeforeEffect",
        "OneEffectPerKey",
        "UnknownIsNotFailed",
        "DoneMeansReadBack",
        "NeverEmpty",
        "BlastCap",
        "RpoGate",
        "ObserverQuorum",
        "SelfDoubt",
        "NoFlap",
        "HumanWins",
        "TwoPerson",
        "AuditChain",
        "Linearizable",
        "DurableAck",
        "ReplicaAgreement",
        "FailStatic",
        "LeastPrivilege",
        "Converges",
        "FailoverDeadline",
        "ColdStart",
        "RepairsAny",
        "PreflightComplete",
    ];
    for rule in RULES {
        assert!(detectable_bugs().any(|bug| bug.rule() == rule), "no planted bug breaks {rule}");
    }
    let (all, after) =
        (detectable_bugs().count(), detectable_bugs().filter(|bug| bug.written() == BugOrigin::AfterCheckers).count());
    assert!(all >= 40 && after * 5 >= all * 2, "{after} of {all}");
}
