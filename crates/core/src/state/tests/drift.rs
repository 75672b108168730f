//! Invariant FenceStays: what agents read of fences and names, and what the leader makes of it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::{accepted, all_done, outcome, play};
use crate::alerts::{self, Item};
use crate::controller::drift;
use crate::fixtures::{EAST, HASH, WEST, agent, at, fleet, region, service, start};
use crate::health::signal::{FenceState, Reading, Signal};
use crate::health::{Evidence, Observer, Sight};
use crate::state::alert::Kind;
use crate::state::run::OutcomeResult;
use crate::state::{Command, Fleet, Service};

mod fences;
mod names;

const DATABASE: &str = "fence/rds-fence-database";

/// A mesh, its time in seconds, and the newest signal of each agent about each subject.
struct Watched {
    fleet: Fleet,
    now: u64,
    led_since: u64,
    sights: BTreeMap<(&'static str, &'static str), Sight>,
}

impl Watched {
    fn new(change: impl FnOnce(&mut Service)) -> Self {
        let mut fleet = fleet();
        change(fleet.services.get_mut(&service("maip")).expect("the fixture has it"));
        Self { fleet, now: 100, led_since: 0, sights: BTreeMap::new() }
    }

    /// After a failover to the west.
    fn moved(change: impl FnOnce(&mut Service)) -> Self {
        let mut mesh = Self::new(change);
        mesh.apply(&start(&mesh.fleet, WEST));
        mesh.carry_out();
        assert_eq!(mesh.maip().active, region(WEST));
        mesh.now += 100;
        mesh
    }

    fn maip(&self) -> &Service {
        &self.fleet.services[&service("maip")]
    }

    fn apply(&mut self, command: &Command) {
        accepted(&mut self.fleet, at(self.now), command);
    }

    /// A second later, an agent of `place` reports this.
    fn report(&mut self, place: &'static str, subject: &'static str, reading: Reading) {
        self.now += 1;
        let signal = Signal {
            observer: agent(if place == EAST { "east-a" } else { "west-a" }),
            observer_region: region(place),
            service: service("maip"),
            region: region(place),
            subject: subject.to_owned(),
            reading,
            answered: false,
            at: at(self.now),
        };
        let now = at(self.now);
        let sight =
            Sight { signal: Arc::new(signal), observed_at: now, failing_since: None, heard_at: now, alternations: 0 };
        self.sights.insert((place, subject), sight);
    }

    fn read(&mut self, place: &'static str, subject: &'static str, state: FenceState) {
        self.report(place, subject, Reading::Fence { state, open_for: Duration::ZERO });
    }

    /// The fence is seen open in the east, and then in the west.
    fn both_open(&mut self, subject: &'static str) {
        self.read(EAST, subject, FenceState::Open);
        self.read(WEST, subject, FenceState::Open);
    }

    fn due(&self) -> Vec<Command> {
        let observer = |place: &crate::model::ids::RegionId| Observer {
            region: place.clone(),
            heard_at: Some(at(self.now)),
            doubt: None,
        };
        let observers: BTreeMap<_, _> =
            self.fleet.agents.iter().map(|(id, one)| (id.clone(), observer(&one.region))).collect();
        let sights: Vec<Sight> = self.sights.values().cloned().collect();
        let evidence = Evidence::new(at(self.now), at(self.led_since), observers, sights);
        drift::due(&self.fleet, self.maip(), &evidence, &|_| HASH)
    }

    /// Commits what is due until nothing is.
    fn lead(&mut self) {
        for _ in 0..4 {
            self.due().iter().for_each(|command| self.apply(command));
        }
        assert_eq!(self.due(), Vec::new(), "the leader keeps proposing");
    }

    /// Lets agents carry out every open run. Returns the actions with their regions.
    fn carry_out(&mut self) -> Vec<String> {
        let mut done = Vec::new();
        self.now = play(&mut self.fleet, self.now, &[], &mut |fleet, view, job| {
            done.push(format!("{} {}", job.action.name(), job.region));
            all_done(fleet, view, job)
        });
        done
    }

    /// Starts a failover to the west that is held at this action.
    fn held_at(action: &'static str) -> Self {
        let mut mesh = Self::new(|_| {});
        mesh.apply(&start(&mesh.fleet, WEST));
        mesh.now = 100
            + play(&mut mesh.fleet, mesh.now, &[], &mut |_, _, job| {
                let refused = OutcomeResult::Refused { retry: false };
                Some(outcome(if job.action.name() == action { refused } else { OutcomeResult::Done }))
            });
        mesh
    }

    fn alert(&self, kind: Kind) -> Option<Item> {
        alerts::items(&self.fleet, at(self.now)).into_iter().find(|item| item.kind == kind)
    }

    #[track_caller]
    fn assert_alert(&self, kind: Kind, words: &str) {
        let item = self.alert(kind).expect("it needs a person");
        assert!(item.text.contains(words), "{}", item.text);
        assert!(kind.pages() && !self.maip().episodes[&kind].told.is_empty(), "nobody is paged");
    }

    fn is_fencing(&self) -> bool {
        !self.maip().closing.is_empty()
    }
}

fn freeze(until: u64) -> Command {
    Command::Freeze { service: None, until: at(until), by: "ann".to_owned(), reason: "audit".to_owned() }
}

fn arm(armed: bool) -> Command {
    Command::SetArmed { service: service("maip"), armed, writer: None, by: "ann".to_owned() }
}
