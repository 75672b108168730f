//! Steps whose only parameters are the resource and the two regions. A kind lists them in an enum, with a role and texts
//! for each, and the planner orders them by their roles.

use std::time::Duration;

use mesh_model::ids::{RegionId, StepId};
use mesh_model::role::StepRole;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{ResourceKind, ResourceStep, StepDraft, StepProperties, StepSpec};

/// The enum of a kind's steps.
pub trait Template: Copy + 'static {
    /// Changes that have the same role run in this order.
    const ALL: &'static [Self];

    /// The step that reverses this one when a run is aborted.
    fn undo(self) -> Option<Self>;

    fn info(self) -> &'static StepInfo;
}

/// The role and the texts of one step of a kind. In the texts, `{source}` and `{target}` stand for the resource in the
/// old and the new region, `{from}` and `{to}` for these regions, `{all}` for the name that all regions share, and
/// `{baseline_step}` and `{lag_max}` for the fields of the [`StepParams`]. [`ResourceKind::placeholders`] adds more.
#[derive(Debug)]
pub struct StepInfo {
    /// The id of the step is this name, followed by the name of the resource.
    pub name: &'static str,
    pub role: StepRole,
    pub scope: PlanScope,
    pub title: &'static str,
    /// What is changed, and how.
    pub details: &'static str,
    pub precondition: &'static str,
    pub read_back: &'static str,
}

/// The plans that have a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlanScope {
    /// Failovers and switchovers.
    Moves,
    Switchovers,
    /// `meshctl service reprotect`.
    Reprotect,
    /// The step only undoes another one.
    Undo,
}

/// One step on one resource, in a move between two regions. For a check without a move, `from` and `to` are the same.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound(serialize = "R: Serialize, D: Template", deserialize = "R: Deserialize<'de>, D: Template"))]
pub struct StepParams<R, D> {
    pub resource: R,
    #[serde(rename = "type", serialize_with = "write_name", deserialize_with = "read_name")]
    pub step: D,
    pub from: RegionId,
    pub to: RegionId,
    /// For a step that changes capacity, and for its undo: the check that recorded the previous capacity.
    pub baseline_step: Option<StepId>,
    /// For a step of a move that waits for replication: the greatest acceptable lag.
    pub lag_max: Duration,
}

impl<R, D> StepParams<R, D> {
    pub fn new(resource: R, step: D, from: &RegionId, to: &RegionId) -> Self {
        Self { resource, step, from: from.clone(), to: to.clone(), baseline_step: None, lag_max: Duration::ZERO }
    }
}

/// What a step acts on in one region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetObject {
    /// `ecs`, `kubernetes`.
    pub system: &'static str,
    pub name: String,
}

/// A [`StepParams`] of any kind, as the planner needs it.
pub trait TemplateStep {
    fn info(&self) -> &'static StepInfo;

    /// The region whose agents carry it out.
    fn region(&self) -> &RegionId;

    fn target_object(&self, region: &RegionId) -> Option<TargetObject>;

    /// Whether the manifest names the object that it acts on. If not, no plan has this step.
    fn has_target_object(&self) -> bool;

    /// The step and its undo, with the parameters that the planner sets.
    fn draft(&self, baseline_step: Option<StepId>, lag_max: Duration) -> StepDraft;

    fn is_check(&self) -> bool {
        matches!(self.info().role, StepRole::TargetPreflight | StepRole::Preflight)
    }
}

/// Every step of a resource, for a move between two regions.
pub fn all<R: ResourceKind<Step = D> + Clone + 'static, D: Template>(
    resource: &R,
    from: &RegionId,
    to: &RegionId,
) -> Vec<Box<dyn TemplateStep>>
where
    StepParams<R, D>: TemplateStep,
{
    let step = |step: &D| -> Box<dyn TemplateStep> { Box::new(StepParams::new(resource.clone(), *step, from, to)) };
    D::ALL.iter().map(step).collect()
}

impl<R: ResourceKind<Step = D> + Clone, D: Template> TemplateStep for StepParams<R, D>
where
    Self: Into<ResourceStep>,
{
    fn info(&self) -> &'static StepInfo {
        self.step.info()
    }

    fn region(&self) -> &RegionId {
        let (from, to) = (&self.from, &self.to);
        match self.info().role {
            StepRole::Fence | StepRole::StopRequests => from,
            StepRole::TargetPreflight
            | StepRole::Preflight
            | StepRole::CatchUp
            | StepRole::AwaitLag
            | StepRole::Grant
            | StepRole::Promote
            | StepRole::Unfence
            | StepRole::Capacity
            | StepRole::Rebuild
            | StepRole::Traffic
            | StepRole::Verify
            | StepRole::Quiesce
            | StepRole::Reconfigure
            | StepRole::Drain
            | StepRole::Notify
            | StepRole::Custom
            | StepRole::CustomCheck
            | StepRole::Pause => to,
        }
    }

    fn target_object(&self, region: &RegionId) -> Option<TargetObject> {
        self.resource.target_object(self.step, region)
    }

    fn has_target_object(&self) -> bool {
        self.target_object(self.region()).is_some() && (!R::MULTI_WRITER || self.target_object(&self.from).is_some())
    }

    fn draft(&self, baseline_step: Option<StepId>, lag_max: Duration) -> StepDraft {
        let params = Self { baseline_step, lag_max, ..self.clone() };
        let undo = self.step.undo().map(|step| Self { step, ..params.clone() }.into());
        StepDraft { title: params.render(self.info().title), action: params.into(), undo }
    }
}

impl<R: ResourceKind<Step = D>, D: Template> StepSpec for StepParams<R, D> {
    fn name(&self) -> &'static str {
        self.step.info().name
    }

    fn role(&self) -> StepRole {
        self.step.info().role
    }

    fn properties(&self) -> StepProperties {
        // A database whose replica can be promoted on its own implements `Writer` instead.
        StepProperties { multi_writer: R::MULTI_WRITER, managed_switchover: true, ..StepProperties::DEFAULT }
    }

    fn resource(&self, region: &RegionId) -> String {
        match (self.resource.global_name(), self.resource.target_object(self.step, region)) {
            (Some(shared), _) => format!("{}/{shared}", R::KEY),
            (None, Some(TargetObject { system, name })) => format!("{system}/{region}/{name}"),
            (None, None) => format!("{}/{region}/", R::KEY),
        }
    }

    fn details(&self, duration: fn(Duration) -> String) -> String {
        self.render(self.step.info().details).replace("{lag_max}", &duration(self.lag_max))
    }

    fn precondition(&self) -> &'static str {
        self.step.info().precondition
    }

    fn read_back(&self) -> &'static str {
        self.step.info().read_back
    }
}

impl<R: ResourceKind, D> StepParams<R, D> {
    fn render(&self, text: &str) -> String {
        let Self { resource, from, to, .. } = self;
        let name = |region: &RegionId| resource.names().remove(region).unwrap_or_else(|| region.to_string());
        let placeholders = [
            ("{target}", name(to)),
            ("{source}", name(from)),
            ("{to}", to.to_string()),
            ("{from}", from.to_string()),
            ("{all}", resource.global_name().unwrap_or_default().to_owned()),
            ("{baseline_step}", self.baseline_step.as_ref().map_or("the preflight check", StepId::as_str).to_owned()),
        ];
        let placeholders = placeholders.into_iter().chain(resource.placeholders(to));
        placeholders.fold(text.to_owned(), |text, (placeholder, value)| text.replace(placeholder, &value))
    }
}

fn write_name<S: Serializer>(step: &impl Template, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(step.info().name)
}

fn read_name<'de, D: Deserializer<'de>, T: Template>(deserializer: D) -> Result<T, D::Error> {
    let name = String::deserialize(deserializer)?;
    let step = T::ALL.iter().find(|step| step.info().name == name);
    step.copied().ok_or_else(|| D::Error::custom("the type is not a step of this kind"))
}
