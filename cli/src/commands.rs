//! The commands. Each calls the mesh, prints the result, and returns an exit code.

pub mod agents;
pub mod audit;
pub mod backup;
pub mod check;
pub mod coordinator;
pub mod copy;
pub mod doctor;
pub mod drill;
pub mod emergency;
pub mod enable;
pub mod events;
pub mod explain;
pub mod failover;
pub mod follow;
pub mod freeze;
pub mod iam;
pub mod import;
pub mod keys;
pub mod manifest;
pub mod migrate;
pub mod notifications;
pub mod pki;
pub mod plan;
pub mod private_checks;
pub mod record;
pub mod remove;
pub mod replay;
pub mod report;
pub mod resolve;
pub mod rollout;
pub mod run;
pub mod runbook;
pub mod shift;
pub mod simulate;
pub mod status;
pub mod switchover;
pub mod terraform;
pub mod top;
pub mod ui;
pub mod watch;
pub mod why;

use std::path::PathBuf;
use std::time::Duration;

use mesh_runtime::client::CallLimits;

use crate::args::admin::AdminCommand;
use crate::args::generate::GenerateCommand;
use crate::args::run::RunCommand;
use crate::args::{AlertCommand, Command, ServiceCommand, SimulateCommand, ToolsCommand, TrafficCommand, parser};
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::mesh::Mesh;
use crate::output::Output;
use crate::profile;

#[derive(Clone, Debug)]
pub struct Context {
    pub output: Output,
    pub profile: Option<PathBuf>,
    /// The time limit for one call to any coordinator, if a person set one.
    pub timeout: Option<Duration>,
}

impl Context {
    pub fn mesh(&self) -> Result<Mesh, Failure> {
        let mesh = Mesh::open(&profile::load(self.profile.as_deref())?)?;
        let Some(total) = self.timeout else { return Ok(mesh.fail_fast()) };
        Ok(mesh.with_limits(CallLimits { per_try: CallLimits::default().per_try.min(total), total }))
    }
}

/// The directory in which a command that needs no mesh stores its progress.
fn state_dir(command: &str, name: &str) -> Result<PathBuf, Failure> {
    let state = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from);
    let state = state.or_else(|| std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".local/state")));
    state.map(|state| state.join(command).join(name)).ok_or_else(|| Failure::usage("HOME is not set: give --state"))
}

pub async fn dispatch(context: &Context, command: Command) -> CommandResult {
    match command {
        Command::Status(args) if args.watch => watch::watch(context, args.service.as_ref()).await,
        Command::Status(args) => match &args.service {
            Some(service) if args.rollout => rollout::status(context, service, true).await,
            Some(service) if args.migration => migrate::status(context, service).await,
            Some(service) => status::service(context, service, args.stale).await,
            None => status::status(context, args.stale).await,
        },
        Command::Failover(args) if args.show_plan || args.save_plan.is_some() => {
            plan::failover(context, &args.target, args.verbose, args.save_plan.as_deref()).await
        }
        Command::Failover(args) if args.dry_run => plan::dry_run(context, &args.target, args.verbose).await,
        Command::Failover(args) => failover::failover(context, &args).await,
        Command::Switchover(args) => switchover::switchover(context, &args).await,
        Command::Failback(args) => switchover::failback(context, &args).await,
        Command::Why { name, to } => why::service_or_run(context, &name, to.as_ref()).await,
        Command::Run(command) => dispatch_run(context, command).await,
        Command::Freeze { service, duration, reason, .. } => {
            freeze::freeze(context, service.as_ref(), duration, &reason).await
        }
        Command::Unfreeze { service, .. } => freeze::unfreeze(context, service.as_ref()).await,
        Command::Doctor(args) => doctor::doctor(context, &args).await,
        Command::Top { once } => top::top(context, once).await,
        Command::Ui { qr, act } => ui::ui(context, qr, act).await,
        Command::Emergency(command) => emergency::emergency(context, command).await,
        Command::Import(args) => import::import(context, &args).await,
        Command::Validate(file) => manifest::validate(context, file.path()),
        Command::Explain { key } => explain::explain(context, key.as_deref()),
        Command::Apply(args) => manifest::apply(context, &args).await,
        Command::Service(command) => match command {
            ServiceCommand::Enable(args) => enable::enable(context, &args).await,
            ServiceCommand::Disable(args) => enable::disable(context, &args).await,
            ServiceCommand::Delete(args) => remove::remove(context, &args).await,
            ServiceCommand::Reprotect(args) => switchover::reprotect(context, &args).await,
            ServiceCommand::ResetCooldown { service, .. } => freeze::reset_cooldown(context, &service).await,
        },
        Command::Traffic(command) => match command {
            TrafficCommand::Init { services, yes } => failover::traffic_setup(context, &services.all(), yes).await,
            TrafficCommand::Repair { services, yes } => failover::traffic_repair(context, &services, yes).await,
            TrafficCommand::Shift(args) => shift::shift(context, &args).await,
            TrafficCommand::Rollout(args) => rollout::rollout(context, &args).await,
        },
        Command::Migrate(command) => migrate::migrate(context, &command).await,
        Command::Alert(command) => match command {
            AlertCommand::List { service } => notifications::list(context, service.as_ref()).await,
            AlertCommand::Test { service } => notifications::test(context, &service).await,
            AlertCommand::Ack { service } => notifications::acknowledge(context, &service).await,
        },
        Command::Generate(command) => dispatch_generate(context, command),
        Command::Drill(args) => drill::drill(context, &args).await,
        Command::Simulate(command) => match command {
            SimulateCommand::Scenario(args) => simulate::simulate(context, &args),
            SimulateCommand::Record(args) => record::record(context, &args).await,
            SimulateCommand::Replay(args) => replay::replay(context, &args),
        },
        Command::Admin(command) => match command {
            AdminCommand::Cluster(command) => coordinator::cluster(context, command).await,
            AdminCommand::Key(command) => keys::keys(context, command).await,
            AdminCommand::Pki(command) => pki::pki(context, command).await,
            AdminCommand::Audit(command) => audit::audit(context, command).await,
        },
        Command::Tools(command) => match command {
            ToolsCommand::Copy(command) => copy::copy(context, command).await,
            ToolsCommand::Check(args) => check::check(context, &args).await,
            ToolsCommand::Terraform(command) => terraform::terraform(context, command).await,
            ToolsCommand::LintRunbook(args) => runbook::lint(context, &args),
        },
    }
}

async fn dispatch_run(context: &Context, command: RunCommand) -> CommandResult {
    match command {
        RunCommand::List { service, service_option, drills: true, .. } => {
            drill::list(context, service.or(service_option).as_ref()).await
        }
        RunCommand::List { service, service_option, limit, .. } => {
            run::history(context, service.or(service_option).as_ref(), limit).await
        }
        RunCommand::Show(args) => report::report(context, &args).await,
        RunCommand::Watch { run } => run::watch(context, &run).await,
        RunCommand::Start(args) if args.dry_run => plan::dry_run_procedure(context, &args).await,
        RunCommand::Start(args) => failover::procedure(context, &args).await,
        RunCommand::Pause(args) => run::pause(context, &args.run).await,
        RunCommand::Resume(args) => run::resume(context, &args.run).await,
        RunCommand::Retry(args) => run::retry(context, &args.run).await,
        RunCommand::Abort { run, reason, yes } => run::abort(context, &run, &reason, yes).await,
        RunCommand::Approve(args) => keys::approve(context, &args).await,
        RunCommand::Resolve { run, note } => resolve::resolve(context, run.as_ref(), note.as_deref()).await,
    }
}

fn dispatch_generate(context: &Context, command: GenerateCommand) -> CommandResult {
    match command {
        GenerateCommand::Iam(args) => iam::iam(context, &args),
        GenerateCommand::HealthChecks(file) => private_checks::print(context, file.path()),
        GenerateCommand::AwsHealth(args) => events::setup(context, &args),
        GenerateCommand::Schema => manifest::schema(context),
        GenerateCommand::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut parser::command(), "meshctl", &mut script);
            context.output.data(&String::from_utf8_lossy(&script));
            Ok(Exit::Ok)
        }
    }
}
