//! Assertions on a failover, from the double's log instead of the mesh's own reports.

use std::collections::BTreeMap;

use mesh_core::state::run::{Run, RunState};
use serde_json::Value;

use crate::Harness;
use crate::harness::describe;

/// Names of the mutating operations of the runbook's failover, each to be applied once, and in which of the two regions.
const EFFECTS: [(&str, Option<usize>); 4] = [
    ("RebootDBInstance", Some(0)),
    ("PromoteReadReplica", Some(1)),
    ("ModifyDBInstance", Some(0)),
    ("ChangeResourceRecordSets", None),
];

impl Harness {
    /// The run is done; each of its effects was applied exactly once; one notification arrived; one region writes.
    pub async fn assert_failover(&self, run: &Run) {
        assert_eq!(run.state, RunState::Done, "{}", describe(run));
        let (counts, sites) = (self.applied_mutations().await, self.deployment.world.database_regions());
        for (operation, region) in EFFECTS {
            let region = region.map(|nth| sites[nth]);
            let count: usize = counts
                .iter()
                .filter(|((name, effect_region), _)| {
                    name == operation && region.is_none_or(|region| effect_region == region)
                })
                .map(|(_, count)| count)
                .sum();
            // The set-up of the token was a change of records, too.
            let expected = if operation == "ChangeResourceRecordSets" { 2 } else { 1 };
            assert_eq!(count, expected, "{operation} was applied {count} times; all: {counts:?}");
        }
        let queue = self.get("queues/shop-prod-oncall.fifo").await;
        let messages = queue.as_array().or_else(|| queue["messages"].as_array()).into_iter().flatten();
        // Those about what needed a person on the way have keys of their own.
        let key_prefix = format!("Idempotency-Key: {}/", run.id);
        let notifications =
            messages.filter(|message| message["body"].as_str().is_some_and(|body| body.contains(&key_prefix)));
        assert_eq!(notifications.count(), 1, "notifications: {queue}");
        let [old, new] = sites;
        assert!(self.accepts_writes(new).await, "the new database takes no writes");
        assert!(!self.accepts_writes(old).await, "the old database still accepts writes");
    }

    /// Applied mutations by operation and region. Messages to people are none: the mesh sends them on their own time, even when it
    /// changes nothing.
    pub async fn applied_mutations(&self) -> BTreeMap<(String, String), usize> {
        let effects = self.get("effects").await;
        let mut counts = BTreeMap::new();
        for effect in effects.as_array().cloned().unwrap_or_default() {
            let is_change = effect["mutating"] == Value::Bool(true) && effect["operation"] != "Publish";
            if is_change && effect["outcome"] == "applied" {
                let text = |key: &str| effect[key].as_str().unwrap_or_default().to_owned();
                *counts.entry((text("operation"), text("region"))).or_default() += 1;
            }
        }
        counts
    }

    /// Does the database of the region accept a write from a new session?
    pub async fn accepts_writes(&self, region: &str) -> bool {
        use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
        let Some(address) = self.deployment.world.database(&self.deployment.ready, region) else { return false };
        let request = async {
            let stream = tokio::net::TcpStream::connect(&address).await.ok()?;
            let (read, mut write) = stream.into_split();
            write.write_all(b"WRITE the-judge\n").await.ok()?;
            let mut line = String::new();
            BufReader::new(read).read_line(&mut line).await.ok()?;
            Some(line.starts_with("OK"))
        };
        let time_limit = std::time::Duration::from_secs(2);
        tokio::time::timeout(time_limit, request).await.ok().flatten().unwrap_or(false)
    }
}
