//! Buckets and tables that a team's own tools deploy, in environments with accounts of their own: `meshctl tools check` compares them
//! with AWS.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::steps::{Procedure, ProcedureAction};
use crate::model::ids::{Name, RegionId};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Infrastructure {
    pub environments: Vec<Environment>,
    pub buckets: Vec<Bucket>,
    pub tables: Vec<Table>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(extend("dependentRequired" = {"mfa": ["role"], "approvals": ["procedure"]}))]
pub struct Environment {
    /// Its key in the manifest.
    #[serde(default)]
    #[schemars(skip)]
    pub name: String,
    /// The number of its AWS account, in quotes.
    pub account: String,
    /// The active region, and the one to which it replicates, if any.
    pub regions: Vec<RegionId>,
    /// IAM role for the check. Default: your own credentials.
    pub role: Option<String>,
    /// The role requires a code of your MFA device.
    #[serde(default)]
    pub mfa: bool,
    /// The procedure that deploys to this environment.
    #[schemars(with = "Option<Name>")]
    pub procedure: Option<String>,
    /// How many people must approve before the last command of this procedure.
    #[schemars(range(min = 0, max = 5), extend("default" = 0))]
    pub approvals: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Bucket {
    /// Its name. {environment}, {account} and {region} (the active one) are replaced.
    pub name: String,
    /// The bucket in the other region to which S3 replicates it, if the environment has one.
    pub replica: Option<String>,
    /// Allows the check to write and delete a test object.
    #[serde(default)]
    pub probe: bool,
}

/// It is in each region of an environment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Table {
    pub name: String,
    pub on_demand: bool,
    /// May an item be written and deleted as a test?
    pub probe: bool,
}

/// The placeholders in the names of buckets and tables.
pub const PLACEHOLDERS: [&str; 3] = ["{environment}", "{account}", "{region}"];

impl Environment {
    /// The actual name of a bucket or table in this environment.
    pub fn expand(&self, name: &str, region: &RegionId) -> String {
        let [environment, account, region_key] = PLACEHOLDERS;
        name.replace(environment, &self.name).replace(account, &self.account).replace(region_key, region.as_str())
    }
}

/// How many people must agree before the last command of a procedure.
pub fn approvals(procedure: &Procedure) -> u32 {
    let runs = |step: &super::steps::ProcedureStep| step.task().is_some_and(|task| task.run.is_some());
    let last = procedure.steps.iter().rposition(runs).unwrap_or(0);
    let people = procedure.steps.iter().take(last).map(|step| match &step.action {
        ProcedureAction::Approve(question) => question.people,
        ProcedureAction::Task(_) | ProcedureAction::Wait(_) => 0,
    });
    people.max().unwrap_or(0)
}
