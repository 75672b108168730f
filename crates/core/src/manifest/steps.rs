//! User-defined steps: commands that agents run as part of every failover, or one after another as a procedure.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::model::ids::RegionId;

/// How long a command may take if its step does not say.
pub const STEP_TIMEOUT_DEFAULT: Duration = Duration::from_secs(300);

/// A command at one point of every failover plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CustomStep {
    /// Its id in the plan.
    pub name: String,
    pub place: Place,
    pub task: Task,
}

/// The steps that it runs before or after: a kind of [`KINDS`](crate::plan::KINDS), or the id of a step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Place {
    Before(String),
    After(String),
}

impl CustomStep {
    /// `after: switchover`: it ends connections in the old region, once a planned move is over. No failover has it.
    pub fn drains(&self) -> bool {
        matches!(&self.place, Place::After(anchor) if anchor == "switchover")
    }
}

impl Place {
    pub fn anchor(&self) -> &str {
        match self {
            Self::Before(anchor) | Self::After(anchor) => anchor,
        }
    }
}

/// A command, the check that shows its completion, and its undo. The command lines are stored as written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Task {
    pub region: Side,
    /// None: the step only waits until its check passes.
    pub run: Option<String>,
    pub check: Option<String>,
    /// What the check prints, trimmed. None: exit code 0 means done.
    pub expect: Option<String>,
    pub undo: Option<String>,
    /// It may be run again without a check.
    pub repeatable: bool,
    /// Its output is `$NAME` in later steps.
    pub save: Option<String>,
    pub timeout: Duration,
    pub on_failure: OnFailure,
}

/// The region whose agents run it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Side {
    /// The region that serves when the plan is made.
    Source,
    /// The region that is moved to; in a procedure the other one of two.
    Target,
    Region(RegionId),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OnFailure {
    /// The run is held until a person decides.
    #[default]
    Hold,
    /// The run continues without the step.
    Continue,
}

/// A runbook other than a failover: `meshctl run SERVICE PROCEDURE`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Procedure {
    pub name: String,
    pub description: String,
    /// The steps run in sequence.
    pub steps: Vec<ProcedureStep>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcedureStep {
    pub name: String,
    pub does: Does,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Does {
    Task(Task),
    Wait(Soak),
    Approve(Question),
}

/// A wait during which these checks must pass. A failing check holds the run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Soak {
    pub lasting: Duration,
    /// Names of checks, asked about the region of the step.
    pub gates: Vec<String>,
}

/// The question that people answer before a run continues.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Question {
    pub text: String,
    /// Owners of enrolled keys who may answer. If empty, any owner may.
    pub by: BTreeSet<String>,
    /// The number of different people who must approve.
    pub people: u32,
}

impl Side {
    pub fn as_str(&self) -> &str {
        match self {
            Self::Source => "source",
            Self::Target => "target",
            Self::Region(region) => region.as_str(),
        }
    }

    /// Returns `None` if `given` is not a valid region name.
    pub fn parse(given: &str) -> Option<Self> {
        match given {
            "source" => Some(Self::Source),
            "target" => Some(Self::Target),
            region => RegionId::new(region).ok().map(Self::Region),
        }
    }
}

impl Task {
    /// Its command lines, each with its manifest key.
    pub fn lines(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let lines = [("run", &self.run), ("check", &self.check), ("undo", &self.undo)];
        lines.into_iter().filter_map(|(key, line)| Some((key, line.as_deref()?)))
    }
}

impl Question {
    /// A question that any one person may answer.
    pub fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), by: BTreeSet::new(), people: 1 }
    }

    /// `ann or bob`, `two people`.
    pub fn whom(&self) -> String {
        let names: Vec<&str> = self.by.iter().map(String::as_str).collect();
        match (names.as_slice(), self.people) {
            ([], 0 | 1) => "one person".to_owned(),
            ([], people) => format!("{people} people"),
            ([one], _) => (*one).to_owned(),
            (several, people) if usize::try_from(people) == Ok(several.len()) => several.join(" and "),
            (several, 0 | 1) => several.join(" or "),
            (several, people) => format!("{people} of {}", several.join(", ")),
        }
    }
}

impl ProcedureStep {
    pub fn task(&self) -> Option<&Task> {
        match &self.does {
            Does::Task(task) => Some(task),
            Does::Wait(_) | Does::Approve(_) => None,
        }
    }
}
