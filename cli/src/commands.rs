//! The commands. Each asks the mesh, prints, and returns an exit code.

pub mod agents;
pub mod arm;
pub mod audit;
pub mod backup;
pub mod check;
pub mod coordinator;
pub mod copy;
pub mod doctor;
pub mod drill;
pub mod emergency;
pub mod events;
pub mod explain;
pub mod failover;
pub mod follow;
pub mod freeze;
pub mod home;
pub mod iam;
pub mod import;
pub mod keys;
pub mod manifest;
pub mod migrate;
pub mod notices;
pub mod pki;
pub mod plan;
pub mod private_checks;
pub mod reconcile;
pub mod record;
pub mod remove;
pub mod replay;
pub mod report;
pub mod rollout;
pub mod run;
pub mod runbook;
pub mod shift;
pub mod simulate;
pub mod status;
pub mod terraform;
pub mod top;
pub mod ui;
pub mod watch;
pub mod why;

use std::path::PathBuf;
use std::time::Duration;

use mesh_runtime::client::CallLimits;

use crate::args::admin::AgentsCommand;
use crate::args::{Command, EventsCommand, NoticesCommand, PlanCommand, TrafficCommand, habits};
use crate::exit::Exit;
use crate::failure::{Failure, Outcome};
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
fn state_dir(command: &str, place: &str) -> Result<PathBuf, Failure> {
    let state = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from);
    let state = state.or_else(|| std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".local/state")));
    state.map(|state| state.join(command).join(place)).ok_or_else(|| Failure::usage("HOME is not set: give --state"))
}

pub async fn dispatch(context: &Context, command: Command) -> Outcome {
    match command {
        Command::Doctor(args) => doctor::doctor(context, &args).await,
        Command::Import(args) => import::import(context, &args).await,
        Command::Arm(args) => arm::arm(context, &args).await,
        Command::Disarm(args) => arm::disarm(context, &args).await,
        Command::Remove(args) => remove::remove(context, &args).await,
        Command::Validate(file) => manifest::validate(context, file.path()),
        Command::LintRunbook(args) => runbook::lint(context, &args),
        Command::Schema => manifest::schema(context),
        Command::Explain { key } => explain::explain(context, key.as_deref()),
        Command::Apply(args) => manifest::apply(context, &args).await,
        Command::Top { once } => top::top(context, once).await,
        Command::Status(args) if args.watch => watch::watch(context, args.service.as_ref()).await,
        Command::Status(args) => match &args.service {
            Some(service) => status::service(context, service, args.stale).await,
            None => status::status(context, args.stale).await,
        },
        Command::Service { service } => status::service(context, &service, false).await,
        Command::Plan { plan: PlanCommand::Failover { target, verbose, save } } => {
            plan::failover(context, &target, verbose, save.as_deref()).await
        }
        Command::Failover(args) if args.dry_run => plan::dry_run(context, &args.target, args.verbose).await,
        Command::Failover(args) => failover::failover(context, &args).await,
        Command::Switchover(args) => home::switchover(context, &args).await,
        Command::Protect(args) => home::protect(context, &args).await,
        Command::Failback(args) => home::failback(context, &args).await,
        Command::Drill(args) => drill::drill(context, &args).await,
        Command::Drills { service } => drill::drills(context, service.as_ref()).await,
        Command::Shift(args) => shift::shift(context, &args).await,
        Command::Rollout(args) => rollout::rollout(context, &args).await,
        Command::Migrate { migrate: command } => migrate::migrate(context, &command).await,
        Command::Run(args) if args.dry_run => plan::dry_run_procedure(context, &args).await,
        Command::Run(args) => failover::procedure(context, &args).await,
        Command::Check(args) => check::check(context, &args).await,
        Command::Copy { copy } => copy::copy(context, copy).await,
        Command::Terraform { terraform } => terraform::terraform(context, terraform).await,
        Command::Traffic { traffic: TrafficCommand::Setup { services, yes } } => {
            failover::traffic_setup(context, &services.all(), yes).await
        }
        Command::Traffic { traffic: TrafficCommand::PrivateChecks(file) } => {
            private_checks::print(context, file.path())
        }
        Command::Traffic { traffic: TrafficCommand::Repair { services, yes } } => {
            failover::traffic_repair(context, &services, yes).await
        }
        Command::Rejoin { region, services, yes } => failover::rejoin(context, &region, &services.all(), yes).await,
        Command::Watch { run: Some(run) } => run::watch(context, &run).await,
        Command::Watch { run: None } => watch::watch(context, None).await,
        Command::Why { run } => why::why(context, &run).await,
        Command::WhyNot { service, to } => why::why_not(context, &service, to.as_ref()).await,
        Command::Freeze { service, lasting, reason, .. } => {
            freeze::freeze(context, service.as_ref(), lasting, &reason).await
        }
        Command::Unfreeze { service, .. } => freeze::unfreeze(context, service.as_ref()).await,
        Command::Ack { service, .. } => freeze::acknowledge(context, &service).await,
        Command::Events { events: EventsCommand::Setup(args) } => events::setup(context, &args),
        Command::Notices { command: Some(NoticesCommand::Test { service }), .. } => {
            notices::test(context, &service).await
        }
        Command::Notices { command: Some(NoticesCommand::Ack { service }), .. } => {
            notices::acknowledge(context, &service).await
        }
        Command::Notices { command: None, service } => notices::list(context, service.as_ref()).await,
        Command::Reconcile { run, note } => reconcile::reconcile(context, run.as_ref(), note.as_deref()).await,
        Command::Pause { run, .. } => run::pause(context, &run).await,
        Command::Resume { run, .. } => run::resume(context, &run).await,
        Command::Retry { run, .. } => run::retry(context, &run).await,
        Command::Abort { run, reason, yes } => run::abort(context, &run, &reason, yes).await,
        Command::Approve(args) => keys::approve(context, &args).await,
        Command::Emergency { emergency } => emergency::emergency(context, emergency).await,
        Command::History { service, of, limit } => run::history(context, service.or(of).as_ref(), limit).await,
        Command::Report(args) => report::report(context, &args).await,
        Command::Keys { keys } => keys::keys(context, keys).await,
        Command::Approval { approval } => keys::approval(context, approval),
        Command::Audit { audit } => audit::audit(context, audit).await,
        Command::Agents { agents: AgentsCommand::Retire { agent, yes } } => agents::retire(context, &agent, yes).await,
        Command::Agents { agents: AgentsCommand::Replace { agent, yes } } => {
            agents::replace(context, &agent, yes).await
        }
        Command::Coordinator { coordinator } => coordinator::coordinator(context, coordinator).await,
        Command::Pki { pki } => pki::pki(context, pki).await,
        Command::Record(args) => record::record(context, &args).await,
        Command::Replay(args) => replay::replay(context, &args),
        Command::Iam(args) => iam::iam(context, &args),
        Command::Simulate(args) => simulate::simulate(context, &args),
        Command::Ui { qr, act } => ui::ui(context, qr, act).await,
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut habits::command(), "meshctl", &mut script);
            context.output.data(&String::from_utf8_lossy(&script));
            Ok(Exit::Ok)
        }
    }
}
