//! What a testbed adds to the files of [`OrdersHarness`].

use std::io;
use std::os::unix::fs::PermissionsExt;

use mesh_support::name_server::{KEY, NameServer, RECORD, ZONE};

use super::faults::PROCESSES;
use super::observers::{ADDRESSES, RECEIVER};
use crate::orders::{OPERATOR_ADDRESS, OrdersHarness, PRIMARY, STANDBY};

/// Drills and an automatic `reprotect` wait for a readiness check, by default for minutes.
const READINESS_INTERVAL_MS: u64 = 4_000;

/// Gives each agent the zone's key and the receiver's URL, and restarts all processes.
pub(super) fn configure(orders: &mut OrdersHarness, name_server: &NameServer) -> io::Result<()> {
    let credentials = orders.layout.dir.join("credentials");
    std::fs::create_dir(&credentials)?;
    for (name, content) in [("key", KEY.to_owned()), ("pager", format!("http://{}:{}/", RECEIVER.0, RECEIVER.1))] {
        std::fs::write(credentials.join(name), content)?;
        std::fs::set_permissions(credentials.join(name), std::fs::Permissions::from_mode(0o600))?;
    }
    let server = format!("\"{}\"", name_server.address);
    let zone = format!("[dns.zones.\"{ZONE}\"]\nservers = [{server}]\nkey_file = \"key\"\n");
    for [coordinator, agents @ ..] in PROCESSES {
        let timed = |config: String| format!("{config}\n[timing]\nreadiness_interval = {READINESS_INTERVAL_MS}\n");
        restart_with(orders, coordinator, "coordinator.toml", timed)?;
        for agent in agents {
            restart_with(orders, agent, "agent.toml", |config| {
                let config = config.replace(&format!("\"{OPERATOR_ADDRESS}:9\""), &server);
                format!("credentials_dir = {credentials:?}\n{config}\n{zone}")
            })?;
        }
    }
    Ok(())
}

fn restart_with(
    orders: &mut OrdersHarness,
    process: &str,
    file: &str,
    change: impl Fn(String) -> String,
) -> io::Result<()> {
    let path = orders.layout.dir.join(process).join(file);
    std::fs::write(&path, change(std::fs::read_to_string(&path)?))?;
    let restarted = orders.processes.kill(process).and_then(|()| orders.processes.restart(process));
    restarted.map_err(|failure| io::Error::other(failure.to_string()))
}

/// With a DNS record and a webhook, and without `policy`.
pub(super) fn manifest(orders: &OrdersHarness) -> io::Result<String> {
    let applied = std::fs::read_to_string(orders.layout.dir.join("orders.yaml"))?;
    let (start, _) = applied.split_once("policy:\n").ok_or(io::ErrorKind::InvalidData)?;
    let [first, second] = ADDRESSES;
    Ok(format!(
        "{start}traffic:
  - name: api
    routing: rfc2136
    zone-id: {ZONE}
    record: {RECORD}
    active:
      {PRIMARY}: [{{ type: A, ttl: 5s, values: [{first}] }}]
      {STANDBY}: [{{ type: A, ttl: 5s, values: [{second}] }}]
notifications: [{{ name: pager, webhook: {{ payload: json, secret-file: pager }} }}]
"
    ))
}
