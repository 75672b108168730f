//! What an agent does with one message of the queue of AWS Health events, step by step. Pure; a task of the agent is
//! its shell.
//!
//! The mesh decides who notifies people. If it does not answer, the table does: the agent that claims the event there
//! notifies people itself, and confirms it. If neither answers, each agent that has the event notifies them, marked as
//! a possible repeat; so does one that finds a claim which nobody confirmed.
//!
//! The quorum and the table can also fail one after the other, so that neither knows what was sent via the other. The
//! event's age shows whether that is possible, and the notification is then marked as a possible repeat. In each
//! receiver, at most one notification of an event is unmarked.

use std::time::Duration;

use crate::state::aws_event::DirectDelivery;

/// After this time without the mesh's answer people are notified without it. An election takes a few seconds.
pub const DIRECT_DELIVERY_AFTER: Duration = Duration::from_secs(45);
/// Longer than an agent takes to notify people without the mesh.
pub const ABANDONED_AFTER: Duration = Duration::from_secs(110);
/// How often an agent tries to enter the events that the mesh has and the table lacks. Until they are in the table, a loss of the
/// quorum makes other agents send them again.
pub const BACKFILL_INTERVAL: Duration = Duration::from_secs(5);
/// No agent has sent a younger event without the mesh. The rest of [`DIRECT_DELIVERY_AFTER`] allows for a clock that is behind.
const LOOKUP_AGE_MIN: Duration = Duration::from_secs(20);
/// A leader may accept events for this long after an agent's last contact with one: the agent needs some seconds to
/// find a new leader.
const LEADER_DISCOVERY_TIME: Duration = Duration::from_secs(10);

/// The processing state of one message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Intake {
    has_table: bool,
    /// Who notified people without the mesh, as far as this agent knows.
    sent_by: Option<DirectDelivery>,
    /// The agent that claimed the event was lost before it confirmed anything.
    is_abandoned: bool,
    /// The mesh has committed the event, as far as this agent knows.
    is_committed: bool,
    /// This agent has claimed the event for this message.
    has_claimed: bool,
    /// It has waited for a leader. Other agents may still wait, and be about to claim the event.
    has_waited: bool,
}

/// The agent's clock readings at the time of a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IntakeAges {
    /// Since AWS published the event. [`Duration::MAX`] if that is not known.
    pub event: Duration,
    /// Since a leader last answered this agent. Zero if none ever has.
    pub leader_silence: Duration,
}

/// What the agent remembers of the event from an earlier message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IntakeHistory {
    /// It has notified people without the mesh.
    pub sent_by: Option<DirectDelivery>,
    /// Another agent had claimed the event long enough ago to have confirmed it since.
    pub claimed: bool,
    /// The mesh has committed the event, and the table did not answer then.
    pub is_committed: bool,
}

/// What the table records about who notified people without the mesh.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClaimState {
    Unclaimed,
    /// An agent is about to notify people, or was lost while it did.
    Claimed,
    /// The claim is older than [`ABANDONED_AFTER`].
    Abandoned,
    Sent(DirectDelivery),
}

/// What the agent does next. Its result is a [`IntakeResult`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IntakeAction {
    /// Query the table for who notified people without the mesh.
    Lookup,
    /// Report the event to the mesh, and wait for its answer. `repeated`: people may know of it.
    Report { sent_by: Option<DirectDelivery>, repeated: bool },
    /// Enter the event into the table, for other programs.
    Insert,
    /// Enter it as the agent that is about to notify people.
    Claim,
    /// Notify people.
    Notify { repeated: bool },
    /// Enter it as notified by this agent.
    Confirm { sent_by: DirectDelivery },
    /// Remove this agent's claim.
    ReleaseClaim,
    /// The message is fully processed.
    Delete,
    /// The message will be redelivered. `claimed`: remember that another agent had claimed the event.
    Requeue { claimed: bool },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IntakeResult {
    /// None: the table did not answer.
    Lookup(Option<ClaimState>),
    /// The mesh has committed the event.
    Committed,
    /// The agent has found a leader, and another one may have notified people since the table was queried.
    Outdated,
    /// A newer message of the same event has replaced this one, or the mesh has no room for it yet.
    Replaced,
    /// The mesh did not answer in time. After a restart without a quorum an agent knows no receivers.
    Timeout { has_channels: bool },
    /// Whether the table has the event.
    Inserted(bool),
    /// Whether this agent was the first. None: the table did not answer.
    Claimed(Option<bool>),
    /// `None` if the notification certainly reached nobody.
    Notified(Option<DirectDelivery>),
    /// The claim was confirmed or removed, or the table did not answer.
    Settled,
}

impl Intake {
    pub fn begin(has_table: bool, history: IntakeHistory, ages: IntakeAges) -> (Self, IntakeAction) {
        let IntakeHistory { sent_by, claimed, is_committed } = history;
        let intake =
            Self { has_table, sent_by, is_abandoned: claimed, is_committed, has_claimed: false, has_waited: false };
        let action = intake.lookup_or_report(ages);
        (intake, action)
    }

    pub fn next(&mut self, result: IntakeResult, ages: IntakeAges) -> IntakeAction {
        match result {
            IntakeResult::Lookup(None) => self.report(true),
            IntakeResult::Lookup(Some(ClaimState::Claimed)) if !self.is_abandoned => {
                IntakeAction::Requeue { claimed: true }
            }
            IntakeResult::Lookup(Some(claim)) => {
                self.is_abandoned = matches!(claim, ClaimState::Claimed | ClaimState::Abandoned);
                self.sent_by = if let ClaimState::Sent(agent) = claim { Some(agent) } else { None };
                self.report(self.is_abandoned || self.has_waited)
            }
            IntakeResult::Outdated => {
                self.has_waited = true;
                self.lookup_or_report(ages)
            }
            IntakeResult::Committed if self.has_table => IntakeAction::Insert,
            IntakeResult::Committed | IntakeResult::Inserted(true) => IntakeAction::Delete,
            // The mesh has notified people, or will.
            IntakeResult::Timeout { .. } if self.is_committed => IntakeAction::Insert,
            IntakeResult::Timeout { has_channels } => self.deliver_directly(has_channels),
            IntakeResult::Claimed(Some(true)) => {
                self.has_claimed = true;
                IntakeAction::Notify { repeated: ages.may_be_committed() }
            }
            IntakeResult::Claimed(Some(false)) => IntakeAction::Requeue { claimed: true },
            IntakeResult::Claimed(None) => IntakeAction::Notify { repeated: true },
            IntakeResult::Notified(Some(sent_by)) if self.has_table => IntakeAction::Confirm { sent_by },
            // Another agent has to notify people.
            IntakeResult::Notified(None) if self.has_claimed => IntakeAction::ReleaseClaim,
            IntakeResult::Notified(_)
            | IntakeResult::Inserted(false)
            | IntakeResult::Replaced
            | IntakeResult::Settled => IntakeAction::Requeue { claimed: false },
        }
    }

    fn lookup_or_report(&self, ages: IntakeAges) -> IntakeAction {
        let may_be_sent = self.has_table && self.sent_by.is_none() && ages.event >= LOOKUP_AGE_MIN;
        if may_be_sent { IntakeAction::Lookup } else { self.report(false) }
    }

    fn report(&self, repeated: bool) -> IntakeAction {
        IntakeAction::Report { sent_by: self.sent_by.clone(), repeated: repeated || self.sent_by.is_some() }
    }

    fn deliver_directly(&self, has_channels: bool) -> IntakeAction {
        match &self.sent_by {
            // The event is reported to the mesh when the message is redelivered. Until then the queue's other agents
            // read the table, which may not have answered when people were notified.
            Some(agent) if self.has_table => IntakeAction::Confirm { sent_by: agent.clone() },
            None if has_channels && self.has_table && !self.is_abandoned => IntakeAction::Claim,
            None if has_channels => IntakeAction::Notify { repeated: true },
            // The message may be redelivered to an agent that knows the receivers.
            Some(_) | None => IntakeAction::Requeue { claimed: false },
        }
    }
}

impl IntakeAges {
    /// The event existed while there was a quorum. The mesh may have sent it, though the table has no entry.
    fn may_be_committed(self) -> bool {
        self.leader_silence < self.event.saturating_add(LEADER_DISCOVERY_TIME)
    }
}
