//! Surveys an agent's region on request. Every call here is read-only; nothing is kept between two surveys, so an agent
//! that is never asked holds no clients for it.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use aws_config::SdkConfig;
use mesh_core::diagnostics::{Answer, Examination, FINDINGS_MAX, Finding, Level, Question};
use mesh_core::manifest::{Manifest, Probe};
use mesh_core::model::ids::RegionId;
use mesh_provider_api::config::ProvidersConfig;
use mesh_provider_api::{Probes, Provider, Surveys};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::aws;
use crate::aws::error::ReadError;

mod agent_itself;
mod channels;
mod discover;
mod examine;
pub mod preflight;
mod probes;
mod programs;
mod shares;
mod topics;

pub use discover::Discovery;

/// The time limit for each part of a survey. A slower part is reported as not checked, and the rest is still answered.
pub const PART_MAX: Duration = Duration::from_secs(30);
/// A survey is hundreds of reads, so further ones wait their turn. The leader lets viewers use only one of the two.
const AT_ONCE: usize = 2;
const TURN_MAX: Duration = Duration::from_secs(35);

/// The providers of all kinds together.
#[async_trait]
pub trait Kinds: Provider + Probes {
    /// Whether the provider of any resource, name or fence of the service needs AWS credentials.
    fn calls_aws(&self, manifest: &Manifest) -> bool;

    async fn diagnose(&self, scene: &Scene<'_>, examination: &Examination) -> Vec<Finding>;

    async fn discover(&self, discovery: &Discovery<'_>);
}

pub struct Surveyor {
    agent: String,
    config: ProvidersConfig,
    kinds: Arc<dyn Kinds>,
    turn: Semaphore,
}

/// One survey's clients and place.
pub struct Scene<'a> {
    agent: &'a str,
    pub region: &'a RegionId,
    pub aws: SdkConfig,
    pub config: &'a ProvidersConfig,
    kinds: &'a dyn Kinds,
}

impl Scene<'_> {
    /// Whether the service is known to need AWS credentials. The agent cannot tell what a team's own program calls.
    pub fn needs_aws(&self, Examination { manifest, active, .. }: &Examination) -> bool {
        self.kinds.calls_aws(manifest)
            || manifest.notices.iter().any(|notice| notice.topics().is_some())
            || manifest.checks.iter().any(|check| matches!(check.probe, Probe::Cloudwatch { .. } | Probe::Alarm { .. }))
            || manifest.migration.is_some()
            || programs::runs_aws(manifest, active)
    }
}

impl Surveyor {
    pub fn new(agent: String, config: ProvidersConfig, kinds: Arc<dyn Kinds>) -> Self {
        Self { agent, config, kinds, turn: Semaphore::new(AT_ONCE) }
    }
}

#[async_trait]
impl Surveys for Surveyor {
    async fn survey(&self, question: &Question) -> Result<Answer, String> {
        let _turn = timeout(TURN_MAX, self.turn.acquire())
            .await
            .map_err(|_| "another survey is under way: ask again".to_owned())?
            .map_err(|_| "this agent is stopping".to_owned())?;
        let scene = Scene {
            agent: &self.agent,
            region: &self.config.region,
            aws: aws::config::load(&self.config.region, &self.config.aws).await,
            config: &self.config,
            kinds: self.kinds.as_ref(),
        };
        Ok(match question {
            Question::Discover { names, service } => {
                Answer::Inventory(Box::new(discover::discover(&scene, *names, service).await))
            }
            Question::Examine(examination) => {
                Answer::Findings(fitted(scene.region, examine::examine(&scene, examination).await))
            }
            Question::Measure(measure) => Answer::Findings(shares::look(&scene, measure).await),
        })
    }
}

/// Limits the findings to what fits in an answer. Good findings are dropped first; if others are dropped too, the last
/// finding says so.
fn fitted(region: &RegionId, mut findings: Vec<Finding>) -> Vec<Finding> {
    if findings.len() > FINDINGS_MAX {
        findings.retain(|finding| finding.level != Level::Ok);
    }
    if findings.len() > FINDINGS_MAX {
        findings.sort_by_key(|finding| !finding.level.stands_in_the_way());
        let left_out = findings.split_off(FINDINGS_MAX - 1).len();
        let text = format!("{left_out} more findings are not shown");
        findings.push(Finding::warning(region.as_str(), text, "fix those above, then ask again"));
    }
    findings
}

/// Runs one part under its own time limit, so that a region that hangs fails only this part.
pub async fn bounded<T>(what: &str, part: impl Future<Output = T>) -> Result<T, Finding> {
    timeout(PART_MAX, part).await.map_err(|_| {
        let text = format!("no answer within {} s", PART_MAX.as_secs());
        Finding::unknown(what, text, "check whether AWS is healthy in this region, then ask again")
    })
}

/// The finding for a part that is checked only if [`mesh_core::diagnostics::Examination::probe`] permits it.
fn not_probed(subject: String) -> Finding {
    let text =
        "not checked: agents check this only in an applied manifest, or in the draft of a person who may apply it";
    Finding::warning(subject, text, "apply the manifest, or ask as an admin")
}

/// Turns a failed read into a finding for the operator.
pub fn failed(subject: &str, error: ReadError) -> Finding {
    match error {
        ReadError::NotFound(reason) => {
            Finding::problem(subject, reason, "correct the manifest, or create what it names")
        }
        ReadError::Denied { operation, reason } => {
            let remedy = format!("allow {operation} to the agents' role (deploy/ has the policy)");
            Finding::problem(subject, reason, remedy)
        }
        ReadError::Unreadable(reason) => {
            Finding::unknown(subject, reason, "check whether AWS is healthy in this region, then ask again")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_permission_names_the_operation_to_allow() {
        let denied = ReadError::denied("rds:DescribeDBInstances", "AccessDenied: not authorized");
        let finding = failed("us-west-2 rds x", denied);
        assert_eq!(finding.level, Level::Problem);
        assert!(finding.mend.contains("allow rds:DescribeDBInstances"), "{}", finding.mend);
    }

    #[test]
    fn what_did_not_answer_is_not_called_missing() {
        let finding = failed("us-west-2 rds x", ReadError::Unreadable("rds: timed out".to_owned()));
        assert_eq!(finding.level, Level::Unknown);
    }

    #[test]
    fn a_problem_is_never_cut_off_an_answer_that_is_too_long() {
        let (region, problem) = (RegionId::new("us-west-2").expect("a region"), Finding::problem("x", "is gone", ""));
        let after = |many: Finding| fitted(&region, [vec![many; FINDINGS_MAX], vec![problem.clone()]].concat());
        assert_eq!(after(Finding::ok("x", "is well")), std::slice::from_ref(&problem));
        let shown = after(Finding::warning("x", "is slow", ""));
        assert_eq!((shown.len(), shown.first()), (FINDINGS_MAX, Some(&problem)));
        assert!(shown.last().is_some_and(|last| last.text == "2 more findings are not shown"));
    }
}
