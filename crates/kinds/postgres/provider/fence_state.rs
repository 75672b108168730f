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
    /// A region is fenced only if each of its servers is.
    pub(crate) async fn read_fence(
        &self,
        instance: &PostgresInstance,
        timeout: Duration,
    ) -> Result<FenceState, String> {
        let members = if instance.patroni.is_some() { instance.members() } else { vec![instance.clone()] };
        let states =
            futures::future::join_all(members.iter().map(|member| self.read_server_fence(member, timeout / 2))).await;
        let open = [FenceState::Unfenced, FenceState::Partial].into_iter().find(|state| states.contains(&Ok(*state)));
        open.map(Ok).or_else(|| states.into_iter().find(Result::is_err)).unwrap_or(Ok(FenceState::Fenced))
    }

    async fn read_server_fence(&self, instance: &PostgresInstance, timeout: Duration) -> Result<FenceState, String> {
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
