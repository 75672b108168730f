use super::*;
use crate::fixtures::{self, EAST, WEST, at, cluster, region, service, start, view};
use crate::manifest::{Fence, Fencing, Routing};
use crate::plan::Direction;
use crate::state::run::{Outcome, OutcomeResult, RunState};
use crate::state::{ClusterState, Command, Reply};

/// What the agents of a region are and know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Agents {
    Gone,
    /// Started, and no leader seen yet.
    Restarted,
    /// Connected to the leader.
    Fresh,
    /// Cut off for less than [`UPDATE_VALID_FOR`], with what they last received.
    JustPartitioned {
        to: Site,
    },
    Partitioned {
        to: Site,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Site {
    Primary,
    Secondary,
}

const AGENTS: [Agents; 7] = [
    Agents::Gone,
    Agents::Restarted,
    Agents::Fresh,
    Agents::JustPartitioned { to: Site::Primary },
    Agents::JustPartitioned { to: Site::Secondary },
    Agents::Partitioned { to: Site::Primary },
    Agents::Partitioned { to: Site::Secondary },
];

fn region_of(site: Site) -> RegionId {
    region(if site == Site::Primary { EAST } else { WEST })
}

fn reports_healthy(own: Site, agents: Agents, target: Site, lease: LeaseValidity) -> bool {
    let (to, age) = match agents {
        Agents::Gone => return false,
        Agents::Restarted => {
            return health_check_response(&region_of(own), None, lease) == HealthCheckResponse::Healthy;
        }
        Agents::Fresh => (target, Duration::from_secs(1)),
        Agents::JustPartitioned { to } => (to, UPDATE_VALID_FOR),
        Agents::Partitioned { to } => (to, Duration::from_secs(3600)),
    };
    let update = RoutingUpdate {
        to: region_of(to),
        primary: region_of(Site::Primary),
        leased: lease != LeaseValidity::NotNeeded,
    };
    health_check_response(&region_of(own), Some((&update, age)), lease) == HealthCheckResponse::Healthy
}

/// As Route 53 documents it ("How Amazon Route 53 chooses records when health checking is configured").
fn answered(primary: bool, secondary: bool) -> Site {
    if !primary && secondary { Site::Secondary } else { Site::Primary }
}

/// Every state of both regions' agents, with and without leases. DNS differs from the committed target only in the
/// cases that `docs/guides/dns.md` lists.
#[test]
fn the_name_points_to_the_target_except_in_the_documented_states() {
    let mut cases = 0;
    for target in [Site::Primary, Site::Secondary] {
        for (east, west) in AGENTS.iter().flat_map(|east| AGENTS.iter().map(move |west| (*east, *west))) {
            for lease in [LeaseValidity::NotNeeded, LeaseValidity::Valid, LeaseValidity::Expired] {
                // Nobody else can hold a write lease while the target does; while it moves, nobody does.
                let lease_of = |site| match lease {
                    LeaseValidity::Valid if site != target => LeaseValidity::Expired,
                    other => other,
                };
                let primary = reports_healthy(Site::Primary, east, target, lease_of(Site::Primary));
                let secondary = reports_healthy(Site::Secondary, west, target, lease_of(Site::Secondary));
                let believes = |agents, site| match agents {
                    Agents::Fresh => target == site,
                    Agents::JustPartitioned { to } | Agents::Partitioned { to } => to == site,
                    Agents::Gone | Agents::Restarted => false,
                };
                let documented = match target {
                    // Nobody in the target reports that it is the target.
                    Site::Secondary if !believes(west, Site::Secondary) => true,
                    // Without leases, for 15 s after it was cut off.
                    Site::Secondary => {
                        east == Agents::JustPartitioned { to: Site::Primary } && lease == LeaseValidity::NotNeeded
                    }
                    // Two faults at once: the target's agents are silent, and the other region's have been cut off since it
                    // was the target itself.
                    Site::Primary => !primary && west != Agents::Fresh && believes(west, Site::Secondary),
                };
                let is_correct = answered(primary, secondary) == target;
                assert_eq!(is_correct, !documented, "{target:?} {east:?} {west:?} {lease:?}");
                cases += 1;
            }
        }
    }
    assert_eq!(cases, 2 * 49 * 3);
}

#[test]
fn no_region_reports_healthy_without_an_update_or_for_another_target() {
    for lease in [LeaseValidity::NotNeeded, LeaseValidity::Valid, LeaseValidity::Expired] {
        for own in [EAST, WEST] {
            assert_eq!(
                health_check_response(&region(own), None, lease),
                HealthCheckResponse::Unhealthy(UnhealthyReason::NoUpdate)
            );
            let other = region(if own == EAST { WEST } else { EAST });
            let update = RoutingUpdate { to: other, primary: region(EAST), leased: false };
            assert_eq!(
                health_check_response(&region(own), Some((&update, Duration::ZERO)), lease),
                HealthCheckResponse::Unhealthy(UnhealthyReason::NotTarget)
            );
        }
    }
}

/// The fixture's service, its name moved by health checks.
fn health_routed() -> ClusterState {
    applied(fixtures::health_routed())
}

fn applied(manifest: Manifest) -> ClusterState {
    let mut cluster = cluster();
    let command = Command::ApplyManifest {
        manifest: Box::new(manifest),
        source: "b".to_owned(),
        by: "admin".to_owned(),
        expected_version: 1,
    };
    let reply = cluster.apply(at(0), &command).reply;
    assert!(matches!(reply, Reply::ManifestApplied { .. }), "{reply:?}");
    cluster
}

fn current_update(cluster: &ClusterState) -> Option<RoutingUpdate> {
    let service = &cluster.services[&service("shop")];
    routing_update(service, service.current_run.as_ref().and_then(|run| cluster.runs.get(run)))
}

fn done() -> Outcome {
    Outcome {
        result: OutcomeResult::Done,
        detail: String::new(),
        read_back: "{}".to_owned(),
        before: String::new(),
        calls: 0,
        provider_wait: Duration::ZERO,
    }
}

/// Carries out what is due until `stop` returns true, or the run ends. Returns the steps in the order in which they
/// were begun.
fn run_until(cluster: &mut ClusterState, stop: impl Fn(&ClusterState) -> bool) -> Vec<String> {
    let mut started = Vec::new();
    for second in 1..200 {
        for command in crate::controller::engine::next(cluster, &view(cluster, at(second), &[])) {
            cluster.apply(at(second), &command);
            if let Command::OpenIntent { step, .. } = &command {
                started.push(step.to_string());
            }
            if stop(cluster) {
                return started;
            }
        }
        let open: Vec<Command> = cluster
            .runs
            .values()
            .flat_map(|run| run.open_intents().map(move |(step, direction, intent)| (run, step, direction, intent)))
            .map(|(run, step, direction, intent)| Command::FinishIntent {
                run: run.id.clone(),
                step: step.id.clone(),
                direction,
                seq: intent.seq,
                outcome: done(),
            })
            .collect();
        for command in open {
            cluster.apply(at(second), &command);
        }
    }
    started
}

#[test]
fn the_routing_update_changes_with_the_traffic_intent_and_not_before_the_promotion() {
    let mut cluster = health_routed();
    assert_eq!(
        current_update(&cluster),
        Some(RoutingUpdate { to: region(EAST), primary: region(EAST), leased: false })
    );
    let begin = start(&cluster, WEST);
    cluster.apply(at(1), &begin);
    let started =
        run_until(&mut cluster, |cluster| current_update(cluster).is_some_and(|update| update.to == region(WEST)));
    assert_eq!(started.last().map(String::as_str), Some("health-routing-switch-api"));
    assert!(started.iter().any(|step| step.starts_with("rds-promote")), "{started:?}");
    assert!(!started.iter().any(|step| step.starts_with("route53")), "no call to a control plane: {started:?}");
    run_until(&mut cluster, |_| false);
    let run = cluster.runs.values().next().expect("the run");
    assert_eq!(run.state, RunState::Done);
    assert_eq!(
        current_update(&cluster),
        Some(RoutingUpdate { to: region(WEST), primary: region(EAST), leased: false })
    );
}

#[test]
fn a_rollback_restores_routing_with_the_undo_intent() {
    let mut cluster = health_routed();
    // Without a database everything can be undone.
    let service = cluster.services.get_mut(&service("shop")).expect("the service");
    service.manifest.writer = crate::manifest::WriterMode::Multi;
    service.manifest.resources.clear();
    let begin = start(&cluster, WEST);
    cluster.apply(at(1), &begin);
    run_until(&mut cluster, |cluster| current_update(cluster).is_some_and(|update| update.to == region(WEST)));
    let run = cluster.runs.keys().next().expect("the run").clone();
    let abort = Command::Abort { run: run.clone(), by: "operator".to_owned(), reason: "enough".to_owned() };
    let reply = cluster.apply(at(2), &abort).reply;
    assert_eq!(reply, Reply::Ok, "{reply:?}");
    let undo_started = |cluster: &ClusterState| {
        let undo = cluster.runs[&run].steps.iter().find(|(id, _)| id.as_str() == "health-routing-switch-api");
        undo.is_some_and(|(_, step)| step.undo.as_ref().is_some_and(|work| !work.intents.is_empty()))
    };
    assert_eq!(current_update(&cluster).map(|update| update.to), Some(region(WEST)), "nothing is undone yet");
    run_until(&mut cluster, undo_started);
    assert_eq!(current_update(&cluster).map(|update| update.to), Some(region(EAST)));
    assert!(
        cluster.runs[&run]
            .work(&crate::model::ids::StepId::new("health-routing-switch-api").expect("a step"), Direction::Undo)
            .is_some()
    );
}

#[test]
fn no_routing_update_for_an_unconfirmed_writer_or_record_based_routing() {
    let mut changed = cluster();
    assert_eq!(current_update(&changed), None);
    changed = health_routed();
    changed.services.get_mut(&service("shop")).expect("the service").unconfirmed = true;
    assert_eq!(current_update(&changed), None);
}

/// Which region agents answer for the name.
fn answers(cluster: &ClusterState) -> Option<RegionId> {
    let service = &cluster.services[&service("shop")];
    let names = served_names(service, service.current_run.as_ref().and_then(|run| cluster.runs.get(run)));
    let active = &service.manifest.traffic[0].active;
    active.iter().find(|(_, sets)| **sets == names[0].sets).map(|(region, _)| region.clone())
}

#[test]
fn agents_answer_the_new_region_with_the_intent_that_moves_the_name_and_not_before_the_promotion() {
    let mut cluster = applied(fixtures::with_external_dns(Routing::MeshDns));
    assert_eq!(answers(&cluster), Some(region(EAST)));
    let begin = start(&cluster, WEST);
    cluster.apply(at(1), &begin);
    let started = run_until(&mut cluster, |cluster| answers(cluster) == Some(region(WEST)));
    assert_eq!(started.last().map(String::as_str), Some("mesh-dns-answer-api"));
    assert!(started.iter().any(|step| step.starts_with("rds-promote")), "{started:?}");
    run_until(&mut cluster, |cluster| {
        assert_eq!(answers(cluster), Some(region(WEST)), "it stays");
        false
    });
    assert_eq!(cluster.runs.values().next().expect("the run").state, RunState::Done);
    assert_eq!(answers(&cluster), Some(region(WEST)));
    cluster.services.get_mut(&service("shop")).expect("the service").unconfirmed = true;
    assert_eq!(answers(&cluster), None, "nobody knows, and agents keep their answers");
}

#[test]
fn a_name_that_agents_answer_for_one_service_cannot_be_taken_by_another() {
    let mut cluster = applied(fixtures::with_external_dns(Routing::MeshDns));
    let copy = |routing| {
        let manifest = Box::new(Manifest {
            service: service("copy"),
            writer: crate::manifest::WriterMode::Multi,
            resources: Vec::new(),
            ..fixtures::with_external_dns(routing)
        });
        Command::ApplyManifest { manifest, source: "c".to_owned(), by: "admin".to_owned(), expected_version: 0 }
    };
    let reply = cluster.apply(at(1), &copy(Routing::MeshDns)).reply;
    assert!(
        matches!(&reply, Reply::Refused(refusal) if refusal.message.contains("already belongs to shop")),
        "{reply:?}"
    );
    let reply = cluster.apply(at(2), &copy(Routing::Rfc2136)).reply;
    assert!(matches!(reply, Reply::ManifestApplied { .. }), "its server decides: {reply:?}");
}

#[test]
fn a_served_name_identifies_the_lease_it_depends_on() {
    let mut cluster = applied(fixtures::with_external_dns(Routing::MeshDns));
    let mut writer = |fences| {
        let service = cluster.services.get_mut(&service("shop")).expect("the service");
        service.manifest.fence = Fencing { fences, ..Fencing::default() };
        served_names(service, None)[0].writer.clone()
    };
    let leased = vec![Fence::LeaseEndpoint { reaction: Duration::from_secs(1) }];
    assert_eq!(writer(leased), Some(WriterRegion { service: service("shop"), region: region(EAST) }));
    assert_eq!(writer(Vec::new()), None);
}

#[test]
fn a_name_that_is_the_same_in_all_regions_depends_on_no_lease() {
    let mut cluster = applied(fixtures::with_external_dns(Routing::MeshDns));
    let service = cluster.services.get_mut(&service("shop")).expect("the service");
    let fences = vec![Fence::LeaseEndpoint { reaction: Duration::from_secs(1) }];
    service.manifest.fence = Fencing { fences, ..Fencing::default() };
    let active = &mut service.manifest.traffic[0].active;
    let east_sets = active[&region(EAST)].clone();
    active.values_mut().for_each(|sets| sets.clone_from(&east_sets));
    assert_eq!(served_names(service, None)[0].writer, None);
}
