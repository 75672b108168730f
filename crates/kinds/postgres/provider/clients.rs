//! Lists the clients of a server: before a fence ends their sessions, and on both servers after a move.
//!
//! A fence leaves no client on the old server. The remaining question is which applications have not connected to the
//! new one. A client may have another address there, so applications are compared by their names.

use std::collections::{BTreeMap, BTreeSet};

use mesh_core::model::problem::Problem;
use mesh_core::plan::job::{ENDED_CLIENTS, Observation, WARNINGS};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::notes;

/// Maximum number of pairs of application and address that are listed for one server.
const GROUPS_MAX: usize = 64;
/// Maximum number of applications or addresses that a message names.
const NAMED_MAX: usize = 4;

/// Sessions of one application from one address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Group {
    /// Its `application_name`; where that is empty, its role.
    pub application: String,
    pub address: String,
    pub sessions: u64,
}

/// What is known of both servers.
pub(super) struct Seen {
    /// The clients that the fence disconnected. `None` if the fence did not run or they are unknown.
    pub ended: Option<Vec<Group>>,
    /// The clients on the old server. `None` if it does not answer.
    pub left: Option<Vec<Group>>,
    pub here: Vec<Group>,
}

/// The query for client sessions. It excludes the mesh's own sessions, replication, and superusers, who do maintenance.
pub(super) fn statement() -> String {
    let ours = notes::ours();
    format!(
        "SELECT coalesce(json_agg(g), '[]') FROM (
SELECT coalesce(nullif(a.application_name, ''), a.usename::text, '') AS application,
  coalesce(host(a.client_addr), 'its own host') AS address, count(*) AS sessions
FROM pg_stat_activity a LEFT JOIN pg_roles r ON r.oid = a.usesysid
WHERE a.backend_type = 'client backend' AND a.pid <> pg_backend_pid() AND NOT coalesce(r.rolsuper, false) AND NOT {ours}
GROUP BY 1, 2 ORDER BY 3 DESC, 1, 2 LIMIT {GROUPS_MAX}) g"
    )
}

/// The reference of a fence's call, which is copied into the read-back.
pub(super) fn reference(ended: &str, clients: &str) -> String {
    let clients: Value = serde_json::from_str(clients).unwrap_or_default();
    json!({ "sessions_ended": ended, ENDED_CLIENTS: clients }).to_string()
}

/// Adds the clients that a fence's call disconnected to its read-back.
pub(super) fn with_ended(seen: Observation, accepted: Option<&str>) -> Observation {
    let Observation::Satisfied { read_back } = &seen else { return seen };
    let ended = accepted.and_then(|text| serde_json::from_str::<Value>(text).ok()?.get(ENDED_CLIENTS).cloned());
    let (Some(ended), Ok(Value::Object(mut all))) = (ended, serde_json::from_str(read_back)) else { return seen };
    all.insert(ENDED_CLIENTS.to_owned(), ended);
    Observation::Satisfied { read_back: Value::Object(all).to_string() }
}

/// The disconnected clients in a fence's read-back.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Ended {
    #[serde(rename = "ended_clients")]
    pub clients: Vec<Group>,
}

pub(super) fn observe(seen: &Seen, source: &str, target: &str, percent: u32) -> Observation {
    let Seen { ended, left, here } = seen;
    let (known, still) = (ended.as_deref().unwrap_or_default(), left.as_deref().unwrap_or_default());
    if ended.is_none() && left.is_none() {
        let unknown =
            Problem::new(format!("{source} does not answer, and its clients are unknown"), "check when it is back");
        let read_back = json!({ "left": null, WARNINGS: [unknown] });
        return Observation::Satisfied { read_back: read_back.to_string() };
    }
    let arrived: BTreeSet<&str> = here.iter().map(|group| group.application.as_str()).collect();
    let missing: Vec<Group> =
        known.iter().filter(|group| !arrived.contains(group.application.as_str())).cloned().collect();
    let before = sum(known).max(sum(still));
    let gone = if sum(still) > 0 { still } else { &missing };
    let remaining = sum(gone);
    if remaining.saturating_mul(100) <= before.saturating_mul(u64::from(100_u32.saturating_sub(percent))) {
        let read_back = json!({ "before": before, "left": gone });
        return Observation::Satisfied { read_back: read_back.to_string() };
    }
    let note = if sum(still) > 0 {
        format!(
            "{remaining} sessions still at {source}: {}. The fence ends them; restart clients that stay",
            in_words(gone)
        )
    } else {
        format!(
            "of {before} sessions that the fence of {source} ended, {remaining} belong to applications that have not connected to \
             {target}: {}. They move when they reconnect; restart those that do not",
            in_words(gone)
        )
    };
    Observation::Pending { note }
}

fn sum(groups: &[Group]) -> u64 {
    groups.iter().map(|group| group.sessions).fold(0, u64::saturating_add)
}

/// `300 jvm-app (10.0.3.4, 10.0.3.5), 12 psql (10.0.9.1)`
fn in_words(groups: &[Group]) -> String {
    let mut by_application: BTreeMap<&str, (u64, Vec<&str>)> = BTreeMap::new();
    for group in groups {
        let (sessions, addresses) = by_application.entry(&group.application).or_default();
        *sessions = sessions.saturating_add(group.sessions);
        addresses.push(&group.address);
    }
    let mut all: Vec<(u64, &str, Vec<&str>)> =
        by_application.into_iter().map(|(name, (sessions, addresses))| (sessions, name, addresses)).collect();
    all.sort_by_key(|(sessions, ..)| std::cmp::Reverse(*sessions));
    let one = |(sessions, name, addresses): &(u64, &str, Vec<&str>)| {
        let shown = addresses.iter().take(NAMED_MAX).copied().collect::<Vec<_>>().join(", ");
        let more = if addresses.len() > NAMED_MAX { ", …" } else { "" };
        format!("{sessions} {name} ({shown}{more})")
    };
    let shown = all.iter().take(NAMED_MAX).map(one).collect::<Vec<_>>().join(", ");
    if all.len() > NAMED_MAX { format!("{shown}, and {} more applications", all.len() - NAMED_MAX) } else { shown }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::test_jobs::kind;

    fn group(sessions: u64, application: &str, address: &str) -> Group {
        Group { application: application.to_owned(), address: address.to_owned(), sessions }
    }

    fn look(ended: Option<Vec<Group>>, left: Option<Vec<Group>>, here: Vec<Group>) -> Observation {
        observe(&Seen { ended, left, here }, "pg.east:5432", "pg.west:5432", 99)
    }

    fn used() -> Vec<Group> {
        vec![group(200, "jvm-app", "10.0.3.4"), group(100, "jvm-app", "10.0.3.5"), group(12, "reports", "10.0.9.1")]
    }

    #[test]
    fn whoever_is_still_on_the_old_server_is_named() {
        let Observation::Pending { note } = look(None, Some(used()), Vec::new()) else { panic!("it is not over") };
        assert!(
            note.starts_with(
                "312 sessions still at pg.east:5432: 300 jvm-app (10.0.3.4, 10.0.3.5), 12 reports (10.0.9.1)."
            ),
            "{note}"
        );
    }

    #[test]
    fn an_application_has_moved_when_it_is_connected_to_the_new_server_from_wherever() {
        let some = look(Some(used()), Some(Vec::new()), vec![group(1, "jvm-app", "10.1.0.7")]);
        let Observation::Pending { note } = some else { panic!("reports has not moved") };
        assert!(note.contains("of 312 sessions") && note.contains("12 reports (10.0.9.1)"), "{note}");
        let all = vec![group(1, "jvm-app", "10.1.0.7"), group(1, "reports", "10.0.9.1")];
        assert_eq!(kind(&look(Some(used()), None, all)), "satisfied");
    }

    #[test]
    fn a_lost_server_that_nobody_fenced_is_not_waited_for_and_not_called_empty() {
        let Observation::Satisfied { read_back } = look(None, None, Vec::new()) else { panic!("nothing to wait for") };
        assert!(read_back.contains("its clients are unknown"), "{read_back}");
    }

    #[test]
    fn the_read_back_of_a_fence_says_whom_it_ended() {
        let clients = serde_json::to_string(&used()).expect("JSON");
        let reference = reference("312", &clients);
        let seen = Observation::Satisfied { read_back: r#"{"sessions":0}"#.to_owned() };
        let Observation::Satisfied { read_back } = with_ended(seen, Some(&reference)) else {
            panic!("it is satisfied")
        };
        let ended: Ended = serde_json::from_str(&read_back).expect("JSON");
        assert_eq!(ended.clients, used());
        let unknown = Observation::Satisfied { read_back: "{}".to_owned() };
        assert_eq!(with_ended(unknown.clone(), Some("closed, 3 sessions ended")), unknown, "of an older version");
    }
}
