//! API Gateway stages. A move closes those of the old region alongside the fence, and opens those of the new region
//! after the promotion.
//!
//! AWS applies throttles "on a best-effort basis", so they prove nothing: the grant waits for them, and also for a proof.

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_model::ids::{RegionId, StepId};
use mesh_model::role::Role;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::problems::{FENCE_NAME_MAX, Problems};
use crate::{Arn, Change, Context, Draft, Permissions, ResourceKind, ResourceStep, StepProperties, StepSpec};

/// The longest API identifier and stage name that API Gateway accepts.
const API_ID_MAX: usize = 64;
const STAGE_NAME_MAX: usize = 128;

/// A throttle of the manifest's `fence`.
#[derive(Clone, Copy, Debug)]
pub struct ApiGateway<'m> {
    pub name: &'m str,
    pub stages: &'m BTreeMap<RegionId, ApiStage>,
}

/// One stage of an HTTP API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ApiStage {
    /// API identifier, as `aws apigatewayv2 get-apis` shows it.
    pub api: String,
    /// Name of the stage, like prod or $default.
    pub stage: String,
    #[serde(flatten)]
    pub open: Throttle,
}

/// Request limits of a stage. If both are zero, no request passes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Throttle {
    /// Requests per second while the region serves. Used if the fence found no limit to restore.
    #[schemars(range(min = 1, max = i32::MAX))]
    pub rate: u32,
    /// Burst limit, likewise.
    #[schemars(range(min = 1, max = i32::MAX))]
    pub burst: u32,
}

/// What one step does to one stage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type")]
pub enum StageStep {
    /// The preflight check: the stage exists, and the mesh can unfence it.
    #[serde(rename = "api-gateway-check")]
    Check { api: String, stage: String },
    /// UpdateStage: blocks the requests of every route, and notes the former limits on the stage.
    #[serde(rename = "api-gateway-close")]
    Close { api: String, stage: String },
    /// Restores exactly the limits that the close noted on the stage, or sets `open` if it noted none.
    #[serde(rename = "api-gateway-open")]
    Open { api: String, stage: String, open: Throttle },
}

impl ApiStage {
    pub fn closing(&self) -> ResourceStep {
        ResourceStep::ApiGateway(StageStep::Close { api: self.api.clone(), stage: self.stage.clone() })
    }

    pub fn opening(&self) -> ResourceStep {
        ResourceStep::ApiGateway(StageStep::Open { api: self.api.clone(), stage: self.stage.clone(), open: self.open })
    }
}

impl StageStep {
    /// The API and the stage that it acts on.
    pub fn target(&self) -> (&str, &str) {
        let (Self::Check { api, stage } | Self::Close { api, stage } | Self::Open { api, stage, .. }) = self;
        (api, stage)
    }
}

impl StepSpec for StageStep {
    fn name(&self) -> &'static str {
        match self {
            Self::Check { .. } => "api-gateway-check",
            Self::Close { .. } => "api-gateway-close",
            Self::Open { .. } => "api-gateway-open",
        }
    }

    fn role(&self) -> Role {
        match self {
            Self::Check { .. } => Role::Look,
            Self::Close { .. } => Role::StopRequests,
            Self::Open { .. } => Role::Admit,
        }
    }

    fn resource(&self, region: &RegionId) -> String {
        let (api, stage) = self.target();
        format!("api-gateway/{region}/{api}/{stage}")
    }

    fn details(&self, _: fn(Duration) -> String) -> String {
        match self {
            Self::Check { api, stage } => format!("stage {stage} of API {api}"),
            Self::Close { api, stage } => {
                format!("stage {stage} of API {api}: rate and burst 0 for every route, the former limits noted on it")
            }
            Self::Open { api, stage, open: Throttle { rate, burst } } => format!(
                "stage {stage} of API {api}: the limits that were noted, or {rate} requests a second and {burst} at once"
            ),
        }
    }

    fn read_back(&self) -> &'static str {
        match self {
            Self::Check { .. } => "the stage exists, and its API is an HTTP API",
            Self::Close { .. } => "rate and burst of the stage and of each route of its own are 0",
            Self::Open { .. } => "the former limits are in force, and the stage lets requests through",
        }
    }

    fn precondition(&self) -> &'static str {
        "the stage of an HTTP API exists, and no newer close or open was there"
    }

    fn properties(&self) -> StepProperties {
        StepProperties { stops_all_requests: true, ..StepProperties::DEFAULT }
    }
}

impl<'m> ApiGateway<'m> {
    /// The preflight check of the target's stage.
    pub fn preflight(self, to: &RegionId) -> Option<(&'m str, Draft)> {
        let ApiStage { api, stage, .. } = self.stages.get(to)?;
        let action = ResourceStep::ApiGateway(StageStep::Check { api: api.clone(), stage: stage.clone() });
        Some((self.name, Draft::new(format!("check stage {stage} of API {api}"), action)))
    }

    /// The step that closes the stage of a region, with the name of its fence.
    pub fn stop_requests(self, from: &RegionId) -> Option<(&'m str, Draft)> {
        let found = self.stages.get(from)?;
        let title = format!("let no request through {} of API {}", found.stage, found.api);
        Some((self.name, Draft { title, action: found.closing(), undo: Some(found.opening()) }))
    }

    /// The step that opens the target's stage, which an earlier failover closed or which was closed from the start.
    pub fn admit_requests(self, to: &RegionId) -> Option<(&'m str, Draft)> {
        let found = self.stages.get(to)?;
        let title = format!("let requests through {} of API {}", found.stage, found.api);
        Some((self.name, Draft { title, action: found.opening(), undo: Some(found.closing()) }))
    }

    pub fn best_effort_warning(self, from: &RegionId) -> Option<String> {
        Some(format!(
            "API Gateway applies the throttle {} of API {} in {from} on a best-effort basis: requests may still \
             get through, so it closes nothing by itself",
            self.name,
            self.stages.get(from)?.api
        ))
    }
}

impl ResourceKind for ApiGateway<'_> {
    type Step = StageStep;
    const KEY: &'static str = "api-gateway-throttle";

    fn names(&self) -> BTreeMap<&RegionId, String> {
        self.stages.iter().map(|(region, one)| (region, format!("{}/{}", one.api, one.stage))).collect()
    }

    fn check(&self, context: &Context<'_>, path: &str, found: &mut Problems) {
        let Self { name, stages } = *self;
        found.unless(
            StepId::new(name).is_ok() && name.len() <= FENCE_NAME_MAX,
            &format!("{path}.name"),
            format!("{name:?} is not a valid step name"),
            format!("a-z, 0-9, '-', '.' and '_', at most {FENCE_NAME_MAX}"),
        );
        found.unless(
            !stages.is_empty(),
            &format!("{path}.stages"),
            "no stage",
            "name the stage of at least one region",
        );
        for (region, stage) in stages {
            let path = format!("{path}.stages.{region}");
            found.unless(
                context.regions.contains_key(region),
                &path,
                format!("{region} is not a region of the service"),
                "correct it, or add the region under regions",
            );
            let word = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric());
            found.unless(
                !stage.api.is_empty() && stage.api.len() <= API_ID_MAX && word(&stage.api),
                &format!("{path}.api"),
                format!("{:?} is not an API identifier", stage.api),
                "as `aws apigatewayv2 get-apis` shows it, like a1b2c3d4e5",
            );
            let named = stage.stage.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'));
            found.unless(
                stage.stage == "$default" || (!stage.stage.is_empty() && stage.stage.len() <= STAGE_NAME_MAX && named),
                &format!("{path}.stage"),
                format!("{:?} is not a valid stage name", stage.stage),
                "as `aws apigatewayv2 get-stages` shows it, like prod or $default",
            );
            for (key, number) in [("rate", stage.open.rate), ("burst", stage.open.burst)] {
                found.unless(
                    number > 0,
                    &format!("{path}.{key}"),
                    "an open stage with a limit of 0 lets nothing through",
                    "the limit that it has while the region serves",
                );
            }
        }
    }

    /// What the agents of a region need for its stages. These ARNs have no account.
    fn permissions(&self, region: &RegionId) -> Permissions {
        let arn = |rest: String| Arn { service: "apigateway", region: region.to_string(), rest };
        let changes = self.stages.get(region).into_iter().flat_map(|ApiStage { api, stage, .. }| {
            let (api, stage) = (arn(format!("/apis/{api}")), || arn(format!("/apis/{api}/stages/{stage}")));
            [
                Change { name: "LookAtTheStage", actions: &["apigateway:GET"], resources: vec![api, stage()] },
                Change { name: "CloseAndOpenTheStage", actions: &["apigateway:PATCH"], resources: vec![stage()] },
            ]
        });
        Permissions { changes: changes.collect(), ..Permissions::default() }
    }
}
