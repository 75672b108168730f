//! The process that keeps a demo alive between commands. Everything that `mesh-demo up` starts is its child and ends with
//! it, so one process is all that `down` has to find.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use meshctl::commands::Context;
use meshctl::exit::Exit;
use meshctl::failure::{Failure, Outcome};
use serde::{Deserialize, Serialize};
use tokio::net::{UnixListener, UnixStream};

use crate::child::{Processes, Programs};
use crate::control::{self, Answer, Refusal, Request, State};
use crate::double::Double;
use crate::keep::command;
use crate::maip::{self, Plot};
use crate::network::{INTERNET, Link, Network};
use crate::stage::asked_to_stop;
use crate::stand::{Stand, Story};

/// Outages of seconds instead of minutes: the databases of the double are as much quicker than those of AWS.
pub const POLICY: &str = "policy:\n  sustained: 3s\n  fence-timeout: 10s\n";

const LOOK_EVERY: Duration = Duration::from_secs(2);

/// The one line on standard output, once the demo is up or cannot come up.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Raised {
    Up { processes: usize, aws: String, dns: String },
    Failed { message: String, details: Vec<String>, hint: Option<String> },
}

/// A demo on a network that can be cut, and what has been done to it.
pub struct Host {
    pub stand: Stand,
    pub double: Double,
    network: Network,
    /// Regions that are dead, and whether they are silent.
    dead: Vec<(String, Death)>,
    parted: BTreeSet<Link>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Death {
    /// The processes of the mesh live on.
    AwsOnly,
    Silent,
    Refusing,
}

/// `mesh-demo host`: raises the demo, says so, and serves until it is asked to end.
pub async fn run(context: &Context, dir: &Path, empty: bool) -> Outcome {
    let story = Story { output: &context.output, began: Instant::now() };
    let raised = tokio::select! {
        raised = raise(dir, empty, &story) => raised,
        () = asked_to_stop() => return Ok(Exit::Interrupted),
    };
    let (mut host, listener) = match raised {
        Ok(raised) => raised,
        Err(Failure { message, details, hint, exit }) => {
            context.output.value(&Raised::Failed { message, details, hint })?;
            return Ok(exit);
        }
    };
    let ready = &host.stand.ready;
    let processes = host.stand.mesh.all.len().saturating_add(host.stand.double.all.len());
    context.output.value(&Raised::Up { processes, aws: ready.aws.clone(), dns: ready.dns.clone() })?;
    tokio::select! {
        () = host.serve(&listener) => {}
        // Nobody could find it any more to end it.
        () = until_gone(dir) => {}
        () = asked_to_stop() => {}
    }
    Ok(Exit::Ok)
}

async fn until_gone(dir: &Path) {
    while dir.exists() {
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

async fn raise(dir: &Path, empty: bool, story: &Story<'_>) -> Result<(Host, UnixListener), Failure> {
    let mut host = Host::raise(&maip::playground(), dir, Programs::find()?, story).await?;
    if !empty {
        host.adopt(story).await?;
    }
    let listener = control::listen(dir).map_err(|error| Failure::file(dir, "listen in", &error))?;
    Ok((host, listener))
}

impl Host {
    /// A mesh that knows no service yet; the manifest of one lies in the directory.
    pub async fn raise(world_file: &str, dir: &Path, programs: Programs, story: &Story<'_>) -> Result<Self, Failure> {
        let tie = programs.clone();
        let (stand, network) =
            Stand::raise_in_network(world_file, dir, programs, || Processes::tied_to_us(&tie), story).await?;
        let double = Double::new(&stand.ready.aws).map_err(Failure::failed)?;
        let host = Self { stand, double, network, dead: Vec::new(), parted: BTreeSet::new() };
        host.stand.write_manifest(&host.plot())?;
        Ok(host)
    }

    fn plot(&self) -> Plot {
        Plot { asked_at: Some(self.network.addresses.clone()), policy: POLICY.to_owned() }
    }

    /// Gives the mesh its service, and two people their keys.
    pub async fn adopt(&mut self, story: &Story<'_>) -> Result<(), Failure> {
        let plot = self.plot();
        self.stand.adopt(story, &plot).await
    }

    /// One request after another, until one asks for the end.
    async fn serve(&mut self, listener: &UnixListener) {
        loop {
            let Ok((mut stream, _)) = listener.accept().await else { continue };
            let Ok(request) = control::read::<Request>(&mut stream).await else { continue };
            if request == Request::End {
                return self.end(&mut stream).await;
            }
            let answer: Answer = self.carry_out(request).await.map_err(Refusal::from).map(|()| self.state());
            // A client that does not wait for the answer can ask for the state.
            let _ = control::write(&mut stream, &answer).await;
        }
    }

    /// Answers once everything has ended.
    async fn end(&mut self, stream: &mut UnixStream) {
        let state = self.state();
        self.stand.mesh.end_all();
        self.stand.double.end_all();
        let _ = control::write(stream, &Answer::Ok(state)).await;
    }

    pub async fn carry_out(&mut self, request: Request) -> Result<(), Failure> {
        match request {
            Request::State | Request::End => Ok(()),
            Request::Kill { region, aws_only, refuse } => {
                let death = match (aws_only, refuse) {
                    (true, _) => Death::AwsOnly,
                    (false, true) => Death::Refusing,
                    (false, false) => Death::Silent,
                };
                self.kill(&region, death, refuse).await
            }
            Request::Revive { region } => self.revive(&region).await,
            Request::Partition { one, other } => self.part(&one, &other).await,
            Request::Heal => {
                self.parted.clear();
                self.set_links().await
            }
        }
    }

    async fn kill(&mut self, region: &str, death: Death, refuse: bool) -> Result<(), Failure> {
        self.known(region)?;
        if self.is_dead(region) {
            let revive = command(&self.stand.layout.dir, &format!("revive {region}"));
            return Err(
                Failure::refused(format!("{region} is dead already")).hint(format!("`{revive}` brings it back"))
            );
        }
        self.double.unreachable(if refuse { "reset" } else { "silent" }).await.map_err(Failure::failed)?;
        self.dead.push((region.to_owned(), death));
        // Cut the links first, so that no last message leaves the dying region.
        self.set_links().await?;
        match death {
            Death::AwsOnly => self.double.region(region, "down").await.map_err(Failure::failed),
            Death::Silent | Death::Refusing => self.stand.lose(&self.double, region).await,
        }
    }

    async fn revive(&mut self, region: &str) -> Result<(), Failure> {
        self.known(region)?;
        let Some(at) = self.dead.iter().position(|(dead, _)| dead == region) else {
            return Err(Failure::refused(format!("{region} is not dead")));
        };
        let (_, death) = self.dead.remove(at);
        self.set_links().await?;
        match death {
            Death::AwsOnly => self.double.region(region, "up").await.map_err(Failure::failed),
            Death::Silent | Death::Refusing => {
                self.stand.revive(&self.double, region).await?;
                self.network.meet(&self.stand.mesh);
                Ok(())
            }
        }
    }

    async fn part(&mut self, one: &str, other: &str) -> Result<(), Failure> {
        self.known(one)?;
        self.known(other)?;
        if one == other {
            return Err(Failure::refused(format!("{one} cannot be cut off from itself")));
        }
        self.parted.insert((one.min(other).to_owned(), one.max(other).to_owned()));
        self.set_links().await
    }

    /// Configures which regions can reach each other, in the network and in the double.
    async fn set_links(&self) -> Result<(), Failure> {
        let both = |one: &str, other: &str| [(one.to_owned(), other.to_owned()), (other.to_owned(), one.to_owned())];
        let mut cut: BTreeSet<Link> = self.parted.iter().flat_map(|(one, other)| both(one, other)).collect();
        for (dead, _) in self.dead.iter().filter(|(_, death)| *death == Death::Silent) {
            let everywhere = self.stand.world.regions().into_iter().chain([INTERNET]);
            cut.extend(everywhere.flat_map(|region| both(dead, region)));
        }
        self.network.set_cut(cut);
        self.double.cut(&self.parted).await.map_err(Failure::failed)
    }

    fn is_dead(&self, region: &str) -> bool {
        self.dead.iter().any(|(dead, _)| dead == region)
    }

    fn known(&self, region: &str) -> Result<(), Failure> {
        let [first, second, third] = self.stand.world.regions();
        if [first, second, third].contains(&region) {
            return Ok(());
        }
        Err(Failure::refused(format!("the demo has no region {region}"))
            .hint(format!("its regions are {first}, {second} and {third}")))
    }

    fn state(&mut self) -> State {
        let all = self.stand.double.all.iter_mut().chain(&mut self.stand.mesh.all);
        State {
            processes: all.map(|process| (process.name.clone(), !process.ended())).collect(),
            dead: self.dead.iter().map(|(region, _)| region.clone()).collect(),
            parted: self.parted.clone(),
        }
    }
}
