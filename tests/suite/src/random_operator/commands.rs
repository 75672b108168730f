//! The operator's side of a testbed: everything goes through the `meshctl` program.

use std::fs::File;
use std::time::Duration;

use mesh_demo::configs::APPROVERS;
use serde_json::Value;

use super::advice;
use super::testbed::Testbed;
use crate::orders::{REGIONS, SERVICE};

/// The operator watches a command for so long, and then interrupts it. Its run continues.
const WATCHED_FOR: Duration = Duration::from_secs(30);
/// That of generated sequences. Any other freeze counts as endless.
const SHORT_FREEZE: Duration = Duration::from_secs(10);
const ADMIN: &str = "profile";
/// They ask nothing, and refuse `--yes`.
const WITHOUT_YES: [&str; 3] = ["run resolve", "alert ack", "alert test"];
const EXIT_BLOCKED: i32 = 6;

struct Output {
    /// `None`: it was interrupted.
    code: Option<i32>,
    stdout: String,
    stderr: String,
}

impl Testbed {
    /// Whether the mesh accepted the command.
    pub(super) async fn command(&mut self, arguments: &str) -> Result<bool, String> {
        let mut words = Vec::new();
        for word in arguments.split(' ') {
            let filled = match word {
                "ACTIVE" => Some(REGIONS[self.active].to_owned()),
                "STANDBY" => Some(REGIONS[1 - self.active].to_owned()),
                "RUN" => self.run_where(|run| run["ended_at"].is_null() && run["kind"] != "fence", true).await?,
                "DRILL" => self.run_where(|run| run["kind"] == "procedure drill", false).await?,
                "FAILOVER" => self.run_where(|run| run["kind"] == "failover", false).await?,
                word => Some(word.to_owned()),
            };
            let Some(filled) = filled else { return Ok(false) };
            words.push(filled);
        }
        let mut words: Vec<&str> = words.iter().map(String::as_str).collect();
        let verb = advice::verb(arguments);
        if !WITHOUT_YES.contains(&verb.as_str()) && !words.contains(&"--yes") {
            words.push("--yes");
        }
        let (started_at, mut is_accepted) = (self.observers.log.now(), false);
        let people: &[&str] = if verb == "run approve" { &APPROVERS } else { &[ADMIN] };
        for person in people {
            let Output { code, stdout, stderr } = self.meshctl(person, &words).await?;
            self.last_output = format!("{stderr}{stdout}");
            self.note(format!("meshctl {} ended with {code:?}\n{}", words.join(" "), self.last_output));
            is_accepted |= matches!(code, None | Some(0 | EXIT_BLOCKED));
        }
        if is_accepted {
            self.count(&format!("meshctl {verb}"));
            self.observers.log.with(|history| match words.as_slice() {
                ["run", "approve", ..] => history.approvals.push(started_at),
                ["freeze", ..] => {
                    let until = if words.contains(&"10s") { history.now + SHORT_FREEZE } else { Duration::MAX };
                    history.grace_periods.insert(format!("freeze at {started_at:?}"), (started_at, until));
                }
                ["run", "resolve", run, ..] => {
                    history.moves.iter_mut().filter(|done| done.run == *run).for_each(|done| done.is_listed = true);
                }
                _ => {}
            });
        }
        Ok(is_accepted)
    }

    pub(super) async fn follow_advice(&mut self, nth: usize) -> Result<bool, String> {
        let status = self.read(&["status"]).await?;
        let advised = advice::commands(&format!("{}\n{status}", self.last_output));
        self.note(format!("advised: {advised:?}\n{status}"));
        match advised.iter().cycle().nth(nth) {
            Some(arguments) => self.command(arguments).await,
            None => Ok(false),
        }
    }

    pub(super) async fn apply(&mut self) -> Result<bool, String> {
        let policy: String = self.policy.iter().map(|(key, value)| format!("  {key}: {value}\n")).collect();
        let path = self.orders.layout.dir.join("changed.yaml");
        std::fs::write(&path, format!("{}policy:\n{policy}", self.manifest)).map_err(|error| error.to_string())?;
        self.command(&format!("apply {}", path.display())).await
    }

    /// Reads which region is active. Without a quorum, the last answer stays.
    pub(super) async fn read_roles(&mut self) -> Result<(), String> {
        let status = self.json(&["status"]).await?;
        let active = REGIONS.iter().position(|region| status["services"][0]["active"] == *region);
        self.active = active.unwrap_or(self.active);
        let leader = status["coordinators"]["leader"].as_u64().and_then(|id| usize::try_from(id).ok()?.checked_sub(1));
        self.leader = leader.unwrap_or(self.leader);
        Ok(())
    }

    /// The newest first; none without a quorum.
    pub(super) async fn runs(&self) -> Result<Vec<Value>, String> {
        Ok(self.json(&["run", "list", SERVICE, "-n", "100"]).await?.as_array().cloned().unwrap_or_default())
    }

    async fn run_where(&self, predicate: fn(&Value) -> bool, or_newest: bool) -> Result<Option<String>, String> {
        let runs = self.runs().await?;
        let run = runs.iter().find(|run| predicate(run)).or(runs.first().filter(|_| or_newest));
        Ok(run.and_then(|run| run["run"].as_str()).map(str::to_owned))
    }

    /// Empty if the command fails.
    pub(super) async fn read(&self, arguments: &[&str]) -> Result<String, String> {
        Ok(self.meshctl(ADMIN, arguments).await?.stdout)
    }

    async fn json(&self, arguments: &[&str]) -> Result<Value, String> {
        Ok(serde_json::from_str(&self.read(&[&["--json"], arguments].concat()).await?).unwrap_or_default())
    }

    async fn meshctl(&self, person: &str, arguments: &[&str]) -> Result<Output, String> {
        let layout = &self.orders.layout;
        // Files keep the output of a command that is interrupted.
        let paths = ["stdout", "stderr"].map(|name| layout.dir.join(name));
        let mut command = self.orders.programs.meshctl(&layout.profile_of(person));
        command.args(arguments).env("NO_COLOR", "1").env("COLUMNS", "400");
        let result = async {
            command.stdout(File::create(&paths[0])?).stderr(File::create(&paths[1])?);
            tokio::time::timeout(WATCHED_FOR, command.status()).await.ok().transpose()
        };
        let status = result.await.map_err(|error| format!("meshctl {}: {error}", arguments.join(" ")))?;
        let [stdout, stderr] = paths.map(|path| std::fs::read_to_string(path).unwrap_or_default());
        Ok(Output { code: status.and_then(|status| status.code()), stdout, stderr })
    }
}
