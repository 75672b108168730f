//! The JSON Schema of a manifest, and typed access to it for the reader, `meshctl explain` and drafts.
//!
//! A key is a field of a type that derives `JsonSchema`, and the field's comment describes it. It is required unless it is
//! an `Option` or has a default. The variants of a flattened enum are keys of which exactly one is needed.
//!
//! | in `#[schemars(…)]` | |
//! |---|---|
//! | `extend("default" = "10s")` | a default that the reader fills in; `#[serde(default)]` works, too |
//! | `range(min = 1, max = 35)` | bounds of a number; without it, 0 to 100,000 |
//! | `with = "Name"` | a `String` that follows the rules of a name |
//! | `extend("x-type" = "seconds")` | another [`Scalar`] than that of the type |
//! | `extend("x-refused" = {"word": "hint"})` | known words that are not supported |
//! | `extend("dependentRequired" = {"a": ["b"]})` | on a struct: `a` needs `b` |
//! | `extend("not" = {"required": ["a", "b"]})` | on a struct: at most one of these keys |

use std::sync::LazyLock;

use serde::Deserialize;
use serde_json::Value;

mod generate;

pub use generate::json_schema;

static MANIFEST: LazyLock<Value> = LazyLock::new(json_schema);

/// The schema of one value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Schema(&'static Value);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Scalar(Scalar),
    List(Schema),
    /// A map by name.
    Names(Schema),
    /// A map by region.
    Regions(Schema),
    /// A map with the keys of [`Schema::fields`].
    Record,
}

/// The `x-type` of a schema, or else its `type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Scalar {
    String,
    Name,
    Integer,
    Number,
    Boolean,
    Percent,
    Duration,
    /// A duration without a fraction of a second.
    Seconds,
    Window,
    Rule,
    /// One of [`Schema::variants`].
    Enum,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Field {
    pub key: &'static str,
    pub schema: Schema,
    pub required: bool,
    pub doc: &'static str,
}

impl Schema {
    pub fn manifest() -> Self {
        Self(&MANIFEST)
    }

    pub fn kind(self) -> Kind {
        let name = self.0.get("x-type").unwrap_or(self.get("type").0);
        match name.as_str() {
            Some("array") => Kind::List(self.get("items")),
            Some("names") => Kind::Names(self.get("additionalProperties")),
            Some("regions") => Kind::Regions(self.get("additionalProperties")),
            Some("object") => Kind::Record,
            Some(_) | None => Kind::Scalar(Scalar::deserialize(name).unwrap_or(Scalar::Enum)),
        }
    }

    /// The record that is this value, or a member of it.
    pub fn record(self) -> Option<Self> {
        match self.kind() {
            Kind::Record => Some(self),
            Kind::List(item_schema) | Kind::Regions(item_schema) | Kind::Names(item_schema) => item_schema.record(),
            Kind::Scalar(_) => None,
        }
    }

    /// In the order of their declaration.
    pub fn keys(self) -> Vec<&'static str> {
        self.get("x-order").strings().collect()
    }

    pub fn fields(self) -> Vec<Field> {
        self.keys().into_iter().filter_map(|key| self.field(key)).collect()
    }

    pub fn field(self, key: &str) -> Option<Field> {
        let (key, schema) = self.0.get("properties")?.as_object()?.get_key_value(key)?;
        let required = self.get("required").strings().any(|required| required == key);
        let doc = schema.get("description").and_then(Value::as_str).unwrap_or_default();
        Some(Field { key, schema: Self(schema), required, doc })
    }

    /// As a manifest would write it.
    pub fn default_text(self) -> Option<String> {
        self.0.get("default").map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned))
    }

    pub fn variants(self) -> Vec<&'static str> {
        self.get("enum").strings().collect()
    }

    /// Keys of which exactly one is needed.
    pub fn one_of(self) -> Vec<&'static str> {
        self.get("oneOf").items().flat_map(|choice| choice.get("required").strings()).collect()
    }

    pub(crate) fn at_most_one(self) -> Vec<&'static str> {
        self.get("not").get("required").strings().collect()
    }

    pub(crate) fn needed_by(self, key: &str) -> Vec<Field> {
        self.get("dependentRequired").get(key).strings().filter_map(|needed| self.field(needed)).collect()
    }

    pub(crate) fn refusal_reason(self, variant: &str) -> Option<&'static str> {
        self.get("x-refused").get(variant).0.as_str()
    }

    pub(crate) fn range(self) -> (u64, u64) {
        (self.get("minimum").0.as_u64().unwrap_or(0), self.get("maximum").0.as_u64().unwrap_or(u64::MAX))
    }

    pub(crate) fn has_unique_items(self) -> bool {
        self.get("uniqueItems").0 == true
    }

    fn get(self, keyword: &str) -> Self {
        Self(self.0.get(keyword).unwrap_or(&Value::Null))
    }

    fn items(self) -> impl Iterator<Item = Self> {
        self.0.as_array().into_iter().flatten().map(Self)
    }

    fn strings(self) -> impl Iterator<Item = &'static str> {
        self.items().filter_map(|item| item.0.as_str())
    }
}
