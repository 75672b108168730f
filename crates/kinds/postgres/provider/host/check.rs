//! Proves that the agent could restart and rebuild a running server, without doing either.

use mesh_core::model::problem::Problem;
use mesh_core::plan::job::WARNINGS;
use rustix::fs::{Access, access};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Host, run};
use crate::postgres::provider::connect::Session;

const PROGRAMS: [&str; 6] = ["postgres", "pg_ctl", "pg_controldata", "pg_waldump", "pg_rewind", "pg_basebackup"];
const SETTINGS_SQL: &str = "SELECT json_build_object(
  'major', current_setting('server_version_num')::int / 10000,
  'hot_standby', current_setting('hot_standby')::bool,
  'can_rewind', current_setting('wal_log_hints')::bool OR current_setting('data_checksums')::bool,
  'has_invalid_files', EXISTS (SELECT FROM pg_file_settings WHERE error IS NOT NULL)
    OR EXISTS (SELECT FROM pg_hba_file_rules WHERE error IS NOT NULL),
  'admits_replication', EXISTS (SELECT FROM pg_hba_file_rules, unnest(user_name) AS name
    WHERE type LIKE 'host%' AND auth_method <> 'reject' AND 'replication' = ANY (database)
      AND (name IN ('all', current_user) OR name ~ '^[+/]')))";

#[derive(Deserialize)]
struct Settings {
    major: u32,
    hot_standby: bool,
    can_rewind: bool,
    has_invalid_files: bool,
    admits_replication: bool,
}

impl Host {
    /// Returns the read-back of the check.
    pub(crate) async fn check(&self, session: &Session) -> Result<Value, Problem> {
        self.check_control().await?;
        let settings: Settings = session.json(SETTINGS_SQL).await.map_err(|error| error.text())?;
        for program in PROGRAMS {
            let output = run(self.command(program).arg("--version")).await?;
            if !String::from_utf8_lossy(&output.stdout).contains(&format!("(PostgreSQL) {}", settings.major)) {
                return Err(Problem::new(
                    format!("{program} is not of PostgreSQL {}", settings.major),
                    "correct the agent's bin_dir",
                ));
            }
        }
        if !settings.hot_standby {
            return Err(Problem::new(
                "hot_standby is off, so the server would not answer as a standby",
                "set it to on",
            ));
        }
        if settings.has_invalid_files {
            return Err(Problem::new(
                "the server's configuration files have an error or a change that needs a restart, so it may not start again",
                "see the column `error` of pg_file_settings and pg_hba_file_rules",
            ));
        }
        if !settings.admits_replication {
            return Err(Problem::new(
                "pg_hba.conf admits no replication connection of the mesh's user, so no former primary could rejoin this server",
                "add a `host replication` rule for that user and the other servers, then SELECT pg_reload_conf()",
            ));
        }
        // Starting an active unit changes nothing, but needs the same permission as a restart.
        let inactive = |_| {
            Problem::new(
                "the server runs, but its unit in [postgresql.units] is not active",
                "correct the unit's name, or start the server with systemctl",
            )
        };
        self.systemctl("is-active").await.map_err(inactive)?;
        let denied =
            |reason| Problem::new(reason, "let the agent's user start and stop that unit (docs/start/postgresql.md)");
        self.systemctl("start").await.map_err(denied)?;
        let full_copy = Problem::new(
            "pg_rewind cannot work, so a reprotect after a failover takes a base backup",
            "set wal_log_hints = on",
        );
        let warnings = Vec::from_iter((!settings.can_rewind).then_some(full_copy));
        Ok(
            json!({ "data_directory": self.directory, "started_by": self.unit.as_deref().unwrap_or("pg_ctl"), WARNINGS: warnings }),
        )
    }

    /// The part of the check that is quick enough for a failover.
    pub(crate) async fn check_control(&self) -> Result<(), Problem> {
        self.check_supervision()?;
        let hint = "run the agent as the server's user, and let it write to the data directory's parent (docs/start/postgresql.md)";
        for path in self.directory.ancestors().take(2) {
            access(path, Access::WRITE_OK)
                .map_err(|error| Problem::new(format!("{}: {error}", path.display()), hint))?;
        }
        self.pg_ctl(&["status"]).await.map(drop).map_err(|reason| Problem::new(reason, hint))
    }
}
