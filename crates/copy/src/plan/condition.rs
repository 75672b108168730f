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

/// The precondition of a write to the target.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ExpectedItem<'a> {
    Absent,
    Item(&'a Item),
    AbsentOr(&'a Item),
}

/// `key` is the name of the partition key: an item without it does not exist.
pub fn condition(key: &str, expected: ExpectedItem<'_>) -> Condition {
    let (item, or_absent) = match expected {
        ExpectedItem::Absent => (None, true),
        ExpectedItem::Item(item) => (Some(item), false),
        ExpectedItem::AbsentOr(item) => (Some(item), true),
    };
    let (mut names, mut values) = (HashMap::new(), Item::default());
    let mut compared = Vec::new();
    let attributes = item.into_iter().flat_map(|item| &item.0);
    for (index, (name, value)) in attributes.take(ATTRIBUTES_MAX).enumerate() {
        names.insert(format!("#a{index}"), name.clone());
        values.0.insert(format!(":a{index}"), value.clone());
        compared.push(format!("#a{index} = :a{index}"));
    }
    let compared = compared.join(" AND ");
    let expression = match or_absent {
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
        let built = condition("pk", ExpectedItem::Item(&item));
        assert_eq!(built.expression, "#a0 = :a0 AND #a1 = :a1");
        assert_eq!(serde_json::json!(built.names), serde_json::json!({"#a0": "pk", "#a1": "v"}));
        assert_eq!(built.values, Some(item!({":a0": {"S": "a"}, ":a1": {"N": "1"}})));
        let built = condition("pk", ExpectedItem::AbsentOr(&item));
        assert_eq!(built.expression, "attribute_not_exists(#key) OR (#a0 = :a0 AND #a1 = :a1)");
        assert_eq!(condition("pk", ExpectedItem::Absent).values, None, "DynamoDB refuses an empty map of values");
    }

    #[test]
    fn an_expression_stays_within_the_limits_of_dynamodb() {
        let many = (0..1000).map(|index| (format!("attribute-{index}"), Attribute::N("1".to_owned()))).collect();
        let built = condition("pk", ExpectedItem::AbsentOr(&Item(many)));
        assert!(built.expression.len() < 4096, "{}", built.expression.len());
    }
}
