//! Steps that are correct on their own, but in the wrong order.

use super::outage::CLUSTER_SERVICES;
use crate::finding::{Finding, Rule};
use crate::records::RecordChange;
use crate::runbook::{Runbook, Step};
use crate::situation::Situation;
use crate::words::{Phrases, Words, is_one_of, region_within};

/// A sentence with one of these states that the old primary is fenced, by a command that is not in the document.
const FENCE_PHRASES: [&str; 7] =
    ["block writes", "fence", "fencing", "isolate the", "no more writes", "stop all writes", "stop writes"];

const POSTGRES_TOOLS: Phrases = "pg_ctl|pg_ctlcluster|repmgr";
const READ_ONLY: Phrases = "read_only on|read_only 1|read_only true|super_read_only on|super_read_only 1|\
    super_read_only true|default_transaction_read_only on|default_transaction_read_only to on|\
    default_transaction_read_only true|default_transaction_read_only to true";
/// The options that name what is scaled.
const SCALE_TARGET_OPTIONS: [&str; 5] =
    ["auto-scaling-group-name", "function-name", "nodegroup-name", "resource-id", "service"];

#[derive(Clone, Copy)]
enum Database {
    RdsInstance,
    /// Aurora, DocumentDB or Neptune.
    Cluster,
    Postgres,
    MySql,
}

/// The database whose replica the step promotes, without involving the old primary.
fn promoted_database(step: &Step) -> Option<Database> {
    if step.is("rds", "promote-read-replica") {
        Some(Database::RdsInstance)
    } else if is_cluster_command(step, "promote-read-replica-db-cluster|remove-from-global-cluster") {
        Some(Database::Cluster)
    } else if (step.runs(POSTGRES_TOOLS) && step.has_token("promote"))
        || (step.runs("psql") && step.has_token("pg_promote"))
    {
        Some(Database::Postgres)
    } else {
        (step.runs("mariadb|mysql") && step.has_token("reset replica all|reset slave all")).then_some(Database::MySql)
    }
}

/// Also by a command with which AWS itself stops the writes of the old primary.
pub fn promotes(step: &Step) -> bool {
    promoted_database(step).is_some()
        || is_cluster_command(step, "failover-global-cluster|switchover-global-cluster|switchover-read-replica")
}

fn is_cluster_command(step: &Step, commands: Phrases) -> bool {
    step.aws.as_ref().is_some_and(|aws| is_one_of(&aws.service, CLUSTER_SERVICES) && is_one_of(&aws.command, commands))
}

/// Whether the step fences the old primary or stops its writers.
pub fn fences(step: &Step) -> bool {
    let stops =
        (step.runs(POSTGRES_TOOLS) || step.runs("patronictl|service|systemctl")) && step.has_token("stop|pause");
    if stops || replicas(step) == Some(0) || (step.runs("mariadb|mysql|psql") && step.has_token(READ_ONLY)) {
        return true;
    }
    let Some(aws) = &step.aws else { return false };
    let service = if is_one_of(&aws.service, CLUSTER_SERVICES) { "rds" } else { &aws.service };
    match (service, aws.command.as_str()) {
        ("rds", "stop-db-instance" | "stop-db-cluster" | "delete-db-instance" | "delete-db-cluster") => true,
        ("rds", "modify-db-instance" | "modify-db-cluster") => aws.option("vpc-security-group-ids").is_some(),
        ("rds", "modify-db-parameter-group" | "modify-db-cluster-parameter-group") => true,
        ("ec2", "revoke-security-group-ingress" | "stop-instances" | "terminate-instances") => true,
        ("ecs", "update-service") => aws.number("desired-count") == Some(0),
        ("autoscaling", "set-desired-capacity" | "update-auto-scaling-group") => {
            aws.number("desired-capacity") == Some(0)
        }
        ("lambda", "put-function-concurrency") => aws.number("reserved-concurrent-executions") == Some(0),
        _ => false,
    }
}

/// To how many pods `kubectl scale` goes.
pub fn replicas(step: &Step) -> Option<i64> {
    let scales = step.program() == "kubectl" && step.has("scale");
    step.flag(&["--replicas"]).filter(|_| scales)?.parse().ok()
}

/// Makes room for more requests. A number that the document does not show is assumed not to be 0.
fn adds_capacity(step: &Step) -> bool {
    let Some(aws) = &step.aws else {
        return match step.program() {
            "kubectl" if step.has("scale") => replicas(step) != Some(0),
            "kubectl" => step.has("patch") && step.has_token("replicas|minreplicas") && !step.has_token("replicas 0"),
            "eksctl" => step.has("scale") && step.flag(&["--nodes", "-N"]) != Some("0"),
            _ => false,
        };
    };
    let is_nonzero = |name: &str| aws.option(name).is_some_and(|count| !count.is("0"));
    match (aws.service.as_str(), aws.command.as_str()) {
        ("eks", "update-nodegroup-config") => {
            aws.option("scaling-config").is_some() && !step.has_token("desiredsize 0")
        }
        ("ecs", "update-service") => is_nonzero("desired-count"),
        ("autoscaling", "set-desired-capacity" | "update-auto-scaling-group") => {
            is_nonzero("desired-capacity") || is_nonzero("min-size")
        }
        ("application-autoscaling", "register-scalable-target") => is_nonzero("min-capacity"),
        ("lambda", "put-provisioned-concurrency-config") => true,
        _ => false,
    }
}

/// The name of what a step scales.
fn scale_target(step: &Step) -> Option<String> {
    match (&step.aws, step.kubectl()) {
        (Some(aws), _) => SCALE_TARGET_OPTIONS.iter().find_map(|name| aws.option(name)).map(|name| name.display()),
        (None, kubectl) => kubectl?.arguments.last().map(|name| name.display()),
    }
}

fn traffic_changes(step: &Step) -> impl Iterator<Item = &RecordChange> {
    step.changes.iter().filter(|change| change.moves_traffic())
}

fn moves_traffic(runbook: &Runbook<'_>, step: &Step) -> bool {
    let Some(aws) = &step.aws else { return false };
    match (aws.service.as_str(), aws.command.as_str()) {
        // The document does not show the batch, so its file name and the text say what it is for.
        ("route53", "change-resource-record-sets") if step.changes.is_empty() => {
            let other = "ttl|txt|mx|acm|certificate|validation|delete|database|db";
            let file = Words::from_text(aws.option("change-batch").map_or("", |batch| batch.raw()));
            !file.has(other) && !runbook.preceding_text(step).has("ttl|txt|mx|certificate")
        }
        ("route53", "change-resource-record-sets") => traffic_changes(step).next().is_some(),
        ("route53", "update-health-check") => aws.switch("inverted") == Some(true),
        ("route53-recovery-cluster", "update-routing-control-state" | "update-routing-control-states") => {
            step.has_token("on")
        }
        ("globalaccelerator", "update-endpoint-group") => {
            aws.option("traffic-dial-percentage").or(aws.option("endpoint-configurations")).is_some()
        }
        ("cloudfront", "update-distribution") => runbook.preceding_text(step).has("origin|traffic"),
        _ => false,
    }
}

/// Can the traffic go to the region of the other step?
fn targets_region_of(runbook: &Runbook<'_>, traffic: &Step, other: &Step) -> bool {
    let Some(region) = runbook.region(other) else { return true };
    let targets = traffic_changes(traffic).filter(|change| change.weight != Some(0)).flat_map(RecordChange::targets);
    let regions: Vec<String> = targets.filter_map(region_within).collect();
    if regions.is_empty() {
        return runbook.situations.primary != Some(region) || runbook.situation(traffic) == Situation::Planned;
    }
    regions.contains(&region)
}

/// Is the traffic moved once more after this step? Then the first time was for something else.
fn is_moved_after(runbook: &Runbook<'_>, traffic: &Step, step: &Step) -> bool {
    runbook.after(step).any(|later| match traffic_changes(traffic).next() {
        Some(_) => traffic_changes(later).any(|again| traffic_changes(traffic).any(|change| change.name == again.name)),
        None => moves_traffic(runbook, later),
    })
}

pub fn promotions_without_fence(runbook: &Runbook<'_>) -> Vec<Finding> {
    let describe = |step: &Step| {
        let database = promoted_database(step).filter(|_| !step.call.context.is_uncalled)?;
        let outline = &runbook.document.outline;
        let lines = (1..=step.call.call_site.max(step.call.line)).zip(&runbook.document.lines);
        let mut text = lines.filter(|(line, _)| outline.are_compatible(outline.section_at(*line), step.call.section));
        let mentions_fence = text.any(|(_, line)| FENCE_PHRASES.iter().any(|word| line.to_lowercase().contains(word)));
        if mentions_fence || runbook.possibly_before(step).any(fences) {
            return None;
        }
        let problem = "no earlier command fences the old primary".to_owned();
        let consequence =
            "if it is still reachable for some clients, two databases accept writes, and those of one are lost";
        Some(step.finding(Rule::PromotionWithoutFence, problem, consequence, fence_advice(step, database)))
    };
    runbook.steps.iter().filter_map(describe).collect()
}

fn fence_advice(step: &Step, database: Database) -> String {
    let service = step.aws.as_ref().map_or("rds", |aws| &aws.service);
    let fence_options = "with `--apply-immediately` and a security group without inbound rules";
    match database {
        Database::RdsInstance => format!(
            "first, in the old region, `aws rds modify-db-instance` {fence_options}, then `aws rds reboot-db-instance`, which ends \
             open connections"
        ),
        Database::Cluster => format!(
            "first, in the old region, `aws {service} modify-db-cluster` {fence_options}, then a reboot of its writer, which ends \
             open connections"
        ),
        Database::Postgres if step.program() == "kubectl" => {
            "first, in the old cluster, `kubectl scale statefulset/NAME --replicas=0`, or the fencing of your PostgreSQL operator".to_owned()
        }
        Database::Postgres => {
            "first, on the old primary, `pg_ctl stop --mode fast`, and disable its service so that nothing restarts it".to_owned()
        }
        Database::MySql => "first, on the old primary, `SET GLOBAL super_read_only = ON`, or stop its server".to_owned(),
    }
}

/// Each step that moves traffic, with the first later step that should have come before it.
fn too_early<'r>(runbook: &'r Runbook<'_>, is_needed: &dyn Fn(&Step, &Step) -> bool) -> Vec<(&'r Step, &'r Step)> {
    let traffic = runbook.steps.iter().filter(|step| moves_traffic(runbook, step));
    let needed = |step: &'r Step| {
        let later =
            runbook.after(step).find(|later| is_needed(step, later) && targets_region_of(runbook, step, later))?;
        let last = runbook
            .after(step)
            .filter(|later| is_needed(step, later) && targets_region_of(runbook, step, later))
            .last()?;
        [later, last].into_iter().find(|later| !is_moved_after(runbook, step, later)).map(|later| (step, later))
    };
    traffic.filter_map(needed).collect()
}

pub fn traffic_before_promotion(runbook: &Runbook<'_>) -> Vec<Finding> {
    let describe = |(step, later): (&Step, &Step)| {
        let problem = format!("traffic moves here, and the database is promoted in line {}", later.call.line);
        let consequence = "until then every write in the new region fails";
        let suggestion =
            format!("this command after the one in line {}, when the new primary accepts writes", later.call.line);
        step.finding(Rule::TrafficBeforePromotion, problem, consequence, suggestion)
    };
    too_early(runbook, &|_, later| promotes(later)).into_iter().map(describe).collect()
}

pub fn traffic_before_capacity(runbook: &Runbook<'_>) -> Vec<Finding> {
    let describe = |(step, later): (&Step, &Step)| {
        let problem = format!("traffic moves here, and the new region is scaled up in line {}", later.call.line);
        let consequence = "all requests reach the few instances of a standby, which can fail under them";
        let suggestion =
            format!("this command after the one in line {}, when the new capacity is ready", later.call.line);
        step.finding(Rule::TrafficBeforeCapacity, problem, consequence, suggestion)
    };
    let is_needed = |traffic: &Step, later: &Step| {
        // Another section adjusts what was already scaled up for the move.
        let is_adjusted = || {
            let is_same = |earlier: &Step| {
                adds_capacity(earlier)
                    && scale_target(earlier) == scale_target(later)
                    && runbook.region(earlier) == runbook.region(later)
            };
            later.call.section != traffic.call.section && runbook.before(traffic).any(is_same)
        };
        adds_capacity(later)
            && !runbook.preceding_text(later).has("scale down|scale in|scale back|reduce|shrink")
            && !is_adjusted()
    };
    too_early(runbook, &is_needed).into_iter().map(describe).collect()
}
