//! Inserts items into the target. An insert never replaces an item: an existing item is newer, or is from another
//! writer.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::sleep;

use super::Copier;
use crate::aws::backoff;
use crate::aws::dynamodb::{Insert, WriteResult};
use crate::error::CopyError;
use crate::plan::budget::{CapacityUnits, Priority};
use crate::plan::condition::{ExpectedItem, condition};
use crate::plan::item::Item;
use crate::plan::throughput::to_f64;

/// BatchExecuteStatement takes 25 statements, each of 8,192 characters.
const BATCH_MAX: usize = 25;
const STATEMENT_MAX: usize = 8192;
/// Smaller requests than DynamoDB takes, so that few bytes wait in memory.
const BATCH_BYTES: usize = 512 * 1024;
/// Batches of one page that are in progress.
const WRITE_CONCURRENCY: usize = 4;
const ATTEMPTS_MAX: u32 = 18;
/// Bytes per write capacity unit.
const UNIT_BYTES: usize = 1024;

const ALREADY_EXISTS: [&str; 2] = ["DuplicateItem", "ConditionalCheckFailed"];
const RETRYABLE: [&str; 5] = [
    "ProvisionedThroughputExceeded",
    "ThrottlingError",
    "RequestLimitExceeded",
    "InternalServerError",
    "TransactionConflict",
];

impl Copier<'_> {
    /// Returns how many of them the target did not have.
    pub(super) async fn insert(&self, items: &[Item]) -> Result<u64, CopyError> {
        let batches =
            stream::iter(batches(items)).map(|batch| self.insert_batch(batch)).buffer_unordered(WRITE_CONCURRENCY);
        batches.try_fold(0, |sum, copied| async move { Ok(sum + copied) }).await
    }

    async fn insert_batch(&self, items: &[Item]) -> Result<u64, CopyError> {
        let mut copied = 0;
        let mut remaining: Vec<Insert<'_>> = Vec::with_capacity(items.len());
        for item in items {
            match statement(&self.target.name, item) {
                Some(statement) => remaining.push(Insert { statement, item }),
                None => copied += self.insert_single(item).await?,
            }
        }
        let mut attempt = 0;
        while !remaining.is_empty() {
            attempt += 1;
            let estimate = CapacityUnits::of_table(remaining.iter().map(|insert| cost(insert.item.bytes())).sum());
            self.write_limiter.acquire(&estimate, Priority::Scan).await;
            let inserted = match self.target.insert(&remaining).await {
                // DynamoDB cannot parse a statement, for whatever reason.
                Err(error) if error.has_code("ValidationException") => {
                    for insert in &remaining {
                        copied += self.insert_single(insert.item).await?;
                    }
                    return Ok(copied);
                }
                result => result?,
            };
            self.write_limiter.adjust(&estimate, &inserted.consumed, Priority::Scan);
            let mut retries = Vec::new();
            for (insert, error) in remaining.into_iter().zip(inserted.errors) {
                match error {
                    None => copied += 1,
                    Some(error) if ALREADY_EXISTS.contains(&error.code()) => {}
                    Some(error) if error.has_code("ValidationError") => {
                        copied += self.insert_single(insert.item).await?
                    }
                    Some(error) if RETRYABLE.contains(&error.code()) && attempt < ATTEMPTS_MAX => retries.push(insert),
                    Some(error) => return Err(error.into()),
                }
            }
            remaining = retries;
            if !remaining.is_empty() {
                sleep(backoff(attempt)).await;
            }
        }
        Ok(copied)
    }

    /// The same for an item that no statement can hold.
    async fn insert_single(&self, item: &Item) -> Result<u64, CopyError> {
        let estimate = CapacityUnits::of_table(cost(item.bytes()));
        self.write_limiter.acquire(&estimate, Priority::Scan).await;
        match self.target.put(item, Some(&condition(&self.partition_key, ExpectedItem::Absent))).await? {
            WriteResult::Applied(used) => self.write_limiter.adjust(&estimate, &used, Priority::Scan),
            WriteResult::Rejected(_) => return Ok(0),
        }
        Ok(1)
    }
}

/// The capacity units that a write of this size costs.
pub(super) fn cost(bytes: usize) -> f64 {
    to_f64(u64::try_from(bytes.div_ceil(UNIT_BYTES).max(1)).unwrap_or(u64::MAX))
}

fn batches(items: &[Item]) -> Vec<&[Item]> {
    let (mut all, mut rest) = (Vec::new(), items);
    while !rest.is_empty() {
        let mut bytes = 0;
        let fits = |item: &&Item| {
            bytes += item.bytes();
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
fn statement(table: &str, item: &Item) -> Option<String> {
    let attributes: Vec<String> = item.0.keys().map(|name| format!("'{}': ?", name.replace('\'', "''"))).collect();
    let statement = format!("INSERT INTO \"{table}\" VALUE {{{}}}", attributes.join(", "));
    Some(statement).filter(|statement| statement.len() <= STATEMENT_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::item::item;

    #[test]
    fn a_statement_names_every_attribute() {
        let item = item!({"pk": {"S": "a"}, "it's": {"N": "1.0"}});
        assert_eq!(statement("orders", &item).expect("short"), "INSERT INTO \"orders\" VALUE {'it''s': ?, 'pk': ?}");
        assert!(statement("orders", &item!({"x".repeat(9000): {"S": "a"}})).is_none());
    }

    #[test]
    fn a_batch_has_few_items_and_few_bytes() {
        let (small, large) = (item!({"pk": {"S": "a"}}), item!({"pk": {"S": "x".repeat(300_000)}}));
        let lengths = |items: &[Item]| batches(items).iter().map(|batch| batch.len()).collect::<Vec<_>>();
        assert_eq!(lengths(&vec![small.clone(); 60]), [25, 25, 10]);
        assert_eq!(lengths(&[large.clone(), small, large.clone(), large]), [2, 1, 1]);
        assert_eq!(lengths(&[]), [0; 0]);
    }
}
