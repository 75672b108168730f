//! Events of AWS Health: the queue in which EventBridge puts them, and the table that other consumers read.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use async_trait::async_trait;
use aws_smithy_types::date_time::{DateTime, Format};
use mesh_core::model::ids::RegionId;
use mesh_core::model::time::Timestamp;
use mesh_core::state::aws_event::intake::{ABANDONED_AFTER, ClaimState};
use mesh_core::state::aws_event::{AwsEventDetails, DirectDelivery, FIELD_LEN_MAX, MISSED_MAX, TEXT_LEN_MAX};
use mesh_provider_api::config::{AwsEventsConfig, ProvidersConfig};
use mesh_provider_api::inbox::{Inbox, InboxMessage};
use serde_json::Value;
use tokio::sync::OnceCell;
use tokio::time::timeout;

use crate::aws;
use crate::aws::dynamodb::Dynamodb;
use crate::aws::error::ReadError;
use crate::aws::sqs::Sqs;

/// A received message that is not deleted within this time is delivered again.
const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(120);
/// The time limit for a call to the table, so that a throttled table does not delay an event for longer.
const TABLE_TIMEOUT: Duration = Duration::from_secs(2);
/// The lifetime of an item, the same as in the runbook's table. DynamoDB removes the item some time after that.
const ITEM_TTL: Duration = Duration::from_secs(7 * 24 * 3600);
const KEY: &str = "communicationId";
const WRITTEN_AT: &str = "timestamp";
/// Names the agent that is about to notify people without the mesh.
const CLAIMED_BY: &str = "claimedBy";
/// Names the agent that has done so.
const SENT_BY: &str = "sentBy";

pub struct AwsInbox {
    config: AwsEventsConfig,
    /// For the table's `environment`: the mesh's name.
    environment: String,
    region: RegionId,
    sqs: Sqs,
    tables: Dynamodb,
    url: OnceCell<String>,
}

impl AwsInbox {
    /// Sends nothing.
    pub async fn new(config: &AwsEventsConfig, mesh: &str, providers: &ProvidersConfig) -> Result<Self, String> {
        let regional = aws::config::load(&providers.region, &providers.aws).await;
        Ok(Self {
            config: config.clone(),
            environment: mesh.to_owned(),
            region: providers.region.clone(),
            sqs: Sqs::new(&regional),
            tables: Dynamodb::new(&regional),
            url: OnceCell::new(),
        })
    }

    async fn url(&self) -> Result<&str, String> {
        self.url.get_or_try_init(|| self.sqs.url(&self.config.queue)).await.map(String::as_str)
    }

    /// Writes the event's entry. With `if_absent`, writes only if no entry exists, and returns false if one does.
    async fn put(&self, id: &str, by: Option<(&str, &str)>, if_absent: bool) -> Result<bool, String> {
        let Some(table) = &self.config.table else { return Ok(true) };
        let now = unix_time();
        let at = format_time(now);
        let (region, environment) = (self.region.as_str(), self.environment.as_str());
        let mut texts = vec![(KEY, id), (WRITTEN_AT, at.as_str()), ("region", region), ("environment", environment)];
        texts.extend(by);
        let until = [("expirationTime", (now + ITEM_TTL).as_secs())];
        with_timeout(table, self.tables.put(table, if_absent.then_some(KEY), &texts, &until)).await
    }
}

fn unix_time() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// A time as the table has it. These texts sort as their times do.
fn format_time(unix_time: Duration) -> String {
    Timestamp::from_millis(mesh_core::model::time::duration_millis(unix_time)).to_string()
}

async fn with_timeout<T>(table: &str, request: impl Future<Output = Result<T, ReadError>>) -> Result<T, String> {
    let result = timeout(TABLE_TIMEOUT, request).await.map_err(|_| format!("{table} did not answer"))?;
    result.map_err(ReadError::reason)
}

#[async_trait]
impl Inbox for AwsInbox {
    async fn receive(&self) -> Result<Vec<InboxMessage>, String> {
        let messages = self.sqs.receive(self.url().await?, VISIBILITY_TIMEOUT).await?;
        let read = messages.into_iter().map(|message| InboxMessage {
            receipt: message.receipt,
            event: parse_event(&message.body),
            age: age(&message.body, unix_time()),
        });
        Ok(read.collect())
    }

    async fn delete(&self, receipt: &str) -> Result<(), String> {
        self.sqs.delete(self.url().await?, receipt).await
    }

    async fn lookup(&self, id: &str) -> Result<ClaimState, String> {
        let Some(table) = &self.config.table else { return Ok(ClaimState::Unclaimed) };
        let entry =
            with_timeout(table, self.tables.get_strings(table, (KEY, id), [SENT_BY, CLAIMED_BY, WRITTEN_AT])).await?;
        Ok(claim_state(entry, unix_time()))
    }

    async fn record(&self, id: &str) -> Result<(), String> {
        self.put(id, None, true).await.map(drop)
    }

    async fn claim(&self, id: &str, agent: &str) -> Result<bool, String> {
        self.put(id, Some((CLAIMED_BY, agent)), true).await
    }

    async fn confirm(&self, id: &str, sent_by: &DirectDelivery) -> Result<(), String> {
        let json = serde_json::to_string(sent_by).map_err(|error| error.to_string())?;
        self.put(id, Some((SENT_BY, &json)), false).await.map(drop)
    }

    async fn release(&self, id: &str, agent: &str) -> Result<(), String> {
        let Some(table) = &self.config.table else { return Ok(()) };
        with_timeout(table, self.tables.delete_if(table, (KEY, id), (CLAIMED_BY, agent))).await
    }

    fn has_table(&self) -> bool {
        self.config.table.is_some()
    }
}

fn claim_state(entry: [Option<String>; 3], unix_time: Duration) -> ClaimState {
    match entry {
        [Some(sent_by), _, _] => ClaimState::Sent(read_sent_by(&sent_by)),
        [None, Some(_), Some(at)] if at <= format_time(unix_time.saturating_sub(ABANDONED_AFTER)) => {
            ClaimState::Abandoned
        }
        [None, Some(_), _] => ClaimState::Claimed,
        [None, None, _] => ClaimState::Unclaimed,
    }
}

/// Other programs write to the table, too. An entry that cannot be read proves no delivery, so every receiver is
/// notified.
fn read_sent_by(json: &str) -> DirectDelivery {
    let is_bounded =
        |sent_by: &DirectDelivery| sent_by.agent.len() <= FIELD_LEN_MAX && sent_by.missed.len() <= MISSED_MAX;
    let unreadable = || DirectDelivery { missed_all: true, ..DirectDelivery::complete("an unknown agent") };
    serde_json::from_str(json).ok().filter(is_bounded).unwrap_or_else(unreadable)
}

/// `time` is when AWS Health gave the event to EventBridge, in whole seconds.
fn age(body: &str, unix_time: Duration) -> Option<Duration> {
    let event: Value = serde_json::from_str(body).ok()?;
    let time = DateTime::from_str(event.get("time")?.as_str()?, Format::DateTimeWithOffset).ok()?;
    unix_time.checked_sub(Duration::from_secs(u64::try_from(time.secs()).ok()?))
}

/// As EventBridge delivers it (AWS Health, "Events Amazon EventBridge schema").
fn parse_event(body: &str) -> Result<(String, AwsEventDetails), String> {
    let event: Value = serde_json::from_str(body).map_err(|error| format!("it is not JSON: {error}"))?;
    let string_field = |value: &Value, key: &str| value.get(key).and_then(Value::as_str).unwrap_or_default().to_owned();
    if string_field(&event, "source") != "aws.health" {
        return Err("it is not from AWS Health".to_owned());
    }
    let detail = event.get("detail").ok_or("it has no detail")?;
    let short_field =
        |key: &str| truncate(&string_field(detail, key), FIELD_LEN_MAX, |c| c.is_ascii_graphic() || c == ' ');
    // AWS splits an event with many resources into pages. They differ only in the resources and in the number that ends
    // their ids.
    let page = string_field(detail, "page");
    if !matches!(page.as_str(), "" | "1") {
        return Err(format!("it is page {page} of an event that its first page reports"));
    }
    // Events from before 2023 have no `communicationId`. Their ARN is the same in both regions, so it is used instead.
    let id =
        Some(short_field("communicationId")).filter(|id| !id.is_empty()).unwrap_or_else(|| short_field("eventArn"));
    if id.is_empty() || id.contains(' ') {
        return Err("it has no communicationId".to_owned());
    }
    let region = Some(short_field("eventRegion"))
        .filter(|region| !region.is_empty())
        .unwrap_or_else(|| string_field(&event, "region"));
    let descriptions = detail.get("eventDescription").and_then(Value::as_array).into_iter().flatten();
    let text = descriptions
        .map(|description| string_field(description, "latestDescription"))
        .find(|text| !text.is_empty())
        .unwrap_or_default();
    Ok((
        id,
        AwsEventDetails {
            region: truncate(&region, FIELD_LEN_MAX, |c| c.is_ascii_graphic()),
            service: short_field("service"),
            code: short_field("eventTypeCode"),
            category: short_field("eventTypeCategory"),
            status: short_field("statusCode"),
            text: truncate(&text, TEXT_LEN_MAX, |c| c == '\n' || !c.is_control()),
            arn: short_field("eventArn"),
            possible_repeat: false,
        },
    ))
}

/// Truncates to at most `bytes_max` bytes, at a character boundary.
fn truncate(text: &str, bytes_max: usize, allowed: impl Fn(char) -> bool) -> String {
    let text: String = text.chars().filter(|c| allowed(*c)).collect();
    text.get(..text.floor_char_boundary(bytes_max)).unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The example of the AWS Health user guide, shortened.
    fn event() -> Value {
        json!({
            "version": "0",
            "id": "7bf73129-1428-4cd3-a780-95db273d1602",
            "detail-type": "AWS Health Event",
            "source": "aws.health",
            "account": "123456789012",
            "time": "2023-01-27T01:43:21Z",
            "region": "us-west-2",
            "resources": [],
            "detail": {
                "eventArn": "arn:aws:health:us-east-1::event/EC2/AWS_EC2_OPERATIONAL_ISSUE/X",
                "service": "EC2",
                "eventTypeCode": "AWS_EC2_OPERATIONAL_ISSUE",
                "eventTypeCategory": "issue",
                "eventScopeCode": "PUBLIC",
                "communicationId": "01b0993207d81a09dcd552ebd1e633e36cf1f09a-1",
                "eventRegion": "us-east-1",
                "statusCode": "open",
                "eventDescription": [{ "language": "en_US", "latestDescription": "Elevated API error rates." }],
                "page": "1",
                "totalPages": "1",
                "affectedAccount": "123456789012",
            },
        })
    }

    #[test]
    fn the_affected_region_is_distinguished_from_the_one_of_delivery() {
        let (id, details) = parse_event(&event().to_string()).expect("an event");
        assert_eq!(id, "01b0993207d81a09dcd552ebd1e633e36cf1f09a-1");
        assert_eq!((details.region.as_str(), details.status.as_str()), ("us-east-1", "open"));
        assert_eq!(details.text, "Elevated API error rates.");
    }

    #[test]
    fn an_event_without_a_time_in_the_past_has_no_age() {
        let published = Duration::from_secs(1_674_783_801);
        let minute = Duration::from_secs(60);
        assert_eq!(age(&event().to_string(), published + minute), Some(minute));
        assert_eq!(age(&event().to_string(), published - minute), None);
        assert_eq!(age("{}", published), None);
    }

    #[test]
    fn a_claim_that_nobody_confirmed_in_time_is_abandoned() {
        let at = Duration::from_secs(1_674_783_801);
        let claim = || [None, Some("use1-a".to_owned()), Some(format_time(at))];
        assert_eq!(claim_state(claim(), at + ABANDONED_AFTER - Duration::from_secs(1)), ClaimState::Claimed);
        assert_eq!(claim_state(claim(), at + ABANDONED_AFTER), ClaimState::Abandoned);
    }

    #[test]
    fn an_entry_that_cannot_be_read_proves_no_delivery() {
        assert_eq!(read_sent_by(r#"{"agent":"use1-a"}"#), DirectDelivery::complete("use1-a"));
        assert!(read_sent_by("use1-a").missed_all);
    }

    #[test]
    fn only_the_first_page_of_an_event_is_one() {
        let mut second = event();
        second["detail"]["communicationId"] = json!("01b0993207d81a09dcd552ebd1e633e36cf1f09a-2");
        second["detail"]["page"] = json!("2");
        assert!(parse_event(&second.to_string()).is_err_and(|reason| reason.contains("page 2")));
    }

    #[test]
    fn a_message_that_is_not_a_health_event_is_rejected() {
        let mut other = event();
        other["source"] = json!("aws.ec2");
        let mut nameless = event();
        nameless["detail"] = json!({});
        for body in ["", "{}", &other.to_string(), &nameless.to_string()] {
            assert!(parse_event(body).is_err(), "{body}");
        }
    }

    #[test]
    fn a_long_description_is_shortened_and_not_refused() {
        let mut long = event();
        long["detail"]["eventDescription"][0]["latestDescription"] = json!("ä\u{7}".repeat(5_000));
        let (_, details) = parse_event(&long.to_string()).expect("an event");
        assert!(details.text.len() <= TEXT_LEN_MAX && details.text.chars().all(|c| c == 'ä'));
    }
}
