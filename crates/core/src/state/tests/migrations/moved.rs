//! A migration acts on where the service is now, not on where its own steps have put it.

use super::*;
use crate::alerts;

impl Harness {
    /// Another run moves the service, and ends.
    fn move_service(&mut self, kind: PlanKind, to: &str) {
        let (shop, to) = (&self.cluster.services[&service("shop")], region(to));
        let plan = match kind {
            PlanKind::Failover => planner::plan_failover(shop, &to, &Default::default()),
            _ => planner::plan_switchover(shop, &to),
        };
        self.start(plan.expect("a plan"), "bob");
        self.run_until("it has moved", |harness| harness.active() == to.as_str());
        self.advance(10);
        self.executed.clear();
    }

    fn apply(&mut self, command: &Command) -> Reply {
        let reply = self.cluster.apply(at(self.second), command).reply;
        self.advance(10);
        reply
    }

    fn sign(&mut self, key: &str, subject: &str) -> Reply {
        let approval = approval(key, subject, self.second + 600);
        self.apply(&Command::Approve { run: run_id(), approval, by: key.to_owned() })
    }

    /// What two people sign to discard the writes that the migration is blocked on.
    fn discard_subject(&self, expected_region: &str) -> String {
        let RunState::Blocked { need: RequiredAction::Discard { region, since, .. }, .. } = &run(&self.cluster).state
        else {
            panic!("{:?}", run(&self.cluster).state)
        };
        assert_eq!(region.as_str(), expected_region);
        auth::discard_subject(&run_id(), &HASH, region, *since)
    }

    fn alert_text(&self) -> String {
        alerts::conditions(&self.cluster, at(self.second)).iter().map(alerts::AlertCondition::full_text).collect()
    }

    fn ready_to_finish() -> Self {
        let mut harness = Self::cut_over();
        harness.run_until("the old region is asked for", |harness| harness.awaits_approval(FINISH));
        harness
    }
}

fn abort() -> Command {
    Command::Abort { run: run_id(), by: "ann".to_owned(), reason: "errors".to_owned() }
}

fn retry() -> Command {
    Command::Retry { run: run_id(), by: "ann".to_owned() }
}

#[test]
fn a_rollback_after_a_failover_back_keeps_the_only_copy_until_two_people_discard_it() {
    let mut harness = Harness::ready_to_finish();
    harness.move_service(PlanKind::Failover, EAST);
    assert_eq!(harness.apply(&abort()), Reply::Ok);
    let subject = harness.discard_subject(WEST);
    assert_eq!((harness.apply(&retry()), harness.sign("k1", &subject)), (Reply::Ok, Reply::Ok));
    assert_eq!(harness.executed, [""; 0], "neither a retry nor one person removes the new region");
    assert_eq!(harness.sign("k2", &subject), Reply::Ok);
    assert_eq!(harness.executed, ["terraform destroy us-west-2"]);
    assert_eq!(run(&harness.cluster).state, RunState::Compensated);
}

#[test]
fn a_rollback_after_a_switchover_back_needs_nobody() {
    let mut harness = Harness::ready_to_finish();
    harness.move_service(PlanKind::Switchover, EAST);
    harness.assert_rolls_back("the switchover has copied everything");
    assert_eq!(harness.executed, ["terraform destroy us-west-2"]);
}

#[test]
fn an_abort_after_a_move_to_the_new_region_removes_nothing() {
    for kind in [PlanKind::Failover, PlanKind::Switchover] {
        let mut harness = Harness::ready();
        harness.move_service(kind, WEST);
        assert!(harness.alert_text().contains("us-west-2 serves shop now"), "{}", harness.alert_text());
        assert_eq!(harness.apply(&abort()), Reply::Ok);
        assert!(matches!(run(&harness.cluster).state, RunState::Refused { .. }), "it is not back as before");
        assert_eq!((harness.executed.len(), harness.active()), (0, WEST));
    }
}

#[test]
fn a_failover_during_a_rollback_stops_the_removal_of_its_target() {
    let mut harness = Harness::ready();
    harness.hanging_action = Some("run-program");
    harness.apply(&abort());
    assert_eq!(engine::cancellable_intents(&harness.cluster), []);
    let failover = start(&harness.cluster, WEST);
    harness.apply(&failover);
    let (step, direction, intent) = run(&harness.cluster).open_intents().next().expect("the removal runs");
    assert_eq!(engine::cancellable_intents(&harness.cluster), [(service("shop"), intent.agent.clone(), intent.seq)]);
    let promotes =
        |run: &Run| run.steps.iter().any(|(id, it)| id.as_str().contains("promote") && it.forward.started_at.is_some());
    assert!(!harness.cluster.runs.values().any(promotes), "the region is not opened while it is being removed");
    let (step, seq, outcome) = (step.id.clone(), intent.seq, outcome(OutcomeResult::Unknown));
    harness.hanging_action = None;
    harness.executed.clear();
    harness.apply(&Command::FinishIntent { run: run_id(), step, direction, seq, outcome });
    harness.run_until("it has moved", |harness| harness.active() == WEST);
    assert_eq!(harness.apply(&retry()), Reply::Ok);
    assert!(
        harness.executed.is_empty() && matches!(run(&harness.cluster).state, RunState::Blocked { .. }),
        "{:?}",
        harness.executed
    );
}

#[test]
fn no_copy_overwrites_the_region_that_serves() {
    let mut harness = Harness::ready();
    harness.move_service(PlanKind::Failover, WEST);
    assert_eq!(harness.apply(&retry()), Reply::Ok);
    harness.second += 7 * 3_600;
    harness.advance(5);
    assert!(matches!(harness.state("copy.again-files"), ExecutionState::Failed { .. }) && harness.executed.is_empty());
}

#[test]
fn a_switchover_does_not_copy_over_writes_that_a_failover_left() {
    let mut harness = Harness::ready();
    harness.move_service(PlanKind::Failover, WEST);
    let plan = planner::plan_switchover(&harness.cluster.services[&service("shop")], &region(EAST)).expect("a plan");
    harness.start(plan, "bob");
    harness.advance(30);
    assert_eq!((harness.executed.len(), harness.active()), (0, WEST));
    let back = harness.cluster.runs.values().find(|run| run.plan.kind == PlanKind::Switchover).expect("the switchover");
    assert!(matches!(back.state, RunState::Blocked { need: RequiredAction::Discard { .. }, .. }), "{:?}", back.state);
}

#[test]
fn a_migration_cannot_be_retried_or_finished_while_the_old_region_serves() {
    for kind in [PlanKind::Failover, PlanKind::Switchover] {
        let mut harness = Harness::ready_to_finish();
        harness.move_service(kind, EAST);
        assert!(matches!(harness.apply(&retry()), Reply::Refused(_)));
        assert!(matches!(harness.approve("k1", FINISH), Reply::Refused(_)));
        assert!(!harness.alert_text().contains("meshctl run retry"), "{}", harness.alert_text());
        harness.move_service(kind, WEST);
        assert_eq!(harness.apply(&retry()), Reply::Ok);
        assert_eq!(harness.approve("k1", FINISH), Reply::Ok);
    }
}

#[test]
fn the_cleanup_keeps_writes_that_a_failover_left_in_the_old_region() {
    let mut harness = Harness::ready_to_finish();
    harness.move_service(PlanKind::Switchover, EAST);
    harness.move_service(PlanKind::Failover, WEST);
    assert_eq!(harness.apply(&retry()), Reply::Ok);
    assert_eq!((harness.approve("k1", FINISH), harness.approve("k2", FINISH)), (Reply::Ok, Reply::Ok));
    harness.advance(10);
    assert!(harness.executed.is_empty() && harness.discard_subject(EAST).starts_with("discard-writes"));
}

#[test]
fn nobody_can_skip_the_move_or_an_approval() {
    let mut harness = Harness::new();
    harness.advance(5);
    harness.move_service(PlanKind::Switchover, WEST);
    for step in ["prepare.inventory", CUTOVER, MOVE, FINISH] {
        let subject = auth::skip_subject(&run_id(), &step.parse().expect("a name"), &HASH);
        assert!(matches!(harness.sign("k1", &subject), Reply::Refused(_)), "{step}");
    }
}

#[test]
fn a_manifest_cannot_take_away_what_a_migration_still_needs() {
    let mut harness = Harness::ready();
    let changes: [fn(&mut Manifest); 4] = [
        |manifest| manifest.migration = None,
        |manifest| manifest.migration.iter_mut().for_each(|migration| migration.data.clear()),
        |manifest| manifest.traffic.clear(),
        |manifest| manifest.objectives.rto *= 2,
    ];
    let replies = changes.map(|change| {
        let mut manifest = Box::new(harness.cluster.services[&service("shop")].manifest.clone());
        change(&mut manifest);
        let (source, by) = ("c".to_owned(), "ann".to_owned());
        match harness.apply(&Command::ApplyManifest { manifest, source, by, expected_version: 2 }) {
            Reply::Refused(refusal) => Some(refusal.code),
            _ => None,
        }
    });
    let conflict = Some(RefusalCode::Conflict);
    assert_eq!(replies, [conflict, conflict, conflict, None]);
}

#[test]
fn during_an_outage_nobody_is_advised_to_cut_over() {
    let mut harness = Harness::ready();
    assert!(harness.alert_text().contains("meshctl migrate cutover"));
    let alerts = &mut harness.cluster.services.get_mut(&service("shop")).expect("the service").alerts;
    let mut outage = alerts[&alerts::AlertKind::Approval].clone();
    outage.text = "shop is down".to_owned();
    alerts.insert(alerts::AlertKind::Outage, outage);
    assert!(
        !harness.alert_text().contains("Move shop to us-west-2:\n  meshctl migrate cutover"),
        "{}",
        harness.alert_text()
    );
}

#[test]
fn the_old_region_is_not_removed_while_a_name_may_lead_clients_there() {
    let mut harness = Harness::ready_to_finish();
    let alerts = &mut harness.cluster.services.get_mut(&service("shop")).expect("the service").alerts;
    let drift = alerts[&alerts::AlertKind::Approval].clone();
    alerts.insert(alerts::AlertKind::DnsDrift, drift);
    harness.executed.clear();
    assert_eq!((harness.approve("k1", FINISH), harness.approve("k2", FINISH)), (Reply::Ok, Reply::Ok));
    harness.advance(10);
    assert!(harness.executed.is_empty() && matches!(harness.state("cleanup.backup"), ExecutionState::Failed { .. }));
}
