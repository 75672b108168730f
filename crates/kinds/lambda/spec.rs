//! Event source mappings of Lambda: they read a queue or a stream and call a function. Those of the region that serves are
//! enabled, those of the others are not, so that no event is worked on twice.
//!
//! A running function finishes its batch after its mapping is disabled, so this step proves nothing about writes. The
//! old region's mappings are disabled alongside the fence, before the new ones are enabled.

use std::collections::{BTreeMap, BTreeSet};

use mesh_model::ids::RegionId;
use mesh_model::role::StepRole;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::problems::{Problems, check_regions, check_text};
use crate::shared::template;
use crate::terraform::{OPENS_FENCE, STOPS_SERVICE, Selector, TerraformResource, TerraformType};
use crate::{
    Arn, IamStatement, Permissions, PlanScope, ResourceKind, ServiceContext, StepInfo, Template, TemplateStep,
};

/// The most mappings in one region. One step changes all of them.
const MAPPINGS_MAX: usize = 16;

/// The mappings of each region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LambdaEventSource {
    /// UUIDs of the event source mappings, by region. They are enabled where the service is active, and disabled
    /// elsewhere.
    pub mappings: BTreeMap<RegionId, BTreeSet<String>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LambdaStep {
    Check,
    Disable,
    UndoDisable,
    Enable,
    UndoEnable,
}

impl Template for LambdaStep {
    const ALL: &'static [Self] = &[Self::Check, Self::Disable, Self::UndoDisable, Self::Enable, Self::UndoEnable];

    fn undo(self) -> Option<Self> {
        match self {
            Self::Disable => Some(Self::UndoDisable),
            Self::Enable => Some(Self::UndoEnable),
            Self::Check | Self::UndoDisable | Self::UndoEnable => None,
        }
    }

    fn info(self) -> &'static StepInfo {
        match self {
            Self::Check => &StepInfo {
                name: "lambda-check",
                role: StepRole::Preflight,
                scope: PlanScope::Moves,
                title: "check the event source mappings in {to}",
                details: "check that {target} exist; changes nothing",
                precondition: "none",
                read_back: "every mapping is enabled or disabled",
            },
            Self::Disable => &StepInfo {
                name: "lambda-disable",
                role: StepRole::StopRequests,
                scope: PlanScope::Moves,
                title: "disable the event source mappings in {from}",
                details: "UpdateEventSourceMapping: functions in {from} get no more events of {source}",
                precondition: "the mappings exist",
                read_back: "every mapping is disabled",
            },
            Self::UndoDisable => &StepInfo {
                name: "lambda-enable-again",
                role: StepRole::Unfence,
                scope: PlanScope::Undo,
                title: "enable the event source mappings in {from} again",
                details: "UpdateEventSourceMapping: functions in {from} get the events of {source} again",
                precondition: "the mappings exist",
                read_back: "every mapping is enabled",
            },
            Self::Enable => &StepInfo {
                name: "lambda-enable",
                role: StepRole::Unfence,
                scope: PlanScope::Moves,
                title: "enable the event source mappings in {to}",
                details: "UpdateEventSourceMapping: functions in {to} get the events of {target}",
                precondition: "the mappings exist",
                read_back: "every mapping is enabled",
            },
            Self::UndoEnable => &StepInfo {
                name: "lambda-disable-again",
                role: StepRole::StopRequests,
                scope: PlanScope::Undo,
                title: "disable the event source mappings in {to} again",
                details: "UpdateEventSourceMapping: functions in {to} get no more events of {target}",
                precondition: "the mappings exist",
                read_back: "every mapping is disabled",
            },
        }
    }
}

impl ResourceKind for LambdaEventSource {
    type Step = LambdaStep;
    const KEY: &'static str = "lambda-event-source";
    const DOC: &'static str = "Event source mappings of Lambda functions.";

    fn names(&self) -> BTreeMap<&RegionId, String> {
        let joined = |uuids: &BTreeSet<String>| uuids.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
        self.mappings.iter().map(|(region, uuids)| (region, joined(uuids))).collect()
    }

    fn unique_ids(&self) -> Vec<(&RegionId, String)> {
        self.mappings
            .iter()
            .flat_map(|(region, uuids)| uuids.iter().map(move |uuid| (region, uuid.to_ascii_lowercase())))
            .collect()
    }

    fn templates(&self, from: &RegionId, to: &RegionId) -> Vec<Box<dyn TemplateStep>> {
        template::all(self, from, to)
    }

    fn check(&self, context: &ServiceContext<'_>, path: &str, problems: &mut Problems) {
        let field_path = format!("{path}.mappings");
        check_regions(context, self.mappings.keys(), &field_path, problems);
        for (region, uuids) in &self.mappings {
            let field_path = format!("{field_path}.{region}");
            let hint = "1 to 16 UUIDs, as `aws lambda list-event-source-mappings` shows them";
            problems.require(
                (1..=MAPPINGS_MAX).contains(&uuids.len()),
                &field_path,
                "none, or too many mappings",
                hint,
            );
            for uuid in uuids {
                check_text(uuid, &field_path, problems);
            }
        }
    }

    fn terraform(&self) -> Vec<TerraformResource> {
        const MAPPING: TerraformType = TerraformType {
            protected: &[("enabled", OPENS_FENCE)],
            ignore_changes: &["enabled"],
            on_create: Some(OPENS_FENCE),
            on_delete: Some(STOPS_SERVICE),
            ..TerraformType::new("aws_lambda_event_source_mapping")
        };
        let mappings = self.unique_ids().into_iter();
        mappings.map(|(region, uuid)| MAPPING.select(Some(region), Selector::generated("uuid", &uuid))).collect()
    }

    fn permissions(&self, region: &RegionId) -> Permissions {
        let mapping = |uuid: &String| Arn {
            service: "lambda",
            region: region.to_string(),
            resource: format!("event-source-mapping:{uuid}"),
        };
        let changes = self.mappings.get(region).map(|uuids| IamStatement {
            name: "SwitchTheEventSources",
            actions: &["lambda:UpdateEventSourceMapping"],
            resources: uuids.iter().map(mapping).collect(),
        });
        Permissions {
            reads: &["lambda:GetEventSourceMapping"],
            cross_region_reads: &[],
            changes: changes.into_iter().collect(),
        }
    }
}
