//! The service of [`OrdersHarness`] with a DNS record, a webhook and two approvers, on which actions are performed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant, SystemTime};

use mesh_demo::child::Programs;
use mesh_demo::configs::APPROVERS;
use mesh_support::name_server::{Kind, NameServer};

use super::Outcome;
use super::checker::check;
use super::configuration::{configure, manifest};
use super::faults::{Faults, PROCESSES};
use super::history::{History, spans};
use super::observers::Observers;
use super::sequence::{Action, Fault, Role, Sequence};
use crate::orders::{FenceMethod, OPERATOR_ADDRESS, OrdersConfig, OrdersHarness, REGIONS, SERVICE};

/// Makes a run long enough for the next action to meet it.
const ROUND_TRIP: Duration = Duration::from_millis(60);
/// Short timeouts, so that a run that cannot continue is blocked while the operator still watches it.
const POLICY: [(&str, &str); 6] = [
    ("automatic", "off"),
    ("sustained", "3s"),
    ("cooldown", "10m"),
    ("fence-timeout", "10s"),
    ("catch-up-timeout", "10s"),
    ("promote-timeout", "30s"),
];
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The clients detect the previous action within this time.
const WAIT_MIN: Duration = Duration::from_millis(1_500);
/// `wait` ends after this time although a run continues.
const RUN_WAIT_MAX: Duration = Duration::from_secs(15);

pub struct Testbed {
    // Dropped in this order.
    pub(super) observers: Observers,
    pub(super) name_server: NameServer,
    pub(super) orders: OrdersHarness,
    /// Without its `policy`.
    pub(super) manifest: String,
    pub(super) policy: BTreeMap<String, String>,
    /// The Unix time at which the history begins.
    pub(super) epoch: Duration,
    pub(super) active: usize,
    pub(super) leader: usize,
    pub(super) faults: Faults,
    pub(super) last_output: String,
    /// The previous action did not wait for its run.
    previous_was_no_wait: bool,
    bound: Duration,
    fired: BTreeMap<String, u32>,
    notes: Vec<(Duration, String)>,
}

impl Testbed {
    pub fn skip_reason() -> Option<String> {
        OrdersHarness::skip_reason()
            .or((!Kind::Knot.is_installed()).then(|| "it needs Knot DNS (Debian: knot)".to_owned()))
    }

    /// On a runtime of one thread, as [`OrdersHarness::start`].
    pub async fn start(programs: &Programs, leased: bool, fence: FenceMethod, bound: Duration) -> Result<Self, String> {
        let config = OrdersConfig { round_trips: [ROUND_TRIP; 3], proxied: leased, fence, ..OrdersConfig::default() };
        let mut orders = OrdersHarness::start(programs, &config).await?;
        for application in &mut orders.applications {
            application.writer.halt();
            if !leased {
                application.proxy.halt();
            }
        }
        let name_server = NameServer::start_at(Kind::Knot, OPERATOR_ADDRESS).await.ok_or("Knot DNS is missing")?;
        configure(&mut orders, &name_server).map_err(|error| format!("cannot configure the mesh: {error}"))?;
        orders.until_healthy().await?;
        for person in APPROVERS {
            let key = orders.layout.key(person).display().to_string();
            orders.ctl(&["admin", "key", "generate", "--name", person, "--owner", person, "--file", &key]).await?;
            orders.ctl(&["--timeout", "60", "admin", "key", "enroll", &format!("{key}.pub"), "--yes"]).await?;
        }
        let mut testbed = Self {
            observers: Observers::start(&orders, leased, name_server.address).map_err(|error| error.to_string())?,
            epoch: SystemTime::UNIX_EPOCH.elapsed().map_err(|error| error.to_string())?,
            manifest: manifest(&orders).map_err(|error| error.to_string())?,
            policy: POLICY.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
            name_server,
            orders,
            active: 0,
            leader: 0,
            faults: Faults::default(),
            last_output: String::new(),
            previous_was_no_wait: false,
            bound,
            fired: BTreeMap::new(),
            notes: Vec::new(),
        };
        if !testbed.apply().await? {
            return Err(testbed.last_output.clone());
        }
        testbed.orders.ctl(&["--timeout", "60", "traffic", "init", SERVICE, "--yes"]).await?;
        testbed.orders.until_healthy().await?;
        testbed.fired.clear();
        testbed.notes.clear();
        testbed.last_output.clear();
        Ok(testbed)
    }

    /// Whether the action changed something.
    pub async fn perform(&mut self, action: &Action) -> Result<bool, String> {
        if !std::mem::take(&mut self.previous_was_no_wait) && !matches!(action, Action::Wait | Action::Recover) {
            self.read_roles().await?;
        }
        self.note(format!("> {action}"));
        let has_fired = match action {
            Action::Meshctl(arguments) => {
                self.previous_was_no_wait = arguments.ends_with("--no-wait");
                return self.command(arguments).await;
            }
            Action::Policy(key, value) => {
                self.policy.insert(key.clone(), value.clone());
                return self.apply().await;
            }
            Action::Wait => return self.wait().await.map(|()| false),
            Action::Advice(nth) => self.follow_advice(*nth).await?,
            Action::Fault(fault, Role::Active) => self.inject(*fault, self.active).await?,
            Action::Fault(fault, Role::Standby) => self.inject(*fault, 1 - self.active).await?,
            Action::Fault(fault, Role::Witness) => self.inject(*fault, 2).await?,
            Action::KillLeader => self.inject(Fault::KillCoordinator, self.leader).await?,
            Action::Recover => self.recover().await?,
        };
        match has_fired {
            true => self.count(action.to_string().split(' ').next().unwrap_or_default()),
            false => self.note("  it changed nothing".to_owned()),
        }
        Ok(has_fired)
    }

    /// Performs actions that are given as text. Each command and each fault must have an effect.
    pub async fn perform_all(&mut self, actions: &str) -> Result<(), String> {
        for action in actions.parse::<Sequence>()?.actions {
            if !self.perform(&action).await? && action != Action::Wait {
                return Err(format!("`{action}` had no effect: {}", self.last_output));
            }
        }
        Ok(())
    }

    pub fn history(&self) -> History {
        self.observers.log.with(|history| history.clone())
    }

    pub async fn finish(mut self) -> Result<Outcome, String> {
        for arguments in [&["status"][..], &["run", "list"], &["run", "resolve"]] {
            let output = self.read(arguments).await?;
            self.note(format!("at the end, meshctl {}\n{output}", arguments.join(" ")));
        }
        if let Some(result) = self.orders.processes.first_exited() {
            return Err(format!("{} ended automatically: {}", result.name, result.tail().join("\n")));
        }
        let history = self.history();
        for name in PROCESSES.as_flattened() {
            self.orders.processes.kill(name).map_err(|failure| failure.to_string())?;
        }
        let rows: BTreeSet<i64> = history.rows().collect();
        let mut violations = check(&history, self.bound).violations;
        violations.extend(self.find_rows(rows.clone()).await?);
        Ok(Outcome { violations, rows: rows.len(), transcript: transcript(self.notes, &history), fired: self.fired })
    }

    pub(super) fn note(&mut self, text: String) {
        self.notes.push((self.observers.log.now(), text));
    }

    pub(super) fn count(&mut self, kind: &str) {
        *self.fired.entry(kind.to_owned()).or_default() += 1;
    }

    async fn wait(&mut self) -> Result<(), String> {
        let started_at = Instant::now();
        tokio::time::sleep(WAIT_MIN).await;
        while started_at.elapsed() < RUN_WAIT_MAX + 2 * self.bound {
            let runs = self.runs().await?;
            self.record_runs(&runs).await?;
            let is_running = |run: &serde_json::Value| {
                (run["state"] == "running" || run["state"] == "rolling-back")
                    && run["paused"] == false
                    && run["kind"] != "fence"
                    && !super::data::is_procedure(run)
            };
            let waits_for_run = runs.iter().any(is_running) && started_at.elapsed() < RUN_WAIT_MAX;
            if !waits_for_run && !check(&self.history(), self.bound).is_pending {
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

fn transcript(mut lines: Vec<(Duration, String)>, history: &History) -> String {
    for (region, attempts) in REGIONS.iter().zip(&history.direct) {
        for span in spans(attempts) {
            lines.push((span.from, format!("* {region} accepts writes")));
            let end = format!("* {region} has accepted the last of {} writes", span.rows.len());
            lines.extend(span.has_ended.then_some((span.until.max(span.from), end)));
        }
    }
    lines.extend(history.record.iter().map(|(at, server)| (*at, format!("* the record names {}", REGIONS[*server]))));
    for notification in &history.notifications {
        let severity = if notification.is_page { "page" } else { "info" };
        lines.push((notification.at, format!("* {severity}: {}", notification.subject)));
    }
    lines.sort_by_key(|(at, _)| *at);
    let line = |(at, text): &(Duration, String)| {
        format!("{:6.1} {}\n", at.as_secs_f64(), text.trim_end().replace('\n', "\n         | "))
    };
    lines.iter().map(line).collect()
}
