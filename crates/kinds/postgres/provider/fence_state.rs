//! Whether a server accepts writes. It is read twice a second, so it takes one query of the catalog.

use std::time::Duration;

use mesh_core::health::signal::FenceState;
use mesh_core::kinds::postgres::PostgresInstance;
use serde::Deserialize;

use super::Servers;
use super::notes::DATABASES;

#[derive(Deserialize)]
struct Access {
    in_recovery: bool,
    read_only: bool,
    /// Some database accepts sessions of ordinary roles.
    admits: bool,
}

impl Servers {
    pub(crate) async fn read_fence(
        &self,
        instance: &PostgresInstance,
        timeout: Duration,
    ) -> Result<FenceState, String> {
        let statement = format!(
            "SELECT json_build_object('in_recovery', pg_is_in_recovery(), \
             'read_only', current_setting('default_transaction_read_only')::bool, \
             'admits', EXISTS (SELECT {DATABASES} AND datconnlimit <> 0))"
        );
        let read = async { self.sessions.begin(instance).await?.json::<Access>(&statement).await };
        let Ok(answer) = tokio::time::timeout(timeout, read).await else {
            self.sessions.forget(instance);
            return Err(format!("{}: no answer within {} ms", instance.address(), timeout.as_millis()));
        };
        Ok(match answer.map_err(|error| error.text())? {
            Access { in_recovery: true, .. } | Access { read_only: true, admits: false, .. } => FenceState::Closed,
            Access { read_only: false, admits: true, .. } => FenceState::Open,
            // Any session can override the read-only default, and superusers ignore the limit.
            Access { .. } => FenceState::Partial,
        })
    }
}
