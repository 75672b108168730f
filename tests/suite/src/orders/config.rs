//! The latency between the regions, and the manifest's settings.

use std::net::Ipv4Addr;
use std::time::Duration;

use mesh_core::diagnostics::preset::{FASTEST, Preset};
use mesh_support::postgres::{Bouncer, MESH, Pair};

use super::{FenceMethod, PRIMARY, STANDBY, pools};

pub const SERVICE: &str = "orders";

/// Terms of a lease.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// Unless it is `Standard`, the manifest names it in place of its times.
    pub preset: Preset,
    pub sustained: Duration,
    pub lease: Duration,
    /// What no pause may exceed that stops every clock of an agent's machine.
    pub margin: Duration,
    /// Check interval, check timeout and longest request of the proxies here.
    pub reaction: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            preset: Preset::Standard,
            sustained: Duration::from_secs(3),
            lease: Duration::from_secs(5),
            margin: Duration::from_secs(1),
            reaction: Duration::from_secs(1),
        }
    }
}

impl Timing {
    pub fn fastest() -> Self {
        Self {
            preset: Preset::Fastest,
            sustained: FASTEST.sustained,
            lease: FASTEST.lease,
            margin: FASTEST.margin,
            ..Self::default()
        }
    }
}

#[derive(Clone, Debug)]
pub struct OrdersConfig {
    /// Between the first and the second region, the first and the third, the second and the third.
    pub round_trips: [Duration; 3],
    /// `full`, `off`, …
    pub automatic: &'static str,
    pub timing: Timing,
    /// Commits are really on the disk.
    pub fsync: bool,
    /// Applications write through proxies that ask for the lease. Otherwise they connect to the servers, and the server's
    /// fence is the only one.
    pub proxied: bool,
    /// Each region has a PgBouncer. The applications and their proxies stop once the service is up.
    pub pooled: bool,
    pub fence: FenceMethod,
}

impl Default for OrdersConfig {
    fn default() -> Self {
        Self {
            round_trips: [Duration::ZERO; 3],
            automatic: "off",
            timing: Timing::default(),
            fsync: false,
            proxied: false,
            pooled: false,
            fence: FenceMethod::Demote,
        }
    }
}

impl OrdersConfig {
    pub(super) fn manifest(&self, primary: Ipv4Addr, standby: Ipv4Addr, pair: &Pair, bouncers: &[Bouncer]) -> String {
        let Timing { preset, sustained, lease, margin, reaction } = self.timing;
        let ms = |time: Duration| format!("{}ms", time.as_millis());
        let [probe_timing, lease, sustained] = match preset {
            Preset::Standard => [
                "    interval: 1s\n    timeout: 500ms\n".to_owned(),
                format!("lease: {{ length: {}, margin: {} }}\n", ms(lease), ms(margin)),
                format!("  sustained: {}\n", ms(sustained)),
            ],
            Preset::Fastest => Default::default(),
        };
        let fence = match self.proxied {
            true => format!("fence:\n  - lease-endpoint: {{ reaction: {} }}\n{lease}", ms(reaction)),
            false => String::new(),
        };
        let method = match self.fence {
            // The default for an instance with a data directory.
            FenceMethod::Demote => "",
            FenceMethod::ConnectionLimit => ", fence: connection-limit",
        };
        let pgbouncers = pools::manifest_lines(bouncers);
        format!(
            "apiVersion: mesh/v1
service: {SERVICE}
writer: single
preset: {}
regions: {{ {PRIMARY}: primary, {STANDBY}: standby }}
objectives: {{ rto: 30s, rpo: 10s }}
checks:
  - name: server
    postgresql: {{ resource: database }}
{probe_timing}    failure-threshold: 2
    success-threshold: 2
resources:
  - name: database
    postgresql:
      instances:
        {PRIMARY}: {{ host: {primary}, user: {MESH}, data-directory: {}{method} }}
        {STANDBY}: {{ host: {standby}, user: {MESH}, data-directory: {}{method} }}
{pgbouncers}{fence}policy:
  automatic: {}
{sustained}  cooldown: 10m
  fence-timeout: 1m
",
            preset.name(),
            pair.primary.data.display(),
            pair.replica.data.display(),
            self.automatic,
        )
    }
}
