use std::collections::BTreeSet;

use super::*;
use crate::fixtures::{EAST, WEST, fleet, maip, region, service};
use crate::manifest::migration::Copied;
use crate::manifest::steps::{Does, OnFailure, Side, Soak, Task};
use crate::manifest::{Fence, Fencing};
use crate::planner::validation::check;
use crate::planner::{Evidence, is_genuine, plan_failover};

fn task(run: &str, save: Option<&str>) -> Does {
    Does::Task(Task {
        region: Side::Target,
        run: Some(run.to_owned()),
        check: None,
        expect: None,
        undo: None,
        repeatable: true,
        save: save.map(str::to_owned),
        timeout: Duration::from_secs(60),
        on_failure: OnFailure::Hold,
    })
}

fn step(name: &str, does: Does) -> ProcedureStep {
    ProcedureStep { name: name.to_owned(), does }
}

fn migration() -> Migration {
    Migration {
        decided_by: BTreeSet::from(["ann".to_owned(), "bob".to_owned()]),
        prepare: vec![step("account", task("aws sts", Some("ACCOUNT"))), step("vpn", task("ping", None))],
        build: vec![
            step("network", task("terraform apply $ACCOUNT", None)),
            step("functions", task("terraform", None)),
        ],
        data: vec![Copied {
            name: "files".to_owned(),
            copy: "copy {source} {target}".to_owned(),
            verify: Some("verify {source} {target}".to_owned()),
            back: Some("copy --only-changes {source} {target}".to_owned()),
            timeout: Duration::from_secs(3600),
        }],
        test: vec![step("load", task("ab", None))],
        ttl_ahead: Duration::from_secs(86_400),
        watch: Duration::from_secs(86_400),
        gates: Vec::new(),
        keep_old: Duration::from_secs(604_800),
        clean_up: vec![step("backup", task("aws backup", None))],
    }
}

fn with(change: impl FnOnce(&mut Migration)) -> Manifest {
    let mut migration = migration();
    change(&mut migration);
    Manifest { migration: Some(migration), ..maip() }
}

fn of(manifest: Manifest) -> Service {
    Service { manifest, ..fleet().services[&service("maip")].clone() }
}

fn plan() -> Plan {
    let moved = of(with(|_| {}));
    let plan = plan_migration(&moved, &region(WEST)).expect("a plan");
    assert_eq!((is_genuine(&moved, &plan), plan.is_migration()), (Ok(true), true));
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
    assert_eq!(after(&plan, FINISH), names(&["watch.way-back", "watch.checks", "finish.keep-old"]));
    assert_eq!(after(&plan, "clean-up.backup"), names(&[FINISH, "watch.back-files"]));
}

#[test]
fn what_a_phase_saves_later_ones_can_use() {
    let plan = plan();
    let built = plan.steps.iter().find(|step| step.id.as_str() == "build.network").expect("planned");
    let Action::RunProgram { program } = &built.action else { panic!("{:?}", built.action) };
    assert_eq!(program.inputs["ACCOUNT"].as_str(), "prepare.account");
    let beside = with(|migration| migration.prepare[1] = step("vpn", task("ping $ACCOUNT", None)));
    let found = check(&beside);
    assert!(found.len() == 1 && found[0].message.contains("no earlier step saves ACCOUNT"), "{found:?}");
}

#[test]
fn a_switchover_copies_while_clients_write_and_the_rest_before_the_target_may() {
    let moved = of(with(|_| {}));
    let plan = plan_switchover(&moved, &region(WEST)).expect("a plan");
    assert!(after(&plan, "rds-fence-database").contains("copy-files"));
    assert!(after(&plan, "last-files").contains("rds-await-caught-up-database"));
    assert!(after(&plan, "grant").is_superset(&names(&["last-files", "verify-files", "back-files"])));
    assert_eq!(after(&plan, "back-files"), names(&["verify-files"]));
    let to_west = ["copy-files", "last-files", "verify-files"];
    let copies = plan.steps.iter().filter(|step| to_west.contains(&step.id.as_str()));
    assert!(copies.clone().count() == 3 && copies.into_iter().all(|step| step.region == region(WEST)));
}

#[test]
fn a_failover_says_that_it_lacks_what_was_not_copied() {
    let moved = of(with(|_| {}));
    let plan = plan_failover(&moved, &region(WEST), &Evidence::default()).expect("a plan");
    assert_eq!(plan.loss, PredictedLoss::Unknown);
    assert!(plan.warnings.iter().any(|warning| warning.contains("files are copied")), "{:?}", plan.warnings);
    assert!(plan.step(&StepId::new("copy-files").expect("a name")).is_none(), "a lost region cannot be copied");
}

#[test]
fn what_could_not_be_carried_out_is_refused_when_the_manifest_is_applied() {
    let found = |manifest: Manifest| -> Vec<String> {
        check(&manifest).into_iter().map(|problem| format!("{}: {}", problem.path, problem.message)).collect()
    };
    assert_eq!(found(with(|_| {})), Vec::<String>::new());
    let alone = with(|migration| migration.decided_by = BTreeSet::from(["ann".to_owned()]));
    assert!(found(alone)[0].starts_with("migration.decided-by: one person"));
    let unseen = with(|migration| migration.gates = vec!["errors".to_owned()]);
    assert_eq!(found(unseen), ["migration.gates[0]: there is no check \"errors\""]);
    let piped = with(|migration| migration.data[0].verify = Some("copy | cat".to_owned()));
    assert!(found(piped)[0].starts_with("migration.data[0].verify: it has a pipe"));
    let soaks = (0..60).map(|nth| {
        step(&format!("soak-{nth}"), Does::Wait(Soak { lasting: Duration::from_secs(1), gates: Vec::new() }))
    });
    let long = with(|migration| migration.test = soaks.collect());
    assert!(found(long)[0].contains("at most 64 are allowed"));
    // A region that closes by its lease alone may be written again as soon as it has closed.
    let fences = vec![Fence::LeaseEndpoint { reaction: Duration::from_secs(5) }];
    let fence = Fencing { fences, ..Fencing::default() };
    let open = Manifest { fence, resources: Vec::new(), ..with(|_| {}) };
    assert!(found(open)[0].starts_with("migration.data: its last part can be copied only while nobody writes"));
}

#[test]
fn the_way_home_is_no_migration_without_a_manifest_that_describes_it() {
    let error = plan_migration(&of(maip()), &region(WEST)).expect_err("there is none");
    assert_eq!(error, PlanError::NoMigration { service: service("maip") });
    assert!(matches!(plan_migration(&of(with(|_| {})), &region(EAST)), Err(PlanError::AlreadyActive { .. })));
}
