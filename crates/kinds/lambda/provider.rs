//! Event source mappings of Lambda: whether they are enabled, and the calls that change it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use aws_sdk_lambda::Client;
use futures::future::join_all;
use mesh_core::diagnostics::{DiagnoseParams, Diagnostic, DiscoveredResource, RESOURCES_MAX};
use mesh_core::kinds::lambda::{LambdaEventSource, LambdaStep};
use mesh_core::kinds::{ResourceKind, StepParams};
use mesh_core::model::problem::Problem;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation, WARNINGS};
use mesh_providers::aws::Aws;
use mesh_providers::aws::error::{ErrorCodes, ReadError};
use mesh_providers::aws::lists::Listing;
use mesh_providers::aws::reply::{call_result, required};
use mesh_providers::diagnostics::{DiagnosticContext, Discovery, preflight};
use mesh_providers::kind::{ProviderContext, ResourceProvider, blocked, pending, ready, satisfied};
use serde_json::json;

const ERROR_CODES: ErrorCodes =
    ErrorCodes { transient: &["ResourceConflictException", "ResourceInUseException"], ..ErrorCodes::NONE };

#[derive(Clone, Debug)]
struct Mapping {
    uuid: String,
    state: String,
}

pub(crate) struct LambdaProvider {
    aws: Arc<Aws>,
}

#[async_trait]
impl ResourceProvider for LambdaProvider {
    type Resource = LambdaEventSource;
    type Step = StepParams<LambdaEventSource, LambdaStep>;

    async fn new(context: &ProviderContext) -> Self {
        Self { aws: Arc::clone(&context.aws) }
    }

    async fn observe(
        &self,
        _: &Job,
        params: &StepParams<LambdaEventSource, LambdaStep>,
        accepted: Option<&str>,
    ) -> Result<ResourceObservation, ReadError> {
        let accepted = accepted.is_some();
        let lambda = Client::new(&self.aws.config);
        let reads = uuids(&self.aws, params).map(|uuid| mapping(&lambda, uuid));
        let current = join_all(reads).await.into_iter().collect::<Result<Vec<_>, _>>()?;
        Ok(match desired_enabled(params.step) {
            Some(desired) => observe_states(&current, desired, accepted),
            None => check(&current, params.from == params.to),
        })
    }

    /// A call does not change a mapping that is already in the desired state, so repeating it is harmless.
    async fn call(&self, _: &Job, params: &StepParams<LambdaEventSource, LambdaStep>, _: &str) -> CallResult {
        let Some(desired) = desired_enabled(params.step) else {
            return CallResult::Rejected { reason: "a check makes no call".to_owned() };
        };
        let lambda = Client::new(&self.aws.config);
        let calls = uuids(&self.aws, params)
            .map(|uuid| lambda.update_event_source_mapping().uuid(uuid).enabled(desired).send());
        let results = join_all(calls).await.into_iter();
        combine_results(
            results.map(|result| call_result(&ERROR_CODES, "lambda:UpdateEventSourceMapping", result)).collect(),
        )
    }

    async fn diagnose(&self, context: &DiagnosticContext<'_>, request: &DiagnoseParams) -> Vec<Diagnostic> {
        preflight::check_resources(context, request, LambdaEventSource::KEY).await
    }

    async fn discover(&self, discovery: &Discovery<'_>) {
        discovery.add(LambdaEventSource::KEY, discover_resources(&self.aws)).await;
    }
}

/// The mappings of one function are one resource.
async fn discover_resources(aws: &Aws) -> Result<Listing<DiscoveredResource>, ReadError> {
    let operation = "lambda:ListEventSourceMappings";
    let lambda = &Client::new(&aws.config);
    let listing = Listing::read(RESOURCES_MAX, |marker| async move {
        let result = lambda.list_event_source_mappings().set_marker(marker).send().await;
        let output = result.map_err(|error| ReadError::from_sdk(&ERROR_CODES, operation, &error))?;
        Ok((output.event_source_mappings, output.next_marker))
    })
    .await?;
    let mut functions: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for mapping in listing.items {
        let arn = required(mapping.function_arn, operation, "FunctionArn")?;
        functions.entry(function_name(&arn).to_owned()).or_default().insert(required(mapping.uuid, operation, "UUID")?);
    }
    let to_resource = |(name, uuids)| {
        let mappings = BTreeMap::from([(aws.region.clone(), uuids)]);
        DiscoveredResource { name, keys: LambdaEventSource { mappings }.to_fields() }
    };
    Ok(Listing { items: functions.into_iter().map(to_resource).collect(), truncated: listing.truncated })
}

async fn mapping(lambda: &Client, uuid: &str) -> Result<Mapping, ReadError> {
    let operation = "lambda:GetEventSourceMapping";
    let result = lambda.get_event_source_mapping().uuid(uuid).send().await;
    let output = result.map_err(|error| ReadError::from_sdk(&ERROR_CODES, operation, &error))?;
    Ok(Mapping { uuid: uuid.to_owned(), state: required(output.state, operation, "State")? })
}

/// The mappings in the agent's region, which is the step's region.
fn uuids<'a>(aws: &Aws, params: &'a StepParams<LambdaEventSource, LambdaStep>) -> impl Iterator<Item = &'a String> {
    params.resource.mappings.get(&aws.region).into_iter().flatten()
}

/// `arn:aws:lambda:us-east-1:123456789012:function:orders:live` is a version of `orders`.
fn function_name(arn: &str) -> &str {
    arn.split(':').nth(6).unwrap_or(arn)
}

const fn desired_enabled(step: LambdaStep) -> Option<bool> {
    match step {
        LambdaStep::Check => None,
        LambdaStep::Enable | LambdaStep::UndoDisable => Some(true),
        LambdaStep::Disable | LambdaStep::UndoEnable => Some(false),
    }
}

fn being_deleted(current: &[Mapping]) -> Option<Problem> {
    let Mapping { uuid, .. } = current.iter().find(|mapping| mapping.state == "Deleting")?;
    Some(Problem::new(format!("the mapping {uuid} is being deleted"), "name the one that replaces it"))
}

fn observe_states(current: &[Mapping], desired: bool, accepted: bool) -> ResourceObservation {
    let desired = if desired { "Enabled" } else { "Disabled" };
    let states: BTreeMap<&str, &str> =
        current.iter().map(|mapping| (mapping.uuid.as_str(), mapping.state.as_str())).collect();
    if let Some(problem) = being_deleted(current) {
        return blocked(problem);
    }
    match states.values().find(|state| **state != desired) {
        None => satisfied(&json!(states)),
        Some(_) if states.values().all(|state| ["Enabled", "Disabled"].contains(state)) => {
            ready(&json!(states), accepted)
        }
        Some(state) => pending(format!("a mapping is {state}")),
    }
}

/// `is_active`: the service is active in this region.
fn check(current: &[Mapping], is_active: bool) -> ResourceObservation {
    let is_unexpected = |mapping: &&Mapping| match is_active {
        true => mapping.state == "Disabled",
        false => mapping.state == "Enabled",
    };
    let warning = |mapping: &Mapping| {
        let (state, region_role, flag) =
            if is_active { ("disabled", "serves", "--enabled") } else { ("enabled", "does not serve", "--no-enabled") };
        Problem::new(
            format!("the mapping {} is {state} in a region that {region_role}", mapping.uuid),
            format!("if that is not intended: aws lambda update-event-source-mapping --uuid {} {flag}", mapping.uuid),
        )
    };
    let warnings: Vec<Problem> =
        current.iter().filter(is_unexpected).map(warning).chain(being_deleted(current)).collect();
    let states: BTreeSet<&str> = current.iter().map(|mapping| mapping.state.as_str()).collect();
    match warnings.is_empty() {
        true => satisfied(&json!({ "states": states })),
        false => satisfied(&json!({ "states": states, WARNINGS: warnings })),
    }
}

/// Combines the results of several calls. If only some were accepted, the state is unknown until it is observed.
fn combine_results(results: Vec<CallResult>) -> CallResult {
    let any_accepted = results.iter().any(|result| matches!(result, CallResult::Accepted { .. }));
    // The worst result wins, so that a call that may have taken effect is not hidden by one that did not.
    let severity = |result: &CallResult| match result {
        CallResult::Accepted { .. } => 0,
        CallResult::NotApplied { .. } => 1,
        CallResult::Rejected { .. } => 2,
        CallResult::Unknown { .. } => 3,
    };
    match results.into_iter().max_by_key(severity) {
        None => CallResult::Rejected { reason: "the manifest names no mapping here".to_owned() },
        Some(CallResult::NotApplied { reason } | CallResult::Rejected { reason }) if any_accepted => {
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
    fn mappings_are_switched_once_all_have_the_desired_state() {
        for (states, desired, accepted, expected) in [
            (&["Enabled", "Enabled"][..], false, false, "ready"),
            (&["Disabled", "Enabled"], false, false, "ready"),
            (&["Disabled", "Enabled"], false, true, "pending"),
            (&["Disabled", "Disabling"], false, true, "pending"),
            (&["Disabled", "Disabled"], false, true, "satisfied"),
            (&["Disabled", "Enabling"], true, false, "pending"),
            (&["Enabled", "Deleting"], true, false, "blocked"),
        ] {
            assert_eq!(
                kind(&observe_states(&mappings(states), desired, accepted)),
                expected,
                "{states:?} to {desired}"
            );
        }
    }

    #[test]
    fn partly_accepted_calls_have_an_unknown_outcome() {
        let accepted = || CallResult::Accepted { reference: "a".to_owned() };
        let refused = || CallResult::Rejected { reason: "denied".to_owned() };
        assert_eq!(combine_results(vec![accepted(), accepted()]), accepted());
        assert_eq!(combine_results(vec![refused(), refused()]), refused());
        assert!(matches!(combine_results(vec![accepted(), refused()]), CallResult::Unknown { .. }));
        assert!(matches!(combine_results(vec![refused(), accepted()]), CallResult::Unknown { .. }));
        let (busy, lost) = ("busy".to_owned(), CallResult::Unknown { reason: "no answer".to_owned() });
        assert_eq!(
            combine_results(vec![CallResult::NotApplied { reason: busy }, lost.clone()]),
            lost,
            "it may be disabled"
        );
    }

    #[test]
    fn a_mapping_enabled_in_the_wrong_region_is_reported() {
        let warns = |states: &[&str], is_active| {
            let ResourceObservation::Satisfied { read_back } = check(&mappings(states), is_active) else { return None };
            Some(read_back.contains(WARNINGS))
        };
        assert_eq!(warns(&["Enabled"], true), Some(false));
        assert_eq!(warns(&["Disabled"], true), Some(true));
        assert_eq!(warns(&["Disabled", "Enabled"], false), Some(true));
        assert_eq!(function_name("arn:aws:lambda:us-east-1:123456789012:function:orders:live"), "orders");
    }

    #[test]
    fn the_preflight_check_warns_of_a_mapping_that_is_being_deleted() {
        let observation = check(&[Mapping { uuid: "a".to_owned(), state: "Deleting".to_owned() }], false);
        assert!(
            matches!(&observation, ResourceObservation::Satisfied { read_back } if read_back.contains("being deleted")),
            "{observation:?}"
        );
    }
}
