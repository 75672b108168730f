//! Tracks what the driver must not overtake: commands that are being proposed, and calls that can still arrive.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use mesh_core::controller::late_calls;
use mesh_core::controller::proposals::subject;
use mesh_core::model::ids::ServiceId;
use mesh_core::state::{ClusterState, Command};
use tokio::time::Instant;

/// The state that pipelining shares with the driver.
#[derive(Default)]
pub struct InFlightProposals {
    /// The proposals of one batch reach the log before those of the next.
    order: Mutex<()>,
    batches: Mutex<Batches>,
    pub calls: Arc<LateCalls>,
}

#[derive(Default)]
struct Batches {
    last: u64,
    /// In the order in which they were proposed. Bounded by the outcomes being committed and the commands that those
    /// make due.
    commands: Vec<(u64, ServiceId, Command)>,
}

impl InFlightProposals {
    /// The steps that batches are opening. Read this before the state: a step that is released in between then appears
    /// in the state.
    pub fn reserved_steps(&self) -> Vec<String> {
        let batches = lock(&self.batches);
        batches
            .commands
            .iter()
            .filter(|(_, _, command)| starts_step(command))
            .map(|(_, _, pending)| subject(pending))
            .collect()
    }

    /// Hold this while a batch's proposals are handed over.
    pub fn lock_order(&self) -> MutexGuard<'_, ()> {
        lock(&self.order)
    }

    /// Returns the batch's number.
    pub fn begin<'c>(&self, service: &ServiceId, commands: impl Iterator<Item = &'c Command>) -> u64 {
        let mut batches = lock(&self.batches);
        batches.last = batches.last.wrapping_add(1);
        let number = batches.last;
        batches.commands.extend(commands.map(|command| (number, service.clone(), command.clone())));
        number
    }

    pub fn end(&self, batch: u64) {
        lock(&self.batches).commands.retain(|(number, _, _)| *number != batch);
    }

    pub fn in_flight(&self, service: &ServiceId) -> Vec<Command> {
        let batches = lock(&self.batches);
        batches
            .commands
            .iter()
            .filter(|(_, owner, _)| owner == service)
            .map(|(_, _, command)| command.clone())
            .collect()
    }
}

/// Whether the command opens a reserved step.
pub fn is_reserved(command: &Command, reserved: &[String]) -> bool {
    starts_step(command) && reserved.contains(&subject(command))
}

fn starts_step(command: &Command) -> bool {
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
    pub fn observe(&self, cluster: &ClusterState, now: Instant) {
        self.lock().update(cluster, now.saturating_duration_since(self.origin));
    }

    /// Must this command wait for a call that can still arrive?
    pub fn blocks(&self, cluster: &ClusterState, command: &Command, now: Instant) -> bool {
        self.lock().blocks(cluster, command, now.saturating_duration_since(self.origin))
    }

    fn lock(&self) -> MutexGuard<'_, late_calls::LateCalls> {
        self.calls.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
