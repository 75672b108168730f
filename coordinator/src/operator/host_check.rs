//! The diagnostics that need one particular host. No single agent can report that none runs there, so the leader
//! combines the answers of a region's agents.

use futures::future::join_all;
use mesh_core::diagnostics::{DIAGNOSTIC_TEXT_MAX, Diagnostic, DiagnosticResponse};
use mesh_core::model::problem::Problem;
use mesh_core::plan::Plan;
use mesh_proto::v1;
use serde::Deserialize;
use v1::CheckResult;
use v1::agent_diagnostics::Result as AgentResult;

use super::check;
use crate::node::Node;

const HINT: &str = "prepare the host as docs/start/postgresql.md describes";
const NO_HOST_HINT: &str =
    "check that it is running, and that an agent on its host lists it under [postgresql] (docs/start/postgresql.md)";

#[derive(Default, Deserialize)]
struct ReadBack {
    warnings: Vec<Problem>,
}

/// Checks the plans of [`mesh_core::planner::plan_host_checks`].
pub async fn diagnose(node: &Node, plans: &[Plan]) -> Vec<v1::AgentDiagnostics> {
    let mut checks = Vec::new();
    for plan in plans {
        for step in &plan.steps {
            checks.push(async move {
                let report = check::check_step(node, plan, step, 0).await;
                let response = DiagnosticResponse::Diagnostics(evaluate(&step.action.resource(&step.region), &report));
                let result = Some(AgentResult::Completed(response.into()));
                v1::AgentDiagnostics { region: step.region.to_string(), agent: report.agent, result }
            });
        }
    }
    let mut results = join_all(checks).await;
    // A region without agents has a finding of its own.
    results.retain(|result| !result.agent.is_empty());
    results
}

fn evaluate(subject: &str, report: &v1::StepCheck) -> Vec<Diagnostic> {
    let agent = &report.agent;
    // This leaves room for the rest of the text.
    let detail: String = report.detail.chars().take(DIAGNOSTIC_TEXT_MAX / 2).collect();
    match report.result() {
        CheckResult::Ready | CheckResult::Satisfied => {
            let ReadBack { warnings } = serde_json::from_str(&report.detail).unwrap_or_default();
            let mut findings = vec![Diagnostic::ok(subject, format!("agent {agent} can control it"))];
            findings.extend(warnings.iter().map(|it| Diagnostic::warning(subject, &it.message, it.hint_or(HINT))));
            findings
        }
        CheckResult::Blocked | CheckResult::Denied => {
            vec![Diagnostic::problem(subject, format!("a failback would fail on agent {agent}: {detail}"), HINT)]
        }
        CheckResult::Unknown | CheckResult::Unspecified => {
            let text = format!("no agent can control it, so a failback would fail. {agent} reports: {detail}");
            vec![Diagnostic::problem(subject, text, NO_HOST_HINT)]
        }
    }
}

#[cfg(test)]
mod tests {
    use mesh_core::diagnostics::DiagnosticLevel;

    use super::*;

    #[test]
    fn a_host_without_an_agent_is_a_problem_and_a_passed_check_keeps_its_warnings() {
        let levels = |result: CheckResult, detail: &str| -> Vec<DiagnosticLevel> {
            let report = v1::StepCheck { result: result.into(), detail: detail.to_owned(), ..Default::default() };
            evaluate("x", &report).iter().map(|finding| finding.level).collect()
        };
        assert_eq!(levels(CheckResult::Unknown, "another host"), [DiagnosticLevel::Problem]);
        assert_eq!(
            levels(CheckResult::Satisfied, r#"{"warnings":[{"message":"no rewind"}]}"#),
            [DiagnosticLevel::Ok, DiagnosticLevel::Warning]
        );
    }
}
