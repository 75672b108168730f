//! "Write only if the target still holds this", as a DynamoDB condition.

use std::collections::HashMap;

use super::item::Item;

/// An expression has 4 KB and 300 operators at most. Each comparison of ours takes about 20 bytes and two operators.
const ATTRIBUTES_MAX: usize = 140;

/// Members of a PutItem or DeleteItem request.
#[derive(Clone, Debug, PartialEq)]
pub struct Condition {
    pub expression: String,
    pub names: HashMap<String, String>,
    /// By placeholder.
    pub values: Option<Item>,
}

/// What the target may hold for a write to happen.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Expected<'a> {
    Nothing,
    Item(&'a Item),
    NothingOr(&'a Item),
}

/// `key` is the name of the partition key: an item without it does not exist.
pub fn condition(key: &str, expected: Expected<'_>) -> Condition {
    let (item, or_nothing) = match expected {
        Expected::Nothing => (None, true),
        Expected::Item(item) => (Some(item), false),
        Expected::NothingOr(item) => (Some(item), true),
    };
    let (mut names, mut values) = (HashMap::new(), Item::default());
    let mut compared = Vec::new();
    let attributes = item.into_iter().flat_map(|item| &item.0);
    for (at, (name, value)) in attributes.take(ATTRIBUTES_MAX).enumerate() {
        names.insert(format!("#a{at}"), name.clone());
        values.0.insert(format!(":a{at}"), value.clone());
        compared.push(format!("#a{at} = :a{at}"));
    }
    let compared = compared.join(" AND ");
    let expression = match or_nothing {
        false => compared,
        true => {
            names.insert("#key".to_owned(), key.to_owned());
            let absent = "attribute_not_exists(#key)";
            if compared.is_empty() { absent.to_owned() } else { format!("{absent} OR ({compared})") }
        }
    };
    Condition { expression, names, values: Some(values).filter(|all| !all.0.is_empty()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::item::{Attribute, item};

    #[test]
    fn every_attribute_is_compared() {
        let item = item!({"pk": {"S": "a"}, "v": {"N": "1"}});
        let made = condition("pk", Expected::Item(&item));
        assert_eq!(made.expression, "#a0 = :a0 AND #a1 = :a1");
        assert_eq!(serde_json::json!(made.names), serde_json::json!({"#a0": "pk", "#a1": "v"}));
        assert_eq!(made.values, Some(item!({":a0": {"S": "a"}, ":a1": {"N": "1"}})));
        let made = condition("pk", Expected::NothingOr(&item));
        assert_eq!(made.expression, "attribute_not_exists(#key) OR (#a0 = :a0 AND #a1 = :a1)");
        assert_eq!(condition("pk", Expected::Nothing).values, None, "DynamoDB refuses an empty map of values");
    }

    #[test]
    fn an_expression_stays_within_what_dynamodb_takes() {
        let many = (0..1000).map(|at| (format!("attribute-{at}"), Attribute::N("1".to_owned()))).collect();
        let made = condition("pk", Expected::NothingOr(&Item(many)));
        assert!(made.expression.len() < 4096, "{}", made.expression.len());
    }
}
