//! User-defined steps: commands that agents run as part of every failover, or one after another as a procedure.

use std::collections::BTreeSet;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::model::ids::{Name, RegionId};

/// How long a command may take if its step sets no timeout.
pub const STEP_TIMEOUT_DEFAULT: Duration = Duration::from_secs(300);

/// A command at one point of every failover plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(transform = without_save, extend("dependentRequired" = {"expect": ["check"], "undo": ["run"]}))]
pub struct CustomStep {
    /// Its name: 1 to 32 of a-z, 0-9, '-', '.', '_'. Steps of a plan are named after it.
    #[schemars(with = "Name")]
    pub name: String,
    #[serde(flatten)]
    pub position: StepPosition,
    #[serde(flatten)]
    pub task: Task,
}

/// Only the steps of a procedure can save their output.
fn without_save(schema: &mut schemars::Schema) {
    schema.get_mut("properties").and_then(|keys| keys.as_object_mut()?.remove("save"));
}

/// The steps that it runs before or after: a kind of [`KINDS`](crate::plan::KINDS), or the id of a step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum StepPosition {
    /// Run it before these steps: preflight, fence, capacity, data, promotion, traffic, verify, notification, or the id of a step.
    Before(#[schemars(with = "Name")] String),
    /// Run it right after these steps. switchover: only after a planned move, to drain the old region.
    After(#[schemars(with = "Name")] String),
}

impl CustomStep {
    /// `after: switchover`: it ends connections in the old region, once a planned move is over. No failover has it.
    pub fn is_drain(&self) -> bool {
        matches!(&self.position, StepPosition::After(anchor) if anchor == "switchover")
    }
}

impl StepPosition {
    pub fn anchor(&self) -> &str {
        match self {
            Self::Before(anchor) | Self::After(anchor) => anchor,
        }
    }
}

/// A command, the check that shows its completion, and its undo. The command lines are stored as written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct Task {
    /// Whose agents run it: source (the region that serves), target, or a region by name.
    #[schemars(with = "Name", extend("default" = "source"))]
    pub region: TaskRegion,
    /// The command. It runs without a shell, and the agents' `[programs]` must allow it. {region}, {source} and {target}
    /// are replaced.
    pub run: Option<String>,
    /// A command that changes nothing and shows whether the step is done. It runs first, and again if the result of
    /// `run` is unknown. Its output is kept in the mesh.
    pub check: Option<String>,
    /// What the check prints when the step is done. Without it, exit code 0 counts.
    pub expect: Option<String>,
    /// The command that undoes the step when the run is aborted.
    pub undo: Option<String>,
    /// Running the command twice does no harm, so it needs no check.
    #[serde(default)]
    pub repeatable: bool,
    /// Later steps can use the output as $NAME, up to 1024 bytes. It is kept in the mesh: never save a secret.
    pub save: Option<String>,
    /// Time limit for the step with all its attempts, 1s to 24h.
    #[schemars(extend("default" = STEP_TIMEOUT_DEFAULT))]
    pub timeout: Duration,
    /// block: a person decides. continue: the run continues without it.
    #[serde(default)]
    pub on_failure: OnFailure,
}

/// The region whose agents run it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TaskRegion {
    /// The region that serves when the plan is made.
    Source,
    /// The region that is moved to; in a procedure the other one of two.
    Target,
    #[serde(untagged)]
    Region(RegionId),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum OnFailure {
    /// The run is blocked until a person decides.
    #[default]
    Block,
    /// The run continues without the step.
    Continue,
}

/// A runbook other than a failover: `meshctl run start SERVICE PROCEDURE`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Procedure {
    /// Its key in the manifest.
    #[serde(default)]
    #[schemars(skip)]
    pub name: String,
    /// Free-form description.
    #[serde(default)]
    pub description: String,
    /// The steps, in this order.
    pub steps: Vec<ProcedureStep>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(extend("not" = {"required": ["run", "wait", "approve"]}))]
#[schemars(extend("dependentRequired" = {
    "expect": ["check"], "undo": ["run"], "save": ["run"], "gates": ["wait"], "by": ["approve"], "people": ["approve"]
}))]
pub struct ProcedureStep {
    /// Its name: 1 to 32 of a-z, 0-9, '-', '.', '_'. Steps of a plan are named after it.
    #[schemars(with = "Name")]
    pub name: String,
    #[serde(flatten)]
    pub action: ProcedureAction,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum ProcedureAction {
    Wait(Soak),
    Approve(ApprovalPrompt),
    // Last, because a task has no required key: every step can be read as one.
    Task(Task),
}

/// A wait during which these checks must pass. A failing check blocks the run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Soak {
    /// Wait for this time after the previous step, like 24h. Restarts do not matter.
    #[serde(alias = "wait")]
    #[schemars(rename = "wait")]
    pub duration: Duration,
    /// Checks that must pass during the wait. If one fails, the run is blocked.
    #[serde(default)]
    #[schemars(with = "Vec<Name>")]
    pub gates: Vec<String>,
}

/// The question that people answer before a run continues.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ApprovalPrompt {
    /// Wait until a person with an enrolled key approves this text.
    #[serde(alias = "approve")]
    #[schemars(rename = "approve")]
    pub text: String,
    /// People who may approve, by the owner of their key. Default: everybody with an enrolled key.
    #[serde(default)]
    #[schemars(with = "BTreeSet<Name>")]
    pub by: BTreeSet<String>,
    /// How many different people must approve.
    #[schemars(range(min = 1, max = 5), extend("default" = 1))]
    pub people: u32,
}

impl TaskRegion {
    pub fn as_str(&self) -> &str {
        match self {
            Self::Source => "source",
            Self::Target => "target",
            Self::Region(region) => region.as_str(),
        }
    }

    /// Returns `None` if `given` is not a valid region name.
    pub fn parse(input: &str) -> Option<Self> {
        match input {
            "source" => Some(Self::Source),
            "target" => Some(Self::Target),
            region => RegionId::new(region).ok().map(Self::Region),
        }
    }
}

impl Task {
    /// Its command lines, each with its manifest key.
    pub fn command_lines(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let lines = [("run", &self.run), ("check", &self.check), ("undo", &self.undo)];
        lines.into_iter().filter_map(|(key, line)| Some((key, line.as_deref()?)))
    }
}

impl ApprovalPrompt {
    /// A question that any one person may answer.
    pub fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), by: BTreeSet::new(), people: 1 }
    }

    /// `ann or bob`, `two people`.
    pub fn describe_approvers(&self) -> String {
        let names: Vec<&str> = self.by.iter().map(String::as_str).collect();
        match (names.as_slice(), self.people) {
            ([], 0 | 1) => "one person".to_owned(),
            ([], people) => format!("{people} people"),
            ([name], _) => (*name).to_owned(),
            (several, people) if usize::try_from(people) == Ok(several.len()) => several.join(" and "),
            (several, 0 | 1) => several.join(" or "),
            (several, people) => format!("{people} of {}", several.join(", ")),
        }
    }
}

impl ProcedureStep {
    pub fn task(&self) -> Option<&Task> {
        match &self.action {
            ProcedureAction::Task(task) => Some(task),
            ProcedureAction::Wait(_) | ProcedureAction::Approve(_) => None,
        }
    }
}
