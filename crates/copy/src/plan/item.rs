//! Items of DynamoDB as JSON has them, in one notation for equal ones: attributes and sets have no order there.

use serde_json::{Map, Value};
use sha2::{Digest as _, Sha256};

/// DynamoDB allows 32 levels; a deeper item cannot come from DynamoDB.
const DEPTH_MAX: usize = 40;

pub type Digest = [u8; 16];

/// The item's content, the same bytes for equal items.
pub fn canonical(item: &Value) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(256);
    if let Value::Object(attributes) = item {
        write_attributes(&mut bytes, attributes, DEPTH_MAX);
    }
    bytes
}

pub fn digest(bytes: &[u8]) -> Digest {
    let whole: [u8; 32] = Sha256::digest(bytes).into();
    whole.first_chunk().copied().unwrap_or_default()
}

pub fn are_equal(one: &Value, other: &Value) -> bool {
    one == other || canonical(one) == canonical(other)
}

/// The key alone, of an item or of a key: the attributes with these names.
pub fn key_of(item: &Value, names: &[String]) -> Value {
    let found = names.iter().filter_map(|name| Some((name.clone(), item.get(name)?.clone())));
    Value::Object(found.collect())
}

fn write_attributes(out: &mut Vec<u8>, attributes: &Map<String, Value>, depth: usize) {
    let mut sorted: Vec<(&String, &Value)> = attributes.iter().collect();
    sorted.sort_by_key(|(name, _)| *name);
    write_length(out, sorted.len());
    for (name, value) in sorted {
        write_text(out, name);
        write_value(out, value, depth);
    }
}

/// `{"S": "text"}` and the other attribute types.
fn write_value(out: &mut Vec<u8>, value: &Value, depth: usize) {
    let Some(depth) = depth.checked_sub(1) else { return };
    let Value::Object(tagged) = value else { return write_text(out, &value.to_string()) };
    for (kind, content) in tagged {
        write_text(out, kind);
        match (kind.as_str(), content) {
            ("M", Value::Object(attributes)) => write_attributes(out, attributes, depth),
            ("L", Value::Array(items)) => {
                write_length(out, items.len());
                items.iter().for_each(|item| write_value(out, item, depth));
            }
            ("SS" | "NS" | "BS", Value::Array(members)) => {
                let mut members: Vec<&str> = members.iter().filter_map(Value::as_str).collect();
                members.sort_unstable();
                write_length(out, members.len());
                members.into_iter().for_each(|member| write_text(out, member));
            }
            (_, Value::String(text)) => write_text(out, text),
            (_, other) => write_text(out, &other.to_string()),
        }
    }
}

/// With its length, so that no two sequences of texts are alike.
fn write_text(out: &mut Vec<u8>, text: &str) {
    write_length(out, text.len());
    out.extend_from_slice(text.as_bytes());
}

fn write_length(out: &mut Vec<u8>, length: usize) {
    out.extend_from_slice(&(length as u64).to_le_bytes());
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_order_of_attributes_and_of_sets_means_nothing_and_that_of_lists_does() {
        let one = json!({"a": {"SS": ["x", "y"]}, "b": {"M": {"c": {"N": "1"}, "d": {"BOOL": true}}}});
        let same = json!({"b": {"M": {"d": {"BOOL": true}, "c": {"N": "1"}}}, "a": {"SS": ["y", "x"]}});
        assert!(are_equal(&one, &same));
        let (list, turned) =
            (json!({"a": {"L": [{"S": "x"}, {"S": "y"}]}}), json!({"a": {"L": [{"S": "y"}, {"S": "x"}]}}));
        assert!(!are_equal(&list, &turned));
    }

    #[test]
    fn values_that_look_alike_are_told_apart() {
        let alike = [
            json!({"a": {"S": "1"}}),
            json!({"a": {"N": "1"}}),
            json!({"a": {"SS": ["1"]}}),
            json!({"a": {"L": [{"S": "1"}]}}),
            json!({"a": {"M": {"S": {"S": "1"}}}}),
            json!({"a": {"S": "1"}, "b": {"NULL": true}}),
            json!({"ab": {"S": "1"}}),
        ];
        for (at, one) in alike.iter().enumerate() {
            for other in alike.iter().skip(at + 1) {
                assert!(!are_equal(one, other), "{one} and {other}");
                assert_ne!(digest(&canonical(one)), digest(&canonical(other)));
            }
        }
    }
}
