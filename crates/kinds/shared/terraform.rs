//! The resources of Terraform's AWS provider that a failover changes or depends on. `meshctl tools terraform` checks plans
//! against these declarations, and prints `lifecycle` blocks from them.

use std::collections::BTreeMap;

use mesh_model::ids::RegionId;
use serde_json::Value;

/// The harm that a change can do. It completes the sentence "This could …".
pub type Hazard = &'static str;

pub const OPENS_FENCE: Hazard = "open a fence, or close the active region";
pub const PROMOTES: Hazard = "promote a replica, or change the writer";
pub const ADDS_WRITER: Hazard = "add a second writer";
pub const DELETES_WRITER: Hazard = "delete the writer";
pub const STOPS_SERVICE: Hazard = "stop the service";

/// The rules for a resource type.
#[derive(Debug)]
pub struct TerraformType {
    pub name: &'static str,
    /// The attributes that Terraform must not change.
    pub protected: &'static [(&'static str, Hazard)],
    /// The attributes that differ from the configuration after a failover.
    pub ignore_changes: &'static [&'static str],
    pub on_create: Option<Hazard>,
    /// A resource that is created with this attribute is a replica, so `on_create` does not apply.
    pub replica_attribute: Option<&'static str>,
    /// Does not apply in a standby region.
    pub on_delete: Option<Hazard>,
}

/// An object of a manifest, as Terraform identifies it.
#[derive(Debug)]
pub struct TerraformResource {
    pub rules: &'static TerraformType,
    /// Its name in messages, and its id in an `import` block.
    pub name: String,
    /// `None`: it is global.
    pub region: Option<RegionId>,
    /// All must match.
    pub selectors: Vec<Selector>,
    /// Set if every update also writes the unchanged attributes. For each active region, the alternatives for what it may
    /// write: objects with a part of the attributes.
    pub rewrites: Option<BTreeMap<RegionId, Vec<Value>>>,
}

/// An attribute that identifies an object.
#[derive(Debug)]
pub struct Selector {
    pub attribute: &'static str,
    /// One must match.
    pub values: Vec<String>,
    /// AWS generates the value. While it is unknown, the object is new, and so not that of the manifest.
    pub is_generated: bool,
    /// Whether a reprotect keeps the object `name` under the name `candidate`.
    pub is_retained: fn(name: &str, candidate: &str) -> bool,
}

impl TerraformType {
    /// A type without rules.
    pub const fn new(name: &'static str) -> Self {
        Self { name, protected: &[], ignore_changes: &[], on_create: None, replica_attribute: None, on_delete: None }
    }

    /// The object with the selector's first value as its name.
    pub fn select(&'static self, region: Option<&RegionId>, selector: Selector) -> TerraformResource {
        let name = selector.values.first().cloned().unwrap_or_default();
        TerraformResource { rules: self, name, region: region.cloned(), selectors: vec![selector], rewrites: None }
    }
}

impl TerraformResource {
    pub fn and(mut self, selector: Selector) -> Self {
        self.selectors.push(selector);
        self
    }
}

impl Selector {
    pub fn any_of<'a>(attribute: &'static str, values: impl IntoIterator<Item = &'a str>) -> Self {
        let values = values.into_iter().map(str::to_owned).collect();
        Self { attribute, values, is_generated: false, is_retained: |_, _| false }
    }

    pub fn new(attribute: &'static str, value: &str) -> Self {
        Self::any_of(attribute, [value])
    }

    pub fn generated(attribute: &'static str, value: &str) -> Self {
        Self { is_generated: true, ..Self::new(attribute, value) }
    }
}
