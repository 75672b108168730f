//! Checks the `infrastructure` section of a manifest.

use super::{ITEMS_MAX, Problems, TEXT_MAX};
use crate::manifest::Manifest;
use crate::manifest::infrastructure::{Environment, PLACEHOLDERS, approvals};

const ACCOUNT_DIGITS: usize = 12;

pub(super) fn check_infrastructure(manifest: &Manifest, problems: &mut Problems) {
    let Some(infrastructure) = &manifest.infrastructure else { return };
    let sizes = [
        ("environments", infrastructure.environments.len()),
        ("buckets", infrastructure.buckets.len()),
        ("tables", infrastructure.tables.len()),
    ];
    for (key, number) in sizes {
        let at = format!("infrastructure.{key}");
        problems.require(number <= ITEMS_MAX, &at, format!("{number} entries"), format!("at most {ITEMS_MAX}"));
    }
    for environment in &infrastructure.environments {
        check_environment(manifest, environment, problems);
    }
    for (i, bucket) in infrastructure.buckets.iter().enumerate() {
        let at = format!("infrastructure.buckets[{i}]");
        check_name(&bucket.name, &format!("{at}.name"), problems);
        if let Some(replica) = &bucket.replica {
            check_name(replica, &format!("{at}.replica"), problems);
        }
    }
    for (i, table) in infrastructure.tables.iter().enumerate() {
        check_name(&table.name, &format!("infrastructure.tables[{i}].name"), problems);
    }
}

fn check_environment(manifest: &Manifest, environment: &Environment, problems: &mut Problems) {
    let at = format!("infrastructure.environments.{}", environment.name);
    let Environment { name: _, account, regions, role, mfa, procedure, approvals: required } = environment;
    problems.require(
        account.len() == ACCOUNT_DIGITS && account.bytes().all(|byte| byte.is_ascii_digit()),
        &format!("{at}.account"),
        format!("{account:?} is not an AWS account"),
        "its number has 12 digits: write it in quotes",
    );
    problems.require(
        (1..=2).contains(&regions.len()),
        &format!("{at}.regions"),
        format!("{} regions", regions.len()),
        "the region that serves, and the one to which it replicates if there is one",
    );
    if let Some(role) = role {
        let is_in_account =
            role.starts_with("arn:") && role.contains(&format!(":iam::{account}:role/")) && role.len() <= TEXT_MAX;
        let hint = format!("like arn:aws:iam::{account}:role/deploy");
        problems.require(is_in_account, &format!("{at}.role"), format!("{role:?} is not a role of the account"), hint);
    }
    problems.require(
        !mfa || role.is_some(),
        &format!("{at}.mfa"),
        "an MFA code can only be used with a role",
        "name the `role`",
    );
    let lookup =
        procedure.as_ref().map(|name| (name, manifest.procedures.iter().find(|candidate| candidate.name == *name)));
    match lookup {
        Some((_, Some(deployment))) => {
            let actual = approvals(deployment);
            let message = format!(
                "{} has {actual} approvals before its last command, and {required} are required",
                deployment.name
            );
            problems.require(
                actual >= *required,
                &format!("{at}.approvals"),
                message,
                "give it a step with `approve` and `people`",
            );
        }
        Some((name, None)) => {
            problems.add(
                format!("{at}.procedure"),
                format!("there is no procedure {name:?}"),
                "name one of `procedures`",
            );
        }
        None => problems.require(
            *required == 0,
            &format!("{at}.approvals"),
            "`approvals` needs a `procedure` that requests them",
            "name the `procedure`",
        ),
    }
}

fn check_name(name: &str, at: &str, problems: &mut Problems) {
    let bare = PLACEHOLDERS.iter().fold(name.to_owned(), |name, placeholder| name.replace(placeholder, ""));
    let fits = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '-' | '.' | '_');
    problems.require(
        (1..=255).contains(&name.len()) && bare.chars().all(fits),
        at,
        format!("{name:?} is not a valid name"),
        format!("letters, digits, '-', '.', '_', and {}", PLACEHOLDERS.join(", ")),
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{EAST, region, shop};
    use crate::manifest::infrastructure::{Bucket, Infrastructure};
    use crate::manifest::steps::{
        ApprovalPrompt, OnFailure, Procedure, ProcedureAction, ProcedureStep, Task, TaskRegion,
    };

    fn step(name: &str, action: ProcedureAction) -> ProcedureStep {
        ProcedureStep { name: name.to_owned(), action }
    }

    fn task(run: &str) -> ProcedureAction {
        ProcedureAction::Task(Task {
            region: TaskRegion::Source,
            run: Some(run.to_owned()),
            check: None,
            expect: None,
            undo: None,
            repeatable: true,
            save: None,
            timeout: std::time::Duration::from_secs(60),
            on_failure: OnFailure::Block,
        })
    }

    fn paths(approvals: u32, change: impl Fn(&mut Environment, &mut Bucket)) -> Vec<String> {
        let mut manifest = shop();
        let agreed =
            ProcedureAction::Approve(ApprovalPrompt { people: 2, ..ApprovalPrompt::new("the change ticket is open") });
        manifest.procedures = vec![Procedure {
            name: "deploy".to_owned(),
            description: String::new(),
            steps: vec![
                step("plan", task("terraform plan")),
                step("agreed", agreed),
                step("apply", task("terraform apply")),
            ],
        }];
        let mut environment = Environment {
            name: "prod".to_owned(),
            account: "012345678901".to_owned(),
            regions: vec![region(EAST)],
            role: Some("arn:aws:iam::012345678901:role/deploy".to_owned()),
            mfa: true,
            procedure: Some("deploy".to_owned()),
            approvals,
        };
        let mut bucket = Bucket { name: "data-{environment}-{region}".to_owned(), replica: None, probe: true };
        change(&mut environment, &mut bucket);
        manifest.infrastructure =
            Some(Infrastructure { environments: vec![environment], buckets: vec![bucket], tables: Vec::new() });
        let mut problems = Problems::default();
        check_infrastructure(&manifest, &mut problems);
        problems.0.into_iter().map(|problem| problem.path).collect()
    }

    #[test]
    fn an_environment_needs_an_account_and_a_procedure_with_enough_approvals() {
        assert_eq!(paths(2, |_, _| {}), [""; 0]);
        assert_eq!(paths(3, |_, _| {}), ["infrastructure.environments.prod.approvals"]);
        assert_eq!(
            paths(1, |environment, _| environment.procedure = None),
            ["infrastructure.environments.prod.approvals"]
        );
        assert_eq!(
            paths(1, |environment, _| environment.procedure = Some("no".into())),
            ["infrastructure.environments.prod.procedure"]
        );
        assert_eq!(paths(1, |environment, _| environment.role = None), ["infrastructure.environments.prod.mfa"]);
        let other = |environment: &mut Environment, _: &mut Bucket| {
            environment.role = Some("arn:aws:iam::1:role/deploy".to_owned())
        };
        assert_eq!(paths(1, other), ["infrastructure.environments.prod.role"]);
        assert_eq!(paths(1, |_, bucket| bucket.name = "data-{zone}".to_owned()), ["infrastructure.buckets[0].name"]);
    }
}
