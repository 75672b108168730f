//! Events of AWS Health: the queue in which EventBridge puts them, and the table that other consumers read.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use async_trait::async_trait;
use aws_smithy_types::date_time::{DateTime, Format};
use mesh_core::model::ids::RegionId;
use mesh_core::model::time::Timestamp;
use mesh_core::state::aws_event::intake::{ABANDONED_AFTER, Known};
use mesh_core::state::aws_event::{AwsFacts, MISSED_MAX, SentBy, TEXT_LEN_MAX, WORD_LEN_MAX};
use mesh_provider_api::config::{AwsEventsConfig, ProvidersConfig};
use mesh_provider_api::inbox::{Inbox, Received};
use serde_json::Value;
use tokio::sync::OnceCell;
use tokio::time::timeout;

use crate::aws;
use crate::aws::dynamodb::Dynamodb;
use crate::aws::error::ReadError;
use crate::aws::sqs::Sqs;

/// A received message that is not deleted within this time is delivered again.
const HIDDEN: Duration = Duration::from_secs(120);
/// The time limit for a call to the table, so that a throttled table does not delay an event for longer.
const TABLE_MAX: Duration = Duration::from_secs(2);
/// The lifetime of an item, the same as in the runbook's table. DynamoDB removes the item some time after that.
const ITEM_KEPT: Duration = Duration::from_secs(7 * 24 * 3600);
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

    /// Writes the event's entry. With `new`, writes only if no entry exists, and returns false if one does.
    async fn put(&self, id: &str, by: Option<(&str, &str)>, new: bool) -> Result<bool, String> {
        let Some(table) = &self.config.table else { return Ok(true) };
        let now = since_1970();
        let at = written(now);
        let (region, environment) = (self.region.as_str(), self.environment.as_str());
        let mut texts = vec![(KEY, id), (WRITTEN_AT, at.as_str()), ("region", region), ("environment", environment)];
        texts.extend(by);
        let until = [("expirationTime", (now + ITEM_KEPT).as_secs())];
        in_time(table, self.tables.put(table, new.then_some(KEY), &texts, &until)).await
    }
}

fn since_1970() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// A time as the table has it. These texts sort as their times do.
fn written(since_1970: Duration) -> String {
    Timestamp::from_millis(mesh_core::model::time::duration_millis(since_1970)).to_string()
}

async fn in_time<T>(table: &str, asked: impl Future<Output = Result<T, ReadError>>) -> Result<T, String> {
    let answer = timeout(TABLE_MAX, asked).await.map_err(|_| format!("{table} did not answer"))?;
    answer.map_err(ReadError::reason)
}

#[async_trait]
impl Inbox for AwsInbox {
    async fn receive(&self) -> Result<Vec<Received>, String> {
        let messages = self.sqs.receive(self.url().await?, HIDDEN).await?;
        let read = messages.into_iter().map(|message| Received {
            receipt: message.receipt,
            event: read(&message.body),
            age: age(&message.body, since_1970()),
        });
        Ok(read.collect())
    }

    async fn delete(&self, receipt: &str) -> Result<(), String> {
        self.sqs.delete(self.url().await?, receipt).await
    }

    async fn known(&self, id: &str) -> Result<Known, String> {
        let Some(table) = &self.config.table else { return Ok(Known::Nobody) };
        let entry = in_time(table, self.tables.texts(table, (KEY, id), [SENT_BY, CLAIMED_BY, WRITTEN_AT])).await?;
        Ok(known(entry, since_1970()))
    }

    async fn enter(&self, id: &str) -> Result<(), String> {
        self.put(id, None, true).await.map(drop)
    }

    async fn claim(&self, id: &str, agent: &str) -> Result<bool, String> {
        self.put(id, Some((CLAIMED_BY, agent)), true).await
    }

    async fn confirm(&self, id: &str, sent_by: &SentBy) -> Result<(), String> {
        let json = serde_json::to_string(sent_by).map_err(|error| error.to_string())?;
        self.put(id, Some((SENT_BY, &json)), false).await.map(drop)
    }

    async fn take_back(&self, id: &str, agent: &str) -> Result<(), String> {
        let Some(table) = &self.config.table else { return Ok(()) };
        in_time(table, self.tables.delete_if(table, (KEY, id), (CLAIMED_BY, agent))).await
    }

    fn has_table(&self) -> bool {
        self.config.table.is_some()
    }
}

fn known(entry: [Option<String>; 3], since_1970: Duration) -> Known {
    match entry {
        [Some(sent_by), _, _] => Known::Sent(read_sent_by(&sent_by)),
        [None, Some(_), Some(at)] if at <= written(since_1970.saturating_sub(ABANDONED_AFTER)) => Known::Abandoned,
        [None, Some(_), _] => Known::Claimed,
        [None, None, _] => Known::Nobody,
    }
}

/// Other programs write to the table, too. An entry that cannot be read proves no delivery, so every channel is notified.
fn read_sent_by(json: &str) -> SentBy {
    let is_bounded = |sent_by: &SentBy| sent_by.agent.len() <= WORD_LEN_MAX && sent_by.missed.len() <= MISSED_MAX;
    let unreadable = || SentBy { missed_all: true, ..SentBy::complete("an unknown agent") };
    serde_json::from_str(json).ok().filter(is_bounded).unwrap_or_else(unreadable)
}

/// `time` is when AWS Health gave the event to EventBridge, in whole seconds.
fn age(body: &str, since_1970: Duration) -> Option<Duration> {
    let event: Value = serde_json::from_str(body).ok()?;
    let time = DateTime::from_str(event.get("time")?.as_str()?, Format::DateTimeWithOffset).ok()?;
    since_1970.checked_sub(Duration::from_secs(u64::try_from(time.secs()).ok()?))
}

/// As EventBridge delivers it (AWS Health, "Events Amazon EventBridge schema").
fn read(body: &str) -> Result<(String, AwsFacts), String> {
    let event: Value = serde_json::from_str(body).map_err(|error| format!("it is not JSON: {error}"))?;
    let of = |value: &Value, key: &str| value.get(key).and_then(Value::as_str).unwrap_or_default().to_owned();
    if of(&event, "source") != "aws.health" {
        return Err("it is not from AWS Health".to_owned());
    }
    let detail = event.get("detail").ok_or("it has no detail")?;
    let word = |key: &str| clip(&of(detail, key), WORD_LEN_MAX, |c| c.is_ascii_graphic() || c == ' ');
    // AWS splits an event with many resources into pages. They differ only in the resources and in the number that ends
    // their ids.
    let page = of(detail, "page");
    if !matches!(page.as_str(), "" | "1") {
        return Err(format!("it is page {page} of an event that its first page reports"));
    }
    // Events from before 2023 have no `communicationId`. Their ARN is the same in both regions, so it is used instead.
    let id = Some(word("communicationId")).filter(|id| !id.is_empty()).unwrap_or_else(|| word("eventArn"));
    if id.is_empty() || id.contains(' ') {
        return Err("it has no communicationId".to_owned());
    }
    let region = Some(word("eventRegion")).filter(|region| !region.is_empty()).unwrap_or_else(|| of(&event, "region"));
    let described = detail.get("eventDescription").and_then(Value::as_array).into_iter().flatten();
    let text = described.map(|one| of(one, "latestDescription")).find(|text| !text.is_empty()).unwrap_or_default();
    Ok((
        id,
        AwsFacts {
            region: clip(&region, WORD_LEN_MAX, |c| c.is_ascii_graphic()),
            service: word("service"),
            code: word("eventTypeCode"),
            category: word("eventTypeCategory"),
            status: word("statusCode"),
            text: clip(&text, TEXT_LEN_MAX, |c| c == '\n' || !c.is_control()),
            arn: word("eventArn"),
            possible_repeat: false,
        },
    ))
}

/// Truncates to at most `bytes_max` bytes, at a character boundary.
fn clip(text: &str, bytes_max: usize, allowed: impl Fn(char) -> bool) -> String {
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
    fn the_affected_region_is_told_from_the_one_of_delivery() {
        let (id, facts) = read(&event().to_string()).expect("an event");
        assert_eq!(id, "01b0993207d81a09dcd552ebd1e633e36cf1f09a-1");
        assert_eq!((facts.region.as_str(), facts.status.as_str()), ("us-east-1", "open"));
        assert_eq!(facts.text, "Elevated API error rates.");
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
        let claim = || [None, Some("use1-a".to_owned()), Some(written(at))];
        assert_eq!(known(claim(), at + ABANDONED_AFTER - Duration::from_secs(1)), Known::Claimed);
        assert_eq!(known(claim(), at + ABANDONED_AFTER), Known::Abandoned);
    }

    #[test]
    fn an_entry_that_cannot_be_read_proves_no_delivery() {
        assert_eq!(read_sent_by(r#"{"agent":"use1-a"}"#), SentBy::complete("use1-a"));
        assert!(read_sent_by("use1-a").missed_all);
    }

    #[test]
    fn only_the_first_page_of_an_event_is_one() {
        let mut second = event();
        second["detail"]["communicationId"] = json!("01b0993207d81a09dcd552ebd1e633e36cf1f09a-2");
        second["detail"]["page"] = json!("2");
        assert!(read(&second.to_string()).is_err_and(|reason| reason.contains("page 2")));
    }

    #[test]
    fn what_is_no_such_event_is_said_to_be_none() {
        let mut other = event();
        other["source"] = json!("aws.ec2");
        let mut nameless = event();
        nameless["detail"] = json!({});
        for body in ["", "{}", &other.to_string(), &nameless.to_string()] {
            assert!(read(body).is_err(), "{body}");
        }
    }

    #[test]
    fn a_long_description_is_shortened_and_not_refused() {
        let mut long = event();
        long["detail"]["eventDescription"][0]["latestDescription"] = json!("ä\u{7}".repeat(5_000));
        let (_, facts) = read(&long.to_string()).expect("an event");
        assert!(facts.text.len() <= TEXT_LEN_MAX && facts.text.chars().all(|c| c == 'ä'));
    }
}
