//! Kubernetes: which cluster is targeted, and how many pods it gets.

use std::collections::BTreeSet;

use super::order::replicas;
use crate::finding::{Finding, Rule};
use crate::runbook::{Runbook, Step};
use crate::session::{Value, Variable};
use crate::words::{Words, is_one_of, is_region};

/// kubectl reads no AWS variable: its cluster is the current context of the kubeconfig.
pub fn kubectl_regions(runbook: &Runbook<'_>) -> Vec<Finding> {
    let mut lines = Vec::new();
    let mut findings = Vec::new();
    let regions = runbook.document.lines.iter().flat_map(|line| Words::from_text(line).all().to_vec());
    let has_several_regions = regions.filter(|word| is_region(word)).collect::<BTreeSet<_>>().len() > 1;
    for step in runbook.steps.iter().filter(|step| uses_cluster(step)) {
        if step.kubectl().is_some_and(|kubectl| kubectl.has("--region")) {
            let problem = "kubectl has no flag `--region`".to_owned();
            let suggestion = context_hint(step.flag(&["--region"]).unwrap_or("REGION"));
            findings.push(step.finding(Rule::KubectlRegion, problem, "kubectl refuses the command", suggestion));
            continue;
        }
        let Some(setting) = step.call.region.as_ref().filter(|setting| !lines.contains(&setting.line)) else {
            continue;
        };
        let Some(actual) = targeted_cluster(runbook, step, setting, has_several_regions) else { continue };
        lines.push(setting.line);
        let expected = setting.value.display();
        let problem = format!("`AWS_REGION={expected}` has no effect on {}: it uses {actual}", step.program());
        let consequence = "the command can read or change the cluster of the wrong region";
        findings.push(step.finding(Rule::KubectlRegion, problem, consequence, context_hint(&expected)));
    }
    findings
}

fn uses_cluster(step: &Step) -> bool {
    let is_local = step.has("config") || step.has("version") || step.has("kustomize") || step.chooses_cluster();
    match step.program() {
        "kubectl" => !is_local && step.call.words.len() > 1,
        "helm" => step.has_token("install|list|rollback|status|uninstall|upgrade"),
        _ => false,
    }
}

/// The cluster that the step targets, if `AWS_REGION` was meant to select another one.
fn targeted_cluster(
    runbook: &Runbook<'_>,
    step: &Step,
    setting: &Variable,
    has_several_regions: bool,
) -> Option<String> {
    let outline = &runbook.document.outline;
    if step.names_cluster() || !outline.applies_to(outline.section_at(setting.line), step.call.section) {
        return None;
    }
    let Some(chosen) = runbook.cluster_choice(step) else {
        let reads = |other: &Step| {
            (other.aws.is_some() || is_one_of(other.program(), "eksctl|terraform|tofu"))
                && other.call.region.as_ref() == Some(setting)
        };
        let is_suspect = !step.call.context.is_uncalled && (has_several_regions || !runbook.steps.iter().any(reads));
        return is_suspect.then(|| "the cluster of the current context, which no earlier command chooses".to_owned());
    };
    let actual = runbook.region(chosen).filter(|_| setting.since > chosen.number)?;
    let cluster = chosen.aws.as_ref().and_then(|aws| aws.text("name")).unwrap_or("the cluster");
    (setting.value.literal()? != actual).then(|| format!("{cluster} in {actual}, chosen in line {}", chosen.call.line))
}

fn context_hint(region: &str) -> String {
    format!("`aws eks update-kubeconfig --region {region} --name CLUSTER` before it, or `kubectl --context CONTEXT`")
}

pub fn names_and_selectors(runbook: &Runbook<'_>) -> Vec<Finding> {
    let describe = |step: &Step| {
        let kubectl = step.kubectl()?;
        let verb = kubectl.verb();
        let selects = kubectl.has("-l|--selector") || (verb == "delete" && kubectl.has("--all"));
        // How many words come before the names: the verb, a subcommand, the type.
        let (skipped, has_type) = match verb {
            "cordon" | "drain" | "logs" | "uncordon" => (1, false),
            "annotate" | "delete" | "describe" | "get" | "label" | "scale" | "wait" => (1, true),
            "rollout" | "set" => (2, true),
            "top" => (2, false),
            _ => return None,
        };
        // `key=value` and `key-` are changes, and an unquoted variable can be empty or a flag.
        let is_name = |word: &&&Value| !word.may_expand && !word.raw().contains('=') && !word.raw().ends_with('-');
        let rest = kubectl.arguments.get(skipped..).filter(|_| selects)?;
        let is_type = has_type && !rest.first()?.raw().contains('/');
        let name = rest.iter().skip(usize::from(is_type)).find(is_name)?.truncated();
        let problem = format!("`kubectl {verb}` has both the name `{name}` and a selector");
        let suggestion = format!("either `{name}` or the selector");
        Some(step.finding(Rule::NameAndSelector, problem, "kubectl refuses the command; nothing is done", suggestion))
    };
    runbook.steps.iter().filter_map(describe).collect()
}

pub fn scale_all(runbook: &Runbook<'_>) -> Vec<Finding> {
    let all = runbook.steps.iter().filter(|step| step.has("--all"));
    let describe = |step: &Step| {
        let count = replicas(step).filter(|count| *count > 0)?;
        let problem = format!("every deployment gets {count} replicas, whatever it has");
        let consequence = "those with more are scaled down, those that are meant to have none are started, and the previous numbers are lost";
        let suggestion =
            "one `kubectl scale deployment/NAME --replicas=N` for each, with the number that it needs".to_owned();
        Some(step.finding(Rule::ScaleAll, problem, consequence, suggestion))
    };
    all.filter_map(describe).collect()
}

/// `update-nodegroup-config` returns at once.
pub fn pods_before_nodes(runbook: &Runbook<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for nodes in runbook.steps.iter().filter(|step| step.is("eks", "update-nodegroup-config")) {
        for step in runbook.after(nodes) {
            let polls = step.aws.as_ref().is_some_and(|aws| {
                aws.service == "eks" && (aws.command.starts_with("wait ") || step.call.context.is_in_loop)
            });
            let waits = step.sleep_seconds().is_some()
                || (step.program() == "kubectl" && (step.has("wait") || step.has("nodes")));
            if polls || waits {
                break;
            }
            if replicas(step).is_some_and(|count| count > 0) {
                let problem = format!("the nodes of line {} are still being started", nodes.call.line);
                let consequence = "until they are ready, the new pods stay pending";
                let suggestion =
                    "`aws eks wait nodegroup-active` before it, with the names of the cluster and the group".to_owned();
                findings.push(step.finding(Rule::PodsBeforeNodes, problem, consequence, suggestion));
                break;
            }
        }
    }
    findings
}
