//! The source of AWS Health events.

use std::time::Duration;

use async_trait::async_trait;
use mesh_core::state::aws_event::intake::ClaimState;
use mesh_core::state::aws_event::{AwsEventDetails, DirectDelivery};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InboxMessage {
    pub receipt: String,
    /// The event's `communicationId` and its details, or why the message is not a valid event.
    pub event: Result<(String, AwsEventDetails), String>,
    /// The time since AWS published the event, by this host's clock. `None` if the event has no time, or one in the
    /// future.
    pub age: Option<Duration>,
}

/// The external calls that an agent makes for these events. Errors are messages for people.
#[async_trait]
pub trait Inbox: Send + Sync {
    /// Waits for up to 20 s.
    async fn receive(&self) -> Result<Vec<InboxMessage>, String>;
    async fn delete(&self, receipt: &str) -> Result<(), String>;
    /// Looks up in the table who notified people without the mesh.
    async fn lookup(&self, id: &str) -> Result<ClaimState, String>;
    /// Adds an event that the mesh has committed to the table, unless it is already there.
    async fn record(&self, id: &str) -> Result<(), String>;
    /// Adds the event for an agent that is about to notify people without the mesh. Returns false if it was already
    /// there.
    async fn claim(&self, id: &str, agent: &str) -> Result<bool, String>;
    /// Records that the agent has notified people.
    async fn confirm(&self, id: &str, sent_by: &DirectDelivery) -> Result<(), String>;
    /// Removes the agent's claim, because it could not notify anybody.
    async fn release(&self, id: &str, agent: &str) -> Result<(), String>;
    fn has_table(&self) -> bool;
}
