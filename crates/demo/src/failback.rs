//! The end of an incident: the region that died is a standby again, and the service is back in it.

use std::time::{Duration, Instant};

use mesh_runtime::clock::unix_now;
use meshctl::failure::Failure;
use serde::Serialize;

use crate::deployment::ProgressLog;
use crate::double::WriteSpan;
use crate::failover_report::lost_writes;
use crate::host::Host;
use crate::incident::{command_within, two_writers_ms, until_application_writes};
use crate::shop::{NEW, OLD, SERVICE};
use crate::writers::{Writers, list};

const FAILBACK_TIMEOUT: Duration = Duration::from_secs(240);
const FIRST_WRITE_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What was not observed is null.
#[derive(Clone, Debug, Default, Serialize)]
pub struct FailbackReport {
    /// From the command to the first write that the old region accepted again.
    pub first_write_ms: Option<u64>,
    /// For how long nobody could write.
    pub pause_ms: Option<u64>,
    /// The longest time in which two databases accepted writes.
    pub two_writers_ms: Option<u64>,
    /// Writes that the other region had accepted and the old one lacks.
    pub missing_writes: Option<usize>,
    /// The regions that accepted the application's writes during the whole incident, in their order.
    pub application_regions: Vec<String>,
}

/// Returns when the clients write in the old region again.
pub async fn execute(
    host: &Host,
    progress: &ProgressLog<'_>,
    writers: Writers,
    report: &mut FailbackReport,
) -> Result<(), Failure> {
    progress.log(&format!("$ meshctl failback {SERVICE}"));
    let started_at = unix_now().as_millis();
    command_within(&host.deployment, "operator", &["failback", SERVICE, "--yes"], FAILBACK_TIMEOUT).await?;
    let deadline = Instant::now() + FIRST_WRITE_TIMEOUT;
    let mut spans = host.double.write_spans().await.map_err(Failure::failed)?;
    while first_write(&spans, started_at).is_none() && Instant::now() < deadline {
        tokio::time::sleep(POLL_INTERVAL).await;
        spans = host.double.write_spans().await.map_err(Failure::failed)?;
    }
    let followed = until_application_writes(&writers, OLD).await;
    report.application_regions = writers.application_regions();
    let accepted = writers.stop().await;
    report.check(&spans, started_at);
    followed?;
    let address = host.deployment.world.database(&host.deployment.ready, OLD);
    let address = address.ok_or_else(|| Failure::failed(format!("no database in {OLD}")))?;
    let stored_ids = list(&address).await.map_err(Failure::failed)?;
    report.missing_writes = Some(lost_writes(&accepted, NEW, &stored_ids));
    progress.log(&format!(
        "{SERVICE} has failed back to {OLD}, with every write that {NEW} had accepted. {NEW} is fenced, and the \
         diverged database is renamed and kept. `meshctl service reprotect {SERVICE}` makes {NEW} the \
         standby again."
    ));
    Ok(())
}

fn first_write(spans: &[WriteSpan], since: u64) -> Option<u64> {
    spans.iter().filter(|span| span.region == OLD && span.from_ms >= since).map(|span| span.from_ms).min()
}

impl FailbackReport {
    fn check(&mut self, spans: &[WriteSpan], started_at: u64) {
        let first = first_write(spans, started_at);
        let last = spans.iter().filter(|span| span.region == NEW).map(|span| span.to_ms).max();
        self.first_write_ms = first.map(|first| first - started_at);
        self.pause_ms = first.zip(last).map(|(first, last)| first.saturating_sub(last));
        self.two_writers_ms = Some(two_writers_ms(spans, (started_at, u64::MAX)));
    }

    /// The failed checks of the failback.
    pub fn failures(&self) -> Vec<String> {
        let checks = [
            (self.first_write_ms.is_some(), "the old region accepted no write after `meshctl failback`"),
            (self.two_writers_ms == Some(0), "two databases accepted writes during the failback"),
            (self.missing_writes == Some(0), "acknowledged writes are missing after the failback"),
            (
                self.application_regions == [OLD, NEW, OLD],
                "the application did not follow the writer through failover and failback",
            ),
        ];
        checks.into_iter().filter(|(passes, _)| !passes).map(|(_, description)| description.to_owned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(region: &str, from_ms: u64, to_ms: u64) -> WriteSpan {
        WriteSpan { region: region.to_owned(), from_ms, to_ms, writes: 2 }
    }

    #[test]
    fn failback_ends_when_the_clients_write_again_after_the_command() {
        let application_regions = [OLD, NEW, OLD].map(str::to_owned).into();
        let mut report = FailbackReport { missing_writes: Some(0), application_regions, ..FailbackReport::default() };
        report.check(&[span(OLD, 100, 200), span(NEW, 300, 5_000), span(OLD, 6_500, 9_000)], 1_000);
        assert_eq!(
            (report.first_write_ms, report.pause_ms, report.two_writers_ms),
            (Some(5_500), Some(1_500), Some(0))
        );
        assert_eq!(report.failures(), Vec::<String>::new());
        report.check(&[span(OLD, 100, 200), span(NEW, 300, 5_000)], 1_000);
        assert_eq!(report.failures().len(), 1);
    }
}
