//! Event source mappings of Lambda: whether they are enabled, and the calls that change it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use aws_sdk_lambda::Client;
use futures::future::join_all;
use mesh_core::diagnostics::{Examination, Finding, THINGS_MAX, Thing};
use mesh_core::kinds::lambda::{LambdaEventSource, Step};
use mesh_core::kinds::{ResourceKind, StepParams};
use mesh_core::model::problem::Problem;
use mesh_core::plan::job::{CallResult, Job, Observation, WARNINGS};
use mesh_providers::aws::Aws;
use mesh_providers::aws::error::{Codes, ReadError};
use mesh_providers::aws::lists::Listed;
use mesh_providers::aws::reply::{call_result, required};
use mesh_providers::kind::{Context, Kind, blocked, pending, ready, satisfied};
use mesh_providers::survey::{Discovery, Scene, preflight};
use serde_json::json;

const CODES: Codes = Codes { not_now: &["ResourceConflictException", "ResourceInUseException"], ..Codes::NONE };

#[derive(Clone, Debug)]
struct Mapping {
    uuid: String,
    state: String,
}

pub(crate) struct LambdaProvider {
    aws: Arc<Aws>,
}

#[async_trait]
impl Kind for LambdaProvider {
    type Resource = LambdaEventSource;
    type Step = StepParams<LambdaEventSource, Step>;

    async fn new(context: &Context) -> Self {
        Self { aws: Arc::clone(&context.aws) }
    }

    async fn observe(
        &self,
        _: &Job,
        params: &StepParams<LambdaEventSource, Step>,
        accepted: Option<&str>,
    ) -> Result<Observation, ReadError> {
        let accepted = accepted.is_some();
        let lambda = Client::new(&self.aws.config);
        let reads = uuids(&self.aws, params).map(|uuid| mapping(&lambda, uuid));
        let found = join_all(reads).await.into_iter().collect::<Result<Vec<_>, _>>()?;
        Ok(match wanted(params.step) {
            Some(wanted) => switched(&found, wanted, accepted),
            None => check(&found, params.from == params.to),
        })
    }

    /// A call does not change a mapping that is already in the wanted state, so repeating it is harmless.
    async fn call(&self, _: &Job, params: &StepParams<LambdaEventSource, Step>, _: &str) -> CallResult {
        let Some(wanted) = wanted(params.step) else {
            return CallResult::Rejected { reason: "a look calls nothing".to_owned() };
        };
        let lambda = Client::new(&self.aws.config);
        let calls =
            uuids(&self.aws, params).map(|uuid| lambda.update_event_source_mapping().uuid(uuid).enabled(wanted).send());
        let results = join_all(calls).await.into_iter();
        together(results.map(|sent| call_result(&CODES, "lambda:UpdateEventSourceMapping", sent)).collect())
    }

    async fn diagnose(&self, scene: &Scene<'_>, examination: &Examination) -> Vec<Finding> {
        preflight::declared(scene, examination, LambdaEventSource::KEY).await
    }

    async fn discover(&self, discovery: &Discovery<'_>) {
        discovery.add(LambdaEventSource::KEY, things(&self.aws)).await;
    }
}

/// The mappings of one function are one resource.
async fn things(aws: &Aws) -> Result<Listed<Thing>, ReadError> {
    let operation = "lambda:ListEventSourceMappings";
    let lambda = &Client::new(&aws.config);
    let found = Listed::read(THINGS_MAX, |marker| async move {
        let sent = lambda.list_event_source_mappings().set_marker(marker).send().await;
        let output = sent.map_err(|error| ReadError::of(&CODES, operation, &error))?;
        Ok((output.event_source_mappings, output.next_marker))
    })
    .await?;
    let mut functions: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for mapping in found.items {
        let arn = required(mapping.function_arn, operation, "FunctionArn")?;
        functions.entry(function(&arn).to_owned()).or_default().insert(required(mapping.uuid, operation, "UUID")?);
    }
    let thing = |(name, uuids)| {
        let mappings = BTreeMap::from([(aws.region.clone(), uuids)]);
        Thing { name, keys: LambdaEventSource { mappings }.write() }
    };
    Ok(Listed { items: functions.into_iter().map(thing).collect(), more: found.more })
}

async fn mapping(lambda: &Client, uuid: &str) -> Result<Mapping, ReadError> {
    let operation = "lambda:GetEventSourceMapping";
    let sent = lambda.get_event_source_mapping().uuid(uuid).send().await;
    let output = sent.map_err(|error| ReadError::of(&CODES, operation, &error))?;
    Ok(Mapping { uuid: uuid.to_owned(), state: required(output.state, operation, "State")? })
}

/// The mappings in the agent's region, which is the step's region.
fn uuids<'a>(aws: &Aws, params: &'a StepParams<LambdaEventSource, Step>) -> impl Iterator<Item = &'a String> {
    params.resource.mappings.get(&aws.region).into_iter().flatten()
}

/// `arn:aws:lambda:us-east-1:123456789012:function:orders:live` is a version of `orders`.
fn function(arn: &str) -> &str {
    arn.split(':').nth(6).unwrap_or(arn)
}

const fn wanted(step: Step) -> Option<bool> {
    match step {
        Step::Check => None,
        Step::Enable | Step::EnableAgain => Some(true),
        Step::Disable | Step::DisableAgain => Some(false),
    }
}

fn being_deleted(found: &[Mapping]) -> Option<Problem> {
    let Mapping { uuid, .. } = found.iter().find(|mapping| mapping.state == "Deleting")?;
    Some(Problem::new(format!("the mapping {uuid} is being deleted"), "name the one that replaces it"))
}

fn switched(found: &[Mapping], wanted: bool, accepted: bool) -> Observation {
    let wanted = if wanted { "Enabled" } else { "Disabled" };
    let states: BTreeMap<&str, &str> =
        found.iter().map(|mapping| (mapping.uuid.as_str(), mapping.state.as_str())).collect();
    if let Some(problem) = being_deleted(found) {
        return blocked(problem);
    }
    match states.values().find(|state| **state != wanted) {
        None => satisfied(&json!(states)),
        Some(_) if states.values().all(|state| ["Enabled", "Disabled"].contains(state)) => {
            ready(&json!(states), accepted)
        }
        Some(state) => pending(format!("a mapping is {state}")),
    }
}

/// `serves`: the region is the one that the service is in.
fn check(found: &[Mapping], serves: bool) -> Observation {
    let odd = |mapping: &&Mapping| match serves {
        true => mapping.state == "Disabled",
        false => mapping.state == "Enabled",
    };
    let warning = |mapping: &Mapping| {
        let (is, meant, word) =
            if serves { ("disabled", "serves", "--enabled") } else { ("enabled", "does not serve", "--no-enabled") };
        Problem::new(
            format!("the mapping {} is {is} in a region that {meant}", mapping.uuid),
            format!("if that is not intended: aws lambda update-event-source-mapping --uuid {} {word}", mapping.uuid),
        )
    };
    let warnings: Vec<Problem> = found.iter().filter(odd).map(warning).chain(being_deleted(found)).collect();
    let states: BTreeSet<&str> = found.iter().map(|mapping| mapping.state.as_str()).collect();
    match warnings.is_empty() {
        true => satisfied(&json!({ "states": states })),
        false => satisfied(&json!({ "states": states, WARNINGS: warnings })),
    }
}

/// Combines the results of several calls. If only some were accepted, the state is unknown until it is observed.
fn together(results: Vec<CallResult>) -> CallResult {
    let some = results.iter().any(|result| matches!(result, CallResult::Accepted { .. }));
    // The worst result wins, so that a call that may have taken effect is not hidden by one that did not.
    let weight = |result: &CallResult| match result {
        CallResult::Accepted { .. } => 0,
        CallResult::NotApplied { .. } => 1,
        CallResult::Rejected { .. } => 2,
        CallResult::Unknown { .. } => 3,
    };
    match results.into_iter().max_by_key(weight) {
        None => CallResult::Rejected { reason: "the manifest names no mapping here".to_owned() },
        Some(CallResult::NotApplied { reason } | CallResult::Rejected { reason }) if some => {
            CallResult::Unknown { reason: format!("not every mapping was changed: {reason}") }
        }
        Some(result) => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::test_jobs::kind;

    fn mappings(states: &[&str]) -> Vec<Mapping> {
        let mapping =
            |(nth, state): (usize, &&str)| Mapping { uuid: format!("uuid-{nth}"), state: (*state).to_owned() };
        states.iter().enumerate().map(mapping).collect()
    }

    #[test]
    fn mappings_are_switched_once_each_of_them_reads_back_so() {
        for (states, wanted, accepted, expected) in [
            (&["Enabled", "Enabled"][..], false, false, "ready"),
            (&["Disabled", "Enabled"], false, false, "ready"),
            (&["Disabled", "Enabled"], false, true, "pending"),
            (&["Disabled", "Disabling"], false, true, "pending"),
            (&["Disabled", "Disabled"], false, true, "satisfied"),
            (&["Disabled", "Enabling"], true, false, "pending"),
            (&["Enabled", "Deleting"], true, false, "blocked"),
        ] {
            assert_eq!(kind(&switched(&mappings(states), wanted, accepted)), expected, "{states:?} to {wanted}");
        }
    }

    #[test]
    fn several_calls_are_accepted_together_and_a_part_of_them_is_looked_up() {
        let accepted = || CallResult::Accepted { reference: "a".to_owned() };
        let refused = || CallResult::Rejected { reason: "denied".to_owned() };
        assert_eq!(together(vec![accepted(), accepted()]), accepted());
        assert_eq!(together(vec![refused(), refused()]), refused());
        assert!(matches!(together(vec![accepted(), refused()]), CallResult::Unknown { .. }));
        assert!(matches!(together(vec![refused(), accepted()]), CallResult::Unknown { .. }));
        let (busy, lost) = ("busy".to_owned(), CallResult::Unknown { reason: "no answer".to_owned() });
        assert_eq!(together(vec![CallResult::NotApplied { reason: busy }, lost.clone()]), lost, "it may be disabled");
    }

    #[test]
    fn a_mapping_that_works_in_the_wrong_region_is_told() {
        let told = |states: &[&str], serves| {
            let Observation::Satisfied { read_back } = check(&mappings(states), serves) else { return None };
            Some(read_back.contains(WARNINGS))
        };
        assert_eq!(told(&["Enabled"], true), Some(false));
        assert_eq!(told(&["Disabled"], true), Some(true));
        assert_eq!(told(&["Disabled", "Enabled"], false), Some(true));
        assert_eq!(function("arn:aws:lambda:us-east-1:123456789012:function:orders:live"), "orders");
    }

    #[test]
    fn the_preflight_check_warns_of_a_mapping_that_is_being_deleted() {
        let seen = check(&[Mapping { uuid: "a".to_owned(), state: "Deleting".to_owned() }], false);
        assert!(
            matches!(&seen, Observation::Satisfied { read_back } if read_back.contains("being deleted")),
            "{seen:?}"
        );
    }
}
