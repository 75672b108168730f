//! The command line.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use mesh_core::model::ids::{KeyId, RegionId, ServiceId};

pub mod admin;
pub mod check;
pub mod copy;
pub mod drill;
pub mod emergency;
pub mod generate;
mod help;
pub mod migrate;
pub mod onboarding;
pub mod parser;
pub mod replay;
pub mod report;
pub mod rollout;
pub mod run;
pub mod runbook;
pub mod shift;
pub mod simulate;
pub mod suggest;
pub mod switchover;
pub mod terraform;

use parser::{ManifestFile, ServiceSelector};

/// Moves services to another region when theirs fails.
#[derive(Debug, Parser)]
#[command(name = "meshctl", version, max_term_width = 110, propagate_version = true)]
pub struct Cli {
    /// Connection settings: a TOML file with the mesh's name, its coordinators and your certificate.
    #[arg(long, global = true, value_name = "FILE", env = "MESH_PROFILE", help_heading = help::GLOBAL_HEADING)]
    pub profile: Option<PathBuf>,

    /// Print one JSON value on standard output instead of text. The same as `-o json`.
    #[arg(long, global = true, help_heading = help::GLOBAL_HEADING)]
    pub json: bool,

    /// How long to wait for a coordinator. Default: up to 15 s during a leader election, 1 s if none is reachable.
    #[arg(long, global = true, value_name = "SECONDS", help_heading = help::GLOBAL_HEADING)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=600))]
    pub timeout: Option<u64>,

    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show alerts, the health of each service, and what to do next.
    Status(StatusArgs),
    /// Move out of a failed region: `failover --to us-west-2`.
    ///
    /// Shows the plan, asks for confirmation, and runs it. Writes that were not replicated may be lost: while the old
    /// region is healthy, use `switchover`. Without a SERVICE, every service that can move there moves, in dependency
    /// order. Repeating the command attaches to the run in progress. Ctrl-C stops watching, not the run.
    Failover(FailoverArgs),
    /// Move out of a healthy region, without data loss.
    ///
    /// Fences the primary only when the replication lag is below one second. If the target does not take over in the
    /// time that the plan states, the mesh rolls back and unfences the old region.
    Switchover(switchover::SwitchoverArgs),
    /// Return a service to its primary region.
    ///
    /// Reprotects the region that the manifest calls `primary`, then switches over to it.
    Failback(switchover::FailbackArgs),
    /// Explain why a service does not fail over, or why a run started.
    ///
    /// For a service: the rules that block an automatic failover now. For a run: who started it, or the signals and rules
    /// that triggered it.
    Why {
        /// A service, or a run such as `shop-g7`.
        #[arg(value_name = "SERVICE|RUN")]
        name: String,
        /// Evaluate a failover of the service to this region.
        #[arg(long, value_name = "REGION")]
        to: Option<RegionId>,
    },
    /// Watch, retry, abort or approve a run: one failover or other move.
    ///
    /// A run is one execution of a plan, such as a failover or a procedure.
    #[command(subcommand)]
    Run(run::RunCommand),
    /// Stop all changes, including automatic failovers, for a time.
    ///
    /// No automatic failover starts, and runs in progress take no further step.
    Freeze {
        /// Only this service. Default: all.
        service: Option<ServiceId>,
        /// For how long: `90s`, `30m`, `2h`, `1d`.
        #[arg(long = "for", value_name = "TIME", value_parser = parse_duration)]
        duration: Duration,
        /// The reason, for the audit log and for everyone whom the freeze blocks.
        #[arg(long)]
        reason: String,
        /// Accepted for scripts: this command does not prompt.
        #[arg(long, hide = true)]
        yes: bool,
    },
    /// End a freeze early.
    Unfreeze {
        /// Without SERVICE: the freeze of the whole mesh. Freezes of single services stay.
        service: Option<ServiceId>,
        /// Accepted for scripts: this command does not prompt.
        #[arg(long, hide = true)]
        yes: bool,
    },
    /// Diagnose the mesh and each service's readiness to fail over.
    ///
    /// Lists each problem with the command that fixes it, the most important first. Changes nothing. Also works while
    /// half of the mesh is down, and without a profile. Exit code 1 if a check fails.
    Doctor(onboarding::DoctorArgs),
    /// Show a live dashboard in the terminal.
    ///
    /// Keys: `a` approves the selected service's run, `p` pauses or resumes it, `f` freezes or unfreezes the service, and
    /// `F` the whole mesh. Each asks for confirmation.
    Top {
        /// Print the screen once and exit, for scripts.
        #[arg(long)]
        once: bool,
    },
    /// Print a sign-in link to the web dashboard.
    ///
    /// The link works once, within 5 minutes.
    Ui {
        /// Also show the link as a QR code, for a phone.
        #[arg(long)]
        qr: bool,
        /// Let the browser approve, pause and freeze for one hour, as far as your role allows. Default: read-only.
        #[arg(long)]
        act: bool,
    },
    /// Fail over while all coordinators are down.
    ///
    /// Two people sign the plan, and an agent runs it.
    #[command(subcommand)]
    Emergency(emergency::EmergencyCommand),
    /// Draft a manifest from existing resources.
    ///
    /// Discovers the databases, tables, clusters, topics and DNS records of two regions. Unknown values become
    /// placeholders, which `meshctl validate` reports.
    Import(onboarding::ImportArgs),
    /// Check a manifest file for errors.
    ///
    /// Lists every error with line, column and a hint. Needs no mesh.
    Validate(ManifestFile),
    /// Describe a manifest key.
    ///
    /// Shows its type, its default and an example. Needs no mesh.
    Explain {
        /// Like `policy.sustained`; its last part is enough if no other key has it. Default: all top-level keys.
        key: Option<String>,
    },
    /// Create or update a service from its manifest.
    ///
    /// Shows the changes, asks for confirmation, and stores the manifest as the next version.
    Apply(ApplyArgs),
    /// Enable, disable or delete a service, or rebuild its standby.
    #[command(subcommand)]
    Service(ServiceCommand),
    /// Prepare or repair DNS records, or shift traffic gradually.
    #[command(subcommand)]
    Traffic(TrafficCommand),
    /// Move a service to another region permanently.
    ///
    /// The manifest's `migration` lists the steps of each phase: checklist, infrastructure, data, cutover, cleanup.
    /// `meshctl status SERVICE --migration` shows the progress. Until two people approve the removal of the old region,
    /// `rollback` returns to it.
    #[command(subcommand)]
    Migrate(migrate::MigrateCommand),
    /// List notifications, test receivers, or acknowledge alerts.
    #[command(subcommand)]
    Alert(AlertCommand),
    /// Print IAM policies, AWS setup scripts, the schema or completions.
    #[command(subcommand)]
    Generate(generate::GenerateCommand),
    /// Switch a service over to another region and back, as a test.
    ///
    /// Shows the plan and asks for confirmation. The drill continues even if this command ends. Exit code 0 if it passed.
    /// `meshctl run list --drills` lists earlier results, and `meshctl run abort` ends a drill early.
    Drill(drill::DrillArgs),
    /// Test a failover policy on simulated or recorded outages.
    #[command(subcommand)]
    Simulate(SimulateCommand),
    /// Manage coordinators, approvers' signing keys, TLS and audit log.
    #[command(subcommand)]
    Admin(admin::AdminCommand),
    /// Copy DynamoDB or S3 across regions, run Terraform, lint a runbook.
    #[command(subcommand)]
    Tools(ToolsCommand),
}

#[derive(Debug, Subcommand)]
pub enum ServiceCommand {
    /// Allow failovers of a service. Until then it is only monitored.
    ///
    /// Shows the problems that would block a failover now, and asks for confirmation.
    Enable(onboarding::EnableArgs),
    /// Only monitor a service: no failover of it can start.
    Disable(onboarding::ServiceArgs),
    /// Delete a service from the mesh. Its resources and its history stay.
    Delete(onboarding::ServiceArgs),
    /// Make a former primary region a standby again: its databases become replicas of the active ones.
    ///
    /// Deletes nothing: an old RDS instance is renamed and kept, with a snapshot. PostgreSQL is rebuilt with pg_rewind or a
    /// base backup.
    Reprotect(switchover::ReprotectArgs),
    /// End the cooldown after an automatic failover, so that the service can fail over automatically again.
    ResetCooldown {
        service: ServiceId,
        /// Accepted for scripts: this command does not prompt.
        #[arg(long, hide = true)]
        yes: bool,
    },
}

#[derive(Debug, Subcommand)]
pub enum TrafficCommand {
    /// Prepare the DNS records of a service for its first failover.
    ///
    /// Creates a fencing token for each, and for `routing: route53-health` the health checks and failover sets. The records
    /// keep their values.
    Init {
        #[command(flatten)]
        services: ServiceSelector,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Point a service's DNS records at its active region again, after drift or a skipped step.
    Repair {
        #[arg(required = true)]
        services: Vec<ServiceId>,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Send a share of a service's traffic to another region or variant.
    ///
    /// Shows the records before and after, asks for confirmation, adds capacity where traffic will arrive, and changes the
    /// records. A weight of 100 for the active region ends the shift. A failover ends it, too.
    Shift(shift::ShiftArgs),
    /// Shift traffic in the steps of the manifest, each with a soak time and gates.
    ///
    /// If a check of `rollback` fails, the mesh rolls back automatically. `meshctl status SERVICE --rollout` shows the
    /// progress. `meshctl run` pauses, resumes or aborts it.
    Rollout(rollout::RolloutArgs),
}

#[derive(Debug, Subcommand)]
pub enum AlertCommand {
    /// List notifications, with their receivers and delivery results.
    List {
        /// Only this service.
        service: Option<ServiceId>,
    },
    /// Send a test notification to each receiver of a service. Exit code 1 if one failed.
    Test { service: ServiceId },
    /// Acknowledge the open alerts of a service, which ends their reminders.
    Ack { service: ServiceId },
}

#[derive(Debug, Subcommand)]
pub enum SimulateCommand {
    /// Simulate an outage from the manifest alone: the failover time, the data loss, and the rules that would block it.
    ///
    /// Runs the scenario many times with the real decision code. Needs no mesh.
    Scenario(simulate::ScenarioArgs),
    /// Record the signals of a service once a second, for `replay`. Changes nothing.
    Record(replay::RecordArgs),
    /// Test a changed policy on a recording: shows each decision that would differ, and why.
    ///
    /// Needs no mesh. Without -f it checks that the recorded policy decides as the mesh did.
    Replay(replay::ReplayArgs),
}

#[derive(Debug, Subcommand)]
pub enum ToolsCommand {
    /// Copy DynamoDB tables, S3 buckets and secrets to another region while they are in use.
    ///
    /// Uses your own AWS credentials, and needs no mesh. Can be killed at any moment: the same command resumes.
    #[command(subcommand)]
    Copy(copy::CopyCommand),
    /// Check S3 buckets and DynamoDB tables against the manifest's `infrastructure`.
    ///
    /// Checks versioning, public access, encryption, replication (also of older objects), billing, and whether reading
    /// and writing works, in the account of each environment. Uses your own AWS credentials. Exit code 0: no problem;
    /// 1: a problem; 2: no problem, but something could not be checked.
    Check(check::CheckArgs),
    /// Keep Terraform from undoing a failover, or run it as a step of a runbook.
    ///
    /// Reads manifests from the mesh or from files. Runs `terraform`, or the program that the
    /// variable TERRAFORM_PROGRAM names.
    #[command(subcommand)]
    Terraform(terraform::TerraformCommand),
    /// Find mistakes in the `aws`, `kubectl`, `terraform`, `curl` and `psql` commands of a runbook or a script.
    ///
    /// Needs no mesh. Exit code 1 if a command would fail or not do what is intended, or if no command could be read;
    /// 0 if there are only warnings.
    LintRunbook(runbook::LintRunbookArgs),
}

#[derive(Debug, Args)]
pub struct ApplyArgs {
    #[command(flatten)]
    pub manifest: ManifestFile,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
}

#[derive(Debug, Args)]
pub struct StatusArgs {
    /// Only this service, with its version, its write lease and the results of its health checks.
    pub service: Option<ServiceId>,
    /// Keep running, and print each change of health, freezes, runs and the leader.
    #[arg(short, long, group = "mode")]
    pub watch: bool,
    /// Read from one coordinator, without a quorum. The result may be out of date.
    #[arg(long, group = "mode")]
    pub stale: bool,
    /// Show the service's rollout: its current step, the soak time and the gates.
    #[arg(long, group = "mode", requires = "service")]
    pub rollout: bool,
    /// Show the service's migration: completed steps, pending approvals and next steps.
    #[arg(long, group = "mode", requires = "service")]
    pub migration: bool,
}

#[derive(Debug, Args)]
pub struct SwitchoverTarget {
    /// The region to move to.
    #[arg(long, value_name = "REGION")]
    pub to: RegionId,
    /// Only services that are active there.
    #[arg(long, value_name = "REGION")]
    pub from: Option<RegionId>,
    #[command(flatten)]
    pub services: ServiceSelector,
}

/// The services to move, and their target region.
#[derive(Debug, Args)]
pub struct FailoverTarget {
    /// The region to move to. By default the best standby that is ready: by the `rank` in the manifest, then by the expected
    /// loss.
    #[arg(long, value_name = "REGION")]
    pub to: Option<RegionId>,
    /// Only services that are active there.
    #[arg(long, value_name = "REGION")]
    pub from: Option<RegionId>,
    #[command(flatten)]
    pub services: ServiceSelector,
}

#[derive(Debug, Args)]
pub struct FailoverArgs {
    #[command(flatten)]
    pub target: FailoverTarget,
    /// Also show the precondition, verification and rollback of each step.
    #[arg(short, long)]
    pub verbose: bool,
    /// Only run the preflight checks of each step. Exit code 3 if one would block the failover.
    #[arg(long, conflicts_with_all = START_OPTIONS)]
    pub dry_run: bool,
    /// Only print the plan, with the expected data loss and time. Runs no checks.
    #[arg(long, conflicts_with = "dry_run", conflicts_with_all = START_OPTIONS)]
    pub show_plan: bool,
    /// Only print the plan of one service and save it, for --plan. Two people can then sign this exact plan.
    #[arg(long, value_name = "FILE", conflicts_with = "dry_run", conflicts_with_all = START_OPTIONS)]
    pub save_plan: Option<PathBuf>,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
    /// Start the runs and return; `meshctl run watch` follows them. Services that must move after others are not started.
    #[arg(long)]
    pub no_wait: bool,
    /// Start exactly this plan, which --save-plan has written.
    #[arg(long, value_name = "FILE")]
    pub plan: Option<PathBuf>,
    /// Start although the service is frozen. The reason is kept in the audit log. A new freeze stops the run.
    #[arg(long, value_name = "REASON")]
    pub override_freeze: Option<String>,
    /// An approval that overrides a safety rule for this plan. Each rule needs two, from different people.
    #[arg(long = "approval", value_name = "FILE", requires = "plan")]
    pub approvals: Vec<PathBuf>,
}

/// The options of a failover or switchover that apply only if it starts a run.
const START_OPTIONS: [&str; 5] = ["yes", "no_wait", "plan", "override_freeze", "approvals"];

/// The signing key, and the lifetime of the signature.
#[derive(Debug, Args)]
pub struct SigningArgs {
    /// Your private key, from `meshctl admin key generate`. Default: `approval_key` of your profile.
    #[arg(long, value_name = "FILE", env = "MESH_KEY")]
    pub key: Option<PathBuf>,
    /// The name under which the key was enrolled, if it differs from that in the file.
    #[arg(long, value_name = "KEY")]
    pub key_name: Option<KeyId>,
    /// How long the signature is valid. Default: 15, and one day for a step of a procedure.
    #[arg(long, value_name = "MINUTES", value_parser = clap::value_parser!(u64).range(1..=1440))]
    pub minutes: Option<u64>,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
}

/// `90s`, `30m`, `2h`, `1d`.
pub(crate) fn parse_duration(input: &str) -> Result<Duration, String> {
    let duration = mesh_core::model::time::parse_duration(input).filter(|duration| duration.as_secs() > 0);
    duration.ok_or_else(|| "a duration from 1s to 366d, for instance 90s, 2h or 1h30m".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_has_a_number_and_a_unit() {
        let seconds = |input| parse_duration(input).map(|duration| duration.as_secs()).ok();
        assert_eq!((seconds("90s"), seconds("30m"), seconds("2h")), (Some(90), Some(1800), Some(7200)));
        assert_eq!(seconds("1h30m"), Some(5400));
        for bad in ["", "h", "2", "0h", "500ms", "-1h", "2 h", "2é", "99999999999999999999d"] {
            assert_eq!(seconds(bad), None, "{bad:?}");
        }
    }
}
