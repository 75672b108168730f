//! Items on their way into the target. An insert never replaces an item: an existing item is newer, or was written by
//! somebody else.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::sleep;

use super::Run;
use crate::aws::dynamodb::{Insert, Written};
use crate::aws::pause;
use crate::error::CopyError;
use crate::plan::condition::{Expected, condition};
use crate::plan::item::Item;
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
    pub(super) async fn insert(&self, items: &[Item]) -> Result<u64, CopyError> {
        let batches = stream::iter(batches(items)).map(|batch| self.insert_batch(batch)).buffer_unordered(WRITERS);
        batches.try_fold(0, |sum, copied| async move { Ok(sum + copied) }).await
    }

    async fn insert_batch(&self, items: &[Item]) -> Result<u64, CopyError> {
        let mut copied = 0;
        let mut open: Vec<Insert<'_>> = Vec::with_capacity(items.len());
        for item in items {
            match statement(&self.target.name, item) {
                Some(statement) => open.push(Insert { statement, item }),
                None => copied += self.insert_alone(item).await?,
            }
        }
        let mut attempt = 0;
        while !open.is_empty() {
            attempt += 1;
            let claimed = Units::of_table(open.iter().map(|insert| cost(insert.item.bytes())).sum());
            self.writes.claim(&claimed, Urgency::Scan).await;
            let inserted = match self.target.insert(&open).await {
                // DynamoDB cannot parse a statement, for whatever reason.
                Err(error) if error.is("ValidationException") => {
                    for insert in &open {
                        copied += self.insert_alone(insert.item).await?;
                    }
                    return Ok(copied);
                }
                answered => answered?,
            };
            self.writes.correct(&claimed, &inserted.consumed, Urgency::Scan);
            let mut again = Vec::new();
            for (insert, error) in open.into_iter().zip(inserted.errors) {
                match error {
                    None => copied += 1,
                    Some(error) if IS_THERE.contains(&error.code()) => {}
                    Some(error) if error.is("ValidationError") => copied += self.insert_alone(insert.item).await?,
                    Some(error) if PASSING.contains(&error.code()) && attempt < ATTEMPTS_MAX => again.push(insert),
                    Some(error) => return Err(error.into()),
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
    async fn insert_alone(&self, item: &Item) -> Result<u64, CopyError> {
        let claimed = Units::of_table(cost(item.bytes()));
        self.writes.claim(&claimed, Urgency::Scan).await;
        match self.target.put(item, Some(&condition(&self.key, Expected::Nothing))).await? {
            Written::Applied(used) => self.writes.correct(&claimed, &used, Urgency::Scan),
            Written::Rejected(_) => return Ok(0),
        }
        Ok(1)
    }
}

/// The capacity units that a write of this size costs.
pub(super) fn cost(bytes: usize) -> f64 {
    number(u64::try_from(bytes.div_ceil(UNIT_BYTES).max(1)).unwrap_or(u64::MAX))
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
