//! What an agent does with an event while there is no quorum.

use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use mesh_core::manifest::{
    Channel, Manifest, Notification, Objectives, Payload, Policy, Receiver, RegionRole, Severity, WriterMode,
};
use mesh_core::model::ids::ServiceId;
use mesh_core::state::aws_event::intake::ClaimState;
use mesh_core::state::aws_event::{MissedChannel, REPEAT_WARNING};

use mesh_core::plan::Action;

use super::*;

/// The table, and the queue.
#[derive(Default)]
struct FakeInbox {
    entries: Mutex<BTreeMap<String, ClaimState>>,
    /// It answers nothing.
    down: AtomicBool,
    /// Messages that left the queue.
    deleted: Mutex<Vec<String>>,
}

impl FakeInbox {
    fn entries(&self) -> Result<MutexGuard<'_, BTreeMap<String, ClaimState>>, String> {
        match self.down.load(Ordering::SeqCst) {
            true => Err("it is throttled".to_owned()),
            false => Ok(self.entries.lock().expect("no test panics while it holds this")),
        }
    }

    fn add(&self, id: &str, state: ClaimState) -> Result<bool, String> {
        let mut entries = self.entries()?;
        let is_new = !entries.contains_key(id);
        entries.entry(id.to_owned()).or_insert(state);
        Ok(is_new)
    }

    fn deleted(&self) -> Vec<String> {
        self.deleted.lock().expect("no test panics while it holds this").clone()
    }
}

#[async_trait]
impl Inbox for FakeInbox {
    async fn receive(&self) -> Result<Vec<InboxMessage>, String> {
        Ok(Vec::new())
    }

    async fn delete(&self, receipt: &str) -> Result<(), String> {
        self.deleted.lock().expect("no test panics while it holds this").push(receipt.to_owned());
        Ok(())
    }

    async fn lookup(&self, id: &str) -> Result<ClaimState, String> {
        Ok(self.entries()?.get(id).cloned().unwrap_or(ClaimState::Unclaimed))
    }

    async fn record(&self, id: &str) -> Result<(), String> {
        self.add(id, ClaimState::Unclaimed).map(drop)
    }

    async fn claim(&self, id: &str, _: &str) -> Result<bool, String> {
        self.add(id, ClaimState::Claimed)
    }

    async fn confirm(&self, id: &str, sent_by: &DirectDelivery) -> Result<(), String> {
        self.entries()?.insert(id.to_owned(), ClaimState::Sent(sent_by.clone()));
        Ok(())
    }

    async fn release(&self, id: &str, _: &str) -> Result<(), String> {
        self.entries()?.retain(|key, state| key != id || *state != ClaimState::Claimed);
        Ok(())
    }

    fn has_table(&self) -> bool {
        true
    }
}

/// Every call to a receiver ends like this.
struct FakeReceiver {
    result: CallResult,
    messages: Messages,
}

/// The messages that people got.
type Messages = Arc<Mutex<Vec<String>>>;

#[async_trait]
impl Provider for FakeReceiver {
    async fn observe(&self, _: &Job, _: Option<&str>) -> ResourceObservation {
        ResourceObservation::Ready { before: "{}".to_owned() }
    }

    async fn call(&self, job: &Job, _: &str) -> CallResult {
        let Action::Notify { alert, .. } = &job.action else { panic!("{job:?} is no notification to a webhook") };
        self.messages.lock().expect("no test panics while it holds this").push(alert.message.clone());
        self.result.clone()
    }
}

fn region() -> RegionId {
    RegionId::new("us-east-1").expect("a name")
}

fn watched() -> WatchedService {
    let second = Duration::from_secs(1);
    let receiver = Receiver::Webhook { payload: Payload::Slack, secret: "chat-url".to_owned() };
    let manifest = Manifest {
        service: ServiceId::new("shop").expect("a name"),
        description: String::new(),
        writer: WriterMode::Single,
        regions: BTreeMap::from([(region(), RegionRole::Primary)]),
        standbys: BTreeMap::new(),
        depends_on: BTreeSet::new(),
        objectives: Objectives { rto: second, rpo: second, max_time_without_standby: None },
        checks: Vec::new(),
        resources: Vec::new(),
        traffic: Vec::new(),
        verify: Vec::new(),
        notifications: vec![Notification {
            name: "chat".to_owned(),
            severity: Severity::Info,
            repeat: None,
            channel: Channel::Receiver(receiver),
        }],
        policy: Policy::default(),
        fence: Default::default(),
        steps: Vec::new(),
        procedures: Vec::new(),
        drills: None,
        migration: None,
        infrastructure: None,
        accepted_risks: Default::default(),
        safety: Vec::new(),
        standby_serves: Default::default(),
        clients: Default::default(),
        rollouts: Vec::new(),
    };
    WatchedService { manifest, active: region() }
}

fn events(table: &Arc<FakeInbox>, watched: Vec<WatchedService>, result: CallResult) -> EventConsumer {
    EventConsumer {
        agent: AgentId::new("use1-a").expect("a name"),
        region: region(),
        inbox: Arc::clone(table) as Arc<dyn Inbox>,
        provider: Arc::new(FakeReceiver { result, messages: Messages::default() }),
        reports: Arc::default(),
        watched: watch::Sender::new(Arc::new(watched)).subscribe(),
        direct_delivery: Mutex::default(),
        direct_delivery_after: Duration::from_millis(50),
    }
}

/// An agent with one receiver, whose messages are collected in `messages`.
fn agent(name: &str, region: &str, table: &Arc<FakeInbox>, messages: &Messages) -> EventConsumer {
    let result = CallResult::Accepted { reference: "ok".to_owned() };
    EventConsumer {
        agent: AgentId::new(name).expect("a name"),
        region: RegionId::new(region).expect("a name"),
        provider: Arc::new(FakeReceiver { result: result.clone(), messages: Arc::clone(messages) }),
        ..events(table, vec![watched()], result)
    }
}

fn message(receipt: &str) -> InboxMessage {
    InboxMessage { receipt: receipt.to_owned(), event: Ok(("c-1".to_owned(), AwsEventDetails::default())), age: None }
}

/// The agent has had no leader contact for a minute, and the event is `age` seconds old.
async fn handle_without_leader(events: &EventConsumer, age: u64) {
    let last_seen = Instant::now().checked_sub(Duration::from_secs(60));
    *events.reports.leader_last_seen.lock().expect("no test panics while it holds this") = last_seen;
    events.handle_message(InboxMessage { age: Some(Duration::from_secs(age)), ..message("first") }).await;
}

/// The mesh has a quorum again and commits the agent's report. Returns the report.
async fn handle_with_quorum(events: &EventConsumer, receipt: &str) -> v1::AwsEventReport {
    tokio::join!(events.handle_message(message(receipt)), acknowledge(events)).1
}

async fn acknowledge(events: &EventConsumer) -> v1::AwsEventReport {
    let mut changes = events.reports.changes();
    let report = loop {
        match events.reports.all().pop() {
            Some(report) => break report,
            None => changes.changed().await.expect("the agent owns the sender"),
        }
    };
    events.reports.handle_ack(&v1::AwsEventAck { id: report.id.clone(), duplicate: false, retry_later: false });
    report
}

#[tokio::test]
async fn an_event_counts_as_sent_only_if_people_may_have_been_notified() {
    let text = || "its answer".to_owned();
    let chat = MissedChannel { service: "shop".parse().expect("a name"), step: "notify-chat".parse().expect("a name") };
    let sent = |missed| Some(DirectDelivery { missed, ..DirectDelivery::complete("use1-a") });
    for (has_channels, result, sent_by) in [
        (true, CallResult::Accepted { reference: text() }, sent(Vec::new())),
        (true, CallResult::Unknown { reason: text() }, sent(vec![chat])),
        (true, CallResult::Rejected { reason: text() }, None),
        (false, CallResult::Accepted { reference: text() }, None),
    ] {
        let table = Arc::new(FakeInbox::default());
        let watched = if has_channels { vec![watched()] } else { Vec::new() };
        let events = events(&table, watched, result.clone());
        events.handle_message(message("first")).await;
        let case = format!("{result:?}, knows channels: {has_channels}");
        let expected = sent_by.clone().map_or(ClaimState::Unclaimed, ClaimState::Sent);
        assert_eq!(table.lookup("c-1").await, Ok(expected), "{case}");
        assert_eq!(table.claim("c-1", "use1-b").await, Ok(sent_by.is_none()), "{case}: another agent notifies people");
    }
}

#[tokio::test]
async fn with_neither_quorum_nor_table_each_region_notifies_people_once_and_warns_that_it_may_be_repeated() {
    let (table, messages) = (Arc::new(FakeInbox::default()), Messages::default());
    let delivered = || messages.lock().expect("no test panics while it holds this").clone();
    table.down.store(true, Ordering::SeqCst);
    let (east, central) =
        (agent("use1-a", "us-east-1", &table, &messages), agent("euc1-a", "eu-central-1", &table, &messages));
    tokio::join!(east.handle_message(message("east-1")), central.handle_message(message("central-1")));
    assert_eq!(delivered().len(), 2, "{:?}", delivered());
    assert!(delivered().iter().all(|message| message.contains(REPEAT_WARNING)), "{:?}", delivered());
    assert_eq!(table.deleted(), [""; 0], "the mesh and the table have to hear of it");
    east.handle_message(message("east-2")).await;
    assert_eq!(delivered().len(), 2, "an agent does not repeat itself");

    // The table is available again. The next agent with the message records its delivery, and another one reads that.
    table.down.store(false, Ordering::SeqCst);
    east.handle_message(message("east-3")).await;
    let neighbour = agent("use1-b", "us-east-1", &table, &messages);
    neighbour.handle_message(message("east-4")).await;
    assert_eq!(delivered().len(), 2, "{:?}", delivered());

    // The quorum is back: the report shows that the notification was already sent.
    let report = handle_with_quorum(&neighbour, "east-5").await;
    assert_eq!(report.sent_by, Some(DirectDelivery::complete("use1-a").into()));
    assert_eq!((table.deleted(), delivered().len()), (vec!["east-5".to_owned()], 2));
}

/// Blocks its first call until it is released.
struct SlowReceiver {
    messages: Messages,
    may_answer: Arc<Semaphore>,
}

#[async_trait]
impl Provider for SlowReceiver {
    async fn observe(&self, _: &Job, _: Option<&str>) -> ResourceObservation {
        ResourceObservation::Ready { before: "{}".to_owned() }
    }

    async fn call(&self, job: &Job, _: &str) -> CallResult {
        let calls = {
            let mut messages = self.messages.lock().expect("no test panics while it holds this");
            messages.push(job.key.clone());
            messages.len()
        };
        if calls == 1 {
            drop(self.may_answer.acquire().await);
        }
        CallResult::Accepted { reference: "ok".to_owned() }
    }
}

#[tokio::test]
async fn an_agent_does_not_notify_people_again_while_a_channel_hangs() {
    let (table, messages, may_answer) =
        (Arc::new(FakeInbox::default()), Messages::default(), Arc::new(Semaphore::new(0)));
    table.down.store(true, Ordering::SeqCst);
    let slow = SlowReceiver { messages: Arc::clone(&messages), may_answer: Arc::clone(&may_answer) };
    let east = EventConsumer { provider: Arc::new(slow), ..agent("use1-a", "us-east-1", &table, &messages) };
    let sent = || messages.lock().expect("no test panics while it holds this").len();
    let again = async {
        while sent() == 0 {
            tokio::task::yield_now().await;
        }
        east.handle_message(message("second")).await;
        may_answer.add_permits(1);
    };
    tokio::join!(east.handle_message(message("first")), again);
    assert_eq!(sent(), 1);
    east.handle_message(message("third")).await;
    assert_eq!(sent(), 1, "people know of it");
}

#[tokio::test]
async fn without_a_quorum_the_first_in_the_table_notifies_people_and_nobody_else() {
    let (table, messages) = (Arc::new(FakeInbox::default()), Messages::default());
    let agents = [agent("use1-a", "us-east-1", &table, &messages), agent("euc1-a", "eu-central-1", &table, &messages)];
    tokio::join!(handle_without_leader(&agents[0], 0), handle_without_leader(&agents[1], 0));
    let delivered = messages.lock().expect("no test panics while it holds this").clone();
    assert!(matches!(&delivered[..], [message] if !message.contains(REPEAT_WARNING)), "{delivered:?}");
}

#[tokio::test]
async fn an_event_from_before_the_loss_of_the_quorum_is_marked_though_the_table_has_no_entry() {
    let (table, messages) = (Arc::new(FakeInbox::default()), Messages::default());
    handle_without_leader(&agent("use1-a", "us-east-1", &table, &messages), 120).await;
    let delivered = messages.lock().expect("no test panics while it holds this").clone();
    assert!(matches!(&delivered[..], [message] if message.contains(REPEAT_WARNING)), "{delivered:?}");
}

#[tokio::test]
async fn without_the_table_an_event_is_marked_only_if_an_agent_may_have_sent_it() {
    for (age, marked) in [(1, false), (120, true)] {
        let (table, messages) = (Arc::new(FakeInbox::default()), Messages::default());
        table.down.store(true, Ordering::SeqCst);
        let agent = agent("use1-a", "us-east-1", &table, &messages);
        let message = InboxMessage { age: Some(Duration::from_secs(age)), ..message("first") };
        let ((), report) = tokio::join!(agent.handle_message(message), acknowledge(&agent));
        assert_eq!(report.details.is_some_and(|facts| facts.possible_repeat), marked, "{age} s old");
    }
}

#[tokio::test]
async fn an_event_that_another_agent_sent_while_it_waited_for_a_leader_is_reported_as_sent() {
    let (table, messages) = (Arc::new(FakeInbox::default()), Messages::default());
    let agent = agent("use1-a", "us-east-1", &table, &messages);
    let mesh = async {
        assert_eq!(agent.reports.all().len(), 1);
        table.confirm("c-1", &DirectDelivery::complete("euc1-a")).await.expect("it answers");
        agent.reports.begin_session();
        acknowledge(&agent).await
    };
    let ((), report) = tokio::join!(agent.handle_message(message("first")), mesh);
    assert_eq!(report.sent_by, Some(DirectDelivery::complete("euc1-a").into()));
}

#[tokio::test]
async fn a_table_that_does_not_answer_keeps_the_event_in_the_queue_and_notifies_nobody_twice() {
    let (table, messages) = (Arc::new(FakeInbox::default()), Messages::default());
    table.down.store(true, Ordering::SeqCst);
    let agent = agent("use1-a", "us-east-1", &table, &messages);
    handle_with_quorum(&agent, "first").await;
    assert_eq!(table.deleted(), [""; 0]);
    table.down.store(false, Ordering::SeqCst);
    handle_with_quorum(&agent, "second").await;
    assert_eq!(table.deleted(), ["second"]);
    assert_eq!(table.claim("c-1", "use1-b").await, Ok(false), "it is in the table");
    assert!(messages.lock().expect("no test panics while it holds this").is_empty(), "the mesh has it sent");
}

#[tokio::test]
async fn an_event_that_the_mesh_has_and_the_table_missed_is_not_sent_again_when_the_quorum_is_lost() {
    let (table, messages) = (Arc::new(FakeInbox::default()), Messages::default());
    table.down.store(true, Ordering::SeqCst);
    let (first, other) =
        (agent("use1-a", "us-east-1", &table, &messages), agent("use1-b", "us-east-1", &table, &messages));
    handle_with_quorum(&first, "first").await;
    handle_without_leader(&first, 120).await;
    first.backfill_table().await;
    table.down.store(false, Ordering::SeqCst);
    first.backfill_table().await;
    handle_without_leader(&other, 240).await;
    assert!(messages.lock().expect("no test panics while it holds this").is_empty());
}

#[tokio::test]
async fn of_two_messages_of_one_event_the_newer_waits_for_the_mesh() {
    let reports = EventReports::default();
    let report = v1::AwsEventReport { id: "c-1".to_owned(), details: None, sent_by: None };
    let ack = async {
        tokio::task::yield_now().await;
        reports.handle_ack(&v1::AwsEventAck { id: "c-1".to_owned(), duplicate: false, retry_later: false });
    };
    let (older, newer, ()) = tokio::join!(reports.commit(report.clone()), reports.commit(report), ack);
    let committed = Some(ReportResult::Committed { duplicate: false });
    assert_eq!((older, newer), (None, committed), "the older one does not wait until it takes the quorum for lost");
}

#[tokio::test]
async fn an_event_that_the_mesh_has_no_room_for_stays_in_the_queue_and_nobody_is_notified_without_the_mesh() {
    let (table, messages) = (Arc::new(FakeInbox::default()), Messages::default());
    let agent = EventConsumer {
        direct_delivery_after: Duration::from_secs(3600),
        ..agent("use1-a", "us-east-1", &table, &messages)
    };
    let full = async {
        let mut changes = agent.reports.changes();
        while agent.reports.all().is_empty() {
            changes.changed().await.expect("the agent owns the sender");
        }
        agent.reports.handle_ack(&v1::AwsEventAck { id: "c-1".to_owned(), duplicate: false, retry_later: true });
    };
    tokio::join!(agent.handle_message(message("first")), full);
    assert_eq!(table.deleted(), [""; 0]);
    assert!(messages.lock().expect("no test panics while it holds this").is_empty());
    handle_with_quorum(&agent, "second").await;
    assert_eq!(table.deleted(), ["second"], "there is room when it comes again");
}
