//! Jobs and records for this crate's own tests.

pub mod scripted;
pub mod sim;

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mesh_core::kinds::rds::RdsStep;
use mesh_core::model::ids::{Generation, IntentSeq, RegionId, RunId, ServiceId, StepId, Token};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::job::Job;
use mesh_core::plan::{Action, Direction, ResourceStep, RetryPolicy};

use crate::clock::{Clock, ClockReading};
use crate::journal::{JournalEvent, JournalRecord};

pub fn job(generation: u64, seq: u64) -> Job {
    let run = format!("shop-g{generation}");
    Job {
        service: ServiceId::new("shop").expect("a name"),
        run: RunId::new(&run).expect("a name"),
        step: StepId::new(format!("rds-reboot-{seq}")).expect("a name"),
        direction: Direction::Forward,
        token: Token { generation: Generation(generation), intent: IntentSeq(seq) },
        key: format!("{run}/rds-reboot-{seq}"),
        region: RegionId::new("us-east-1").expect("a name"),
        action: Action::Resource(ResourceStep::Rds(RdsStep::Reboot { instance: "db".to_owned() })),
        time_left: Duration::from_secs(300),
        retry: RetryPolicy {
            attempts_max: 5,
            backoff_min: Duration::from_millis(200),
            backoff_max: Duration::from_secs(5),
        },
        maybe_sent_since: None,
        mesh_time: None,
        retried_by_person: false,
        evidence: BTreeMap::new(),
    }
}

/// A notification of the same service, beside its runs.
pub fn notification(generation: u64, seq: u64) -> Job {
    let job = job(generation, seq);
    let (topic_arn, text) = ("arn:aws:sns:us-east-1:123456789012:oncall".to_owned(), "shop is down".to_owned());
    Job {
        run: mesh_core::alerts::notification::notification_run_id(&job.service).expect("a name"),
        step: StepId::new("sns-notify-oncall").expect("a name"),
        key: format!("shop/blocked/sns-notify-oncall/{seq}"),
        action: Action::SnsNotify { topic_arn, subject: text.clone(), message: text, possible_repeat: false },
        ..job
    }
}

pub fn record(at: u64, event: JournalEvent) -> JournalRecord {
    JournalRecord { at: Timestamp::from_millis(at), event }
}

/// A clock that advances only when a test moves it; a sleep advances it at once.
#[derive(Default)]
pub struct FakeClock(Mutex<ClockReading>);

impl FakeClock {
    pub fn new() -> Arc<Self> {
        let start = Duration::from_secs(1_000_000);
        Arc::new(Self(Mutex::new(ClockReading { boottime: start, monotonic: start, realtime: start })))
    }

    pub fn advance(&self, by: Duration) {
        let mut now = self.0.lock().expect("no test panics while it holds this");
        now.boottime += by;
        now.monotonic += by;
        now.realtime += by;
    }
}

struct FakeSleep {
    clock: Arc<FakeClock>,
    duration: Duration,
}

impl FakeSleep {
    async fn run(self) {
        // Others may go first: what is ready now happens before time passes.
        for _ in 0..8 {
            tokio::task::yield_now().await;
        }
        self.clock.advance(self.duration);
    }
}

/// A clock whose sleeps return at once.
#[derive(Clone)]
pub struct FastClock(pub Arc<FakeClock>);

impl Clock for FastClock {
    fn stamp(&self) -> ClockReading {
        self.0.stamp()
    }

    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(FakeSleep { clock: Arc::clone(&self.0), duration }.run())
    }
}

impl Clock for FakeClock {
    fn stamp(&self) -> ClockReading {
        *self.0.lock().expect("no test panics while it holds this")
    }

    fn sleep(&self, _: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(std::future::pending())
    }
}
