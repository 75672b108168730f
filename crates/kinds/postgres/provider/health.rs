//! Probes a PostgreSQL server: whether it answers, its role, and its lag.

use std::time::Duration;

use mesh_core::kinds::postgres::PostgresInstance;
use mesh_providers::probe_error::ProbeError;

use super::probe::ServerStatus;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PostgresqlProbe {
    pub instance: PostgresInstance,
    /// The role that the server must have; `None` accepts either.
    pub is_primary: Option<bool>,
    pub lag_max: Option<Duration>,
    pub lag_bytes_max: Option<u64>,
}

impl PostgresqlProbe {
    pub(crate) fn result(&self, status: Result<ServerStatus, ProbeError>) -> Result<Duration, ProbeError> {
        let status = status?;
        self.evaluate(&status)
            .map_err(|reason| ProbeError::Unhealthy(format!("{}: {reason}", self.instance.address())))?;
        Ok(status.latency)
    }

    fn evaluate(&self, status: &ServerStatus) -> Result<(), String> {
        let timeline = status.timeline;
        match (self.is_primary, status.in_recovery) {
            (Some(true), true) => {
                return Err(format!("it is in recovery (timeline {timeline}), but should be the primary"));
            }
            (Some(false), false) => {
                return Err(format!("it is a primary (timeline {timeline}), where the service is not active"));
            }
            _ => {}
        }
        let Some(replica) = &status.replica else {
            return Ok(());
        };
        // A replica stops streaming when its primary dies, which is when it is needed. The loss gate evaluates its
        // lag.
        if !replica.streaming {
            return Ok(());
        }
        match (self.lag_max, replica.lag) {
            (Some(max), Some(lag)) if lag > max => {
                return Err(format!("it is {} ms behind, more than {} ms", lag.as_millis(), max.as_millis()));
            }
            _ => {}
        }
        match (self.lag_bytes_max, replica.lag_bytes) {
            (Some(max), Some(bytes)) if bytes > max => Err(format!("it is {bytes} bytes behind, more than {max}")),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use mesh_core::model::time::Timestamp;

    use super::*;
    use crate::postgres::provider::probe::ReplicaStatus;

    fn probe(is_primary: Option<bool>, lag_max: Option<u64>, lag_bytes_max: Option<u64>) -> PostgresqlProbe {
        let instance = PostgresInstance {
            host: "localhost".to_owned(),
            port: 5432,
            database: "postgres".to_owned(),
            user: "mesh".to_owned(),
            password_file: None,
            ca_file: None,
            data_directory: None,
            fence: None,
            patroni: None,
        };
        PostgresqlProbe { instance, is_primary, lag_max: lag_max.map(Duration::from_millis), lag_bytes_max }
    }

    fn replica(streaming: bool, lag_ms: u64, lag_bytes: u64) -> ServerStatus {
        let lag = streaming.then_some(Duration::from_millis(lag_ms));
        let lag_bytes = streaming.then_some(lag_bytes);
        let replica = ReplicaStatus { streaming, lag, lag_bytes, measured_at: Timestamp::default() };
        ServerStatus { in_recovery: true, timeline: 3, writable: false, replica: Some(replica), ..PRIMARY }
    }

    const PRIMARY: ServerStatus =
        ServerStatus { latency: Duration::ZERO, in_recovery: false, timeline: 4, writable: true, replica: None };

    #[test]
    fn a_role_that_does_not_match_the_region_fails() {
        for (is_primary, status, passes) in [
            (None, PRIMARY, true),
            (None, replica(true, 0, 0), true),
            (Some(true), PRIMARY, true),
            (Some(false), PRIMARY, false),
            (Some(true), replica(true, 0, 0), false),
            (Some(false), replica(true, 0, 0), true),
        ] {
            let result = probe(is_primary, None, None).evaluate(&status);
            assert_eq!(result.is_ok(), passes, "{is_primary:?} {status:?} {result:?}");
            assert!(result.is_ok() || result.is_err_and(|text| text.contains("timeline")));
        }
    }

    #[test]
    fn a_replica_too_far_behind_fails_and_one_whose_primary_died_does_not() {
        for (lag_max, bytes_max, status, passes) in [
            (Some(1000), None, replica(true, 1000, 0), true),
            (Some(1000), None, replica(true, 1001, 0), false),
            (None, Some(10), replica(true, 9_999, 10), true),
            (None, Some(10), replica(true, 0, 11), false),
            (Some(1000), Some(10), replica(false, 0, 0), true),
            (None, None, replica(false, 0, 0), true),
            (Some(1), Some(1), PRIMARY, true),
        ] {
            assert_eq!(
                probe(None, lag_max, bytes_max).evaluate(&status).is_ok(),
                passes,
                "{lag_max:?} {bytes_max:?} {status:?}"
            );
        }
    }
}
