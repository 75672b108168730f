//! Checks that this agent allows the team's own commands and has their programs, and runs their checks. The
//! commands of a draft are neither matched nor parsed unless the caller may apply it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use mesh_core::diagnostics::{Examination, Finding, Level};
use mesh_core::manifest::Manifest;
use mesh_core::model::ids::RegionId;
use mesh_core::plan::{Action, Step};
use mesh_core::planner;
use mesh_provider_api::config::ProgramConfig;

use super::examine::subject_of_agent;
use super::{Scene, bounded, not_probed, preflight};
use crate::program::refusal;

/// After this time the remaining steps are checked only against the allowed commands, because the caller is waiting.
const CHECKS_MAX: Duration = Duration::from_secs(15);
/// Enough to show what is missing, because allowing one command often fixes several steps.
const SHOWN_MAX: usize = 24;

pub(super) async fn look(scene: &Scene<'_>, examination: &Examination) -> Vec<Finding> {
    if !examination.probe {
        let has_steps = !steps_here(scene, examination).is_empty();
        return has_steps.then(|| not_probed(format!("{} steps", subject_of_agent(scene)))).into_iter().collect();
    }
    let began = Instant::now();
    let mut findings = Vec::new();
    for step in steps_here(scene, examination).into_iter().take(SHOWN_MAX) {
        let subject = subject_of(&subject_of_agent(scene), &step);
        let asks = began.elapsed() < CHECKS_MAX;
        let finding = bounded(&subject.clone(), one(scene, examination, subject, step, asks)).await;
        findings.push(finding.unwrap_or_else(|finding| finding));
    }
    findings
}

/// The steps that this agent does not allow or has no program for; nothing is run. Any agent of a region may be given them.
pub(super) fn refused(scene: &Scene<'_>, examination: &Examination) -> Vec<Finding> {
    if !examination.probe {
        return Vec::new();
    }
    let (agent, steps) = (subject_of_agent(scene), steps_here(scene, examination));
    let missing = steps.iter().filter_map(|step| missing(subject_of(&agent, step), &scene.config.programs, step));
    missing.take(SHOWN_MAX).collect()
}

/// Whether a step in any region runs AWS's command line.
pub(super) fn runs_aws(manifest: &Manifest, active: &RegionId) -> bool {
    let steps = planner::custom_steps(manifest, active);
    steps.iter().flat_map(commands).any(|words| words.first().is_some_and(|program| program == "aws"))
}

fn steps_here(scene: &Scene<'_>, examination: &Examination) -> Vec<Step> {
    let mut steps = planner::custom_steps(&examination.manifest, &examination.active);
    steps.retain(|step| step.region == *scene.region);
    steps
}

fn subject_of(agent: &str, step: &Step) -> String {
    format!("{agent} step {}", step.id)
}

fn missing(subject: String, programs: &BTreeMap<String, ProgramConfig>, step: &Step) -> Option<Finding> {
    let refusal = commands(step).into_iter().find_map(|words| refusal(programs, words))?;
    Some(Finding::problem(subject, refusal.message, refusal.hint.unwrap_or_default()))
}

async fn one(scene: &Scene<'_>, examination: &Examination, subject: String, step: Step, asks: bool) -> Finding {
    if let Some(missing) = missing(subject.clone(), &scene.config.programs, &step) {
        return missing;
    }
    let Some(job) = preflight::job(scene, examination, step.action).filter(|_| asks) else {
        return Finding::ok(subject, "is allowed by this agent");
    };
    let finding = preflight::judge(subject.clone(), scene.kinds.observe(&job, None).await).0;
    // The condition that a step waits for need not hold today.
    if finding.level == Level::Warning { Finding::ok(subject, finding.text) } else { finding }
}

fn commands(step: &Step) -> Vec<&[String]> {
    let actions = [Some(&step.action), step.undo.as_ref()].into_iter().flatten();
    let words = actions.filter_map(|action| {
        let Action::RunProgram { program } = action else { return None };
        Some([program.run.as_slice(), program.check.as_slice()])
    });
    words.flatten().collect()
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
            saves: false,
            undoes: false,
            inputs: BTreeMap::new(),
            on_failure: OnFailure::Hold,
            again: None,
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
        let found = missing(subject.clone(), &BTreeMap::new(), &step).expect("it is not there");
        assert_eq!(found.subject, "us-east-1 agent use1-b step scale");
        assert!(found.level.stands_in_the_way() && found.mend.contains("[programs.kubectl]"), "{found:?}");

        let config = serde_json::json!({ "kubectl": { "path": "/nonexistent/kubectl", "allow": ["scale"] } });
        let found = missing(subject, &serde_json::from_value(config).expect("a table"), &step).expect("no program");
        assert!(found.level.stands_in_the_way() && found.text.contains("kubectl is not installed"), "{found:?}");
    }
}
