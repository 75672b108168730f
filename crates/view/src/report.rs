//! The report of a run: figures against the objectives, decisions, and open alerts.

use mesh_core::alerts::AlertCondition;
use mesh_core::controller::evaluation::Conclusion;
use mesh_core::manifest::Objectives;
use mesh_core::model::ids::Hash32;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::Direction;
use mesh_core::state::LostWrites;
use mesh_core::state::run::{Run, RunCause};
use serde::Serialize;

use crate::run::steps;
use crate::text;

mod json;
mod objectives;
mod sections;
mod standby;

pub use json::json;
pub use objectives::{Compliance, Objective, Outage, describe_loss, outage, rpo_compliance, summary};
pub use sections::{details, timeline};
pub use standby::{StandbyGap, standby_gap};

pub struct RunReport {
    pub mesh: String,
    pub run: Run,
    /// The mesh's time when it was made.
    pub at: Timestamp,
    /// The objectives of the current manifest. `None` if the service was removed.
    pub objectives: Option<Objectives>,
    /// None: the run has moved no database.
    pub standby: Option<StandbyGap>,
    /// The service's open alerts, most urgent first.
    pub open_alerts: Vec<AlertCondition>,
    /// The writes that the old region accepted and the new one does not have.
    pub lost_writes: Option<LostWrites>,
    /// How many of the run's oldest attempts and lines the answer left out.
    pub omitted: u32,
    pub audit_head: Option<AuditHead>,
}

/// The newest audit record when the report was made. `meshctl admin audit verify --head` proves with it that no earlier record was
/// changed since.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct AuditHead {
    pub index: u64,
    pub hash: Hash32,
}

/// A decision of an operator or of the mesh.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Decision {
    pub at: Timestamp,
    pub actor: String,
    pub action: String,
    /// In the words of that person, or of the mesh; may be empty.
    pub reason: String,
}

impl RunReport {
    /// When the run ended, or now.
    pub fn end_time(&self) -> Timestamp {
        self.run.ended_at.unwrap_or(self.at)
    }

    pub fn rto(&self) -> Option<Objective> {
        let limit = self.objectives.as_ref()?.rto;
        Some(Objective { name: "RTO", limit, compliance: outage(&self.run)?.compliance(limit, self.end_time()) })
    }

    pub fn rpo(&self) -> Option<Objective> {
        let limit = self.objectives.as_ref().filter(|_| self.run.plan.kind.moves())?.rpo;
        Some(Objective { name: "RPO", limit, compliance: rpo_compliance(&self.run, limit) })
    }

    pub fn max_time_without_standby(&self) -> Option<Objective> {
        let limit = self.objectives.as_ref()?.max_time_without_standby?;
        Some(Objective {
            name: "max-time-without-standby",
            limit,
            compliance: self.standby?.compliance(limit, self.at),
        })
    }

    /// The warnings that the steps reported, each with its step. They stopped nothing, but may need a person now.
    pub fn warnings(&self) -> Vec<String> {
        let warnings = steps(&self.run, Direction::Forward).flat_map(|view| {
            text::warnings(view.read_back()).into_iter().map(move |warning| format!("{}: {warning}", view.step.id))
        });
        warnings.collect()
    }

    /// Oldest first.
    pub fn decisions(&self) -> Vec<Decision> {
        let run = &self.run;
        let mut decisions = vec![start_decision(run)];
        decisions.extend(run.overrides.iter().map(|rule| Decision {
            at: run.started_at,
            actor: "two people".to_owned(),
            action: format!("overrode the safety rule {rule}"),
            reason: String::new(),
        }));
        decisions.extend(run.approvals.iter().map(|approval| Decision {
            at: approval.at,
            actor: format!("the owner of key {}", approval.key),
            action: "approved".to_owned(),
            reason: approval.subject.clone(),
        }));
        decisions.extend(run.paused.iter().map(|pause| Decision {
            at: pause.at,
            actor: text::person(&pause.by),
            action: "paused it".to_owned(),
            reason: String::new(),
        }));
        decisions.extend(run.rollback.iter().map(|rollback| Decision {
            at: rollback.at,
            actor: text::person(&rollback.by),
            action: "aborted it".to_owned(),
            reason: rollback.reason.clone(),
        }));
        decisions.sort_by_key(|decision| decision.at);
        decisions
    }
}

fn start_decision(run: &Run) -> Decision {
    let (actor, reason) = match &run.cause {
        RunCause::Manual => (text::person(&run.requested_by), String::new()),
        RunCause::OverrideFreeze { reason } => {
            (text::person(&run.requested_by), format!("despite a freeze of the service: {reason}"))
        }
        RunCause::Automatic { evaluation } => {
            let trigger = match &evaluation.conclusion {
                Conclusion::NoAction { text } | Conclusion::Blocked { text } | Conclusion::Notify { text, .. } => {
                    text.clone()
                }
                Conclusion::Failover { mode, .. } => {
                    format!("{} was down, and the policy is `automatic: {}`", run.plan.from, mode.name())
                }
            };
            ("the mesh".to_owned(), trigger)
        }
    };
    Decision { at: run.started_at, actor, action: format!("started the {}", run.plan.label()), reason }
}
