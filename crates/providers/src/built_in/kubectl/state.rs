//! Decides from an object whether `kubectl wait` and `kubectl rollout status` are done.

use serde_json::Value;

use super::jsonpath::{Path, shown};

/// The value of `--for`.
pub(super) enum Awaited {
    Condition {
        kind: String,
        status: String,
    },
    /// Without a value, the field only has to exist.
    Field {
        path: Path,
        value: Option<String>,
    },
    Deletion,
}

pub(super) struct Rollout {
    pub is_done: bool,
    /// As kubectl prints it.
    pub line: String,
}

impl Awaited {
    pub(super) fn read(given: &str) -> Result<Self, String> {
        if given == "delete" {
            return Ok(Self::Deletion);
        }
        if let Some(condition) = given.strip_prefix("condition=") {
            let (kind, status) = condition.split_once('=').unwrap_or((condition, "true"));
            return Ok(Self::Condition { kind: kind.to_owned(), status: status.to_owned() });
        }
        let wrong = || "--for supports condition=TYPE, jsonpath={PATH}=VALUE and delete".to_owned();
        let (path, rest) = given.strip_prefix("jsonpath={").and_then(|rest| rest.split_once('}')).ok_or_else(wrong)?;
        let value = match rest.strip_prefix('=') {
            Some(value) if !value.is_empty() => Some(value.trim_matches(['\'', '"']).to_owned()),
            None if rest.is_empty() => None,
            Some(_) | None => return Err(wrong()),
        };
        Ok(Self::Field { path: Path::read(path)?, value })
    }

    pub(super) fn is_met(&self, object: &Value) -> bool {
        match self {
            Self::Condition { kind, status } => condition(object, kind).is_some_and(|found| {
                // A condition that describes an older specification proves nothing.
                let observed = number(found, "/observedGeneration").or(number(object, "/status/observedGeneration"));
                let is_stale = observed.zip(number(object, "/metadata/generation")).is_some_and(|(seen, is)| seen < is);
                !is_stale && text(found, "/status").eq_ignore_ascii_case(status)
            }),
            Self::Field { path, value: None } => !path.find(object).is_empty(),
            Self::Field { path, value: Some(value) } => {
                matches!(path.find(object).as_slice(), [found] if shown(found).trim() == value.trim())
            }
            Self::Deletion => false,
        }
    }
}

/// Fails if the deployment has given up.
pub(super) fn rollout(deployment: &Value) -> Result<Rollout, String> {
    let name = text(deployment, "/metadata/name");
    let count = |pointer: &str| number(deployment, pointer).unwrap_or_default();
    if count("/metadata/generation") > count("/status/observedGeneration") {
        return Ok(Rollout { is_done: false, line: "Waiting for deployment spec update to be observed...".to_owned() });
    }
    if condition(deployment, "Progressing").is_some_and(|found| text(found, "/reason") == "ProgressDeadlineExceeded") {
        return Err(format!("deployment {name:?} exceeded its progress deadline"));
    }
    let [wanted, all, updated, available] =
        ["/spec/replicas", "/status/replicas", "/status/updatedReplicas", "/status/availableReplicas"].map(count);
    let missing = if updated < wanted {
        format!("{updated} out of {wanted} new replicas have been updated")
    } else if all > updated {
        format!("{} old replicas are pending termination", all - updated)
    } else if available < updated {
        format!("{available} of {updated} updated replicas are available")
    } else {
        return Ok(Rollout { is_done: true, line: format!("deployment {name:?} successfully rolled out") });
    };
    Ok(Rollout { is_done: false, line: format!("Waiting for deployment {name:?} rollout to finish: {missing}...") })
}

/// Empty if the field is missing.
pub(super) fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

fn number(object: &Value, pointer: &str) -> Option<u64> {
    object.pointer(pointer)?.as_u64()
}

fn condition<'a>(object: &'a Value, kind: &str) -> Option<&'a Value> {
    let conditions = object.pointer("/status/conditions")?.as_array()?;
    conditions.iter().find(|condition| text(condition, "/type").eq_ignore_ascii_case(kind))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_condition_of_an_older_specification_is_not_met() {
        let available = Awaited::read("condition=available").expect("supported");
        for (observed, is_met) in [(1, false), (2, true)] {
            let conditions = json!([{ "type": "Available", "status": "True" }]);
            let status = json!({ "observedGeneration": observed, "conditions": conditions });
            assert_eq!(available.is_met(&json!({ "metadata": { "generation": 2 }, "status": status })), is_met);
        }
    }

    #[test]
    fn a_rollout_is_done_when_only_new_pods_are_left_and_all_are_available() {
        for ([observed, all, updated, available], says) in [
            ([1, 3, 3, 3], "spec update to be observed"),
            ([2, 4, 1, 3], "1 out of 3 new replicas"),
            ([2, 4, 3, 3], "1 old replicas are pending"),
            ([2, 3, 3, 2], "2 of 3 updated replicas"),
            ([2, 3, 3, 3], "successfully rolled out"),
        ] {
            let status = json!({
                "observedGeneration": observed, "replicas": all, "updatedReplicas": updated, "availableReplicas": available
            });
            let deployment = json!({ "metadata": { "generation": 2 }, "spec": { "replicas": 3 }, "status": status });
            let Rollout { is_done, line } = rollout(&deployment).expect("it progresses");
            assert!(line.contains(says) && is_done == says.starts_with("success"), "{line}");
        }
    }
}
