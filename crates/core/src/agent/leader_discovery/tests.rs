use super::*;

fn locator() -> LeaderLocator<String> {
    LeaderLocator::new(vec!["a:1".to_owned(), "b:1".to_owned(), "c:1".to_owned()], region("near"))
}

fn region(name: &str) -> RegionId {
    RegionId::new(name).expect("a name")
}

fn direct(address: &str) -> ConnectTarget<String> {
    ConnectTarget { address: address.to_owned(), forward_to: None }
}

fn forwarded(address: &str, leader: &str) -> ConnectTarget<String> {
    ConnectTarget { address: address.to_owned(), forward_to: Some(leader.to_owned()) }
}

fn next(locator: &mut LeaderLocator<String>) -> ConnectTarget<String> {
    locator.target().expect("there are coordinators")
}

fn leader(address: &str) -> Option<String> {
    Some(address.to_owned())
}

#[test]
fn coordinators_are_tried_in_turn() {
    let mut locator = locator();
    for address in ["a:1", "b:1", "c:1", "a:1"] {
        let target = next(&mut locator);
        assert_eq!(target, direct(address));
        assert_eq!(locator.record_failure(&target), Reconnect::AfterBackoff);
    }
}

#[test]
fn a_hint_is_followed_at_once_even_to_an_unlisted_node() {
    let mut locator = locator();
    let target = next(&mut locator);
    assert_eq!(locator.redirect(&target, leader("d:1")), Reconnect::Immediately);
    assert_eq!(next(&mut locator), direct("d:1"));
}

#[test]
fn nodes_that_point_at_each_other_are_not_followed_for_ever() {
    let mut locator = locator();
    let mut steps = 0;
    loop {
        let target = next(&mut locator);
        let other = if target.address == "a:1" { "b:1" } else { "a:1" };
        if locator.redirect(&target, leader(other)) == Reconnect::AfterBackoff {
            break;
        }
        steps += 1;
        assert!(steps <= HINTS_MAX + 3, "no pause");
    }
}

#[test]
fn without_coordinators_there_is_no_target() {
    assert_eq!(LeaderLocator::<String>::new(Vec::new(), region("near")).target(), None);
}

#[test]
fn a_leader_that_times_out_is_reached_via_the_local_region_first() {
    let mut locator = locator();
    locator.record_region(&"c:1".to_owned(), region("near"));
    locator.record_region(&"b:1".to_owned(), region("far"));
    locator.record_connected(&direct("a:1"));
    assert_eq!(locator.record_timeout(&direct("a:1")), Reconnect::Immediately);
    assert_eq!(next(&mut locator), forwarded("c:1", "a:1"));
    assert_eq!(
        locator.redirect(&forwarded("c:1", "a:1"), leader("a:1")),
        Reconnect::Immediately,
        "it does not hear the leader either"
    );
    assert_eq!(next(&mut locator), forwarded("b:1", "a:1"));
}

#[test]
fn an_unreachable_hinted_leader_is_reached_via_another_coordinator() {
    let mut locator = locator();
    let target = next(&mut locator);
    locator.redirect(&target, leader("c:1"));
    let hinted = next(&mut locator);
    assert_eq!(locator.record_failure(&hinted), Reconnect::Immediately);
    assert_eq!(next(&mut locator), forwarded("a:1", "c:1"));
}

#[test]
fn a_leader_that_ended_the_session_is_contacted_directly_again() {
    let mut locator = locator();
    let first = next(&mut locator);
    locator.record_connected(&first);
    assert_eq!(locator.record_disconnect(&first), Reconnect::AfterBackoff);
    let other = next(&mut locator);
    assert_eq!(locator.redirect(&other, leader("a:1")), Reconnect::Immediately);
    assert_eq!(next(&mut locator), direct("a:1"));
}

#[test]
fn a_lost_forwarder_is_replaced_by_the_next() {
    let mut locator = locator();
    locator.record_timeout(&direct("a:1"));
    let first = next(&mut locator);
    locator.record_connected(&first);
    assert_eq!(locator.record_timeout(&first), Reconnect::Immediately);
    let second = next(&mut locator);
    assert_eq!((second.forward_to.as_deref(), second.address != first.address), (Some("a:1"), true));
    assert_eq!(locator.record_failure(&second), Reconnect::AfterBackoff, "each was asked once");
    assert_eq!(next(&mut locator).forward_to, None, "then the leader itself is tried again");
}

#[test]
fn a_new_leader_is_contacted_directly() {
    let mut locator = locator();
    locator.record_timeout(&direct("a:1"));
    let forwarder = next(&mut locator);
    locator.record_connected(&forwarder);
    assert_eq!(locator.redirect(&forwarder, leader("c:1")), Reconnect::Immediately);
    assert_eq!(next(&mut locator), direct("c:1"));
}

#[test]
fn forwarding_attempts_are_bounded() {
    let mut locator = locator();
    locator.record_timeout(&direct("a:1"));
    for steps in 0.. {
        assert!(steps < 10, "no pause");
        let target = next(&mut locator);
        if locator.redirect(&target, leader("a:1")) == Reconnect::AfterBackoff {
            break;
        }
    }
    assert_eq!(next(&mut locator).forward_to, None);
}

#[test]
fn backoff_grows_after_short_sessions_and_resets_after_a_long_one() {
    let mut backoff = DirectLinkBackoff::default();
    backoff.record_session(Duration::from_secs(10));
    assert_eq!(backoff.stable_for, STABLE_FOR_MIN * 2);
    for _ in 0..20 {
        backoff.record_session(Duration::ZERO);
    }
    assert_eq!(backoff.stable_for, STABLE_FOR_MAX);
    backoff.record_session(BACKOFF_RESET_AFTER);
    assert_eq!(backoff.stable_for, STABLE_FOR_MIN);
}
