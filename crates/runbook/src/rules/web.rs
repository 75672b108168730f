//! `curl` as a check.

use super::traffic::resolves;
use crate::finding::{Finding, Rule};
use crate::runbook::{Runbook, Step};

/// With these it shows nothing that could name the region.
const HEAD: [&str; 2] = ["--head", "-I"];

/// One of the short options, which can be joined: `-sf`.
fn has_short(step: &Step, character: char) -> bool {
    let joined =
        step.call.words.iter().map(|word| word.raw()).filter(|word| word.starts_with('-') && !word.starts_with("--"));
    joined.into_iter().any(|word| word.contains(character))
}

fn has_any(step: &Step, names: &[&str]) -> bool {
    names.iter().any(|name| step.has(name))
}

pub fn curls(runbook: &Runbook<'_>) -> Vec<Finding> {
    let curls = runbook.steps.iter().filter(|step| step.program() == "curl");
    curls.flat_map(|step| [hides_errors(step), region_not_verified(runbook, step)]).flatten().collect()
}

/// Without `--fail` it succeeds as soon as any server answers.
fn hides_errors(step: &Step) -> Option<Finding> {
    let context = step.call.context;
    let is_check = context.is_condition && !context.is_captured && !context.is_piped;
    if !is_check || has_short(step, 'f') || has_any(step, &["--fail", "--fail-with-body", "--fail-early"]) {
        return None;
    }
    let problem = "the exit code decides here, and curl exits with 0 even after an answer like 503".to_owned();
    let consequence = "the runbook continues although the service is down";
    Some(step.finding(Rule::CurlHidesErrors, problem, consequence, "curl --fail …".to_owned()))
}

/// After a move the old region may still answer.
fn region_not_verified(runbook: &Runbook<'_>, step: &Step) -> Option<Finding> {
    let is_silent = has_any(step, &HEAD) || step.flag(&["-o", "--output"]) == Some("/dev/null");
    let names =
        |before: &Step| before.changes.iter().any(|change| change.moves_traffic() && resolves(step, &change.name));
    let moved = runbook.before(step).find(|before| names(before)).filter(|_| is_silent)?;
    let problem = format!("the status does not show which region answered after the move of line {}", moved.call.line);
    let consequence = "the old region, if it is up or cached, passes the check as well";
    let suggestion = "a GET of a page that names its region, and a check of that name".to_owned();
    Some(step.finding(Rule::AnswerFromAnywhere, problem, consequence, suggestion))
}
