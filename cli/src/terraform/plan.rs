//! A plan as `show -json` prints it (<https://developer.hashicorp.com/terraform/internals/json-format>), and how its
//! resources are matched with those of a manifest.

use std::io::{BufReader, Read};

use mesh_core::kinds::terraform::{Selector, TerraformResource};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

#[derive(Default)]
pub struct Plan {
    /// Without data sources. Unchanged resources are included.
    pub resources: Vec<ResourceChange>,
}

#[derive(Debug, thiserror::Error)]
pub enum InvalidPlan {
    #[error("it is not a plan in JSON ({0})")]
    Syntax(serde_json::Error),
    #[error("its format version is {0}, and only 1.x is supported")]
    Version(String),
    #[error("it is a state, not a plan")]
    State,
    #[error("planning failed, so the plan is incomplete")]
    Errored,
}

#[derive(Deserialize)]
pub struct ResourceChange {
    pub address: String,
    mode: String,
    #[serde(rename = "type")]
    resource_type: String,
    change: Change,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    NoOp,
    Read,
    Create,
    Update,
    Delete,
    /// Removes the resource only from the state.
    Forget,
}

/// The attributes of a resource before or after its change.
#[derive(Clone, Copy)]
pub struct Attributes<'p> {
    resource_type: &'p str,
    values: &'p Value,
    /// Has the structure of `values`, with `true` for each value that is unknown until apply.
    unknown: &'p Value,
}

#[derive(Deserialize)]
struct Document {
    format_version: String,
    planned_values: Option<IgnoredAny>,
    #[serde(default)]
    resource_changes: Vec<ResourceChange>,
    #[serde(default)]
    errored: bool,
}

#[derive(Deserialize)]
struct Change {
    actions: Vec<Action>,
    #[serde(default)]
    before: Value,
    #[serde(default)]
    after: Value,
    #[serde(default)]
    after_unknown: Value,
}

impl Plan {
    pub fn parse(json: impl Read) -> Result<Self, InvalidPlan> {
        let Document { format_version, planned_values, mut resource_changes, errored } =
            serde_json::from_reader(BufReader::new(json)).map_err(InvalidPlan::Syntax)?;
        if !format_version.starts_with("1.") {
            return Err(InvalidPlan::Version(format_version));
        }
        if errored {
            return Err(InvalidPlan::Errored);
        }
        planned_values.ok_or(InvalidPlan::State)?;
        resource_changes.retain(|resource| resource.mode != "data");
        Ok(Self { resources: resource_changes })
    }
}

impl ResourceChange {
    pub fn has(&self, action: Action) -> bool {
        self.change.actions.contains(&action)
    }

    pub fn before(&self) -> Attributes<'_> {
        Attributes { resource_type: &self.resource_type, values: &self.change.before, unknown: &Value::Null }
    }

    pub fn after(&self) -> Attributes<'_> {
        Attributes {
            resource_type: &self.resource_type,
            values: &self.change.after,
            unknown: &self.change.after_unknown,
        }
    }

    pub fn may_be(&self, resource: &TerraformResource) -> bool {
        self.before().may_be(resource) || self.after().may_be(resource)
    }
}

impl<'p> Attributes<'p> {
    /// `None` if any part of it is unknown until apply.
    pub fn get(self, attribute: &str) -> Option<&'p Value> {
        let is_unknown = self.unknown == true || self.unknown.get(attribute).is_some_and(contains_true);
        (!is_unknown).then(|| self.values.get(attribute).unwrap_or(&Value::Null))
    }

    pub fn text(self, attribute: &str) -> Option<&'p str> {
        self.get(attribute)?.as_str()
    }

    /// True unless a known value shows that this is another object.
    pub fn may_be(self, resource: &TerraformResource) -> bool {
        let regions = self.region().zip(resource.region.as_ref());
        self.resource_type == resource.rules.name
            && (self.values.is_object() || self.unknown == true)
            && regions.is_none_or(|(actual, expected)| actual == expected.as_str())
            && resource.selectors.iter().all(|selector| self.may_match(selector))
    }

    /// Its name, if it is a predecessor of the resource that a reprotect has renamed.
    pub fn retained_name(self, resource: &TerraformResource) -> Option<&'p str> {
        let name = resource.selectors.iter().find_map(|selector| {
            self.text(selector.attribute).filter(|name| (selector.is_retained)(&resource.name, name))
        });
        name.filter(|_| self.may_be(resource))
    }

    /// Whether all attributes of the object `expected` are known, and have its values.
    pub fn includes(self, expected: &Value) -> bool {
        let mut attributes = expected.as_object().into_iter().flatten();
        attributes.all(|(name, expected)| self.get(name).is_some_and(|actual| includes(actual, expected)))
    }

    /// Resources have the attribute `region` since version 6 of the provider.
    fn region(self) -> Option<&'p str> {
        self.text("region").or_else(|| self.text("arn")?.split(':').nth(3)).filter(|region| !region.is_empty())
    }

    fn may_match(self, selector: &Selector) -> bool {
        let Some(actual) = self.text(selector.attribute) else { return !selector.is_generated };
        selector.values.iter().any(|value| is_same_name(actual, value) || (selector.is_retained)(value, actual))
    }
}

/// The provider writes an unset attribute as null, as an empty string or as an empty collection.
pub fn is_unset(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(entries) => entries.is_empty(),
        Value::Bool(_) | Value::Number(_) => false,
    }
}

/// Lists are compared as sets, and objects may have more keys than expected.
fn includes(actual: &Value, expected: &Value) -> bool {
    match (actual, expected) {
        (Value::String(actual), Value::String(expected)) => is_same_name(actual, expected),
        (Value::Array(actual), Value::Array(expected)) => {
            actual.len() == expected.len()
                && expected.iter().all(|expected| actual.iter().any(|actual| includes(actual, expected)))
        }
        (Value::Object(actual), Value::Object(expected)) => {
            expected.iter().all(|(key, expected)| actual.get(key).is_some_and(|actual| includes(actual, expected)))
        }
        _ => actual == expected || (is_unset(actual) && is_unset(expected)),
    }
}

/// A DNS name can have a final dot, and an octal code for its asterisk.
fn is_same_name(left: &str, right: &str) -> bool {
    let normalize = |name: &str| name.trim_end_matches('.').replace("\\052", "*").to_ascii_lowercase();
    normalize(left) == normalize(right)
}

fn contains_true(value: &Value) -> bool {
    match value {
        Value::Bool(flag) => *flag,
        Value::Array(items) => items.iter().any(contains_true),
        Value::Object(entries) => entries.values().any(contains_true),
        Value::Null | Value::Number(_) | Value::String(_) => false,
    }
}
