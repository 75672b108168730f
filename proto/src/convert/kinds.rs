//! Resources and their steps, as the kind's name and generic values. A new kind adds nothing here.

use std::collections::BTreeMap;

use mesh_core::kinds::{FieldMap, ResourceSpec, ResourceStep};
use mesh_core::manifest::Resource;
use serde_json::Value as Json;

use crate::DecodeError;
use crate::bounds::LIST_LEN_MAX;
use crate::fields::{Decoded, Fields};
use crate::v1::{self, key_value::Value};

impl From<&Resource> for v1::Resource {
    fn from(Resource { name, kind }: &Resource) -> Self {
        Self { name: name.clone(), kind: kind.key().to_owned(), keys: encode_keys(&kind.to_fields()) }
    }
}

impl TryFrom<v1::Resource> for Resource {
    type Error = DecodeError;

    fn try_from(wire: v1::Resource) -> Result<Self, DecodeError> {
        const F: Fields = Fields("Resource");
        let v1::Resource { name, kind, keys } = wire;
        let kind = decode_exactly(F, &keys, |keys| ResourceSpec::from_fields(&kind, &keys), ResourceSpec::to_fields)?;
        Ok(Self { name: F.text("name", name)?, kind })
    }
}

impl From<&ResourceStep> for v1::ResourceStep {
    fn from(step: &ResourceStep) -> Self {
        Self { kind: step.kind().to_owned(), keys: encode_keys(&step.to_fields()) }
    }
}

impl TryFrom<v1::ResourceStep> for ResourceStep {
    type Error = DecodeError;

    fn try_from(wire: v1::ResourceStep) -> Result<Self, DecodeError> {
        let v1::ResourceStep { kind, keys } = wire;
        decode_exactly(Fields("ResourceStep"), &keys, |keys| Self::from_fields(&kind, keys), Self::to_fields)
    }
}

/// Accepts only the one encoding of a value. `serde` alone would ignore an unknown key, and an agent would then carry out
/// a step without one of its parameters.
fn decode_exactly<T>(
    fields: Fields,
    keys: &BTreeMap<String, v1::KeyValue>,
    read: impl FnOnce(FieldMap) -> Option<T>,
    write: fn(&T) -> FieldMap,
) -> Decoded<T> {
    let value = read(decode_keys(fields, keys.clone())?)
        .ok_or_else(|| fields.refuse("kind", "is unknown, or has other keys"))?;
    if encode_keys(&write(&value)) != *keys {
        return Err(fields.refuse("keys", "has an unknown or missing key, or a set that is not sorted and unique"));
    }
    Ok(value)
}

pub(super) fn encode_keys(keys: &FieldMap) -> BTreeMap<String, v1::KeyValue> {
    keys.iter().filter_map(|(key, value)| Some((key.clone(), encode_value(value)?))).collect()
}

pub(super) fn decode_keys(fields: Fields, keys: BTreeMap<String, v1::KeyValue>) -> Decoded<FieldMap> {
    fields.len("keys", keys.len(), LIST_LEN_MAX)?;
    keys.into_iter().map(|(key, value)| Ok((fields.text("keys", key)?, fields.nested("keys", value)?))).collect()
}

/// A key without a value is left out. A resource is `Eq`, so all its numbers are whole.
fn encode_value(value: &Json) -> Option<v1::KeyValue> {
    let value = match value {
        Json::Null => return None,
        Json::Bool(flag) => Value::Flag(*flag),
        Json::String(text) => Value::Text(text.clone()),
        Json::Number(number) => Value::Number(number.as_i64()?),
        Json::Array(items) => Value::List(v1::KeyList { items: items.iter().filter_map(encode_value).collect() }),
        Json::Object(names) => Value::ByName(v1::KeyByName { names: encode_keys(names) }),
    };
    Some(v1::KeyValue { value: Some(value) })
}

impl TryFrom<v1::KeyValue> for Json {
    type Error = DecodeError;

    fn try_from(wire: v1::KeyValue) -> Result<Self, DecodeError> {
        const F: Fields = Fields("KeyValue");
        Ok(match F.required("value", wire.value)? {
            Value::Flag(flag) => flag.into(),
            Value::Text(text) => F.text("text", text)?.into(),
            // The bound also keeps the seconds of a duration from overflowing a clock.
            Value::Number(number) => {
                u32::try_from(number).map_err(|_| F.refuse("number", "is negative or too large"))?.into()
            }
            Value::List(v1::KeyList { items }) => Self::Array(F.list("list", items)?),
            Value::ByName(v1::KeyByName { names }) => decode_keys(F, names)?.into(),
        })
    }
}
