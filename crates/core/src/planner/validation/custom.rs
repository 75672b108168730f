//! Checks user-defined commands, as far as that is possible before an agent runs them.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{ITEMS_MAX, Problems, TEXT_MAX};
use crate::manifest::steps::{ApprovalPrompt, ProcedureAction, ProcedureStep, Task, TaskRegion};
use crate::manifest::{Manifest, Risk};
use crate::model::command_line;
use crate::model::ids::StepId;
use crate::plan::{self, STEPS_MAX};
use crate::planner;

const LINE_MAX: usize = 4096;
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);
const WAIT_MAX: Duration = Duration::from_secs(90 * 24 * 3600);
/// Words of commands that print a secret. What a check prints and what is saved stays in the log and in backups.
const SECRET_COMMANDS: &[&str] = &[
    "get-secret-value",
    "batch-get-secret-value",
    "--with-decryption",
    "assume-role",
    "assume-role-with-web-identity",
    "get-session-token",
    "get-federation-token",
    "get-login-password",
    "get-authorization-token",
    "get-token",
    "create-access-key",
    "generate-db-auth-token",
    "get-password-data",
    "get-random-password",
    "decrypt",
];

pub(super) fn check_custom(manifest: &Manifest, problems: &mut Problems) {
    let before = problems.0.len();
    for (i, step) in manifest.steps.iter().enumerate() {
        check_task(manifest, &step.task, &format!("steps[{i}]"), &BTreeSet::new(), problems);
        problems.require(
            !step.is_drain() || step.task.undo.is_none(),
            &format!("steps[{i}].undo"),
            "nothing is undone after a switchover",
            "let the command itself leave the old region able to serve (docs/guides/clients.md)",
        );
    }
    check_procedures(manifest, problems);
    // If the manifest has other problems, there may be no plan to check.
    if let Some((number, reason)) =
        planner::find_misplaced_step(manifest).filter(|_| before == 0 && problems.0.is_empty())
    {
        problems.add(
            format!("steps[{number}]"),
            reason,
            "`meshctl failover SERVICE --to REGION --show-plan -v` shows the ids of steps",
        );
    }
}

fn check_procedures(manifest: &Manifest, problems: &mut Problems) {
    problems.require(manifest.procedures.len() <= ITEMS_MAX, "procedures", "too many", format!("at most {ITEMS_MAX}"));
    for procedure in &manifest.procedures {
        let at = format!("procedures.{}", procedure.name);
        let is_valid = procedure.name.len() <= 32 && StepId::new(procedure.name.as_str()).is_ok();
        problems.require(
            is_valid,
            &at,
            format!("{:?} is not a valid name", procedure.name),
            "1 to 32 of a-z, 0-9, '-', '.', '_'",
        );
        let is_free = procedure.name != plan::MIGRATION;
        problems.require(is_free, &at, "this name belongs to `migration`", "choose another one, like move");
        let steps = procedure.steps.len();
        problems.require(
            (1..=STEPS_MAX).contains(&steps),
            &format!("{at}.steps"),
            format!("{steps} steps"),
            format!("1 to {STEPS_MAX}: split it into two procedures"),
        );
        for (i, step) in procedure.steps.iter().enumerate() {
            let ProcedureAction::Task(task) = &step.action else { continue };
            let uses_target = |line: &str| line.contains("{target}");
            let needs_target =
                task.region == TaskRegion::Target || task.command_lines().any(|(_, line)| uses_target(line));
            problems.require(
                !needs_target || manifest.regions.len() == 2,
                &format!("{at}.steps[{i}]"),
                "names a target, and the service has several other regions",
                "name the region",
            );
        }
        check_steps(manifest, &procedure.steps, &format!("{at}.steps"), &mut BTreeSet::new(), problems);
    }
}

/// Checks a sequence of steps, each of which can use the outputs of earlier ones. `saved`: the outputs that exist
/// before the first.
pub(super) fn check_steps(
    manifest: &Manifest,
    steps: &[ProcedureStep],
    at: &str,
    saved: &mut BTreeSet<String>,
    problems: &mut Problems,
) {
    let mut names = BTreeSet::new();
    for (i, step) in steps.iter().enumerate() {
        let at = format!("{at}[{i}]");
        let is_valid = step.name.len() <= 32 && StepId::new(step.name.as_str()).is_ok();
        problems.require(
            is_valid && names.insert(step.name.as_str()),
            &format!("{at}.name"),
            format!("{:?} is not a valid name, or is listed twice", step.name),
            "1 to 32 of a-z, 0-9, '-', '.', '_', each once",
        );
        match &step.action {
            ProcedureAction::Task(task) => {
                check_task(manifest, task, &at, saved, problems);
                saved.extend(task.save.clone());
            }
            ProcedureAction::Wait(soak) => {
                check_wait(soak.duration, &format!("{at}.wait"), problems);
                check_gates(manifest, &soak.gates, &format!("{at}.gates"), problems);
            }
            ProcedureAction::Approve(prompt) => check_approval(prompt, &at, problems),
        }
    }
}

pub(super) fn check_wait(duration: Duration, at: &str, problems: &mut Problems) {
    problems.require((Duration::from_secs(1)..=WAIT_MAX).contains(&duration), at, "out of range", "1s to 90 days");
}

pub(super) fn check_gates(manifest: &Manifest, gates: &[String], at: &str, problems: &mut Problems) {
    for (i, name) in gates.iter().enumerate() {
        let is_known = manifest.checks.iter().any(|check| check.name == *name);
        problems.require(
            is_known,
            &format!("{at}[{i}]"),
            format!("there is no check {name:?}"),
            "name one of `checks`",
        );
    }
}

fn check_approval(prompt: &ApprovalPrompt, at: &str, problems: &mut Problems) {
    let ApprovalPrompt { text, by, people } = prompt;
    problems.require(
        !text.trim().is_empty() && text.len() <= TEXT_MAX,
        &format!("{at}.approve"),
        "empty or too long",
        "describe what the person approves, in at most 1024 bytes",
    );
    let required = usize::try_from(*people).unwrap_or(usize::MAX);
    problems.require(required >= 1, &format!("{at}.people"), "no approval would be required", "1 to 5");
    problems.require(
        by.is_empty() || by.len() >= required,
        &format!("{at}.by"),
        format!("{people} approvals are required, and only {} may approve", by.len()),
        "name more approvers, or require fewer",
    );
}

fn check_routing_controls(manifest: &Manifest, task: &Task, at: &str, problems: &mut Problems) {
    let switches = |line: &str| {
        let is_shipped = line.split_whitespace().next() == Some("arc-switch") && !line.contains("--show");
        is_shipped || line.contains("update-routing-control-state")
    };
    if let Some((key, _)) = task.command_lines().find(|(_, line)| switches(line)) {
        manifest.context().require_accepted(
            Risk::LateArcCall,
            &format!("{at}.{key}"),
            "routing controls of ARC have no fencing token: a delayed call can send clients back to a fenced region",
            "move the name with an entry under `traffic`",
            problems,
        );
    }
}

pub(super) fn check_task(
    manifest: &Manifest,
    task: &Task,
    at: &str,
    saved: &BTreeSet<String>,
    problems: &mut Problems,
) {
    check_routing_controls(manifest, task, at, problems);
    problems.require(
        task.run.is_some() || task.check.is_some(),
        at,
        "does nothing",
        "add `run: COMMAND`, or a `check` to wait for",
    );
    problems.require(
        task.expect.is_none() || task.check.is_some(),
        &format!("{at}.expect"),
        "there is no check that would print it",
        "add `check: COMMAND`",
    );
    problems.require(
        (Duration::from_secs(1)..=TIMEOUT_MAX).contains(&task.timeout),
        &format!("{at}.timeout"),
        "out of range",
        "1s to 24h",
    );
    if let Some(name) = &task.save {
        let at = format!("{at}.save");
        problems.require(
            command_line::is_variable_name(name),
            &at,
            format!("{name:?} is not a valid output name"),
            "1 to 32 of A-Z, 0-9 and _, like ZONE_ID",
        );
        problems.require(
            task.repeatable && task.check.is_none() && task.run.is_some(),
            &at,
            "only a command that may be run again can save its output",
            "set `repeatable: true` and omit `check`: such a command only reads",
        );
        problems.require(!saved.contains(name), &at, format!("{name} is saved twice"), "give each output its own name");
    }
    for (key, line) in task.command_lines() {
        let at = format!("{at}.{key}");
        problems.require(line.len() <= LINE_MAX, &at, "too long", "at most 4096 bytes: put the document into a file");
        match command_line::split(line) {
            Err(reason) => problems.add(at, reason, "the mesh starts the program itself, without a shell"),
            Ok(args) => check_args(&args, key, task, &at, saved, problems),
        }
    }
}

fn check_args(args: &[String], key: &str, task: &Task, at: &str, saved: &BTreeSet<String>, problems: &mut Problems) {
    let program = args.first().map(String::as_str).unwrap_or_default();
    let hint = match program {
        program if program.contains('/') => {
            "write its name alone: `[programs.NAME]` of the agents' configuration has its path"
        }
        program if program.contains('=') => {
            "set variables in `environment` of `[programs.NAME]` in the agents' configuration"
        }
        _ => "begin with the name of a program, like aws: 1 to 32 of a-z, 0-9, '-', '.', '_'",
    };
    let is_name = program.len() <= 32 && StepId::new(program).is_ok();
    problems.require(is_name, at, format!("{program:?} is not a valid program name"), hint);
    if let Some(placeholder) = args.iter().find_map(|arg| find_placeholder(arg)) {
        problems.add(
            at,
            format!("<{placeholder}> is not filled in yet"),
            "replace it with the real value; the comment above may have details",
        );
    }
    for name in command_line::variable_names(args) {
        let hint = "save it in an earlier step of the same procedure with `save`; other variables of a shell do not exist here";
        problems.require(saved.contains(&name), at, format!("no earlier step saves {name}"), hint);
    }
    let is_stored = key == "check" || key == "run" && task.save.is_some();
    if let Some(arg) = args.iter().find(|arg| is_stored && SECRET_COMMANDS.contains(&arg.as_str())) {
        problems.add(
            at,
            format!("{arg} prints a secret, and this output is kept in the mesh's log and in its backups"),
            "let the program that needs the secret read it itself",
        );
    }
}

/// Finds a placeholder that a draft left in a command, such as `<hosted zone id>` or `<ZONE_ID>`. A tag like `<b>` does
/// not count.
fn find_placeholder(arg: &str) -> Option<&str> {
    arg.match_indices('<').find_map(|(at, _)| {
        let (inner, rest) = arg.get(at + 1..)?.split_once('>')?;
        let is_text = |c: char| c.is_ascii_alphanumeric() || " -_./:,".contains(c);
        let is_whole = at == 0 && rest.is_empty();
        let is_descriptive = inner.contains([' ', '-', '_']) || !inner.contains(|c: char| c.is_ascii_lowercase());
        let begins = inner.starts_with(|c: char| c.is_ascii_alphabetic());
        (begins && inner.chars().all(is_text) && (is_whole || is_descriptive)).then_some(inner)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::shop;
    use crate::manifest::steps::{CustomStep, OnFailure, Procedure, ProcedureStep, StepPosition};
    use crate::planner::validation::check;

    fn task(run: &str) -> Task {
        Task {
            region: TaskRegion::Source,
            run: Some(run.to_owned()),
            check: None,
            expect: None,
            undo: None,
            repeatable: true,
            save: None,
            timeout: Duration::from_secs(60),
            on_failure: OnFailure::Block,
        }
    }

    /// What is wrong with it as a step of a failover, and as the second one of a procedure that saves ZONE first.
    fn problems(task: Task) -> Vec<String> {
        let custom = CustomStep {
            name: "own".to_owned(),
            position: StepPosition::After("fence".to_owned()),
            task: task.clone(),
        };
        let zone = Task { save: Some("ZONE".to_owned()), ..self::task("aws route53 list-hosted-zones") };
        let step = |name: &str, task| ProcedureStep { name: name.to_owned(), action: ProcedureAction::Task(task) };
        let steps = vec![step("zone", zone), step("own", task)];
        let procedure = Procedure { name: "move".to_owned(), description: String::new(), steps };
        let manifest = Manifest { steps: vec![custom], procedures: vec![procedure], ..shop() };
        check(&manifest).into_iter().map(|problem| format!("{}: {}", problem.path, problem.message)).collect()
    }

    #[test]
    fn a_command_is_known_to_be_startable_before_it_is_needed() {
        assert_eq!(problems(task("aws s3 sync s3://a s3://b")), Vec::<String>::new());
        for (bad, expected) in [
            ("aws s3 ls | wc -l", "a pipe"),
            ("/usr/bin/aws s3 ls", "not a valid program name"),
            ("AWS_REGION=x aws s3 ls", "not a valid program name"),
            ("", "not a valid program name"),
            ("aws s3 ls $BUCKET", "no earlier step saves BUCKET"),
        ] {
            let errors = problems(task(bad));
            assert!(errors.len() == 2 && errors.iter().all(|errors| errors.contains(expected)), "{bad}: {errors:?}");
        }
        let with_variable = problems(task("aws route53 get-hosted-zone --id $ZONE"));
        assert_eq!(with_variable, ["steps[0].run: no earlier step saves ZONE"], "only a procedure hands outputs on");
    }

    #[test]
    fn an_unfilled_placeholder_is_refused() {
        for unfilled in
            ["aws x --id '<ZONE_ID>'", "aws x --id '<queue>'", "aws x --batch '{\"Id\": \"<hosted zone id>\"}'"]
        {
            let errors = problems(task(unfilled));
            assert!(
                errors.len() == 2 && errors.iter().all(|errors| errors.contains("not filled in yet")),
                "{unfilled}: {errors:?}"
            );
        }
        for full in ["aws x --query 'Items[?a<b && c>d]'", "aws x --message 'It is <b>down</b>'"] {
            assert_eq!(problems(task(full)), Vec::<String>::new(), "{full}");
        }
    }

    #[test]
    fn no_output_that_is_kept_is_a_secret() {
        let secret = "aws secretsmanager get-secret-value --secret-id a";
        assert_eq!(problems(task(secret)), Vec::<String>::new(), "the output of a command alone is not kept");
        let errors = problems(Task { check: Some(secret.to_owned()), ..task("aws s3 ls") });
        assert!(errors.len() == 2 && errors.iter().all(|errors| errors.contains("prints a secret")), "{errors:?}");
    }

    #[test]
    fn an_unknown_anchor_is_reported_with_the_valid_ones() {
        let custom = CustomStep {
            name: "own".to_owned(),
            position: StepPosition::Before("rds-promote-orders".to_owned()),
            task: task("aws s3 ls"),
        };
        let errors = check(&Manifest { steps: vec![custom], ..shop() });
        assert_eq!(errors.len(), 1);
        assert!(errors[0].path == "steps[0]" && errors[0].message.contains("rds-promote-database"), "{errors:?}");
    }

    #[test]
    fn a_drain_has_no_undo_since_none_would_ever_run() {
        let errors = |task| {
            let custom =
                CustomStep { name: "drain".to_owned(), position: StepPosition::After("switchover".to_owned()), task };
            check(&Manifest { steps: vec![custom], ..shop() })
                .into_iter()
                .map(|problem| problem.path)
                .collect::<Vec<_>>()
        };
        assert_eq!(errors(task("drain web")), Vec::<String>::new());
        assert_eq!(errors(Task { undo: Some("restore web".to_owned()), ..task("drain web") }), ["steps[0].undo"]);
    }
}
