//! Buckets and tables that a team's own tools deploy, in environments with accounts of their own: `meshctl check` compares them
//! with AWS.

use serde::{Deserialize, Serialize};

use super::steps::{Does, Procedure};
use crate::model::ids::RegionId;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Infrastructure {
    pub environments: Vec<Environment>,
    pub buckets: Vec<Bucket>,
    pub tables: Vec<Table>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Environment {
    pub name: String,
    /// The number of its AWS account.
    pub account: String,
    /// The first one serves.
    pub regions: Vec<RegionId>,
    /// The IAM role that a person assumes there. If `None`, they use their own identity.
    pub role: Option<String>,
    /// Must they show a code of their MFA device for it?
    pub mfa: bool,
    /// The procedure that deploys to this environment.
    pub procedure: Option<String>,
    /// The number of people who must approve before the procedure's last command.
    pub approvals: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bucket {
    /// With `{environment}`, `{account}` and `{region}`, which is the region that serves.
    pub name: String,
    /// The bucket that S3 replicates it to, in the second region of environments that have one.
    pub replica: Option<String>,
    /// May an object be written and deleted as a test?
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
    pub fn fill(&self, name: &str, region: &RegionId) -> String {
        let [own, account, place] = PLACEHOLDERS;
        name.replace(own, &self.name).replace(account, &self.account).replace(place, region.as_str())
    }
}

/// How many people must agree before the last command of a procedure.
pub fn approvals(procedure: &Procedure) -> u32 {
    let runs = |step: &super::steps::ProcedureStep| step.task().is_some_and(|task| task.run.is_some());
    let last = procedure.steps.iter().rposition(runs).unwrap_or(0);
    let people = procedure.steps.iter().take(last).map(|step| match &step.does {
        Does::Approve(question) => question.people,
        Does::Task(_) | Does::Wait(_) => 0,
    });
    people.max().unwrap_or(0)
}
