//! Commands that the shell or the AWS command line does not take as they are written.

use crate::aws::{Aws, Meant, Mistake, truth};
use crate::finding::{Finding, Rule};
use crate::runbook::{Runbook, Step};

/// What word processors make of `--` and of quotation marks.
const DASHES: [char; 3] = ['\u{2013}', '\u{2014}', '\u{2212}'];
const QUOTES: [char; 4] = ['\u{201c}', '\u{201d}', '\u{2018}', '\u{2019}'];

pub fn refused(runbook: &Runbook<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for step in runbook.steps.iter().filter(|step| !has_typographic_marks(step)) {
        let Some(aws) = &step.aws else { continue };
        // What is missing stands on the next line, and is reported there.
        let goes_on = runbook.steps.get(step.number + 1).is_some_and(is_lost);
        let is_cause =
            |mistake: &&Mistake| !goes_on || !matches!(mistake, Mistake::Missing { .. } | Mistake::Stray { .. });
        // A misspelt option is one mistake, not two.
        let meant = aws
            .mistakes
            .iter()
            .flat_map(|mistake| if let Mistake::NoOption { meant, .. } = mistake { meant.names() } else { &[] });
        let meant: Vec<&str> = meant.copied().collect();
        let is_reported = |mistake: &&Mistake| matches!(mistake, Mistake::Missing { names } if names.iter().all(|name| meant.contains(name)));
        findings.extend(
            aws.mistakes
                .iter()
                .filter(|mistake| is_cause(mistake) && !is_reported(mistake))
                .map(|mistake| describe(runbook, step, aws, mistake)),
        );
    }
    findings
}

fn describe(runbook: &Runbook<'_>, step: &Step, aws: &Aws, mistake: &Mistake) -> Finding {
    let refuses = "the AWS command line refuses the command; nothing is done";
    let (service, command) = (&aws.service, &aws.command);
    match mistake {
        Mistake::NoCommand { meant } => {
            let spelled = |name: &str| format!("aws {service} {}", name.replace('.', " "));
            let instead = advice(meant, &spelled, &format!("`aws {service} help` lists the commands"));
            step.finding(Rule::UnknownCommand, format!("`aws {service}` has no command `{command}`"), refuses, instead)
        }
        Mistake::NoOption { name, meant } => {
            let help = format!("`aws {service} {command} help` lists the options");
            let instead = advice(meant, &|name| format!("--{name}"), &help);
            let problem = format!("`aws {service} {command}` has no option `--{name}`");
            let found = step.finding(Rule::UnknownOption, problem, refuses, instead);
            Finding { line: runbook.line_of(step, &format!("--{name}")), ..found }
        }
        Mistake::Missing { names } => {
            let names: Vec<String> = names.iter().map(|name| shown(aws, name)).collect();
            let verb = if names.len() == 1 { "is" } else { "are" };
            let problem = format!("{} {verb} missing", names.join(", "));
            step.finding(
                Rule::MissingOption,
                problem,
                refuses,
                format!("aws {service} {command} {} …", names.join(" … ")),
            )
        }
        Mistake::NoValue { name } => {
            let found =
                step.finding(Rule::MissingOption, format!("`--{name}` has no value"), refuses, format!("--{name} …"));
            Finding { line: runbook.line_of(step, &format!("--{name}")), ..found }
        }
        Mistake::SwitchValue { name, value, opposite } => {
            let off = opposite.as_ref().map_or(format!("the command without `--{name}`"), |other| format!("--{other}"));
            let instead = match truth(value) {
                Some(true) => format!("--{name}"),
                Some(false) => off,
                None => format!("either --{name} alone, or {off}"),
            };
            let found = step.finding(
                Rule::SwitchValue,
                format!("`--{name}` takes no value, and has `{value}`"),
                refuses,
                instead,
            );
            Finding { line: runbook.line_of(step, &format!("--{name}")), ..found }
        }
        Mistake::Stray { word } => {
            let problem = format!("`{word}` belongs to no option");
            let instead = "its option before it, or quotation marks around a value that has spaces".to_owned();
            step.finding(Rule::StrayWord, problem, refuses, instead)
        }
        Mistake::NotBase64 { name } => {
            let problem = format!("`--{name}` is plain text, and version 2 of the AWS command line expects base64");
            let consequence = "unless `cli_binary_format` is configured, the command ends with \"Invalid base64\"";
            let instead = format!("--cli-binary-format raw-in-base64-out --{name} …");
            let found = step.finding(Rule::NotBase64, problem, consequence, instead);
            Finding { line: runbook.line_of(step, &format!("--{name}")), ..found }
        }
    }
}

fn advice(meant: &Meant, spelled: &dyn Fn(&str) -> String, help: &str) -> String {
    match meant {
        Meant::Typo(name) => spelled(name),
        Meant::Similar(names) if names.is_empty() => help.to_owned(),
        Meant::Similar(names) => {
            let names: Vec<String> = names.iter().map(|name| format!("`{}`", spelled(name))).collect();
            format!("probably {}; {help}", names.join(" or "))
        }
    }
}

/// An option with its dashes; a value that has no name in capitals.
fn shown(aws: &Aws, name: &str) -> String {
    if aws.is_place(name) { name.trim_end_matches('1').to_uppercase() } else { format!("--{name}") }
}

/// An option at the beginning of a line, where a command was expected.
fn is_lost(step: &Step) -> bool {
    step.call.words.first().is_some_and(|word| word.raw().starts_with("--"))
}

/// A command that ends before its last option: after a backslash stands a space, or nothing.
pub fn broken_lines(runbook: &Runbook<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for step in &runbook.steps {
        if let Some(line) = step.call.broken_line.filter(|_| step.is_checked()) {
            let problem = "a space follows the backslash at the end of the line".to_owned();
            let consequence = "the command ends there, without the options of the next lines";
            let found = step.finding(
                Rule::BrokenLine,
                problem,
                consequence,
                "the backslash as the last character of its line".to_owned(),
            );
            findings.push(Finding { line, ..found });
        }
        let name = step.call.words.first().map(|word| word.raw()).unwrap_or_default();
        let before = step.number.checked_sub(1).and_then(|number| runbook.steps.get(number));
        let Some(before) = before.filter(|before| before.is_checked()) else { continue };
        if is_lost(step) && step.call.section == before.call.section {
            let problem =
                format!("`{name}` is on a line of its own; the command in line {} has ended", before.call.line);
            let consequence =
                "the command runs without this option, and the shell then looks for a program of this name";
            let instead = "a backslash at the end of each line but the last, and no comment between them".to_owned();
            findings.push(step.finding(Rule::BrokenLine, problem, consequence, instead));
        }
    }
    findings
}

fn has_typographic_marks(step: &Step) -> bool {
    step.call.words.iter().any(|word| word.raw().starts_with(DASHES) || word.raw().starts_with(QUOTES))
}

pub fn typographic_marks(runbook: &Runbook<'_>) -> Vec<Finding> {
    let known = runbook.steps.iter().filter(|step| step.is_checked() && has_typographic_marks(step));
    let describe = |step: &Step| {
        let word = step
            .call
            .words
            .iter()
            .map(|word| word.raw())
            .find(|word| word.starts_with(DASHES) || word.starts_with(QUOTES))?;
        let problem = format!("`{word}` begins with a mark that only looks like a hyphen or a quotation mark");
        let bare = word.trim_start_matches(DASHES).trim_start_matches('-');
        let instead =
            if word.starts_with(DASHES) { format!("--{bare}") } else { "\" or ' around the value".to_owned() };
        let consequence = "the program takes it for a part of a value";
        let found = step.finding(Rule::TypographicMark, problem, consequence, instead);
        Some(Finding { line: runbook.line_of(step, word), ..found })
    };
    known.filter_map(describe).collect()
}

/// `aws s3 cp /tmp/export-*.json s3://…` works as long as one file matches.
pub fn several_files(runbook: &Runbook<'_>) -> Vec<Finding> {
    let copies = runbook.steps.iter().filter(|step| step.is("s3", "cp") || step.is("s3", "mv"));
    let patterns = copies.filter_map(|step| Some((step, step.call.words.iter().skip(3).find(|word| word.is_pattern)?)));
    let describe = |(step, word): (&Step, &crate::session::Value)| {
        let pattern = word.shown();
        let (directory, name) = pattern.rsplit_once('/').unwrap_or((".", &pattern));
        let problem = format!("`{pattern}` can match several files, and the command takes one");
        let consequence = "with two matching files, such as those of a second try, nothing is copied";
        let target = step.call.words.iter().map(|word| word.shown()).find(|word| word.starts_with("s3://"));
        let target = target.unwrap_or_else(|| "s3://…".to_owned());
        let instead = format!("aws s3 cp {directory} {target} --recursive --exclude '*' --include '{name}'");
        step.finding(Rule::SeveralFiles, problem, consequence, instead)
    };
    patterns.map(describe).collect()
}

pub fn region_not_exported(runbook: &Runbook<'_>) -> Vec<Finding> {
    let mut lines = Vec::new();
    let mut findings = Vec::new();
    for step in runbook.steps.iter().filter(|step| step.aws.as_ref().is_some_and(|aws| aws.option("region").is_none()))
    {
        let Some(setting) = step.call.region.as_ref().filter(|setting| !setting.is_exported) else { continue };
        if lines.contains(&setting.line) {
            continue;
        }
        lines.push(setting.line);
        let region = setting.value.shown();
        let problem = format!("`AWS_REGION` is set in line {}, but not exported", setting.line);
        let consequence = "unless it was exported before, the command goes to the region of the profile";
        findings.push(step.finding(
            Rule::RegionNotExported,
            problem,
            consequence,
            format!("export AWS_REGION={region}"),
        ));
    }
    findings
}
