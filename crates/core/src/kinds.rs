//! Kinds of resources that have one module each: its keys, its rules, the steps that it adds to plans, and their wording.
//!
//! A module declares the resource as a struct and its steps as an enum `Does` with [`Facts`] for each. Everything else
//! follows: the planner orders steps by their role, the wire carries the keys, `meshctl` prints the wording. A new kind is a
//! module here, a module in `mesh-providers`, and one line in each of the two lists (docs/adding-a-resource.md).
//!
//! [`rds`], [`postgres`], [`dns`] and [`api_gateway`] have steps with parameters of their own, so each has its own enum of
//! steps. They give the planner drafts; the databases do so through the trait `Writer`.

use std::collections::BTreeMap;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::manifest::problems::Problems;
use crate::manifest::{Manifest, ResourceKind};
use crate::model::ids::{RegionId, StepId};
use crate::model::role::Role;

pub mod api_gateway;
pub mod dns;
pub mod postgres;
pub mod rds;
pub(crate) mod writer;

pub(crate) use api_gateway::{admit_requests, stop_requests, throttle_warnings};

/// The role and the texts of one step of a kind. In the texts, `{source}` and `{target}` stand for the resource in the
/// old and the new region, `{from}` and `{to}` for these regions, `{all}` for the name that all regions share, and
/// `{as_of}` and `{lag_max}` for the fields of the [`Deed`]. [`Declares::words`] adds more.
#[derive(Debug)]
pub struct Facts {
    /// The id of the step is this name, followed by the name of the resource.
    pub name: &'static str,
    pub role: Role,
    pub part_of: PartOf,
    pub title: &'static str,
    /// What is changed, and how.
    pub details: &'static str,
    pub precondition: &'static str,
    pub read_back: &'static str,
}

/// The plans that have a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartOf {
    /// Failovers and switchovers.
    Moves,
    Switchovers,
    /// `meshctl protect`.
    Protection,
    /// The step only undoes another one.
    Undo,
}

/// One step on one resource, in a move between two regions. For a check without a move, `from` and `to` are the same.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deed<R, D> {
    pub resource: R,
    pub does: D,
    pub from: RegionId,
    pub to: RegionId,
    /// For a step that changes capacity, and for its undo: the check that recorded the previous capacity.
    pub as_of: Option<StepId>,
    /// For a step of a move that waits for replication: the greatest acceptable lag.
    pub lag_max: Duration,
}

impl<R, D> Deed<R, D> {
    pub fn new(resource: R, does: D, from: &RegionId, to: &RegionId) -> Self {
        Self { resource, does, from: from.clone(), to: to.clone(), as_of: None, lag_max: Duration::ZERO }
    }
}

/// What a step acts on in one region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    /// `ecs`, `kubernetes`.
    pub system: &'static str,
    pub name: String,
}

/// The IAM permissions that the agents of one region need.
#[derive(Debug, Default)]
pub struct Permissions {
    /// Reads in the agent's own region.
    pub looks: &'static [&'static str],
    /// Reads in other regions, too.
    pub looks_elsewhere: &'static [&'static str],
    pub changes: Vec<Change>,
}

#[derive(Debug)]
pub struct Change {
    /// The name of the IAM statement.
    pub name: &'static str,
    pub actions: &'static [&'static str],
    pub resources: Vec<Arn>,
}

/// An ARN without partition and account.
#[derive(Debug)]
pub struct Arn {
    pub service: &'static str,
    /// Empty: the resource belongs to no region.
    pub region: String,
    pub rest: String,
}

/// The description of a kind.
pub trait Declares {
    /// Its steps.
    type Does;
    /// Its key in a resource of the manifest.
    const KEY: &'static str;
    const DOC: &'static str;
    /// The signal that shows how far a copy is behind its source, if there is one.
    const LAG: Option<&'static str> = None;
    /// What messages call its part in one region.
    const NOUN: &'static str = Self::KEY;
    /// What a draft of `meshctl import` calls a resource of this kind that could not be read.
    const ONE: &'static str = Self::KEY;
    /// The name of its entry in such a draft. None: it follows from the name in AWS.
    const DRAFTED_AS: Option<&'static str> = None;
    /// Every region's copy accepts writes and sends them to the others. So its steps need a copy in both regions, and the region
    /// that sends measures the lag.
    const MULTI_WRITER: bool = false;
    /// A check of kind `aws-status` may name it.
    const HAS_STATUS: bool = false;

    /// The regions that have it, each with the name that AWS knows it by.
    fn names(&self) -> BTreeMap<&RegionId, String>;

    /// The name that all regions share: one call about it changes all of them. None: each region has its own.
    fn shared(&self) -> Option<&str> {
        None
    }

    /// What a step acts on in a region. `None`: there is nothing, so no plan has the step.
    fn object(&self, _: Self::Does, region: &RegionId) -> Option<Object> {
        self.names().remove(region).map(|name| Object { system: Self::KEY, name })
    }

    /// More placeholders for the texts of its steps, with their values in the target region.
    fn words(&self, _: &RegionId) -> Vec<(&'static str, String)> {
        Vec::new()
    }

    /// A warning for plans that move the service to this region.
    fn warning(&self, _: &RegionId) -> Option<String> {
        None
    }

    /// The permission to count its items for a safety rule. `None`: it has no items.
    fn counting(&self) -> Option<Change> {
        None
    }

    /// Rules beyond the types of the keys. `path` is that of the resource, with this kind's key.
    fn check(&self, manifest: &Manifest, path: &str, found: &mut Problems);

    fn permissions(&self, region: &RegionId) -> Permissions;
}

/// A resource of any kind as `serde` maps it, for the wire and for drafts.
pub type Keys = serde_json::Map<String, Value>;

/// The list of kinds.
macro_rules! kinds {
    ($( $Kind:ident in $module:ident ),+ $(,)?) => {
        $( pub mod $module; )+

        /// A resource of one of these kinds, as a manifest declares it.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
        #[serde(rename_all = "kebab-case")]
        pub enum Declared {
            $( #[schemars(description = $module::$Kind::DOC)] $Kind($module::$Kind), )+
        }

        $( impl $module::$Kind {
            pub fn write(&self) -> Keys {
                if let Ok(Value::Object(keys)) = serde_json::to_value(self) { keys } else { Keys::new() }
            }
        } )+

        /// What a step does with one of them.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(rename_all = "kebab-case")]
        pub enum Act {
            $( $Kind(Deed<$module::$Kind, $module::Does>), )+
        }

        /// Their keys in a resource of the manifest.
        pub const KEYS: &[&str] = &[$( $module::$Kind::KEY, )+];
        /// [`Declares::ONE`] of each, in the same order.
        pub const ONES: &[&str] = &[$( $module::$Kind::ONE, )+];

        impl Declared {
            /// `None`: no such kind, or keys that do not fit it.
            pub fn read(kind: &str, keys: &Keys) -> Option<Self> {
                serde_json::from_value(serde_json::json!({ kind: keys })).ok()
            }

            pub fn write(&self) -> Keys {
                match self { $( Self::$Kind(resource) => resource.write(), )+ }
            }

            pub const fn key(&self) -> &'static str {
                match self { $( Self::$Kind(_) => $module::$Kind::KEY, )+ }
            }

            /// The signal that shows how far its copies are behind.
            pub const fn lag(&self) -> Option<&'static str> {
                match self { $( Self::$Kind(_) => $module::$Kind::LAG, )+ }
            }

            pub const fn noun(&self) -> &'static str {
                match self { $( Self::$Kind(_) => $module::$Kind::NOUN, )+ }
            }

            pub const fn drafted_as(&self) -> Option<&'static str> {
                match self { $( Self::$Kind(_) => $module::$Kind::DRAFTED_AS, )+ }
            }

            pub const fn is_multi_writer(&self) -> bool {
                match self { $( Self::$Kind(_) => $module::$Kind::MULTI_WRITER, )+ }
            }

            pub const fn has_status(&self) -> bool {
                match self { $( Self::$Kind(_) => $module::$Kind::HAS_STATUS, )+ }
            }

            fn words(&self, region: &RegionId) -> Vec<(&'static str, String)> {
                match self { $( Self::$Kind(resource) => resource.words(region), )+ }
            }

            pub fn warning(&self, to: &RegionId) -> Option<String> {
                match self { $( Self::$Kind(resource) => resource.warning(to), )+ }
            }

            pub fn counting(&self) -> Option<Change> {
                match self { $( Self::$Kind(resource) => resource.counting(), )+ }
            }

            pub fn names(&self) -> BTreeMap<&RegionId, String> {
                match self { $( Self::$Kind(resource) => resource.names(), )+ }
            }

            pub fn shared(&self) -> Option<&str> {
                match self { $( Self::$Kind(resource) => resource.shared(), )+ }
            }

            pub fn check(&self, manifest: &Manifest, path: &str, found: &mut Problems) {
                match self { $( Self::$Kind(resource) => resource.check(manifest, path, found), )+ }
            }

            pub fn permissions(&self, region: &RegionId) -> Permissions {
                match self { $( Self::$Kind(resource) => resource.permissions(region), )+ }
            }

            /// Every step of this kind, for a move between two regions.
            pub fn acts(&self, from: &RegionId, to: &RegionId) -> Vec<Act> {
                match self {
                    $( Self::$Kind(resource) => {
                        let act = |does: &$module::Does| Act::$Kind(Deed::new(resource.clone(), *does, from, to));
                        $module::Does::ALL.iter().map(act).collect()
                    } )+
                }
            }
        }

        impl Act {
            pub const fn facts(&self) -> &'static Facts {
                match self { $( Self::$Kind(deed) => deed.does.facts(), )+ }
            }

            pub fn resource(&self) -> Declared {
                match self { $( Self::$Kind(deed) => Declared::$Kind(deed.resource.clone()), )+ }
            }

            /// The regions that the service goes from and to.
            pub const fn way(&self) -> (&RegionId, &RegionId) {
                match self { $( Self::$Kind(deed) => (&deed.from, &deed.to), )+ }
            }

            pub fn object(&self, region: &RegionId) -> Option<Object> {
                match self { $( Self::$Kind(deed) => deed.resource.object(deed.does, region), )+ }
            }

            /// [`Declares::MULTI_WRITER`] of its resource.
            pub const fn is_of_multi_writer(&self) -> bool {
                match self { $( Self::$Kind(_) => $module::$Kind::MULTI_WRITER, )+ }
            }

            pub const fn as_of(&self) -> Option<&StepId> {
                match self { $( Self::$Kind(deed) => deed.as_of.as_ref(), )+ }
            }

            pub const fn lag_max(&self) -> Duration {
                match self { $( Self::$Kind(deed) => deed.lag_max, )+ }
            }

            /// The same act with the parameters that the planner sets.
            #[must_use]
            pub fn with(self, as_of: Option<StepId>, lag_max: Duration) -> Self {
                match self { $( Self::$Kind(deed) => Self::$Kind(Deed { as_of, lag_max, ..deed }), )+ }
            }

            pub fn undo(&self) -> Option<Self> {
                match self {
                    $( Self::$Kind(deed) => Some(Self::$Kind(Deed { does: deed.does.undo()?, ..deed.clone() })), )+
                }
            }
        }
    };
}

kinds! {
    DynamodbGlobalTable in dynamodb,
    Eks in eks,
    Ecs in ecs,
    Msk in msk,
    Aurora in aurora,
    Elasticache in elasticache,
    AutoScaling in auto_scaling,
    LambdaEventSource in lambda,
}

impl Declared {
    /// Whether the resource has one writer, which a failover moves by a promotion.
    pub fn is_promoted(&self) -> bool {
        let Some(region) = self.names().into_keys().next().cloned() else { return false };
        self.acts(&region, &region).iter().any(|act| act.facts().role == Role::Promote)
    }

    /// Whether a move takes it away from the active region, and does not only add to the target.
    pub fn is_taken(&self) -> bool {
        let Some(region) = self.names().into_keys().next().cloned() else { return false };
        let takes = [Role::Fence, Role::StopRequests, Role::Promote, Role::Admit];
        self.acts(&region, &region).iter().any(|act| takes.contains(&act.facts().role))
    }

    /// Whether a move only checks it.
    pub fn is_only_looked_at(&self) -> bool {
        let Some(region) = self.names().into_keys().next().cloned() else { return false };
        self.acts(&region, &region).iter().all(Act::is_look)
    }

    /// The steps that examine its part in `here`, while `active` serves. They change nothing. A copy that accepts writes is
    /// compared with the active region's, and that one with any other.
    pub fn looks(&self, active: &RegionId, here: &RegionId) -> Vec<Act> {
        let others = self.names().into_keys().filter(|region| *region != here);
        let from = if self.is_multi_writer() { others.min_by_key(|region| *region != active) } else { Some(active) };
        let mut acts = from.map(|from| self.acts(from, here)).unwrap_or_default();
        acts.retain(|act| act.is_look() && act.has_object());
        acts
    }
}

impl Act {
    /// The act with this name, as the wire has it.
    pub fn named(resource: &Declared, name: &str, from: &RegionId, to: &RegionId) -> Option<Self> {
        resource.acts(from, to).into_iter().find(|act| act.facts().name == name)
    }

    /// The region whose agents carry it out.
    pub const fn region(&self) -> &RegionId {
        let (from, to) = self.way();
        match self.facts().role {
            Role::Fence | Role::StopRequests => from,
            Role::LookAtTarget
            | Role::Look
            | Role::CatchUp
            | Role::AwaitLag
            | Role::Grant
            | Role::Promote
            | Role::Admit
            | Role::Capacity
            | Role::Rebuild
            | Role::Traffic
            | Role::Verify
            | Role::Clients
            | Role::Notify
            | Role::Custom
            | Role::CustomCheck
            | Role::Pause => to,
        }
    }

    pub const fn is_look(&self) -> bool {
        matches!(self.facts().role, Role::LookAtTarget | Role::Look)
    }

    /// Whether the manifest names the object that it acts on. If not, no plan has this step.
    pub fn has_object(&self) -> bool {
        let (from, _) = self.way();
        self.object(self.region()).is_some() && (!self.is_of_multi_writer() || self.object(from).is_some())
    }

    /// The resource that no two calls may change at once: `aurora/shop`, `auto-scaling/us-east-1/web`.
    pub fn thing(&self, region: &RegionId) -> String {
        let resource = self.resource();
        match (resource.shared(), self.object(region)) {
            (Some(shared), _) => format!("{}/{shared}", resource.key()),
            (None, Some(Object { system, name })) => format!("{system}/{region}/{name}"),
            (None, None) => format!("{}/{region}/", resource.key()),
        }
    }

    pub fn title(&self) -> String {
        self.filled(self.facts().title)
    }

    /// `duration` puts a duration into words.
    pub fn details(&self, duration: impl Fn(Duration) -> String) -> String {
        self.filled(self.facts().details).replace("{lag_max}", &duration(self.lag_max()))
    }

    fn filled(&self, text: &str) -> String {
        let (from, to) = self.way();
        let resource = self.resource();
        let name = |region: &RegionId| resource.names().remove(region).unwrap_or_else(|| region.to_string());
        let words = [
            ("{target}", name(to)),
            ("{source}", name(from)),
            ("{to}", to.to_string()),
            ("{from}", from.to_string()),
            ("{all}", resource.shared().unwrap_or_default().to_owned()),
            ("{as_of}", self.as_of().map_or("the look", StepId::as_str).to_owned()),
        ];
        let words = words.into_iter().chain(resource.words(to));
        words.fold(text.to_owned(), |text, (placeholder, value)| text.replace(placeholder, &value))
    }
}

impl Manifest {
    /// Resources of these kinds, each with its name in the manifest.
    pub fn declared(&self) -> impl Iterator<Item = (&str, &Declared)> {
        self.resources.iter().filter_map(|resource| match &resource.kind {
            ResourceKind::Declared(declared) => Some((resource.name.as_str(), declared)),
            ResourceKind::Rds { .. } | ResourceKind::Postgresql { .. } => None,
        })
    }
}

/// The databases of a move, in the order of their steps. An item is `Err` if that database has no instance in one of
/// the two regions.
pub(crate) fn writers<'m>(
    manifest: &'m Manifest,
    from: &'m RegionId,
    to: &'m RegionId,
) -> impl Iterator<Item = writer::Found<'m>> {
    rds::writers(manifest, from, to).chain(postgres::writers(manifest, from, to))
}

#[cfg(test)]
mod tests;
