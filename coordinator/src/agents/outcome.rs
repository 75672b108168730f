//! Handles an agent's report of how an intent ended. The outcome is committed first and acknowledged afterwards.

use mesh_core::alerts::notification::{self, DeliveryState};
use mesh_core::model::ids::{AgentId, IntentSeq, RunId, ServiceId, StepId};
use mesh_core::model::step_output::StepOutput;
use mesh_core::plan::Direction;
use mesh_core::state::run::{Outcome, OutcomeResult};
use mesh_core::state::{ClusterState, Command, Reply};
use mesh_proto::v1;
use tonic::Status;
use tracing::{info, warn};

use crate::node::Node;
use crate::{pipelining, refusal};

/// The most rejected recipients of a mail that are recorded.
const REJECTED_MAX: usize = 16;
/// The longest address that SMTP allows (RFC 5321, 4.5.3.1.3).
const ADDRESS_LEN_MAX: usize = 254;

/// A report, decoded.
#[derive(Clone, Debug)]
pub struct OutcomeReport {
    service: String,
    run: RunId,
    step: StepId,
    direction: Direction,
    seq: IntentSeq,
    outcome: Outcome,
}

/// The status of the reported intent in the replicated state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum IntentStatus {
    Open,
    /// A leader that had lost the agent finished the intent as unknown; the agent may know the outcome.
    OutcomeUnknown,
    Finished,
    /// The intent belongs to another agent.
    OtherAgent,
    NotFound,
}

/// Commits the outcome. Returns an acknowledgement if the agent may forget the outcome. An error ends the session.
pub async fn handle_report(
    node: &Node,
    agent: &AgentId,
    report: v1::OutcomeReport,
) -> Result<Option<v1::OutcomeAck>, Status> {
    let report = decode(report)?;
    let acknowledgement = v1::OutcomeAck { service: report.service.clone(), intent: report.seq.0 };
    let mut status = node.replica.with_cluster(|cluster| intent_status(cluster, agent, &report));
    if status == IntentStatus::NotFound {
        // Only a state that includes every commit can show that the intent does not exist.
        node.replica.read_index().await.map_err(|error| refusal::from_consensus(&error))?;
        status = node.replica.with_cluster(|cluster| self::intent_status(cluster, agent, &report));
    }
    match status {
        IntentStatus::Open | IntentStatus::OutcomeUnknown => {
            commit(node, agent, report).await.map(|is_finished| is_finished.then_some(acknowledgement))
        }
        IntentStatus::Finished => Ok(Some(acknowledgement)),
        IntentStatus::NotFound => {
            warn!(%agent, run = %report.run, step = %report.step, intent = %report.seq, "outcome of an unknown intent");
            Ok(Some(acknowledgement))
        }
        IntentStatus::OtherAgent => {
            warn!(%agent, run = %report.run, step = %report.step, intent = %report.seq, "outcome of another agent's intent");
            Ok(None)
        }
    }
}

async fn commit(node: &Node, agent: &AgentId, report: OutcomeReport) -> Result<bool, Status> {
    let command = finish_command(node, agent, &report);
    let reply = pipelining::commit(node, command).await.map_err(|error| refusal::from_consensus(&error))?;
    match reply {
        Reply::Refused(refused) => {
            // The leader may have finished it as unknown in the meantime.
            let is_finished =
                node.replica.with_cluster(|cluster| intent_status(cluster, agent, &report)) == IntentStatus::Finished;
            if !is_finished {
                warn!(%agent, run = %report.run, step = %report.step, reason = %refused, "outcome refused");
            }
            Ok(is_finished)
        }
        Reply::Ok | Reply::ManifestApplied { .. } | Reply::RunStarted { .. } | Reply::IntentOpened { .. } => {
            info!(
                %agent, run = %report.run, step = %report.step, intent = %report.seq,
                result = ?report.outcome.result, detail = %report.outcome.detail, "outcome committed"
            );
            Ok(true)
        }
    }
}

fn finish_command(node: &Node, agent: &AgentId, report: &OutcomeReport) -> Command {
    let notification = node.replica.with_cluster(|cluster| {
        let (service, _, topic) = pending_notification(cluster, report)?;
        let reason = format!("it may have been published: {}", report.outcome.detail);
        let state = cluster.services.get(&service)?;
        let unknown_outcome = notification::unknown_delivery(state, &report.step, &reason);
        Some((service, topic, unknown_outcome))
    });
    if let Some((service, topic, unknown_outcome)) = notification {
        let outcome = match report.outcome.result {
            OutcomeResult::Done => DeliveryState::Published {
                agent: agent.clone(),
                topic,
                rejected: rejected_recipients(&report.outcome.read_back),
            },
            OutcomeResult::Refused { .. } => DeliveryState::Refused { reason: report.outcome.detail.clone() },
            OutcomeResult::Unknown => unknown_outcome,
        };
        return Command::FinishNotification { service, seq: report.seq, outcome };
    }
    Command::FinishIntent {
        run: report.run.clone(),
        step: report.step.clone(),
        direction: report.direction,
        seq: report.seq,
        outcome: report.outcome.clone(),
    }
}

fn rejected_recipients(read_back: &str) -> Vec<String> {
    let recipients = StepOutput::parse(read_back).rejected_recipients;
    recipients.into_iter().filter(|address| address.len() <= ADDRESS_LEN_MAX).take(REJECTED_MAX).collect()
}

/// The service, the responsible agent and the topic of the reported notification.
fn pending_notification(cluster: &ClusterState, report: &OutcomeReport) -> Option<(ServiceId, AgentId, String)> {
    let service = ServiceId::new(report.service.as_str()).ok()?;
    if notification::notification_run_id(&service).as_ref() != Some(&report.run) {
        return None;
    }
    match notification::find_assigned(cluster, &service, report.seq)? {
        (_, _, DeliveryState::Assigned { agent, topic, .. }) => Some((service, agent.clone(), topic.clone())),
        (
            _,
            _,
            DeliveryState::Due
            | DeliveryState::Published { .. }
            | DeliveryState::Refused { .. }
            | DeliveryState::Failed { .. },
        ) => None,
    }
}

fn intent_status(cluster: &ClusterState, agent: &AgentId, report: &OutcomeReport) -> IntentStatus {
    if let Some((_, assignee, _)) = pending_notification(cluster, report) {
        return if assignee == *agent { IntentStatus::Open } else { IntentStatus::OtherAgent };
    }
    let work = cluster.runs.get(&report.run).and_then(|run| run.work(&report.step, report.direction));
    let intent = work.and_then(|work| work.intents.iter().find(|intent| intent.seq == report.seq));
    match intent {
        None => IntentStatus::NotFound,
        Some(intent) if intent.agent != *agent => IntentStatus::OtherAgent,
        Some(intent) => match intent.outcome.as_ref().map(|outcome| outcome.result) {
            None => IntentStatus::Open,
            Some(OutcomeResult::Unknown) if report.outcome.result != OutcomeResult::Unknown => {
                IntentStatus::OutcomeUnknown
            }
            Some(_) => IntentStatus::Finished,
        },
    }
}

pub fn decode(report: v1::OutcomeReport) -> Result<OutcomeReport, Status> {
    let invalid = |error: String| Status::invalid_argument(format!("outcome report: {error}"));
    let direction = v1::Direction::try_from(report.direction).map_err(|error| invalid(error.to_string()))?;
    let outcome = report.outcome.ok_or_else(|| invalid("outcome is missing".to_owned()))?;
    Ok(OutcomeReport {
        service: report.service,
        run: RunId::new(report.run).map_err(|error| invalid(error.to_string()))?,
        step: StepId::new(report.step).map_err(|error| invalid(error.to_string()))?,
        direction: Direction::try_from(direction).map_err(|error| invalid(error.to_string()))?,
        seq: IntentSeq(report.intent),
        outcome: Outcome::try_from(outcome).map_err(|error| invalid(error.to_string()))?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recipients_that_a_mail_server_rejected_are_recorded() {
        let some = r#"{"answer":"250 taken","rejected_recipients":["bob@example.com","eve@example.com"]}"#;
        assert_eq!(rejected_recipients(some), ["bob@example.com", "eve@example.com"]);
        assert_eq!(rejected_recipients(r#"{"answer":"250 taken; not to bob@example.com"}"#), [""; 0]);
        let many = serde_json::json!({ "rejected_recipients": vec!["bob@example.com"; 100] });
        assert_eq!(rejected_recipients(&many.to_string()).len(), REJECTED_MAX);
    }
}
