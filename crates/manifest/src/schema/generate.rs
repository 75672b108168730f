//! Turns what `schemars` derives into the schema of the file: no `null`, no unknown keys, durations as texts, and all keys
//! of a map in one ordered list.

use std::time::Duration;

use mesh_core::model::ids::NAME_PATTERN;
use mesh_core::model::time::DURATION_PATTERN;
use schemars::generate::SchemaSettings;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::document::Document;

/// The bound of a number that declares none. It is far above any real count of nodes or tasks.
const COUNT_MAX: u32 = 100_000;

type Object = Map<String, Value>;

/// JSON Schema, draft 2020-12.
pub fn json_schema() -> Value {
    // `properties` is sorted by name. Only the schema for serializing keeps the order of all fields, in `required`.
    let settings = SchemaSettings::draft2020_12().for_serialize().with(|settings| settings.inline_subschemas = true);
    simplify(settings.into_generator().into_root_schema_for::<Document>().to_value()).0.into()
}

/// Also returns whether a key with this schema is optional.
fn simplify(derived: Value) -> (Object, bool) {
    let mut schema = object(derived);
    let nullable = remove_null(&mut schema);
    let variants = take_variants(&mut schema);
    let mut enum_values = take_list(&mut schema, "enum");
    enum_values.retain(|entry| !entry.is_null());
    for mut variant in variants.clone() {
        enum_values.extend(take_list(&mut variant, "enum").into_iter().chain(variant.remove("const")));
    }
    let added = if !enum_values.is_empty() {
        // Writers of YAML 1.1 turn `off` into `false`.
        enum_values.extend(enum_values.contains(&json!("off")).then_some(json!(false)));
        schema.remove("type");
        json!({ "enum": enum_values })
    } else if schema.get("required") == Some(&json!(["secs", "nanos"])) {
        schema.retain(|keyword, _| ["description", "default", "x-type"].contains(&keyword.as_str()));
        json!({ "type": "string", "x-type": "duration", "pattern": DURATION_PATTERN })
    } else if schema.contains_key("properties") || !variants.is_empty() {
        record(&mut schema, variants)
    } else if let Some(items) = schema.remove("items").map(member) {
        schema.remove("uniqueItems");
        let has_string_items =
            keyword_equals(&items, "type", "string") && items.get("x-type").is_none_or(|name| name == "name");
        json!({ "items": items, "uniqueItems": has_string_items })
    } else if let Some(by_name) = schema.remove("additionalProperties") {
        // The only keys with a pattern are regions.
        let by_region = schema.remove("patternProperties").and_then(|patterns| object(patterns).remove(NAME_PATTERN));
        let (name, item_schema) = by_region.map_or(("names", by_name), |item_schema| ("regions", item_schema));
        json!({ "x-type": name, "propertyNames": { "pattern": NAME_PATTERN }, "additionalProperties": member(item_schema) })
    } else if keyword_equals(&schema, "type", "integer") {
        json!({ "maximum": COUNT_MAX })
    } else {
        json!({})
    };
    merge(&mut schema, added);
    schema.remove("format");
    if let Some(Value::String(text)) = schema.get_mut("description") {
        *text = text.replace('\n', " ");
    }
    let default = schema.remove("default");
    let optional = nullable || default.is_some();
    schema.extend(default.and_then(|value| format_default(value, &schema)).map(|value| ("default".to_owned(), value)));
    (schema, optional)
}

/// The keys of `variants` follow the first required keys of the struct that they are flattened into.
fn record(schema: &mut Object, variants: Vec<Object>) -> Value {
    let mut fields = take_fields(schema);
    let (count, mut choices) = (variants.len(), Vec::new());
    for mut variant in variants {
        let mut variant_fields = take_fields(&mut variant);
        if let ([(_, field, _)], Some(Value::String(text))) =
            (variant_fields.as_mut_slice(), variant.get("description"))
        {
            field.insert("description".to_owned(), text.replace('\n', " ").into());
        }
        choices.extend(variant_fields.into_iter().map(|(key, field, _)| (key, field, true)));
    }
    // The variants of an untagged enum have several keys, and their struct declares which ones go together.
    if count > 0 && choices.len() == count {
        schema.insert("oneOf".to_owned(), choices.iter().map(|(key, ..)| json!({ "required": [key] })).collect());
    }
    let at = fields.iter().take_while(|(.., optional)| !optional).count();
    fields.splice(at..at, choices);
    json!({
        "type": "object",
        "additionalProperties": false,
        "x-order": fields.iter().map(|(key, ..)| key).collect::<Vec<_>>(),
        "required": fields.iter().filter(|(.., optional)| !optional).map(|(key, ..)| key).collect::<Vec<_>>(),
        "properties": fields.into_iter().map(|(key, field, _)| (key, field)).collect::<Value>(),
    })
}

/// Each key in the order of declaration, with its schema and whether it is optional.
fn take_fields(schema: &mut Object) -> Vec<(String, Object, bool)> {
    let order = take_list(schema, "required");
    let mut fields: Vec<_> = schema.remove("properties").into_iter().flat_map(object).collect();
    fields.sort_by_key(|(key, _)| order.iter().position(|other| other == key).unwrap_or(usize::MAX));
    let field = |(key, derived): (String, Value)| {
        let ((schema, optional), skipped) = (simplify(derived), !order.contains(&json!(key)));
        (key, schema, optional || skipped)
    };
    fields.into_iter().map(field).collect()
}

/// The variants of an enum, and of the untagged enums in it.
fn take_variants(schema: &mut Object) -> Vec<Object> {
    let leaves = |mut variant: Object| {
        let inner = take_variants(&mut variant);
        if inner.is_empty() { vec![variant] } else { inner }
    };
    ["oneOf", "anyOf"].into_iter().flat_map(|keyword| take_list(schema, keyword)).map(object).flat_map(leaves).collect()
}

/// Makes the schema of an `Option` that of its content. Returns whether it was one.
fn remove_null(schema: &mut Object) -> bool {
    let pair = |keyword| schema.get(keyword).and_then(Value::as_array).map(Vec::as_slice);
    let (keyword, content) = match (pair("type"), pair("anyOf")) {
        (Some([name, null]), _) if null == "null" => ("type", json!({ "type": name })),
        (_, Some([content, null])) if *null == json!({ "type": "null" }) => ("anyOf", content.clone()),
        _ => return false,
    };
    schema.remove(keyword);
    merge(schema, content);
    true
}

/// A member of a list or map. The comment of its type is for programmers.
fn member(derived: Value) -> Object {
    let (mut schema, _) = simplify(derived);
    schema.remove("description");
    schema
}

/// A default as a manifest writes it. Empty values are left to `serde`.
fn format_default(default: Value, schema: &Object) -> Option<Value> {
    match default {
        Value::Object(_) => Duration::deserialize(default).ok().map(|duration| duration_text(duration).into()),
        Value::Number(number) if keyword_equals(schema, "x-type", "percent") => Some(format!("{number}%").into()),
        Value::Bool(_) | Value::Number(_) | Value::String(_) => Some(default).filter(|value| value != ""),
        Value::Null | Value::Array(_) => None,
    }
}

/// In the largest unit that leaves no fraction. One day is `24h`.
fn duration_text(duration: Duration) -> String {
    let millis = duration.as_millis();
    let units = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000)];
    let fits = |&(unit, size): &(&str, u128)| millis.is_multiple_of(size) && (unit != "d" || millis > size);
    let (unit, size) = units.into_iter().find(fits).unwrap_or(("ms", 1));
    format!("{}{unit}", millis / size)
}

/// Adds the keywords that the schema does not have yet.
fn merge(schema: &mut Object, more: Value) {
    for (keyword, value) in object(more) {
        schema.entry(keyword).or_insert(value);
    }
}

fn keyword_equals(schema: &Object, keyword: &str, text: &str) -> bool {
    schema.get(keyword).is_some_and(|value| value == text)
}

fn take_list(schema: &mut Object, keyword: &str) -> Vec<Value> {
    if let Some(Value::Array(list)) = schema.remove(keyword) { list } else { Vec::new() }
}

fn object(value: Value) -> Object {
    if let Value::Object(object) = value { object } else { Object::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_written_in_its_largest_whole_unit_and_read_back() {
        let expected = [(1500, "1500ms"), (90_000, "90s"), (600_000, "10m"), (86_400_000, "24h"), (604_800_000, "7d")];
        for (millis, text) in expected {
            let duration = Duration::from_millis(millis);
            assert_eq!(duration_text(duration), text);
            assert_eq!(mesh_core::model::time::parse_duration(text), Some(duration));
        }
    }
}
