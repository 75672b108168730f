//! Arguments of `meshctl run`.

use clap::{Args, Subcommand};
use mesh_core::model::ids::{RunId, ServiceId, StepId};

use super::SigningArgs;
use super::report::ReportArgs;

#[derive(Debug, Subcommand)]
pub enum RunCommand {
    /// List runs, newest first.
    List {
        /// Only this service.
        service: Option<ServiceId>,
        /// The same as an option.
        #[arg(long = "service", value_name = "SERVICE", hide = true, conflicts_with = "service")]
        service_option: Option<ServiceId>,
        /// At most this many (1 to 1000).
        #[arg(short = 'n', long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=1000))]
        limit: u32,
        /// List the drills, with their results.
        #[arg(long, conflicts_with = "limit")]
        drills: bool,
    },
    /// Show the report of a run: downtime and data loss against RTO and RPO, steps, approvals and open tasks.
    ///
    /// `--file report.html` writes a self-contained page.
    Show(ReportArgs),
    /// Follow a run until it ends. Ctrl-C stops watching, not the run.
    Watch { run: RunId },
    /// Start a procedure: a runbook of commands, waits and approvals in the service's manifest.
    ///
    /// Shows the commands and asks for confirmation. The procedure continues even if this command ends. A failover of the
    /// service blocks it. Repeating the command attaches to the run in progress.
    Start(StartArgs),
    /// Pause a run before its next change. Lists the agents that have not confirmed the pause yet.
    Pause(ControlArgs),
    /// Resume a paused run.
    Resume(ControlArgs),
    /// Retry the failed steps of a blocked run.
    Retry(ControlArgs),
    /// End a run, and roll back its reversible steps.
    Abort {
        /// A run, or a service that has one run in progress.
        #[arg(value_name = "RUN|SERVICE")]
        run: RunId,
        /// Why; it is kept in the run and in the audit log.
        #[arg(long)]
        reason: String,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Approve a waiting step, the skipping of a step, or data loss if the old region cannot be fenced.
    ///
    /// Needs an enrolled key. If data may be lost or a step is skipped, two people must sign. They can sign before the
    /// run is blocked.
    Approve(ApproveArgs),
    /// List the lost writes of failovers, or with --note mark those of one run as resolved.
    ///
    /// Lost writes are writes that only a former primary has. This command changes no database: recover or discard them
    /// yourself, then record that with --note.
    Resolve {
        /// The failover that lost them. Default: list all that are unresolved.
        run: Option<RunId>,
        /// What was done with the writes; it is kept in the audit log.
        #[arg(long, requires = "run")]
        note: Option<String>,
    },
}

#[derive(Debug, Args)]
pub struct ControlArgs {
    /// A run, or a service that has one run in progress.
    #[arg(value_name = "RUN|SERVICE")]
    pub run: RunId,
    /// Accepted for scripts: this command does not prompt.
    #[arg(long, hide = true)]
    pub yes: bool,
}

#[derive(Debug, Args)]
pub struct StartArgs {
    pub service: ServiceId,
    /// Its name under `procedures` of the manifest.
    pub procedure: String,
    /// Also show the precondition, verification and rollback of each step.
    #[arg(short, long)]
    pub verbose: bool,
    /// Only run the checks, and show which agent does not allow a program. Changes nothing. Exit code 3 if something
    /// would stop the procedure.
    #[arg(long, conflicts_with_all = ["yes", "no_wait"])]
    pub dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
    /// Start the run and return; `meshctl run watch` follows it.
    #[arg(long)]
    pub no_wait: bool,
}

#[derive(Debug, Args)]
pub struct ApproveArgs {
    pub run: RunId,
    /// Continue a blocked run without this step. Not possible for steps that keep two regions from writing.
    #[arg(long, value_name = "STEP")]
    pub skip: Option<StepId>,
    /// Approve this step, if a procedure waits for several approvals.
    #[arg(long, value_name = "STEP", conflicts_with = "skip")]
    pub step: Option<StepId>,
    #[command(flatten)]
    pub signing: SigningArgs,
}
