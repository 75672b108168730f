//! The calls to DynamoDB.

mod description;
pub(super) mod items;

use std::error::Error;

use aws_sdk_dynamodb::Client;
use aws_sdk_dynamodb::error::{ProvideErrorMetadata, SdkError};
use aws_sdk_dynamodb::types::error::ConditionalCheckFailedException;
use aws_sdk_dynamodb::types::{
    BatchStatementError, BatchStatementRequest, ConsumedCapacity, ReturnConsumedCapacity,
    ReturnValuesOnConditionCheckFailure, TimeToLiveStatus,
};
use mesh_core::model::ids::RegionId;

use super::{Aws, CallError, RESPONSE_TIMEOUT, client};
use crate::plan::budget::CapacityUnits;
use crate::plan::condition::Condition;
use crate::plan::item::Item;
use crate::plan::settings::Settings;
pub(crate) use description::Description;
use items::{from_table, to_attributes, to_value};

const SCAN: &str = "dynamodb:Scan";

#[derive(Clone)]
pub(crate) struct Table {
    aws: Aws,
    client: Client,
    region: RegionId,
    pub name: String,
}

/// One page of a scan.
#[derive(Debug)]
pub(crate) struct ScanPage {
    pub items: Vec<Item>,
    /// The key after which the next page begins. None: this is the last page.
    pub last_key: Option<Item>,
    pub consumed: CapacityUnits,
}

/// `INSERT INTO "table" VALUE {'name': ?, …}`, with the attributes in the item's order. It never replaces an item.
#[derive(Debug)]
pub(crate) struct Insert<'a> {
    pub statement: String,
    pub item: &'a Item,
}

#[derive(Debug)]
pub(crate) struct InsertResult {
    /// One for each statement.
    pub errors: Vec<Option<CallError>>,
    pub consumed: CapacityUnits,
}

#[derive(Debug, PartialEq)]
pub(crate) enum WriteResult {
    /// With the capacity that it has used.
    Applied(CapacityUnits),
    /// The condition failed on this item.
    Rejected(Option<Item>),
}

impl Table {
    pub fn new(aws: &Aws, region: &RegionId, name: &str) -> Self {
        let client = client!(aws_sdk_dynamodb, aws, region);
        Self { aws: aws.clone(), client, region: region.clone(), name: name.to_owned() }
    }

    pub fn region(&self) -> &RegionId {
        &self.region
    }

    /// With the service's own time.
    pub async fn describe(&self) -> Result<(Description, Option<u64>), CallError> {
        let action = "dynamodb:DescribeTable";
        let request = self.client.describe_table().table_name(&self.name);
        let outcome = self.aws.call_with_retries(action, RESPONSE_TIMEOUT, || request.clone().send()).await;
        let table = outcome.result?.table.filter(|table| !table.key_schema().is_empty());
        Ok((Description(table.ok_or_else(|| CallError::incomplete(action, "Table"))?), outcome.date_ms))
    }

    /// The settings that must be equal on both sides of a copy.
    pub async fn compared_settings(&self) -> Result<Settings, CallError> {
        let mut compared = self.describe().await?.0.schema();
        let action = "dynamodb:DescribeTimeToLive";
        let output =
            self.aws.call(action, || self.client.describe_time_to_live().table_name(&self.name).send()).await?;
        let ttl =
            output.time_to_live_description.ok_or_else(|| CallError::incomplete(action, "TimeToLiveDescription"))?;
        let expires = matches!(ttl.time_to_live_status, Some(TimeToLiveStatus::Enabled | TimeToLiveStatus::Enabling));
        let attribute = ttl.attribute_name.filter(|_| expires);
        compared.extend(attribute.map(|attribute| ("time to live".to_owned(), format!("attribute {attribute}"))));
        Ok(compared)
    }

    /// A page of one of `segments` parts of the table. Consistent reads cost twice as much; with others, a change that
    /// the stream has already reported could be missing in the page.
    pub async fn scan(
        &self,
        (segment, segments): (u32, u32),
        after: Option<&Item>,
        items_max: u64,
    ) -> Result<ScanPage, CallError> {
        let request = self
            .client
            .scan()
            .table_name(&self.name)
            .consistent_read(true)
            .return_consumed_capacity(ReturnConsumedCapacity::Total)
            .segment(i32::try_from(segment).unwrap_or(i32::MAX))
            .total_segments(i32::try_from(segments).unwrap_or(i32::MAX))
            .limit(i32::try_from(items_max).unwrap_or(i32::MAX))
            .set_exclusive_start_key(after.map(to_attributes));
        let output = self.aws.call(SCAN, || request.clone().send()).await?;
        let items = output.items.ok_or_else(|| CallError::incomplete(SCAN, "Items"))?;
        Ok(ScanPage {
            items: items.into_iter().map(|item| from_table(SCAN, item)).collect::<Result<_, _>>()?,
            last_key: output.last_evaluated_key.map(|key| from_table(SCAN, key)).transpose()?,
            consumed: units(output.consumed_capacity),
        })
    }

    pub async fn has_items(&self) -> Result<bool, CallError> {
        let output = self.aws.call(SCAN, || self.client.scan().table_name(&self.name).limit(1).send()).await?;
        output.items.map(|items| !items.is_empty()).ok_or_else(|| CallError::incomplete(SCAN, "Items"))
    }

    /// Up to 25 inserts. They are not one transaction.
    pub async fn insert(&self, inserts: &[Insert<'_>]) -> Result<InsertResult, CallError> {
        let action = "dynamodb:PartiQLInsert";
        let statement = |insert: &Insert<'_>| {
            let parameters = insert.item.0.values().map(to_value).collect();
            BatchStatementRequest::builder().statement(&insert.statement).set_parameters(Some(parameters)).build()
        };
        let send = || async {
            let statements = inserts.iter().map(statement).collect::<Result<_, _>>()?;
            let request = self.client.batch_execute_statement().set_statements(Some(statements));
            request.return_consumed_capacity(ReturnConsumedCapacity::Indexes).send().await
        };
        let output = self.aws.call(action, send).await?;
        let responses = output.responses.filter(|responses| responses.len() == inserts.len());
        let responses = responses.ok_or_else(|| CallError::incomplete(action, "result for each statement"))?;
        let refused = |error: BatchStatementError| CallError::Refused {
            action,
            code: error.code.map(|code| code.as_str().to_owned()).unwrap_or_default(),
            message: error.message.unwrap_or_default(),
            status: 400,
        };
        Ok(InsertResult {
            errors: responses.into_iter().map(|response| response.error.map(refused)).collect(),
            consumed: units(output.consumed_capacity.unwrap_or_default()),
        })
    }

    /// Replaces an item if the condition passes.
    pub async fn put(&self, item: &Item, condition: Option<&Condition>) -> Result<WriteResult, CallError> {
        let send = || async {
            let request = self.client.put_item().table_name(&self.name).set_item(Some(to_attributes(item)));
            let request = request
                .set_condition_expression(condition.map(|condition| condition.expression.clone()))
                .set_expression_attribute_names(condition.map(|condition| condition.names.clone()))
                .set_expression_attribute_values(
                    condition.and_then(|condition| condition.values.as_ref()).map(to_attributes),
                )
                .set_return_values_on_condition_check_failure(
                    condition.and(Some(ReturnValuesOnConditionCheckFailure::AllOld)),
                );
            let output = request.return_consumed_capacity(ReturnConsumedCapacity::Indexes).send().await?;
            Ok(output.consumed_capacity)
        };
        self.write("dynamodb:PutItem", send).await
    }

    pub async fn delete(&self, key: &Item, condition: Option<&Condition>) -> Result<WriteResult, CallError> {
        let send = || async {
            let request = self.client.delete_item().table_name(&self.name).set_key(Some(to_attributes(key)));
            let request = request
                .set_condition_expression(condition.map(|condition| condition.expression.clone()))
                .set_expression_attribute_names(condition.map(|condition| condition.names.clone()))
                .set_expression_attribute_values(
                    condition.and_then(|condition| condition.values.as_ref()).map(to_attributes),
                )
                .set_return_values_on_condition_check_failure(
                    condition.and(Some(ReturnValuesOnConditionCheckFailure::AllOld)),
                );
            let output = request.return_consumed_capacity(ReturnConsumedCapacity::Indexes).send().await?;
            Ok(output.consumed_capacity)
        };
        self.write("dynamodb:DeleteItem", send).await
    }

    /// A failed condition is a result, not an error.
    async fn write<E, F>(&self, action: &'static str, send: impl Fn() -> F) -> Result<WriteResult, CallError>
    where
        F: Future<Output = Result<Option<ConsumedCapacity>, SdkError<E>>>,
        E: ProvideErrorMetadata + Error + 'static,
    {
        let send = || async {
            let error = match send().await {
                Ok(consumed) => return Ok(Ok(consumed)),
                Err(error) => error,
            };
            let cause = error.as_service_error().and_then(Error::source);
            let failed = cause.and_then(|cause| cause.downcast_ref::<ConditionalCheckFailedException>());
            failed.map(|failed| Err(failed.item.clone())).ok_or(error)
        };
        Ok(match self.aws.call(action, send).await? {
            Ok(consumed) => WriteResult::Applied(units(consumed)),
            Err(existing) => WriteResult::Rejected(existing.map(|item| from_table(action, item)).transpose()?),
        })
    }

    pub async fn get(&self, key: &Item) -> Result<Option<Item>, CallError> {
        let action = "dynamodb:GetItem";
        let request =
            self.client.get_item().table_name(&self.name).set_key(Some(to_attributes(key))).consistent_read(true);
        let output = self.aws.call(action, || request.clone().send()).await?;
        output.item.map(|item| from_table(action, item)).transpose()
    }
}

fn units(consumed: impl IntoIterator<Item = ConsumedCapacity>) -> CapacityUnits {
    let mut sum = CapacityUnits::default();
    for capacity in consumed {
        sum.table += capacity.table.map_or(capacity.capacity_units, |table| table.capacity_units).unwrap_or_default();
        for (name, index) in capacity.global_secondary_indexes.into_iter().flatten() {
            *sum.indexes.entry(name).or_default() += index.capacity_units.unwrap_or_default();
        }
    }
    sum
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::aws::fake::{Fake, region, response};
    use crate::plan::condition::{ExpectedItem, condition};
    use crate::plan::item::item;

    fn table(fake: &Fake) -> Table {
        Table::new(&fake.aws(), &region(), "orders")
    }

    #[tokio::test]
    async fn every_type_of_attribute_is_written_as_it_was_read() {
        let item = json!({
            "a\"b": {"N": "1234567890123456789012345678901234567.80"}, "s": {"S": "é\n\u{1f600}"}, "empty": {"S": ""},
            "b": {"B": "AP8="}, "no": {"BOOL": false}, "null": {"NULL": true},
            "ss": {"SS": ["", "x"]}, "ns": {"NS": ["-1E-130", "10", "9"]}, "bs": {"BS": ["AA==", "/w=="]},
            "l": {"L": [{"S": "y"}, {"NULL": true}, {"S": "x"}, {"L": []}]}, "m": {"M": {"__type": {"M": {}}}},
        });
        let fake = Fake::new([response(200, &[], &json!({"Items": [item]}).to_string()), response(200, &[], "{}")]);
        let page = table(&fake).scan((0, 1), None, 1).await.expect("a page");
        table(&fake).put(&page.items[0], None).await.expect("accepted");
        let sent: Value =
            serde_json::from_slice(fake.take_requests()[1].body().bytes().expect("a body")).expect("JSON");
        assert_eq!(sent["Item"], item);
    }

    #[tokio::test]
    async fn an_unknown_attribute_type_is_refused_at_any_depth() {
        for value in [json!({"FUTURE": "1"}), json!({"L": [{"M": {"a": {"FUTURE": "1"}}}]})] {
            let fake = Fake::new([response(200, &[], &json!({"Items": [{"v": value}]}).to_string())]);
            let error = table(&fake).scan((0, 1), None, 1).await.expect_err("the attribute would be lost");
            assert!(error.to_string().contains("unknown type"), "{error}");
        }
    }

    #[tokio::test]
    async fn an_empty_response_does_not_end_a_scan() {
        let scanned = table(&Fake::new([response(200, &[], "")])).scan((0, 1), None, 1).await;
        assert!(matches!(scanned, Err(CallError::Unreadable { .. })), "{scanned:?}");
    }

    #[tokio::test]
    async fn a_failed_condition_returns_the_item_that_was_found() {
        let body = r#"{"__type":"x#ConditionalCheckFailedException","message":"m","Item":{"pk":{"S":"a"}}}"#;
        let table = table(&Fake::new([response(400, &[], body), response(400, &[], body)]));
        let (key, absent) = (item!({"pk": {"S": "a"}}), condition("pk", ExpectedItem::Absent));
        for written in [table.put(&key, Some(&absent)).await, table.delete(&key, Some(&absent)).await] {
            assert_eq!(written.expect("a result"), WriteResult::Rejected(Some(key.clone())));
        }
    }
}
