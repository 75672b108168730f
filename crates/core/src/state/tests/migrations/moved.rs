//! A migration acts on where the service is now, not on where its own steps have put it.

use super::*;
use crate::alerts;

impl World {
    /// Another run moves the service, and ends.
    fn moves(&mut self, kind: PlanKind, to: &str) {
        let (maip, to) = (&self.fleet.services[&service("maip")], region(to));
        let plan = match kind {
            PlanKind::Failover => planner::plan_failover(maip, &to, &Default::default()),
            _ => planner::plan_switchover(maip, &to),
        };
        self.start(plan.expect("a plan"), "bob");
        self.until("it has moved", |world| world.active() == to.as_str());
        self.play(10);
        self.ran.clear();
    }

    fn gives(&mut self, command: &Command) -> Reply {
        let reply = self.fleet.apply(at(self.second), command).reply;
        self.play(10);
        reply
    }

    fn signs(&mut self, key: &str, subject: &str) -> Reply {
        let approval = approval(key, subject, self.second + 600);
        self.gives(&Command::Approve { run: run_id(), approval, by: key.to_owned() })
    }

    /// What two people sign to give up the writes that the migration is held for.
    fn discard_subject(&self, of: &str) -> String {
        let RunState::Held { need: Need::Discard { region, since, .. }, .. } = &run(&self.fleet).state else {
            panic!("{:?}", run(&self.fleet).state)
        };
        assert_eq!(region.as_str(), of);
        auth::discard_subject(&run_id(), &HASH, region, *since)
    }

    fn advice(&self) -> String {
        alerts::items(&self.fleet, at(self.second)).iter().map(alerts::Item::in_full).collect()
    }

    fn may_finish() -> Self {
        let mut world = Self::cut_over();
        world.until("the old region is asked for", |world| world.asks(FINISH));
        world
    }
}

fn abort() -> Command {
    Command::Abort { run: run_id(), by: "ann".to_owned(), reason: "errors".to_owned() }
}

fn retry() -> Command {
    Command::Retry { run: run_id(), by: "ann".to_owned() }
}

#[test]
fn a_rollback_after_a_failover_back_keeps_the_only_copy_until_two_people_give_it_up() {
    let mut world = World::may_finish();
    world.moves(PlanKind::Failover, EAST);
    assert_eq!(world.gives(&abort()), Reply::Ok);
    let subject = world.discard_subject(WEST);
    assert_eq!((world.gives(&retry()), world.signs("k1", &subject)), (Reply::Ok, Reply::Ok));
    assert_eq!(world.ran, [""; 0], "neither a retry nor one person removes the new region");
    assert_eq!(world.signs("k2", &subject), Reply::Ok);
    assert_eq!(world.ran, ["terraform destroy us-west-2"]);
    assert_eq!(run(&world.fleet).state, RunState::Compensated);
}

#[test]
fn a_rollback_after_a_switchover_back_needs_nobody() {
    let mut world = World::may_finish();
    world.moves(PlanKind::Switchover, EAST);
    world.rolls_back("the switchover has copied everything");
    assert_eq!(world.ran, ["terraform destroy us-west-2"]);
}

#[test]
fn an_abort_after_a_move_to_the_new_region_removes_nothing() {
    for kind in [PlanKind::Failover, PlanKind::Switchover] {
        let mut world = World::ready();
        world.moves(kind, WEST);
        assert!(world.advice().contains("us-west-2 serves maip now"), "{}", world.advice());
        assert_eq!(world.gives(&abort()), Reply::Ok);
        assert!(matches!(run(&world.fleet).state, RunState::Refused { .. }), "it is not back as before");
        assert_eq!((world.ran.len(), world.active()), (0, WEST));
    }
}

#[test]
fn a_failover_during_a_rollback_stops_the_removal_of_its_target() {
    let mut world = World::ready();
    world.hangs = Some("run-program");
    world.gives(&abort());
    assert_eq!(engine::needless(&world.fleet), []);
    let failover = start(&world.fleet, WEST);
    world.gives(&failover);
    let (step, direction, intent) = run(&world.fleet).open_intents().next().expect("the removal runs");
    assert_eq!(engine::needless(&world.fleet), [(service("maip"), intent.agent.clone(), intent.seq)]);
    let promotes =
        |run: &Run| run.steps.iter().any(|(id, it)| id.as_str().contains("promote") && it.forward.started_at.is_some());
    assert!(!world.fleet.runs.values().any(promotes), "the region is not opened while it is being removed");
    let (step, seq, outcome) = (step.id.clone(), intent.seq, outcome(OutcomeResult::Unknown));
    world.hangs = None;
    world.ran.clear();
    world.gives(&Command::CloseIntent { run: run_id(), step, direction, seq, outcome });
    world.until("it has moved", |world| world.active() == WEST);
    assert_eq!(world.gives(&retry()), Reply::Ok);
    assert!(world.ran.is_empty() && matches!(run(&world.fleet).state, RunState::Held { .. }), "{:?}", world.ran);
}

#[test]
fn no_copy_overwrites_the_region_that_serves() {
    let mut world = World::ready();
    world.moves(PlanKind::Failover, WEST);
    assert_eq!(world.gives(&retry()), Reply::Ok);
    world.second += 7 * 3_600;
    world.play(5);
    assert!(matches!(world.state("copy.again-files"), WorkState::Failed { .. }) && world.ran.is_empty());
}

#[test]
fn a_switchover_does_not_copy_over_writes_that_a_failover_left() {
    let mut world = World::ready();
    world.moves(PlanKind::Failover, WEST);
    let plan = planner::plan_switchover(&world.fleet.services[&service("maip")], &region(EAST)).expect("a plan");
    world.start(plan, "bob");
    world.play(30);
    assert_eq!((world.ran.len(), world.active()), (0, WEST));
    let back = world.fleet.runs.values().find(|run| run.plan.kind == PlanKind::Switchover).expect("the switchover");
    assert!(matches!(back.state, RunState::Held { need: Need::Discard { .. }, .. }), "{:?}", back.state);
}

#[test]
fn a_migration_cannot_be_retried_or_finished_while_the_old_region_serves() {
    for kind in [PlanKind::Failover, PlanKind::Switchover] {
        let mut world = World::may_finish();
        world.moves(kind, EAST);
        assert!(matches!(world.gives(&retry()), Reply::Refused(_)));
        assert!(matches!(world.answer("k1", FINISH), Reply::Refused(_)));
        assert!(!world.advice().contains("meshctl run retry"), "{}", world.advice());
        world.moves(kind, WEST);
        assert_eq!(world.gives(&retry()), Reply::Ok);
        assert_eq!(world.answer("k1", FINISH), Reply::Ok);
    }
}

#[test]
fn the_clean_up_keeps_writes_that_a_failover_left_in_the_old_region() {
    let mut world = World::may_finish();
    world.moves(PlanKind::Switchover, EAST);
    world.moves(PlanKind::Failover, WEST);
    assert_eq!(world.gives(&retry()), Reply::Ok);
    assert_eq!((world.answer("k1", FINISH), world.answer("k2", FINISH)), (Reply::Ok, Reply::Ok));
    world.play(10);
    assert!(world.ran.is_empty() && world.discard_subject(EAST).starts_with("discard-writes"));
}

#[test]
fn nobody_can_skip_the_move_or_a_question() {
    let mut world = World::new();
    world.play(5);
    world.moves(PlanKind::Switchover, WEST);
    for step in ["prepare.inventory", CUTOVER, MOVE, FINISH] {
        let subject = auth::skip_subject(&run_id(), &step.parse().expect("a name"), &HASH);
        assert!(matches!(world.signs("k1", &subject), Reply::Refused(_)), "{step}");
    }
}

#[test]
fn a_manifest_cannot_take_away_what_a_migration_still_needs() {
    let mut world = World::ready();
    let changes: [fn(&mut Manifest); 4] = [
        |manifest| manifest.migration = None,
        |manifest| manifest.migration.iter_mut().for_each(|migration| migration.data.clear()),
        |manifest| manifest.traffic.clear(),
        |manifest| manifest.objectives.rto *= 2,
    ];
    let replies = changes.map(|change| {
        let mut manifest = Box::new(world.fleet.services[&service("maip")].manifest.clone());
        change(&mut manifest);
        let (source, by) = ("c".to_owned(), "ann".to_owned());
        match world.gives(&Command::ApplyManifest { manifest, source, by, expected_version: 2 }) {
            Reply::Refused(refusal) => Some(refusal.code),
            _ => None,
        }
    });
    let conflict = Some(RefusalCode::Conflict);
    assert_eq!(replies, [conflict, conflict, conflict, None]);
}

#[test]
fn during_an_outage_nobody_is_advised_to_cut_over() {
    let mut world = World::ready();
    assert!(world.advice().contains("meshctl migrate cutover"));
    let episodes = &mut world.fleet.services.get_mut(&service("maip")).expect("the service").episodes;
    let mut outage = episodes[&alerts::Kind::Approval].clone();
    outage.text = "maip is down".to_owned();
    episodes.insert(alerts::Kind::Outage, outage);
    assert!(!world.advice().contains("Move maip to us-west-2:\n  meshctl migrate cutover"), "{}", world.advice());
}

#[test]
fn the_old_region_is_not_removed_while_a_name_may_lead_clients_there() {
    let mut world = World::may_finish();
    let episodes = &mut world.fleet.services.get_mut(&service("maip")).expect("the service").episodes;
    let drift = episodes[&alerts::Kind::Approval].clone();
    episodes.insert(alerts::Kind::DnsDrift, drift);
    world.ran.clear();
    assert_eq!((world.answer("k1", FINISH), world.answer("k2", FINISH)), (Reply::Ok, Reply::Ok));
    world.play(10);
    assert!(world.ran.is_empty() && matches!(world.state("clean-up.backup"), WorkState::Failed { .. }));
}
