//! RDS: waits that end before anything has begun, replicas that are made elsewhere.

use crate::finding::{Finding, Rule};
use crate::runbook::{Runbook, Step};
use crate::words::{Words, region_within};

/// After this time RDS shows that it has begun with a change.
const STATUS_DELAY_SECONDS: u64 = 60;
/// The status of an instance stays `available` for some time after these.
const DELAYED_STATUS_COMMANDS: [&str; 2] = ["modify-db-instance", "promote-read-replica"];
/// A command that copies, the option for its source, and the type of the source in an ARN.
const COPIES: [(&str, &str, &str); 4] = [
    ("create-db-instance-read-replica", "source-db-instance-identifier", "db"),
    ("create-db-cluster", "replication-source-identifier", "cluster"),
    ("copy-db-snapshot", "source-db-snapshot-identifier", "snapshot"),
    ("copy-db-cluster-snapshot", "source-db-cluster-snapshot-identifier", "cluster-snapshot"),
];

/// `wait db-instance-available` polls at once, and mistakes the state before the change for the one after it.
pub fn waits_too_early(runbook: &Runbook<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for step in runbook.steps.iter().filter(|step| step.is("rds", "wait db-instance-available")) {
        let mut slept = 0_u64;
        for before in runbook.before(step) {
            slept = slept.saturating_add(before.sleep_seconds().unwrap_or(0));
            let Some(aws) = before.aws.as_ref().filter(|aws| aws.service == "rds") else { continue };
            let is_same = aws.option("db-instance-identifier").map(|id| id.raw())
                == step.aws.as_ref().and_then(|aws| aws.option("db-instance-identifier")).map(|id| id.raw());
            let is_read = aws.command.starts_with("describe-") && !before.call.context.is_in_loop;
            if is_read || !is_same {
                continue;
            }
            if DELAYED_STATUS_COMMANDS.contains(&aws.command.as_str()) && slept < STATUS_DELAY_SECONDS {
                findings.push(too_early(before, step, &aws.command));
            }
            break;
        }
    }
    findings
}

fn too_early(change: &Step, step: &Step, command: &str) -> Finding {
    let problem = format!("the instance is still `available` for a moment after line {}", change.call.line);
    let consequence = "the wait can end before RDS has begun, and the next commands run against a restarting instance";
    let suggestion = if command == "promote-read-replica" {
        "a loop until `describe-db-instances` shows `available` and no `ReadReplicaSourceDBInstanceIdentifier`"
    } else {
        "a loop until `describe-db-instances` shows `available` and empty `PendingModifiedValues`"
    };
    step.finding(Rule::WaitTooEarly, problem, consequence, suggestion.to_owned())
}

/// A replica or a copy is made in the region of the command. Of a source in another region it needs the ARN.
pub fn replica_sources(runbook: &Runbook<'_>) -> Vec<Finding> {
    runbook.steps.iter().filter_map(|step| replica_source(runbook, step)).collect()
}

fn replica_source(runbook: &Runbook<'_>, step: &Step) -> Option<Finding> {
    let (_, option, kind) = COPIES.iter().find(|(command, ..)| step.is("rds", command))?;
    let aws = step.aws.as_ref()?;
    let (command_region, source_option) = (runbook.region(step), aws.text("source-region"));
    if let Some(source_region) = source_option.filter(|source_region| command_region.as_deref() == Some(*source_region))
    {
        // RDS has no such option for a replica, but its value shows which region was meant.
        let destination = aws.text("destination-region").filter(|destination| *destination != source_region);
        let problem = format!("the command goes to {source_region}, where the source is");
        let suggestion = format!("--region {} --source-region {source_region}", destination.unwrap_or("OTHER_REGION"));
        return Some(step.finding(Rule::ReplicaSource, problem, "the copy is created in the same region", suggestion));
    }
    // Capitals are a placeholder: RDS stores identifiers in lowercase.
    let source = aws.text(option).filter(|source| !source.starts_with("arn:") && *source != source.to_uppercase())?;
    let source_region = source_option
        .map(str::to_owned)
        .or_else(|| region_of_source(runbook, step, source, command_region.as_deref()?));
    let problem = match (&source_region, &command_region) {
        (Some(source_region), Some(command_region)) if source_region == command_region => return None,
        (Some(source_region), Some(command_region)) => {
            format!("`{source}` is in {source_region}, and the command looks for it in {command_region}")
        }
        _ if source_region.is_some()
            || *kind == "cluster"
            || runbook.preceding_text(step).has("cross region|another region") =>
        {
            format!("`{source}` is not an ARN, so the command looks for it in its own region")
        }
        _ => return None,
    };
    let suggestion =
        format!("--{option} arn:aws:rds:{}:ACCOUNT:{kind}:{source}", source_region.as_deref().unwrap_or("REGION"));
    Some(step.finding(Rule::ReplicaSource, problem, "RDS does not find the source", suggestion))
}

/// By the other commands that name the source, by its name, or by the primary region of the document.
fn region_of_source(runbook: &Runbook<'_>, step: &Step, source: &str, command_region: &str) -> Option<String> {
    let names = |other: &&Step| {
        let options = other.aws.iter().filter(|aws| aws.service == "rds").flat_map(|aws| &aws.options);
        let mut identifiers = options.filter(|(name, _)| name.starts_with("db-") || name.starts_with("target-db-"));
        other.number != step.number && identifiers.any(|(_, values)| values.iter().any(|value| value.is(source)))
    };
    let regions: Vec<String> = runbook.steps.iter().filter(names).filter_map(|other| runbook.region(other)).collect();
    let is_promoted = runbook.steps.iter().take(step.number).any(super::order::promotes);
    let is_standby = Words::from_text(source).has("replica|standby|secondary|dr|restored|copy|promoted");
    let primary = runbook.situations.primary.clone().filter(|_| !is_promoted && !is_standby);
    regions
        .iter()
        .find(|region| *region == command_region)
        .or(regions.first())
        .cloned()
        .or_else(|| region_within(source))
        .or(primary)
}
