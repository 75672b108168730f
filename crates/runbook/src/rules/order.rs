//! Steps that are correct on their own, but in the wrong order.

use mesh_core::facts::elb;

use crate::finding::{Finding, Rule};
use crate::records::Change;
use crate::runbook::{Runbook, Step};

/// A sentence with one of these says that the old primary is closed, by a command that is not in the document.
const FENCED: [&str; 7] =
    ["block writes", "fence", "fencing", "isolate the", "no more writes", "stop all writes", "stop writes"];

/// Makes a replica accept writes, without asking the old primary.
fn promotes(step: &Step) -> bool {
    let commands = ["promote-read-replica", "promote-read-replica-db-cluster", "remove-from-global-cluster"];
    let is_postgres = step.program() == "pg_ctl" && step.has("promote");
    commands.iter().any(|command| step.is("rds", command)) || is_postgres || mentions(step, "pg_promote")
}

fn mentions(step: &Step, text: &str) -> bool {
    matches!(step.program(), "psql" | "kubectl" | "mysql" | "ssh")
        && step.call.words.iter().any(|word| word.raw().contains(text))
}

/// Keeps writes from the old primary, or stops what writes.
fn fences(step: &Step) -> bool {
    let option = |name: &str| step.aws.as_ref().and_then(|aws| aws.option(name)).is_some();
    let number = |name: &str| step.aws.as_ref().and_then(|aws| aws.number(name));
    let Some(aws) = &step.aws else {
        let stops =
            matches!(step.program(), "pg_ctl" | "systemctl" | "patronictl") && (step.has("stop") || step.has("pause"));
        return stops || replicas(step) == Some(0) || mentions(step, "read_only");
    };
    match (aws.service.as_str(), aws.command.as_str()) {
        ("rds", "stop-db-instance" | "stop-db-cluster" | "delete-db-instance" | "delete-db-cluster") => true,
        ("rds", "modify-db-instance" | "modify-db-cluster") => option("vpc-security-group-ids"),
        ("rds", "modify-db-parameter-group" | "modify-db-cluster-parameter-group") => true,
        ("ec2", "revoke-security-group-ingress" | "stop-instances" | "terminate-instances") => true,
        ("ecs", "update-service") => number("desired-count") == Some(0),
        ("lambda", "put-function-concurrency") => number("reserved-concurrent-executions") == Some(0),
        _ => false,
    }
}

/// To how many pods `kubectl scale` goes.
pub fn replicas(step: &Step) -> Option<i64> {
    let scales = step.program() == "kubectl" && step.has("scale");
    step.flag(&["--replicas"]).filter(|_| scales)?.parse().ok()
}

/// Makes room for more requests.
fn adds_capacity(step: &Step) -> bool {
    let Some(aws) = &step.aws else { return replicas(step).is_some_and(|count| count > 0) };
    let is_more = |name: &str| aws.number(name).is_some_and(|count| count > 0);
    match (aws.service.as_str(), aws.command.as_str()) {
        ("eks", "update-nodegroup-config") => {
            aws.option("scaling-config").is_some_and(|sizes| !sizes.raw().contains("desiredSize=0"))
        }
        ("ecs", "update-service") => is_more("desired-count"),
        ("autoscaling", "set-desired-capacity" | "update-auto-scaling-group") => is_more("desired-capacity"),
        _ => false,
    }
}

fn moves(step: &Step) -> impl Iterator<Item = &Change> {
    step.changes.iter().filter(|change| change.moves_traffic())
}

/// The regions that a change leads to, as far as its targets say.
fn leads_to(step: &Step) -> Vec<&str> {
    moves(step).flat_map(Change::targets).filter_map(elb::region_of).collect()
}

/// Can the traffic go to the region of the other step?
fn is_for(traffic: &Step, other: &Step) -> bool {
    let regions = leads_to(traffic);
    regions.is_empty() || other.region().is_none_or(|region| regions.contains(&region))
}

/// Is one of the names moved once more after this step? Then the first time was for something else.
fn is_moved_after(runbook: &Runbook<'_>, traffic: &Step, step: &Step) -> bool {
    runbook.after(step).any(|later| moves(later).any(|again| moves(traffic).any(|change| change.name == again.name)))
}

pub fn promotions_without_fence(runbook: &Runbook<'_>) -> Vec<Finding> {
    let open = runbook.steps.iter().filter(|step| promotes(step) && !step.call.place.is_detached).filter(|step| {
        let first = runbook.before(step).map(|before| before.call.line).min().unwrap_or(1);
        let text = runbook.document.lines.get(first.saturating_sub(1)..step.call.line).unwrap_or_default();
        let says_so = text.iter().any(|line| FENCED.iter().any(|word| line.to_lowercase().contains(word)));
        !says_so && !runbook.before(step).any(fences)
    });
    let describe = |step: &Step| {
        let problem = "nothing before this keeps writes from the old primary".to_owned();
        let consequence =
            "if it is still reachable for some clients, two databases accept writes, and those of one are lost";
        let instead = "first, in the old region, `aws rds modify-db-instance` with `--apply-immediately` and with a security group that \
                       lets nobody in, then `aws rds reboot-db-instance`, which ends open connections";
        step.finding(Rule::PromotionWithoutFence, problem, consequence, instead.to_owned())
    };
    open.map(describe).collect()
}

/// The first later step of a kind that should have come before the traffic.
fn too_early<'r>(runbook: &'r Runbook<'_>, is_needed: fn(&Step) -> bool) -> Vec<(&'r Step, &'r Step)> {
    let traffic = runbook.steps.iter().filter(|step| moves(step).next().is_some());
    let needed = |step: &'r Step| {
        let later = runbook.after(step).filter(|later| is_needed(later) && is_for(step, later));
        let mut later = later.filter(|later| !is_moved_after(runbook, step, later));
        later.next().map(|later| (step, later))
    };
    traffic.filter_map(needed).collect()
}

pub fn traffic_before_promotion(runbook: &Runbook<'_>) -> Vec<Finding> {
    let describe = |(step, later): (&Step, &Step)| {
        let problem = format!("traffic moves here, and the database is promoted in line {}", later.call.line);
        let consequence = "until then every write in the new region fails";
        let instead =
            format!("this command after the one in line {}, when the new primary accepts writes", later.call.line);
        step.finding(Rule::TrafficBeforePromotion, problem, consequence, instead)
    };
    too_early(runbook, promotes).into_iter().map(describe).collect()
}

pub fn traffic_before_capacity(runbook: &Runbook<'_>) -> Vec<Finding> {
    let describe = |(step, later): (&Step, &Step)| {
        let problem = format!("traffic moves here, and the new region is scaled up in line {}", later.call.line);
        let consequence = "all requests reach the few instances of a standby, which can fail under them";
        let instead = format!("this command after the one in line {}, when the new capacity is ready", later.call.line);
        step.finding(Rule::TrafficBeforeCapacity, problem, consequence, instead)
    };
    too_early(runbook, adds_capacity).into_iter().map(describe).collect()
}
