//! Certificates that are refused: of whom, and when.

use std::collections::BTreeMap;

use super::{assert_accepted, assert_refused};
use crate::apply::coordinators_due;
use crate::auth::denied::{Principal, refusal};
use crate::auth::{AccessRole, Identity};
use crate::fixtures::{agent, at, cluster};
use crate::model::ids::Hash32;
use crate::state::{ClusterState, Command, Entity, RefusalCode};

fn identity(role: AccessRole, name: &str) -> Identity {
    format!("spiffe://demo/region/us-east-1/{role}/{name}").parse().expect("an identity")
}

fn is_refused(cluster: &ClusterState, role: AccessRole, name: &str) -> bool {
    refusal(&cluster.denied, &identity(role, name)).is_some()
}

/// Lets the leader commit what is due about the coordinators, with the names in their certificates.
fn settle(cluster: &mut ClusterState, members: &[(u64, Option<&str>)]) {
    let members: BTreeMap<_, _> = members.iter().map(|(id, name)| (*id, name.map(str::to_owned))).collect();
    for _ in 0..3 {
        for command in coordinators_due(cluster, &members, "ada") {
            assert_accepted(cluster, at(9), &command);
        }
    }
    assert!(coordinators_due(cluster, &members, "ada").is_empty(), "it comes to an end");
}

#[test]
fn a_coordinator_loses_its_certificate_with_its_vote() {
    let mut cluster = cluster();
    settle(&mut cluster, &[(1, Some("c1")), (2, Some("c2")), (3, Some("c3"))]);
    assert!(cluster.denied.is_empty());
    // A dead member reports nothing; its certificate is known from before.
    settle(&mut cluster, &[(1, Some("c1")), (2, None), (3, Some("c3"))]);
    settle(&mut cluster, &[(1, Some("c1")), (3, Some("c3"))]);
    assert!(is_refused(&cluster, AccessRole::Coordinator, "c2"));
    assert!(!is_refused(&cluster, AccessRole::Coordinator, "c1") && !is_refused(&cluster, AccessRole::Agent, "c2"));
}

#[test]
fn a_certificate_that_serves_another_member_stays_valid() {
    let mut cluster = cluster();
    settle(&mut cluster, &[(1, Some("c1")), (2, Some("c2"))]);
    // The host of 2 lost its disk, and came in as 4 with the certificate that it had. It is not known yet.
    let members = BTreeMap::from([(1, Some("c1".to_owned())), (4, None)]);
    assert!(coordinators_due(&cluster, &members, "ada").is_empty(), "nobody is retired while a member is unknown");
    settle(&mut cluster, &[(1, Some("c1")), (4, Some("c2"))]);
    assert!(!is_refused(&cluster, AccessRole::Coordinator, "c2"));
    settle(&mut cluster, &[(1, Some("c1"))]);
    assert!(is_refused(&cluster, AccessRole::Coordinator, "c2"));
}

#[test]
fn after_a_restore_the_old_coordinators_certificates_are_valid_for_the_new_ones() {
    let mut cluster = cluster();
    settle(&mut cluster, &[(1, Some("c1")), (2, Some("c2"))]);
    let (backup, made_at, lost_at, by) = (Hash32([1; 32]), at(1), at(2), "ada".to_owned());
    assert_accepted(&mut cluster, at(10), &Command::Restored { backup, made_at, lost_at, by });
    settle(&mut cluster, &[(4, Some("c1"))]);
    settle(&mut cluster, &[(4, Some("c1")), (5, Some("c2"))]);
    assert!(cluster.denied.is_empty());
}

#[test]
fn a_retired_agents_certificate_is_refused() {
    let mut cluster = cluster();
    let retired = agent("east-a");
    let applied = cluster.apply(at(1), &Command::RetireAgent { agent: retired, by: "ada".to_owned() });
    assert!(applied.touched.contains(&Entity::Denied(Principal::with_role(AccessRole::Agent, "east-a"))));
    assert!(is_refused(&cluster, AccessRole::Agent, "east-a") && !is_refused(&cluster, AccessRole::Admin, "east-a"));
}

#[test]
fn a_denied_principal_is_refused_and_a_coordinator_is_removed_instead() {
    let mut cluster = cluster();
    settle(&mut cluster, &[(1, Some("c1"))]);
    let deny = |principal: &str, reason: &str| Command::DenyIdentity {
        principal: principal.parse().expect("a holder"),
        reason: reason.to_owned(),
        by: "ada".to_owned(),
    };
    assert_accepted(&mut cluster, at(1), &deny("ann", "her laptop was stolen"));
    assert_accepted(&mut cluster, at(2), &deny("ann", "again"));
    let message = refusal(&cluster.denied, &identity(AccessRole::Admin, "ann")).expect("refused");
    assert!(message.contains("her laptop was stolen") && message.contains("another name"), "{message}");
    assert_eq!(assert_refused(&mut cluster, at(3), &deny("c1", "stolen")), RefusalCode::Precondition);
    assert_eq!(assert_refused(&mut cluster, at(3), &deny("bob", " ")), RefusalCode::Invalid);
    assert_accepted(&mut cluster, at(4), &deny("agent/c1", "an agent of the same name"));
}
