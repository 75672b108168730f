//! Finds what would obstruct the promotion of a replica, and what the promotion would lose.

use std::collections::{BTreeMap, BTreeSet};

use mesh_core::model::problem::Problem;
use serde::Deserialize;

use super::connect::{ConnectError, Session};
use super::logins::{self, HbaRule};
use super::primary_info::{LOGICAL_SLOTS_SQL, PrimaryInfo, SETTINGS_SQL};
use super::synchronous::{SUSPENDED, SyncStandbyConfig, suspension_warning};

/// The primary's address in a replica's configuration. The rest of the setting may hold a password and does not leave
/// the server.
const UPSTREAM_SQL: &str = r"(SELECT json_build_object(
    'host', coalesce((regexp_match(setting, '(?:^|\s)hostaddr\s*=\s*''?([^\s'']+)'))[1],
                     (regexp_match(setting, '(?:^|\s)host\s*=\s*''?([^\s'']+)'))[1]),
    'port', coalesce((regexp_match(setting, '(?:^|\s)port\s*=\s*''?(\d+)'))[1]::int, 5432))
  FROM pg_settings WHERE name = 'primary_conninfo')";

/// Sessions of programs that decide for themselves which server is the primary, and restart or demote the others.
const HA_MANAGERS_SQL: &str = r"(SELECT coalesce(json_agg(DISTINCT application_name), '[]') FROM pg_stat_activity
  WHERE backend_type = 'client backend' AND application_name ~* '^(patroni|cnpg-instance-manager|repmgr)')";

/// Inactive slots and the MiB of WAL that each retains, if no setting limits that. Slots that PostgreSQL 17
/// synchronizes to a replica are excluded, because their consumer connects after the promotion.
const IDLE_SLOTS_SQL: &str = "(SELECT coalesce(json_object_agg(slot_name, greatest(kept, 0)::bigint / 1048576), '{}')
  FROM (SELECT slot_name, coalesce(CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn()
      ELSE pg_current_wal_lsn() END, restart_lsn) - restart_lsn AS kept
    FROM pg_replication_slots AS slot
    WHERE NOT active AND NOT temporary AND restart_lsn IS NOT NULL
      AND NOT coalesce((to_jsonb(slot) ->> 'synced')::bool, false)
      AND coalesce((SELECT setting FROM pg_settings WHERE name = 'max_slot_wal_keep_size'), '-1') = '-1') AS idle)";

/// Databases whose text indexes were built with a different version of the collation library than this server has.
const COLLATION_MISMATCH_SQL: &str = "SELECT coalesce(json_agg(datname), '[]') FROM pg_database
  WHERE NOT datistemplate AND datallowconn AND datcollversion <> pg_database_collation_actual_version(oid)";
/// The first PostgreSQL release that records collation versions for databases.
const COLLATION_TRACKING_MIN_VERSION: u32 = 150_000;

const PROMOTION_INFO_SQL: &str = "SELECT json_build_object(
  'version', current_setting('server_version_num')::int,
  'idle_slots', $IDLE_SLOTS$,
  'synchronous_standby_names', current_setting('synchronous_standby_names'),
  'standbys', (SELECT coalesce(json_agg(application_name), '[]') FROM pg_stat_replication WHERE state <> 'backup'),
  'suspended_standby_names', nullif(current_setting('$SUSPENDED$', true), ''),
  'missing_standby_slots', (SELECT coalesce(json_agg(trim(name)), '[]')
    FROM unnest(string_to_array(current_setting('synchronized_standby_slots', true), ',')) AS name
    WHERE trim(name) NOT IN (SELECT slot_name FROM pg_replication_slots WHERE active)),
  'upstream', $FOLLOWS$,
  'settings', $SETTINGS$,
  'logical_slots', $SLOTS$,
  'managers', $MANAGERS$,
  'unlogged_tables', (SELECT coalesce(json_agg(relname), '[]') FROM (SELECT relname FROM pg_class
    WHERE relpersistence = 'u' AND relkind = 'r' ORDER BY relpages DESC LIMIT 5) AS largest))";

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub(super) struct PromotionInfo {
    pub version: u32,
    /// The MiB of WAL that each inactive slot retains.
    pub idle_slots: BTreeMap<String, u64>,
    pub synchronous_standby_names: String,
    pub suspended_standby_names: Option<String>,
    /// The entries of `synchronized_standby_slots` that no standby uses.
    pub missing_standby_slots: Vec<String>,
    /// The names of the standbys that replicate from this server.
    pub standbys: Vec<String>,
    pub upstream: Option<UpstreamAddress>,
    pub settings: BTreeMap<String, i64>,
    pub logical_slots: BTreeSet<String>,
    /// The session names of programs that manage this server.
    pub managers: BTreeSet<String>,
    /// The largest unlogged tables. A promotion empties them.
    pub unlogged_tables: Vec<String>,
    /// See [`PromotionInfo::read_for_preflight`].
    #[serde(skip)]
    pub collation_mismatches: BTreeSet<String>,
    /// Why the collation versions could not be read.
    #[serde(skip)]
    pub collation_error: Option<String>,
    /// The rules of pg_hba.conf that admit clients; `None` if they could not be read.
    #[serde(skip)]
    pub hba_rules: Option<Vec<HbaRule>>,
}

/// The address in `primary_conninfo`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct UpstreamAddress {
    /// `None` if the setting has a form that is not parsed here, such as a URI.
    pub host: Option<String>,
    pub port: u16,
}

impl PromotionInfo {
    pub(super) async fn read(session: &Session) -> Result<Self, ConnectError> {
        let parts = [
            ("$IDLE_SLOTS$", IDLE_SLOTS_SQL),
            ("$SETTINGS$", SETTINGS_SQL),
            ("$SLOTS$", LOGICAL_SLOTS_SQL),
            ("$FOLLOWS$", UPSTREAM_SQL),
            ("$SUSPENDED$", SUSPENDED),
            ("$MANAGERS$", HA_MANAGERS_SQL),
        ];
        let query = parts.iter().fold(PROMOTION_INFO_SQL.to_owned(), |text, (name, part)| text.replace(name, part));
        session.json(&query).await
    }

    /// Like `read`, but also reads what only the check before a failover needs.
    pub(super) async fn read_for_preflight(session: &Session) -> Result<Self, ConnectError> {
        let mut info = Self::read(session).await?;
        if info.version >= COLLATION_TRACKING_MIN_VERSION {
            // PostgreSQL refuses the query if its ICU lacks the locale of one database.
            match session.json(COLLATION_MISMATCH_SQL).await {
                Ok(collation_mismatches) => info.collation_mismatches = collation_mismatches,
                Err(error) => info.collation_error = Some(error.text()),
            }
        }
        // Only a superuser may read the rules.
        info.hba_rules = session.json(logins::HBA_RULES_SQL).await.ok();
        Ok(info)
    }

    /// Returns a reason if, once this server is the writer, commits would wait for a standby that is not connected.
    pub(super) fn commits_would_hang(&self) -> Option<Problem> {
        let synchronous = SyncStandbyConfig::parse(&self.synchronous_standby_names)?;
        let connected = synchronous.matching(&self.standbys).len();
        (connected < synchronous.needed).then(|| {
            Problem::new(
                format!(
                    "synchronous_standby_names is '{}' there, so a commit waits for {} of the standbys that it names, \
                     and {connected} of them replicate from it",
                    self.synchronous_standby_names.trim(),
                    synchronous.needed
                ),
                "a promotion empties the setting, and `meshctl service reprotect` restores it",
            )
        })
    }

    /// Settings that are lower on this server than on the primary: `max_connections (100, the primary has 200)`.
    pub(super) fn lower_settings(&self, primary: &PrimaryInfo) -> Vec<String> {
        let lower = |(name, primary_value): (&String, &i64)| {
            let local_value = self.settings.get(name).filter(|local_value| *local_value < primary_value)?;
            Some(format!("{name} ({local_value}, the primary has {primary_value})"))
        };
        primary.settings.iter().filter_map(lower).collect()
    }

    /// Problems that do not stop a promotion, but that a person should know about beforehand.
    pub(super) fn warnings(&self, is_replica: bool, primary: Option<&PrimaryInfo>) -> Vec<Problem> {
        let lost = if is_replica { self.losses(primary) } else { Vec::new() };
        let differences = if is_replica { self.differences_from_primary(primary) } else { Vec::new() };
        let suspended = self
            .suspended_standby_names
            .as_deref()
            .filter(|_| !is_replica && self.synchronous_standby_names.is_empty());
        let stalled = (!self.missing_standby_slots.is_empty()).then(|| {
            Problem::new(
                format!(
                    "as the primary, this server sends logical consumers nothing until standbys use the slots {}",
                    self.missing_standby_slots.join(", ")
                ),
                "correct its synchronized_standby_slots, or reprotect right after a move",
            )
        });
        let others = [self.commits_would_hang(), suspended.map(suspension_warning), stalled, self.idle_slot_warning()];
        lost.into_iter().chain(differences).chain(others.into_iter().flatten()).collect()
    }

    /// The refusal of a server whose role another program controls.
    pub(super) fn foreign_manager(&self) -> Option<Problem> {
        (!self.managers.is_empty()).then(|| {
            Problem::new(
                format!(
                    "another program manages this server ({}), and would undo a promotion or a fence",
                    format_first(self.managers.iter())
                ),
                "for Patroni, add `patroni` to the instance in the manifest. Other managers are not supported",
            )
        })
    }

    /// Differences from the primary that would affect applications on this server.
    fn differences_from_primary(&self, primary: Option<&PrimaryInfo>) -> Vec<Problem> {
        let collation_mismatches = (!self.collation_mismatches.is_empty()).then(|| {
            Problem::new(
                format!(
                    "this server sorts text differently from its primary (another release of glibc or ICU), so after \
                     a failover queries by index miss rows, and unique indexes take duplicates, in {}",
                    format_first(self.collation_mismatches.iter())
                ),
                "run the same operating system release on both, or REINDEX DATABASE right after a failover",
            )
        });
        let refused =
            primary.zip(self.hba_rules.as_deref()).map(|(primary, rules)| logins::refused(&primary.logins, rules));
        let refused = refused.filter(|refused| !refused.is_empty()).map(|refused| {
            Problem::new(
                format!(
                    "pg_hba.conf of this server has no rule that admits the primary's current clients: {}",
                    format_first(refused.iter())
                ),
                "add the rules, then SELECT pg_reload_conf()",
            )
        });
        let unknown = self.collation_error.as_ref().map(|reason| {
            Problem::new(
                format!("it is not known whether this server sorts text as its primary does ({reason})"),
                "run the same operating system release on both",
            )
        });
        collation_mismatches.into_iter().chain(unknown).chain(refused).collect()
    }

    fn idle_slot_warning(&self) -> Option<Problem> {
        let (worst, retained_mib) = self.idle_slots.iter().max_by_key(|(_, retained_mib)| **retained_mib)?;
        let others = match self.idle_slots.len() {
            1 => String::new(),
            count => format!(" ({} more slots have no reader)", count - 1),
        };
        Some(Problem::new(
            format!(
                "replication slot {worst} has no reader and keeps all WAL until the disk is full, {retained_mib} MiB so \
                 far{others}"
            ),
            format!(
                "if nobody needs it: SELECT pg_drop_replication_slot('{worst}'); to bound all slots: ALTER SYSTEM \
                 SET max_slot_wal_keep_size = '50GB', then SELECT pg_reload_conf()"
            ),
        ))
    }

    /// What a promotion loses besides rows that are not replicated yet.
    fn losses(&self, primary: Option<&PrimaryInfo>) -> Vec<Problem> {
        let slots: Vec<&str> = primary
            .iter()
            .flat_map(|primary| primary.logical_slots.difference(&self.logical_slots))
            .map(String::as_str)
            .collect();
        let slots = (!slots.is_empty()).then(|| {
            Problem::new(
                format!(
                    "a failover loses logical replication slots, which this replica does not have: {}",
                    slots.join(", ")
                ),
                "their consumers miss changes without an error: have them read everything again after the \
                 failover",
            )
        });
        let tables = (!self.unlogged_tables.is_empty()).then(|| {
            Problem::new(
                format!("a failover empties unlogged tables: {}", self.unlogged_tables.join(", ")),
                "ALTER TABLE NAME SET LOGGED, if their rows matter",
            )
        });
        slots.into_iter().chain(tables).collect()
    }
}

/// The first few of a list.
pub(super) fn format_first<T: ToString>(names: impl ExactSizeIterator<Item = T>) -> String {
    const LISTED_MAX: usize = 5;
    let rest = names.len().saturating_sub(LISTED_MAX);
    let listed: Vec<String> = names.take(LISTED_MAX).map(|name| name.to_string()).collect();
    let rest = if rest > 0 { format!(" and {rest} more") } else { String::new() };
    format!("{}{rest}", listed.join(", "))
}
