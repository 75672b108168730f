//! The process that keeps a demo alive between commands. Everything that `mesh-demo up` starts is its child and ends with
//! it, so one process is all that `down` has to find.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use meshctl::commands::Context;
use meshctl::exit::Exit;
use meshctl::failure::{CommandResult, Failure};
use serde::{Deserialize, Serialize};
use tokio::net::{UnixListener, UnixStream};

use crate::child::{Processes, Programs};
use crate::commands::command;
use crate::control::{self, DemoState, Refusal, Request, Response};
use crate::deployment::{Deployment, ProgressLog};
use crate::double::DoubleClient;
use crate::network::{INTERNET, Link, Network};
use crate::runner::shutdown_signal;
use crate::shop::{self, ManifestOptions};

/// Outages of seconds instead of minutes: the databases of the double are as much quicker than those of AWS.
pub const POLICY: &str = "policy:\n  sustained: 3s\n  fence-timeout: 10s\n";

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The one line on standard output, once the demo is up or cannot come up.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StartupResult {
    Up { processes: usize, aws: String, dns: String },
    Failed { message: String, details: Vec<String>, hint: Option<String> },
}

/// A demo on a network that can be cut, and what has been done to it.
pub struct Host {
    pub deployment: Deployment,
    pub double: DoubleClient,
    network: Network,
    /// Regions that are dead, and whether they are silent.
    dead: Vec<(String, OutageMode)>,
    partitioned: BTreeSet<Link>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum OutageMode {
    /// The processes of the mesh live on.
    AwsOnly,
    Silent,
    Refusing,
}

/// `mesh-demo host`: starts the demo, reports the result, and serves requests until shutdown.
pub async fn run(context: &Context, dir: &Path, empty: bool) -> CommandResult {
    let progress = ProgressLog { output: &context.output, started_at: Instant::now() };
    let startup = tokio::select! {
        startup = start(dir, empty, &progress) => startup,
        () = shutdown_signal() => return Ok(Exit::Interrupted),
    };
    let (mut host, listener) = match startup {
        Ok(startup) => startup,
        Err(Failure { message, details, hint, exit }) => {
            context.output.value(&StartupResult::Failed { message, details, hint })?;
            return Ok(exit);
        }
    };
    let ready = &host.deployment.ready;
    let processes = host.deployment.mesh.all.len().saturating_add(host.deployment.double.all.len());
    context.output.value(&StartupResult::Up { processes, aws: ready.aws.clone(), dns: ready.dns.clone() })?;
    tokio::select! {
        () = host.serve(&listener) => {}
        // Nobody could find it any more to end it.
        () = until_deleted(dir) => {}
        () = shutdown_signal() => {}
    }
    Ok(Exit::Ok)
}

async fn until_deleted(dir: &Path) {
    while dir.exists() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn start(dir: &Path, empty: bool, progress: &ProgressLog<'_>) -> Result<(Host, UnixListener), Failure> {
    let mut host = Host::start(&shop::playground(), dir, Programs::find()?, progress).await?;
    if !empty {
        host.register_service(progress).await?;
    }
    let listener = control::listen(dir).map_err(|error| Failure::file(dir, "listen in", &error))?;
    Ok((host, listener))
}

impl Host {
    /// A mesh that knows no service yet; the manifest of one lies in the directory.
    pub async fn start(
        world_file: &str,
        dir: &Path,
        programs: Programs,
        progress: &ProgressLog<'_>,
    ) -> Result<Self, Failure> {
        let launcher = programs.clone();
        let (deployment, network) =
            Deployment::start_in_network(world_file, dir, programs, || Processes::attached(&launcher), progress)
                .await?;
        let double = DoubleClient::new(&deployment.ready.aws).map_err(Failure::failed)?;
        let host = Self { deployment, double, network, dead: Vec::new(), partitioned: BTreeSet::new() };
        host.deployment.write_manifest(&host.manifest_options())?;
        Ok(host)
    }

    fn manifest_options(&self) -> ManifestOptions {
        ManifestOptions { probe_addresses: Some(self.network.addresses.clone()), policy: POLICY.to_owned() }
    }

    /// Gives the mesh its service, and two people their keys.
    pub async fn register_service(&mut self, progress: &ProgressLog<'_>) -> Result<(), Failure> {
        let manifest_options = self.manifest_options();
        self.deployment.register_service(progress, &manifest_options).await
    }

    /// One request after another, until one asks for the end.
    async fn serve(&mut self, listener: &UnixListener) {
        loop {
            let Ok((mut stream, _)) = listener.accept().await else { continue };
            let Ok(request) = control::read::<Request>(&mut stream).await else { continue };
            if request == Request::Shutdown {
                return self.shutdown(&mut stream).await;
            }
            let response: Response = self.handle(request).await.map_err(Refusal::from).map(|()| self.state());
            // A client that does not wait for the answer can ask for the state.
            let _ = control::write(&mut stream, &response).await;
        }
    }

    /// Answers once everything has ended.
    async fn shutdown(&mut self, stream: &mut UnixStream) {
        let state = self.state();
        self.deployment.mesh.stop_all();
        self.deployment.double.stop_all();
        let _ = control::write(stream, &Response::Ok(state)).await;
    }

    pub async fn handle(&mut self, request: Request) -> Result<(), Failure> {
        match request {
            Request::State | Request::Shutdown => Ok(()),
            Request::Kill { region, aws_only, refuse } => {
                let mode = match (aws_only, refuse) {
                    (true, _) => OutageMode::AwsOnly,
                    (false, true) => OutageMode::Refusing,
                    (false, false) => OutageMode::Silent,
                };
                self.kill(&region, mode, refuse).await
            }
            Request::Revive { region } => self.revive(&region).await,
            Request::Partition { first, second } => self.partition(&first, &second).await,
            Request::Heal => {
                self.partitioned.clear();
                self.set_links().await
            }
        }
    }

    async fn kill(&mut self, region: &str, mode: OutageMode, refuse: bool) -> Result<(), Failure> {
        self.validate_region(region)?;
        if self.is_dead(region) {
            let revive = command(&self.deployment.layout.dir, &format!("revive {region}"));
            return Err(
                Failure::refused(format!("{region} is dead already")).hint(format!("`{revive}` brings it back"))
            );
        }
        self.double.set_unreachable_mode(if refuse { "reset" } else { "silent" }).await.map_err(Failure::failed)?;
        self.dead.push((region.to_owned(), mode));
        // Cut the links first, so that no last message leaves the dying region.
        self.set_links().await?;
        match mode {
            OutageMode::AwsOnly => self.double.region(region, "down").await.map_err(Failure::failed),
            OutageMode::Silent | OutageMode::Refusing => self.deployment.kill_region(&self.double, region).await,
        }
    }

    async fn revive(&mut self, region: &str) -> Result<(), Failure> {
        self.validate_region(region)?;
        let Some(at) = self.dead.iter().position(|(dead, _)| dead == region) else {
            return Err(Failure::refused(format!("{region} is not dead")));
        };
        let (_, mode) = self.dead.remove(at);
        self.set_links().await?;
        match mode {
            OutageMode::AwsOnly => self.double.region(region, "up").await.map_err(Failure::failed),
            OutageMode::Silent | OutageMode::Refusing => {
                self.deployment.revive(&self.double, region).await?;
                self.network.register_processes(&self.deployment.mesh);
                Ok(())
            }
        }
    }

    async fn partition(&mut self, first: &str, second: &str) -> Result<(), Failure> {
        self.validate_region(first)?;
        self.validate_region(second)?;
        if first == second {
            return Err(Failure::refused(format!("{first} cannot be partitioned from itself")));
        }
        self.partitioned.insert((first.min(second).to_owned(), first.max(second).to_owned()));
        self.set_links().await
    }

    /// Configures which regions can reach each other, in the network and in the double.
    async fn set_links(&self) -> Result<(), Failure> {
        let both =
            |first: &str, second: &str| [(first.to_owned(), second.to_owned()), (second.to_owned(), first.to_owned())];
        let mut cut: BTreeSet<Link> = self.partitioned.iter().flat_map(|(first, second)| both(first, second)).collect();
        for (dead, _) in self.dead.iter().filter(|(_, mode)| *mode == OutageMode::Silent) {
            let everywhere = self.deployment.world.regions().into_iter().chain([INTERNET]);
            cut.extend(everywhere.flat_map(|region| both(dead, region)));
        }
        self.network.set_cut(cut);
        self.double.cut(&self.partitioned).await.map_err(Failure::failed)
    }

    fn is_dead(&self, region: &str) -> bool {
        self.dead.iter().any(|(dead, _)| dead == region)
    }

    fn validate_region(&self, region: &str) -> Result<(), Failure> {
        let [first, second, third] = self.deployment.world.regions();
        if [first, second, third].contains(&region) {
            return Ok(());
        }
        Err(Failure::refused(format!("the demo has no region {region}"))
            .hint(format!("its regions are {first}, {second} and {third}")))
    }

    fn state(&mut self) -> DemoState {
        let all = self.deployment.double.all.iter_mut().chain(&mut self.deployment.mesh.all);
        DemoState {
            processes: all.map(|process| (process.name.clone(), !process.has_exited())).collect(),
            dead: self.dead.iter().map(|(region, _)| region.clone()).collect(),
            partitioned: self.partitioned.clone(),
        }
    }
}
