//! RDS: waits that end before anything has begun, replicas that are made elsewhere.

use crate::finding::{Finding, Rule};
use crate::runbook::{Runbook, Step};

/// After this time RDS shows that it has begun with a change.
const BEGUN_SECONDS: u64 = 60;
/// The status of an instance stays `available` for some time after these.
const SLOW_TO_BEGIN: [&str; 2] = ["modify-db-instance", "promote-read-replica"];

/// `wait db-instance-available` asks at once, and takes the state from before the change for the one after it.
pub fn waits_too_early(runbook: &Runbook<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for step in runbook.steps.iter().filter(|step| step.is("rds", "wait db-instance-available")) {
        let mut slept = 0_u64;
        for before in runbook.before(step) {
            slept = slept.saturating_add(before.sleeps().unwrap_or(0));
            let Some(aws) = before.aws.as_ref().filter(|aws| aws.service == "rds") else { continue };
            let is_same = aws.option("db-instance-identifier").map(|id| id.raw())
                == step.aws.as_ref().and_then(|aws| aws.option("db-instance-identifier")).map(|id| id.raw());
            let looks = aws.command.starts_with("describe-") && !before.call.place.is_in_loop;
            if looks || !is_same {
                continue;
            }
            if SLOW_TO_BEGIN.contains(&aws.command.as_str()) && slept < BEGUN_SECONDS {
                findings.push(too_early(before, step, &aws.command));
            }
            break;
        }
    }
    findings
}

fn too_early(change: &Step, step: &Step, command: &str) -> Finding {
    let problem = format!("the instance is still `available` for a moment after line {}", change.call.line);
    let consequence = "the wait can end before RDS has begun, and the next commands meet an instance that restarts";
    let instead = if command == "promote-read-replica" {
        "a loop until `describe-db-instances` shows `available` and no `ReadReplicaSourceDBInstanceIdentifier`"
    } else {
        "a loop until `describe-db-instances` shows `available` and empty `PendingModifiedValues`"
    };
    step.finding(Rule::WaitTooEarly, problem, consequence, instead.to_owned())
}

/// A replica is made in the region of the command. Of a source in another region it needs the ARN.
pub fn replica_sources(runbook: &Runbook<'_>) -> Vec<Finding> {
    runbook
        .steps
        .iter()
        .filter(|step| step.is("rds", "create-db-instance-read-replica"))
        .filter_map(replica_source)
        .collect()
}

fn replica_source(step: &Step) -> Option<Finding> {
    let aws = step.aws.as_ref()?;
    let (here, there) = (step.region()?, aws.text("source-region")?);
    // The option does not exist, but its value shows which region was meant.
    let meant = aws.text("destination-region").filter(|meant| *meant != here);
    if here == there {
        let problem = format!("the command goes to {here}, where the source is");
        let instead = format!("--region {} --source-region {there}", meant.unwrap_or("OTHER_REGION"));
        return Some(step.finding(Rule::ReplicaSource, problem, "the replica is created in the same region", instead));
    }
    let source = aws.text("source-db-instance-identifier").filter(|source| !source.starts_with("arn:"))?;
    let problem = format!("`{source}` is in {there}, and the command looks for it in {here}");
    let instead = format!("--source-db-instance-identifier arn:aws:rds:{there}:ACCOUNT:db:{source}");
    Some(step.finding(Rule::ReplicaSource, problem, "RDS does not find the source", instead))
}
