//! What a person confirms before they approve, pause or freeze. `meshctl` and the web page show the same words.

use std::fmt;
use std::time::Duration;

use mesh_core::auth::{AccessRole, ApprovalKind, is_allowed};
use mesh_core::model::ids::{RunId, ServiceId, StepId};
use mesh_core::model::time::Timestamp;
use mesh_core::state::Freeze;
use mesh_core::state::run::Run;

use crate::status::MeshStatus;
use crate::text;

mod approval;

pub use approval::{is_fencing_source, needs_approval, signature_lifetime};

/// An action that the web page and `meshctl top` offer. A freeze without a service is that of the whole mesh.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OperatorAction {
    Approve(RunId, Option<StepId>),
    Pause(RunId),
    Resume(RunId),
    Freeze(Option<ServiceId>),
    Unfreeze(Option<ServiceId>),
}

impl OperatorAction {
    /// The command of `meshctl` that does the same.
    pub const fn verb(&self) -> &'static str {
        match self {
            Self::Approve(..) => "approve",
            Self::Pause(_) => "pause",
            Self::Resume(_) => "resume",
            Self::Freeze(_) => "freeze",
            Self::Unfreeze(_) => "unfreeze",
        }
    }

    /// Whether the table of roles lets `role` make the call that carries this out.
    pub fn is_allowed(&self, role: AccessRole) -> bool {
        let call = match self {
            Self::Approve(..) => "/mesh.v1.Operator/Approve",
            Self::Pause(_) | Self::Resume(_) => "/mesh.v1.Operator/ControlRun",
            Self::Freeze(_) => "/mesh.v1.Operator/Freeze",
            Self::Unfreeze(_) => "/mesh.v1.Operator/Unfreeze",
        };
        is_allowed(role, call)
    }

    /// Resumes the run if it is paused, and pauses it otherwise.
    pub fn pause_or_resume(run: &Run) -> Self {
        if run.paused.is_some() { Self::Resume(run.id.clone()) } else { Self::Pause(run.id.clone()) }
    }

    /// Ends the freeze if there is one, and freezes otherwise.
    pub fn freeze_or_unfreeze(view: &MeshStatus, service: Option<&ServiceId>) -> Self {
        match view.active_freeze(service) {
            Some(_) => Self::Unfreeze(service.cloned()),
            None => Self::Freeze(service.cloned()),
        }
    }
}

/// What a person reads before they confirm.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActionPrompt {
    pub headline: String,
    pub fields: Vec<(&'static str, String)>,
    pub notes: Vec<String>,
    /// Names the decision, and the pause or freeze that it replaces. An approval signs this text.
    pub subject: String,
}

/// Why the action is not possible in the current state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActionUnavailable {
    pub message: String,
    pub details: Vec<String>,
    pub hint: Option<String>,
}

impl ActionUnavailable {
    fn new(message: String) -> Self {
        Self { message, details: Vec::new(), hint: None }
    }
}

impl ActionPrompt {
    pub fn pause(run: &Run) -> Result<Self, ActionUnavailable> {
        if run.state.is_terminal() {
            return Err(ActionUnavailable::new(format!("{} has ended: it is {}", run.id, run.state.name())));
        }
        Ok(Self {
            headline: format!("You are about to pause {}.", run.id),
            fields: run_fields(run),
            notes: vec!["The run takes no further step until somebody resumes it.".to_owned()],
            subject: format!("pause {}", run.id),
        })
    }

    pub fn resume(run: &Run) -> Result<Self, ActionUnavailable> {
        let pause = run.paused.as_ref().ok_or_else(|| ActionUnavailable::new(format!("{} is not paused", run.id)))?;
        let mut fields = run_fields(run);
        fields.push(("paused", format!("by {} at {}", text::person(&pause.by), text::time(pause.at))));
        Ok(Self {
            headline: format!("You are about to resume {}.", run.id),
            fields,
            notes: vec!["The run continues with its next steps.".to_owned()],
            subject: format!("resume {} {}", run.id, pause.at.as_millis()),
        })
    }

    pub fn freeze(view: &MeshStatus, service: Option<&ServiceId>) -> Result<Self, ActionUnavailable> {
        if let Some(missing) = service.filter(|id| !view.services.contains_key(*id)) {
            return Err(ActionUnavailable::new(format!("no service {missing}")));
        }
        let (scope, previous) = (scope_name(service), view.active_freeze(service));
        let effect =
            "No automatic failover starts, and running ones take no further step. An old region that comes back \
             is still fenced."
                .to_owned();
        let replaces = previous.map(|_| "The new freeze replaces this one.".to_owned());
        Ok(Self {
            headline: format!("You are about to freeze {scope}."),
            fields: previous.map(freeze_fields).unwrap_or_default(),
            notes: replaces.into_iter().chain([effect]).collect(),
            subject: format!("freeze {scope} {}", previous.map_or(0, |freeze| freeze.at.as_millis())),
        })
    }

    pub fn unfreeze(view: &MeshStatus, service: Option<&ServiceId>) -> Result<Self, ActionUnavailable> {
        let scope = scope_name(service);
        let freeze =
            view.active_freeze(service).ok_or_else(|| ActionUnavailable::new(format!("{scope} is not frozen")))?;
        let effect = match service {
            Some(_) if view.active_freeze(None).is_some() => "The freeze of the whole mesh still applies afterwards.",
            Some(_) => "Runs continue, and an automatic failover can start at once.",
            None => "Runs continue, and automatic failovers can start at once. A service's own freeze still applies.",
        };
        Ok(Self {
            headline: format!("You are about to end the freeze of {scope}."),
            fields: freeze_fields(freeze),
            notes: vec![effect.to_owned()],
            subject: format!("unfreeze {scope} {}", freeze.at.as_millis()),
        })
    }

    /// Whether a person who was shown the subject `shown` was asked for this decision. The accepted loss may differ,
    /// because the estimate changes with time: the core refuses a signature that does not cover the current one.
    pub fn matches_subject(&self, confirmed: &str) -> bool {
        without_loss(&self.subject) == without_loss(confirmed)
    }
}

/// For a terminal.
impl fmt::Display for ActionPrompt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.headline)?;
        // A reason is somebody's own text, and must not add lines that look like facts.
        let line = |value: &str| value.replace(char::is_control, " ");
        self.fields.iter().try_for_each(|(name, value)| write!(f, "\n  {name:<15}{}", line(value)))?;
        self.notes.iter().try_for_each(|note| write!(f, "\n  {note}"))
    }
}

/// The result of a pause. It is complete only once every agent has confirmed it.
pub fn pause_result(run: &RunId, unacknowledged: &[String], silent_after: Duration) -> String {
    format!("{run} is paused. {}", acknowledgement_note(unacknowledged, silent_after))
}

pub fn freeze_result(
    service: Option<&ServiceId>,
    until: Timestamp,
    unacknowledged: &[String],
    silent_after: Duration,
) -> String {
    format!(
        "Frozen until {}: {}. {}",
        text::time(until),
        scope_name(service),
        acknowledgement_note(unacknowledged, silent_after)
    )
}

pub fn resume_result(run: &RunId) -> String {
    format!("{run} is no longer paused.")
}

pub fn unfreeze_result(service: Option<&ServiceId>) -> String {
    format!("The freeze of {} has ended.", scope_name(service))
}

pub fn approval_result(run: &RunId, missing: u32) -> String {
    match missing {
        0 => format!("Signed. {run} has all signatures it needs."),
        missing => format!("Signed. Signatures of other people still needed: {missing}."),
    }
}

fn acknowledgement_note(unacknowledged: &[String], silent_after: Duration) -> String {
    if unacknowledged.is_empty() {
        return "Every active agent has confirmed it.".to_owned();
    }
    format!(
        "NOT yet confirmed by {}: for up to {}, a change may still be sent, and a command that has started may still \
         finish.",
        unacknowledged.join(", "),
        text::duration(silent_after)
    )
}

fn without_loss(subject: &str) -> &str {
    let has_loss = matches!(ApprovalKind::from_subject(subject), Some(ApprovalKind::Loss | ApprovalKind::Proceed));
    subject.rsplit_once(' ').filter(|_| has_loss).map_or(subject, |(decision, _)| decision)
}

fn scope_name(service: Option<&ServiceId>) -> &str {
    service.map_or("the whole mesh", ServiceId::as_str)
}

fn freeze_fields(freeze: &Freeze) -> Vec<(&'static str, String)> {
    vec![
        ("frozen by", text::person(&freeze.by)),
        ("until", text::time(freeze.until)),
        ("reason", freeze.reason.clone()),
    ]
}

fn run_fields(run: &Run) -> Vec<(&'static str, String)> {
    vec![("service", describe_move(run)), ("state", run.state.name().to_owned())]
}

fn describe_move(run: &Run) -> String {
    format!("{}: {} → {}", run.plan.service, run.plan.from, run.plan.to)
}
