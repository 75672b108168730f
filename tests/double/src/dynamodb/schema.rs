//! What a new table is to be, from `CreateTable`.

use super::invalid;
use super::item::{KeyPart, Schema};
use super::stream::StreamViewType;
use super::table::Billing;
use crate::error::ApiError;
use crate::wire::Node;

const NAME_LENGTHS: std::ops::RangeInclusive<usize> = 3..=255;

pub fn check_name(name: &str) -> Result<(), ApiError> {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
    if !name.bytes().all(is_valid) {
        return Err(invalid(format!(
            "1 validation error detected: Value '{name}' at 'tableName' failed to satisfy constraint: Member must satisfy regular expression pattern: [a-zA-Z0-9_.-]+"
        )));
    }
    if !NAME_LENGTHS.contains(&name.len()) {
        return Err(invalid("TableName must be at least 3 characters long and at most 255 characters long"));
    }
    Ok(())
}

pub fn keys(input: &Node) -> Result<Schema, ApiError> {
    let mut defined = Vec::new();
    for attribute in input.list("AttributeDefinitions") {
        let part = KeyPart { name: attribute.required("AttributeName")?, kind: attribute.required("AttributeType")? };
        if !["S", "N", "B"].contains(&part.kind.as_str()) {
            return Err(invalid("AttributeType must be one of S, N and B"));
        }
        defined.push(part);
    }
    let mut parts = Vec::new();
    for entry in input.list("KeySchema") {
        parts.push((entry.required("AttributeName")?, entry.required("KeyType")?));
    }
    let part = |name: &String| {
        let matching = defined.iter().find(|part| part.name == *name).cloned();
        matching.ok_or_else(|| {
            invalid(format!("One or more parameter values were invalid: Some index key attributes are not defined in AttributeDefinitions. Keys: [{name}]"))
        })
    };
    let schema = match parts.as_slice() {
        [(hash, kind)] if kind == "HASH" => Schema { hash: part(hash)?, range: None },
        [(hash, first), (range, second)] if first == "HASH" && second == "RANGE" && hash != range => {
            Schema { hash: part(hash)?, range: Some(part(range)?) }
        }
        _ => return Err(invalid("Invalid KeySchema: The first KeySchemaElement is not a HASH key type")),
    };
    if defined.len() != parts.len() {
        return Err(invalid(
            "One or more parameter values were invalid: Number of attributes in KeySchema does not exactly match number of attributes defined in AttributeDefinitions",
        ));
    }
    Ok(schema)
}

pub fn billing(input: &Node) -> Result<Billing, ApiError> {
    let provided = input.get("ProvisionedThroughput");
    match (input.str("BillingMode").as_deref(), provided) {
        (Some("PAY_PER_REQUEST"), None) => Ok(Billing::OnDemand),
        (Some("PAY_PER_REQUEST"), Some(_)) => Err(invalid(
            "One or more parameter values were invalid: Neither ReadCapacityUnits nor WriteCapacityUnits can be specified when BillingMode is PAY_PER_REQUEST",
        )),
        (None | Some("PROVISIONED"), Some(provided)) => {
            let units = |name: &str| match provided.int(name)? {
                Some(units) if units >= 1 => Ok(units),
                _ => Err(invalid(format!("{name} must be at least 1"))),
            };
            Ok(Billing::Provisioned { reads: units("ReadCapacityUnits")?, writes: units("WriteCapacityUnits")? })
        }
        (None | Some("PROVISIONED"), None) => Err(invalid(
            "One or more parameter values were invalid: ReadCapacityUnits and WriteCapacityUnits must both be specified when BillingMode is PROVISIONED",
        )),
        (Some(other), _) => Err(invalid(format!("{other} is no billing mode"))),
    }
}

/// What the records of the stream are to hold.
pub fn view(input: &Node) -> StreamViewType {
    let name = input.get("StreamSpecification").and_then(|provided| provided.str("StreamViewType"));
    name.and_then(|name| StreamViewType::named(&name)).unwrap_or_default()
}

/// Whether a stream is asked for.
pub fn stream(input: &Node) -> Result<Option<bool>, ApiError> {
    let Some(provided) = input.get("StreamSpecification") else { return Ok(None) };
    let enabled = provided.bool("StreamEnabled")?.ok_or_else(|| invalid("StreamEnabled is required"))?;
    match provided.str("StreamViewType").as_deref() {
        Some(name) if enabled && StreamViewType::named(name).is_some() => Ok(Some(true)),
        None if !enabled => Ok(Some(false)),
        _ => Err(invalid(
            "One or more parameter values were invalid: StreamViewType is required when StreamEnabled is true, and only then",
        )),
    }
}
