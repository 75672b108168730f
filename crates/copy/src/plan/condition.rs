//! "Write only if the target still holds this", as a DynamoDB condition.

use serde_json::{Map, Value, json};

/// An expression has 4 KB and 300 operators at most. Each comparison of ours takes about 20 bytes and two operators.
const ATTRIBUTES_MAX: usize = 140;

/// Members of a PutItem or DeleteItem request.
#[derive(Clone, Debug, PartialEq)]
pub struct Condition {
    pub expression: String,
    pub names: Value,
    pub values: Option<Value>,
}

/// What the target may hold for a write to happen.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Expected<'a> {
    Nothing,
    Item(&'a Value),
    NothingOr(&'a Value),
}

/// `key` is the name of the partition key: an item without it does not exist.
pub fn condition(key: &str, expected: Expected<'_>) -> Condition {
    let (item, or_nothing) = match expected {
        Expected::Nothing => (None, true),
        Expected::Item(item) => (Some(item), false),
        Expected::NothingOr(item) => (Some(item), true),
    };
    let (mut names, mut values) = (Map::new(), Map::new());
    let mut compared = Vec::new();
    let attributes = item.and_then(Value::as_object).into_iter().flatten();
    for (at, (name, value)) in attributes.take(ATTRIBUTES_MAX).enumerate() {
        names.insert(format!("#a{at}"), json!(name));
        values.insert(format!(":a{at}"), value.clone());
        compared.push(format!("#a{at} = :a{at}"));
    }
    let compared = compared.join(" AND ");
    let expression = match or_nothing {
        false => compared,
        true => {
            names.insert("#key".to_owned(), json!(key));
            let absent = "attribute_not_exists(#key)";
            if compared.is_empty() { absent.to_owned() } else { format!("{absent} OR ({compared})") }
        }
    };
    Condition {
        expression,
        names: Value::Object(names),
        values: Some(values).filter(|all| !all.is_empty()).map(Value::Object),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_attribute_is_compared() {
        let item = json!({"pk": {"S": "a"}, "v": {"N": "1"}});
        let made = condition("pk", Expected::Item(&item));
        assert_eq!(made.expression, "#a0 = :a0 AND #a1 = :a1");
        assert_eq!(made.names, json!({"#a0": "pk", "#a1": "v"}));
        assert_eq!(made.values, Some(json!({":a0": {"S": "a"}, ":a1": {"N": "1"}})));
        let made = condition("pk", Expected::NothingOr(&item));
        assert_eq!(made.expression, "attribute_not_exists(#key) OR (#a0 = :a0 AND #a1 = :a1)");
        assert_eq!(condition("pk", Expected::Nothing).values, None, "DynamoDB refuses an empty map of values");
    }

    #[test]
    fn an_expression_stays_within_what_dynamodb_takes() {
        let many = (0..1000).map(|at| (format!("attribute-{at}"), json!({"N": "1"}))).collect();
        let made = condition("pk", Expected::NothingOr(&Value::Object(many)));
        assert!(made.expression.len() < 4096, "{}", made.expression.len());
    }
}
