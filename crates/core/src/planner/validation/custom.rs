//! Checks user-defined commands, as far as that is possible before an agent runs them.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{ITEMS_MAX, Problems, TEXT_MAX};
use crate::manifest::steps::{Does, ProcedureStep, Question, Side, Task};
use crate::manifest::{Manifest, Risk};
use crate::model::command_line;
use crate::model::ids::StepId;
use crate::plan::{self, STEPS_MAX};
use crate::planner;

const LINE_MAX: usize = 4096;
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);
const WAIT_MAX: Duration = Duration::from_secs(90 * 24 * 3600);
/// Words of commands that print a secret. What a check prints and what is saved stays in the log and in backups.
const SECRET: &[&str] = &[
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

pub(super) fn check_custom(manifest: &Manifest, found: &mut Problems) {
    let before = found.0.len();
    for (i, step) in manifest.steps.iter().enumerate() {
        check_task(manifest, &step.task, &format!("steps[{i}]"), &BTreeSet::new(), found);
        found.unless(
            !step.drains() || step.task.undo.is_none(),
            &format!("steps[{i}].undo"),
            "nothing is undone after a switchover",
            "let the command itself leave the old region able to serve (docs/clients.md)",
        );
    }
    check_procedures(manifest, found);
    // If the manifest has other problems, there may be no plan to check.
    if let Some((number, reason)) = planner::misplaced(manifest).filter(|_| before == 0 && found.0.is_empty()) {
        found.add(
            format!("steps[{number}]"),
            reason,
            "`meshctl failover SERVICE --to REGION --show-plan -v` shows the ids of steps",
        );
    }
}

fn check_procedures(manifest: &Manifest, found: &mut Problems) {
    found.unless(manifest.procedures.len() <= ITEMS_MAX, "procedures", "too many", format!("at most {ITEMS_MAX}"));
    for procedure in &manifest.procedures {
        let at = format!("procedures.{}", procedure.name);
        let short = procedure.name.len() <= 32 && StepId::new(procedure.name.as_str()).is_ok();
        found.unless(
            short,
            &at,
            format!("{:?} is not a valid name", procedure.name),
            "1 to 32 of a-z, 0-9, '-', '.', '_'",
        );
        let is_free = procedure.name != plan::MIGRATION;
        found.unless(is_free, &at, "this name belongs to `migration`", "choose another one, like move");
        let steps = procedure.steps.len();
        found.unless(
            (1..=STEPS_MAX).contains(&steps),
            &format!("{at}.steps"),
            format!("{steps} steps"),
            format!("1 to {STEPS_MAX}: split it into two procedures"),
        );
        for (i, step) in procedure.steps.iter().enumerate() {
            let Does::Task(task) = &step.does else { continue };
            let wants = |line: &str| line.contains("{target}");
            let needs_target = task.region == Side::Target || task.lines().any(|(_, line)| wants(line));
            found.unless(
                !needs_target || manifest.regions.len() == 2,
                &format!("{at}.steps[{i}]"),
                "names a target, and the service has several other regions",
                "name the region",
            );
        }
        check_steps(manifest, &procedure.steps, &format!("{at}.steps"), &mut BTreeSet::new(), found);
    }
}

/// Checks a sequence of steps, each of which can use the outputs of earlier ones. `saved`: the outputs that exist
/// before the first.
pub(super) fn check_steps(
    manifest: &Manifest,
    steps: &[ProcedureStep],
    at: &str,
    saved: &mut BTreeSet<String>,
    found: &mut Problems,
) {
    let mut names = BTreeSet::new();
    for (i, step) in steps.iter().enumerate() {
        let at = format!("{at}[{i}]");
        let short = step.name.len() <= 32 && StepId::new(step.name.as_str()).is_ok();
        found.unless(
            short && names.insert(step.name.as_str()),
            &format!("{at}.name"),
            format!("{:?} is not a valid name, or is listed twice", step.name),
            "1 to 32 of a-z, 0-9, '-', '.', '_', each once",
        );
        match &step.does {
            Does::Task(task) => {
                check_task(manifest, task, &at, saved, found);
                saved.extend(task.save.clone());
            }
            Does::Wait(soak) => {
                check_wait(soak.lasting, &format!("{at}.wait"), found);
                check_gates(manifest, &soak.gates, &format!("{at}.gates"), found);
            }
            Does::Approve(question) => check_question(question, &at, found),
        }
    }
}

pub(super) fn check_wait(lasting: Duration, at: &str, found: &mut Problems) {
    found.unless((Duration::from_secs(1)..=WAIT_MAX).contains(&lasting), at, "out of range", "1s to 90 days");
}

pub(super) fn check_gates(manifest: &Manifest, gates: &[String], at: &str, found: &mut Problems) {
    for (i, name) in gates.iter().enumerate() {
        let is_known = manifest.checks.iter().any(|check| check.name == *name);
        found.unless(is_known, &format!("{at}[{i}]"), format!("there is no check {name:?}"), "name one of `checks`");
    }
}

fn check_question(question: &Question, at: &str, found: &mut Problems) {
    let Question { text, by, people } = question;
    found.unless(
        !text.trim().is_empty() && text.len() <= TEXT_MAX,
        &format!("{at}.approve"),
        "empty or too long",
        "say what the person approves, in at most 1024 bytes",
    );
    let wanted = usize::try_from(*people).unwrap_or(usize::MAX);
    found.unless(wanted >= 1, &format!("{at}.people"), "nobody would be asked", "1 to 5");
    found.unless(
        by.is_empty() || by.len() >= wanted,
        &format!("{at}.by"),
        format!("{people} people are asked, and {} may answer", by.len()),
        "name more people, or ask fewer",
    );
}

fn check_routing_controls(manifest: &Manifest, task: &Task, at: &str, found: &mut Problems) {
    let switches = |line: &str| {
        let is_shipped = line.split_whitespace().next() == Some("arc-switch") && !line.contains("--show");
        is_shipped || line.contains("update-routing-control-state")
    };
    if let Some((key, _)) = task.lines().find(|(_, line)| switches(line)) {
        manifest.context().require_accepted(
            Risk::LateArcCall,
            &format!("{at}.{key}"),
            "routing controls of ARC have no fencing token: a delayed call can send clients back to a fenced region",
            "move the name with an entry under `traffic`",
            found,
        );
    }
}

pub(super) fn check_task(manifest: &Manifest, task: &Task, at: &str, saved: &BTreeSet<String>, found: &mut Problems) {
    check_routing_controls(manifest, task, at, found);
    found.unless(
        task.run.is_some() || task.check.is_some(),
        at,
        "does nothing",
        "add `run: COMMAND`, or a `check` to wait for",
    );
    found.unless(
        task.expect.is_none() || task.check.is_some(),
        &format!("{at}.expect"),
        "there is no check that would print it",
        "add `check: COMMAND`",
    );
    found.unless(
        (Duration::from_secs(1)..=TIMEOUT_MAX).contains(&task.timeout),
        &format!("{at}.timeout"),
        "out of range",
        "1s to 24h",
    );
    if let Some(name) = &task.save {
        let at = format!("{at}.save");
        found.unless(
            command_line::is_name(name),
            &at,
            format!("{name:?} is not a valid output name"),
            "1 to 32 of A-Z, 0-9 and _, like ZONE_ID",
        );
        found.unless(
            task.repeatable && task.check.is_none() && task.run.is_some(),
            &at,
            "only a command that may be run again can save its output",
            "say `repeatable: true` and leave `check` out: such a command reads something",
        );
        found.unless(!saved.contains(name), &at, format!("{name} is saved twice"), "give each output its own name");
    }
    for (key, line) in task.lines() {
        let at = format!("{at}.{key}");
        found.unless(line.len() <= LINE_MAX, &at, "too long", "at most 4096 bytes: put the document into a file");
        match command_line::split(line) {
            Err(reason) => found.add(at, reason, "the mesh starts the program itself, without a shell"),
            Ok(words) => check_words(&words, key, task, &at, saved, found),
        }
    }
}

fn check_words(words: &[String], key: &str, task: &Task, at: &str, saved: &BTreeSet<String>, found: &mut Problems) {
    let program = words.first().map(String::as_str).unwrap_or_default();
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
    found.unless(is_name, at, format!("{program:?} is not a valid program name"), hint);
    if let Some(blank) = words.iter().find_map(|word| blank(word)) {
        found.add(
            at,
            format!("<{blank}> is not filled in yet"),
            "replace it with the real value; the comment above may have details",
        );
    }
    for name in command_line::names(words) {
        let hint = "save it in an earlier step of the same procedure with `save`; other variables of a shell do not exist here";
        found.unless(saved.contains(&name), at, format!("no earlier step saves {name}"), hint);
    }
    let kept = key == "check" || key == "run" && task.save.is_some();
    if let Some(word) = words.iter().find(|word| kept && SECRET.contains(&word.as_str())) {
        found.add(
            at,
            format!("{word} prints a secret, and this output is kept in the mesh's log and in its backups"),
            "let the program that needs the secret read it itself",
        );
    }
}

/// Finds a placeholder that a draft left in a command, such as `<hosted zone id>` or `<ZONE_ID>`. A tag like `<b>` does
/// not count.
fn blank(word: &str) -> Option<&str> {
    word.match_indices('<').find_map(|(at, _)| {
        let (inner, rest) = word.get(at + 1..)?.split_once('>')?;
        let is_text = |c: char| c.is_ascii_alphanumeric() || " -_./:,".contains(c);
        let is_whole = at == 0 && rest.is_empty();
        let is_telling = inner.contains([' ', '-', '_']) || !inner.contains(|c: char| c.is_ascii_lowercase());
        let begins = inner.starts_with(|c: char| c.is_ascii_alphabetic());
        (begins && inner.chars().all(is_text) && (is_whole || is_telling)).then_some(inner)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::maip;
    use crate::manifest::steps::{CustomStep, OnFailure, Place, Procedure, ProcedureStep};
    use crate::planner::validation::check;

    fn task(run: &str) -> Task {
        Task {
            region: Side::Source,
            run: Some(run.to_owned()),
            check: None,
            expect: None,
            undo: None,
            repeatable: true,
            save: None,
            timeout: Duration::from_secs(60),
            on_failure: OnFailure::Hold,
        }
    }

    /// What is wrong with it as a step of a failover, and as the second one of a procedure that saves ZONE first.
    fn problems(task: Task) -> Vec<String> {
        let custom = CustomStep { name: "own".to_owned(), place: Place::After("fence".to_owned()), task: task.clone() };
        let zone = Task { save: Some("ZONE".to_owned()), ..self::task("aws route53 list-hosted-zones") };
        let step = |name: &str, task| ProcedureStep { name: name.to_owned(), does: Does::Task(task) };
        let steps = vec![step("zone", zone), step("own", task)];
        let procedure = Procedure { name: "move".to_owned(), description: String::new(), steps };
        let manifest = Manifest { steps: vec![custom], procedures: vec![procedure], ..maip() };
        check(&manifest).into_iter().map(|problem| format!("{}: {}", problem.path, problem.message)).collect()
    }

    #[test]
    fn a_command_is_known_to_be_startable_before_it_is_needed() {
        assert_eq!(problems(task("aws s3 sync s3://a s3://b")), Vec::<String>::new());
        for (bad, says) in [
            ("aws s3 ls | wc -l", "a pipe"),
            ("/usr/bin/aws s3 ls", "not a valid program name"),
            ("AWS_REGION=x aws s3 ls", "not a valid program name"),
            ("", "not a valid program name"),
            ("aws s3 ls $BUCKET", "no earlier step saves BUCKET"),
        ] {
            let found = problems(task(bad));
            assert!(found.len() == 2 && found.iter().all(|found| found.contains(says)), "{bad}: {found:?}");
        }
        let handed_on = problems(task("aws route53 get-hosted-zone --id $ZONE"));
        assert_eq!(handed_on, ["steps[0].run: no earlier step saves ZONE"], "only a procedure hands outputs on");
    }

    #[test]
    fn a_blank_in_a_command_is_refused_until_it_is_filled() {
        for open in ["aws x --id '<ZONE_ID>'", "aws x --id '<queue>'", "aws x --batch '{\"Id\": \"<hosted zone id>\"}'"]
        {
            let found = problems(task(open));
            assert!(
                found.len() == 2 && found.iter().all(|found| found.contains("not filled in yet")),
                "{open}: {found:?}"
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
        let found = problems(Task { check: Some(secret.to_owned()), ..task("aws s3 ls") });
        assert!(found.len() == 2 && found.iter().all(|found| found.contains("prints a secret")), "{found:?}");
    }

    #[test]
    fn a_place_that_is_not_in_the_plan_is_named_with_those_that_are() {
        let custom = CustomStep {
            name: "own".to_owned(),
            place: Place::Before("rds-promote-orders".to_owned()),
            task: task("aws s3 ls"),
        };
        let found = check(&Manifest { steps: vec![custom], ..maip() });
        assert_eq!(found.len(), 1);
        assert!(found[0].path == "steps[0]" && found[0].message.contains("rds-promote-database"), "{found:?}");
    }

    #[test]
    fn a_drain_has_no_undo_since_none_would_ever_run() {
        let found = |task| {
            let custom = CustomStep { name: "drain".to_owned(), place: Place::After("switchover".to_owned()), task };
            check(&Manifest { steps: vec![custom], ..maip() })
                .into_iter()
                .map(|problem| problem.path)
                .collect::<Vec<_>>()
        };
        assert_eq!(found(task("drain web")), Vec::<String>::new());
        assert_eq!(found(Task { undo: Some("restore web".to_owned()), ..task("drain web") }), ["steps[0].undo"]);
    }
}
