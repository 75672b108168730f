//! Answers that come in pages, read as one.

use serde_json::{Map, Value};

use super::query::search;
use super::{Failed, send};
use crate::aws::plain::Plain;
use crate::aws::plain::table::Service;

/// An answer of more pages does not fit into memory.
const PAGES_MAX: usize = 1_000;

/// An operation's pagination rules from the model. Most fields are JMESPath expressions.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Pages {
    inputs: Vec<&'static str>,
    outputs: Vec<&'static str>,
    limit: Option<&'static str>,
    results: Vec<&'static str>,
    kept: Vec<&'static str>,
    more: Option<&'static str>,
    size: Option<usize>,
    items_max: Option<usize>,
}

impl Pages {
    pub(super) fn find(
        service: &Service,
        operation: &str,
        size: Option<usize>,
        items_max: Option<usize>,
    ) -> Option<Self> {
        let (_, row) = service.row('~', operation)?;
        let mut lists = row.split(' ').map(|list| list.split(';').filter(|one| *one != "-").collect::<Vec<_>>());
        let mut next = || lists.next().unwrap_or_default();
        let (inputs, outputs, limit, results, kept, more) = (next(), next(), next(), next(), next(), next());
        let (limit, more) = (limit.first().copied(), more.first().copied());
        Some(Self { inputs, outputs, limit, results, kept, more, size, items_max })
    }

    /// Whether the input has its own pagination parameters. The caller then gets only that page.
    pub(super) fn are_asked_for(&self, input: &Map<String, Value>) -> bool {
        self.inputs.iter().chain(&self.limit).any(|name| input.contains_key(*name))
    }

    pub(super) async fn read(self, plain: &Plain, operation: &str, mut input: Value) -> Result<Value, Failed> {
        if let (Some(limit), Some(size), Some(input)) = (self.limit, self.size, input.as_object_mut()) {
            input.insert(limit.to_owned(), Value::from(size));
        }
        let mut whole = Value::Object(Map::new());
        let mut last = Vec::new();
        for page in 0..PAGES_MAX {
            let answer = send::send(plain, operation, &input).await?.body;
            let is_full = self.add(&mut whole, &answer, page == 0).map_err(Failed::Other)?;
            let next = self.next(&answer).map_err(Failed::Other)?;
            if next.is_empty() || is_full {
                return Ok(whole);
            }
            if next == last {
                return Err(Failed::Other(format!("{operation}: the same next token was received twice")));
            }
            if let Some(input) = input.as_object_mut() {
                for name in &self.inputs {
                    input.remove(*name);
                }
                input.extend(next.iter().cloned());
            }
            last = next;
        }
        Err(Failed::Other(format!(
            "{operation}: there are more than {PAGES_MAX} pages: ask for less, or use --max-items"
        )))
    }

    /// The parameters that request the next page. Empty if this was the last page.
    fn next(&self, answer: &Value) -> Result<Vec<(String, Value)>, String> {
        if let Some(more) = self.more
            && search(more, answer)? != Value::Bool(true)
        {
            return Ok(Vec::new());
        }
        let mut next = Vec::new();
        for (input, output) in self.inputs.iter().zip(&self.outputs) {
            let token = search(output, answer)?;
            if !(token.is_null() || token == "") {
                next.push(((*input).to_owned(), token));
            }
        }
        Ok(next)
    }

    /// Appends a page to the earlier ones. Returns true when enough items were collected.
    fn add(&self, whole: &mut Value, page: &Value, is_first: bool) -> Result<bool, String> {
        for result in &self.results {
            let found = search(result, page)?;
            if found.is_null() {
                continue;
            }
            let known = place(whole, result);
            *known = match (known.take(), found) {
                (Value::Array(mut known), Value::Array(more)) => {
                    known.extend(more);
                    Value::Array(known)
                }
                (Value::String(known), Value::String(more)) => Value::String(known + &more),
                (Value::Number(one), Value::Number(other)) => sum(&one, &other),
                (_, found) => found,
            };
        }
        if is_first {
            for kept in &self.kept {
                let found = search(kept, page)?;
                *place(whole, kept) = found;
            }
        }
        let Some((most, first)) = self.items_max.zip(self.results.first()) else { return Ok(false) };
        let Value::Array(items) = place(whole, first) else { return Ok(false) };
        items.truncate(most);
        Ok(items.len() >= most)
    }
}

/// The member at `a.b`, made if it is not there.
fn place<'a>(whole: &'a mut Value, path: &str) -> &'a mut Value {
    path.split('.').fold(whole, |value, name| {
        if !value.is_object() {
            *value = Value::Object(Map::new());
        }
        #[expect(clippy::wildcard_enum_match_arm, reason = "only an object has members")]
        match value {
            Value::Object(members) => members.entry(name).or_insert(Value::Null),
            other => other,
        }
    })
}

fn sum(one: &serde_json::Number, other: &serde_json::Number) -> Value {
    match (one.as_i64(), other.as_i64()) {
        (Some(one), Some(other)) => Value::from(one.saturating_add(other)),
        _ => Value::from(one.as_f64().unwrap_or_default() + other.as_f64().unwrap_or_default()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pages(service: &str, operation: &str, items_max: Option<usize>) -> Pages {
        let service = Service::find(service).expect("it is in the table");
        Pages::find(&service, operation, None, items_max).expect("it has pages")
    }

    #[test]
    fn pages_are_read_as_one_answer() {
        let scan = pages("dynamodb", "Scan", None);
        let first =
            json!({ "Items": [1, 2], "Count": 2, "ScannedCount": 3, "LastEvaluatedKey": { "id": { "S": "2" } } });
        let mut whole = json!({});
        assert_eq!(scan.add(&mut whole, &first, true), Ok(false));
        assert_eq!(scan.next(&first), Ok(vec![("ExclusiveStartKey".to_owned(), json!({ "id": { "S": "2" } }))]));
        let last = json!({ "Items": [3], "Count": 1, "ScannedCount": 1 });
        assert_eq!(scan.add(&mut whole, &last, false), Ok(false));
        assert_eq!(scan.next(&last), Ok(Vec::new()));
        let whole = (&whole["Items"], &whole["Count"], &whole["ScannedCount"], &whole["ConsumedCapacity"]);
        assert_eq!(whole, (&json!([1, 2, 3]), &json!(3), &json!(4), &json!(null)));
    }

    #[test]
    fn a_last_page_that_names_a_token_is_the_last_one_still() {
        let sets = pages("route53", "ListResourceRecordSets", None);
        let page = json!({ "ResourceRecordSets": [], "IsTruncated": false, "NextRecordName": "a." });
        assert_eq!(sets.next(&page), Ok(Vec::new()));
    }

    #[test]
    fn no_more_items_are_read_than_are_wanted() {
        let tables = pages("dynamodb", "ListTables", Some(3));
        let mut whole = json!({});
        assert_eq!(tables.add(&mut whole, &json!({ "TableNames": ["a", "b"] }), true), Ok(false));
        assert_eq!(tables.add(&mut whole, &json!({ "TableNames": ["c", "d"] }), false), Ok(true));
        assert_eq!(whole, json!({ "TableNames": ["a", "b", "c"] }));
    }

    #[test]
    fn a_page_that_is_asked_for_is_not_followed_by_others() {
        let scan = pages("dynamodb", "Scan", None);
        let asked = |input: Value| scan.are_asked_for(input.as_object().expect("an object"));
        assert!(asked(json!({ "TableName": "t", "Limit": 1 })) && !asked(json!({ "TableName": "t" })));
    }
}
