use super::*;
use crate::fixtures::{self, EAST, WEST, at, fleet, region, service, start, view};
use crate::manifest::{Fence, Fencing, Steer};
use crate::plan::Direction;
use crate::state::run::{Outcome, OutcomeResult, RunState};
use crate::state::{Command, Fleet, Reply};

/// What the agents of a region are and know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Agents {
    Gone,
    /// Started, and no leader heard yet.
    Restarted,
    /// They hear the leader.
    Fresh,
    /// Cut off for less than [`KEPT_FOR`], with what they last heard.
    JustCutOff {
        to: Site,
    },
    CutOff {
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
    Agents::JustCutOff { to: Site::Primary },
    Agents::JustCutOff { to: Site::Secondary },
    Agents::CutOff { to: Site::Primary },
    Agents::CutOff { to: Site::Secondary },
];

fn place(site: Site) -> RegionId {
    region(if site == Site::Primary { EAST } else { WEST })
}

fn says_yes(own: Site, agents: Agents, target: Site, right: Right) -> bool {
    let (to, age) = match agents {
        Agents::Gone => return false,
        Agents::Restarted => return answer(&place(own), None, right) == Answer::Yes,
        Agents::Fresh => (target, Duration::from_secs(1)),
        Agents::JustCutOff { to } => (to, KEPT_FOR),
        Agents::CutOff { to } => (to, Duration::from_secs(3600)),
    };
    let news = News { to: place(to), primary: place(Site::Primary), leased: right != Right::NotNeeded };
    answer(&place(own), Some((&news, age)), right) == Answer::Yes
}

/// As Route 53 documents it ("How Amazon Route 53 chooses records when health checking is configured").
fn answered(primary: bool, secondary: bool) -> Site {
    if !primary && secondary { Site::Secondary } else { Site::Primary }
}

/// Every state of both regions' agents, with and without leases. The only ones in which the name is not answered by the region
/// that the committed state says are those that `docs/failure-model.md` lists.
#[test]
fn the_name_is_answered_by_the_target_but_in_the_documented_states() {
    let mut seen = 0;
    for target in [Site::Primary, Site::Secondary] {
        for (east, west) in AGENTS.iter().flat_map(|east| AGENTS.iter().map(move |west| (*east, *west))) {
            for rights in [Right::NotNeeded, Right::Held, Right::Ended] {
                // Nobody else can hold a right while the target does; while it moves, nobody does.
                let of = |site| match rights {
                    Right::Held if site != target => Right::Ended,
                    other => other,
                };
                let primary = says_yes(Site::Primary, east, target, of(Site::Primary));
                let secondary = says_yes(Site::Secondary, west, target, of(Site::Secondary));
                let believes = |agents, site| match agents {
                    Agents::Fresh => target == site,
                    Agents::JustCutOff { to } | Agents::CutOff { to } => to == site,
                    Agents::Gone | Agents::Restarted => false,
                };
                let documented = match target {
                    // Nobody in the target says that it is the target.
                    Site::Secondary if !believes(west, Site::Secondary) => true,
                    // Without leases, for 15 s after it was cut off.
                    Site::Secondary => east == Agents::JustCutOff { to: Site::Primary } && rights == Right::NotNeeded,
                    // Two faults at once: the target's agents are silent, and the other region's have been cut off since it
                    // was the target itself.
                    Site::Primary => !primary && west != Agents::Fresh && believes(west, Site::Secondary),
                };
                let is_right = answered(primary, secondary) == target;
                assert_eq!(is_right, !documented, "{target:?} {east:?} {west:?} {rights:?}");
                seen += 1;
            }
        }
    }
    assert_eq!(seen, 2 * 49 * 3);
}

#[test]
fn no_region_says_yes_before_a_leader_was_heard_or_for_another_region() {
    for right in [Right::NotNeeded, Right::Held, Right::Ended] {
        for own in [EAST, WEST] {
            assert_eq!(answer(&region(own), None, right), Answer::No(Why::Unheard));
            let other = region(if own == EAST { WEST } else { EAST });
            let news = News { to: other, primary: region(EAST), leased: false };
            assert_eq!(answer(&region(own), Some((&news, Duration::ZERO)), right), Answer::No(Why::Elsewhere));
        }
    }
}

/// The fixture's service, its name moved by health checks.
fn steered() -> Fleet {
    applied(fixtures::steered())
}

fn applied(manifest: Manifest) -> Fleet {
    let mut fleet = fleet();
    let command = Command::ApplyManifest {
        manifest: Box::new(manifest),
        source: "b".to_owned(),
        by: "admin".to_owned(),
        expected_version: 1,
    };
    let reply = fleet.apply(at(0), &command).reply;
    assert!(matches!(reply, Reply::ManifestApplied { .. }), "{reply:?}");
    fleet
}

fn told(fleet: &Fleet) -> Option<News> {
    let service = &fleet.services[&service("maip")];
    news(service, service.current_run.as_ref().and_then(|run| fleet.runs.get(run)))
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

/// Carries out what is due until `stop` says so, or the run ends. Returns the steps in the order in which they were begun.
fn play(fleet: &mut Fleet, stop: impl Fn(&Fleet) -> bool) -> Vec<String> {
    let mut begun = Vec::new();
    for second in 1..200 {
        for command in crate::controller::engine::next(fleet, &view(fleet, at(second), &[])) {
            fleet.apply(at(second), &command);
            if let Command::OpenIntent { step, .. } = &command {
                begun.push(step.to_string());
            }
            if stop(fleet) {
                return begun;
            }
        }
        let open: Vec<Command> = fleet
            .runs
            .values()
            .flat_map(|run| run.open_intents().map(move |(step, direction, intent)| (run, step, direction, intent)))
            .map(|(run, step, direction, intent)| Command::CloseIntent {
                run: run.id.clone(),
                step: step.id.clone(),
                direction,
                seq: intent.seq,
                outcome: done(),
            })
            .collect();
        for command in open {
            fleet.apply(at(second), &command);
        }
    }
    begun
}

#[test]
fn agents_are_told_of_the_new_region_with_the_intent_that_moves_the_name_and_not_before_the_promotion() {
    let mut fleet = steered();
    assert_eq!(told(&fleet), Some(News { to: region(EAST), primary: region(EAST), leased: false }));
    let begin = start(&fleet, WEST);
    fleet.apply(at(1), &begin);
    let begun = play(&mut fleet, |fleet| told(fleet).is_some_and(|news| news.to == region(WEST)));
    assert_eq!(begun.last().map(String::as_str), Some("steer-move-api"));
    assert!(begun.iter().any(|step| step.starts_with("rds-promote")), "{begun:?}");
    assert!(!begun.iter().any(|step| step.starts_with("route53")), "no call to a control plane: {begun:?}");
    play(&mut fleet, |_| false);
    let run = fleet.runs.values().next().expect("the run");
    assert_eq!(run.state, RunState::Done);
    assert_eq!(told(&fleet), Some(News { to: region(WEST), primary: region(EAST), leased: false }));
}

#[test]
fn a_move_that_is_undone_gives_the_name_back_with_the_intent_that_undoes_it() {
    let mut fleet = steered();
    // Without a database everything can be undone.
    let service = fleet.services.get_mut(&service("maip")).expect("the service");
    service.manifest.writer = crate::manifest::WriterMode::Multi;
    service.manifest.resources.clear();
    let begin = start(&fleet, WEST);
    fleet.apply(at(1), &begin);
    play(&mut fleet, |fleet| told(fleet).is_some_and(|news| news.to == region(WEST)));
    let run = fleet.runs.keys().next().expect("the run").clone();
    let abort = Command::Abort { run: run.clone(), by: "operator".to_owned(), reason: "enough".to_owned() };
    let reply = fleet.apply(at(2), &abort).reply;
    assert_eq!(reply, Reply::Ok, "{reply:?}");
    let back = |fleet: &Fleet| {
        let undo = fleet.runs[&run].steps.iter().find(|(id, _)| id.as_str() == "steer-move-api");
        undo.is_some_and(|(_, step)| step.undo.as_ref().is_some_and(|work| !work.intents.is_empty()))
    };
    assert_eq!(told(&fleet).map(|news| news.to), Some(region(WEST)), "nothing is undone yet");
    play(&mut fleet, back);
    assert_eq!(told(&fleet).map(|news| news.to), Some(region(EAST)));
    assert!(
        fleet.runs[&run]
            .work(&crate::model::ids::StepId::new("steer-move-api").expect("a step"), Direction::Undo)
            .is_some()
    );
}

#[test]
fn nothing_is_told_of_a_service_whose_writer_nobody_knows_or_whose_names_are_changed() {
    let mut changed = fleet();
    assert_eq!(told(&changed), None);
    changed = steered();
    changed.services.get_mut(&service("maip")).expect("the service").unconfirmed = true;
    assert_eq!(told(&changed), None);
}

/// Which region agents answer for the name.
fn answers(fleet: &Fleet) -> Option<RegionId> {
    let service = &fleet.services[&service("maip")];
    let names = served(service, service.current_run.as_ref().and_then(|run| fleet.runs.get(run)));
    let active = &service.manifest.traffic[0].active;
    active.iter().find(|(_, sets)| **sets == names[0].sets).map(|(region, _)| region.clone())
}

#[test]
fn agents_answer_the_new_region_with_the_intent_that_moves_the_name_and_not_before_the_promotion() {
    let mut fleet = applied(fixtures::elsewhere(Steer::MeshDns));
    assert_eq!(answers(&fleet), Some(region(EAST)));
    let begin = start(&fleet, WEST);
    fleet.apply(at(1), &begin);
    let begun = play(&mut fleet, |fleet| answers(fleet) == Some(region(WEST)));
    assert_eq!(begun.last().map(String::as_str), Some("mesh-dns-answer-api"));
    assert!(begun.iter().any(|step| step.starts_with("rds-promote")), "{begun:?}");
    play(&mut fleet, |fleet| {
        assert_eq!(answers(fleet), Some(region(WEST)), "it stays");
        false
    });
    assert_eq!(fleet.runs.values().next().expect("the run").state, RunState::Done);
    assert_eq!(answers(&fleet), Some(region(WEST)));
    fleet.services.get_mut(&service("maip")).expect("the service").unconfirmed = true;
    assert_eq!(answers(&fleet), None, "nobody knows, and agents keep their answers");
}

#[test]
fn a_name_that_agents_answer_for_one_service_cannot_be_taken_by_another() {
    let mut fleet = applied(fixtures::elsewhere(Steer::MeshDns));
    let copy = |steer| {
        let manifest = Box::new(Manifest {
            service: service("copy"),
            writer: crate::manifest::WriterMode::Multi,
            resources: Vec::new(),
            ..fixtures::elsewhere(steer)
        });
        Command::ApplyManifest { manifest, source: "c".to_owned(), by: "admin".to_owned(), expected_version: 0 }
    };
    let reply = fleet.apply(at(1), &copy(Steer::MeshDns)).reply;
    assert!(matches!(&reply, Reply::Refused(why) if why.message.contains("already belongs to maip")), "{reply:?}");
    let reply = fleet.apply(at(2), &copy(Steer::Rfc2136)).reply;
    assert!(matches!(reply, Reply::ManifestApplied { .. }), "its server decides: {reply:?}");
}

#[test]
fn a_name_says_whose_lease_it_depends_on() {
    let mut fleet = applied(fixtures::elsewhere(Steer::MeshDns));
    let mut writer = |fences| {
        let service = fleet.services.get_mut(&service("maip")).expect("the service");
        service.manifest.fence = Fencing { fences, ..Fencing::default() };
        served(service, None)[0].writer.clone()
    };
    let leased = vec![Fence::LeaseEndpoint { reaction: Duration::from_secs(1) }];
    assert_eq!(writer(leased), Some(Writer { service: service("maip"), region: region(EAST) }));
    assert_eq!(writer(Vec::new()), None);
}

#[test]
fn a_name_that_is_the_same_in_all_regions_depends_on_no_lease() {
    let mut fleet = applied(fixtures::elsewhere(Steer::MeshDns));
    let service = fleet.services.get_mut(&service("maip")).expect("the service");
    let fences = vec![Fence::LeaseEndpoint { reaction: Duration::from_secs(1) }];
    service.manifest.fence = Fencing { fences, ..Fencing::default() };
    let active = &mut service.manifest.traffic[0].active;
    let one = active[&region(EAST)].clone();
    active.values_mut().for_each(|sets| sets.clone_from(&one));
    assert_eq!(served(service, None)[0].writer, None);
}
