use std::collections::BTreeSet;
use std::time::Duration;

use super::*;
use crate::fixtures::{EAST, WEST, fleet, maip, region, service};
use crate::manifest::steps::{OnFailure, Procedure, ProcedureStep, Question, Soak};
use crate::manifest::{Fence, Fencing};
use crate::planner::{Evidence, is_genuine, plan_failover, plan_switchover};

fn task(run: &str) -> Task {
    Task {
        region: Side::Source,
        run: Some(run.to_owned()),
        check: None,
        expect: None,
        undo: None,
        repeatable: false,
        save: None,
        timeout: Duration::from_secs(60),
        on_failure: OnFailure::Hold,
    }
}

fn custom(name: &str, place: Place) -> CustomStep {
    CustomStep { name: name.to_owned(), place, task: task("aws lambda x --region {region} --to {target}") }
}

fn with(manifest: Manifest) -> Service {
    Service { manifest, ..fleet().services[&service("maip")].clone() }
}

fn plan(steps: Vec<CustomStep>) -> Plan {
    let moved = with(Manifest { steps, ..maip() });
    let plan = plan_failover(&moved, &region(WEST), &Evidence::default()).expect("a plan");
    assert_eq!(is_genuine(&moved, &plan), Ok(true));
    plan
}

fn after(plan: &Plan, id: &str) -> BTreeSet<String> {
    let step = plan.step(&StepId::new(id).expect("a name")).unwrap_or_else(|| panic!("no step {id}"));
    step.after.iter().map(ToString::to_string).collect()
}

#[test]
fn a_step_after_the_fence_is_done_before_anybody_may_write() {
    let plan = plan(vec![custom("stop-orders", Place::After("fence".to_owned()))]);
    assert_eq!(after(&plan, "stop-orders"), ["rds-fence-database", "rds-reboot-database"].map(str::to_owned).into());
    assert!(after(&plan, "rds-await-caught-up-database").contains("stop-orders"), "all that follows waits for it");
    let step = plan.step(&StepId::new("stop-orders").expect("a name")).expect("planned");
    let Action::RunProgram { program } = &step.action else { panic!("{:?}", step.action) };
    assert_eq!(program.run, ["aws", "lambda", "x", "--region", EAST, "--to", WEST]);
    assert_eq!((step.region.as_str(), step.reversibility), (EAST, Reversibility::OneWay));
    assert!(
        plan.warnings.iter().any(|warning| warning.contains("stop-orders runs in us-east-1")),
        "{:?}",
        plan.warnings
    );
}

#[test]
fn clients_write_in_the_old_region_until_the_steps_before_the_fence_are_done() {
    for place in ["fence", "rds-fence-database"] {
        let steps = vec![custom("drain", Place::Before(place.to_owned()))];
        let mut manifest = Manifest { steps, ..maip() };
        let mut record = manifest.traffic[0].clone();
        (record.name, record.record, record.follows_writer) = ("db".to_owned(), "db.maip.example.com".to_owned(), true);
        manifest.traffic.push(record);
        let plan = plan_switchover(&with(manifest), &region(WEST)).expect("a plan");
        assert!(after(&plan, "rds-fence-database").contains("drain"));
        assert!(after(&plan, "route53-replace-db").contains("drain"), "the writer's name leads to a replica too early");
    }
}

#[test]
fn a_region_that_closes_by_its_lease_alone_has_a_place_before_and_after_it_closes() {
    let steps =
        vec![custom("drain", Place::Before("fence".to_owned())), custom("own", Place::After("fence".to_owned()))];
    let fences = vec![Fence::LeaseEndpoint { reaction: Duration::from_secs(5) }];
    let fence = Fencing { fences, ..Fencing::default() };
    let moved = with(Manifest { steps, fence, resources: Vec::new(), ..maip() });
    let plan = plan_failover(&moved, &region(WEST), &Evidence::default()).expect("a plan");
    assert!(after(&plan, "grant").contains("drain"), "the lease ends only when all that the grant waits for is done");
    assert!(!after(&plan, "drain").contains("grant"));
    assert_eq!(after(&plan, "own"), ["grant".to_owned()].into());
}

#[test]
fn steps_of_one_place_go_one_after_another() {
    let before = |name| custom(name, Place::Before("traffic".to_owned()));
    let behind = |name| custom(name, Place::After("traffic".to_owned()));
    let plan = plan(vec![before("first"), before("second"), behind("third"), behind("fourth")]);
    assert!(after(&plan, "second").contains("first"));
    assert!(after(&plan, "route53-replace-api").is_superset(&["first", "second"].map(str::to_owned).into()));
    assert!(after(&plan, "fourth").contains("third") && !after(&plan, "third").contains("fourth"));
    assert!(after(&plan, "http-verify-api").is_superset(&["third", "fourth"].map(str::to_owned).into()));
}

#[test]
fn a_step_stands_beside_a_step_by_its_id_also_beside_another_of_the_team_s_own() {
    let plan = plan(vec![
        custom("a", Place::Before("rds-promote-database".to_owned())),
        custom("b", Place::After("a".to_owned())),
    ]);
    assert_eq!(after(&plan, "a"), ["grant".to_owned()].into());
    assert!(after(&plan, "rds-promote-database").is_superset(&["a", "b"].map(str::to_owned).into()));
}

#[test]
fn every_place_makes_a_plan_that_can_be_committed() {
    for (kind, _) in KINDS {
        for place in [Place::Before((*kind).to_owned()), Place::After((*kind).to_owned())] {
            let moved = with(Manifest { steps: vec![custom("own", place.clone())], ..maip() });
            let west = region(WEST);
            for plan in [plan_failover(&moved, &west, &Evidence::default()), plan_switchover(&moved, &west)] {
                let plan = plan.unwrap_or_else(|error| panic!("{place:?}: {error}"));
                assert_eq!(plan.check(), Ok(()), "{place:?}");
                assert!(plan.step(&StepId::new("own").expect("a name")).is_some());
            }
        }
    }
}

#[test]
fn a_place_that_no_failover_has_is_found_when_the_manifest_is_applied() {
    let fault = |steps| misplaced(&Manifest { steps, ..maip() });
    assert_eq!(fault(vec![custom("a", Place::After("grant".to_owned()))]), None);
    let (number, reason) = fault(vec![
        custom("a", Place::After("grant".to_owned())),
        custom("b", Place::After("rds-promote-other".to_owned())),
    ])
    .expect("a fault");
    assert!(number == 1 && reason.contains("rds-promote-database"), "{reason}");
    let doubled = fault(vec![custom("grant", Place::After("fence".to_owned()))]).expect("a fault");
    assert!(doubled.1.contains("rename it"), "{}", doubled.1);
}

fn procedure(steps: Vec<ProcedureStep>) -> Service {
    let procedure = Procedure { name: "migrate".to_owned(), description: String::new(), steps };
    with(Manifest { procedures: vec![procedure], ..maip() })
}

#[test]
fn a_procedure_goes_step_by_step_and_hands_outputs_on() {
    let task = |name: &str, task: Task| ProcedureStep { name: name.to_owned(), does: Does::Task(task) };
    let zone = Task { save: Some("ZONE".to_owned()), repeatable: true, ..self::task("aws route53 list") };
    let steps = vec![
        task("zone", zone.clone()),
        ProcedureStep {
            name: "soak".to_owned(),
            does: Does::Wait(Soak { lasting: Duration::from_secs(24 * 3600), gates: Vec::new() }),
        },
        ProcedureStep { name: "sign-off".to_owned(), does: Does::Approve(Question::new("tested")) },
        task("lower-ttl", self::task("aws route53 change --id $ZONE")),
    ];
    let moved = procedure(steps);
    let plan = plan_procedure(&moved, "migrate").expect("a plan");
    assert_eq!((plan.kind, plan.procedure.as_deref()), (PlanKind::Procedure, Some("migrate")));
    assert_eq!(is_genuine(&moved, &plan), Ok(true));
    assert_eq!(after(&plan, "lower-ttl"), ["sign-off".to_owned()].into());
    assert_eq!(plan.steps[1].title, "soak: wait 24h");
    let Action::RunProgram { program } = &plan.steps[3].action else { panic!("{:?}", plan.steps[3]) };
    assert_eq!(program.inputs["ZONE"].as_str(), "zone");
    let unknown = plan_procedure(&moved, "other").expect_err("there is none");
    assert!(unknown.to_string().contains("its procedures: migrate"), "{unknown}");
    let unsaved = procedure(vec![task("a", self::task("aws x $ZONE")), task("zone", zone)]);
    assert!(
        plan_procedure(&unsaved, "migrate").expect_err("too early").to_string().contains("no earlier step saves ZONE")
    );
}

#[test]
fn only_a_switchover_drains_and_only_after_all_else_and_the_ttl() {
    let drain = |name| custom(name, Place::After("switchover".to_owned()));
    let steps = vec![drain("first"), drain("second"), custom("own", Place::After("notice".to_owned()))];
    let forced = plan(steps.clone());
    assert!(forced.steps.iter().all(|step| !["first", "second", BEFORE_DRAIN].contains(&step.id.as_str())));
    assert!(forced.warnings.iter().all(|warning| !warning.contains("step first")), "{:?}", forced.warnings);
    let planned = plan_switchover(&with(Manifest { steps, ..maip() }), &region(WEST)).expect("a plan");
    let (draining, moving): (Vec<&Step>, Vec<&Step>) = planned.steps.iter().partition(|step| planned.drains(step));
    assert_eq!(draining.iter().map(|step| step.id.as_str()).collect::<Vec<_>>(), [BEFORE_DRAIN, "first", "second"]);
    assert_eq!(draining[0].action, Action::Wait { lasting: Duration::from_secs(60), gates: Vec::new() });
    let waited_for = ancestors(&planned.steps, &[draining[0].id.clone()].into());
    assert_eq!(waited_for, moving.iter().map(|step| step.id.clone()).collect());
    assert!(after(&planned, "second").contains("first"));
}

#[test]
fn no_step_of_the_team_s_own_can_pass_for_the_wait_before_a_drain() {
    let steps = vec![custom(BEFORE_DRAIN, Place::Before("fence".to_owned()))];
    assert!(misplaced(&Manifest { steps, ..maip() }).is_some_and(|(_, reason)| reason.contains("rename it")));
}
