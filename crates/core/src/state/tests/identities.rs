//! Certificates that are refused: of whom, and when.

use std::collections::BTreeMap;

use super::{accepted, refused};
use crate::apply::coordinators_due;
use crate::auth::denied::{Holder, refusal};
use crate::auth::{Identity, Role};
use crate::fixtures::{agent, at, fleet};
use crate::model::ids::Hash32;
use crate::state::{Command, Entity, Fleet, RefusalCode};

fn identity(role: Role, name: &str) -> Identity {
    format!("spiffe://demo/region/us-east-1/{role}/{name}").parse().expect("an identity")
}

fn is_refused(fleet: &Fleet, role: Role, name: &str) -> bool {
    refusal(&fleet.denied, &identity(role, name)).is_some()
}

/// Lets the leader commit what is due about the coordinators, with the names in their certificates.
fn settle(fleet: &mut Fleet, members: &[(u64, Option<&str>)]) {
    let members: BTreeMap<_, _> = members.iter().map(|(id, name)| (*id, name.map(str::to_owned))).collect();
    for _ in 0..3 {
        for command in coordinators_due(fleet, &members, "ada") {
            accepted(fleet, at(9), &command);
        }
    }
    assert!(coordinators_due(fleet, &members, "ada").is_empty(), "it comes to an end");
}

#[test]
fn a_coordinator_loses_its_certificate_with_its_vote() {
    let mut fleet = fleet();
    settle(&mut fleet, &[(1, Some("c1")), (2, Some("c2")), (3, Some("c3"))]);
    assert!(fleet.denied.is_empty());
    // Nothing is heard of a dead member; its certificate is known from before.
    settle(&mut fleet, &[(1, Some("c1")), (2, None), (3, Some("c3"))]);
    settle(&mut fleet, &[(1, Some("c1")), (3, Some("c3"))]);
    assert!(is_refused(&fleet, Role::Coordinator, "c2"));
    assert!(!is_refused(&fleet, Role::Coordinator, "c1") && !is_refused(&fleet, Role::Agent, "c2"));
}

#[test]
fn a_certificate_that_serves_another_member_stays_good() {
    let mut fleet = fleet();
    settle(&mut fleet, &[(1, Some("c1")), (2, Some("c2"))]);
    // The host of 2 lost its disk, and came in as 4 with the certificate that it had. It is not known yet.
    let members = BTreeMap::from([(1, Some("c1".to_owned())), (4, None)]);
    assert!(coordinators_due(&fleet, &members, "ada").is_empty(), "nobody is retired while a member is unknown");
    settle(&mut fleet, &[(1, Some("c1")), (4, Some("c2"))]);
    assert!(!is_refused(&fleet, Role::Coordinator, "c2"));
    settle(&mut fleet, &[(1, Some("c1"))]);
    assert!(is_refused(&fleet, Role::Coordinator, "c2"));
}

#[test]
fn after_a_restore_the_old_coordinators_certificates_are_good_for_the_new_ones() {
    let mut fleet = fleet();
    settle(&mut fleet, &[(1, Some("c1")), (2, Some("c2"))]);
    let (backup, made_at, lost_at, by) = (Hash32([1; 32]), at(1), at(2), "ada".to_owned());
    accepted(&mut fleet, at(10), &Command::Restored { backup, made_at, lost_at, by });
    settle(&mut fleet, &[(4, Some("c1"))]);
    settle(&mut fleet, &[(4, Some("c1")), (5, Some("c2"))]);
    assert!(fleet.denied.is_empty());
}

#[test]
fn a_retired_agents_certificate_is_refused() {
    let mut fleet = fleet();
    let retired = agent("east-a");
    let applied = fleet.apply(at(1), &Command::RetireAgent { agent: retired, by: "ada".to_owned() });
    assert!(applied.touched.contains(&Entity::Denied(Holder::of_role(Role::Agent, "east-a"))));
    assert!(is_refused(&fleet, Role::Agent, "east-a") && !is_refused(&fleet, Role::Admin, "east-a"));
}

#[test]
fn who_is_denied_is_refused_and_a_coordinator_is_removed_instead() {
    let mut fleet = fleet();
    settle(&mut fleet, &[(1, Some("c1"))]);
    let deny = |holder: &str, reason: &str| Command::DenyIdentity {
        holder: holder.parse().expect("a holder"),
        reason: reason.to_owned(),
        by: "ada".to_owned(),
    };
    accepted(&mut fleet, at(1), &deny("ann", "her laptop was stolen"));
    accepted(&mut fleet, at(2), &deny("ann", "again"));
    let said = refusal(&fleet.denied, &identity(Role::Admin, "ann")).expect("refused");
    assert!(said.contains("her laptop was stolen") && said.contains("another name"), "{said}");
    assert_eq!(refused(&mut fleet, at(3), &deny("c1", "stolen")), RefusalCode::Precondition);
    assert_eq!(refused(&mut fleet, at(3), &deny("bob", " ")), RefusalCode::Invalid);
    accepted(&mut fleet, at(4), &deny("agent/c1", "an agent of the same name"));
}
