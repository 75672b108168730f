//! Parses the change batch of `aws route53 change-resource-record-sets`.

use serde_json::Value as Json;

use crate::aws::AwsCommand;
use crate::session::is_literal;

/// One change of a record set. Texts that are not known are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordChange {
    pub action: String,
    /// Without the dot at its end.
    pub name: String,
    pub kind: String,
    pub ttl: Option<i64>,
    pub has_ttl: bool,
    pub values: Vec<String>,
    pub has_values: bool,
    pub alias: Option<Alias>,
    pub identifier: Option<String>,
    /// `PRIMARY` or `SECONDARY`.
    pub failover: String,
    pub weight: Option<i64>,
    /// `Weight`, `Failover` and the like.
    pub policy: Option<&'static str>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Alias {
    pub zone: String,
    pub name: String,
}

const POLICIES: [&str; 7] =
    ["CidrRoutingConfig", "Failover", "GeoLocation", "GeoProximityLocation", "MultiValueAnswer", "Region", "Weight"];

impl RecordChange {
    /// Does it decide where requests go?
    pub fn moves_traffic(&self) -> bool {
        self.action != "DELETE" && matches!(self.kind.as_str(), "A" | "AAAA" | "CNAME") && !self.name.starts_with('_')
    }

    /// The record's targets after the change.
    pub fn targets(&self) -> Vec<&str> {
        let values = self.values.iter().map(String::as_str);
        values.chain(self.alias.iter().map(|alias| alias.name.as_str())).collect()
    }
}

/// Empty: it changes no records, or the document does not show which.
pub fn changes(aws: &AwsCommand) -> Vec<RecordChange> {
    let batch = batch(aws);
    let changes = batch.as_ref().and_then(|batch| batch.get("Changes")).and_then(Json::as_array);
    changes.into_iter().flatten().map(change).collect()
}

/// The JSON of the batch. What is not known in it is `null` or has a mark.
pub fn batch(aws: &AwsCommand) -> Option<Json> {
    if !aws.is("route53", "change-resource-record-sets") {
        return None;
    }
    serde_json::from_str(&replace_placeholders(aws.option("change-batch")?.content()?)).ok()
}

/// Outside of quotes nothing may be missing.
fn replace_placeholders(text: &str) -> String {
    let (mut is_quoted, mut is_escaped) = (false, false);
    let mut json = String::new();
    for character in text.chars() {
        match character {
            '\u{fffc}' if !is_quoted => json.push_str("null"),
            // JSON has no line breaks in its texts, and a here-document may have them.
            '\n' | '\t' if is_quoted => json.push(' '),
            other => json.push(other),
        }
        is_quoted ^= character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
    }
    json
}

fn change(json: &Json) -> RecordChange {
    let set = json.get("ResourceRecordSet").unwrap_or(&Json::Null);
    let text = |from: &Json, name: &str| {
        let text = from.get(name).and_then(Json::as_str).filter(|text| is_literal(text)).unwrap_or_default();
        text.trim_end_matches('.').to_owned()
    };
    let records = set.get("ResourceRecords").and_then(Json::as_array);
    RecordChange {
        action: text(json, "Action"),
        name: text(set, "Name").to_lowercase(),
        kind: text(set, "Type"),
        ttl: set.get("TTL").and_then(Json::as_i64),
        has_ttl: set.get("TTL").is_some(),
        values: records
            .into_iter()
            .flatten()
            .map(|record| text(record, "Value"))
            .filter(|text| !text.is_empty())
            .collect(),
        has_values: set.get("ResourceRecords").is_some(),
        alias: set
            .get("AliasTarget")
            .map(|alias| Alias { zone: text(alias, "HostedZoneId"), name: text(alias, "DNSName") }),
        identifier: set.get("SetIdentifier").map(|_| text(set, "SetIdentifier")),
        failover: text(set, "Failover"),
        weight: set.get("Weight").and_then(Json::as_i64),
        policy: POLICIES.into_iter().find(|name| set.get(*name).is_some()),
    }
}
