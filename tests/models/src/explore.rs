//! The whole space of a scenario, visited by stateright, breadth first: the trace of a violation is a shortest one.

use stateright::{Checker, HasDiscoveries, Model, Property};

use crate::world::{Event, World};

const ONE_WRITER: &str = "at most one region writes";
/// A space in which none of this ever occurs shows nothing.
const SITUATIONS: [(&str, Predicate); 6] = [
    ("a region writes again after an outage", |_, world| world.has_resumed()),
    ("a run is granted", |_, world| world.is_moved()),
    ("a hold goes on", |_, world| world.is_extended() || !world.can_extend()),
    ("a region's right ends", |_, world| world.is_ending()),
    ("a region that was named after a restore writes", |_, world| world.is_named_writer() || !world.can_be_restored()),
    ("a region that was given up is verified as fenced", |_, world| world.is_returned() || !world.can_approve_loss()),
];

type Predicate = fn(&StateSpace, &World) -> bool;

/// What an exploration found.
#[derive(Clone, Debug)]
pub struct Exploration {
    /// Different ones.
    pub states: usize,
    pub transitions: usize,
    /// Events from the first state to the last that was found.
    pub depth: usize,
    /// The events that lead to two writers.
    pub violation: Option<Vec<Event>>,
    /// Situations that never occurred. All of the space has been seen, unless there is a violation.
    pub unreached: Vec<&'static str>,
}

struct StateSpace(World);

impl Model for StateSpace {
    type State = World;
    type Action = Event;

    fn init_states(&self) -> Vec<World> {
        vec![self.0.clone()]
    }

    fn actions(&self, world: &World, events: &mut Vec<Event>) {
        events.extend(world.events());
    }

    fn next_state(&self, world: &World, event: Event) -> Option<World> {
        world.after(&event)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let one_writer: Predicate = |_, world| world.writers() <= 1;
        let situations = SITUATIONS.into_iter().map(|(name, predicate)| Property::sometimes(name, predicate));
        std::iter::once(Property::always(ONE_WRITER, one_writer)).chain(situations).collect()
    }
}

/// Visits every state that can be reached. `None` if there are more transitions than that.
pub fn explore(start: World, transitions_max: usize) -> Option<Exploration> {
    let checker = StateSpace(start).checker().finish_when(HasDiscoveries::AnyFailures);
    let checker = checker.target_state_count(transitions_max).spawn_bfs().join();
    let violation = checker.discovery(ONE_WRITER).map(|path| path.into_actions());
    if violation.is_none() && checker.state_count() >= transitions_max {
        return None;
    }
    let unreached = SITUATIONS.iter().map(|(name, _)| *name).filter(|name| checker.discovery(name).is_none());
    Some(Exploration {
        states: checker.unique_state_count(),
        // No transition leads to the first.
        transitions: checker.state_count().saturating_sub(1),
        depth: checker.max_depth(),
        unreached: unreached.collect(),
        violation,
    })
}
