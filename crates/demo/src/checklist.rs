//! The boxes of the runbook's checklist, ticked from what is observed outside the mesh after the run.

use serde::Serialize;
use serde_json::Value;

use crate::shop::resources::{NAMESPACE, NODES_DESIRED, REPLICAS, TASKS};

/// One box.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ChecklistItem {
    pub step: &'static str,
    /// The evidence for or against it.
    pub evidence: String,
    pub passed: bool,
}

fn checklist_item(step: &'static str, passed: bool, evidence: String) -> ChecklistItem {
    ChecklistItem { step, evidence, passed }
}

/// Observations from the clients, the notification queue and public DNS.
#[derive(Clone, Copy, Debug)]
pub struct ExternalState<'a> {
    pub writers_max: Option<u32>,
    pub notifications: Option<usize>,
    pub api_region: Option<&'a str>,
}

/// `state` is the double's complete state.
pub fn checklist(state: &Value, external: ExternalState<'_>, old: &str, new: &str) -> Vec<ChecklistItem> {
    vec![
        check_primary_fenced(state, external, old),
        check_promoted(state, new),
        check_available(state, new),
        checklist_item("Update Route 53", external.api_region == Some(new), dns_evidence(external)),
        check_nodes(state, new),
        check_deployments(state, new),
        check_services(state, new),
        checklist_item("Verify API responding", external.api_region == Some(new), dns_evidence(external)),
        checklist_item(
            "Notify stakeholders",
            external.notifications == Some(1),
            format!(
                "{} notification in the on-call queue",
                external.notifications.map_or("no".to_owned(), |n| n.to_string())
            ),
        ),
    ]
}

fn dns_evidence(external: ExternalState<'_>) -> String {
    format!("the public DNS name resolves to {}", external.api_region.unwrap_or("nobody"))
}

fn entries_in_region<'a>(state: &'a Value, list: &str, region: &str) -> impl Iterator<Item = &'a Value> {
    let region = region.to_owned();
    state[list].as_array().into_iter().flatten().filter(move |resource| resource["region"] == region.as_str())
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or(0)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or("nothing")
}

/// The runbook asks whether it is down; what matters is that it accepts no writes.
fn check_primary_fenced(state: &Value, external: ExternalState<'_>, old: &str) -> ChecklistItem {
    let groups: Vec<&str> = entries_in_region(state, "instances", old)
        .flat_map(|instance| instance["security_groups"].as_array().into_iter().flatten())
        .map(|group| text(&group["id"]))
        .collect();
    let fenced = !groups.is_empty() && groups.iter().all(|group| group.contains("closed"));
    let evidence =
        format!("{old} is fenced ({}); writers at a time: {}", groups.join(", "), external.writers_max.unwrap_or(0));
    checklist_item("Verify primary is down", fenced && external.writers_max == Some(1), evidence)
}

fn check_promoted(state: &Value, new: &str) -> ChecklistItem {
    let sources: Vec<&str> =
        entries_in_region(state, "instances", new).filter_map(|instance| instance["source"].as_str()).collect();
    let any = entries_in_region(state, "instances", new).next().is_some();
    let evidence = if sources.is_empty() {
        "has no replication source".to_owned()
    } else {
        format!("replicates from {}", sources.join(", "))
    };
    checklist_item("Promote RDS replica", any && sources.is_empty(), evidence)
}

fn check_available(state: &Value, new: &str) -> ChecklistItem {
    let entries: Vec<&Value> = entries_in_region(state, "instances", new).collect();
    let is_ready = |instance: &Value| instance["status"] == "available" && number(&instance["backup_retention"]) > 0;
    let evidence: Vec<String> = entries
        .iter()
        .map(|resource| {
            format!(
                "{} is {}, backups kept {} days",
                text(&resource["id"]),
                text(&resource["status"]),
                number(&resource["backup_retention"])
            )
        })
        .collect();
    checklist_item(
        "Wait for RDS to be available",
        !entries.is_empty() && entries.iter().all(|resource| is_ready(resource)),
        evidence.join("; "),
    )
}

fn check_nodes(state: &Value, new: &str) -> ChecklistItem {
    let groups: Vec<&Value> = entries_in_region(state, "eks", new)
        .flat_map(|cluster| cluster["node_groups"].as_array().into_iter().flatten())
        .collect();
    let expected = u64::from(NODES_DESIRED);
    let is_ready = |group: &Value| group["status"] == "ACTIVE" && number(&group["ready"]) >= expected;
    let evidence: Vec<String> = groups
        .iter()
        .map(|resource| format!("{} of {} nodes ready", number(&resource["ready"]), number(&resource["desired"])))
        .collect();
    checklist_item(
        "Scale DR EKS nodes",
        !groups.is_empty() && groups.iter().all(|resource| is_ready(resource)),
        evidence.join("; "),
    )
}

fn check_deployments(state: &Value, new: &str) -> ChecklistItem {
    let entries: Vec<&Value> = entries_in_region(state, "eks", new)
        .flat_map(|cluster| cluster["deployments"].as_array().into_iter().flatten())
        .filter(|deployment| deployment["namespace"] == NAMESPACE)
        .collect();
    let is_ready = |resource: &Value| number(&resource["ready"]) >= u64::from(REPLICAS);
    let evidence: Vec<String> =
        entries.iter().map(|resource| format!("{} {}", text(&resource["name"]), number(&resource["ready"]))).collect();
    let evidence = format!("ready pods: {}", evidence.join(", "));
    checklist_item(
        "Scale DR deployments",
        !entries.is_empty() && entries.iter().all(|resource| is_ready(resource)),
        evidence,
    )
}

fn check_services(state: &Value, new: &str) -> ChecklistItem {
    let tasks: u64 = entries_in_region(state, "ecs", new).map(|service| number(&service["running"])).sum();
    let brokers: Vec<&str> = entries_in_region(state, "msk", new).map(|cluster| text(&cluster["state"])).collect();
    let is_ready = tasks >= u64::from(TASKS) && !brokers.is_empty() && brokers.iter().all(|state| *state == "ACTIVE");
    checklist_item("Verify services healthy", is_ready, format!("{tasks} tasks running; Kafka {}", brokers.join(", ")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const GOOD: ExternalState<'static> =
        ExternalState { writers_max: Some(1), notifications: Some(1), api_region: Some("west") };

    fn state_after_failover() -> Value {
        let deployment = |name: &str, ready: u32| json!({ "namespace": NAMESPACE, "name": name, "ready": ready });
        json!({
            "instances": [
                { "region": "east", "id": "db", "status": "available", "source": null,
                  "security_groups": [{ "id": "sg-closed" }], "backup_retention": 7 },
                { "region": "west", "id": "replica", "status": "available", "source": null,
                  "security_groups": [{ "id": "sg-open" }], "backup_retention": 7 },
            ],
            "eks": [{
                "region": "west",
                "node_groups": [{ "status": "ACTIVE", "desired": NODES_DESIRED, "ready": NODES_DESIRED }],
                "deployments": [deployment("api", REPLICAS), deployment("worker", REPLICAS)],
            }],
            "ecs": [{ "region": "west", "running": TASKS }],
            "msk": [{ "region": "west", "state": "ACTIVE" }],
        })
    }

    fn failed_steps(state: &Value, external: ExternalState<'_>) -> Vec<&'static str> {
        let entries = checklist(state, external, "east", "west");
        assert_eq!(entries.len(), 9, "the runbook has nine boxes");
        entries.into_iter().filter(|item| !item.passed).map(|item| item.step).collect()
    }

    #[test]
    fn every_item_passes_after_a_complete_failover() {
        assert_eq!(failed_steps(&state_after_failover(), GOOD), Vec::<&str>::new());
    }

    #[test]
    fn an_item_fails_when_the_external_state_contradicts_it() {
        let changed = |pointer: &str, to: Value| {
            let mut state = state_after_failover();
            *state.pointer_mut(pointer).expect("a place in the state") = to;
            failed_steps(&state, GOOD)
        };
        assert_eq!(changed("/instances/0/security_groups/0/id", json!("sg-open")), ["Verify primary is down"]);
        assert_eq!(changed("/instances/1/source", json!("db")), ["Promote RDS replica"]);
        assert_eq!(changed("/instances/1/status", json!("modifying")), ["Wait for RDS to be available"]);
        assert_eq!(changed("/eks/0/node_groups/0/ready", json!(1)), ["Scale DR EKS nodes"]);
        assert_eq!(changed("/eks/0/deployments/1/ready", json!(0)), ["Scale DR deployments"]);
        assert_eq!(changed("/msk/0/state", json!("MAINTENANCE")), ["Verify services healthy"]);
        assert_eq!(changed("/ecs/0/running", json!(0)), ["Verify services healthy"]);
        assert_eq!(failed_steps(&json!({}), GOOD).len(), 6, "what is not there is not ticked");
        let elsewhere = ExternalState { api_region: Some("east"), ..GOOD };
        assert_eq!(failed_steps(&state_after_failover(), elsewhere), ["Update Route 53", "Verify API responding"]);
        assert_eq!(
            failed_steps(&state_after_failover(), ExternalState { notifications: Some(2), ..GOOD }),
            ["Notify stakeholders"]
        );
    }
}
