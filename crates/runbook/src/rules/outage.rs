//! Commands that are valid, and do not work in the outage that the runbook is for.

use super::order::fences;
use crate::finding::{Finding, Rule};
use crate::runbook::{Runbook, Step};
use crate::situation::Situation;
use crate::words::{Phrases, is_one_of, region_within};

/// The text before a command says that it may fail, or that the old region works.
const IF_REACHABLE: Phrases = "best effort|if possible|if reachable|if accessible|if available|if it answers|is reachable|\
    still reachable|is accessible|still accessible|still available|still answers|still responds|still up|may fail|\
    expected to fail|should fail|should time out|should timeout";
/// Their region does not follow from `--region`, or they send no request.
const NOT_REGIONAL: Phrases = "cloudfront|configure|iam|organizations|route53|route53domains|sso";
/// A command that begins with one of these shows a status, which is how a runbook confirms the outage.
const STATUS_VERBS: Phrases = "describe|filter|get|head|list|lookup|ls|tail|wait";
const DATA_READS: Phrases = "get-item|get-login-password|get-object|get-parameter|get-parameters|get-parameters-by-path|\
    get-secret-value";
const KUBECTL_CHANGES: Phrases =
    "annotate|apply|cordon|cp|create|delete|drain|edit|exec|label|patch|replace|run|scale|set";
/// The services with global clusters.
pub const CLUSTER_SERVICES: Phrases = "docdb|neptune|rds";

/// Route 53 API Reference, "UpdateHealthCheck" (`Disabled`) and "DeleteHealthCheck".
pub fn disabled_health_checks(runbook: &Runbook<'_>) -> Vec<Finding> {
    let describe = |step: &Step| {
        let aws = step.aws.as_ref().filter(|aws| aws.service == "route53")?;
        let id = aws.option("health-check-id").map(|id| id.raw());
        let inverts = |other: &Step| {
            let aws = other.aws.as_ref().filter(|aws| aws.option("health-check-id").map(|id| id.raw()) == id);
            aws.is_some_and(|aws| aws.switch("inverted") == Some(true))
        };
        let (problem, consequence) = match aws.command.as_str() {
            "update-health-check" if aws.switch("disabled") == Some(true) && aws.switch("inverted") == Some(false) => {
                let is_intended = runbook
                    .preceding_text(step)
                    .has("maintenance|as healthy|always healthy|prevent a failover|prevent failover");
                if is_intended || runbook.before(step).chain(runbook.after(step)).any(inverts) {
                    return None;
                }
                (
                    "Route 53 considers a disabled health check healthy",
                    "its record stays in the answers, so clients keep going to the region that has failed",
                )
            }
            "delete-health-check" if runbook.preceding_text(step).has("force|trigger") => (
                "the status of a deleted health check is unpredictable",
                "Route 53 may keep sending clients to the region that has failed",
            ),
            _ => return None,
        };
        let suggestion = "aws route53 update-health-check --health-check-id ID --disabled --inverted".to_owned();
        Some(step.finding(Rule::DisabledHealthCheck, problem.to_owned(), consequence, suggestion))
    };
    runbook.steps.iter().filter_map(describe).collect()
}

/// RDS API Reference, "FailoverGlobalCluster": without `AllowDataLoss`, the operation is a switchover.
pub fn switchovers(runbook: &Runbook<'_>) -> Vec<Finding> {
    runbook.steps.iter().filter_map(|step| switchover(runbook, step)).collect()
}

fn switchover(runbook: &Runbook<'_>, step: &Step) -> Option<Finding> {
    let aws = step.aws.as_ref().filter(|aws| is_one_of(&aws.service, CLUSTER_SERVICES))?;
    let failover = format!("aws {} failover-global-cluster --allow-data-loss …", aws.service);
    let (is_explicit, suggestion) = match aws.command.as_str() {
        "failover-global-cluster" => match (aws.switch("allow-data-loss")?, aws.switch("switchover") == Some(true)) {
            (true, true) => {
                let problem = "`--allow-data-loss` and `--switchover` exclude each other".to_owned();
                return Some(step.finding(Rule::SwitchoverInOutage, problem, "AWS refuses the request", failover));
            }
            (true, false) => return None,
            (false, is_explicit) => (is_explicit, failover),
        },
        "switchover-global-cluster" => (true, failover),
        "switchover-read-replica" => (true, "aws rds promote-read-replica …".to_owned()),
        _ => return None,
    };
    let forces = |other: &Step| other.aws.as_ref().is_some_and(|aws| aws.options.contains_key("allow-data-loss"));
    let outline = &runbook.document.outline;
    let has_fallback =
        runbook.steps.iter().any(|other| forces(other) && outline.applies_to(other.call.section, step.call.section));
    let lead_in = runbook.preceding_text(step);
    if has_fallback || lead_in.has(IF_REACHABLE) {
        return None;
    }
    let description =
        if is_explicit { "this is a switchover" } else { "without `--allow-data-loss` this is a switchover" };
    let problem = match runbook.situation(step) {
        Situation::Outage { line, .. } => format!("{description}, and line {line} describes an outage"),
        Situation::Unknown if !is_explicit && !lead_in.has("planned|switchover|switch over|healthy") => {
            description.to_owned()
        }
        Situation::Unknown | Situation::Planned => return None,
    };
    let consequence = "a switchover needs the old primary: in an outage it fails, and no region accepts writes";
    Some(step.finding(Rule::SwitchoverInOutage, problem, consequence, suggestion))
}

/// A fence is exempt: it is worth trying, in case the region is only partly lost.
pub fn lost_regions(runbook: &Runbook<'_>) -> Vec<Finding> {
    let describe = |step: &Step| {
        if !step.is_checked() && !is_one_of(step.program(), "helm|mysql|mysqldump|pg_dump|pg_basebackup") {
            return None;
        }
        let Situation::Outage { line, region: Some(lost) } = runbook.situation(step) else { return None };
        let is_target = target(runbook, step).is_some_and(|region| region == lost);
        let (description, suggestion) = if is_target && is_needed(runbook, step) {
            (
                "this command goes to",
                "the same command in a region that works, with its resources deployed there beforehand",
            )
        } else if sources(step).contains(&lost) {
            (
                "this command reads its source in",
                "a replica or a copy that was made in another region before the outage",
            )
        } else {
            return None;
        };
        let is_fence = fences(step) || (step.is("rds", "reboot-db-instance") && runbook.before(step).any(fences));
        if is_fence || runbook.preceding_text(step).has(IF_REACHABLE) || may_fail(runbook, step) {
            return None;
        }
        let problem = format!("{description} {lost}, which is lost according to line {line}");
        Some(step.finding(
            Rule::LostRegion,
            problem,
            "it fails in the outage that it is written for",
            suggestion.to_owned(),
        ))
    };
    runbook.steps.iter().filter_map(describe).collect()
}

fn target(runbook: &Runbook<'_>, step: &Step) -> Option<String> {
    match &step.aws {
        Some(aws) if is_one_of(&aws.service, NOT_REGIONAL) => None,
        Some(aws) => aws.text("endpoint-url").and_then(region_within).or_else(|| runbook.region(step)),
        None if matches!(step.program(), "helm" | "kubectl") => runbook.region(step),
        None => {
            let hosts = step.call.words.iter().map(|word| word.raw()).filter(|word| !word.contains([' ', '{']));
            hosts.filter(|word| word.contains(".amazonaws.com") || word.contains("://")).find_map(|word| {
                region_within(word.split_once("://").map_or(word, |(_, rest)| rest).split('/').next()?)
            })
        }
    }
}

/// The regions that an AWS command copies from.
fn sources(step: &Step) -> Vec<String> {
    let options = step.aws.iter().flat_map(|aws| &aws.options);
    let sources = options.filter(|(name, _)| name.starts_with("source-") || *name == "replication-source-identifier");
    // Automated backups were replicated beforehand, and `source-arn` only names a caller.
    let sources = sources.filter(|(name, _)| !name.contains("automated-backups") && *name != "source-arn");
    let values = sources.flat_map(|(name, values)| values.iter().map(move |value| (name, value.raw())));
    let located = values.filter(|(name, value)| *name == "source-region" || value.starts_with("arn:"));
    located.filter_map(|(_, value)| region_within(value)).collect()
}

/// Does the procedure depend on it? It does on a change, on data, and on output that a later AWS command uses.
fn is_needed(runbook: &Runbook<'_>, step: &Step) -> bool {
    let is_status = match (&step.aws, step.kubectl()) {
        (Some(aws), _) => {
            let verb = aws.command.split(['-', ' ']).next().unwrap_or_default();
            (is_one_of(verb, STATUS_VERBS) && !is_one_of(&aws.command, DATA_READS))
                || aws.command == "update-kubeconfig"
        }
        (None, Some(kubectl)) => !is_one_of(kubectl.verb(), KUBECTL_CHANGES),
        (None, None) => match step.program() {
            "curl" => !step.has_token("post|put|patch|delete|-d|--data"),
            "helm" => !step.has_token("install|upgrade|rollback|uninstall"),
            "psql" | "mysql" => !step.has_token("alter|call|create|delete|drop|insert|update|-f"),
            program => !is_one_of(program, "mysqldump|pg_basebackup|pg_dump"),
        },
    };
    let uses = |later: &Step| {
        later.aws.is_some() && later.call.words.iter().any(|word| word.source_calls.contains(&step.number))
    };
    !is_status || runbook.after(step).any(uses)
}

/// `… || true`, or the condition of an `if`.
fn may_fail(runbook: &Runbook<'_>, step: &Step) -> bool {
    let next = runbook.steps.get(step.number + 1);
    step.call.context.has_fallback && !next.is_some_and(|next| is_one_of(next.program(), "die|exit|fail|return"))
}
