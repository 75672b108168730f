//! Tracks what the driver must not overtake: commands that are being proposed, and calls that can still arrive.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use mesh_core::controller::late_calls;
use mesh_core::controller::proposals::subject;
use mesh_core::model::ids::ServiceId;
use mesh_core::state::{Command, Fleet};
use tokio::time::Instant;

/// The state that proposing ahead shares with the driver.
#[derive(Default)]
pub struct Ahead {
    /// The proposals of one flight reach the log before those of the next.
    order: Mutex<()>,
    flights: Mutex<Flights>,
    pub calls: Arc<LateCalls>,
}

#[derive(Default)]
struct Flights {
    last: u64,
    /// In the order in which they were proposed. Bounded by the outcomes being committed and the commands that those
    /// make due.
    commands: Vec<(u64, ServiceId, Command)>,
}

impl Ahead {
    /// The steps that flights are opening. Read this before the state: a step that is released in between then appears
    /// in the state.
    pub fn held(&self) -> Vec<String> {
        let flights = lock(&self.flights);
        flights.commands.iter().filter(|(_, _, command)| opens(command)).map(|(_, _, one)| subject(one)).collect()
    }

    /// Hold this while a flight's proposals are handed over.
    pub fn in_order(&self) -> MutexGuard<'_, ()> {
        lock(&self.order)
    }

    /// Returns the flight's number.
    pub fn begin<'c>(&self, service: &ServiceId, commands: impl Iterator<Item = &'c Command>) -> u64 {
        let mut flights = lock(&self.flights);
        flights.last = flights.last.wrapping_add(1);
        let number = flights.last;
        flights.commands.extend(commands.map(|command| (number, service.clone(), command.clone())));
        number
    }

    pub fn end(&self, flight: u64) {
        lock(&self.flights).commands.retain(|(number, _, _)| *number != flight);
    }

    pub fn flying(&self, service: &ServiceId) -> Vec<Command> {
        let flights = lock(&self.flights);
        flights.commands.iter().filter(|(_, of, _)| of == service).map(|(_, _, command)| command.clone()).collect()
    }
}

/// Does the command open a step that is held?
pub fn is_held(command: &Command, held: &[String]) -> bool {
    opens(command) && held.contains(&subject(command))
}

fn opens(command: &Command) -> bool {
    matches!(command, Command::OpenIntent { .. } | Command::Grant { .. })
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Debug)]
pub struct LateCalls {
    origin: Instant,
    calls: Mutex<late_calls::LateCalls>,
}

impl Default for LateCalls {
    fn default() -> Self {
        Self { origin: Instant::now(), calls: Mutex::default() }
    }
}

impl LateCalls {
    pub fn note(&self, fleet: &Fleet, now: Instant) {
        self.lock().note(fleet, now.saturating_duration_since(self.origin));
    }

    /// Must this command wait for a call that can still arrive?
    pub fn bars(&self, fleet: &Fleet, command: &Command, now: Instant) -> bool {
        self.lock().bars(fleet, command, now.saturating_duration_since(self.origin))
    }

    fn lock(&self) -> MutexGuard<'_, late_calls::LateCalls> {
        self.calls.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
