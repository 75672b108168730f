//! The command line.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use mesh_core::model::ids::{KeyId, RegionId, RunId, ServiceId, StepId};

pub mod admin;
pub mod check;
pub mod copy;
pub mod drill;
pub mod emergency;
pub mod first_hour;
pub mod habits;
pub mod home;
pub mod migrate;
pub mod replay;
pub mod report;
pub mod rollout;
pub mod runbook;
pub mod shift;
pub mod simulate;
pub mod terraform;

use habits::{ManifestFile, Services};

const ABOUT: &str = "Moves services to another region when theirs is lost, and shows what the mesh knows and did.";
/// Help for a first-time user during an outage.
const FIRST: &str = "\
In an incident:
  meshctl status                           what is wrong, and what to do
  meshctl failover SERVICE --to REGION     leave a region that is lost
  meshctl switchover SERVICE --to REGION   leave a healthy region, without loss
  meshctl why-not SERVICE                  why it did not move automatically";

/// Operates a failover mesh.
#[derive(Debug, Parser)]
#[command(name = "meshctl", version, about = ABOUT, before_help = FIRST, after_help = crate::exit::table(), max_term_width = 110, propagate_version = true)]
pub struct Cli {
    /// How to reach the mesh: a TOML file with its name, its coordinators and your certificate.
    #[arg(long, global = true, value_name = "FILE", env = "MESH_PROFILE")]
    pub profile: Option<PathBuf>,

    /// Print one JSON value on standard output instead of text. `-o json` does the same.
    #[arg(long, global = true)]
    pub json: bool,

    /// How long to look for a coordinator that can answer. By default up to 15 s, for a new leader to be elected; but an
    /// unreachable mesh is reported after 1 s.
    #[arg(long, global = true, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..=600))]
    pub timeout: Option<u64>,

    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Check the whole mesh: each problem with the command that fixes it, the most important first.
    ///
    /// Checks everything from your own profile and certificate to whether each service could fail over now. Changes
    /// nothing. Also works while half of the mesh is down, and without a profile. Exit code 1 if something is wrong.
    Doctor(first_hour::Doctor),
    /// Draft a manifest from what exists: databases, tables, clusters, topics and records of two regions.
    ///
    /// What cannot be known is left as a marked blank, which `meshctl validate` reports.
    Import(first_hour::Import),
    /// Check a manifest file without a mesh; lists every error with line, column and a hint.
    Validate(ManifestFile),
    /// Find mistakes in the `aws`, `kubectl`, `terraform`, `curl` and `psql` commands of a runbook or a script, without a mesh.
    ///
    /// Contacts nothing. Exit code 1 if a command would fail or not do what is intended, or if no command could be read;
    /// 0 if there are only warnings.
    LintRunbook(runbook::LintRunbook),
    /// Print the JSON Schema of manifests, for editors.
    Schema,
    /// Explain a key of the manifest, with its type, default and an example. Works without a mesh.
    Explain {
        /// Like `policy.sustained`; its last part is enough if no other key has it. Without it, all keys of the top level.
        key: Option<String>,
    },
    /// Store a manifest: shows what changes, asks, then stores it as the next version.
    Apply(Apply),
    /// Let the mesh act for a service. Until then the service is only observed. Shows what would stop a failover now,
    /// and asks.
    Arm(first_hour::Arm),
    /// Let the mesh only observe a service again. No failover of it can start then.
    Disarm(first_hour::Disarm),
    /// Remove a service from the mesh, which then no longer probes or moves it. Its history stays.
    Remove(first_hour::Disarm),
    /// Show what needs a person, then services, regions, agents and coordinators.
    Status(Status),
    /// Show the same on one screen that updates itself, with runs and notifications. Works over ssh.
    ///
    /// Keys: `a` approves the chosen service's run, `p` pauses or resumes it, `f` freezes or unfreezes the service, and
    /// `F` the whole mesh. Each asks first.
    Top {
        /// Print the screen once and exit, for scripts.
        #[arg(long)]
        once: bool,
    },
    /// Show one service: version, active region, write authority, health as the agents see it.
    Service { service: ServiceId },
    /// Show what a command would do, and change nothing.
    Plan {
        #[command(subcommand)]
        plan: PlanCommand,
    },
    /// Move services away from a region that is lost: shows the plan, asks, carries it out with live progress.
    ///
    /// While the old region is healthy, `switchover` moves them without loss. Without a SERVICE, every service that can
    /// move there moves, in waves and in dependency order. The same command again shows the run in progress. Ctrl-C
    /// stops watching, not the run.
    Failover(Failover),
    /// Move services to another region without loss, while the old one is healthy.
    ///
    /// Stops the writers only when the replica is less than a second behind. If the target does not take over in the
    /// time that the plan states, the mesh opens the old region again.
    Switchover(home::Switchover),
    /// After a failover, make the old region the standby again: its databases replicate from the active ones.
    ///
    /// Deletes nothing: an old RDS instance is renamed and kept, with a snapshot.
    Protect(home::Protect),
    /// Move a service back to the region that its manifest calls primary: `protect`, then `switchover`.
    Failback(home::Failback),
    /// Test a failover: move a service to another region and back, or with `--rehearse` only check whether it could
    /// move.
    ///
    /// Shows the plan and asks. The mesh carries it out even if this command ends. Exit code 0 if the drill passed.
    Drill(drill::Drill),
    /// List the drills of each service with their results, the newest first.
    Drills {
        /// Only this service.
        service: Option<ServiceId>,
    },
    /// Send a share of a service's clients to another region, or to another variant.
    ///
    /// Shows the records before and after, asks, adds capacity where traffic will arrive, and changes the records.
    /// `meshctl shift SERVICE REGION=100` with the active region ends the shift. A failover ends it, too.
    Shift(shift::Shift),
    /// Send traffic to a region or a variant in the steps of the manifest, each with a soak time and gates.
    ///
    /// Starts the rollout; the subcommands show and stop it. Nobody has to watch: if a check of `rollback` fails, the
    /// mesh sends all traffic back.
    Rollout(rollout::Rollout),
    /// Move a service to another region for good, over weeks: checklist, infrastructure, data, cutover, clean-up.
    ///
    /// The manifest's `migration` lists what to do in each phase. Until two people approve the removal of the old
    /// region, `rollback` returns to it.
    Migrate {
        #[command(subcommand)]
        migrate: migrate::Migrate,
    },
    /// Run one of a service's procedures: a runbook of commands, waits and approvals that its manifest has.
    ///
    /// Shows the commands and asks. The procedure continues even if this command ends, also for days. A failover of the
    /// service holds it. The same command again shows the run in progress.
    Run(Run),
    /// Check S3 buckets and DynamoDB tables against the manifest's `infrastructure`: each problem with the command that
    /// fixes it.
    ///
    /// Checks versioning, public access, encryption, replication (also of older objects), billing, and whether reading
    /// and writing works, in the account of each environment. Uses your own AWS credentials. Exit code 0: no problem;
    /// 1: a problem; 2: no problem, but something could not be checked.
    Check(check::Check),
    /// Copy tables, buckets and secrets to another region while they are in use.
    ///
    /// Uses your own AWS credentials, and needs no mesh. Can be killed at any moment: the same command continues.
    Copy {
        #[command(subcommand)]
        copy: copy::CopyCommand,
    },
    /// Apply a Terraform configuration as a step of a runbook: refuses deletions, keeps the old state, and removes its
    /// own stale lock.
    ///
    /// Needs no mesh. Can be killed at any moment: the same command continues. Runs `terraform`, or the program that the
    /// variable TERRAFORM_PROGRAM names.
    Terraform {
        #[command(subcommand)]
        terraform: terraform::TerraformCommand,
    },
    /// Create or repair the DNS records of services.
    Traffic {
        #[command(subcommand)]
        traffic: TrafficCommand,
    },
    /// Make the former PostgreSQL primaries of a region replicas again, with pg_rewind or a base backup.
    Rejoin {
        region: RegionId,
        #[command(flatten)]
        services: Services,
        /// Do not ask.
        #[arg(long)]
        yes: bool,
    },
    /// Follow a run until it ends. Without RUN: every change of verdicts, freezes, runs and the leader. Ctrl-C stops
    /// watching, not the run.
    Watch { run: Option<RunId> },
    /// Show why a run was started: by whom, or what the observers saw and which rules let the mesh act.
    Why { run: RunId },
    /// Show why the mesh does not move a service now: which rule blocks an automatic failover, and what is missing.
    WhyNot {
        service: ServiceId,
        /// Ask about a move to this region.
        #[arg(long, value_name = "REGION")]
        to: Option<RegionId>,
    },
    /// Stop all changes for a service, or for all services: no automatic failover starts, and running ones take no
    /// further step.
    Freeze {
        /// Only this service. Default: all.
        service: Option<ServiceId>,
        /// For how long: `90s`, `30m`, `2h`, `1d`.
        #[arg(long = "for", value_name = "TIME", value_parser = lasting)]
        lasting: Duration,
        /// The reason, for the audit and for everyone whom the freeze blocks.
        #[arg(long)]
        reason: String,
        /// Accepted for scripts: this command asks nothing.
        #[arg(long, hide = true)]
        yes: bool,
    },
    /// End a freeze early.
    Unfreeze {
        /// Without SERVICE: the freeze of the whole mesh. Freezes of single services stay.
        service: Option<ServiceId>,
        /// Accepted for scripts: this command asks nothing.
        #[arg(long, hide = true)]
        yes: bool,
    },
    /// End the cool-down after an automatic failover, so that the mesh may move the service again.
    Ack {
        service: ServiceId,
        /// Accepted for scripts: this command asks nothing.
        #[arg(long, hide = true)]
        yes: bool,
    },
    /// Show what people were notified of, through which channel, and what failed and why.
    #[command(args_conflicts_with_subcommands = true)]
    Notices {
        /// Only this service.
        service: Option<ServiceId>,
        #[command(subcommand)]
        command: Option<NoticesCommand>,
    },
    /// Events of AWS Health: the agents read them, and people are notified of each once.
    Events {
        #[command(subcommand)]
        events: EventsCommand,
    },
    /// List the writes that only a lost region has, or mark those of a run as resolved.
    Reconcile {
        /// The failover that left them. Without it, all of them are listed.
        run: Option<RunId>,
        /// Close the entry, with a note for the audit: what was done with the writes.
        #[arg(long, requires = "run")]
        note: Option<String>,
    },
    /// Stop a run before its next change. Prints which agents have not confirmed it yet.
    Pause {
        run: RunId,
        /// Accepted for scripts: this command asks nothing.
        #[arg(long, hide = true)]
        yes: bool,
    },
    /// Continue a paused run.
    Resume {
        run: RunId,
        /// Accepted for scripts: this command asks nothing.
        #[arg(long, hide = true)]
        yes: bool,
    },
    /// Try the failed steps of a held run again.
    Retry {
        run: RunId,
        /// Accepted for scripts: this command asks nothing.
        #[arg(long, hide = true)]
        yes: bool,
    },
    /// End a run and undo what can be undone, in reverse order.
    Abort {
        run: RunId,
        /// Why; it is kept in the run and in the audit.
        #[arg(long)]
        reason: String,
        /// Do not ask.
        #[arg(long)]
        yes: bool,
    },
    /// Sign that a run may continue: without proof that the old region is closed, after an approval that it waits for,
    /// or without one of its steps.
    ///
    /// Needs an enrolled key. Where data may be lost or a step is skipped, two people must sign. They can sign before
    /// the run is held.
    Approve(Approve),
    /// List runs, newest first.
    History {
        /// Only this service.
        service: Option<ServiceId>,
        /// The same as an option.
        #[arg(long = "service", value_name = "SERVICE", hide = true, conflicts_with = "service")]
        of: Option<ServiceId>,
        /// At most this many (1 to 1000).
        #[arg(short = 'n', long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=1000))]
        limit: u32,
    },
    /// Fail over a service while all coordinators are lost: two people sign the plan, and an agent carries it out.
    Emergency {
        #[command(subcommand)]
        emergency: emergency::EmergencyCommand,
    },
    /// Show what a run did: outage and loss against the objectives, what took how long, who decided, and what is still open.
    ///
    /// `--format html -o FILE` writes one file for people who were not there: it needs nothing else, fits a phone, and prints.
    Report(report::Report),
    /// Print the AWS permissions that the agents of each region need for a service: no more than its manifest uses.
    ///
    /// Contacts nothing. Attach each policy to the role of that region's agents.
    Iam(Iam),
    /// Simulate an outage from the manifest alone: how long a failover would take, what would be lost, and which rule
    /// would stop it.
    ///
    /// Plays the scenario many times with the real decision code. Contacts nothing.
    Simulate(simulate::Simulate),
    /// Record what the mesh sees of a service, once a second, for `replay`. Changes nothing.
    Record(replay::Record),
    /// Test a changed policy on a recording: shows each decision that would differ, and why.
    ///
    /// Contacts nothing. Without -f it checks that the recorded policy decides as the mesh did.
    Replay(replay::Replay),
    /// Manage the keys that people sign approvals with.
    Keys {
        #[command(subcommand)]
        keys: admin::KeysCommand,
    },
    /// Sign an approval for a change of keys or of membership.
    Approval {
        #[command(subcommand)]
        approval: admin::ApprovalCommand,
    },
    /// Export and check the record of every decision, or erase a secret from it.
    Audit {
        #[command(subcommand)]
        audit: admin::AuditCommand,
    },
    /// Retire or replace agents; `meshctl status` lists them.
    Agents {
        #[command(subcommand)]
        agents: admin::AgentsCommand,
    },
    /// Add, remove and back up coordinators.
    Coordinator {
        #[command(subcommand)]
        coordinator: admin::CoordinatorCommand,
    },
    /// Create the mesh's certificate authority, issue and refuse certificates.
    Pki {
        #[command(subcommand)]
        pki: admin::PkiCommand,
    },
    /// Print a link to the web page. It signs one browser in, within 5 minutes.
    Ui {
        /// Also show the link as a QR code, for a phone.
        #[arg(long)]
        qr: bool,
        /// Let the browser approve, pause and freeze for one hour, as far as your role allows. Default: read-only.
        #[arg(long)]
        act: bool,
    },
    /// Print a completion script: `meshctl completions bash > /etc/bash_completion.d/meshctl`.
    Completions { shell: clap_complete::Shell },
}

#[derive(Debug, Args)]
pub struct Apply {
    #[command(flatten)]
    pub manifest: ManifestFile,
    /// Do not ask.
    #[arg(long)]
    pub yes: bool,
}

#[derive(Debug, Args)]
pub struct Status {
    /// Only this service, with what the agents see of it.
    pub service: Option<ServiceId>,
    /// Keep running and show each change, as `meshctl watch` does.
    #[arg(short, long, conflicts_with = "stale")]
    pub watch: bool,
    /// Show what one coordinator knows, without a quorum. It may be out of date.
    #[arg(long)]
    pub stale: bool,
}

#[derive(Debug, Subcommand)]
pub enum PlanCommand {
    /// The plan of a failover: its steps, the expected loss and the expected time.
    Failover {
        #[command(flatten)]
        target: Away,
        /// Also show for each step what it needs, what proves it, and what undoes it.
        #[arg(short, long)]
        verbose: bool,
        /// Save the plan of one service to this file, for `failover --plan`. Two people can then sign this exact plan.
        #[arg(long, value_name = "FILE")]
        save: Option<PathBuf>,
    },
}

#[derive(Debug, Subcommand)]
pub enum EventsCommand {
    /// Print the `aws` commands that make the EventBridge rule and the SQS queue of each region. `--apply` runs them.
    ///
    /// Needs no mesh. The commands need your own AWS credentials; the mesh has no permission to run them.
    Setup(EventsSetup),
}

#[derive(Debug, Args)]
pub struct EventsSetup {
    /// Two or more regions, us-west-2 among them: AWS sends the public events of all others there, too.
    #[arg(required = true, value_name = "REGION")]
    pub regions: Vec<RegionId>,
    /// The name of the queue and of the rule in each region.
    #[arg(long, value_name = "NAME", default_value = "mesh-aws-health", value_parser = aws_name)]
    pub queue: String,
    /// A DynamoDB global table with the events, for other programs that must not repeat them.
    #[arg(long, value_name = "NAME", value_parser = aws_name)]
    pub table: Option<String>,
    /// Run the commands with `sh` and the AWS command line. They remove nothing, and can be run again.
    #[arg(long)]
    pub apply: bool,
}

/// The name is put into a shell script without quotes.
fn aws_name(text: &str) -> Result<String, String> {
    match !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)) {
        true => Ok(text.to_owned()),
        false => Err("a name has only letters, digits, `-`, `_` and `.`".to_owned()),
    }
}

#[derive(Debug, Args)]
pub struct Iam {
    #[command(flatten)]
    pub manifest: ManifestFile,
    /// Print the policy for this region alone. A region that the manifest does not name gets what its observers need.
    #[arg(long, value_name = "REGION")]
    pub region: Option<RegionId>,
    /// The number of the AWS account. Without it, the policies allow the same names in any account.
    #[arg(long, value_name = "NUMBER", default_value = "*", value_parser = account)]
    pub account: String,
}

fn account(text: &str) -> Result<String, String> {
    match text == "*" || (text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_digit())) {
        true => Ok(text.to_owned()),
        false => Err("an AWS account number has 12 digits".to_owned()),
    }
}

#[derive(Debug, Subcommand)]
pub enum NoticesCommand {
    /// Send a test notice through each channel of a service, and show the results. Exit code 1 if one failed.
    Test { service: ServiceId },
    /// End the reminders about a service: you are dealing with it.
    Ack { service: ServiceId },
}

#[derive(Debug, Args)]
pub struct Target {
    /// The region to move to.
    #[arg(long, value_name = "REGION")]
    pub to: RegionId,
    /// Only services that are active there.
    #[arg(long, value_name = "REGION")]
    pub from: Option<RegionId>,
    #[command(flatten)]
    pub services: Services,
}

/// What moves away from a region, and where to.
#[derive(Debug, Args)]
pub struct Away {
    /// The region to move to. By default the best standby that is ready: by the `rank` in the manifest, then by the expected
    /// loss.
    #[arg(long, value_name = "REGION")]
    pub to: Option<RegionId>,
    /// Only services that are active there.
    #[arg(long, value_name = "REGION")]
    pub from: Option<RegionId>,
    #[command(flatten)]
    pub services: Services,
}

#[derive(Debug, Args)]
pub struct Failover {
    #[command(flatten)]
    pub target: Away,
    /// Also show for each step what it needs, what proves it, and what undoes it.
    #[arg(short, long)]
    pub verbose: bool,
    /// Ask the providers whether each step could run now, and change nothing. Exit code 3 if something would stop it.
    #[arg(long, conflicts_with_all = ["yes", "no_wait"])]
    pub dry_run: bool,
    /// Do not ask.
    #[arg(long)]
    pub yes: bool,
    /// Start the runs and return; `meshctl watch` follows them. With several waves only the first is started.
    #[arg(long)]
    pub no_wait: bool,
    /// Start exactly this plan, which `plan failover --save` has written.
    #[arg(long, value_name = "FILE", conflicts_with = "dry_run")]
    pub plan: Option<PathBuf>,
    /// Start although the service is frozen. The reason is kept in the audit. A new freeze stops the run.
    #[arg(long, value_name = "REASON", conflicts_with = "dry_run")]
    pub despite_freeze: Option<String>,
    /// An approval that overrides a safety rule for this plan. Each rule needs two, from different people.
    #[arg(long = "approval", value_name = "FILE", requires = "plan")]
    pub approvals: Vec<PathBuf>,
}

#[derive(Debug, Args)]
pub struct Run {
    pub service: ServiceId,
    /// Its name under `procedures` of the manifest.
    pub procedure: String,
    /// Also show for each step what it needs, what proves it, and what undoes it.
    #[arg(short, long)]
    pub verbose: bool,
    /// Only run the checks, and show which agent does not allow a program. Changes nothing. Exit code 3 if something
    /// would stop the procedure.
    #[arg(long, conflicts_with_all = ["yes", "no_wait"])]
    pub dry_run: bool,
    /// Do not ask.
    #[arg(long)]
    pub yes: bool,
    /// Start the run and return; `meshctl watch` follows it.
    #[arg(long)]
    pub no_wait: bool,
}

#[derive(Debug, Subcommand)]
pub enum TrafficCommand {
    /// Point a service's records at its active region again, after a skipped step or after somebody else has changed
    /// them.
    Repair {
        #[arg(required = true)]
        services: Vec<ServiceId>,
        /// Do not ask.
        #[arg(long)]
        yes: bool,
    },
    /// Prepare the DNS records of a service for its first failover: creates a fencing token for each, and for `steer:
    /// route53-health` the health checks and failover sets. The records keep their values.
    Setup {
        #[command(flatten)]
        services: Services,
        /// Do not ask.
        #[arg(long)]
        yes: bool,
    },
    /// Print the `aws` commands that create health checks inside a VPC for the `health-endpoints` of a manifest.
    /// Changes nothing, and needs no mesh. Run them before `traffic setup`.
    PrivateChecks(ManifestFile),
}

#[derive(Debug, Args)]
pub struct Approve {
    pub run: RunId,
    /// Continue a held run without this step. Not possible for steps that keep two regions from writing.
    #[arg(long, value_name = "STEP")]
    pub skip: Option<StepId>,
    /// Approve this step, if a procedure waits for several approvals.
    #[arg(long, value_name = "STEP", conflicts_with = "skip")]
    pub step: Option<StepId>,
    #[command(flatten)]
    pub signing: Signing,
}

/// Whose signature it is, and for how long.
#[derive(Debug, Args)]
pub struct Signing {
    /// Your private key, from `meshctl keys generate`. Default: `approval_key` of your profile.
    #[arg(long, value_name = "FILE", env = "MESH_KEY")]
    pub key: Option<PathBuf>,
    /// The name under which the key was enrolled, if it differs from that in the file.
    #[arg(long, value_name = "KEY")]
    pub key_name: Option<KeyId>,
    /// How long the signature is valid. Default: 15, and one day for a step of a procedure.
    #[arg(long, value_name = "MINUTES", value_parser = clap::value_parser!(u64).range(1..=1440))]
    pub minutes: Option<u64>,
    /// Do not ask.
    #[arg(long)]
    pub yes: bool,
}

/// `90s`, `30m`, `2h`, `1d`.
pub(crate) fn lasting(given: &str) -> Result<Duration, String> {
    let duration = mesh_core::model::time::parse_duration(given).filter(|duration| duration.as_secs() > 0);
    duration.ok_or_else(|| "a duration from 1s to 366d, for instance 90s, 2h or 1h30m".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_has_a_number_and_a_unit() {
        let seconds = |given| lasting(given).map(|lasting| lasting.as_secs()).ok();
        assert_eq!((seconds("90s"), seconds("30m"), seconds("2h")), (Some(90), Some(1800), Some(7200)));
        assert_eq!(seconds("1h30m"), Some(5400));
        for bad in ["", "h", "2", "0h", "500ms", "-1h", "2 h", "2é", "99999999999999999999d"] {
            assert_eq!(seconds(bad), None, "{bad:?}");
        }
    }
}
