//! Invariant FenceStays: agents' observations of fences and DNS records, and the leader's response.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::{all_done, assert_accepted, outcome, run_until_idle};
use crate::alerts::{self, AlertCondition};
use crate::controller::drift;
use crate::fixtures::{EAST, HASH, WEST, agent, at, cluster, region, service, start};
use crate::health::signal::{FenceState, Reading, Signal};
use crate::health::{Evidence, Observation, Observer};
use crate::state::alert::AlertKind;
use crate::state::run::OutcomeResult;
use crate::state::{ClusterState, Command, Service};

mod dns;
mod fences;

const DATABASE: &str = "fence/rds-fence-database";

/// A mesh, its time in seconds, and the newest signal of each agent about each subject.
struct DriftHarness {
    cluster: ClusterState,
    now: u64,
    led_since: u64,
    observations: BTreeMap<(&'static str, &'static str), Observation>,
}

impl DriftHarness {
    fn new(change: impl FnOnce(&mut Service)) -> Self {
        let mut cluster = cluster();
        change(cluster.services.get_mut(&service("shop")).expect("the fixture has it"));
        Self { cluster, now: 100, led_since: 0, observations: BTreeMap::new() }
    }

    /// After a failover to the west.
    fn moved(change: impl FnOnce(&mut Service)) -> Self {
        let mut mesh = Self::new(change);
        mesh.apply(&start(&mesh.cluster, WEST));
        mesh.execute();
        assert_eq!(mesh.shop().active, region(WEST));
        mesh.now += 100;
        mesh
    }

    fn shop(&self) -> &Service {
        &self.cluster.services[&service("shop")]
    }

    fn apply(&mut self, command: &Command) {
        assert_accepted(&mut self.cluster, at(self.now), command);
    }

    /// A second later, an agent of `place` reports this.
    fn report(&mut self, region_name: &'static str, subject: &'static str, reading: Reading) {
        self.now += 1;
        let signal = Signal {
            observer: agent(if region_name == EAST { "east-a" } else { "west-a" }),
            observer_region: region(region_name),
            service: service("shop"),
            region: region(region_name),
            subject: subject.to_owned(),
            reading,
            answered: false,
            at: at(self.now),
        };
        let now = at(self.now);
        let observation =
            Observation { signal: Arc::new(signal), observed_at: now, failing_since: None, received_at: now, flaps: 0 };
        self.observations.insert((region_name, subject), observation);
    }

    fn read(&mut self, region_name: &'static str, subject: &'static str, state: FenceState) {
        self.report(region_name, subject, Reading::Fence { state, unfenced_for: Duration::ZERO });
    }

    /// The fence is seen open in the east, and then in the west.
    fn both_unfenced(&mut self, subject: &'static str) {
        self.read(EAST, subject, FenceState::Unfenced);
        self.read(WEST, subject, FenceState::Unfenced);
    }

    fn due(&self) -> Vec<Command> {
        let observer = |region_name: &crate::model::ids::RegionId| Observer {
            region: region_name.clone(),
            last_seen_at: Some(at(self.now)),
            degradation: None,
        };
        let observers: BTreeMap<_, _> =
            self.cluster.agents.iter().map(|(id, record)| (id.clone(), observer(&record.region))).collect();
        let observations: Vec<Observation> = self.observations.values().cloned().collect();
        let evidence = Evidence::new(at(self.now), at(self.led_since), observers, observations);
        drift::due(&self.cluster, self.shop(), &evidence, &|_| HASH)
    }

    /// Commits what is due until nothing is.
    fn run_leader(&mut self) {
        for _ in 0..4 {
            self.due().iter().for_each(|command| self.apply(command));
        }
        assert_eq!(self.due(), Vec::new(), "the leader keeps proposing");
    }

    /// Lets agents execute every open run. Returns the actions with their regions.
    fn execute(&mut self) -> Vec<String> {
        let mut done = Vec::new();
        self.now = run_until_idle(&mut self.cluster, self.now, &[], &mut |cluster, view, job| {
            done.push(format!("{} {}", job.action.name(), job.region));
            all_done(cluster, view, job)
        });
        done
    }

    /// Starts a failover to the west that is blocked at this action.
    fn blocked_at(action: &'static str) -> Self {
        let mut mesh = Self::new(|_| {});
        mesh.apply(&start(&mesh.cluster, WEST));
        mesh.now = 100
            + run_until_idle(&mut mesh.cluster, mesh.now, &[], &mut |_, _, job| {
                let refused = OutcomeResult::Refused { retry: false };
                Some(outcome(if job.action.name() == action { refused } else { OutcomeResult::Done }))
            });
        mesh
    }

    fn alert(&self, kind: AlertKind) -> Option<AlertCondition> {
        alerts::conditions(&self.cluster, at(self.now)).into_iter().find(|condition| condition.kind == kind)
    }

    #[track_caller]
    fn assert_alert(&self, kind: AlertKind, expected_text: &str) {
        let condition = self.alert(kind).expect("it needs a person");
        assert!(condition.text.contains(expected_text), "{}", condition.text);
        assert!(kind.pages() && !self.shop().alerts[&kind].deliveries.is_empty(), "nobody is paged");
    }

    fn is_fencing(&self) -> bool {
        !self.shop().fence_runs.is_empty()
    }
}

fn freeze(until: u64) -> Command {
    Command::Freeze { service: None, until: at(until), by: "ann".to_owned(), reason: "audit".to_owned() }
}

fn set_enabled(enabled: bool) -> Command {
    Command::SetEnabled { service: service("shop"), enabled, writer: None, by: "ann".to_owned() }
}
