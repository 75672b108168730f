//! Counts the rows of one table.

use std::time::Duration;

use mesh_core::kinds::postgres::PostgresInstance;

use super::PostgresProvider;
use super::connect::OBSERVER_SESSION_NAME;

/// The server cancels a count that takes longer than this.
const STATEMENT_TIMEOUT_MS: u64 = 10_000;
/// The client's limit for the count, including the time to connect.
const COUNT_TIMEOUT: Duration = Duration::from_millis(STATEMENT_TIMEOUT_MS + 3_000);

impl PostgresProvider {
    /// Counts in a separate session, so that observations do not wait. The manifest's parser allows only plain table
    /// names.
    pub(crate) async fn rows(&self, instance: &PostgresInstance, table: &str) -> Result<u64, String> {
        let address = instance.address();
        let result = tokio::time::timeout(COUNT_TIMEOUT, self.count_rows(instance, table)).await;
        result.unwrap_or_else(|_| Err(format!("{address}: no count within {} ms", COUNT_TIMEOUT.as_millis())))
    }

    async fn count_rows(&self, instance: &PostgresInstance, table: &str) -> Result<u64, String> {
        let address = instance.address();
        let (schema, name) = table.split_once('.').unwrap_or(("public", table));
        let session = self.sessions.connect(instance, OBSERVER_SESSION_NAME).await.map_err(|error| error.text())?;
        let statements = format!(
            "SET statement_timeout = {STATEMENT_TIMEOUT_MS}; SELECT count(*) FROM {}.{}",
            quoted(schema),
            quoted(name)
        );
        let rows = session.run(&statements).await.map_err(|error| format!("{address}: {}", error.text()))?;
        let count = rows.into_iter().flatten().next().and_then(|text| text.parse().ok());
        count.ok_or_else(|| format!("{address}: the result is not a number"))
    }
}

fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
