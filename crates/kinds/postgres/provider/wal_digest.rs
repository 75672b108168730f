//! Equal timelines and positions do not prove equal WAL: two servers that were promoted separately use the same timeline
//! number. So a fence reports a digest of its last records, and the catch-up compares it.

use mesh_core::kinds::postgres::{PostgresInstance, PostgresStep};
use mesh_core::model::step_output::StepOutput;
use mesh_core::plan::job::{Job, ResourceObservation};
use serde::Deserialize;
use serde_json::Value;

use super::rejoin::divergence::wal_digest_sql;
use super::{PostgresProvider, step_output};

#[derive(Deserialize)]
struct FenceDigest {
    last_lsn: u64,
    wal_digest: String,
}

impl PostgresProvider {
    pub(super) async fn with_wal_digest(
        &self,
        instance: &PostgresInstance,
        fence: ResourceObservation,
    ) -> ResourceObservation {
        if let ResourceObservation::Satisfied { read_back } = &fence
            && let Some(position) = StepOutput::parse(read_back).last_lsn
            && let Some(digest) = self.wal_digest(instance, position).await
            && let Ok(Value::Object(mut fields)) = serde_json::from_str(read_back)
        {
            fields.insert("wal_digest".to_owned(), digest.into());
            return ResourceObservation::Satisfied { read_back: Value::Object(fields).to_string() };
        }
        fence
    }

    pub(super) async fn compare_wal_digest(
        &self,
        job: &Job,
        instance: &PostgresInstance,
        catch_up: ResourceObservation,
    ) -> ResourceObservation {
        if matches!(catch_up, ResourceObservation::Satisfied { .. })
            && let Some(fence) = step_output::<FenceDigest>(job, PostgresStep::FENCE)
            && self.wal_digest(instance, fence.last_lsn).await.is_some_and(|digest| digest != fence.wal_digest)
        {
            return ResourceObservation::blocked(
                "the target's WAL differs from the fenced primary's: it replicates from another server that was promoted",
            );
        }
        catch_up
    }

    /// `None` if the server does not have that WAL.
    async fn wal_digest(&self, instance: &PostgresInstance, position: u64) -> Option<String> {
        let session = self.sessions.open(instance).await.ok()?;
        let has_replayed = format!(
            "coalesce(pg_last_wal_replay_lsn() - '0/0'::pg_lsn >= {position}, false) OR NOT pg_is_in_recovery()"
        );
        let digest = session.value(&format!("SELECT ({}) WHERE {has_replayed}", wal_digest_sql(position))).await;
        digest.ok().filter(|digest| !digest.is_empty())
    }
}
