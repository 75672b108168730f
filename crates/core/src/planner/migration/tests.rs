use std::collections::BTreeSet;

use super::*;
use crate::fixtures::{EAST, WEST, cluster, region, service, shop};
use crate::manifest::migration::DataCopy;
use crate::manifest::steps::{OnFailure, ProcedureAction, Soak, Task, TaskRegion};
use crate::manifest::{Fence, Fencing};
use crate::planner::validation::check;
use crate::planner::{LossEvidence, is_reproducible, plan_failover};

fn task(run: &str, save: Option<&str>) -> ProcedureAction {
    ProcedureAction::Task(Task {
        region: TaskRegion::Target,
        run: Some(run.to_owned()),
        check: None,
        expect: None,
        undo: None,
        repeatable: true,
        save: save.map(str::to_owned),
        timeout: Duration::from_secs(60),
        on_failure: OnFailure::Block,
    })
}

fn step(name: &str, action: ProcedureAction) -> ProcedureStep {
    ProcedureStep { name: name.to_owned(), action }
}

fn migration() -> Migration {
    Migration {
        approvers: BTreeSet::from(["ann".to_owned(), "bob".to_owned()]),
        prepare: vec![step("account", task("aws sts", Some("ACCOUNT"))), step("vpn", task("ping", None))],
        build: vec![
            step("network", task("terraform apply $ACCOUNT", None)),
            step("functions", task("terraform", None)),
        ],
        data: vec![DataCopy {
            name: "files".to_owned(),
            copy: "copy {source} {target}".to_owned(),
            verify: Some("verify {source} {target}".to_owned()),
            reverse_copy: Some("copy --only-changes {source} {target}".to_owned()),
            timeout: Duration::from_secs(3600),
        }],
        test: vec![step("load", task("ab", None))],
        ttl_lead_time: Duration::from_secs(86_400),
        watch: Duration::from_secs(86_400),
        gates: Vec::new(),
        retain_source: Duration::from_secs(604_800),
        cleanup: vec![step("backup", task("aws backup", None))],
    }
}

fn with(change: impl FnOnce(&mut Migration)) -> Manifest {
    let mut migration = migration();
    change(&mut migration);
    Manifest { migration: Some(migration), ..shop() }
}

fn service_with(manifest: Manifest) -> Service {
    Service { manifest, ..cluster().services[&service("shop")].clone() }
}

fn plan() -> Plan {
    let subject = service_with(with(|_| {}));
    let plan = plan_migration(&subject, &region(WEST)).expect("a plan");
    assert_eq!((is_reproducible(&subject, &plan), plan.is_migration()), (Ok(true), true));
    plan
}

fn after(plan: &Plan, id: &str) -> BTreeSet<String> {
    let step = plan.step(&StepId::new(id).expect("a name")).unwrap_or_else(|| panic!("no step {id}"));
    step.after.iter().map(ToString::to_string).collect()
}

fn names(names: &[&str]) -> BTreeSet<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

#[test]
fn each_phase_waits_for_the_one_before_it() {
    let plan = plan();
    assert_eq!(after(&plan, "prepare.vpn"), names(&[]), "the checklist goes in any order");
    assert_eq!(after(&plan, "build.network"), names(&["prepare.account", "prepare.vpn"]));
    assert_eq!(after(&plan, "build.functions"), names(&["build.network"]));
    assert_eq!(after(&plan, "copy.files"), names(&["build.functions"]));
    assert_eq!(after(&plan, "test.load"), names(&["copy.files"]));
    assert_eq!(after(&plan, CUTOVER), names(&["test.load", "ttl.wait"]));
    assert_eq!(after(&plan, FINISH), names(&["watch.way-back", "watch.checks", "finish.retain-source"]));
    assert_eq!(after(&plan, "cleanup.backup"), names(&[FINISH, "watch.back-files"]));
}

#[test]
fn what_a_phase_saves_later_ones_can_use() {
    let plan = plan();
    let built = plan.steps.iter().find(|step| step.id.as_str() == "build.network").expect("planned");
    let Action::RunProgram { program } = &built.action else { panic!("{:?}", built.action) };
    assert_eq!(program.inputs["ACCOUNT"].as_str(), "prepare.account");
    let beside = with(|migration| migration.prepare[1] = step("vpn", task("ping $ACCOUNT", None)));
    let problems = check(&beside);
    assert!(problems.len() == 1 && problems[0].message.contains("no earlier step saves ACCOUNT"), "{problems:?}");
}

#[test]
fn a_switchover_copies_while_clients_write_and_the_rest_before_the_target_may() {
    let subject = service_with(with(|_| {}));
    let plan = plan_switchover(&subject, &region(WEST)).expect("a plan");
    assert!(after(&plan, "rds-fence-database").contains("copy-files"));
    assert!(after(&plan, "last-files").contains("rds-await-caught-up-database"));
    assert!(after(&plan, "grant").is_superset(&names(&["last-files", "verify-files", "back-files"])));
    assert_eq!(after(&plan, "back-files"), names(&["verify-files"]));
    let to_west = ["copy-files", "last-files", "verify-files"];
    let copies = plan.steps.iter().filter(|step| to_west.contains(&step.id.as_str()));
    assert!(copies.clone().count() == 3 && copies.into_iter().all(|step| step.region == region(WEST)));
}

#[test]
fn a_failover_warns_of_uncopied_data() {
    let subject = service_with(with(|_| {}));
    let plan = plan_failover(&subject, &region(WEST), &LossEvidence::default()).expect("a plan");
    assert_eq!(plan.loss, PredictedLoss::Unknown);
    assert!(plan.warnings.iter().any(|warning| warning.contains("files are copied")), "{:?}", plan.warnings);
    assert!(plan.step(&StepId::new("copy-files").expect("a name")).is_none(), "a lost region cannot be copied");
}

#[test]
fn an_invalid_migration_is_refused_when_the_manifest_is_applied() {
    let problems = |manifest: Manifest| -> Vec<String> {
        check(&manifest).into_iter().map(|problem| format!("{}: {}", problem.path, problem.message)).collect()
    };
    assert_eq!(problems(with(|_| {})), Vec::<String>::new());
    let alone = with(|migration| migration.approvers = BTreeSet::from(["ann".to_owned()]));
    assert!(problems(alone)[0].starts_with("migration.approvers: one person"));
    let unseen = with(|migration| migration.gates = vec!["errors".to_owned()]);
    assert_eq!(problems(unseen), ["migration.gates[0]: there is no check \"errors\""]);
    let piped = with(|migration| migration.data[0].verify = Some("copy | cat".to_owned()));
    assert!(problems(piped)[0].starts_with("migration.data[0].verify: it has a pipe"));
    let soaks = (0..60).map(|index| {
        step(
            &format!("soak-{index}"),
            ProcedureAction::Wait(Soak { duration: Duration::from_secs(1), gates: Vec::new() }),
        )
    });
    let long = with(|migration| migration.test = soaks.collect());
    assert!(problems(long)[0].contains("at most 64 are allowed"));
    // A region that is fenced only by its lease may be written again as soon as it is fenced.
    let fences = vec![Fence::LeaseEndpoint { reaction: Duration::from_secs(5) }];
    let fence = Fencing { fences, ..Fencing::default() };
    let lease_only = Manifest { fence, resources: Vec::new(), ..with(|_| {}) };
    assert!(
        problems(lease_only)[0].starts_with("migration.data: its last part can be copied only while nobody writes")
    );
}

#[test]
fn a_migration_needs_a_manifest_section_and_another_region() {
    let error = plan_migration(&service_with(shop()), &region(WEST)).expect_err("there is none");
    assert_eq!(error, PlanError::NoMigration { service: service("shop") });
    assert!(matches!(plan_migration(&service_with(with(|_| {})), &region(EAST)), Err(PlanError::AlreadyActive { .. })));
}
