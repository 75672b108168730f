//! The result of a run, for people who were not there: figures against the objectives, who decided what, and what is
//! still open.

use crate::text;
use mesh_core::alerts::Item;
use mesh_core::controller::evaluation::Conclusion;
use mesh_core::manifest::Objectives;
use mesh_core::model::ids::Hash32;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::Direction;
use mesh_core::state::LeftBehind;
use mesh_core::state::run::{Cause, Run, RunState, Work, WorkState};

mod figures;
mod standby;

pub use figures::{Compliance, Outage, loss_against, lost, outage, summary};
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

/// The newest audit record when the report was made. `meshctl audit verify --head` proves with it that no earlier record was
/// changed since.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditHead {
    pub index: u64,
    pub hash: Hash32,
}

/// Somebody decided something.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    pub at: Timestamp,
    pub who: String,
    pub what: String,
    /// In the words of that person, or of the mesh; may be empty.
    pub reason: String,
}

/// One direction of one step in the picture of the run.
pub struct Bar<'a> {
    /// `rds-promote-database`, `undo rds-fence-database`.
    pub name: String,
    pub region: &'a str,
    pub work: &'a Work,
    pub began: Timestamp,
    /// The current time if the work is still in progress.
    pub ended: Timestamp,
}

impl Report {
    /// When the run ended, or now.
    pub fn until(&self) -> Timestamp {
        self.run.ended_at.unwrap_or(self.at)
    }

    /// In the order in which the steps began. A step that never began has no place in time.
    pub fn bars(&self) -> Vec<Bar<'_>> {
        let of = |direction| {
            self.run.plan.steps.iter().filter_map(move |step| {
                let work = self.run.work(&step.id, direction)?;
                let undo = if direction == Direction::Undo { "undo " } else { "" };
                let began = work.started_at?;
                Some(Bar {
                    name: format!("{undo}{}", step.id),
                    region: step.region.as_str(),
                    work,
                    began,
                    ended: work.ended_at.unwrap_or(self.until()).max(began),
                })
            })
        };
        let mut bars: Vec<Bar<'_>> = of(Direction::Forward).chain(of(Direction::Undo)).collect();
        bars.sort_by_key(|bar| bar.began);
        bars
    }

    /// The warnings that the steps reported, each with its step. They stopped nothing, but may need a person now.
    pub fn warnings(&self) -> Vec<String> {
        let of_steps = self.run.plan.steps.iter().filter_map(|step| {
            let outcome = self.run.work(&step.id, Direction::Forward)?.intents.last()?.outcome.as_ref()?;
            Some(text::warnings(&outcome.read_back).into_iter().map(move |warning| format!("{}: {warning}", step.id)))
        });
        of_steps.flatten().collect()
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

/// `done`, `failed: …`, as one word or sentence of the step's state.
pub fn state_of(work: &Work) -> String {
    match &work.state {
        WorkState::Skipped { reason } | WorkState::Failed { reason } | WorkState::Backoff { reason, .. } => {
            format!("{}: {reason}", work.state.name())
        }
        WorkState::Waiting | WorkState::Open | WorkState::Done => work.state.name().to_owned(),
    }
}

/// Why the run is stopped, or never began.
pub fn stands_because(run: &Run) -> Option<&str> {
    match &run.state {
        RunState::Held { reason, .. } | RunState::Refused { reason } => Some(reason),
        RunState::Running | RunState::Unwinding | RunState::Done | RunState::Compensated => None,
    }
}
