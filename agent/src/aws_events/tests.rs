//! What an agent does with an event while there is no quorum.

use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use mesh_core::manifest::{
    Channel, Manifest, Notice, Objectives, Outlet, Payload, Policy, RegionRole, Severity, WriterMode,
};
use mesh_core::model::ids::ServiceId;
use mesh_core::state::aws_event::intake::Known;
use mesh_core::state::aws_event::{MissedChannel, REPEAT_WARNING};

use mesh_core::plan::Action;

use super::*;

/// The table, and the queue.
#[derive(Default)]
struct Table {
    entries: Mutex<BTreeMap<String, Known>>,
    /// It answers nothing.
    down: AtomicBool,
    /// Messages that left the queue.
    deleted: Mutex<Vec<String>>,
}

impl Table {
    fn entries(&self) -> Result<MutexGuard<'_, BTreeMap<String, Known>>, String> {
        match self.down.load(Ordering::SeqCst) {
            true => Err("it is throttled".to_owned()),
            false => Ok(self.entries.lock().expect("no test panics while it holds this")),
        }
    }

    fn add(&self, id: &str, known: Known) -> Result<bool, String> {
        let mut entries = self.entries()?;
        let is_new = !entries.contains_key(id);
        entries.entry(id.to_owned()).or_insert(known);
        Ok(is_new)
    }

    fn deleted(&self) -> Vec<String> {
        self.deleted.lock().expect("no test panics while it holds this").clone()
    }
}

#[async_trait]
impl Inbox for Table {
    async fn receive(&self) -> Result<Vec<Received>, String> {
        Ok(Vec::new())
    }

    async fn delete(&self, receipt: &str) -> Result<(), String> {
        self.deleted.lock().expect("no test panics while it holds this").push(receipt.to_owned());
        Ok(())
    }

    async fn known(&self, id: &str) -> Result<Known, String> {
        Ok(self.entries()?.get(id).cloned().unwrap_or(Known::Nobody))
    }

    async fn enter(&self, id: &str) -> Result<(), String> {
        self.add(id, Known::Nobody).map(drop)
    }

    async fn claim(&self, id: &str, _: &str) -> Result<bool, String> {
        self.add(id, Known::Claimed)
    }

    async fn confirm(&self, id: &str, sent_by: &SentBy) -> Result<(), String> {
        self.entries()?.insert(id.to_owned(), Known::Sent(sent_by.clone()));
        Ok(())
    }

    async fn take_back(&self, id: &str, _: &str) -> Result<(), String> {
        self.entries()?.retain(|known, state| known != id || *state != Known::Claimed);
        Ok(())
    }

    fn has_table(&self) -> bool {
        true
    }
}

/// Every call to a receiver ends like this.
struct Receiver {
    result: CallResult,
    heard: Said,
}

/// The messages that people got.
type Said = Arc<Mutex<Vec<String>>>;

#[async_trait]
impl Provider for Receiver {
    async fn observe(&self, _: &Job, _: Option<&str>) -> Observation {
        Observation::Ready { before: "{}".to_owned() }
    }

    async fn call(&self, job: &Job, _: &str) -> CallResult {
        let Action::Notify { alert, .. } = &job.action else { panic!("{job:?} is no notice to a webhook") };
        self.heard.lock().expect("no test panics while it holds this").push(alert.message.clone());
        self.result.clone()
    }
}

fn region() -> RegionId {
    RegionId::new("us-east-1").expect("a name")
}

fn watched() -> Watched {
    let second = Duration::from_secs(1);
    let outlet = Outlet::Webhook { payload: Payload::Slack, secret: "chat-url".to_owned() };
    let manifest = Manifest {
        service: ServiceId::new("maip").expect("a name"),
        description: String::new(),
        writer: WriterMode::Single,
        regions: BTreeMap::from([(region(), RegionRole::Primary)]),
        standbys: BTreeMap::new(),
        depends_on: BTreeSet::new(),
        objectives: Objectives { rto: second, rpo: second, protected_again: None },
        checks: Vec::new(),
        resources: Vec::new(),
        traffic: Vec::new(),
        verify: Vec::new(),
        notices: vec![Notice {
            name: "chat".to_owned(),
            severity: Severity::Info,
            repeat: None,
            channel: Channel::Outlet(outlet),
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
    Watched { manifest, active: region() }
}

fn events(table: &Arc<Table>, watched: Vec<Watched>, result: CallResult) -> Events {
    Events {
        agent: AgentId::new("use1-a").expect("a name"),
        region: region(),
        inbox: Arc::clone(table) as Arc<dyn Inbox>,
        provider: Arc::new(Receiver { result, heard: Said::default() }),
        reports: Arc::default(),
        watched: watch::Sender::new(Arc::new(watched)).subscribe(),
        alone: Mutex::default(),
        alone_after: Duration::from_millis(50),
    }
}

/// An agent with the channel of [`watched`], whose messages are kept in `heard`.
fn agent(name: &str, place: &str, table: &Arc<Table>, heard: &Said) -> Events {
    let result = CallResult::Accepted { reference: "ok".to_owned() };
    Events {
        agent: AgentId::new(name).expect("a name"),
        region: RegionId::new(place).expect("a name"),
        provider: Arc::new(Receiver { result: result.clone(), heard: Arc::clone(heard) }),
        ..events(table, vec![watched()], result)
    }
}

fn message(receipt: &str) -> Received {
    Received { receipt: receipt.to_owned(), event: Ok(("c-1".to_owned(), AwsFacts::default())), age: None }
}

/// The agent has heard no leader for a minute, and the event is `age` seconds old.
async fn take_without_leader(events: &Events, age: u64) {
    let heard = Instant::now().checked_sub(Duration::from_secs(60));
    *events.reports.leader_heard.lock().expect("no test panics while it holds this") = heard;
    events.take(Received { age: Some(Duration::from_secs(age)), ..message("first") }).await;
}

/// The mesh has a quorum again: it takes what the agent reports. Returns the report.
async fn answered(events: &Events, receipt: &str) -> v1::AwsEventReport {
    tokio::join!(events.take(message(receipt)), answer(events)).1
}

async fn answer(events: &Events) -> v1::AwsEventReport {
    let mut changes = events.reports.changes();
    let report = loop {
        match events.reports.all().pop() {
            Some(report) => break report,
            None => changes.changed().await.expect("the agent owns the sender"),
        }
    };
    events.reports.hear(&v1::AwsEventNoted { id: report.id.clone(), duplicate: false, later: false });
    report
}

#[tokio::test]
async fn an_event_counts_as_sent_only_if_people_may_have_heard_of_it() {
    let text = || "its answer".to_owned();
    let chat = MissedChannel { service: "maip".parse().expect("a name"), step: "notify-chat".parse().expect("a name") };
    let sent = |missed| Some(SentBy { missed, ..SentBy::complete("use1-a") });
    for (knows_channels, result, sent_by) in [
        (true, CallResult::Accepted { reference: text() }, sent(Vec::new())),
        (true, CallResult::Unknown { reason: text() }, sent(vec![chat])),
        (true, CallResult::Rejected { reason: text() }, None),
        (false, CallResult::Accepted { reference: text() }, None),
    ] {
        let table = Arc::new(Table::default());
        let watched = if knows_channels { vec![watched()] } else { Vec::new() };
        let events = events(&table, watched, result.clone());
        events.take(message("first")).await;
        let case = format!("{result:?}, knows channels: {knows_channels}");
        let wanted = sent_by.clone().map_or(Known::Nobody, Known::Sent);
        assert_eq!(table.known("c-1").await, Ok(wanted), "{case}");
        assert_eq!(table.claim("c-1", "use1-b").await, Ok(sent_by.is_none()), "{case}: another agent notifies people");
    }
}

#[tokio::test]
async fn with_neither_quorum_nor_table_each_region_notifies_people_once_and_says_that_it_may_be_repeated() {
    let (table, heard) = (Arc::new(Table::default()), Said::default());
    let said = || heard.lock().expect("no test panics while it holds this").clone();
    table.down.store(true, Ordering::SeqCst);
    let (east, central) =
        (agent("use1-a", "us-east-1", &table, &heard), agent("euc1-a", "eu-central-1", &table, &heard));
    tokio::join!(east.take(message("east-1")), central.take(message("central-1")));
    assert_eq!(said().len(), 2, "{:?}", said());
    assert!(said().iter().all(|message| message.contains(REPEAT_WARNING)), "{:?}", said());
    assert_eq!(table.deleted(), [""; 0], "the mesh and the table have to hear of it");
    east.take(message("east-2")).await;
    assert_eq!(said().len(), 2, "an agent does not repeat itself");

    // The table answers again. The agent that has the message next enters what it did, and another one reads it there.
    table.down.store(false, Ordering::SeqCst);
    east.take(message("east-3")).await;
    let neighbour = agent("use1-b", "us-east-1", &table, &heard);
    neighbour.take(message("east-4")).await;
    assert_eq!(said().len(), 2, "{:?}", said());

    // The quorum is back: it hears that people know of the event.
    let report = answered(&neighbour, "east-5").await;
    assert_eq!(report.sent_by, Some(SentBy::complete("use1-a").into()));
    assert_eq!((table.deleted(), said().len()), (vec!["east-5".to_owned()], 2));
}

/// Answers its first call only when it may.
struct Slow {
    heard: Said,
    may_answer: Arc<Semaphore>,
}

#[async_trait]
impl Provider for Slow {
    async fn observe(&self, _: &Job, _: Option<&str>) -> Observation {
        Observation::Ready { before: "{}".to_owned() }
    }

    async fn call(&self, job: &Job, _: &str) -> CallResult {
        let calls = {
            let mut heard = self.heard.lock().expect("no test panics while it holds this");
            heard.push(job.key.clone());
            heard.len()
        };
        if calls == 1 {
            drop(self.may_answer.acquire().await);
        }
        CallResult::Accepted { reference: "ok".to_owned() }
    }
}

#[tokio::test]
async fn an_agent_does_not_notify_people_again_while_a_channel_hangs() {
    let (table, heard, may_answer) = (Arc::new(Table::default()), Said::default(), Arc::new(Semaphore::new(0)));
    table.down.store(true, Ordering::SeqCst);
    let slow = Slow { heard: Arc::clone(&heard), may_answer: Arc::clone(&may_answer) };
    let east = Events { provider: Arc::new(slow), ..agent("use1-a", "us-east-1", &table, &heard) };
    let sent = || heard.lock().expect("no test panics while it holds this").len();
    let again = async {
        while sent() == 0 {
            tokio::task::yield_now().await;
        }
        east.take(message("second")).await;
        may_answer.add_permits(1);
    };
    tokio::join!(east.take(message("first")), again);
    assert_eq!(sent(), 1);
    east.take(message("third")).await;
    assert_eq!(sent(), 1, "people know of it");
}

#[tokio::test]
async fn without_a_quorum_the_first_in_the_table_notifies_people_and_nobody_else() {
    let (table, heard) = (Arc::new(Table::default()), Said::default());
    let agents = [agent("use1-a", "us-east-1", &table, &heard), agent("euc1-a", "eu-central-1", &table, &heard)];
    tokio::join!(take_without_leader(&agents[0], 0), take_without_leader(&agents[1], 0));
    let said = heard.lock().expect("no test panics while it holds this").clone();
    assert!(matches!(&said[..], [message] if !message.contains(REPEAT_WARNING)), "{said:?}");
}

#[tokio::test]
async fn an_event_from_before_the_loss_of_the_quorum_is_marked_though_the_table_has_no_entry() {
    let (table, heard) = (Arc::new(Table::default()), Said::default());
    take_without_leader(&agent("use1-a", "us-east-1", &table, &heard), 120).await;
    let said = heard.lock().expect("no test panics while it holds this").clone();
    assert!(matches!(&said[..], [message] if message.contains(REPEAT_WARNING)), "{said:?}");
}

#[tokio::test]
async fn without_the_table_an_event_is_marked_only_if_an_agent_may_have_sent_it() {
    for (age, marked) in [(1, false), (120, true)] {
        let (table, heard) = (Arc::new(Table::default()), Said::default());
        table.down.store(true, Ordering::SeqCst);
        let agent = agent("use1-a", "us-east-1", &table, &heard);
        let message = Received { age: Some(Duration::from_secs(age)), ..message("first") };
        let ((), report) = tokio::join!(agent.take(message), answer(&agent));
        assert_eq!(report.facts.is_some_and(|facts| facts.possible_repeat), marked, "{age} s old");
    }
}

#[tokio::test]
async fn an_event_that_another_agent_sent_while_it_waited_for_a_leader_is_reported_as_sent() {
    let (table, heard) = (Arc::new(Table::default()), Said::default());
    let agent = agent("use1-a", "us-east-1", &table, &heard);
    let mesh = async {
        assert_eq!(agent.reports.all().len(), 1);
        table.confirm("c-1", &SentBy::complete("euc1-a")).await.expect("it answers");
        agent.reports.begin_session();
        answer(&agent).await
    };
    let ((), report) = tokio::join!(agent.take(message("first")), mesh);
    assert_eq!(report.sent_by, Some(SentBy::complete("euc1-a").into()));
}

#[tokio::test]
async fn a_table_that_does_not_answer_keeps_the_event_in_the_queue_and_notifies_nobody_twice() {
    let (table, heard) = (Arc::new(Table::default()), Said::default());
    table.down.store(true, Ordering::SeqCst);
    let agent = agent("use1-a", "us-east-1", &table, &heard);
    answered(&agent, "first").await;
    assert_eq!(table.deleted(), [""; 0]);
    table.down.store(false, Ordering::SeqCst);
    answered(&agent, "second").await;
    assert_eq!(table.deleted(), ["second"]);
    assert_eq!(table.claim("c-1", "use1-b").await, Ok(false), "it is in the table");
    assert!(heard.lock().expect("no test panics while it holds this").is_empty(), "the mesh has it sent");
}

#[tokio::test]
async fn an_event_that_the_mesh_has_and_the_table_missed_is_not_sent_again_when_the_quorum_is_lost() {
    let (table, heard) = (Arc::new(Table::default()), Said::default());
    table.down.store(true, Ordering::SeqCst);
    let (first, other) = (agent("use1-a", "us-east-1", &table, &heard), agent("use1-b", "us-east-1", &table, &heard));
    answered(&first, "first").await;
    take_without_leader(&first, 120).await;
    first.fill_table().await;
    table.down.store(false, Ordering::SeqCst);
    first.fill_table().await;
    take_without_leader(&other, 240).await;
    assert!(heard.lock().expect("no test panics while it holds this").is_empty());
}

#[tokio::test]
async fn of_two_messages_of_one_event_the_newer_waits_for_the_mesh() {
    let reports = Reports::default();
    let report = v1::AwsEventReport { id: "c-1".to_owned(), facts: None, sent_by: None };
    let noted = async {
        tokio::task::yield_now().await;
        reports.hear(&v1::AwsEventNoted { id: "c-1".to_owned(), duplicate: false, later: false });
    };
    let (older, newer, ()) = tokio::join!(reports.commit(report.clone()), reports.commit(report), noted);
    let committed = Some(Answer::Committed { duplicate: false });
    assert_eq!((older, newer), (None, committed), "the older one does not wait until it takes the quorum for lost");
}

#[tokio::test]
async fn an_event_that_the_mesh_has_no_room_for_stays_in_the_queue_and_nobody_is_notified_without_the_mesh() {
    let (table, heard) = (Arc::new(Table::default()), Said::default());
    let agent = Events { alone_after: Duration::from_secs(3600), ..agent("use1-a", "us-east-1", &table, &heard) };
    let full = async {
        let mut changes = agent.reports.changes();
        while agent.reports.all().is_empty() {
            changes.changed().await.expect("the agent owns the sender");
        }
        agent.reports.hear(&v1::AwsEventNoted { id: "c-1".to_owned(), duplicate: false, later: true });
    };
    tokio::join!(agent.take(message("first")), full);
    assert_eq!(table.deleted(), [""; 0]);
    assert!(heard.lock().expect("no test panics while it holds this").is_empty());
    answered(&agent, "second").await;
    assert_eq!(table.deleted(), ["second"], "there is room when it comes again");
}
