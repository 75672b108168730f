//! Items on their way into the target. An insert never replaces an item: an existing item is newer, or was written by
//! somebody else.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::Value;
use serde_json::value::RawValue;
use tokio::time::sleep;

use super::Run;
use crate::aws::dynamodb::{Attributes, Failed, Insert};
use crate::aws::{CallError, pause};
use crate::error::CopyError;
use crate::plan::condition::{Expected, condition};
use crate::plan::pace::{Units, Urgency};
use crate::plan::speed::number;

/// BatchExecuteStatement takes 25 statements, each of 8,192 characters.
const BATCH_MAX: usize = 25;
const STATEMENT_MAX: usize = 8192;
/// Smaller requests than DynamoDB takes, so that few bytes wait in memory.
const BATCH_BYTES: usize = 512 * 1024;
/// Batches of one page that are under way.
const WRITERS: usize = 4;
const ATTEMPTS_MAX: u32 = 18;
/// What a write unit pays for.
const UNIT_BYTES: usize = 1024;

const ACTION: &str = "dynamodb:PartiQLInsert";
const IS_THERE: [&str; 2] = ["DuplicateItem", "ConditionalCheckFailed"];
const PASSING: [&str; 5] = [
    "ProvisionedThroughputExceeded",
    "ThrottlingError",
    "RequestLimitExceeded",
    "InternalServerError",
    "TransactionConflict",
];

impl Run<'_> {
    /// Returns how many of them the target did not have.
    pub(super) async fn insert(&self, items: &[&RawValue]) -> Result<u64, CopyError> {
        let batches = stream::iter(batches(items)).map(|batch| self.insert_batch(batch)).buffer_unordered(WRITERS);
        batches.try_fold(0, |sum, copied| async move { Ok(sum + copied) }).await
    }

    async fn insert_batch(&self, items: &[&RawValue]) -> Result<u64, CopyError> {
        let mut copied = 0;
        let mut open: Vec<(&RawValue, Insert<'_>)> = Vec::with_capacity(items.len());
        for &item in items {
            match statement(&self.target.name, item)? {
                Some(insert) => open.push((item, insert)),
                None => copied += self.insert_alone(item).await?,
            }
        }
        let mut attempt = 0;
        while !open.is_empty() {
            attempt += 1;
            let claimed = Units::of_table(open.iter().map(|(item, _)| cost(item.get().len())).sum());
            self.writes.claim(&claimed, Urgency::Scan).await;
            let answered = {
                let inserts: Vec<&Insert<'_>> = open.iter().map(|(_, insert)| insert).collect();
                self.target.insert(&inserts).await
            };
            let inserted = match answered {
                // DynamoDB cannot parse a statement, for whatever reason.
                Err(error) if error.is("ValidationException") => {
                    for (item, _) in &open {
                        copied += self.insert_alone(item).await?;
                    }
                    return Ok(copied);
                }
                answered => answered?,
            };
            self.writes.correct(&claimed, &inserted.units(), Urgency::Scan);
            if inserted.responses.len() != open.len() {
                let reason = "the answer does not name every statement".to_owned();
                return Err(CallError::Unreadable { action: ACTION, reason }.into());
            }
            let mut again = Vec::new();
            for ((item, insert), response) in std::mem::take(&mut open).into_iter().zip(inserted.responses) {
                match response.error {
                    None => copied += 1,
                    Some(failed) if IS_THERE.contains(&failed.code.as_str()) => {}
                    Some(failed) if failed.code == "ValidationError" => copied += self.insert_alone(item).await?,
                    Some(failed) if PASSING.contains(&failed.code.as_str()) && attempt < ATTEMPTS_MAX => {
                        again.push((item, insert));
                    }
                    Some(failed) => return Err(refused(failed).into()),
                }
            }
            open = again;
            if !open.is_empty() {
                sleep(pause(attempt)).await;
            }
        }
        Ok(copied)
    }

    /// The same for an item that no statement can hold.
    async fn insert_alone(&self, item: &RawValue) -> Result<u64, CopyError> {
        let item: Value = serde_json::from_str(item.get()).map_err(|error| unreadable(&error))?;
        let claimed = Units::of_table(cost(item.to_string().len()));
        self.writes.claim(&claimed, Urgency::Scan).await;
        match self.target.put(&item, Some(&condition(&self.key, Expected::Nothing))).await {
            Ok(used) => self.writes.correct(&claimed, &used, Urgency::Scan),
            Err(error) if error.is("ConditionalCheckFailedException") => return Ok(0),
            Err(error) => return Err(error.into()),
        }
        Ok(1)
    }
}

/// The capacity units that a write of this size costs. JSON is somewhat longer than what DynamoDB counts.
pub(super) fn cost(bytes: usize) -> f64 {
    number(u64::try_from(bytes.div_ceil(UNIT_BYTES).max(1)).unwrap_or(u64::MAX))
}

fn batches<'a, 'b>(items: &'b [&'a RawValue]) -> Vec<&'b [&'a RawValue]> {
    let (mut all, mut rest) = (Vec::new(), items);
    while !rest.is_empty() {
        let mut bytes = 0;
        let fits = |item: &&&RawValue| {
            bytes += item.get().len();
            bytes <= BATCH_BYTES
        };
        let count = rest.iter().take(BATCH_MAX).take_while(fits).count().max(1);
        let (batch, others) = rest.split_at(count);
        all.push(batch);
        rest = others;
    }
    all
}

/// None: it would be too long.
fn statement<'a>(table: &str, item: &'a RawValue) -> Result<Option<Insert<'a>>, CallError> {
    let Attributes(attributes) = serde_json::from_str(item.get()).map_err(|error| unreadable(&error))?;
    let mut statement = format!("INSERT INTO \"{table}\" VALUE {{");
    for (at, (name, _)) in attributes.iter().enumerate() {
        statement.push_str(if at == 0 { "'" } else { ", '" });
        statement.push_str(&name.replace('\'', "''"));
        statement.push_str("': ?");
    }
    statement.push('}');
    let parameters = attributes.into_iter().map(|(_, value)| value).collect();
    Ok(Some(Insert { statement, parameters }).filter(|insert| insert.statement.len() <= STATEMENT_MAX))
}

fn unreadable(error: &serde_json::Error) -> CallError {
    CallError::Unreadable { action: "dynamodb:Scan", reason: format!("an item cannot be read: {error}") }
}

fn refused(Failed { code, message }: Failed) -> CallError {
    CallError::Refused { action: ACTION, code, message, status: 400, found: None }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn raw(text: &str) -> Box<RawValue> {
        RawValue::from_string(text.to_owned()).expect("JSON")
    }

    #[test]
    fn a_statement_names_every_attribute_and_leaves_the_values_as_they_are() {
        let item = raw(r#"{"pk":{"S":"a"},"it's":{"N":"1.0"}}"#);
        let insert = statement("orders", &item).expect("readable").expect("short");
        assert_eq!(insert.statement, "INSERT INTO \"orders\" VALUE {'pk': ?, 'it''s': ?}");
        assert_eq!(
            insert.parameters.iter().map(|value| value.get()).collect::<Vec<_>>(),
            [r#"{"S":"a"}"#, r#"{"N":"1.0"}"#]
        );
        let long = raw(&format!(r#"{{"{}":{{"S":"a"}}}}"#, "x".repeat(9000)));
        assert!(statement("orders", &long).expect("readable").is_none());
    }

    #[test]
    fn a_batch_has_few_items_and_few_bytes() {
        let (small, large) =
            (raw(r#"{"pk":{"S":"a"}}"#), raw(&format!(r#"{{"pk":{{"S":"{}"}}}}"#, "x".repeat(300_000))));
        let lengths = |items: &[&RawValue]| batches(items).iter().map(|batch| batch.len()).collect::<Vec<_>>();
        assert_eq!(lengths(&[&*small; 60]), [25, 25, 10]);
        assert_eq!(lengths(&[&*large, &small, &*large, &large]), [2, 1, 1]);
        assert_eq!(lengths(&[]), [0; 0]);
    }
}
