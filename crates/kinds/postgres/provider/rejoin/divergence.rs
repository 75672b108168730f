//! Detects writes of a former primary that its successor lacks. The copy of its data directory is skipped only if there
//! are provably none. Anything that cannot be read or parsed counts as a write.
//!
//! A fenced primary goes on writing WAL after the fork: checkpoints, vacuum, planner statistics, the mesh's own row. So
//! the position alone proves nothing, and the records are read with pg_waldump.

use std::process::Stdio;

use tokio::io::{AsyncBufReadExt as _, BufReader};

use super::control::ControlData;
use super::rebuild::Rebuild;
use crate::postgres::provider::connect::Session;
use crate::postgres::provider::format_lsn;
use crate::postgres::provider::host::COMMAND_TIMEOUT;
use crate::postgres::provider::slots::SEGMENTS_SQL;
use crate::postgres::provider::state::{ServerState, parse_lsn};

/// pg_statistic, pg_statistic_ext_data and their TOAST tables, unless somebody has rewritten them.
const STATISTICS_FILENODES: [&str; 4] = ["2619", "2840", "3429", "3430"];
/// Resource managers whose records change no rows by themselves.
const NON_ROW_RESOURCE_MANAGERS: [&str; 14] = [
    "XLOG",
    "Storage",
    "CLOG",
    "MultiXact",
    "RelMap",
    "Standby",
    "Btree",
    "Hash",
    "Gin",
    "Gist",
    "SPGist",
    "BRIN",
    "CommitTs",
    "Sequence",
];
/// Heap operations that change no row's content, by the beginning of their names.
const MAINTENANCE_OPERATIONS: [&str; 8] =
    ["PRUNE", "VACUUM", "CLEAN", "FREEZE_PAGE", "VISIBLE", "INPLACE", "LOCK", "NEW_CID"];
/// More commits after the fork than maintenance explains.
const COMMITS_MAX: usize = 10_000;
/// `database/file`, as in a block reference of pg_waldump.
const FENCE_FILENODE_SQL: &str = "SELECT oid || '/' || pg_relation_filenode(to_regclass('mesh.fence')) FROM pg_database \
                          WHERE datname = current_database()";

#[derive(Debug, PartialEq, Eq)]
enum WalRecord {
    Maintenance,
    /// The commit of this transaction. Its rows may have been written before the fork.
    Commit(u32),
    Write,
}

impl Rebuild {
    /// `end`: where the directory's WAL ends, if that is known.
    pub(super) async fn may_have_own_writes(
        &self,
        control: &ControlData,
        source: &ServerState,
        end: Option<u64>,
    ) -> bool {
        let proof = tokio::time::timeout(COMMAND_TIMEOUT, self.prove_no_writes(control, source, end));
        proof.await.ok().flatten().is_none()
    }

    async fn prove_no_writes(&self, control: &ControlData, source: &ServerState, end: Option<u64>) -> Option<()> {
        let (session, _) = self.primary(Some(source)).await.ok()?;
        // Two servers that were promoted separately use the same number for different timelines.
        if control.timeline > 1 {
            let own = tokio::fs::read_to_string(self.host.directory.join(history_file(control.timeline))).await.ok()?;
            (own == history(&session, control.timeline).await?).then_some(())?;
        }
        if control.is_standby && control.timeline == source.timeline {
            return Some(());
        }
        let (fork, end) = (fork(&session, source, control.timeline).await?, end?);
        if end <= fork {
            return Some(());
        }
        let fence_file = query_value(&session, FENCE_FILENODE_SQL).await;
        let commits = self.commits(control.timeline, (fork, end), fence_file.as_deref()).await?;
        (query_value(&session, &open_at_fork(&commits)).await? == "0").then_some(())
    }

    /// The transactions that were committed between two positions. `None` at the first write.
    async fn commits(&self, timeline: u32, (from, to): (u64, u64), fence_file: Option<&str>) -> Option<Vec<u32>> {
        let mut command = self.host.command("pg_waldump");
        command.arg("-p").arg(self.host.directory.join("pg_wal"));
        command.args(["-t", &timeline.to_string(), "-s", &format_lsn(from), "-e", &format_lsn(to)]);
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().ok()?;
        let mut lines = BufReader::new(child.stdout.take()?).lines();
        let mut commits = Vec::new();
        while let Some(line) = lines.next_line().await.ok()? {
            match classify(&line, fence_file) {
                WalRecord::Maintenance => {}
                WalRecord::Commit(transaction) if commits.len() < COMMITS_MAX => commits.push(transaction),
                WalRecord::Commit(_) | WalRecord::Write => return None,
            }
        }
        child.wait().await.ok()?.success().then_some(commits)
    }
}

/// How the WAL of a server in recovery relates to the source's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lineage {
    /// The source has all of it.
    Ancestor,
    /// It may have WAL of its own, which pg_rewind can detect.
    Diverged,
    /// Both servers have used one timeline number for different WAL, and pg_rewind would take them for the same
    /// (`findings/postgres-timeline-collision.sh`).
    Collision,
}

pub(super) async fn lineage(
    (local, state): (&Session, &ServerState),
    (upstream, source): (&Session, &ServerState),
) -> Lineage {
    let (timeline, Some(replayed)) = (state.received_timeline, state.replay_lsn) else { return Lineage::Diverged };
    let is_same_number = timeline == source.timeline;
    let is_same_history = history(local, timeline).await == history(upstream, timeline).await;
    let fork = match fork(upstream, source, timeline).await {
        _ if is_same_number && (state.is_demoted() || !is_same_history) => return Lineage::Collision,
        _ if is_same_number => u64::MAX,
        Some(fork) if is_same_history => fork,
        Some(_) | None => return Lineage::Diverged,
    };
    // Two promotions at the same position write equal history files, so only the WAL itself can differ.
    let query = wal_digest_sql(replayed.min(fork));
    match query_value(local, &query).await.zip(query_value(upstream, &query).await) {
        Some((own, other)) if own != other => Lineage::Collision,
        Some(_) if state.position() <= Some(fork) => Lineage::Ancestor,
        Some(_) | None => Lineage::Diverged,
    }
}

/// A digest of the last records before a position. There is no row if the server lacks that segment.
pub(in crate::postgres::provider) fn wal_digest_sql(position: u64) -> String {
    format!(
        "SELECT sha256(pg_read_binary_file('pg_wal/' || name, greatest({position} - start - 256, 0)::bigint, least({position} - start, 256)::bigint)) \
         FROM {SEGMENTS_SQL} WHERE {position} > start AND {position} <= start + size ORDER BY name DESC LIMIT 1"
    )
}

/// Where the source's history left `timeline`.
pub(in crate::postgres::provider) async fn fork(session: &Session, source: &ServerState, timeline: u32) -> Option<u64> {
    fork_point(&history(session, source.timeline).await?, timeline)
}

/// Counts the transactions that the source reports as aborted: its promotion aborted those that were open at the fork.
/// Later transaction ids are either reused or not yet assigned there.
fn open_at_fork(commits: &[u32]) -> String {
    let commits: Vec<String> = commits.iter().map(u32::to_string).collect();
    format!(
        "SELECT count(*) FROM unnest('{{{}}}'::bigint[]) AS own, txid_snapshot_xmax(txid_current_snapshot()) AS newest, \
         LATERAL (SELECT (own - newest % 4294967296 + 6442450944) % 4294967296 - 2147483648 AS ahead) AS distance \
         WHERE CASE WHEN ahead < 0 THEN coalesce(txid_status(newest + ahead), 'aborted') = 'aborted' ELSE false END",
        commits.join(",")
    )
}

/// `rmgr: Heap  len (rec/tot): 59/59, tx: 735, lsn: 0/3000028, prev 0/2000100, desc: INSERT off 1, blkref #0: rel 1663/5/16385 blk 0`
fn classify(line: &str, fence_file: Option<&str>) -> WalRecord {
    if line.starts_with("first record is after") {
        return WalRecord::Maintenance;
    }
    let word = |label: &str| line.split_once(label)?.1.split([' ', ',']).find(|word| !word.is_empty());
    let is_internal = |file: &str| {
        let name = file.rsplit('/').next().unwrap_or_default();
        STATISTICS_FILENODES.contains(&name)
            || fence_file.is_some_and(|own| file.split_once('/').is_some_and(|it| it.1 == own))
    };
    match (word("rmgr:"), word("desc:")) {
        (Some(manager), _) if NON_ROW_RESOURCE_MANAGERS.contains(&manager) => WalRecord::Maintenance,
        (Some("Transaction"), Some("ABORT" | "ASSIGNMENT" | "INVALIDATION")) => WalRecord::Maintenance,
        (Some("Transaction"), Some("COMMIT")) => {
            word("tx:").and_then(|number| number.parse().ok()).map_or(WalRecord::Write, WalRecord::Commit)
        }
        (Some("Heap" | "Heap2"), Some(operation))
            if MAINTENANCE_OPERATIONS.iter().any(|name| operation.starts_with(name)) =>
        {
            WalRecord::Maintenance
        }
        (Some("Heap" | "Heap2"), _) if word("blkref #0: rel").is_some_and(is_internal) => WalRecord::Maintenance,
        _ => WalRecord::Write,
    }
}

/// Where a history left `timeline`. It has a line `<timeline> TAB <position> TAB <reason>` for each one.
fn fork_point(history: &str, timeline: u32) -> Option<u64> {
    history.lines().find_map(|line| {
        let mut fields = line.split_whitespace();
        fields.next().filter(|first| first.parse() == Ok(timeline))?;
        parse_lsn(fields.next()?)
    })
}

fn history_file(timeline: u32) -> String {
    format!("pg_wal/{timeline:08X}.history")
}

async fn history(session: &Session, timeline: u32) -> Option<String> {
    query_value(session, &format!("SELECT pg_read_file('{}')", history_file(timeline))).await
}

async fn query_value(session: &Session, statement: &str) -> Option<String> {
    session.run(statement).await.ok()?.into_iter().flatten().next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_a_write_unless_it_is_known_to_be_maintenance() {
        let classify_record = |manager: &str, description: &str| {
            let line =
                format!("rmgr: {manager}  len (rec/tot): 59/59, tx:  735, lsn: 0/30, prev 0/20, desc: {description}");
            classify(&line, Some("5/16400"))
        };
        assert_eq!(
            classify_record("Heap", "INSERT off 1 flags 0x00, blkref #0: rel 1663/5/16385 blk 0"),
            WalRecord::Write
        );
        assert_eq!(
            classify_record("Heap", "HOT_UPDATE off 1, blkref #0: rel 1663/5/16400 blk 0"),
            WalRecord::Maintenance
        );
        assert_eq!(classify_record("Heap", "HOT_UPDATE off 1, blkref #0: rel 1663/15/16400 blk 0"), WalRecord::Write);
        assert_eq!(classify_record("Heap", "INSERT off 1, blkref #0: rel 1663/5/2619 blk 0"), WalRecord::Maintenance);
        assert_eq!(
            classify_record("Heap2", "PRUNE_ON_ACCESS , blkref #0: rel 1663/5/16385 blk 0"),
            WalRecord::Maintenance
        );
        assert_eq!(classify_record("Transaction", "COMMIT 2026-01-02 03:04:05 UTC"), WalRecord::Commit(735));
        assert_eq!(classify_record("Transaction", "COMMIT_PREPARED 734"), WalRecord::Write);
        assert_eq!(classify_record("custom128", "UNKNOWN"), WalRecord::Write);
        assert_eq!(classify("something else", None), WalRecord::Write);
    }
}
