//! Fence on stop, on the writer's own host: a small process under a systemd watchdog that lives only while the region may
//! write. The writer's unit is bound to it (`BindsTo=`), so systemd stops the writer when it ends, however it ends.
//!
//! It sends systemd `READY=1` with the first successful lease check, `WATCHDOG=1` with every further one, and exits
//! when one fails or times out. If it hangs or is stopped (SIGSTOP), the watchdog expires and systemd kills it. Not
//! covered: a host whose systemd or kernel hangs while the writer continues (that needs a hardware watchdog,
//! `RuntimeWatchdogSec=`), and a writer that outlives its unit's stop; `TimeoutStopSec=` of the writer is part of the
//! reaction time that the manifest declares.

use std::time::Duration;

use anyhow::Context;
use mesh_runtime::systemd::Systemd;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

/// The length of the start of an HTTP status line: `HTTP/1.1 200`.
const STATUS_LINE_LEN: usize = 12;

#[derive(Clone, Debug, clap::Args)]
pub struct GuardArgs {
    /// `host:port` of the lease endpoint of an agent of this region, preferably on this host.
    #[arg(long, value_name = "HOST:PORT")]
    endpoint: String,
    /// The service whose writer runs on this host.
    #[arg(long)]
    service: mesh_core::model::ids::ServiceId,
    /// Interval between requests to the endpoint, and the timeout of each, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = 1000, value_parser = clap::value_parser!(u64).range(50..=60_000))]
    interval_ms: u64,
}

/// Returns when the region may no longer write. The process must then exit.
pub async fn run(args: &GuardArgs) -> anyhow::Result<()> {
    let interval = Duration::from_millis(args.interval_ms);
    let systemd = Systemd::from_environment().context("opening the systemd notification socket")?;
    while let Err(reason) = check_lease(args, interval).await {
        systemd.notify(&format!("STATUS=waiting: {reason}")).context("notifying systemd")?;
        sleep(interval).await;
    }
    systemd.notify("READY=1\nWATCHDOG=1\nSTATUS=the region may write").context("notifying systemd")?;
    loop {
        sleep(interval).await;
        if let Err(reason) = check_lease(args, interval).await {
            systemd.notify("STOPPING=1").context("notifying systemd")?;
            anyhow::bail!("the write lease of {} is no longer confirmed in this region: {reason}", args.service);
        }
        systemd.notify("WATCHDOG=1").context("notifying systemd")?;
    }
}

/// An error counts as no lease.
async fn check_lease(args: &GuardArgs, time_limit: Duration) -> Result<(), String> {
    match timeout(time_limit, status(args)).await {
        Ok(Ok(status)) if status.ends_with(" 200") => Ok(()),
        Ok(Ok(status)) => Err(status),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("no answer within {time_limit:?}")),
    }
}

async fn status(args: &GuardArgs) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(&args.endpoint).await?;
    let request =
        format!("GET /v1/lease/{} HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n\r\n", args.service, args.endpoint);
    stream.write_all(request.as_bytes()).await?;
    let mut line = [0; STATUS_LINE_LEN];
    stream.read_exact(&mut line).await?;
    Ok(String::from_utf8_lossy(&line).into_owned())
}
