//! API Gateway stages. A move throttles those of the old region to 0 alongside the fence, and unfences those of the new
//! region after the promotion.
//!
//! AWS applies throttles "on a best-effort basis", so they prove nothing: the grant waits for them, and also for a proof.

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_model::ids::{RegionId, StepId};
use mesh_model::role::StepRole;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::problems::{FENCE_NAME_MAX, Problems};
use crate::terraform::{OPENS_FENCE, STOPS_SERVICE, Selector, TerraformResource, TerraformType};
use crate::{
    Arn, IamStatement, Permissions, ResourceKind, ResourceStep, ServiceContext, StepDraft, StepProperties, StepSpec,
};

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
    pub limits: Throttle,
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
    /// UpdateStage: blocks the requests of every route, and saves the previous limits on the stage.
    #[serde(rename = "api-gateway-fence")]
    Fence { api: String, stage: String },
    /// Restores exactly the limits that the fence saved on the stage, or sets the manifest's limits if it saved none.
    #[serde(rename = "api-gateway-unfence")]
    Unfence { api: String, stage: String, limits: Throttle },
}

impl ApiStage {
    pub fn fence_step(&self) -> ResourceStep {
        ResourceStep::ApiGateway(StageStep::Fence { api: self.api.clone(), stage: self.stage.clone() })
    }

    pub fn unfence_step(&self) -> ResourceStep {
        ResourceStep::ApiGateway(StageStep::Unfence {
            api: self.api.clone(),
            stage: self.stage.clone(),
            limits: self.limits,
        })
    }
}

impl StageStep {
    /// The API and the stage that it acts on.
    pub fn target(&self) -> (&str, &str) {
        let (Self::Check { api, stage } | Self::Fence { api, stage } | Self::Unfence { api, stage, .. }) = self;
        (api, stage)
    }
}

impl StepSpec for StageStep {
    fn name(&self) -> &'static str {
        match self {
            Self::Check { .. } => "api-gateway-check",
            Self::Fence { .. } => "api-gateway-fence",
            Self::Unfence { .. } => "api-gateway-unfence",
        }
    }

    fn role(&self) -> StepRole {
        match self {
            Self::Check { .. } => StepRole::Preflight,
            Self::Fence { .. } => StepRole::StopRequests,
            Self::Unfence { .. } => StepRole::Unfence,
        }
    }

    fn resource(&self, region: &RegionId) -> String {
        let (api, stage) = self.target();
        format!("api-gateway/{region}/{api}/{stage}")
    }

    fn details(&self, _: fn(Duration) -> String) -> String {
        match self {
            Self::Check { api, stage } => format!("stage {stage} of API {api}"),
            Self::Fence { api, stage } => {
                format!(
                    "stage {stage} of API {api}: set rate and burst to 0 for every route, and save the previous \
                 limits on the stage"
                )
            }
            Self::Unfence { api, stage, limits: Throttle { rate, burst } } => format!(
                "stage {stage} of API {api}: restore the saved limits, or set {rate} requests per second and a \
                 burst of {burst}"
            ),
        }
    }

    fn read_back(&self) -> &'static str {
        match self {
            Self::Check { .. } => "the stage exists, and its API is an HTTP API",
            Self::Fence { .. } => "rate and burst are 0 for the stage and for each route with its own settings",
            Self::Unfence { .. } => "the previous limits are in effect, and the stage accepts requests",
        }
    }

    fn precondition(&self) -> &'static str {
        "the stage of an HTTP API exists, and no newer fence or unfence was applied"
    }

    fn properties(&self) -> StepProperties {
        StepProperties { stops_all_requests: true, ..StepProperties::DEFAULT }
    }
}

impl<'m> ApiGateway<'m> {
    /// The preflight check of the target's stage.
    pub fn preflight(self, to: &RegionId) -> Option<(&'m str, StepDraft)> {
        let ApiStage { api, stage, .. } = self.stages.get(to)?;
        let action = ResourceStep::ApiGateway(StageStep::Check { api: api.clone(), stage: stage.clone() });
        Some((self.name, StepDraft::new(format!("check stage {stage} of API {api}"), action)))
    }

    /// The step that fences the stage of a region, with the name of its fence.
    pub fn stop_requests(self, from: &RegionId) -> Option<(&'m str, StepDraft)> {
        let stage = self.stages.get(from)?;
        let title = format!("block requests to stage {} of API {}", stage.stage, stage.api);
        Some((self.name, StepDraft { title, action: stage.fence_step(), undo: Some(stage.unfence_step()) }))
    }

    /// The step that unfences the target's stage, which was fenced by an earlier failover or from the start.
    pub fn admit_requests(self, to: &RegionId) -> Option<(&'m str, StepDraft)> {
        let stage = self.stages.get(to)?;
        let title = format!("allow requests to stage {} of API {}", stage.stage, stage.api);
        Some((self.name, StepDraft { title, action: stage.unfence_step(), undo: Some(stage.fence_step()) }))
    }

    pub fn best_effort_warning(self, from: &RegionId) -> Option<String> {
        Some(format!(
            "API Gateway applies the throttle {} of API {} in {from} on a best-effort basis: requests may still \
             get through, so it does not prove that the region is fenced",
            self.name,
            self.stages.get(from)?.api
        ))
    }
}

impl ResourceKind for ApiGateway<'_> {
    type Step = StageStep;
    const KEY: &'static str = "api-gateway-throttle";

    fn names(&self) -> BTreeMap<&RegionId, String> {
        self.stages.iter().map(|(region, stage)| (region, format!("{}/{}", stage.api, stage.stage))).collect()
    }

    fn check(&self, context: &ServiceContext<'_>, path: &str, problems: &mut Problems) {
        let Self { name, stages } = *self;
        problems.require(
            StepId::new(name).is_ok() && name.len() <= FENCE_NAME_MAX,
            &format!("{path}.name"),
            format!("{name:?} is not a valid step name"),
            format!("a-z, 0-9, '-', '.' and '_', at most {FENCE_NAME_MAX}"),
        );
        problems.require(
            !stages.is_empty(),
            &format!("{path}.stages"),
            "no stage",
            "name the stage of at least one region",
        );
        for (region, stage) in stages {
            let path = format!("{path}.stages.{region}");
            problems.require(
                context.regions.contains_key(region),
                &path,
                format!("{region} is not a region of the service"),
                "correct it, or add the region under regions",
            );
            let is_alphanumeric = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric());
            problems.require(
                !stage.api.is_empty() && stage.api.len() <= API_ID_MAX && is_alphanumeric(&stage.api),
                &format!("{path}.api"),
                format!("{:?} is not an API identifier", stage.api),
                "as `aws apigatewayv2 get-apis` shows it, like a1b2c3d4e5",
            );
            let has_valid_chars =
                stage.stage.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'));
            problems.require(
                stage.stage == "$default"
                    || (!stage.stage.is_empty() && stage.stage.len() <= STAGE_NAME_MAX && has_valid_chars),
                &format!("{path}.stage"),
                format!("{:?} is not a valid stage name", stage.stage),
                "as `aws apigatewayv2 get-stages` shows it, like prod or $default",
            );
            for (key, number) in [("rate", stage.limits.rate), ("burst", stage.limits.burst)] {
                problems.require(
                    number > 0,
                    &format!("{path}.{key}"),
                    "a limit of 0 blocks all requests, even when the stage is unfenced",
                    "set the limit that applies while the region is active",
                );
            }
        }
    }

    /// What the agents of a region need for its stages. These ARNs have no account.
    fn terraform(&self) -> Vec<TerraformResource> {
        const STAGE: TerraformType = TerraformType {
            protected: &[
                ("default_route_settings", OPENS_FENCE),
                ("route_settings", OPENS_FENCE),
                ("stage_variables", "lose the limits that a fence has saved"),
            ],
            ignore_changes: &["default_route_settings", "route_settings", "stage_variables"],
            on_create: Some(OPENS_FENCE),
            on_delete: Some(STOPS_SERVICE),
            ..TerraformType::new("aws_apigatewayv2_stage")
        };
        let stages = self.stages.iter().map(|(region, ApiStage { api, stage, .. })| {
            STAGE.select(Some(region), Selector::new("name", stage)).and(Selector::generated("api_id", api))
        });
        stages.collect()
    }

    fn permissions(&self, region: &RegionId) -> Permissions {
        let arn = |resource: String| Arn { service: "apigateway", region: region.to_string(), resource };
        let changes = self.stages.get(region).into_iter().flat_map(|ApiStage { api, stage, .. }| {
            let (api, stage) = (arn(format!("/apis/{api}")), || arn(format!("/apis/{api}/stages/{stage}")));
            [
                IamStatement { name: "ReadTheStage", actions: &["apigateway:GET"], resources: vec![api, stage()] },
                IamStatement {
                    name: "FenceAndUnfenceTheStage",
                    actions: &["apigateway:PATCH"],
                    resources: vec![stage()],
                },
            ]
        });
        Permissions { changes: changes.collect(), ..Permissions::default() }
    }
}
