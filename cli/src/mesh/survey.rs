//! Questions about the world outside, as agents see it.

use std::time::Duration;

use mesh_core::diagnostics::Answer;
use mesh_core::manifest::Manifest;
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_proto::v1;
use mesh_runtime::client::CallLimits;
use v1::agent_survey::Answer as Said;
use v1::survey_request::About;

use super::Mesh;
use crate::failure::Failure;

/// An agent may search for up to 40 s, and its leader waits a little longer.
const SURVEY: CallLimits = CallLimits { per_try: Duration::from_secs(60), total: Duration::from_secs(90) };
/// Short, because a person waits for this as part of another command.
const MEASURE: CallLimits = CallLimits { per_try: Duration::from_secs(15), total: Duration::from_secs(20) };

/// What one agent answered, or why there is no answer.
pub struct Surveyed {
    pub region: String,
    /// Empty if the region has no agent that could be asked.
    pub agent: String,
    pub answer: Result<Answer, String>,
}

impl Mesh {
    /// Discovers the resources in these regions, or in all regions with an agent if `regions` is empty.
    pub async fn discover(&self, regions: &[RegionId], service: &ServiceId) -> Result<Vec<Surveyed>, Failure> {
        let regions = regions.iter().map(RegionId::to_string).collect();
        self.survey(About::Discover(v1::SurveyRegions { regions, service: service.to_string() })).await
    }

    /// Asks whether this stored service could fail over now.
    pub async fn examine(&self, service: &ServiceId) -> Result<Vec<Surveyed>, Failure> {
        self.survey(About::Service(service.to_string())).await
    }

    /// Asks whether a service with this manifest could fail over now.
    pub async fn examine_draft(&self, manifest: &Manifest) -> Result<Vec<Surveyed>, Failure> {
        self.survey(About::Draft(manifest.into())).await
    }

    /// Which part of its requests does each destination of a stored service get?
    pub async fn measure(&self, service: &ServiceId) -> Result<Vec<Surveyed>, Failure> {
        self.survey_within(MEASURE, About::Traffic(service.to_string())).await
    }

    async fn survey(&self, about: About) -> Result<Vec<Surveyed>, Failure> {
        self.survey_within(SURVEY, about).await
    }

    async fn survey_within(&self, limits: CallLimits, about: About) -> Result<Vec<Surveyed>, Failure> {
        let request = v1::SurveyRequest { about: Some(about) };
        let slow = self.with_limits(limits);
        let answer = slow.call(|mut client| {
            let request = request.clone();
            async move { client.survey(request).await }
        });
        Ok(answer.await?.agents.into_iter().map(surveyed).collect())
    }
}

fn surveyed(of: v1::AgentSurvey) -> Surveyed {
    let answer = match of.answer {
        Some(Said::Answered(answer)) => {
            Answer::try_from(answer).map_err(|error| format!("the answer cannot be read: {error}"))
        }
        Some(Said::Failed(reason)) => Err(reason),
        None => Err("there was no answer".to_owned()),
    };
    Surveyed { region: of.region, agent: of.agent, answer }
}
