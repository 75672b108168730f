//! What happens beside the operator: lost regions, killed processes, and outsiders. Each function returns whether it
//! changed anything.

use std::collections::BTreeSet;
use std::time::Duration;

use mesh_support::postgres::Server;

use super::history::{Conditions, ExternalUnfence};
use super::observers::ADDRESSES;
use super::sequence::Fault;
use super::testbed::Testbed;
use crate::orders::REGIONS;

/// The coordinator and the agents of each region. The second agent is on the server's host.
pub(super) const PROCESSES: [[&str; 3]; 3] = [
    ["coordinator-1", "agent-use1-a", "agent-use1-b"],
    ["coordinator-2", "agent-usw2-a", "agent-usw2-b"],
    ["coordinator-3", "agent-euc1-a", "agent-euc1-b"],
];
/// For so long the mesh leaves a standby that was promoted by hand open, so that a failover can adopt it.
const ADOPTABLE_FOR: Duration = Duration::from_secs(300);
const IS_REPLICA: &str = "SELECT pg_is_in_recovery() AND current_setting('primary_conninfo') <> ''";
const IS_DEMOTED: &str = "SELECT pg_is_in_recovery() AND current_setting('primary_conninfo') = ''";
const PROMOTE: [&str; 1] = ["SELECT pg_promote(true, 20)"];
const HAS_CONNECTION_LIMIT: &str =
    "SELECT NOT pg_is_in_recovery() AND datconnlimit = 0 FROM pg_database WHERE datname = 'postgres'";
const LIFT_CONNECTION_LIMIT: [&str; 3] = [
    "ALTER SYSTEM RESET default_transaction_read_only",
    "SELECT pg_reload_conf()",
    "BEGIN READ WRITE; ALTER DATABASE postgres CONNECTION LIMIT -1; COMMIT",
];

/// The faults that `recover` ends.
#[derive(Default)]
pub(super) struct Faults {
    cut: BTreeSet<usize>,
    lost_databases: BTreeSet<usize>,
    killed: BTreeSet<&'static str>,
}

impl Testbed {
    pub(super) async fn inject(&mut self, fault: Fault, region: usize) -> Result<bool, String> {
        let [coordinator, agents @ ..] = PROCESSES[region];
        let has_fired = match fault {
            Fault::Cut => self.cut(region),
            Fault::Lose => {
                let has_cut = self.cut(region);
                // The agents end first, since a fence would start the stopped server again.
                let has_killed = self.kill(&PROCESSES[region])?;
                if region < 2 && self.stop_database(region, "immediate") {
                    self.faults.lost_databases.insert(region);
                }
                has_killed || has_cut
            }
            Fault::KillCoordinator => self.kill(&[coordinator])?,
            Fault::KillAgent => self.kill(&agents[..1])?,
            Fault::KillHostAgent => self.kill(&agents[1..])?,
            Fault::KillAgents => self.kill(&agents)?,
            _ if region >= 2 => false,
            Fault::StopDatabase => self.stop_database(region, "fast"),
            Fault::StartDatabase => !self.is_rebuilding().await? && self.start_database(region).await,
            Fault::Promote => self.promote(region).await,
            Fault::ReopenFence => self.reopen_fence(region).await,
            Fault::MoveRecord => {
                let moves = self.observers.log.with(|history| history.record_at(history.now)) != region;
                if moves {
                    self.name_server.set_manually(ADDRESSES[region]).await;
                }
                moves
            }
        };
        self.record_conditions();
        Ok(has_fired)
    }

    pub(super) async fn recover(&mut self) -> Result<bool, String> {
        let Faults { cut, lost_databases, killed } = std::mem::take(&mut self.faults);
        for server in lost_databases {
            self.start_database(server).await;
        }
        self.orders.wan.heal();
        for name in &killed {
            self.orders.processes.restart(name).map_err(|failure| failure.to_string())?;
        }
        self.record_conditions();
        Ok(!cut.is_empty() || !killed.is_empty())
    }

    pub(super) fn server(&self, nth: usize) -> &Server {
        [&self.orders.pair.primary, &self.orders.pair.replica][nth]
    }

    fn server_mut(&mut self, nth: usize) -> &mut Server {
        if nth == 0 { &mut self.orders.pair.primary } else { &mut self.orders.pair.replica }
    }

    fn cut(&mut self, region: usize) -> bool {
        self.orders.isolate(REGIONS[region]);
        self.faults.cut.insert(region)
    }

    fn kill(&mut self, names: &[&'static str]) -> Result<bool, String> {
        let running: Vec<&str> = names.iter().copied().filter(|name| self.faults.killed.insert(name)).collect();
        for name in &running {
            self.orders.processes.kill(name).map_err(|failure| failure.to_string())?;
        }
        Ok(!running.is_empty())
    }

    /// By pg_ctl, since an agent may have started the server.
    fn stop_database(&mut self, nth: usize, mode: &str) -> bool {
        let server = self.server_mut(nth);
        let data = server.data.display().to_string();
        // A fast shutdown waits for a replica that is cut off.
        let stop = |mode| server.run("pg_ctl", &["-D", &data, "-m", mode, "-w", "-t", "5", "stop"]).is_ok();
        let has_stopped = stop(mode) || stop("immediate");
        server.stop();
        has_stopped
    }

    async fn start_database(&mut self, nth: usize) -> bool {
        if self.server(nth).data.join("postmaster.pid").exists() {
            return false;
        }
        let from = self.observers.log.now();
        let has_started = self.server_mut(nth).start().await.is_ok();
        self.observers
            .log
            .with(|history| history.external_unfences.push(ExternalUnfence { server: nth, from, until: history.now }));
        has_started
    }

    /// An outsider who starts a server under pg_rewind destroys it without any help from the mesh.
    async fn is_rebuilding(&self) -> Result<bool, String> {
        let rebuilds = |run: &serde_json::Value| run["kind"] == "reprotect" || run["kind"] == "rejoin";
        Ok(self.runs().await?.iter().any(|run| rebuilds(run) && run["state"] == "running"))
    }

    async fn promote(&self, nth: usize) -> bool {
        let (log, from) = (&self.observers.log, self.observers.log.now());
        let has_fired = self.open(nth, IS_REPLICA, &PROMOTE).await;
        if has_fired {
            log.with(|history| {
                history.grace_periods.insert(format!("promotion at {from:?}"), (from, history.now + ADOPTABLE_FOR))
            });
        }
        has_fired
    }

    /// A server can have either fence, or both: `demote` falls back to the limit while the host's agent is down.
    async fn reopen_fence(&self, nth: usize) -> bool {
        let has_promoted = self.open(nth, IS_DEMOTED, &PROMOTE).await;
        self.open(nth, HAS_CONNECTION_LIMIT, &LIFT_CONNECTION_LIMIT).await || has_promoted
    }

    async fn open(&self, nth: usize, condition: &str, statements: &[&str]) -> bool {
        let (server, from) = (self.server(nth), self.observers.log.now());
        if !server.value(condition).await.is_ok_and(|value| value == "t") {
            return false;
        }
        let mut has_worked = true;
        for statement in statements {
            has_worked &= server.sql(statement).await.is_ok();
        }
        self.observers
            .log
            .with(|history| history.external_unfences.push(ExternalUnfence { server: nth, from, until: history.now }));
        has_worked
    }

    fn record_conditions(&self) {
        let Faults { cut, killed, .. } = &self.faults;
        let has_agent = |region: usize| PROCESSES[region][1..].iter().any(|agent| !killed.contains(agent));
        let connected = || (0..REGIONS.len()).filter(|region| !cut.contains(region));
        let coordinators = connected().filter(|region| !killed.contains(PROCESSES[*region][0])).count();
        let conditions = Conditions {
            quorum: coordinators >= 2 && connected().any(has_agent),
            cut: [0, 1].map(|region| cut.contains(&region)),
            has_agent: [0, 1].map(has_agent),
        };
        self.observers.log.with(|history| history.conditions.push((history.now, conditions)));
    }
}
