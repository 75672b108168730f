//! Terraform: options, workspaces and states.

use crate::finding::{Finding, Rule};
use crate::runbook::{Runbook, Step};

/// The options of some commands, as `terraform` 1.11 takes them.
const OPTIONS: [(&str, &str); 13] = [
    ("force-unlock", "force"),
    ("output", "json raw state"),
    ("show", "json"),
    ("state list", "id state"),
    ("state mv", "backup backup-out dry-run ignore-remote-version lock lock-timeout state state-out"),
    ("state pull", ""),
    ("state push", "force ignore-remote-version lock lock-timeout"),
    ("state rm", "backup dry-run ignore-remote-version lock lock-timeout state"),
    ("state show", "state"),
    ("workspace delete", "force lock lock-timeout"),
    ("workspace list", ""),
    ("workspace new", "lock lock-timeout state"),
    ("workspace select", "or-create"),
];
/// Each command takes them.
const GLOBAL_OPTIONS: [&str; 5] = ["chdir", "compact-warnings", "h", "help", "no-color"];

/// The words of the command, and its options without their dashes.
fn parse(step: &Step) -> Option<(String, Vec<&str>)> {
    let words = step.call.words.get(1..).filter(|_| matches!(step.program(), "terraform" | "tofu"))?;
    let (options, plain): (Vec<_>, Vec<_>) =
        words.iter().map(|word| word.raw()).partition(|word| word.starts_with('-'));
    let group = *plain.first()?;
    let command = match plain.get(1) {
        Some(subcommand) if matches!(group, "state" | "workspace") => format!("{group} {subcommand}"),
        _ => group.to_owned(),
    };
    Some((command, options.into_iter().map(|option| option.trim_start_matches('-')).collect()))
}

fn is_command(step: &Step, command: &str) -> bool {
    parse(step).is_some_and(|(actual, _)| actual == command)
}

pub fn options(runbook: &Runbook<'_>) -> Vec<Finding> {
    let describe = |step: &Step| {
        let (command, options) = parse(step)?;
        let supported = OPTIONS.iter().find(|(name, _)| *name == command)?.1;
        let mut names = options.iter().map(|option| option.split('=').next().unwrap_or_default());
        let invalid =
            names.find(|name| !supported.split(' ').any(|option| option == *name) && !GLOBAL_OPTIONS.contains(name))?;
        let problem = format!("`terraform {command}` has no option `-{invalid}`");
        let suggestion = format!("terraform {command}");
        Some(step.finding(Rule::TerraformOption, problem, "Terraform refuses the command; nothing is done", suggestion))
    };
    runbook.steps.iter().filter_map(describe).collect()
}

/// If the workspace cannot be selected, the next command destroys the one that was selected before.
pub fn unchecked_workspaces(runbook: &Runbook<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for step in runbook.steps.iter().filter(|step| {
        is_command(step, "destroy") && step.call.words.iter().any(|word| word.raw().ends_with("-auto-approve"))
    }) {
        let selects = |before: &&Step| is_command(before, "workspace select") || is_command(before, "workspace show");
        let Some(select) = runbook.before(step).find(selects).filter(|before| is_command(before, "workspace select"))
        else {
            continue;
        };
        if select.call.context.is_condition
            || select.call.context.exits_on_error
            || select.call.section != step.call.section
        {
            continue;
        }
        let problem = format!("nothing checks that the workspace of line {} was selected", select.call.line);
        let consequence =
            "if it was not, such as after a typing error, this destroys the workspace from before without asking";
        let name = select.call.words.get(3).map(|word| word.display()).unwrap_or_default();
        let suggestion = format!("terraform workspace select {name} && terraform destroy");
        findings.push(step.finding(Rule::UncheckedWorkspace, problem, consequence, suggestion));
    }
    findings
}

/// The region that `-var region=…` gives.
fn region(step: &Step) -> Option<&str> {
    let words = &step.call.words;
    let values = words.iter().enumerate().filter_map(|(number, word)| match word.raw() {
        "-var" => words.get(number + 1).map(|next| next.raw()),
        argument => argument.strip_prefix("-var="),
    });
    let regions =
        values.filter_map(|value| value.split_once('=')).filter(|(name, _)| matches!(*name, "region" | "aws_region"));
    regions.map(|(_, region)| region).find(|region| crate::session::is_literal(region))
}

/// Does another state begin here?
fn changes_state(step: &Step) -> bool {
    let configures = |options: &[&str]| {
        options.iter().any(|option| {
            ["key=", "bucket=", "prefix=", "path=", ".hcl", ".tfbackend"].iter().any(|part| option.contains(part))
        })
    };
    step.program() == "cd"
        || is_command(step, "workspace select")
        || is_command(step, "workspace new")
        || parse(step).is_some_and(|(command, options)| command == "init" && configures(&options))
}

pub fn same_states(runbook: &Runbook<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for step in runbook.steps.iter().filter(|step| is_command(step, "plan") || is_command(step, "apply")) {
        let Some(new) = region(step) else { continue };
        let steps = runbook.before(step).take_while(|before| !changes_state(before));
        let Some((before, old)) =
            steps.filter_map(|before| Some((before, region(before)?))).next().filter(|(_, old)| *old != new)
        else {
            continue;
        };
        let problem = format!("line {} gave {old} as the region of the same state", before.call.line);
        let consequence = "unless the backend is another one, Terraform plans to destroy what is in the first region and to create it here";
        let suggestion =
            format!("`terraform workspace select -or-create {new}` before it, or a backend with another key");
        findings.push(step.finding(Rule::SameState, problem, consequence, suggestion));
    }
    findings
}
