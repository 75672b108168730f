//! Lists the clients of a server: before a fence ends their sessions, and on both servers after a move.
//!
//! A fence leaves no client on the old server. The remaining question is which applications have not connected to the
//! new one. A client may have another address there, so applications are compared by their names.

use std::collections::{BTreeMap, BTreeSet};

use mesh_core::model::problem::Problem;
use mesh_core::plan::job::{ENDED_CLIENTS, ResourceObservation, WARNINGS};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::fence_record;

/// Maximum number of pairs of application and address that are listed for one server.
const GROUPS_MAX: usize = 64;
/// Maximum number of applications or addresses that a message names.
const LISTED_MAX: usize = 4;

/// Sessions of one application from one address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ClientGroup {
    /// Its `application_name`; where that is empty, its role.
    pub application: String,
    pub address: String,
    pub sessions: u64,
}

/// The client sessions of both servers.
pub(super) struct ClientSessions {
    /// The clients that the fence disconnected. `None` if the fence did not run or they are unknown.
    pub terminated: Option<Vec<ClientGroup>>,
    /// The clients on the old server. `None` if it does not answer.
    pub on_source: Option<Vec<ClientGroup>>,
    pub on_target: Vec<ClientGroup>,
}

/// The query for client sessions. It excludes the mesh's own sessions, replication, and superusers, who do maintenance.
pub(super) fn statement() -> String {
    let mesh_sessions = fence_record::mesh_sessions_sql();
    format!(
        "SELECT coalesce(json_agg(g), '[]') FROM (
SELECT coalesce(nullif(a.application_name, ''), a.usename::text, '') AS application,
  coalesce(host(a.client_addr), 'its own host') AS address, count(*) AS sessions
FROM pg_stat_activity a LEFT JOIN pg_roles r ON r.oid = a.usesysid
WHERE a.backend_type = 'client backend' AND a.pid <> pg_backend_pid() AND NOT coalesce(r.rolsuper, false) AND NOT {mesh_sessions}
GROUP BY 1, 2 ORDER BY 3 DESC, 1, 2 LIMIT {GROUPS_MAX}) g"
    )
}

/// The reference of a fence's call, which is copied into the read-back.
pub(super) fn reference(terminated: &str, clients: &str) -> String {
    let clients: Value = serde_json::from_str(clients).unwrap_or_default();
    json!({ "sessions_ended": terminated, ENDED_CLIENTS: clients }).to_string()
}

/// Adds the clients that a fence's call disconnected to its read-back.
pub(super) fn with_terminated(observed: ResourceObservation, accepted: Option<&str>) -> ResourceObservation {
    let ResourceObservation::Satisfied { read_back } = &observed else { return observed };
    let terminated = accepted.and_then(|text| serde_json::from_str::<Value>(text).ok()?.get(ENDED_CLIENTS).cloned());
    let (Some(terminated), Ok(Value::Object(mut all))) = (terminated, serde_json::from_str(read_back)) else {
        return observed;
    };
    all.insert(ENDED_CLIENTS.to_owned(), terminated);
    ResourceObservation::Satisfied { read_back: Value::Object(all).to_string() }
}

/// The disconnected clients in a fence's read-back.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct TerminatedClients {
    #[serde(rename = "ended_clients")]
    pub clients: Vec<ClientGroup>,
}

pub(super) fn observe(observed: &ClientSessions, source: &str, target: &str, percent: u32) -> ResourceObservation {
    let ClientSessions { terminated, on_source, on_target } = observed;
    let (disconnected, lingering) =
        (terminated.as_deref().unwrap_or_default(), on_source.as_deref().unwrap_or_default());
    if terminated.is_none() && on_source.is_none() {
        let unknown =
            Problem::new(format!("{source} does not answer, and its clients are unknown"), "check when it is back");
        let read_back = json!({ "left": null, WARNINGS: [unknown] });
        return ResourceObservation::Satisfied { read_back: read_back.to_string() };
    }
    let reconnected: BTreeSet<&str> = on_target.iter().map(|group| group.application.as_str()).collect();
    let missing: Vec<ClientGroup> =
        disconnected.iter().filter(|group| !reconnected.contains(group.application.as_str())).cloned().collect();
    let before = sum(disconnected).max(sum(lingering));
    let not_moved = if sum(lingering) > 0 { lingering } else { &missing };
    let remaining = sum(not_moved);
    if remaining.saturating_mul(100) <= before.saturating_mul(u64::from(100_u32.saturating_sub(percent))) {
        let read_back = json!({ "before": before, "left": not_moved });
        return ResourceObservation::Satisfied { read_back: read_back.to_string() };
    }
    let note = if sum(lingering) > 0 {
        format!(
            "{remaining} sessions still at {source}: {}. The fence ends them; restart clients that stay",
            format_groups(not_moved)
        )
    } else {
        format!(
            "of {before} sessions that the fence of {source} ended, {remaining} belong to applications that have not connected to \
             {target}: {}. They move when they reconnect; restart those that do not",
            format_groups(not_moved)
        )
    };
    ResourceObservation::Pending { note }
}

fn sum(groups: &[ClientGroup]) -> u64 {
    groups.iter().map(|group| group.sessions).fold(0, u64::saturating_add)
}

/// `300 jvm-app (10.0.3.4, 10.0.3.5), 12 psql (10.0.9.1)`
fn format_groups(groups: &[ClientGroup]) -> String {
    let mut by_application: BTreeMap<&str, (u64, Vec<&str>)> = BTreeMap::new();
    for group in groups {
        let (sessions, addresses) = by_application.entry(&group.application).or_default();
        *sessions = sessions.saturating_add(group.sessions);
        addresses.push(&group.address);
    }
    let mut all: Vec<(u64, &str, Vec<&str>)> =
        by_application.into_iter().map(|(name, (sessions, addresses))| (sessions, name, addresses)).collect();
    all.sort_by_key(|(sessions, ..)| std::cmp::Reverse(*sessions));
    let format_application = |(sessions, name, addresses): &(u64, &str, Vec<&str>)| {
        let listed = addresses.iter().take(LISTED_MAX).copied().collect::<Vec<_>>().join(", ");
        let more = if addresses.len() > LISTED_MAX { ", …" } else { "" };
        format!("{sessions} {name} ({listed}{more})")
    };
    let listed = all.iter().take(LISTED_MAX).map(format_application).collect::<Vec<_>>().join(", ");
    if all.len() > LISTED_MAX { format!("{listed}, and {} more applications", all.len() - LISTED_MAX) } else { listed }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::test_jobs::kind;

    fn group(sessions: u64, application: &str, address: &str) -> ClientGroup {
        ClientGroup { application: application.to_owned(), address: address.to_owned(), sessions }
    }

    fn observe_with(
        terminated: Option<Vec<ClientGroup>>,
        on_source: Option<Vec<ClientGroup>>,
        on_target: Vec<ClientGroup>,
    ) -> ResourceObservation {
        observe(&ClientSessions { terminated, on_source, on_target }, "pg.east:5432", "pg.west:5432", 99)
    }

    fn sample_clients() -> Vec<ClientGroup> {
        vec![group(200, "jvm-app", "10.0.3.4"), group(100, "jvm-app", "10.0.3.5"), group(12, "reports", "10.0.9.1")]
    }

    #[test]
    fn clients_still_on_the_old_server_are_listed() {
        let ResourceObservation::Pending { note } = observe_with(None, Some(sample_clients()), Vec::new()) else {
            panic!("it is not over")
        };
        assert!(
            note.starts_with(
                "312 sessions still at pg.east:5432: 300 jvm-app (10.0.3.4, 10.0.3.5), 12 reports (10.0.9.1)."
            ),
            "{note}"
        );
    }

    #[test]
    fn an_application_has_moved_when_it_connects_to_the_new_server_from_any_address() {
        let partial = observe_with(Some(sample_clients()), Some(Vec::new()), vec![group(1, "jvm-app", "10.1.0.7")]);
        let ResourceObservation::Pending { note } = partial else { panic!("reports has not moved") };
        assert!(note.contains("of 312 sessions") && note.contains("12 reports (10.0.9.1)"), "{note}");
        let all = vec![group(1, "jvm-app", "10.1.0.7"), group(1, "reports", "10.0.9.1")];
        assert_eq!(kind(&observe_with(Some(sample_clients()), None, all)), "satisfied");
    }

    #[test]
    fn the_clients_of_a_lost_unfenced_server_are_unknown_and_not_awaited() {
        let ResourceObservation::Satisfied { read_back } = observe_with(None, None, Vec::new()) else {
            panic!("nothing to wait for")
        };
        assert!(read_back.contains("its clients are unknown"), "{read_back}");
    }

    #[test]
    fn the_output_of_a_fence_lists_the_terminated_clients() {
        let clients = serde_json::to_string(&sample_clients()).expect("JSON");
        let reference = reference("312", &clients);
        let observed = ResourceObservation::Satisfied { read_back: r#"{"sessions":0}"#.to_owned() };
        let ResourceObservation::Satisfied { read_back } = with_terminated(observed, Some(&reference)) else {
            panic!("it is satisfied")
        };
        let terminated: TerminatedClients = serde_json::from_str(&read_back).expect("JSON");
        assert_eq!(terminated.clients, sample_clients());
        let unknown = ResourceObservation::Satisfied { read_back: "{}".to_owned() };
        assert_eq!(with_terminated(unknown.clone(), Some("closed, 3 sessions ended")), unknown, "of an older version");
    }
}
