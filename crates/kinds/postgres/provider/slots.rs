//! The replication slots with which the mesh keeps WAL for a rejoin.

use mesh_core::model::ids::RegionId;

use super::connect::{Session, literal};

/// On a fenced primary: keeps the WAL since its last checkpoint, which pg_rewind reads.
pub(super) const REWIND: &str = "mesh_rewind";
/// The server's WAL files, each with its `name`, its `size` and the position of its `start`.
pub(super) const SEGMENTS_SQL: &str = "(SELECT name, size, ('x' || substr(name, 9, 8))::bit(32)::bigint::numeric * 4294967296
  + ('x' || right(name, 8))::bit(32)::bigint * size AS start FROM pg_ls_waldir() WHERE name ~ '^[0-9A-F]{24}$' OFFSET 0) AS segments";

/// On a new primary: keeps the WAL since the promotion for the server of this region.
pub(super) fn reserved_for(region: &RegionId) -> String {
    format!("mesh_{:.58}", region.as_str().replace(['-', '.'], "_"))
}

pub(super) fn create_sql(name: &str) -> String {
    let name = literal(name);
    format!(
        "SELECT pg_create_physical_replication_slot({name}, true) WHERE {name} NOT IN (SELECT slot_name FROM pg_replication_slots)"
    )
}

/// Drops the slots without a consumer that meet the condition.
pub(super) fn drop_idle_sql(condition: &str) -> String {
    format!(
        "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots AS slot WHERE NOT active AND ({condition})"
    )
}

/// Provides a slot on the source for a server that rejoins, and returns its name: `preferred`, unless another client
/// uses that. `own_sender`: the server's application name, if it streams already.
pub(super) async fn provide(
    source: &Session,
    region: &RegionId,
    preferred: Option<&str>,
    own_sender: Option<&str>,
) -> Result<String, String> {
    let mut name = reserved_for(region);
    if let Some(preferred) = preferred {
        let in_use = format!(
            "SELECT count(*) FROM pg_replication_slots LEFT JOIN pg_stat_replication ON pid = active_pid \
             WHERE slot_name = {} AND (slot_type <> 'physical' OR active AND (application_name = {}) IS NOT TRUE)",
            literal(preferred),
            own_sender.map_or_else(|| "NULL".to_owned(), literal)
        );
        if source.value(&in_use).await? == "0" {
            preferred.clone_into(&mut name);
        }
    }
    source.value(&drop_idle_sql(&format!("slot_name = {} AND wal_status = 'lost'", literal(&name)))).await?;
    source.value(&create_sql(&name)).await?;
    Ok(name)
}

/// Whether the source still has the WAL from this position on. pg_rewind succeeds without checking that.
pub(super) async fn has_wal_from(source: &Session, position: u64) -> Result<bool, String> {
    Ok(source.json::<u64>(&format!("SELECT min(start) FROM {SEGMENTS_SQL}")).await? <= position)
}
