use std::collections::BTreeSet;
use std::time::Duration;

use super::*;
use crate::fixtures::{EAST, WEST, cluster, region, service, shop};
use crate::manifest::steps::{ApprovalPrompt, OnFailure, Procedure, ProcedureStep, Soak};
use crate::manifest::{Fence, Fencing};
use crate::planner::{LossEvidence, is_reproducible, plan_failover, plan_switchover};

fn task(run: &str) -> Task {
    Task {
        region: TaskRegion::Source,
        run: Some(run.to_owned()),
        check: None,
        expect: None,
        undo: None,
        repeatable: false,
        save: None,
        timeout: Duration::from_secs(60),
        on_failure: OnFailure::Block,
    }
}

fn custom(name: &str, position: StepPosition) -> CustomStep {
    CustomStep { name: name.to_owned(), position, task: task("aws lambda x --region {region} --to {target}") }
}

fn service_with(manifest: Manifest) -> Service {
    Service { manifest, ..cluster().services[&service("shop")].clone() }
}

fn plan(steps: Vec<CustomStep>) -> Plan {
    let subject = service_with(Manifest { steps, ..shop() });
    let plan = plan_failover(&subject, &region(WEST), &LossEvidence::default()).expect("a plan");
    assert_eq!(is_reproducible(&subject, &plan), Ok(true));
    plan
}

fn after(plan: &Plan, id: &str) -> BTreeSet<String> {
    let step = plan.step(&StepId::new(id).expect("a name")).unwrap_or_else(|| panic!("no step {id}"));
    step.after.iter().map(ToString::to_string).collect()
}

#[test]
fn a_step_after_the_fence_is_done_before_anybody_may_write() {
    let plan = plan(vec![custom("stop-orders", StepPosition::After("fence".to_owned()))]);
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
    for position in ["fence", "rds-fence-database"] {
        let steps = vec![custom("drain", StepPosition::Before(position.to_owned()))];
        let mut manifest = Manifest { steps, ..shop() };
        let mut record = manifest.traffic[0].clone();
        (record.name, record.record, record.tracks_writer) = ("db".to_owned(), "db.shop.example.com".to_owned(), true);
        manifest.traffic.push(record);
        let plan = plan_switchover(&service_with(manifest), &region(WEST)).expect("a plan");
        assert!(after(&plan, "rds-fence-database").contains("drain"));
        assert!(after(&plan, "route53-replace-db").contains("drain"), "the writer's name leads to a replica too early");
    }
}

#[test]
fn custom_steps_can_surround_a_lease_only_fence() {
    let steps = vec![
        custom("drain", StepPosition::Before("fence".to_owned())),
        custom("own", StepPosition::After("fence".to_owned())),
    ];
    let fences = vec![Fence::LeaseEndpoint { reaction: Duration::from_secs(5) }];
    let fence = Fencing { fences, ..Fencing::default() };
    let subject = service_with(Manifest { steps, fence, resources: Vec::new(), ..shop() });
    let plan = plan_failover(&subject, &region(WEST), &LossEvidence::default()).expect("a plan");
    assert!(after(&plan, "grant").contains("drain"), "the lease ends only when all that the grant waits for is done");
    assert!(!after(&plan, "drain").contains("grant"));
    assert_eq!(after(&plan, "own"), ["grant".to_owned()].into());
}

#[test]
fn steps_at_the_same_position_run_in_sequence() {
    let before = |name| custom(name, StepPosition::Before("traffic".to_owned()));
    let behind = |name| custom(name, StepPosition::After("traffic".to_owned()));
    let plan = plan(vec![before("first"), before("second"), behind("third"), behind("fourth")]);
    assert!(after(&plan, "second").contains("first"));
    assert!(after(&plan, "route53-replace-api").is_superset(&["first", "second"].map(str::to_owned).into()));
    assert!(after(&plan, "fourth").contains("third") && !after(&plan, "third").contains("fourth"));
    assert!(after(&plan, "http-verify-api").is_superset(&["third", "fourth"].map(str::to_owned).into()));
}

#[test]
fn a_custom_step_can_anchor_to_any_step_id() {
    let plan = plan(vec![
        custom("a", StepPosition::Before("rds-promote-database".to_owned())),
        custom("b", StepPosition::After("a".to_owned())),
    ]);
    assert_eq!(after(&plan, "a"), ["grant".to_owned()].into());
    assert!(after(&plan, "rds-promote-database").is_superset(&["a", "b"].map(str::to_owned).into()));
}

#[test]
fn every_position_yields_a_valid_plan() {
    for (kind, _) in STEP_KINDS {
        for position in [StepPosition::Before((*kind).to_owned()), StepPosition::After((*kind).to_owned())] {
            let subject = service_with(Manifest { steps: vec![custom("own", position.clone())], ..shop() });
            let west = region(WEST);
            for plan in [plan_failover(&subject, &west, &LossEvidence::default()), plan_switchover(&subject, &west)] {
                let plan = plan.unwrap_or_else(|error| panic!("{position:?}: {error}"));
                assert_eq!(plan.check(), Ok(()), "{position:?}");
                assert!(plan.step(&StepId::new("own").expect("a name")).is_some());
            }
        }
    }
}

#[test]
fn an_unknown_anchor_is_reported_when_the_manifest_is_applied() {
    let fault = |steps| find_misplaced_step(&Manifest { steps, ..shop() });
    assert_eq!(fault(vec![custom("a", StepPosition::After("grant".to_owned()))]), None);
    let (number, reason) = fault(vec![
        custom("a", StepPosition::After("grant".to_owned())),
        custom("b", StepPosition::After("rds-promote-other".to_owned())),
    ])
    .expect("a fault");
    assert!(number == 1 && reason.contains("rds-promote-database"), "{reason}");
    let duplicate = fault(vec![custom("grant", StepPosition::After("fence".to_owned()))]).expect("a fault");
    assert!(duplicate.1.contains("rename it"), "{}", duplicate.1);
}

fn procedure(steps: Vec<ProcedureStep>) -> Service {
    let procedure = Procedure { name: "migrate".to_owned(), description: String::new(), steps };
    service_with(Manifest { procedures: vec![procedure], ..shop() })
}

#[test]
fn a_procedure_runs_in_sequence_and_passes_outputs() {
    let task = |name: &str, task: Task| ProcedureStep { name: name.to_owned(), action: ProcedureAction::Task(task) };
    let zone = Task { save: Some("ZONE".to_owned()), repeatable: true, ..self::task("aws route53 list") };
    let steps = vec![
        task("zone", zone.clone()),
        ProcedureStep {
            name: "soak".to_owned(),
            action: ProcedureAction::Wait(Soak { duration: Duration::from_secs(24 * 3600), gates: Vec::new() }),
        },
        ProcedureStep { name: "sign-off".to_owned(), action: ProcedureAction::Approve(ApprovalPrompt::new("tested")) },
        task("lower-ttl", self::task("aws route53 change --id $ZONE")),
    ];
    let subject = procedure(steps);
    let plan = plan_procedure(&subject, "migrate").expect("a plan");
    assert_eq!((plan.kind, plan.procedure.as_deref()), (PlanKind::Procedure, Some("migrate")));
    assert_eq!(is_reproducible(&subject, &plan), Ok(true));
    assert_eq!(after(&plan, "lower-ttl"), ["sign-off".to_owned()].into());
    assert_eq!(plan.steps[1].title, "soak: wait 24h");
    let Action::RunProgram { program } = &plan.steps[3].action else { panic!("{:?}", plan.steps[3]) };
    assert_eq!(program.inputs["ZONE"].as_str(), "zone");
    let unknown = plan_procedure(&subject, "other").expect_err("there is none");
    assert!(unknown.to_string().contains("its procedures: migrate"), "{unknown}");
    let unsaved = procedure(vec![task("a", self::task("aws x $ZONE")), task("zone", zone)]);
    assert!(
        plan_procedure(&unsaved, "migrate").expect_err("too early").to_string().contains("no earlier step saves ZONE")
    );
}

#[test]
fn only_a_switchover_drains_and_only_after_all_else_and_the_ttl() {
    let drain = |name| custom(name, StepPosition::After("switchover".to_owned()));
    let steps = vec![drain("first"), drain("second"), custom("own", StepPosition::After("notification".to_owned()))];
    let forced = plan(steps.clone());
    assert!(forced.steps.iter().all(|step| !["first", "second", BEFORE_DRAIN].contains(&step.id.as_str())));
    assert!(forced.warnings.iter().all(|warning| !warning.contains("step first")), "{:?}", forced.warnings);
    let planned = plan_switchover(&service_with(Manifest { steps, ..shop() }), &region(WEST)).expect("a plan");
    let (draining, moving): (Vec<&Step>, Vec<&Step>) = planned.steps.iter().partition(|step| planned.is_drain(step));
    assert_eq!(draining.iter().map(|step| step.id.as_str()).collect::<Vec<_>>(), [BEFORE_DRAIN, "first", "second"]);
    assert_eq!(draining[0].action, Action::Wait { duration: Duration::from_secs(60), gates: Vec::new() });
    let waited_for = ancestors(&planned.steps, &[draining[0].id.clone()].into());
    assert_eq!(waited_for, moving.iter().map(|step| step.id.clone()).collect());
    assert!(after(&planned, "second").contains("first"));
}

#[test]
fn a_custom_step_cannot_use_the_name_of_the_drain_wait() {
    let steps = vec![custom(BEFORE_DRAIN, StepPosition::Before("fence".to_owned()))];
    assert!(find_misplaced_step(&Manifest { steps, ..shop() }).is_some_and(|(_, reason)| reason.contains("rename it")));
}
