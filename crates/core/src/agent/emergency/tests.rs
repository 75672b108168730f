use super::*;
use crate::controller::engine::{self, AgentPresence, LeaderView};
use crate::fixtures::{EAST, HASH, WEST, agent, at, region, shop};
use crate::manifest::{Fence, Fencing};
use crate::plan::Direction;
use crate::state::run::{Outcome, OutcomeResult};

const NOW: u64 = 1_000_000;
/// Bounds how long a test waits for a run.
const ROUNDS_MAX: u64 = 3_000;

fn last_known() -> LastKnownState {
    LastKnownState {
        manifest: shop(),
        version: 3,
        active: region(EAST),
        generation: Generation(5),
        moving_to: None,
        second_writer: None,
    }
}

fn order(state: &LastKnownState) -> EmergencyOrder {
    let plan = plan(state, &region(WEST), at(NOW)).expect("a plan");
    EmergencyOrder { plan, plan_hash: HASH, created_at: at(NOW), abandoned_regions: BTreeSet::new() }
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

fn signed(order: &EmergencyOrder, key_ids: &[&str]) -> Vec<Approval> {
    let approval = |key: &&str| Approval {
        key: KeyId::new(*key).expect("a name"),
        subject: order.subject().expect("a subject"),
        expires_at: at(NOW + 3_600),
        signature: vec![0; 64],
        at: at(0),
    };
    key_ids.iter().map(approval).collect()
}

/// Lets the agents of `regions` carry the run out until nothing is left to do. The data loss is approved from the given
/// second.
fn run_order(
    order: &EmergencyOrder,
    state: &LastKnownState,
    regions: &[&str],
    approved_at: u64,
) -> (ClusterState, Vec<(u64, String)>) {
    let agents: BTreeMap<AgentId, RegionId> = regions.iter().map(|name| (agent(name), region(name))).collect();
    let mut cluster = initial_state("demo", state, order, &agents, &keys(), at(NOW)).expect("it begins");
    let run = order.run().expect("a name");
    let mut done = Vec::new();
    for second in 0..ROUNDS_MAX {
        let now = at(NOW + second);
        let presence = |region: &RegionId| AgentPresence { region: region.clone(), last_seen: now, load: 0 };
        let view = LeaderView {
            now,
            agents: agents.iter().map(|(id, region)| (id.clone(), presence(region))).collect(),
            agent_timeout: Duration::from_secs(6),
            leader_since: at(NOW),
            active_health: BTreeMap::new(),
            health: BTreeMap::new(),
        };
        let mut due = engine::next(&cluster, &view);
        if second >= approved_at {
            due.extend(loss_approvals(&cluster.runs[&run], order, &signed(order, &["k1", "k2"]), now));
        }
        for command in due {
            if let (Command::Grant { .. }, Reply::Ok) = (&command, cluster.apply(now, &command).reply) {
                done.push((second, "grant".to_owned()));
            }
        }
        let open: Vec<_> = cluster.runs[&run]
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
            cluster.apply(now, &Command::FinishIntent { run: run.clone(), step, direction, seq, outcome });
        }
        if cluster.runs[&run].state.is_terminal() {
            break;
        }
    }
    (cluster, done)
}

#[test]
fn a_target_agent_fails_over_alone_with_loss_approval() {
    let state = last_known();
    let order = order(&state);
    assert!(order.plan.generation > Generation(1_000), "beyond what the coordinators gave out since");
    let (cluster, done) = run_order(&order, &state, &[WEST], 0);
    let run = &cluster.runs[&order.run().expect("a name")];
    assert_eq!(run.state, RunState::Done, "{:?}", run.timeline);
    assert_eq!(cluster.services[&state.manifest.service].active, region(WEST));
    let old = &cluster.services[&state.manifest.service].authority[&region(EAST)];
    assert!(matches!(old.state, AuthorityState::AssumedFenced { .. }), "{old:?}");
    let names: Vec<&str> = done.iter().map(|(_, name)| name.as_str()).collect();
    assert!(names.contains(&"rds-promote-database") && names.contains(&"route53-replace-api"), "{names:?}");
}

#[test]
fn a_reachable_old_region_is_fenced_first() {
    let state = last_known();
    let order = order(&state);
    let (cluster, done) = run_order(&order, &state, &[EAST, WEST], 0);
    let old = &cluster.services[&state.manifest.service].authority[&region(EAST)];
    assert!(matches!(old.state, AuthorityState::Fenced { .. }), "{old:?}");
    let position =
        |name: &str| done.iter().position(|(_, done)| done == name).unwrap_or_else(|| panic!("no {name}: {done:?}"));
    assert!(position("rds-reboot-database") < position("grant"));
}

#[test]
fn nobody_is_granted_anything_before_the_last_lease_has_ended() {
    let mut state = last_known();
    let fences = vec![Fence::LeaseEndpoint { reaction: Duration::from_secs(5) }];
    state.manifest.fence = Fencing { fences, ..Fencing::default() };
    let lease_wait = leases_end_after(&state.manifest);
    assert!(lease_wait > Duration::from_secs(15 + 2 + 5), "length, margin, reaction and drift: {lease_wait:?}");
    let order = order(&state);
    let (_, done) = run_order(&order, &state, &[WEST], lease_wait.as_secs());
    let granted = done.iter().find(|(_, name)| name == "grant").expect("granted in the end");
    assert!(granted.0 >= lease_wait.as_secs(), "{done:?}");
}

#[test]
fn a_stale_or_mismatched_order_is_refused() {
    let state = last_known();
    let order = order(&state);
    let later = |seconds| at(NOW + seconds);
    assert_eq!(check(&state, &order, false, later(60)), Ok(()));
    assert!(matches!(check(&state, &order, false, later(3_700)), Err(EmergencyError::TooOld(_))));
    assert_eq!(check(&state, &order, true, later(3_700)), Ok(()), "what was begun is brought to its end");
    assert_eq!(check(&state, &order, false, at(NOW - 1_000)), Err(EmergencyError::FutureTimestamp));
    let moved_since = LastKnownState { generation: Generation(2_000), ..state.clone() };
    assert!(matches!(check(&moved_since, &order, false, later(60)), Err(EmergencyError::StaleGeneration(..))));
    let reported = LastKnownState { generation: order.plan.generation, ..state.clone() };
    assert!(
        matches!(check(&reported, &order, false, later(60)), Err(EmergencyError::StaleGeneration(..))),
        "another's order"
    );
    assert_eq!(check(&reported, &order, true, later(60)), Ok(()));
    let mut other = state.clone();
    other.version += 1;
    assert_eq!(check(&other, &order, false, later(60)), Err(EmergencyError::PlanMismatch));
    let mut forged = order.clone();
    forged.plan.steps.retain(|step| !step.id.as_str().starts_with("rds-reboot"));
    assert_eq!(check(&state, &forged, false, later(60)), Err(EmergencyError::PlanMismatch));
}

#[test]
fn an_agent_with_newer_state_than_the_plan_refuses() {
    let (stale, third) = (last_known(), region("eu-central-1"));
    let order = order(&stale);
    let (planned, newer) = (stale.generation, stale.generation.next());
    for (state, error) in [
        (LastKnownState { generation: newer, ..last_known() }, EmergencyError::ChangedSince { planned, known: newer }),
        (
            LastKnownState { active: third.clone(), ..last_known() },
            EmergencyError::ActiveRegionMismatch { planned: region(EAST), active: third.clone() },
        ),
        (
            LastKnownState { moving_to: Some(third.clone()), ..last_known() },
            EmergencyError::MoveInProgress(third.clone()),
        ),
    ] {
        assert_eq!(check_current(&state, &order.plan, false), Err(error.clone()), "an agent that takes part");
        assert_eq!(check(&state, &order, false, at(NOW)), Err(error), "the agent that conducts");
    }
    for state in [
        LastKnownState { generation: Generation(4), ..last_known() },
        LastKnownState { moving_to: Some(region(WEST)), ..last_known() },
    ] {
        assert_eq!(check(&state, &order, false, at(NOW)), Ok(()), "it knows less, or the same move");
    }
}

#[test]
fn an_order_is_resumed_after_its_grant_and_never_after_the_writer_was_named() {
    let order = order(&last_known());
    let granted = LastKnownState { active: region(WEST), generation: order.plan.generation, ..last_known() };
    assert_eq!(check(&granted, &order, true, at(NOW)), Ok(()));
    let designated = LastKnownState { generation: order.plan.generation.next(), ..last_known() };
    assert!(matches!(check(&designated, &order, true, at(NOW)), Err(EmergencyError::StaleGeneration(..))));
}

#[test]
fn the_clock_of_a_signer_may_be_some_minutes_off() {
    let order = order(&last_known());
    for now in [at(NOW - 420), at(NOW + 420)] {
        assert_eq!(check(&last_known(), &order, false, now), Ok(()));
        assert!(order.signers(&signed(&order, &["k1", "k2"]), &keys(), now).is_ok());
    }
}

#[test]
fn only_two_people_who_signed_one_order_of_a_run_are_evidence_of_its_generation() {
    let order = order(&last_known());
    let run = order.run().expect("a name");
    let count = |run: &RunId, approvals: Vec<Approval>| evidence(run, &approvals, &keys()).map(|valid| valid.len());
    assert_eq!(count(&run, signed(&order, &["k1", "k3", "k2"])), Some(2));
    assert_eq!(count(&run, signed(&order, &["k1", "k3", "unknown"])), None);
    assert_eq!(count(&RunId::new("shop-g100").expect("a name"), signed(&order, &["k1", "k2"])), None);
    let other = EmergencyOrder { created_at: at(NOW + 1), ..order.clone() };
    assert_eq!(count(&run, [signed(&order, &["k1"]), signed(&other, &["k2"])].concat()), None);
}

#[test]
fn two_keys_of_one_person_are_one_signature() {
    let order = order(&last_known());
    let count_signers =
        |names: &[&str], now| order.signers(&signed(&order, names), &keys(), now).map(|owners| owners.len());
    assert_eq!(count_signers(&["k1", "k2"], at(NOW)), Ok(2));
    assert_eq!(count_signers(&["k1", "k3"], at(NOW)), Err(EmergencyError::MissingSignatures(1)));
    assert_eq!(count_signers(&["k1", "unknown"], at(NOW)), Err(EmergencyError::MissingSignatures(1)));
    assert_eq!(count_signers(&["k1", "k2"], at(NOW + 3_600)), Err(EmergencyError::MissingSignatures(0)), "expired");
    let other_approvals = signed(&EmergencyOrder { created_at: at(NOW + 1), ..order.clone() }, &["k1", "k2"]);
    assert_eq!(order.signers(&other_approvals, &keys(), at(NOW)), Err(EmergencyError::MissingSignatures(0)));
}

#[test]
fn dns_names_that_need_a_leader_are_omitted_with_a_warning() {
    let state = LastKnownState { manifest: crate::fixtures::health_routed(), ..last_known() };
    let plan = order(&state).plan;
    let dns_warnings: Vec<_> =
        plan.warnings.iter().filter(|warning| warning.contains("DNS name") || warning.contains("api.shop")).collect();
    assert!(
        matches!(&dns_warnings[..], [only] if only.starts_with("api.shop.example.com does not move")),
        "{dns_warnings:?}"
    );
}

#[test]
fn a_recovered_mesh_changes_nothing_until_an_operator_designates_the_writer() {
    let mut cluster = crate::fixtures::cluster();
    let service = crate::fixtures::service("shop");
    let start = crate::fixtures::start(&cluster, WEST);
    apply_command(&mut cluster, at(1), &start).expect("it begins");
    let run = cluster.services[&service].current_run.clone().expect("a run");
    let reported = Generation(2_000);
    let newer =
        Command::RecordNewerGeneration { service: service.clone(), agent: agent("west-a"), generation: reported };
    apply_command(&mut cluster, at(2), &newer).expect("it is heard of");
    assert!(cluster.halt_reason(&cluster.runs[&run], at(2)).is_some_and(|reason| reason.contains("--writer")));
    let items = crate::alerts::conditions(&cluster, at(2));
    assert!(items.iter().any(|item| item.kind == crate::alerts::AlertKind::WriterUnconfirmed), "{items:?}");

    let writer = Some(region(WEST));
    let designated = Command::SetEnabled { service: service.clone(), enabled: true, writer, by: "ann".to_owned() };
    apply_command(&mut cluster, at(3), &designated).expect("it is named");
    let state = &cluster.services[&service];
    assert_eq!((&state.active, state.current_run.as_ref()), (&region(WEST), None));
    assert!(state.generation > reported, "{}", state.generation);
    assert!(matches!(cluster.runs[&run].state, RunState::Refused { .. }), "nothing of it is undone");
}

#[test]
fn a_multi_writer_service_moves_again_once_its_active_region_is_designated() {
    let mut cluster = crate::fixtures::cluster();
    let service = crate::fixtures::service("shop");
    let shop = cluster.services.get_mut(&service).expect("the service");
    (shop.manifest.writer, shop.authority) = (WriterMode::Multi, BTreeMap::new());
    shop.manifest.resources.clear();
    let reported = Generation(2_000);
    let newer =
        Command::RecordNewerGeneration { service: service.clone(), agent: agent("west-a"), generation: reported };
    apply_command(&mut cluster, at(1), &newer).expect("it is heard of");
    let items = crate::alerts::conditions(&cluster, at(1));
    assert!(items.iter().any(|item| item.kind == crate::alerts::AlertKind::WriterUnconfirmed), "{items:?}");

    let writer = Some(region(WEST));
    let designated = Command::SetEnabled { service: service.clone(), enabled: true, writer, by: "ann".to_owned() };
    apply_command(&mut cluster, at(2), &designated).expect("it is named");
    let failback = crate::fixtures::start(&cluster, EAST);
    apply_command(&mut cluster, at(3), &failback).expect("it begins");
    let run = cluster.services[&service].current_run.as_ref().map(|run| &cluster.runs[run]).expect("a run");
    assert_eq!(cluster.halt_reason(run, at(3)), None);
    assert!(run.plan.generation > reported, "agents refuse what is older than they have heard of");
}

#[test]
fn an_unreachable_third_region_blocks_an_order_unless_its_signers_abandon_it() {
    let (mut order, mut manifest, third) = (order(&last_known()), shop(), region("eu-central-1"));
    let standby = manifest.regions[&region(WEST)];
    manifest.regions.insert(third.clone(), standby);
    let (no_regions, reachable) = (BTreeSet::new(), BTreeSet::from([third.clone()]));
    assert_eq!(check_third_regions(&manifest, &order, &no_regions), Err(EmergencyError::UnreachableRegion(third)));
    assert_eq!(check_third_regions(&manifest, &order, &reachable), Ok(()));

    let signed = order.subject();
    order.abandoned_regions = reachable;
    assert_eq!(check_third_regions(&manifest, &order, &no_regions), Ok(()));
    assert_ne!(order.subject(), signed, "nobody can add a region to a signed order");
}
