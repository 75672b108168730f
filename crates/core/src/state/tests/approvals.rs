//! An approval works once.

use super::{approval, approve, assert_accepted, assert_refused, enroll, run};
use crate::auth;
use crate::fixtures::{WEST, at, cluster, region, service, start};
use crate::model::ids::{Generation, KeyId};
use crate::state::run::Approval;
use crate::state::spent::SPENT_MAX;
use crate::state::{ClusterState, Command, RefusalCode};

const UNTIL: u64 = 500;

fn with_keys() -> ClusterState {
    let mut cluster = cluster();
    enroll(&mut cluster);
    cluster
}

fn two_approvals(subject: &str, until: u64) -> Vec<Approval> {
    vec![approval("k1", subject, until), approval("k2", subject, until)]
}

/// The key `k3` of [`enroll`].
fn enrolment(until: u64) -> Command {
    let (key, owner) = (KeyId::new("k3").expect("a name"), "ann".to_owned());
    let approvals = two_approvals(&auth::enroll_subject(&key, &owner, &"02".repeat(32)), until);
    Command::EnrollKey { key, owner, public_key: vec![2; 32], approvals, by: "admin".to_owned() }
}

fn revocation(until: u64) -> Command {
    let key = KeyId::new("k3").expect("a name");
    Command::RevokeKey { approvals: two_approvals(&auth::revoke_subject(&key), until), key, by: "admin".to_owned() }
}

fn membership(text: &str) -> Command {
    let approvals = two_approvals(&auth::membership_subject(text), UNTIL);
    Command::RecordMembership { text: text.to_owned(), approvals, by: "admin".to_owned() }
}

#[test]
fn a_key_is_enrolled_or_revoked_again_only_with_new_signatures() {
    let mut cluster = with_keys();
    assert_accepted(&mut cluster, at(1), &revocation(UNTIL));
    assert_eq!(
        assert_refused(&mut cluster, at(2), &enrolment(9_999)),
        RefusalCode::NeedsApproval,
        "these enrolled it at first"
    );
    assert_accepted(&mut cluster, at(3), &enrolment(UNTIL));
    assert_eq!(assert_refused(&mut cluster, at(4), &revocation(UNTIL)), RefusalCode::NeedsApproval);
    assert_accepted(&mut cluster, at(5), &revocation(UNTIL + 1));
}

#[test]
fn a_change_of_membership_can_be_requested_again_until_another_is_decided() {
    let mut cluster = with_keys();
    for text in ["add-learner 4 host:7001", "add-learner 4 host:7001", "remove 4"] {
        assert_accepted(&mut cluster, at(1), &membership(text));
    }
    assert_eq!(assert_refused(&mut cluster, at(2), &membership("add-learner 4 host:7001")), RefusalCode::NeedsApproval);
}

#[test]
fn an_erasure_consumes_its_approvals() {
    let (mut cluster, records) = (with_keys(), [7].into());
    let approvals = two_approvals(&auth::erase_subject(&records), UNTIL);
    let erase = Command::Erase { records, runs: [].into(), approvals, by: "admin".to_owned() };
    assert_accepted(&mut cluster, at(1), &erase);
    assert_eq!(assert_refused(&mut cluster, at(2), &erase), RefusalCode::NeedsApproval);
}

#[test]
fn a_writer_that_is_not_proven_the_only_one_needs_two_people_each_time() {
    let (mut cluster, id, writer) = (with_keys(), service("shop"), region(WEST));
    let approvals = two_approvals(&auth::writer_subject(&id, &writer), UNTIL);
    let accept = |approvals: &[Approval]| Command::AcceptWriter {
        service: id.clone(),
        writer: writer.clone(),
        approvals: approvals.to_vec(),
        by: "ann".to_owned(),
    };
    let newer = |generation| Command::RecordNewerGeneration {
        service: id.clone(),
        agent: crate::fixtures::agent("west-a"),
        generation: Generation(generation),
    };
    assert_eq!(
        assert_refused(&mut cluster, at(1), &accept(&approvals)),
        RefusalCode::Precondition,
        "and they stay unused"
    );
    assert_accepted(&mut cluster, at(1), &newer(1_001));
    assert_eq!(assert_refused(&mut cluster, at(2), &accept(&approvals[..1])), RefusalCode::NeedsApproval);
    assert_accepted(&mut cluster, at(2), &accept(&approvals));
    assert!(cluster.services[&id].is_writer_designated());
    assert_accepted(&mut cluster, at(3), &newer(2_002));
    assert_eq!(assert_refused(&mut cluster, at(4), &accept(&approvals)), RefusalCode::NeedsApproval);
}

#[test]
fn a_loss_approval_that_a_revocation_withdrew_stays_invalid_when_its_key_returns() {
    let mut cluster = with_keys();
    let started = start(&cluster, WEST);
    for command in [started, approve("k3"), revocation(UNTIL), enrolment(UNTIL)] {
        assert_accepted(&mut cluster, at(1), &command);
    }
    assert_eq!(assert_refused(&mut cluster, at(2), &approve("k3")), RefusalCode::NeedsApproval);
    assert!(run(&cluster).approvals.is_empty());
}

#[test]
fn used_approvals_are_bounded_and_forgotten_when_they_expire() {
    let mut cluster = with_keys();
    for id in 1..SPENT_MAX / 2 {
        assert_accepted(&mut cluster, at(1), &membership(&format!("remove {id}")));
    }
    assert_eq!(assert_refused(&mut cluster, at(2), &revocation(9_999)), RefusalCode::Precondition);
    assert_accepted(&mut cluster, at(UNTIL), &revocation(9_999));
    assert_eq!(cluster.spent.approvals.len(), 4, "those of the enrolment and of the revocation");
}
