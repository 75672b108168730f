//! The result of a run, for people who were not there: figures against the objectives, who decided what, and what is
//! still open.

use mesh_core::alerts::Item;
use mesh_core::controller::evaluation::Conclusion;
use mesh_core::manifest::Objectives;
use mesh_core::model::ids::Hash32;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::Direction;
use mesh_core::state::LeftBehind;
use mesh_core::state::run::{Cause, Run};
use serde::Serialize;

use crate::run::steps;
use crate::text;

mod figures;
mod json;
mod sections;
mod standby;

pub use figures::{Compliance, Objective, Outage, loss_against, lost, outage, summary};
pub use json::json;
pub use sections::{details, timeline};
pub use standby::{Standby, standby};

pub struct Report {
    pub mesh: String,
    pub run: Run,
    /// The mesh's time when it was made.
    pub at: Timestamp,
    /// The objectives of the current manifest. `None` if the service was removed.
    pub objectives: Option<Objectives>,
    /// None: the run has moved no database.
    pub standby: Option<Standby>,
    /// The items of the service that need a person now, most urgent first.
    pub open: Vec<Item>,
    /// The writes that the old region accepted and the new one does not have.
    pub left_behind: Option<LeftBehind>,
    /// How many of the run's oldest attempts and lines the answer left out.
    pub left_out: u32,
    pub head: Option<AuditHead>,
}

/// The newest audit record when the report was made. `meshctl admin audit verify --head` proves with it that no earlier record was
/// changed since.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct AuditHead {
    pub index: u64,
    pub hash: Hash32,
}

/// Somebody decided something.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Decision {
    pub at: Timestamp,
    pub who: String,
    pub what: String,
    /// In the words of that person, or of the mesh; may be empty.
    pub reason: String,
}

impl Report {
    /// When the run ended, or now.
    pub fn until(&self) -> Timestamp {
        self.run.ended_at.unwrap_or(self.at)
    }

    pub fn rto(&self) -> Option<Objective> {
        let limit = self.objectives.as_ref()?.rto;
        Some(Objective { name: "RTO", limit, compliance: outage(&self.run)?.against(limit, self.until()) })
    }

    pub fn rpo(&self) -> Option<Objective> {
        let limit = self.objectives.as_ref().filter(|_| self.run.plan.kind.moves())?.rpo;
        Some(Objective { name: "RPO", limit, compliance: loss_against(&self.run, limit) })
    }

    pub fn protected_again(&self) -> Option<Objective> {
        let limit = self.objectives.as_ref()?.protected_again?;
        Some(Objective { name: "protected-again", limit, compliance: self.standby?.against(limit, self.at) })
    }

    /// The warnings that the steps reported, each with its step. They stopped nothing, but may need a person now.
    pub fn warnings(&self) -> Vec<String> {
        let warnings = steps(&self.run, Direction::Forward).flat_map(|it| {
            text::warnings(it.read_back()).into_iter().map(move |warning| format!("{}: {warning}", it.step.id))
        });
        warnings.collect()
    }

    /// Oldest first.
    pub fn decisions(&self) -> Vec<Decision> {
        let run = &self.run;
        let mut decisions = vec![begun(run)];
        decisions.extend(run.overrides.iter().map(|rule| Decision {
            at: run.started_at,
            who: "two people".to_owned(),
            what: format!("overrode the safety rule {rule}"),
            reason: String::new(),
        }));
        decisions.extend(run.approvals.iter().map(|approval| Decision {
            at: approval.at,
            who: format!("the owner of key {}", approval.key),
            what: "approved".to_owned(),
            reason: approval.subject.clone(),
        }));
        decisions.extend(run.paused.iter().map(|pause| Decision {
            at: pause.at,
            who: text::person(&pause.by),
            what: "paused it".to_owned(),
            reason: String::new(),
        }));
        decisions.extend(run.unwind.iter().map(|unwind| Decision {
            at: unwind.at,
            who: text::person(&unwind.by),
            what: "aborted it".to_owned(),
            reason: unwind.reason.clone(),
        }));
        decisions.sort_by_key(|decision| decision.at);
        decisions
    }
}

fn begun(run: &Run) -> Decision {
    let (who, reason) = match &run.cause {
        Cause::Asked => (text::person(&run.requested_by), String::new()),
        Cause::DespiteFreeze { reason } => {
            (text::person(&run.requested_by), format!("despite a freeze of the service: {reason}"))
        }
        Cause::Automatic { judgement } => {
            let because = match &judgement.conclusion {
                Conclusion::Nothing { text } | Conclusion::Blocked { text } | Conclusion::Notify { text, .. } => {
                    text.clone()
                }
                Conclusion::Act { mode, .. } => {
                    format!("{} was down, and the policy is `automatic: {}`", run.plan.from, mode.name())
                }
            };
            ("the mesh".to_owned(), because)
        }
    };
    Decision { at: run.started_at, who, what: format!("started the {}", run.plan.what()), reason }
}
