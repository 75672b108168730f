//! Resources of the kinds that declare their own keys and steps. A new kind adds nothing here.

use std::collections::BTreeMap;

use mesh_core::kinds::{Act, Declared, Keys};
use mesh_core::model::time::duration_millis;
use serde_json::Value as Json;

use crate::DecodeError;
use crate::bounds::LIST_LEN_MAX;
use crate::fields::{Decoded, Fields};
use crate::v1::{self, key_value::Value};

by_value!(Act => v1::KindAct);

impl From<&Declared> for v1::DeclaredResource {
    fn from(declared: &Declared) -> Self {
        Self { kind: declared.key().to_owned(), keys: encode_keys(&declared.write()) }
    }
}

impl TryFrom<v1::DeclaredResource> for Declared {
    type Error = DecodeError;

    fn try_from(wire: v1::DeclaredResource) -> Result<Self, DecodeError> {
        const F: Fields = Fields("DeclaredResource");
        let keys = decode_keys(F, wire.keys)?;
        Self::read(&wire.kind, &keys).ok_or_else(|| F.refuse("kind", "is unknown, or has other keys"))
    }
}

impl From<&Act> for v1::KindAct {
    fn from(act: &Act) -> Self {
        let (from, to) = act.way();
        Self {
            resource: Some((&act.resource()).into()),
            does: act.facts().name.to_owned(),
            from: from.to_string(),
            to: to.to_string(),
            as_of: act.as_of().map(ToString::to_string),
            lag_max_ms: duration_millis(act.lag_max()),
        }
    }
}

impl TryFrom<v1::KindAct> for Act {
    type Error = DecodeError;

    fn try_from(wire: v1::KindAct) -> Result<Self, DecodeError> {
        const F: Fields = Fields("KindAct");
        let v1::KindAct { resource, does, from, to, as_of, lag_max_ms } = wire;
        let resource: Declared = F.message("resource", resource)?;
        let (from, to) = (F.name("from", from)?, F.name("to", to)?);
        let act =
            Self::named(&resource, &does, &from, &to).ok_or_else(|| F.refuse("does", "is no step of this kind"))?;
        let as_of = as_of.map(|step| F.name("as_of", step)).transpose()?;
        Ok(act.with(as_of, F.duration("lag_max_ms", lag_max_ms)?))
    }
}

pub(super) fn encode_keys(keys: &Keys) -> BTreeMap<String, v1::KeyValue> {
    keys.iter().filter_map(|(key, value)| Some((key.clone(), encode_value(value)?))).collect()
}

pub(super) fn decode_keys(of: Fields, keys: BTreeMap<String, v1::KeyValue>) -> Decoded<Keys> {
    of.len("keys", keys.len(), LIST_LEN_MAX)?;
    keys.into_iter().map(|(key, value)| Ok((of.text("keys", key)?, of.nested("keys", value)?))).collect()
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
            Value::Number(number) => number.into(),
            Value::List(v1::KeyList { items }) => Self::Array(F.list("list", items)?),
            Value::ByName(v1::KeyByName { names }) => decode_keys(F, names)?.into(),
        })
    }
}
