//! Checks the resources that a failover checks first, with the same code and permissions.

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_core::diagnostics::{Examination, Finding, Level};
use mesh_core::kinds::Object;
use mesh_core::kinds::api_gateway::ApiStage;
use mesh_core::manifest::{ResourceKind, TrafficRecord};
use mesh_core::model::ids::{Generation, IntentSeq, RunId, StepId, Token};
use mesh_core::plan::job::{Job, Observation, WARNINGS};
use mesh_core::plan::{Action, Direction, DnsStep, PostgresStep, Retry};
use serde_json::Value;

use super::Scene;
use crate::kinds;

const RETRY: Retry =
    Retry { attempts_max: 1, backoff_min: Duration::from_secs(1), backoff_max: Duration::from_secs(1) };

pub(super) async fn look(scene: &Scene<'_>, examination: &Examination, kind: &ResourceKind) -> Vec<Finding> {
    let region = scene.region;
    match kind {
        ResourceKind::Rds { .. } => Vec::new(),
        ResourceKind::Postgresql { instances } => match instances.get(region) {
            // A manifest may name any host and any file of credentials.
            Some(instance) if !examination.probe => {
                let text =
                    "was not checked: agents connect only to servers in an applied manifest, or in an admin's draft";
                let subject = format!("{region} postgresql {}", instance.address());
                vec![Finding::warning(subject, text, "apply the manifest, or ask as an admin")]
            }
            Some(instance) => {
                let subject = format!("{region} postgresql {}", instance.address());
                // The active region's server need not be a replica.
                let promoted_ok = examination.active == *region;
                let source = instances.get(&examination.active).unwrap_or(instance).clone();
                let action =
                    Action::Postgres(PostgresStep::CheckReplica { instance: instance.clone(), source, promoted_ok });
                one(scene, examination, subject, action).await.0
            }
            None => Vec::new(),
        },
        ResourceKind::Declared(declared) => {
            let looks = declared.looks(&examination.active, region).into_iter().map(|act| async move {
                let Some(Object { system, name }) = act.object(region) else { return Vec::new() };
                let subject = format!("{region} {system} {name}");
                let (found, evidence) =
                    one(scene, examination, subject.clone(), Action::Kind { act: act.clone() }).await;
                found
                    .into_iter()
                    .chain(evidence.and_then(|evidence| kinds::advice(&act, &subject, &evidence)))
                    .collect()
            });
            futures::future::join_all(looks).await.into_iter().flatten().collect()
        }
    }
}

/// Checks that a stage could be closed, in the active region, or opened, in any other region.
pub(super) async fn stage(scene: &Scene<'_>, examination: &Examination, subject: String, of: &ApiStage) -> Finding {
    let serves = examination.active == *scene.region;
    let action = if serves { of.closing() } else { of.opening() };
    let Some(job) = job(scene, examination, action) else {
        return Finding::unknown(subject, "the check could not be made", "report this with the manifest");
    };
    match (scene.provider.observe(&job, None).await, serves) {
        (Observation::Ready { .. }, true) => Finding::ok(subject, "lets requests through, and can be closed"),
        (Observation::Satisfied { .. }, true) => Finding::warning(
            subject,
            "lets nothing through, in the region that serves",
            "if that is not intended, set its limits: aws apigatewayv2 update-stage --default-route-settings",
        ),
        (Observation::Ready { .. }, false) => Finding::ok(subject, "is closed, and can be opened"),
        (Observation::Satisfied { .. }, false) => Finding::ok(subject, "lets requests through already"),
        (other, _) => judge(subject, other).0,
    }
}

/// A name that agents answer themselves.
pub(super) async fn served(scene: &Scene<'_>, examination: &Examination, traffic: &TrafficRecord) -> Vec<Finding> {
    let subject = format!("{} dns {}", scene.region, traffic.record);
    let (zone, record) = (traffic.zone_id.clone(), traffic.record.clone());
    one(scene, examination, subject, Action::Dns(DnsStep::MeshDnsCheck { zone, record, sets: Vec::new() })).await.0
}

/// The warnings in a check's evidence, as findings.
fn warnings(subject: &str, evidence: &str) -> Vec<Finding> {
    let found: Value = serde_json::from_str(evidence).unwrap_or_default();
    let texts = found.get(WARNINGS).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
    let warning = |text: &str| {
        let (text, remedy) = blocked(text);
        Finding::warning(subject, text, remedy)
    };
    texts.map(warning).collect()
}

/// Checks one action. Returns the findings, and the evidence if the check passed.
async fn one(
    scene: &Scene<'_>,
    examination: &Examination,
    subject: String,
    action: Action,
) -> (Vec<Finding>, Option<String>) {
    let Some(job) = job(scene, examination, action) else {
        return (vec![Finding::unknown(subject, "the check could not be made", "report this with the manifest")], None);
    };
    let (finding, evidence) = judge(subject.clone(), scene.provider.observe(&job, None).await);
    let is_unread = finding.level == Level::Unknown && job.action.is_postgres();
    let remedy =
        "check that the server runs, and that the agent reaches it and may log in (docs/postgresql.md)".to_owned();
    let finding = if is_unread { Finding { mend: remedy, ..finding } } else { finding };
    let beside = evidence.iter().flat_map(|evidence| warnings(&subject, evidence));
    (std::iter::once(finding).chain(beside).collect(), evidence)
}

pub(super) fn judge(subject: String, observation: Observation) -> (Finding, Option<String>) {
    let finding = match observation {
        Observation::Satisfied { read_back } => return (Finding::ok(subject, said(&read_back)), Some(read_back)),
        Observation::Ready { before } => return (Finding::ok(subject, said(&before)), Some(before)),
        Observation::Pending { note } => {
            Finding::warning(subject, format!("is changing: {note}"), "wait until it has settled, then ask again")
        }
        Observation::Blocked { reason } | Observation::Denied { reason } | Observation::WritesAlone { reason } => {
            let (text, remedy) = blocked(&reason);
            Finding::problem(subject, text, remedy)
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

/// Splits the reason of a blocked step into problem and remedy. It splits at the first semicolon, because a remedy may
/// have several parts and the last one alone could mislead.
fn blocked(reason: &str) -> (&str, &str) {
    reason.split_once("; ").unwrap_or((reason, "bring it to the state that a failover needs, or correct the manifest"))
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
    use super::*;

    #[test]
    fn evidence_is_shown_in_words() {
        assert_eq!(said(r#"{"deployments":{"api":2}}"#), "deployments api:2");
        assert_eq!(said(r#"{"status":"ACTIVE"}"#), "status ACTIVE");
        assert_eq!(said("plain"), "plain");
    }

    #[test]
    fn what_stops_a_failover_is_a_problem_and_what_was_not_seen_is_unknown() {
        let level = |observation| judge(String::new(), observation).0.level;
        assert_eq!(level(Observation::Blocked { reason: String::new() }), Level::Problem);
        assert_eq!(blocked("there is none; create it"), ("there is none", "create it"));
        assert_eq!(level(Observation::Unreadable { reason: String::new() }), Level::Unknown);
        assert_eq!(level(Observation::Pending { note: String::new() }), Level::Warning);
    }

    #[test]
    fn advice_with_conditions_is_given_whole() {
        let reason =
            "replay is paused; compare the settings first; where the target's are lower, raise them; else resume it";
        let advice = "compare the settings first; where the target's are lower, raise them; else resume it";
        assert_eq!(blocked(reason), ("replay is paused", advice));
    }
}
