//! Commands that the shell or the AWS command line does not take as they are written.

use crate::aws::{AwsCommand, Suggestion, UsageError, parse_bool};
use crate::finding::{Finding, Rule};
use crate::runbook::{Runbook, Step};

/// What word processors make of `--` and of quotation marks.
const DASHES: [char; 3] = ['\u{2013}', '\u{2014}', '\u{2212}'];
const QUOTES: [char; 4] = ['\u{201c}', '\u{201d}', '\u{2018}', '\u{2019}'];

pub fn usage_errors(runbook: &Runbook<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for step in runbook.steps.iter().filter(|step| !has_typographic_marks(step)) {
        let Some(aws) = &step.aws else { continue };
        // The missing option is on the next line, and is reported there.
        let is_continued = runbook.steps.get(step.number + 1).is_some_and(is_orphaned_option);
        let is_cause = |error: &&UsageError| {
            !is_continued || !matches!(error, UsageError::MissingOptions { .. } | UsageError::StrayArgument { .. })
        };
        // A misspelt option is one mistake, not two.
        let candidates = aws.errors.iter().flat_map(|error| {
            if let UsageError::UnknownOption { suggestion: candidates, .. } = error { candidates.names() } else { &[] }
        });
        let candidates: Vec<&str> = candidates.copied().collect();
        let is_reported = |error: &&UsageError| matches!(error, UsageError::MissingOptions { names } if names.iter().all(|name| candidates.contains(name)));
        findings.extend(
            aws.errors
                .iter()
                .filter(|error| is_cause(error) && !is_reported(error))
                .map(|error| describe(runbook, step, aws, error)),
        );
    }
    findings
}

fn describe(runbook: &Runbook<'_>, step: &Step, aws: &AwsCommand, error: &UsageError) -> Finding {
    let rejection = "the AWS command line refuses the command; nothing is done";
    let (service, command) = (&aws.service, &aws.command);
    match error {
        UsageError::UnknownCommand { suggestion: candidates } => {
            let format_name = |name: &str| format!("aws {service} {}", name.replace('.', " "));
            let suggestion = advice(candidates, &format_name, &format!("`aws {service} help` lists the commands"));
            step.finding(
                Rule::UnknownCommand,
                format!("`aws {service}` has no command `{command}`"),
                rejection,
                suggestion,
            )
        }
        UsageError::UnknownOption { name, suggestion: candidates } => {
            let help = format!("`aws {service} {command} help` lists the options");
            let suggestion = advice(candidates, &|name| format!("--{name}"), &help);
            let problem = format!("`aws {service} {command}` has no option `--{name}`");
            let finding = step.finding(Rule::UnknownOption, problem, rejection, suggestion);
            Finding { line: runbook.line_of(step, &format!("--{name}")), ..finding }
        }
        UsageError::MissingOptions { names } => {
            let names: Vec<String> = names.iter().map(|name| display_option(aws, name)).collect();
            let verb = if names.len() == 1 { "is" } else { "are" };
            let problem = format!("{} {verb} missing", names.join(", "));
            step.finding(
                Rule::MissingOption,
                problem,
                rejection,
                format!("aws {service} {command} {} …", names.join(" … ")),
            )
        }
        UsageError::MissingValue { name } => {
            let finding =
                step.finding(Rule::MissingOption, format!("`--{name}` has no value"), rejection, format!("--{name} …"));
            Finding { line: runbook.line_of(step, &format!("--{name}")), ..finding }
        }
        UsageError::SwitchValue { name, value, opposite } => {
            let off = opposite.as_ref().map_or(format!("the command without `--{name}`"), |other| format!("--{other}"));
            let suggestion = match parse_bool(value) {
                Some(true) => format!("--{name}"),
                Some(false) => off,
                None => format!("either --{name} alone, or {off}"),
            };
            let finding = step.finding(
                Rule::SwitchValue,
                format!("`--{name}` takes no value, and has `{value}`"),
                rejection,
                suggestion,
            );
            Finding { line: runbook.line_of(step, &format!("--{name}")), ..finding }
        }
        UsageError::StrayArgument { word } => {
            let problem = format!("`{word}` belongs to no option");
            let suggestion = "its option before it, or quotation marks around a value that has spaces".to_owned();
            step.finding(Rule::StrayWord, problem, rejection, suggestion)
        }
        UsageError::NotBase64 { name } => {
            let problem = format!("`--{name}` is plain text, and version 2 of the AWS command line expects base64");
            let consequence = "unless `cli_binary_format` is configured, the command ends with \"Invalid base64\"";
            let suggestion = format!("--cli-binary-format raw-in-base64-out --{name} …");
            let finding = step.finding(Rule::NotBase64, problem, consequence, suggestion);
            Finding { line: runbook.line_of(step, &format!("--{name}")), ..finding }
        }
    }
}

fn advice(candidates: &Suggestion, format_name: &dyn Fn(&str) -> String, help: &str) -> String {
    match candidates {
        Suggestion::Typo(name) => format_name(name),
        Suggestion::Similar(names) if names.is_empty() => help.to_owned(),
        Suggestion::Similar(names) => {
            let names: Vec<String> = names.iter().map(|name| format!("`{}`", format_name(name))).collect();
            format!("probably {}; {help}", names.join(" or "))
        }
    }
}

/// An option with its dashes; a value that has no name in capitals.
fn display_option(aws: &AwsCommand, name: &str) -> String {
    if aws.is_positional(name) { name.trim_end_matches('1').to_uppercase() } else { format!("--{name}") }
}

/// An option at the beginning of a line, where a command was expected.
fn is_orphaned_option(step: &Step) -> bool {
    step.call.words.first().is_some_and(|word| word.raw().starts_with("--"))
}

/// A command that ends before its last option: a space follows the backslash, or the continuation is missing.
pub fn broken_lines(runbook: &Runbook<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for step in &runbook.steps {
        if let Some(line) = step.call.broken_line.filter(|_| step.is_checked()) {
            let problem = "a space follows the backslash at the end of the line".to_owned();
            let consequence = "the command ends there, without the options of the next lines";
            let finding = step.finding(
                Rule::BrokenLine,
                problem,
                consequence,
                "the backslash as the last character of its line".to_owned(),
            );
            findings.push(Finding { line, ..finding });
        }
        let name = step.call.words.first().map(|word| word.raw()).unwrap_or_default();
        let before = step.number.checked_sub(1).and_then(|number| runbook.steps.get(number));
        let Some(before) = before.filter(|before| before.is_checked()) else { continue };
        if is_orphaned_option(step) && step.call.section == before.call.section {
            let problem =
                format!("`{name}` is on a line of its own; the command in line {} has ended", before.call.line);
            let consequence =
                "the command runs without this option, and the shell then looks for a program of this name";
            let suggestion = "a backslash at the end of each line but the last, and no comment between them".to_owned();
            findings.push(step.finding(Rule::BrokenLine, problem, consequence, suggestion));
        }
    }
    findings
}

fn has_typographic_marks(step: &Step) -> bool {
    step.call.words.iter().any(|word| word.raw().starts_with(DASHES) || word.raw().starts_with(QUOTES))
}

pub fn typographic_marks(runbook: &Runbook<'_>) -> Vec<Finding> {
    let affected = runbook.steps.iter().filter(|step| step.is_checked() && has_typographic_marks(step));
    let describe = |step: &Step| {
        let word = step
            .call
            .words
            .iter()
            .map(|word| word.raw())
            .find(|word| word.starts_with(DASHES) || word.starts_with(QUOTES))?;
        let problem = format!("`{word}` begins with a mark that only looks like a hyphen or a quotation mark");
        let bare = word.trim_start_matches(DASHES).trim_start_matches('-');
        let suggestion =
            if word.starts_with(DASHES) { format!("--{bare}") } else { "\" or ' around the value".to_owned() };
        let consequence = "the program treats it as part of a value";
        let finding = step.finding(Rule::TypographicMark, problem, consequence, suggestion);
        Some(Finding { line: runbook.line_of(step, word), ..finding })
    };
    affected.filter_map(describe).collect()
}

/// `aws s3 cp /tmp/export-*.json s3://…` works as long as one file matches.
pub fn several_files(runbook: &Runbook<'_>) -> Vec<Finding> {
    let copies = runbook.steps.iter().filter(|step| step.is("s3", "cp") || step.is("s3", "mv"));
    let patterns = copies.filter_map(|step| Some((step, step.call.words.iter().skip(3).find(|word| word.is_glob)?)));
    let describe = |(step, word): (&Step, &crate::session::Value)| {
        let pattern = word.display();
        let (directory, name) = pattern.rsplit_once('/').unwrap_or((".", &pattern));
        let problem = format!("`{pattern}` can match several files, and the command takes one");
        let consequence = "with two matching files, such as those of a second try, nothing is copied";
        let target = step.call.words.iter().map(|word| word.display()).find(|word| word.starts_with("s3://"));
        let target = target.unwrap_or_else(|| "s3://…".to_owned());
        let suggestion = format!("aws s3 cp {directory} {target} --recursive --exclude '*' --include '{name}'");
        step.finding(Rule::SeveralFiles, problem, consequence, suggestion)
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
        let region = setting.value.display();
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
