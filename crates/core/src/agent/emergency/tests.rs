use super::*;
use crate::controller::engine::{self, AgentPresence, View};
use crate::fixtures::{EAST, HASH, WEST, agent, at, maip, region};
use crate::manifest::{Fence, Fencing};
use crate::plan::Direction;
use crate::state::run::{Outcome, OutcomeResult};

const NOW: u64 = 1_000_000;
/// As an agent and a person have it when they look at each other: nobody waits for longer than this in a test.
const ROUNDS_MAX: u64 = 3_000;

fn known() -> Known {
    Known { manifest: maip(), version: 3, active: region(EAST), generation: Generation(5), moving_to: None }
}

fn order(known: &Known) -> Order {
    let plan = plan(known, &region(WEST), at(NOW)).expect("a plan");
    Order { plan, plan_hash: HASH, made_at: at(NOW), given_up: BTreeSet::new() }
}

fn keys() -> BTreeMap<KeyId, EnrolledKey> {
    let key = |owner: &str| EnrolledKey {
        owner: owner.to_owned(),
        public_key: vec![1; 32],
        enrolled_by: "admin".to_owned(),
        enrolled_at: at(0),
    };
    [("k1", "ann"), ("k2", "bob"), ("k3", "ann")]
        .into_iter()
        .map(|(name, owner)| (KeyId::new(name).expect("a name"), key(owner)))
        .collect()
}

fn signed(order: &Order, with: &[&str]) -> Vec<Approval> {
    let approval = |key: &&str| Approval {
        key: KeyId::new(*key).expect("a name"),
        subject: order.subject().expect("a subject"),
        expires_at: at(NOW + 3_600),
        signature: vec![0; 64],
        at: at(0),
    };
    with.iter().map(approval).collect()
}

/// Lets the agents of `regions` carry the run out until nothing is left to do. Consent is given from second `consent_at`.
fn play(order: &Order, known: &Known, regions: &[&str], consent_at: u64) -> (Fleet, Vec<(u64, String)>) {
    let agents: BTreeMap<AgentId, RegionId> = regions.iter().map(|name| (agent(name), region(name))).collect();
    let mut fleet = begin("demo", known, order, &agents, &keys(), at(NOW)).expect("it begins");
    let run = order.run().expect("a name");
    let mut done = Vec::new();
    for second in 0..ROUNDS_MAX {
        let now = at(NOW + second);
        let presence = |region: &RegionId| AgentPresence { region: region.clone(), last_heard: now, load: 0 };
        let view = View {
            now,
            agents: agents.iter().map(|(id, region)| (id.clone(), presence(region))).collect(),
            agent_silence: Duration::from_secs(6),
            led_since: at(NOW),
            active: BTreeMap::new(),
            health: BTreeMap::new(),
        };
        let mut due = engine::next(&fleet, &view);
        if second >= consent_at {
            due.extend(consent(&fleet.runs[&run], order, &signed(order, &["k1", "k2"]), now));
        }
        for command in due {
            if let (Command::Grant { .. }, Reply::Ok) = (&command, fleet.apply(now, &command).reply) {
                done.push((second, "grant".to_owned()));
            }
        }
        let open: Vec<_> = fleet.runs[&run]
            .open_intents()
            .map(|(step, direction, intent)| (step.id.clone(), direction, intent.seq))
            .collect();
        for (step, direction, seq) in open {
            assert_eq!(direction, Direction::Forward);
            let outcome = Outcome {
                result: OutcomeResult::Done,
                detail: String::new(),
                read_back: "{}".to_owned(),
                before: "{}".to_owned(),
                calls: 1,
                provider_wait: Duration::ZERO,
            };
            done.push((second, step.to_string()));
            fleet.apply(now, &Command::CloseIntent { run: run.clone(), step, direction, seq, outcome });
        }
        if fleet.runs[&run].state.is_terminal() {
            break;
        }
    }
    (fleet, done)
}

#[test]
fn an_agent_of_the_target_alone_moves_the_service_by_consent() {
    let known = known();
    let order = order(&known);
    assert!(order.plan.generation > Generation(1_000), "beyond what the coordinators gave out since");
    let (fleet, done) = play(&order, &known, &[WEST], 0);
    let run = &fleet.runs[&order.run().expect("a name")];
    assert_eq!(run.state, RunState::Done, "{:?}", run.timeline);
    assert_eq!(fleet.services[&known.manifest.service].active, region(WEST));
    let old = &fleet.services[&known.manifest.service].authority[&region(EAST)];
    assert!(matches!(old.state, AuthorityState::ClosedByConsent { .. }), "{old:?}");
    let names: Vec<&str> = done.iter().map(|(_, name)| name.as_str()).collect();
    assert!(names.contains(&"rds-promote-database") && names.contains(&"route53-replace-api"), "{names:?}");
}

#[test]
fn an_old_region_that_answers_is_closed_first() {
    let known = known();
    let order = order(&known);
    let (fleet, done) = play(&order, &known, &[EAST, WEST], 0);
    let old = &fleet.services[&known.manifest.service].authority[&region(EAST)];
    assert!(matches!(old.state, AuthorityState::Closed { .. }), "{old:?}");
    let place =
        |name: &str| done.iter().position(|(_, done)| done == name).unwrap_or_else(|| panic!("no {name}: {done:?}"));
    assert!(place("rds-reboot-database") < place("grant"));
}

#[test]
fn nobody_is_granted_anything_before_the_last_lease_has_ended() {
    let mut known = known();
    let fences = vec![Fence::LeaseEndpoint { reaction: Duration::from_secs(5) }];
    known.manifest.fence = Fencing { fences, ..Fencing::default() };
    let over = leases_end_after(&known.manifest);
    assert!(over > Duration::from_secs(15 + 2 + 5), "length, margin, reaction and drift: {over:?}");
    let order = order(&known);
    let (_, done) = play(&order, &known, &[WEST], over.as_secs());
    let granted = done.iter().find(|(_, name)| name == "grant").expect("granted in the end");
    assert!(granted.0 >= over.as_secs(), "{done:?}");
}

#[test]
fn what_is_old_or_foreign_is_refused() {
    let known = known();
    let order = order(&known);
    let later = |seconds| at(NOW + seconds);
    assert_eq!(check(&known, &order, false, later(60)), Ok(()));
    assert!(matches!(check(&known, &order, false, later(3_700)), Err(Refused::TooOld(_))));
    assert_eq!(check(&known, &order, true, later(3_700)), Ok(()), "what was begun is brought to its end");
    assert_eq!(check(&known, &order, false, at(NOW - 1_000)), Err(Refused::OfTheFuture));
    let moved_since = Known { generation: Generation(2_000), ..known.clone() };
    assert!(matches!(check(&moved_since, &order, false, later(60)), Err(Refused::OldGeneration(..))));
    let heard = Known { generation: order.plan.generation, ..known.clone() };
    assert!(matches!(check(&heard, &order, false, later(60)), Err(Refused::OldGeneration(..))), "another's order");
    assert_eq!(check(&heard, &order, true, later(60)), Ok(()));
    let mut other = known.clone();
    other.version += 1;
    assert_eq!(check(&other, &order, false, later(60)), Err(Refused::OtherPlan));
    let mut forged = order.clone();
    forged.plan.steps.retain(|step| !step.id.as_str().starts_with("rds-reboot"));
    assert_eq!(check(&known, &forged, false, later(60)), Err(Refused::OtherPlan));
}

#[test]
fn an_agent_that_knows_more_than_the_plan_started_from_refuses() {
    let (stale, third) = (known(), region("eu-central-1"));
    let order = order(&stale);
    let (planned, newer) = (stale.generation, stale.generation.next());
    for (known, refused) in [
        (Known { generation: newer, ..known() }, Refused::ChangedSince { planned, known: newer }),
        (
            Known { active: third.clone(), ..known() },
            Refused::OtherActive { planned: region(EAST), active: third.clone() },
        ),
        (Known { moving_to: Some(third.clone()), ..known() }, Refused::Moving(third.clone())),
    ] {
        assert_eq!(check_current(&known, &order.plan, false), Err(refused.clone()), "an agent that takes part");
        assert_eq!(check(&known, &order, false, at(NOW)), Err(refused), "the agent that conducts");
    }
    for known in [Known { generation: Generation(4), ..known() }, Known { moving_to: Some(region(WEST)), ..known() }] {
        assert_eq!(check(&known, &order, false, at(NOW)), Ok(()), "it knows less, or the same move");
    }
}

#[test]
fn an_order_is_resumed_after_its_grant_and_never_after_the_writer_was_named() {
    let order = order(&known());
    let granted = Known { active: region(WEST), generation: order.plan.generation, ..known() };
    assert_eq!(check(&granted, &order, true, at(NOW)), Ok(()));
    let named = Known { generation: order.plan.generation.next(), ..known() };
    assert!(matches!(check(&named, &order, true, at(NOW)), Err(Refused::OldGeneration(..))));
}

#[test]
fn the_clock_of_a_signer_may_be_some_minutes_off() {
    let order = order(&known());
    for now in [at(NOW - 420), at(NOW + 420)] {
        assert_eq!(check(&known(), &order, false, now), Ok(()));
        assert!(order.signed_by(&signed(&order, &["k1", "k2"]), &keys(), now).is_ok());
    }
}

#[test]
fn only_two_people_who_signed_one_order_of_a_run_are_evidence_of_its_generation() {
    let order = order(&known());
    let run = order.run().expect("a name");
    let count = |run: &RunId, approvals: Vec<Approval>| evidence(run, &approvals, &keys()).map(|found| found.len());
    assert_eq!(count(&run, signed(&order, &["k1", "k3", "k2"])), Some(2));
    assert_eq!(count(&run, signed(&order, &["k1", "k3", "unknown"])), None);
    assert_eq!(count(&RunId::new("maip-g100").expect("a name"), signed(&order, &["k1", "k2"])), None);
    let other = Order { made_at: at(NOW + 1), ..order.clone() };
    assert_eq!(count(&run, [signed(&order, &["k1"]), signed(&other, &["k2"])].concat()), None);
}

#[test]
fn two_keys_of_one_person_are_one_signature() {
    let order = order(&known());
    let by = |names: &[&str], now| order.signed_by(&signed(&order, names), &keys(), now).map(|owners| owners.len());
    assert_eq!(by(&["k1", "k2"], at(NOW)), Ok(2));
    assert_eq!(by(&["k1", "k3"], at(NOW)), Err(Refused::Unsigned(1)));
    assert_eq!(by(&["k1", "unknown"], at(NOW)), Err(Refused::Unsigned(1)));
    assert_eq!(by(&["k1", "k2"], at(NOW + 3_600)), Err(Refused::Unsigned(0)), "expired");
    let of_another = signed(&Order { made_at: at(NOW + 1), ..order.clone() }, &["k1", "k2"]);
    assert_eq!(order.signed_by(&of_another, &keys(), at(NOW)), Err(Refused::Unsigned(0)));
}

#[test]
fn names_that_follow_a_leader_are_left_out_and_named() {
    let known = Known { manifest: crate::fixtures::steered(), ..known() };
    let plan = order(&known).plan;
    let about_names: Vec<_> =
        plan.warnings.iter().filter(|warning| warning.contains("DNS name") || warning.contains("api.maip")).collect();
    assert!(
        matches!(&about_names[..], [only] if only.starts_with("api.maip.example.com does not move")),
        "{about_names:?}"
    );
}

#[test]
fn a_mesh_that_returns_changes_nothing_until_a_person_says_where_the_service_is() {
    let mut fleet = crate::fixtures::fleet();
    let service = crate::fixtures::service("maip");
    let begun = crate::fixtures::start(&fleet, WEST);
    give(&mut fleet, at(1), &begun).expect("it begins");
    let run = fleet.services[&service].current_run.clone().expect("a run");
    let heard = Generation(2_000);
    let newer = Command::NoteNewer { service: service.clone(), agent: agent("west-a"), generation: heard };
    give(&mut fleet, at(2), &newer).expect("it is heard of");
    assert!(fleet.halted(&fleet.runs[&run], at(2)).is_some_and(|why| why.contains("--writer")));
    let items = crate::alerts::items(&fleet, at(2));
    assert!(items.iter().any(|item| item.kind == crate::alerts::Kind::Unconfirmed), "{items:?}");

    let writer = Some(region(WEST));
    let named = Command::SetArmed { service: service.clone(), armed: true, writer, by: "ann".to_owned() };
    give(&mut fleet, at(3), &named).expect("it is named");
    let known = &fleet.services[&service];
    assert_eq!((&known.active, known.current_run.as_ref()), (&region(WEST), None));
    assert!(known.generation > heard, "{}", known.generation);
    assert!(matches!(fleet.runs[&run].state, RunState::Refused { .. }), "nothing of it is undone");
}

#[test]
fn a_service_that_writes_everywhere_moves_again_once_a_person_has_said_where_it_is() {
    let mut fleet = crate::fixtures::fleet();
    let service = crate::fixtures::service("maip");
    let maip = fleet.services.get_mut(&service).expect("the service");
    (maip.manifest.writer, maip.authority) = (WriterMode::Multi, BTreeMap::new());
    maip.manifest.resources.clear();
    let heard = Generation(2_000);
    let newer = Command::NoteNewer { service: service.clone(), agent: agent("west-a"), generation: heard };
    give(&mut fleet, at(1), &newer).expect("it is heard of");
    let items = crate::alerts::items(&fleet, at(1));
    assert!(items.iter().any(|item| item.kind == crate::alerts::Kind::Unconfirmed), "{items:?}");

    let writer = Some(region(WEST));
    let named = Command::SetArmed { service: service.clone(), armed: true, writer, by: "ann".to_owned() };
    give(&mut fleet, at(2), &named).expect("it is named");
    let home = crate::fixtures::start(&fleet, EAST);
    give(&mut fleet, at(3), &home).expect("it begins");
    let run = fleet.services[&service].current_run.as_ref().map(|run| &fleet.runs[run]).expect("a run");
    assert_eq!(fleet.halted(run, at(3)), None);
    assert!(run.plan.generation > heard, "agents refuse what is older than they have heard of");
}

#[test]
fn a_silent_third_region_stops_an_order_unless_its_signers_give_it_up() {
    let (mut order, mut manifest, third) = (order(&known()), maip(), region("eu-central-1"));
    let standby = manifest.regions[&region(WEST)];
    manifest.regions.insert(third.clone(), standby);
    let (nobody, answering) = (BTreeSet::new(), BTreeSet::from([third.clone()]));
    assert_eq!(check_third_regions(&manifest, &order, &nobody), Err(Refused::SilentRegion(third)));
    assert_eq!(check_third_regions(&manifest, &order, &answering), Ok(()));

    let signed = order.subject();
    order.given_up = answering;
    assert_eq!(check_third_regions(&manifest, &order, &nobody), Ok(()));
    assert_ne!(order.subject(), signed, "nobody can add a region to a signed order");
}
