//! Handles an agent's report of how an intent ended. The outcome is committed first and acknowledged afterwards.

use mesh_core::alerts::notification::{self, Telling};
use mesh_core::model::ids::{AgentId, IntentSeq, RunId, ServiceId, StepId};
use mesh_core::model::step_output::Findings;
use mesh_core::plan::Direction;
use mesh_core::state::run::{Outcome, OutcomeResult};
use mesh_core::state::{Command, Fleet, Reply};
use mesh_proto::v1;
use tonic::Status;
use tracing::{info, warn};

use crate::node::Node;
use crate::{ahead, refusal};

/// The most rejected recipients of a mail that are recorded.
const REJECTED_MAX: usize = 16;
/// The longest address that SMTP allows (RFC 5321, 4.5.3.1.3).
const ADDRESS_LEN_MAX: usize = 254;

/// A report, decoded.
#[derive(Clone, Debug)]
pub struct Report {
    service: String,
    run: RunId,
    step: StepId,
    direction: Direction,
    seq: IntentSeq,
    outcome: Outcome,
}

/// The status of the reported intent in the replicated state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
    Open,
    /// A leader that had lost the agent closed the intent as unknown; the agent may know the outcome.
    Doubtful,
    Closed,
    /// The intent belongs to another agent.
    Foreign,
    Unheard,
}

/// Commits the outcome. Returns an acknowledgement if the agent may forget the outcome. An error ends the session.
pub async fn settle(node: &Node, agent: &AgentId, report: v1::OutcomeReport) -> Result<Option<v1::OutcomeAck>, Status> {
    let report = decode(report)?;
    let acknowledgement = v1::OutcomeAck { service: report.service.clone(), intent: report.seq.0 };
    let mut standing = node.replica.with_fleet(|fleet| standing(fleet, agent, &report));
    if standing == Standing::Unheard {
        // Only a state that includes every commit can show that the intent does not exist.
        node.replica.read_index().await.map_err(|error| refusal::from_consensus(&error))?;
        standing = node.replica.with_fleet(|fleet| self::standing(fleet, agent, &report));
    }
    match standing {
        Standing::Open | Standing::Doubtful => {
            commit(node, agent, report).await.map(|closed| closed.then_some(acknowledgement))
        }
        Standing::Closed => Ok(Some(acknowledgement)),
        Standing::Unheard => {
            warn!(%agent, run = %report.run, step = %report.step, intent = %report.seq, "outcome of an unknown intent");
            Ok(Some(acknowledgement))
        }
        Standing::Foreign => {
            warn!(%agent, run = %report.run, step = %report.step, intent = %report.seq, "outcome of another agent's intent");
            Ok(None)
        }
    }
}

async fn commit(node: &Node, agent: &AgentId, report: Report) -> Result<bool, Status> {
    let command = closing(node, agent, &report);
    let reply = ahead::commit(node, command).await.map_err(|error| refusal::from_consensus(&error))?;
    match reply {
        Reply::Refused(refused) => {
            // The leader may have closed it as unknown in the meantime.
            let closed = node.replica.with_fleet(|fleet| standing(fleet, agent, &report)) == Standing::Closed;
            if !closed {
                warn!(%agent, run = %report.run, step = %report.step, reason = %refused, "outcome refused");
            }
            Ok(closed)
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

fn closing(node: &Node, agent: &AgentId, report: &Report) -> Command {
    let notice = node.replica.with_fleet(|fleet| {
        let (service, _, topic) = asked(fleet, report)?;
        let reason = format!("it may have been published: {}", report.outcome.detail);
        let state = fleet.services.get(&service)?;
        let in_doubt = notification::in_doubt(state, &report.step, &reason);
        Some((service, topic, in_doubt))
    });
    if let Some((service, topic, in_doubt)) = notice {
        let outcome = match report.outcome.result {
            OutcomeResult::Done => {
                Telling::Published { agent: agent.clone(), topic, rejected: rejected(&report.outcome.read_back) }
            }
            OutcomeResult::Refused { .. } => Telling::Refused { reason: report.outcome.detail.clone() },
            OutcomeResult::Unknown => in_doubt,
        };
        return Command::CloseNotice { service, seq: report.seq, outcome };
    }
    Command::CloseIntent {
        run: report.run.clone(),
        step: report.step.clone(),
        direction: report.direction,
        seq: report.seq,
        outcome: report.outcome.clone(),
    }
}

fn rejected(read_back: &str) -> Vec<String> {
    let recipients = Findings::read(read_back).rejected_recipients;
    recipients.into_iter().filter(|address| address.len() <= ADDRESS_LEN_MAX).take(REJECTED_MAX).collect()
}

/// The service, the responsible agent and the topic of the reported notice.
fn asked(fleet: &Fleet, report: &Report) -> Option<(ServiceId, AgentId, String)> {
    let service = ServiceId::new(report.service.as_str()).ok()?;
    if notification::run_name(&service).as_ref() != Some(&report.run) {
        return None;
    }
    match notification::asked(fleet, &service, report.seq)? {
        (_, _, Telling::Asked { agent, topic, .. }) => Some((service, agent.clone(), topic.clone())),
        (_, _, Telling::Due | Telling::Published { .. } | Telling::Refused { .. } | Telling::Failed { .. }) => None,
    }
}

fn standing(fleet: &Fleet, agent: &AgentId, report: &Report) -> Standing {
    if let Some((_, asked, _)) = asked(fleet, report) {
        return if asked == *agent { Standing::Open } else { Standing::Foreign };
    }
    let work = fleet.runs.get(&report.run).and_then(|run| run.work(&report.step, report.direction));
    let intent = work.and_then(|work| work.intents.iter().find(|intent| intent.seq == report.seq));
    match intent {
        None => Standing::Unheard,
        Some(intent) if intent.agent != *agent => Standing::Foreign,
        Some(intent) => match intent.outcome.as_ref().map(|outcome| outcome.result) {
            None => Standing::Open,
            Some(OutcomeResult::Unknown) if report.outcome.result != OutcomeResult::Unknown => Standing::Doubtful,
            Some(_) => Standing::Closed,
        },
    }
}

pub fn decode(report: v1::OutcomeReport) -> Result<Report, Status> {
    let invalid = |error: String| Status::invalid_argument(format!("outcome report: {error}"));
    let direction = v1::Direction::try_from(report.direction).map_err(|error| invalid(error.to_string()))?;
    let outcome = report.outcome.ok_or_else(|| invalid("outcome is missing".to_owned()))?;
    Ok(Report {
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
    fn the_receivers_that_a_mail_server_refused_are_kept() {
        let some = r#"{"answer":"250 taken","rejected_recipients":["bob@example.com","eve@example.com"]}"#;
        assert_eq!(rejected(some), ["bob@example.com", "eve@example.com"]);
        assert_eq!(rejected(r#"{"answer":"250 taken; not to bob@example.com"}"#), [""; 0]);
        let many = serde_json::json!({ "rejected_recipients": vec!["bob@example.com"; 100] });
        assert_eq!(rejected(&many.to_string()).len(), REJECTED_MAX);
    }
}
