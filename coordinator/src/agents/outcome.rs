//! Handles an agent's report of how an intent ended. The outcome is committed first and acknowledged afterwards.

use mesh_core::fleet::{Command, Fleet, Reply};
use mesh_core::ids::{AgentId, IntentSeq, RunId, ServiceId, StepId};
use mesh_core::manifest::{Notice, Outlet};
use mesh_core::notice::{self, Delivery, Telling};
use mesh_core::run::{Direction, Outcome, OutcomeResult};
use mesh_proto::v1;
use tonic::Status;
use tracing::{info, warn};

use crate::node::Node;
use crate::{ahead, refusal};

/// Maximum length kept of the list of refused recipients of a mail.
const REFUSED_LEN_MAX: usize = 1_000;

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
        let in_doubt = notice::in_doubt(state, &report.step, &reason);
        let outlet = notice::sent_as(&state.manifest, &report.step).and_then(Notice::outlet);
        let is_mail = matches!(outlet, Some(Outlet::Email { .. }));
        let topic = if is_mail { with_refused(topic, &report.outcome.read_back) } else { topic };
        Some((service, topic, in_doubt))
    });
    if let Some((service, topic, in_doubt)) = notice {
        let outcome = match report.outcome.result {
            OutcomeResult::Done => Telling::Published { agent: agent.clone(), topic },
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

/// Appends the refused recipients to the topic. A mail server can accept a mail but refuse some recipients; `read_back`
/// holds its answer.
fn with_refused(topic: String, read_back: &str) -> String {
    let read_back = serde_json::from_str::<serde_json::Value>(read_back).unwrap_or_default();
    let answer = read_back.get("answer").and_then(serde_json::Value::as_str).unwrap_or_default();
    let Some(refused) = Delivery::read(answer).missed else { return topic };
    let refused = refused.get(..refused.floor_char_boundary(REFUSED_LEN_MAX)).unwrap_or_default();
    Delivery { text: &topic, missed: Some(refused) }.write()
}

/// The service, the responsible agent and the topic of the reported notice.
fn asked(fleet: &Fleet, report: &Report) -> Option<(ServiceId, AgentId, String)> {
    let service = ServiceId::new(report.service.as_str()).ok()?;
    if notice::run_name(&service).as_ref() != Some(&report.run) {
        return None;
    }
    match notice::asked(fleet, &service, report.seq)? {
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
        let label = || "mail (email)".to_owned();
        let some = r#"{"answer":"250 taken; not to bob@example.com, eve@example.com"}"#;
        assert_eq!(with_refused(label(), some), "mail (email); not to bob@example.com, eve@example.com");
        assert_eq!(with_refused(label(), r#"{"answer":"250 taken"}"#), label());
        assert_eq!(with_refused(label(), ""), label());
    }
}
