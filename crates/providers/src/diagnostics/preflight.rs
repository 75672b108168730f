//! Checks the resources that a failover checks first, with the same code and permissions.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use mesh_core::diagnostics::{DiagnoseParams, Diagnostic};
use mesh_core::kinds::{ResourceStep, TargetObject};
use mesh_core::model::ids::{Generation, IntentSeq, RunId, StepId, Token};
use mesh_core::model::problem::Problem;
use mesh_core::model::step_output::StepOutput;
use mesh_core::plan::job::{Job, ResourceObservation, WARNINGS};
use mesh_core::plan::{Action, Direction, RetryPolicy};
use serde::Deserialize;
use serde_json::Value;

use super::{DiagnosticContext, with_timeout};

/// For a problem that has no hint of its own.
const HINT: &str = "bring it to the state that a failover needs, or correct the manifest";

const RETRY: RetryPolicy =
    RetryPolicy { attempts_max: 1, backoff_min: Duration::from_secs(1), backoff_max: Duration::from_secs(1) };

/// Runs the preflight checks of the manifest's resources of the kind with this key.
pub async fn check_resources(context: &DiagnosticContext<'_>, request: &DiagnoseParams, key: &str) -> Vec<Diagnostic> {
    check_resources_with_advice(context, request, key, |_, _, _| None).await
}

/// Like [`check_resources`]. `advice` gets the step, the subject and the read-back of each check that has passed.
pub async fn check_resources_with_advice(
    context: &DiagnosticContext<'_>,
    request: &DiagnoseParams,
    key: &str,
    advice: fn(&ResourceStep, &str, &str) -> Option<Diagnostic>,
) -> Vec<Diagnostic> {
    let (region, mut checks) = (context.region, Vec::new());
    for (_, spec) in request.manifest.resource_specs().filter(|(_, spec)| spec.key() == key) {
        for check in spec.checks(&request.active, region) {
            let Some(TargetObject { system, name }) = check.target_object(region) else { continue };
            let step = check.draft(None, Duration::ZERO).action;
            checks.push(async move {
                let subject = format!("{region} {system} {name}");
                let (mut findings, read_back) = run(context, request, &subject, step.clone().into()).await;
                findings.extend(read_back.and_then(|read_back| advice(&step, &subject, &read_back)));
                findings
            });
        }
    }
    join_all(checks).await.concat()
}

/// Runs one preflight check. Returns the findings, and the read-back if the check passed.
pub async fn run(
    context: &DiagnosticContext<'_>,
    request: &DiagnoseParams,
    subject: &str,
    action: Action,
) -> (Vec<Diagnostic>, Option<String>) {
    let (finding, read_back) = match observe(context, request, subject, action.clone()).await {
        Ok(observation) => evaluate(subject.to_owned(), observation),
        Err(finding) => (finding, None),
    };
    let of_standby = read_back.as_deref().filter(|_| request.active != *context.region);
    let finding = of_standby.and_then(|read_back| not_replicating(subject, &action, read_back)).unwrap_or(finding);
    let warnings = read_back.iter().flat_map(|read_back| warnings(subject, read_back));
    (std::iter::once(finding).chain(warnings).collect(), read_back)
}

/// The rule that the readiness check adds to a preflight check that has passed.
fn not_replicating(subject: &str, check: &Action, read_back: &str) -> Option<Diagnostic> {
    let text = check.as_resource()?.replication_problem(&StepOutput::parse(read_back))?;
    let hint = "while the active region is down this is expected; otherwise fix the replication";
    Some(Diagnostic::problem(subject, text, hint))
}

/// Observes a step as a run would, under the time limit of one part.
pub async fn observe(
    context: &DiagnosticContext<'_>,
    request: &DiagnoseParams,
    subject: &str,
    action: Action,
) -> Result<ResourceObservation, Diagnostic> {
    let job = job(context, request, action)
        .ok_or_else(|| Diagnostic::unknown(subject, "the check could not be made", "report this with the manifest"))?;
    with_timeout(subject, context.providers.observe(&job, None)).await
}

/// The warnings in a check's evidence, as findings.
fn warnings(subject: &str, evidence: &str) -> Vec<Diagnostic> {
    let parsed: Value = serde_json::from_str(evidence).unwrap_or_default();
    let warnings = parsed.get(WARNINGS).and_then(|warnings| Vec::<Problem>::deserialize(warnings).ok());
    warnings
        .iter()
        .flatten()
        .map(|warning| Diagnostic::warning(subject, &warning.message, warning.hint_or(HINT)))
        .collect()
}

pub fn evaluate(subject: String, observation: ResourceObservation) -> (Diagnostic, Option<String>) {
    let finding = match observation {
        ResourceObservation::Satisfied { read_back } => {
            return (Diagnostic::ok(subject, format_evidence(&read_back)), Some(read_back));
        }
        ResourceObservation::Ready { before } => {
            return (Diagnostic::ok(subject, format_evidence(&before)), Some(before));
        }
        ResourceObservation::Pending { note } => Diagnostic::warning(
            subject,
            format!("is changing: {note}"),
            "wait until the change is complete, then try again",
        ),
        ResourceObservation::Blocked { reason }
        | ResourceObservation::Denied { reason }
        | ResourceObservation::Standalone { reason } => {
            Diagnostic::problem(subject, &reason.message, reason.hint_or(HINT))
        }
        ResourceObservation::Superseded { current: change } => {
            Diagnostic::problem(subject, format!("a newer change was found: {change}"), "find out who made it")
        }
        ResourceObservation::Ambiguous { reason }
        | ResourceObservation::OtherHost { reason }
        | ResourceObservation::Unreadable { reason } => Diagnostic::unknown(subject, reason, super::UNREACHABLE_HINT),
    };
    (finding, None)
}

/// `{"status":"ACTIVE","max":4}` as `status ACTIVE, max 4`.
pub(crate) fn format_evidence(evidence: &str) -> String {
    let format_value = |value: &Value| {
        if let Value::String(text) = value { text.clone() } else { value.to_string().replace(['"', '{', '}'], "") }
    };
    match serde_json::from_str::<Value>(evidence) {
        Ok(Value::Object(fields)) if !fields.is_empty() => {
            let fields = fields.iter().filter(|(key, _)| *key != WARNINGS);
            fields.map(|(key, value)| format!("{key} {}", format_value(value))).collect::<Vec<_>>().join(", ")
        }
        _ => evidence.to_owned(),
    }
}

/// The job of the check, as an agent would get it. It is not journalled.
pub(super) fn job(context: &DiagnosticContext<'_>, request: &DiagnoseParams, action: Action) -> Option<Job> {
    Some(Job {
        service: request.manifest.service.clone(),
        run: RunId::new("diagnostics").ok()?,
        step: StepId::new("diagnostics").ok()?,
        direction: Direction::Forward,
        token: Token { generation: Generation(u64::MAX), intent: IntentSeq(0) },
        key: "diagnostics".to_owned(),
        region: context.region.clone(),
        action,
        time_left: super::PART_TIMEOUT,
        retry: RETRY,
        maybe_sent_since: None,
        mesh_time: None,
        retried_by_person: false,
        evidence: BTreeMap::new(),
    })
}

#[cfg(test)]
mod tests {
    use mesh_core::diagnostics::DiagnosticLevel;
    use mesh_core::kinds::rds::RdsStep;

    use super::*;

    #[test]
    fn broken_replication_is_reported_although_the_check_passes() {
        let check = Action::Resource(ResourceStep::Rds(RdsStep::CheckReplica {
            instance: "west-db".to_owned(),
            source_instance: "east-db".to_owned(),
            source_region: "us-east-1".parse().expect("a region"),
            fence_security_group: "sg-closed".to_owned(),
            standalone_ok: false,
        }));
        let level = |read_back: &str| not_replicating("x", &check, read_back).map(|finding| finding.level);
        assert_eq!(level(r#"{"replication_broken":"error"}"#), Some(DiagnosticLevel::Problem));
        assert_eq!(level("{}"), None);
    }

    #[test]
    fn evidence_is_formatted_as_text() {
        assert_eq!(format_evidence(r#"{"deployments":{"api":2}}"#), "deployments api:2");
        assert_eq!(format_evidence(r#"{"status":"ACTIVE"}"#), "status ACTIVE");
        assert_eq!(format_evidence("plain"), "plain");
    }

    #[test]
    fn a_blocked_step_is_a_problem_and_an_unreadable_one_is_unknown() {
        let level = |observation| evaluate(String::new(), observation).0.level;
        assert_eq!(level(ResourceObservation::blocked(String::new())), DiagnosticLevel::Problem);
        assert_eq!(level(ResourceObservation::Unreadable { reason: String::new() }), DiagnosticLevel::Unknown);
        assert_eq!(level(ResourceObservation::Pending { note: String::new() }), DiagnosticLevel::Warning);
    }

    #[test]
    fn a_message_and_its_hint_reach_the_finding_whole_whatever_their_punctuation() {
        let (message, hint) = ("replay is paused; the primary is silent", "compare the settings; else resume it");
        let problem = Problem::new(message, hint);
        assert_eq!(
            warnings("x", &serde_json::json!({ WARNINGS: [&problem] }).to_string()),
            [Diagnostic::warning("x", message, hint)]
        );
        assert_eq!(
            evaluate("x".to_owned(), ResourceObservation::blocked(problem)).0,
            Diagnostic::problem("x", message, hint)
        );
    }
}
