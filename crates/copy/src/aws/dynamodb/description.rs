//! How a table is configured.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::json;

use super::{CallError, KeyPart, Table, read};
use crate::plan::settings;

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Settings {
    pub table_status: String,
    pub key_schema: Vec<KeyPart>,
    pub attribute_definitions: Vec<Attribute>,
    /// Absent: provisioned, and never anything else.
    billing_mode_summary: Option<Billing>,
    #[serde(default)]
    global_secondary_indexes: Vec<Index>,
    #[serde(default)]
    local_secondary_indexes: Vec<Index>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Index {
    index_name: String,
    #[serde(default)]
    key_schema: Vec<KeyPart>,
    #[serde(default)]
    projection: Projection,
    index_status: Option<String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Projection {
    projection_type: String,
    non_key_attributes: BTreeSet<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct TimeToLive {
    time_to_live_status: String,
    attribute_name: Option<String>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Attribute {
    pub attribute_name: String,
    pub attribute_type: String,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Billing {
    billing_mode: Option<String>,
}

impl Settings {
    pub fn is_on_demand(&self) -> bool {
        let mode = self.billing_mode_summary.as_ref().and_then(|billing| billing.billing_mode.as_deref());
        mode == Some("PAY_PER_REQUEST")
    }

    /// The keys and the indexes.
    fn schema(&self) -> settings::Settings {
        let global = self.global_secondary_indexes.iter().map(|index| ("global", index));
        let indexes = global.chain(self.local_secondary_indexes.iter().map(|index| ("local", index)));
        let indexes = indexes.map(|(kind, index)| {
            let Projection { projection_type, non_key_attributes } = &index.projection;
            let attributes: String = non_key_attributes.iter().map(|name| format!(" {name}")).collect();
            // An index answers queries while it is updated, but not while it is built or deleted.
            let unusable =
                index.index_status.as_ref().filter(|status| !["ACTIVE", "UPDATING"].contains(&status.as_str()));
            let status = unusable.map(|status| format!(", {status}")).unwrap_or_default();
            let keys = self.keys(&index.key_schema);
            (
                format!("{kind} index {}", index.index_name),
                format!("{keys}, projects {projection_type}{attributes}{status}"),
            )
        });
        indexes.chain([("key".to_owned(), self.keys(&self.key_schema))]).collect()
    }

    /// `pk S HASH, at N RANGE`
    fn keys(&self, parts: &[KeyPart]) -> String {
        let part = |part: &KeyPart| {
            let defined = self.attribute_definitions.iter().find(|one| one.attribute_name == part.attribute_name);
            let kind = defined.map_or("?", |defined| defined.attribute_type.as_str());
            format!("{} {kind} {}", part.attribute_name, part.key_type)
        };
        parts.iter().map(part).collect::<Vec<_>>().join(", ")
    }
}

impl Table {
    /// The settings that must be equal on both sides of a copy.
    pub async fn compared_settings(&self) -> Result<settings::Settings, CallError> {
        #[derive(Deserialize)]
        struct Described {
            #[serde(rename = "TimeToLiveDescription")]
            ttl: TimeToLive,
        }
        let mut compared = self.settings().await?.schema();
        let action = "dynamodb:DescribeTimeToLive";
        let answer = self.call(action, &json!({ "TableName": self.name })).await?;
        let Described { ttl } = read(action, &answer.body)?;
        let expires =
            ttl.attribute_name.filter(|_| ["ENABLED", "ENABLING"].contains(&ttl.time_to_live_status.as_str()));
        compared.extend(expires.map(|attribute| ("time to live".to_owned(), format!("attribute {attribute}"))));
        Ok(compared)
    }

    pub async fn settings(&self) -> Result<Settings, CallError> {
        #[derive(Deserialize)]
        struct Described {
            #[serde(rename = "Table")]
            table: Settings,
        }
        let action = "dynamodb:DescribeTable";
        let answer = self.call(action, &json!({ "TableName": self.name })).await?;
        read::<Described>(action, &answer.body).map(|described| described.table)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn schema(kind: &str, indexes: &Value) -> settings::Settings {
        let table = json!({
            "TableStatus": "ACTIVE",
            "KeySchema": [{ "AttributeName": "pk", "KeyType": "HASH" }],
            "AttributeDefinitions": [{ "AttributeName": "pk", "AttributeType": kind }, { "AttributeName": "user", "AttributeType": "S" }],
            "GlobalSecondaryIndexes": indexes,
        });
        serde_json::from_value::<Settings>(table).expect("a description").schema()
    }

    #[test]
    fn an_index_that_is_missing_unfinished_or_narrower_and_another_type_of_key_are_differences() {
        let index = |projection: &str, status: &str| {
            json!([{
                "IndexName": "by-user", "KeySchema": [{ "AttributeName": "user", "KeyType": "HASH" }],
                "Projection": { "ProjectionType": projection }, "IndexStatus": status,
            }])
        };
        let source = schema("S", &index("ALL", "ACTIVE"));
        let named =
            |target| settings::differences(&source, &target).into_iter().map(|one| one.setting).collect::<Vec<_>>();
        for indexes in [json!([]), index("ALL", "CREATING"), index("KEYS_ONLY", "ACTIVE")] {
            assert_eq!(named(schema("S", &indexes)), ["global index by-user"], "{indexes}");
        }
        assert_eq!(named(schema("N", &index("ALL", "UPDATING"))), ["key"]);
    }
}
