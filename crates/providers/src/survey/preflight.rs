//! Checks the resources that a failover checks first, with the same code and permissions.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use mesh_core::diagnostics::{Examination, Finding};
use mesh_core::kinds::{Object, ResourceStep};
use mesh_core::model::ids::{Generation, IntentSeq, RunId, StepId, Token};
use mesh_core::model::problem::Problem;
use mesh_core::model::step_output::Findings;
use mesh_core::plan::job::{Job, Observation, WARNINGS};
use mesh_core::plan::{Action, Direction, Retry};
use serde::Deserialize;
use serde_json::Value;

use super::{Scene, bounded};

/// For a problem that has no hint of its own.
const HINT: &str = "bring it to the state that a failover needs, or correct the manifest";

const RETRY: Retry =
    Retry { attempts_max: 1, backoff_min: Duration::from_secs(1), backoff_max: Duration::from_secs(1) };

/// Runs the preflight checks of the manifest's resources of the kind with this key.
pub async fn declared(scene: &Scene<'_>, examination: &Examination, key: &str) -> Vec<Finding> {
    declared_with_advice(scene, examination, key, |_, _, _| None).await
}

/// Like [`declared`]. `advice` gets the step, the subject and the read-back of each check that has passed.
pub async fn declared_with_advice(
    scene: &Scene<'_>,
    examination: &Examination,
    key: &str,
    advice: fn(&ResourceStep, &str, &str) -> Option<Finding>,
) -> Vec<Finding> {
    let (region, mut checks) = (scene.region, Vec::new());
    for (_, declared) in examination.manifest.declared().filter(|(_, declared)| declared.key() == key) {
        for check in declared.checks(&examination.active, region) {
            let Some(Object { system, name }) = check.object(region) else { continue };
            let step = check.draft(None, Duration::ZERO).action;
            checks.push(async move {
                let subject = format!("{region} {system} {name}");
                let (mut findings, read_back) = run(scene, examination, &subject, step.clone().into()).await;
                findings.extend(read_back.and_then(|read_back| advice(&step, &subject, &read_back)));
                findings
            });
        }
    }
    join_all(checks).await.concat()
}

/// Runs one preflight check. Returns the findings, and the read-back if the check passed.
pub async fn run(
    scene: &Scene<'_>,
    examination: &Examination,
    subject: &str,
    action: Action,
) -> (Vec<Finding>, Option<String>) {
    let (finding, read_back) = match observe(scene, examination, subject, action.clone()).await {
        Ok(observation) => judge(subject.to_owned(), observation),
        Err(finding) => (finding, None),
    };
    let of_standby = read_back.as_deref().filter(|_| examination.active != *scene.region);
    let finding = of_standby.and_then(|read_back| not_replicating(subject, &action, read_back)).unwrap_or(finding);
    let warnings = read_back.iter().flat_map(|read_back| warnings(subject, read_back));
    (std::iter::once(finding).chain(warnings).collect(), read_back)
}

/// The rule that the readiness check adds to a preflight check that has passed.
fn not_replicating(subject: &str, check: &Action, read_back: &str) -> Option<Finding> {
    let text = check.as_resource()?.replication_problem(&Findings::read(read_back))?;
    let hint = "while the active region is down this is expected; otherwise fix the replication";
    Some(Finding::problem(subject, text, hint))
}

/// Observes a step as a run would, under the time limit of one part.
pub async fn observe(
    scene: &Scene<'_>,
    examination: &Examination,
    subject: &str,
    action: Action,
) -> Result<Observation, Finding> {
    let job = job(scene, examination, action)
        .ok_or_else(|| Finding::unknown(subject, "the check could not be made", "report this with the manifest"))?;
    bounded(subject, scene.kinds.observe(&job, None)).await
}

/// The warnings in a check's evidence, as findings.
fn warnings(subject: &str, evidence: &str) -> Vec<Finding> {
    let found: Value = serde_json::from_str(evidence).unwrap_or_default();
    let warnings = found.get(WARNINGS).and_then(|warnings| Vec::<Problem>::deserialize(warnings).ok());
    warnings
        .iter()
        .flatten()
        .map(|warning| Finding::warning(subject, &warning.message, warning.hint_or(HINT)))
        .collect()
}

pub fn judge(subject: String, observation: Observation) -> (Finding, Option<String>) {
    let finding = match observation {
        Observation::Satisfied { read_back } => return (Finding::ok(subject, said(&read_back)), Some(read_back)),
        Observation::Ready { before } => return (Finding::ok(subject, said(&before)), Some(before)),
        Observation::Pending { note } => {
            Finding::warning(subject, format!("is changing: {note}"), "wait until it has settled, then ask again")
        }
        Observation::Blocked { reason } | Observation::Denied { reason } | Observation::WritesAlone { reason } => {
            Finding::problem(subject, &reason.message, reason.hint_or(HINT))
        }
        Observation::Superseded { found } => {
            Finding::problem(subject, format!("a newer change was found: {found}"), "find out who made it")
        }
        Observation::Ambiguous { reason } | Observation::Unreadable { reason } => {
            Finding::unknown(subject, reason, "check whether AWS is healthy in this region, then ask again")
        }
    };
    (finding, None)
}

/// `{"status":"ACTIVE","max":4}` as `status ACTIVE, max 4`.
pub(crate) fn said(evidence: &str) -> String {
    let words = |value: &Value| {
        if let Value::String(text) = value { text.clone() } else { value.to_string().replace(['"', '{', '}'], "") }
    };
    match serde_json::from_str::<Value>(evidence) {
        Ok(Value::Object(fields)) if !fields.is_empty() => {
            let fields = fields.iter().filter(|(key, _)| *key != WARNINGS);
            fields.map(|(key, value)| format!("{key} {}", words(value))).collect::<Vec<_>>().join(", ")
        }
        _ => evidence.to_owned(),
    }
}

/// The job of the check, as an agent would get it. It is not journalled.
pub(super) fn job(scene: &Scene<'_>, examination: &Examination, action: Action) -> Option<Job> {
    Some(Job {
        service: examination.manifest.service.clone(),
        run: RunId::new("survey").ok()?,
        step: StepId::new("survey").ok()?,
        direction: Direction::Forward,
        token: Token { generation: Generation(u64::MAX), intent: IntentSeq(0) },
        key: "survey".to_owned(),
        region: scene.region.clone(),
        action,
        time_left: super::PART_MAX,
        retry: RETRY,
        maybe_sent_since: None,
        mesh_time: None,
        retried_by_person: false,
        evidence: BTreeMap::new(),
    })
}

#[cfg(test)]
mod tests {
    use mesh_core::diagnostics::Level;
    use mesh_core::kinds::rds::RdsStep;

    use super::*;

    #[test]
    fn broken_replication_is_reported_although_the_check_passes() {
        let check = Action::Resource(ResourceStep::Rds(RdsStep::CheckReplica {
            instance: "west-db".to_owned(),
            source_instance: "east-db".to_owned(),
            source_region: "us-east-1".parse().expect("a region"),
            closed_security_group: "sg-closed".to_owned(),
            standalone_ok: false,
        }));
        let level = |read_back: &str| not_replicating("x", &check, read_back).map(|finding| finding.level);
        assert_eq!(level(r#"{"replication_broken":"error"}"#), Some(Level::Problem));
        assert_eq!(level("{}"), None);
    }

    #[test]
    fn evidence_is_shown_in_words() {
        assert_eq!(said(r#"{"deployments":{"api":2}}"#), "deployments api:2");
        assert_eq!(said(r#"{"status":"ACTIVE"}"#), "status ACTIVE");
        assert_eq!(said("plain"), "plain");
    }

    #[test]
    fn what_stops_a_failover_is_a_problem_and_what_was_not_seen_is_unknown() {
        let level = |observation| judge(String::new(), observation).0.level;
        assert_eq!(level(Observation::blocked(String::new())), Level::Problem);
        assert_eq!(level(Observation::Unreadable { reason: String::new() }), Level::Unknown);
        assert_eq!(level(Observation::Pending { note: String::new() }), Level::Warning);
    }

    #[test]
    fn a_message_and_its_hint_reach_the_finding_whole_whatever_their_punctuation() {
        let (message, hint) = ("replay is paused; the primary is silent", "compare the settings; else resume it");
        let problem = Problem::new(message, hint);
        assert_eq!(
            warnings("x", &serde_json::json!({ WARNINGS: [&problem] }).to_string()),
            [Finding::warning("x", message, hint)]
        );
        assert_eq!(judge("x".to_owned(), Observation::blocked(problem)).0, Finding::problem("x", message, hint));
    }
}
