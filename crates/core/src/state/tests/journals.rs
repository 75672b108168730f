//! An agent's name is bound to one journal.

use super::{assert_accepted, assert_refused};
use crate::fixtures::{agent, at, cluster, region, service, start};
use crate::lease::LeasePeers;
use crate::manifest::Fence;
use crate::model::ids::JournalId;
use crate::state::{ClusterState, Command, RefusalCode};

const FIRST: JournalId = JournalId([1; 16]);
const SECOND: JournalId = JournalId([2; 16]);

fn bind(name: &str, journal: JournalId) -> Command {
    Command::BindJournal { agent: agent(name), journal }
}

fn forget(name: &str) -> Command {
    Command::ForgetJournal { agent: agent(name), by: "ada".to_owned() }
}

/// `east-a` has its first journal.
fn bound() -> ClusterState {
    let mut cluster = cluster();
    assert_accepted(&mut cluster, at(1), &bind("east-a", FIRST));
    cluster
}

#[test]
fn another_journal_under_the_same_name_is_refused_and_the_same_one_is_not() {
    let mut cluster = bound();
    assert_accepted(&mut cluster, at(2), &bind("east-a", FIRST));
    assert_eq!(assert_refused(&mut cluster, at(3), &bind("east-a", SECOND)), RefusalCode::Precondition);
    assert!(cluster.check_journal(&agent("east-a"), None).is_err(), "one that tells none could be anybody");
    assert_eq!(cluster.check_journal(&agent("east-b"), Some(SECOND)), Ok(false), "this name stands for none yet");
    let message = cluster.check_journal(&agent("east-a"), Some(SECOND)).expect_err("refused").message;
    assert!(
        message.contains("meshctl admin cluster replace-agent east-a") && message.contains("name of its own"),
        "{message}"
    );
}

#[test]
fn where_no_promises_are_made_a_new_journal_takes_the_place_of_a_lost_one() {
    let mut cluster = bound();
    assert_accepted(&mut cluster, at(2), &forget("east-a"));
    assert_accepted(&mut cluster, at(3), &bind("east-a", SECOND));
    assert_eq!(assert_refused(&mut cluster, at(4), &bind("east-a", FIRST)), RefusalCode::Precondition);
    assert_eq!(assert_refused(&mut cluster, at(4), &forget("nobody")), RefusalCode::NotFound);
}

#[test]
fn an_agent_that_may_have_promised_something_is_replaced_under_another_name_only() {
    let mut cluster = bound();
    let service = cluster.services.get_mut(&service("shop")).expect("a service");
    service.manifest.fence.fences = vec![Fence::Watchdog { reaction: std::time::Duration::from_secs(1) }];
    service.lease_peers = vec![LeasePeers { version: 1, members: [agent("east-a")].into() }];
    assert_eq!(assert_refused(&mut cluster, at(2), &forget("east-a")), RefusalCode::Precondition);
    assert_accepted(&mut cluster, at(3), &forget("east-b"));
}

#[test]
fn an_agent_with_an_open_step_is_not_replaced() {
    let mut cluster = bound();
    let start_command = start(&cluster, crate::fixtures::WEST);
    assert_accepted(&mut cluster, at(2), &start_command);
    let run = cluster.services[&service("shop")].current_run.clone().expect("a run");
    let first = cluster.runs[&run]
        .plan
        .steps
        .iter()
        .find(|step| step.after.is_empty() && step.region == region(crate::fixtures::WEST));
    let step = first.expect("a step in the west").id.clone();
    let direction = crate::plan::Direction::Forward;
    assert_accepted(
        &mut cluster,
        at(3),
        &Command::OpenIntent { run: run.clone(), step, direction, agent: agent("west-a") },
    );
    assert_eq!(assert_refused(&mut cluster, at(4), &forget("west-a")), RefusalCode::Conflict);
    // Another run preempts it: the intent is never finished, and the agent may be gone permanently.
    cluster.runs.get_mut(&run).expect("the run").state =
        crate::state::run::RunState::Refused { reason: "overridden".to_owned() };
    assert_accepted(&mut cluster, at(5), &forget("west-a"));
}

#[test]
fn a_data_directory_of_another_mesh_is_refused_and_one_that_joined_after_a_backup_is_not() {
    let mut cluster = bound();
    let own = cluster.instance();
    assert_accepted(
        &mut cluster,
        at(9),
        &Command::RegisterAgent { agent: agent("late"), region: region("eu-central-1") },
    );
    assert_accepted(&mut cluster, at(9), &Command::RetireAgent { agent: agent("west-b"), by: "ada".to_owned() });
    assert_eq!(cluster.instance(), own);
    for name in ["unknown", "east-b"] {
        let check = |used_in| cluster.check_origin(&agent(name), Some(SECOND), used_in);
        assert_eq!((check(None), check(own)), (Ok(()), Ok(())));
        assert!(check(Some(at(77))).is_err_and(|refusal| refusal.message.contains("empty `data_dir`")));
    }
}
