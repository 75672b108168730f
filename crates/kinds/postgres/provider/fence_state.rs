//! Whether a server accepts writes. It is read twice a second, so it takes one query of the catalog.

use std::time::Duration;

use mesh_core::health::signal::FenceState;
use mesh_core::kinds::postgres::PostgresInstance;
use serde::Deserialize;

use super::PostgresProvider;
use super::fence_record::DATABASES_SQL;

#[derive(Deserialize)]
struct WriteAccess {
    in_recovery: bool,
    read_only: bool,
    /// Some database accepts sessions of ordinary roles.
    admits: bool,
}

impl PostgresProvider {
    pub(crate) async fn read_fence(
        &self,
        instance: &PostgresInstance,
        timeout: Duration,
    ) -> Result<FenceState, String> {
        let statement = format!(
            "SELECT json_build_object('in_recovery', pg_is_in_recovery(), \
             'read_only', current_setting('default_transaction_read_only')::bool, \
             'admits', EXISTS (SELECT {DATABASES_SQL} AND datconnlimit <> 0))"
        );
        let read = async { self.sessions.open_detached(instance).await?.json::<WriteAccess>(&statement).await };
        let Ok(response) = tokio::time::timeout(timeout, read).await else {
            self.sessions.evict(instance);
            return Err(format!("{}: no answer within {} ms", instance.address(), timeout.as_millis()));
        };
        Ok(match response.map_err(|error| error.text())? {
            WriteAccess { in_recovery: true, .. } | WriteAccess { read_only: true, admits: false, .. } => {
                FenceState::Fenced
            }
            WriteAccess { read_only: false, admits: true, .. } => FenceState::Unfenced,
            // Any session can override the read-only default, and superusers ignore the limit.
            WriteAccess { .. } => FenceState::Partial,
        })
    }
}
