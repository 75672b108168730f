//! Kubernetes: which cluster is asked, and how many pods it gets.

use super::order::replicas;
use crate::finding::{Finding, Rule};
use crate::runbook::{Runbook, Step};

/// They say which cluster a command is for.
const CLUSTER_FLAGS: [&str; 4] = ["--cluster", "--context", "--kubeconfig", "--server"];
/// They choose the cluster for the commands after them, besides `aws eks update-kubeconfig`.
const CHOOSING: [&str; 4] = ["eksctl", "gcloud", "kubectx", "tsh"];

fn chooses(step: &Step) -> bool {
    let by_kubectl =
        step.program() == "kubectl" && step.has("config") && (step.has("use-context") || step.has("set-context"));
    step.is("eks", "update-kubeconfig") || by_kubectl || CHOOSING.contains(&step.program())
}

/// `AWS_REGION` was changed after the cluster was chosen: the command asks the old one.
pub fn kubectl_regions(runbook: &Runbook<'_>) -> Vec<Finding> {
    let mut lines = Vec::new();
    let mut findings = Vec::new();
    for step in runbook.steps.iter().filter(|step| step.program() == "kubectl" && !step.has("config")) {
        let Some(setting) = &step.call.region else { continue };
        let Some(chosen) =
            runbook.steps.get(..step.number).and_then(|before| before.iter().rev().find(|step| chooses(step)))
        else {
            continue;
        };
        let names_cluster = step.flag(&CLUSTER_FLAGS).is_some();
        if names_cluster || setting.since <= chosen.number || lines.contains(&setting.line) {
            continue;
        }
        let (Some(wanted), Some(asked)) = (setting.value.known(), chosen.region()) else { continue };
        if wanted == asked {
            continue;
        }
        lines.push(setting.line);
        let cluster = chosen.aws.as_ref().and_then(|aws| aws.text("name")).unwrap_or("the cluster");
        let problem = format!(
            "`AWS_REGION={wanted}` means nothing to kubectl: it asks {cluster} in {asked}, chosen in line {}",
            chosen.call.line
        );
        let consequence = "the answer is that of the wrong region";
        let instead = format!(
            "`aws eks update-kubeconfig --region {wanted} --name CLUSTER` before it, or `kubectl --context CONTEXT`"
        );
        findings.push(step.finding(Rule::KubectlRegion, problem, consequence, instead));
    }
    findings
}

pub fn scale_all(runbook: &Runbook<'_>) -> Vec<Finding> {
    let all = runbook.steps.iter().filter(|step| step.has("--all"));
    let describe = |step: &Step| {
        let count = replicas(step).filter(|count| *count > 0)?;
        let problem = format!("every deployment gets {count} replicas, whatever it has");
        let consequence = "those with more are scaled down, those that are meant to have none are started, and the previous numbers are lost";
        let instead =
            "one `kubectl scale deployment/NAME --replicas=N` for each, with the number that it needs".to_owned();
        Some(step.finding(Rule::ScaleAll, problem, consequence, instead))
    };
    all.filter_map(describe).collect()
}

/// `update-nodegroup-config` returns at once.
pub fn pods_before_nodes(runbook: &Runbook<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for nodes in runbook.steps.iter().filter(|step| step.is("eks", "update-nodegroup-config")) {
        for step in runbook.after(nodes) {
            let asks = step.aws.as_ref().is_some_and(|aws| {
                aws.service == "eks" && (aws.command.starts_with("wait ") || step.call.place.is_in_loop)
            });
            let waits =
                step.sleeps().is_some() || (step.program() == "kubectl" && (step.has("wait") || step.has("nodes")));
            if asks || waits {
                break;
            }
            if replicas(step).is_some_and(|count| count > 0) {
                let problem = format!("the nodes of line {} are still being started", nodes.call.line);
                let consequence = "until they are there, the new pods stay pending";
                let instead =
                    "`aws eks wait nodegroup-active` before it, with the names of the cluster and the group".to_owned();
                findings.push(step.finding(Rule::PodsBeforeNodes, problem, consequence, instead));
                break;
            }
        }
    }
    findings
}
