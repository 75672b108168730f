//! `mesh-bench`: the mesh beside its peers, on this machine and in the same run. One JSON line a figure on stdout.

#![allow(clippy::wildcard_enum_match_arm, reason = "a test expects few variants")]

mod bare_postgres;
mod bench_env;
mod commit;
mod dns;
mod etcd;
mod fence_reopened;
mod footprint;
mod fsyncs;
mod incident;
mod leader_kill;
mod load;
mod many_agents;
mod mesh;
mod outage_page;
mod procfs;
mod region_loss;
mod report;
mod reprotect;
mod rtt;
mod stats;
mod switchover_gap;
mod switchover_pooled;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, Subcommand};

use bench_env::BenchEnv;

/// musl's own allocator makes all threads wait for one lock.
#[cfg(target_env = "musl")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Longest that one bench may take; what it started ends with it.
const BENCH_MAX: Duration = Duration::from_secs(900);

#[derive(Parser)]
struct Args {
    /// Directory with the release builds of mesh-coordinator, mesh-agent and meshctl.
    #[arg(long)]
    programs: PathBuf,
    /// Directory with the same programs of another commit. switchover-gap, region-loss, fence-reopened and outage-page
    /// then measure both builds in turns.
    #[arg(long)]
    baseline: Option<PathBuf>,
    /// mesh-double, if it is not beside the others.
    #[arg(long)]
    double: Option<PathBuf>,
    /// Data is kept below this directory while the bench runs: a real file system.
    #[arg(long)]
    scratch: PathBuf,
    #[command(subcommand)]
    bench: Bench,
}

#[derive(Subcommand)]
enum Bench {
    /// Commits of 256-byte commands by one client and by 64, beside etcd.
    Commit {
        #[arg(long, default_value_t = 3)]
        rounds: u32,
        #[arg(long, default_value_t = 4)]
        seconds: u64,
    },
    /// From SIGKILL of the leader to the next acknowledged commit, beside etcd with the same timeouts.
    LeaderKill {
        #[arg(long, default_value_t = 10)]
        kills: u32,
    },
    /// A region dies, people move its service, the region comes back: until each thing has happened.
    Incident {
        #[arg(long, default_value_t = 5)]
        runs: u32,
    },
    /// The time that `meshctl service reprotect` needs beyond the provider's own.
    ReprotectOverhead {
        #[arg(long, default_value_t = 5)]
        runs: usize,
    },
    /// Memory, idle CPU and size of the programs.
    Footprint {
        #[arg(long, default_value_t = 20)]
        seconds: u64,
    },
    /// Detection latency and cost with growing numbers of agents.
    ManyAgents {
        #[arg(long, value_delimiter = ',', default_value = "3,100,1000,10000")]
        agents: Vec<usize>,
        #[arg(long, default_value_t = 10)]
        trials: u32,
        #[arg(long, default_value_t = 20)]
        seconds: u64,
    },
    /// How soon a name answers the other region, how many questions a core answers, and whether shares are kept.
    Names(dns::DnsOptions),
    /// A region with the primary of a PostgreSQL pair is cut off: until the other region accepts a write.
    RegionLoss(region_loss::RegionLossOptions),
    /// The time without a write while a person moves the service.
    SwitchoverGap(switchover_gap::SwitchoverGapOptions),
    /// Failed transactions and the longest wait of a client in switchovers through PgBouncer.
    SwitchoverPooled(switchover_pooled::SwitchoverPooledOptions),
    /// An outsider reopens the fence of a former primary: until its last write.
    FenceReopened {
        #[arg(long, default_value_t = 5)]
        runs: u32,
    },
    /// Both PostgreSQL servers are stopped: until a webhook receives a page.
    OutagePage {
        #[arg(long, default_value_t = 5)]
        runs: u32,
    },
}

fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    let env = BenchEnv::new(&args.programs, args.baseline.as_deref(), args.double, &args.scratch)?;
    // Their runtimes and network namespaces are each run's own.
    match &args.bench {
        Bench::RegionLoss(options) => return region_loss::run(&env, options),
        Bench::SwitchoverGap(options) => return switchover_gap::run(&env, options),
        Bench::SwitchoverPooled(options) => return switchover_pooled::run(&env, options),
        Bench::FenceReopened { runs } => return fence_reopened::run(&env, *runs),
        Bench::OutagePage { runs } => return outage_page::run(&env, *runs),
        Bench::Commit { .. }
        | Bench::LeaderKill { .. }
        | Bench::Incident { .. }
        | Bench::ReprotectOverhead { .. }
        | Bench::Footprint { .. }
        | Bench::Names(_)
        | Bench::ManyAgents { .. } => {}
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let bench = async {
        match args.bench {
            Bench::Commit { rounds, seconds } => commit::run(&env, rounds, Duration::from_secs(seconds)).await,
            Bench::LeaderKill { kills } => leader_kill::run(&env, kills).await,
            Bench::Incident { runs } => incident::run(&env, runs).await,
            Bench::ReprotectOverhead { runs } => reprotect::run(&env, runs).await,
            Bench::ManyAgents { agents, trials, seconds } => {
                many_agents::run(&env, &agents, trials, Duration::from_secs(seconds)).await
            }
            Bench::Names(options) => dns::run(&env, options).await,
            Bench::Footprint { seconds } => footprint::run(&env, Duration::from_secs(seconds)).await,
            Bench::RegionLoss(_)
            | Bench::SwitchoverGap(_)
            | Bench::SwitchoverPooled(_)
            | Bench::FenceReopened { .. }
            | Bench::OutagePage { .. } => Ok(()),
        }
    };
    let result = runtime.block_on(async { tokio::time::timeout(BENCH_MAX, bench).await });
    runtime.shutdown_background();
    result?
}
