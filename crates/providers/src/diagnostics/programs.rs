//! Checks that this agent allows the team's own commands and has their programs, and runs their checks. The
//! commands of a draft are neither matched nor parsed unless the caller may apply it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use mesh_core::diagnostics::{DiagnoseParams, Diagnostic, DiagnosticLevel};
use mesh_core::manifest::Manifest;
use mesh_core::model::ids::RegionId;
use mesh_core::plan::{Action, Step};
use mesh_core::planner;
use mesh_provider_api::config::ProgramConfig;

use super::diagnose::subject_of_agent;
use super::{DiagnosticContext, not_probed, preflight, with_timeout};
use crate::program::refusal;

/// After this time the remaining steps are checked only against the allowed commands, because the caller is waiting.
const CHECKS_TIMEOUT: Duration = Duration::from_secs(15);
/// Enough to show what is missing, because allowing one command often fixes several steps.
const STEPS_MAX: usize = 24;

pub(super) async fn diagnose(context: &DiagnosticContext<'_>, request: &DiagnoseParams) -> Vec<Diagnostic> {
    if !request.probe {
        let has_steps = !local_steps(context, request).is_empty();
        return has_steps.then(|| not_probed(format!("{} steps", subject_of_agent(context)))).into_iter().collect();
    }
    let started_at = Instant::now();
    let mut findings = Vec::new();
    for step in local_steps(context, request).into_iter().take(STEPS_MAX) {
        let subject = subject_of(&subject_of_agent(context), &step);
        let runs_check = started_at.elapsed() < CHECKS_TIMEOUT;
        let finding = with_timeout(&subject.clone(), check_step(context, request, subject, step, runs_check)).await;
        findings.push(finding.unwrap_or_else(|finding| finding));
    }
    findings
}

/// The steps that this agent does not allow or has no program for; nothing is run. Any agent of a region may be given them.
pub(super) fn disallowed_steps(context: &DiagnosticContext<'_>, request: &DiagnoseParams) -> Vec<Diagnostic> {
    if !request.probe {
        return Vec::new();
    }
    let (agent, steps) = (subject_of_agent(context), local_steps(context, request));
    let missing = steps.iter().filter_map(|step| missing(subject_of(&agent, step), &context.config.programs, step));
    missing.take(STEPS_MAX).collect()
}

/// Whether a step in any region runs AWS's command line.
pub(super) fn runs_aws(manifest: &Manifest, active: &RegionId) -> bool {
    let steps = planner::custom_steps(manifest, active);
    steps.iter().flat_map(commands).any(|argv| argv.first().is_some_and(|program| program == "aws"))
}

fn local_steps(context: &DiagnosticContext<'_>, request: &DiagnoseParams) -> Vec<Step> {
    let mut steps = planner::custom_steps(&request.manifest, &request.active);
    steps.retain(|step| step.region == *context.region);
    steps
}

fn subject_of(agent: &str, step: &Step) -> String {
    format!("{agent} step {}", step.id)
}

fn missing(subject: String, programs: &BTreeMap<String, ProgramConfig>, step: &Step) -> Option<Diagnostic> {
    let refusal = commands(step).into_iter().find_map(|argv| refusal(programs, argv))?;
    Some(Diagnostic::problem(subject, refusal.message, refusal.hint.unwrap_or_default()))
}

async fn check_step(
    context: &DiagnosticContext<'_>,
    request: &DiagnoseParams,
    subject: String,
    step: Step,
    runs_check: bool,
) -> Diagnostic {
    if let Some(missing) = missing(subject.clone(), &context.config.programs, &step) {
        return missing;
    }
    let Some(job) = preflight::job(context, request, step.action).filter(|_| runs_check) else {
        return Diagnostic::ok(subject, "is allowed by this agent");
    };
    let finding = preflight::evaluate(subject.clone(), context.providers.observe(&job, None).await).0;
    // The condition that a step waits for need not hold today.
    if finding.level == DiagnosticLevel::Warning { Diagnostic::ok(subject, finding.text) } else { finding }
}

fn commands(step: &Step) -> Vec<&[String]> {
    let actions = [Some(&step.action), step.undo.as_ref()].into_iter().flatten();
    let argv = actions.filter_map(|action| {
        let Action::RunProgram { program } = action else { return None };
        Some([program.run.as_slice(), program.check.as_slice()])
    });
    argv.flatten().collect()
}

#[cfg(test)]
mod tests {
    use mesh_core::manifest::steps::OnFailure;
    use mesh_core::plan::{Program, Reversibility};

    use super::*;
    use crate::test_jobs::job;

    #[test]
    fn an_agent_that_does_not_allow_a_command_or_lacks_its_program_is_named() {
        let program = Program {
            name: "scale".to_owned(),
            run: vec!["kubectl".to_owned(), "scale".to_owned()],
            check: Vec::new(),
            expect: None,
            repeatable: false,
            saves_output: false,
            is_undo: false,
            inputs: BTreeMap::new(),
            on_failure: OnFailure::Block,
            repeat: None,
        };
        let job = job("scale", Action::RunProgram { program });
        let step = Step {
            id: job.step,
            title: "scale".to_owned(),
            region: job.region,
            action: job.action,
            after: Default::default(),
            timeout: job.time_left,
            retry: job.retry,
            reversibility: Reversibility::OneWay,
            undo: None,
        };
        let subject = subject_of("us-east-1 agent use1-b", &step);
        let finding = missing(subject.clone(), &BTreeMap::new(), &step).expect("it is not there");
        assert_eq!(finding.subject, "us-east-1 agent use1-b step scale");
        assert!(finding.level.is_blocking() && finding.remediation.contains("[programs.kubectl]"), "{finding:?}");

        let config = serde_json::json!({ "kubectl": { "path": "/nonexistent/kubectl", "allow": ["scale"] } });
        let finding = missing(subject, &serde_json::from_value(config).expect("a table"), &step).expect("no program");
        assert!(finding.level.is_blocking() && finding.text.contains("kubectl is not installed"), "{finding:?}");
    }
}
