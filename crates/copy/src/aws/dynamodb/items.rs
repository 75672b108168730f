//! Items to and from the types of the SDKs.

use std::collections::HashMap;

use aws_sdk_dynamodb::types::AttributeValue;
use aws_smithy_types::Blob;

use crate::aws::CallError;
use crate::plan::item::{Attribute, Binary, Item};

/// DynamoDB and DynamoDB Streams each have their own `AttributeValue`, with the same variants.
macro_rules! item_from {
    ($name:ident, $sdk:ident) => {
        /// Fails on a type that the SDK does not know: it has discarded that value.
        pub(in crate::aws) fn $name(
            action: &'static str,
            attributes: HashMap<String, $sdk::types::AttributeValue>,
        ) -> Result<Item, CallError> {
            use $sdk::types::AttributeValue as Sdk;

            fn map(attributes: HashMap<String, Sdk>) -> Option<Item> {
                let attributes = attributes.into_iter().map(|(name, value)| Some((name, attribute(value)?)));
                attributes.collect::<Option<_>>().map(Item)
            }

            #[allow(clippy::wildcard_enum_match_arm, reason = "the SDK's enum is not exhaustive")]
            fn attribute(value: Sdk) -> Option<Attribute> {
                Some(match value {
                    Sdk::S(text) => Attribute::S(text),
                    Sdk::N(number) => Attribute::N(number),
                    Sdk::B(blob) => Attribute::B(Binary(blob.into_inner())),
                    Sdk::Bool(value) => Attribute::Bool(value),
                    Sdk::Null(value) => Attribute::Null(value),
                    Sdk::Ss(set) => Attribute::Ss(set.into_iter().collect()),
                    Sdk::Ns(set) => Attribute::Ns(set.into_iter().collect()),
                    Sdk::Bs(set) => Attribute::Bs(set.into_iter().map(Blob::into_inner).map(Binary).collect()),
                    Sdk::L(list) => Attribute::L(list.into_iter().map(attribute).collect::<Option<_>>()?),
                    Sdk::M(attributes) => Attribute::M(map(attributes)?),
                    _ => return None,
                })
            }

            let reason = "an item has an attribute of an unknown type, which this version of meshctl cannot copy";
            map(attributes).ok_or_else(|| CallError::Unreadable { action, reason: reason.to_owned() })
        }
    };
}

item_from!(from_table, aws_sdk_dynamodb);
item_from!(from_stream, aws_sdk_dynamodbstreams);

pub(super) fn to_attributes(item: &Item) -> HashMap<String, AttributeValue> {
    item.0.iter().map(|(name, value)| (name.clone(), to_value(value))).collect()
}

pub(super) fn to_value(attribute: &Attribute) -> AttributeValue {
    let blob = |binary: &Binary| Blob::new(binary.0.clone());
    match attribute {
        Attribute::S(text) => AttributeValue::S(text.clone()),
        Attribute::N(number) => AttributeValue::N(number.clone()),
        Attribute::B(binary) => AttributeValue::B(blob(binary)),
        Attribute::Bool(value) => AttributeValue::Bool(*value),
        Attribute::Null(value) => AttributeValue::Null(*value),
        Attribute::Ss(set) => AttributeValue::Ss(set.iter().cloned().collect()),
        Attribute::Ns(set) => AttributeValue::Ns(set.iter().cloned().collect()),
        Attribute::Bs(set) => AttributeValue::Bs(set.iter().map(blob).collect()),
        Attribute::L(list) => AttributeValue::L(list.iter().map(to_value).collect()),
        Attribute::M(map) => AttributeValue::M(to_attributes(map)),
    }
}
