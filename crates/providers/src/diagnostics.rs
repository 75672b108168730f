//! Runs diagnostics and discovery in an agent's region on request. Every call here is read-only; nothing is kept
//! between requests, so an idle agent holds no clients for them.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use aws_config::SdkConfig;
use mesh_core::diagnostics::{
    DIAGNOSTICS_MAX, DiagnoseParams, Diagnostic, DiagnosticLevel, DiagnosticRequest, DiagnosticResponse,
};
use mesh_core::manifest::{Manifest, Probe};
use mesh_core::model::ids::RegionId;
use mesh_provider_api::config::ProvidersConfig;
use mesh_provider_api::{Diagnostics, Probes, Provider};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::aws;
use crate::aws::error::ReadError;

mod agent;
mod channels;
mod diagnose;
mod discover;
pub mod preflight;
mod probes;
mod programs;
mod shares;
mod topics;

pub use discover::Discovery;

/// The time limit for each part of a diagnostics request. A slower part is reported as not checked, and the rest is
/// still answered.
pub const PART_TIMEOUT: Duration = Duration::from_secs(30);
/// A diagnostics request is hundreds of reads, so further ones wait their turn. The leader lets viewers use only one of
/// the two.
const CONCURRENCY_MAX: usize = 2;
const QUEUE_TIMEOUT: Duration = Duration::from_secs(35);
const UNREACHABLE_HINT: &str = "check that it is available and that the agent can reach it, then try again";

/// The providers of all kinds together.
#[async_trait]
pub trait ProviderRegistry: Provider + Probes {
    /// Whether the provider of any resource, name or fence of the service needs AWS credentials.
    fn calls_aws(&self, manifest: &Manifest) -> bool;

    async fn diagnose(&self, context: &DiagnosticContext<'_>, request: &DiagnoseParams) -> Vec<Diagnostic>;

    async fn discover(&self, discovery: &Discovery<'_>);
}

pub struct DiagnosticsRunner {
    agent: String,
    config: ProvidersConfig,
    providers: Arc<dyn ProviderRegistry>,
    permits: Semaphore,
}

/// The clients and region of one diagnostics request.
pub struct DiagnosticContext<'a> {
    agent: &'a str,
    pub region: &'a RegionId,
    pub aws: SdkConfig,
    pub config: &'a ProvidersConfig,
    providers: &'a dyn ProviderRegistry,
}

impl DiagnosticContext<'_> {
    /// Whether the service is known to need AWS credentials. The agent cannot tell what a team's own program calls.
    pub fn needs_aws(&self, DiagnoseParams { manifest, active, .. }: &DiagnoseParams) -> bool {
        self.providers.calls_aws(manifest)
            || manifest.notifications.iter().any(|notification| notification.topics().is_some())
            || manifest.checks.iter().any(|check| matches!(check.probe, Probe::Cloudwatch { .. } | Probe::Alarm { .. }))
            || manifest.migration.is_some()
            || programs::runs_aws(manifest, active)
    }
}

impl DiagnosticsRunner {
    pub fn new(agent: String, config: ProvidersConfig, providers: Arc<dyn ProviderRegistry>) -> Self {
        Self { agent, config, providers, permits: Semaphore::new(CONCURRENCY_MAX) }
    }
}

#[async_trait]
impl Diagnostics for DiagnosticsRunner {
    async fn inspect(&self, query: &DiagnosticRequest) -> Result<DiagnosticResponse, String> {
        let _permit = timeout(QUEUE_TIMEOUT, self.permits.acquire())
            .await
            .map_err(|_| "another diagnostics request is in progress: try again".to_owned())?
            .map_err(|_| "this agent is stopping".to_owned())?;
        let context = DiagnosticContext {
            agent: &self.agent,
            region: &self.config.region,
            aws: aws::config::load(&self.config.region, &self.config.aws).await,
            config: &self.config,
            providers: self.providers.as_ref(),
        };
        Ok(match query {
            DiagnosticRequest::Discover { include_dns, service } => {
                DiagnosticResponse::Inventory(Box::new(discover::discover(&context, *include_dns, service).await))
            }
            DiagnosticRequest::Diagnose(request) => {
                DiagnosticResponse::Diagnostics(truncate(context.region, diagnose::diagnose(&context, request).await))
            }
            DiagnosticRequest::Measure(measure) => {
                DiagnosticResponse::Diagnostics(shares::diagnose(&context, measure).await)
            }
        })
    }
}

/// Limits the findings to what fits in an answer. Good findings are dropped first; if others are dropped too, the last
/// finding reports that.
fn truncate(region: &RegionId, mut findings: Vec<Diagnostic>) -> Vec<Diagnostic> {
    if findings.len() > DIAGNOSTICS_MAX {
        findings.retain(|finding| finding.level != DiagnosticLevel::Ok);
    }
    if findings.len() > DIAGNOSTICS_MAX {
        findings.sort_by_key(|finding| !finding.level.is_blocking());
        let omitted = findings.split_off(DIAGNOSTICS_MAX - 1).len();
        let text = format!("{omitted} more findings are not shown");
        findings.push(Diagnostic::warning(region.as_str(), text, "fix those above, then try again"));
    }
    findings
}

/// Runs one part under its own time limit, so that a region that hangs fails only this part.
pub async fn with_timeout<T>(subject: &str, part: impl Future<Output = T>) -> Result<T, Diagnostic> {
    timeout(PART_TIMEOUT, part).await.map_err(|_| {
        let text = format!("no answer within {} s", PART_TIMEOUT.as_secs());
        Diagnostic::unknown(subject, text, UNREACHABLE_HINT)
    })
}

/// The finding for a part that is checked only if [`mesh_core::diagnostics::DiagnoseParams::probe`] permits it.
fn not_probed(subject: String) -> Diagnostic {
    let text =
        "not checked: agents check this only in an applied manifest, or in the draft of a person who may apply it";
    Diagnostic::warning(subject, text, "apply the manifest, or run the command as an admin")
}

/// Turns a failed read into a finding for the operator.
pub fn read_failure(subject: &str, error: ReadError) -> Diagnostic {
    match error {
        ReadError::NotFound(reason) => {
            Diagnostic::problem(subject, reason, "correct the manifest, or create the missing resource")
        }
        ReadError::Denied { operation, reason } => {
            let hint = format!("allow {operation} to the agents' role (deploy/ has the policy)");
            Diagnostic::problem(subject, reason, hint)
        }
        ReadError::Unreadable(reason) => Diagnostic::unknown(subject, reason, UNREACHABLE_HINT),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_permission_names_the_operation_to_allow() {
        let denied = ReadError::denied("rds:DescribeDBInstances", "AccessDenied: not authorized");
        let finding = read_failure("us-west-2 rds x", denied);
        assert_eq!(finding.level, DiagnosticLevel::Problem);
        assert!(finding.remediation.contains("allow rds:DescribeDBInstances"), "{}", finding.remediation);
    }

    #[test]
    fn an_unreachable_resource_is_not_reported_as_missing() {
        let finding = read_failure("us-west-2 rds x", ReadError::Unreadable("rds: timed out".to_owned()));
        assert_eq!(finding.level, DiagnosticLevel::Unknown);
    }

    #[test]
    fn truncation_never_drops_a_problem() {
        let (region, problem) =
            (RegionId::new("us-west-2").expect("a region"), Diagnostic::problem("x", "is gone", ""));
        let after = |many: Diagnostic| truncate(&region, [vec![many; DIAGNOSTICS_MAX], vec![problem.clone()]].concat());
        assert_eq!(after(Diagnostic::ok("x", "is well")), std::slice::from_ref(&problem));
        let truncated = after(Diagnostic::warning("x", "is slow", ""));
        assert_eq!((truncated.len(), truncated.first()), (DIAGNOSTICS_MAX, Some(&problem)));
        assert!(truncated.last().is_some_and(|last| last.text == "2 more findings are not shown"));
    }
}
