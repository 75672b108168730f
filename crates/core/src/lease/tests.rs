//! The rules of the lease that need no history; histories are explored by `tests/models`.

use super::*;
use crate::controller::leases::LeaseTable;
use crate::controller::leases::fence_proof::{FenceStepStatus, ProofInput, ProofStatus, prove_fenced};
use crate::model::ids::{RegionId, ServiceId};

const SECOND: Duration = Duration::from_secs(1);

fn at(seconds: u64) -> ClockReading {
    let now = Duration::from_secs(1_000 + seconds);
    ClockReading { boottime: now, monotonic: now, realtime: now }
}

fn agent(name: &str) -> AgentId {
    AgentId::new(name).expect("a name")
}

fn members(names: &[&str]) -> BTreeSet<AgentId> {
    names.iter().map(|name| agent(name)).collect()
}

fn granted(generation: u64) -> LeaseUpdate {
    let generation = Generation(generation);
    let peers = LeasePeers { version: 1, members: members(&["x1", "w1"]) };
    LeaseUpdate { min_generation: generation, lease: Some(Lease { generation, length: 15 * SECOND, peers }) }
}

fn leased(generation: u64, sent: u64) -> LeaseHolder {
    let mut holder = LeaseHolder::default();
    holder.handle_update(&granted(generation), at(sent), at(sent));
    holder
}

/// An agent that gives promises, and that a leader has informed of this generation.
fn peer_at(generation: u64) -> LeaseHolder {
    let mut holder = LeaseHolder::default();
    holder.revoke(Generation(generation));
    holder
}

fn request(generation: u64) -> PromiseRequest {
    PromiseRequest { generation: Generation(generation), length: 15 * SECOND, round: 1 }
}

#[test]
fn an_agent_starts_fenced() {
    let record = leased(3, 0).record().clone();
    assert_eq!(LeaseHolder::restarted(record, at(1)).active_lease(at(1)), None, "a lease does not survive a restart");
}

#[test]
fn a_lease_counts_from_the_sending_of_the_nonce() {
    let mut holder = LeaseHolder::default();
    holder.handle_update(&granted(3), at(0), at(10));
    assert_eq!(holder.active_lease(at(14)).map(|active| active.remaining), Some(SECOND));
    assert_eq!(holder.active_lease(at(15)), None);
}

#[test]
fn an_answer_that_comes_late_does_not_shorten_a_lease() {
    let mut holder = leased(3, 5);
    holder.handle_update(&granted(3), at(2), at(6));
    assert_eq!(holder.active_lease(at(6)).map(|active| active.remaining), Some(14 * SECOND));
}

#[test]
fn a_suspended_machine_and_a_clock_set_forward_end_a_lease() {
    let holder = leased(3, 0);
    let suspended = ClockReading { boottime: at(15).boottime, ..at(1) };
    let set_forward = ClockReading { realtime: at(15).realtime, ..at(1) };
    assert_eq!(holder.active_lease(suspended), None);
    assert_eq!(holder.active_lease(set_forward), None);
    let set_back = ClockReading { realtime: Duration::ZERO, ..at(14) };
    assert!(holder.active_lease(set_back).is_some(), "the other clocks count");
}

#[test]
fn a_revocation_durably_ends_every_older_lease() {
    let mut holder = leased(3, 0);
    assert!(holder.revoke(Generation(4)), "the record changed");
    assert_eq!(holder.active_lease(at(1)), None);
    holder.handle_update(&granted(3), at(1), at(1));
    assert_eq!(holder.active_lease(at(1)), None, "an answer from before is not taken");
    assert_eq!(holder.ack(at(1)).min_generation, Generation(4));
}

#[test]
fn an_extension_needs_all_promises_and_counts_from_the_request() {
    let mut holder = leased(3, 0);
    let (requested, peers) = holder.request_extension(at(10)).expect("it has a lease to prolong");
    assert_eq!(peers, members(&["w1", "x1"]));
    assert!(!holder.record_promise(&agent("x1"), requested.round, at(12)));
    assert_eq!(holder.active_lease(at(15)), None, "one of two is none");
    assert!(holder.record_promise(&agent("w1"), requested.round, at(15)));
    assert_eq!(
        holder.active_lease(at(20)).map(|active| (active.kind, active.remaining)),
        Some((LeaseSource::Extension, 5 * SECOND))
    );
}

#[test]
fn only_a_former_lease_holder_with_peers_may_request_an_extension() {
    let mut holder = LeaseHolder::default();
    assert!(!holder.can_request_extension() && holder.request_extension(at(0)).is_none(), "it never had a lease");
    holder.handle_update(&granted(3), at(0), at(0));
    assert!(holder.can_request_extension() && holder.request_extension(at(20)).is_some(), "also when it has run out");
    holder.revoke(Generation(4));
    assert!(!holder.can_request_extension() && holder.request_extension(at(21)).is_none(), "something newer is wanted");
}

#[test]
fn promises_of_an_earlier_round_do_not_count() {
    let mut holder = leased(3, 0);
    let (first, _) = holder.request_extension(at(10)).expect("asked");
    holder.record_promise(&agent("x1"), first.round, at(11));
    let (second, _) = holder.request_extension(at(12)).expect("asked again");
    assert!(!holder.record_promise(&agent("w1"), first.round, at(12)));
    assert!(!holder.record_promise(&agent("w1"), second.round, at(12)), "x1 has not answered this round");
}

#[test]
fn no_peer_promises_below_its_min_generation() {
    let mut peer = LeaseHolder::default();
    peer.revoke(Generation(4));
    assert_eq!(peer.promise(&request(3), at(0)), Err(PromiseRefusal::Newer(Generation(4))));
}

#[test]
fn nobody_promises_what_no_leader_reported() {
    for generation in [5, u64::MAX] {
        let mut peer = peer_at(4);
        let before = peer.clone();
        assert_eq!(peer.promise(&request(generation), at(0)), Err(PromiseRefusal::Unreported(Generation(generation))));
        assert_eq!(peer, before, "a request changes nothing");
    }
}

#[test]
fn a_peer_accepts_no_newer_generation_until_its_promise_expires() {
    let mut peer = peer_at(3);
    peer.promise(&request(3), at(0)).expect("it knows of nothing newer");
    peer.revoke(Generation(4));
    assert_eq!(peer.promise(&request(4), at(15)), Err(PromiseRefusal::Promised(Generation(3))));
    peer.handle_update(&granted(4), at(15), at(15));
    assert_eq!(peer.active_lease(at(15)), None, "15 s and the drift have not passed");
    peer.handle_update(&granted(4), at(16), at(16));
    assert!(peer.active_lease(at(16)).is_some());
}

#[test]
fn a_promise_runs_in_full_again_after_a_restart() {
    let mut peer = peer_at(3);
    peer.promise(&request(3), at(0)).expect("given");
    let mut peer = LeaseHolder::restarted(peer.record().clone(), at(14));
    peer.revoke(Generation(4));
    assert_eq!(peer.ack(at(14)).promise_remaining, plus_drift(15 * SECOND));
}

#[test]
fn an_acknowledgement_states_the_promise_time_left() {
    let mut peer = peer_at(3);
    peer.promise(&request(3), at(0)).expect("given");
    assert_eq!(peer.ack(at(1)).promise_remaining, Duration::ZERO, "nothing newer is wanted yet");
    peer.revoke(Generation(4));
    assert_eq!(peer.ack(at(5)).promise_remaining, plus_drift(15 * SECOND) - 5 * SECOND);
}

#[test]
fn a_call_that_enables_writes_needs_a_lease_that_outlasts_it() {
    let mut holder = leased(3, 0);
    assert_eq!(holder.begin_call(Generation(3), 10 * SECOND, at(5)), Err(LeaseError::TooShort));
    assert_eq!(holder.begin_call(Generation(4), SECOND, at(5)), Err(LeaseError::TooShort), "the right is at 3");
    assert_eq!(holder.begin_call(Generation(2), SECOND, at(5)), Err(LeaseError::Newer(Generation(3))));
    assert_eq!(holder.begin_call(Generation(3), 9 * SECOND, at(5)), Ok(()));
    assert_eq!(holder.ack(at(20)).writes, Some(Generation(3)), "the call is out when the lease has ended");
}

// ---- the leader ----

struct Fixture {
    service: ServiceId,
    region: RegionId,
}

impl Fixture {
    fn new() -> Self {
        Self { service: ServiceId::new("shop").expect("a name"), region: RegionId::new("y").expect("a name") }
    }

    fn input(&self, fence: FenceStepStatus, dead_man: Option<Duration>) -> ProofInput<'_> {
        ProofInput {
            service: &self.service,
            region: &self.region,
            next_generation: Generation(4),
            holders: members(&["y1", "y2"]),
            peer_lists: vec![members(&["x1"]), members(&["w1"])],
            terms: LeaseTerms { length: 10 * SECOND, margin: SECOND },
            dead_man,
            fence,
            needs_agent: false,
            may_have_lease: true,
        }
    }

    fn acked(&self, lease_table: &mut LeaseTable, name: &str, remaining: Duration, writes: Option<u64>, now: u64) {
        let ack = LeaseAck {
            min_generation: Generation(4),
            promise_remaining: remaining,
            promise_expired_for: Duration::ZERO,
            writes: writes.map(Generation),
            peers_version: 1,
        };
        lease_table.record_ack(&self.service, &agent(name), ack, Duration::from_secs(now));
    }
}

fn is_fenced(input: &ProofInput<'_>, lease_table: &LeaseTable, now: u64) -> bool {
    matches!(prove_fenced(input, lease_table, Duration::from_secs(now)), ProofStatus::Proven(_))
}

#[test]
fn a_region_is_fenced_once_all_leases_are_released_and_its_fence_is_confirmed() {
    let (fixture, mut lease_table) = (Fixture::new(), LeaseTable::elected(Duration::ZERO));
    fixture.acked(&mut lease_table, "y1", Duration::ZERO, None, 1);
    assert!(!is_fenced(&fixture.input(FenceStepStatus::Fenced, None), &lease_table, 1000), "y2 has not acknowledged");
    fixture.acked(&mut lease_table, "y2", Duration::ZERO, Some(3), 1);
    assert!(!is_fenced(&fixture.input(FenceStepStatus::Fenced, None), &lease_table, 1), "y2 has a call out");
    fixture.acked(&mut lease_table, "y2", Duration::ZERO, None, 2);
    assert!(is_fenced(&fixture.input(FenceStepStatus::Fenced, None), &lease_table, 2));
    assert!(
        !is_fenced(&fixture.input(FenceStepStatus::Unfenced, None), &lease_table, 2),
        "an open fence is not closed by words"
    );
}

#[test]
fn a_dead_man_fence_is_awaited_even_after_the_fence_steps() {
    let (fixture, mut lease_table) = (Fixture::new(), LeaseTable::elected(Duration::ZERO));
    for name in ["y1", "y2"] {
        fixture.acked(&mut lease_table, name, Duration::ZERO, None, 1);
    }
    let input = fixture.input(FenceStepStatus::Fenced, Some(5 * SECOND));
    assert!(!is_fenced(&input, &lease_table, 6), "a proxy may let sessions go on for 5 s and 1 %");
    assert!(is_fenced(&input, &lease_table, 7));
}

#[test]
fn an_agent_that_never_acknowledges_cannot_write_once_lease_and_promises_expire() {
    let (fixture, mut lease_table) = (Fixture::new(), LeaseTable::elected(Duration::ZERO));
    for name in ["y1", "x1", "w1"] {
        fixture.acked(&mut lease_table, name, Duration::ZERO, None, 1);
    }
    let input = fixture.input(FenceStepStatus::Fenced, None);
    // 10 s stretched by 1 %, and the margin of 1 s.
    assert!(!is_fenced(&input, &lease_table, 11));
    assert!(is_fenced(&input, &lease_table, 12));
    assert!(!is_fenced(&fixture.input(FenceStepStatus::Unfenced, None), &lease_table, 1000));
}

#[test]
fn lease_expiry_does_not_prove_a_fence_that_needs_an_agent() {
    let (fixture, mut lease_table) = (Fixture::new(), LeaseTable::elected(Duration::ZERO));
    for name in ["x1", "w1"] {
        fixture.acked(&mut lease_table, name, Duration::ZERO, None, 1);
    }
    let input = fixture.input(FenceStepStatus::Unfenced, Some(5 * SECOND));
    assert!(is_fenced(&input, &lease_table, 100));
    assert!(!is_fenced(&ProofInput { needs_agent: true, ..input }, &lease_table, 1000));
}

#[test]
fn a_dead_region_is_fenced_after_lease_promises_and_reaction() {
    let (fixture, mut lease_table) = (Fixture::new(), LeaseTable::elected(Duration::ZERO));
    let input = fixture.input(FenceStepStatus::Unfenced, Some(5 * SECOND));
    fixture.acked(&mut lease_table, "x1", Duration::ZERO, None, 1);
    assert!(!is_fenced(&input, &lease_table, 100), "nobody of the second list has acknowledged");
    fixture.acked(&mut lease_table, "w1", 20 * SECOND, None, 1);
    // 1 s, 20 s stretched by 1 %, the margin of 1 s, then the reaction of 5 s stretched: 27.25 s.
    assert!(!is_fenced(&input, &lease_table, 27));
    assert!(is_fenced(&input, &lease_table, 28));
    assert!(
        !is_fenced(&fixture.input(FenceStepStatus::Unfenced, None), &lease_table, 1000),
        "without a dead-man fence time proves nothing"
    );
}

#[test]
fn a_promise_that_ran_out_long_ago_is_not_waited_for_again() {
    let fixture = Fixture::new();
    let input = fixture.input(FenceStepStatus::Unfenced, Some(5 * SECOND));
    let fenced_at = |promise_expired_for: Duration| {
        let mut lease_table = LeaseTable::elected(Duration::ZERO);
        for name in ["x1", "w1"] {
            let (promise_remaining, writes) = (Duration::ZERO, None);
            let ack = LeaseAck {
                min_generation: Generation(4),
                promise_remaining,
                promise_expired_for,
                writes,
                peers_version: 1,
            };
            lease_table.record_ack(&fixture.service, &agent(name), ack, Duration::from_secs(14));
        }
        (0..100).find(|now| is_fenced(&input, &lease_table, *now))
    };
    // 10 s stretched, the margin of 1 s and the reaction of 5 s stretched: 16.15 s after the election.
    assert_eq!(fenced_at(Duration::MAX), Some(17), "it never gave one");
    assert_eq!(fenced_at(60 * SECOND), Some(17));
    // From the acknowledgement on, less 2 s that may be 1.98 s: 12.02 s, then the margin and the reaction.
    assert_eq!(fenced_at(2 * SECOND), Some(19));
    assert_eq!(fenced_at(Duration::ZERO), Some(21), "it may have run out just then");
}

#[test]
fn an_acknowledgement_states_how_long_nothing_was_promised() {
    let mut peer = LeaseHolder::default();
    peer.revoke(Generation(2));
    assert_eq!(peer.ack(at(3)).promise_expired_for, Duration::MAX);
    peer.revoke(Generation(3));
    peer.promise(&request(3), at(4)).expect("it knows of nothing newer");
    assert_eq!(peer.ack(at(19)).promise_expired_for, Duration::ZERO, "15 s and the drift");
    assert_eq!(peer.ack(at(30)).promise_expired_for, 26 * SECOND - plus_drift(15 * SECOND));
    let peer = LeaseHolder::restarted(peer.record().clone(), at(40));
    assert_eq!(peer.ack(at(50)).promise_expired_for, Duration::ZERO, "it runs in full again");
}

#[test]
fn a_lease_that_was_never_issued_is_not_awaited() {
    let (fixture, lease_table) = (Fixture::new(), LeaseTable::elected(Duration::from_secs(100)));
    for (fence, dead_man) in [(FenceStepStatus::NoSteps, Some(5 * SECOND)), (FenceStepStatus::Fenced, None)] {
        let input = fixture.input(fence, dead_man);
        assert!(!is_fenced(&input, &lease_table, 1000), "nobody has acknowledged anything");
        assert!(is_fenced(&ProofInput { may_have_lease: false, ..input }, &lease_table, 100));
    }
    let unfenced = ProofInput { may_have_lease: false, ..fixture.input(FenceStepStatus::Unfenced, None) };
    assert!(!is_fenced(&unfenced, &lease_table, 1000), "a step that opened the region has to be undone");
}

#[test]
fn the_next_lease_after_a_newer_generation_brings_its_own_list_whatever_its_number() {
    let mut holder = leased(3, 0);
    holder.revoke(Generation(2_000));
    assert_eq!(holder.ack(at(1)).peers_version, 0);
    let LeaseUpdate { min_generation, lease } = granted(2_001);
    let lease = lease.map(|lease| Lease { peers: LeasePeers { version: 1, members: members(&["z1"]) }, ..lease });
    holder.handle_update(&LeaseUpdate { min_generation, lease }, at(2), at(2));
    assert_eq!(
        holder.request_extension(at(3)).map(|(_, requested)| requested),
        Some(members(&["z1"])),
        "the mesh was restored"
    );
}

#[test]
fn merged_peer_lists_need_a_refusal_from_a_common_member() {
    let first = MergedLeasePeers::merge(None, members(&["x1", "w1"]), 2);
    assert_eq!((first.version, &first.common), (2, &members(&["w1", "x1"])));
    let second = MergedLeasePeers::merge(Some(first), members(&["x1", "w2"]), 4);
    assert_eq!(second.common, members(&["x1"]));
    assert_eq!(second.members, members(&["w1", "w2", "x1"]));
    let many = |from: usize| (from..from + 200).map(|nth| agent(&format!("m{nth}"))).collect::<BTreeSet<_>>();
    let overflowed = MergedLeasePeers::merge(Some(MergedLeasePeers::merge(None, many(0), 6)), many(200), 8);
    assert!(overflowed.peers_unknown && overflowed.members.is_empty(), "what is kept has a bound");
    assert!(MergedLeasePeers::merge(Some(overflowed), members(&["x1"]), 10).peers_unknown, "and stays true");
}

#[test]
fn a_new_leader_waits_for_leases_that_it_does_not_know_of() {
    let (fixture, mut lease_table) = (Fixture::new(), LeaseTable::elected(Duration::from_secs(100)));
    let input = fixture.input(FenceStepStatus::Unfenced, Some(Duration::ZERO));
    fixture.acked(&mut lease_table, "x1", Duration::ZERO, None, 101);
    fixture.acked(&mut lease_table, "w1", Duration::ZERO, None, 101);
    assert!(!is_fenced(&input, &lease_table, 111), "10 s, 1 % and the margin after the election");
    assert!(is_fenced(&input, &lease_table, 112));
}

#[test]
fn after_an_election_new_writers_wait_until_all_agents_have_reported() {
    let cluster = crate::fixtures::cluster();
    let (id, within) = (crate::fixtures::service("shop"), 6 * SECOND);
    let may_write = |lease_table: &LeaseTable, name: &str, now: u32| {
        lease_table.may_start_writing(&id, &agent(name), &cluster.agents, within, now * SECOND)
    };
    let ack = |writes: Option<u64>| LeaseAck {
        min_generation: Generation(1),
        promise_remaining: Duration::ZERO,
        promise_expired_for: Duration::MAX,
        writes: writes.map(Generation),
        peers_version: 1,
    };
    let mut lease_table = LeaseTable::elected(100 * SECOND);
    assert!(!may_write(&lease_table, "east-a", 101), "another may know that two people have moved the service");
    assert!(may_write(&lease_table, "east-a", 106), "it would have reported by now");
    lease_table.take_over(cluster.services.iter());
    assert!(may_write(&lease_table, "west-a", 101), "its region was granted nothing before the election");
    lease_table.record_ack(&id, &agent("east-b"), ack(Some(1)), 101 * SECOND);
    assert!(may_write(&lease_table, "east-b", 101), "what it has is renewed");
    assert!(!may_write(&lease_table, "east-a", 101));
    for name in ["east-a", "west-a", "west-b"] {
        lease_table.record_ack(&id, &agent(name), ack(None), 102 * SECOND);
    }
    assert!(may_write(&lease_table, "east-a", 102));
}
