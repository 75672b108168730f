//! `name_change_*`: from the commit of the decision until every server of a name answers the other region, beside the same change
//! sent to the same server automatically. `name_queries`: what one core of an agent answers, beside Knot DNS. `name_shares`: are the
//! weights of a shift kept?
//!
//! Route 53's own time is missing, since its double takes as long as it is told: so `route53-records` is not measured, and
//! `route53-health` only until the agents answer its health checks.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Context, ensure};
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_core::plan::shift::Shares;
use mesh_core::plan::{PlanKind, StepRole};
use mesh_core::state::run::Run;
use mesh_demo::ports;
use mesh_demo::shop::{NEW, OLD};
use mesh_support::name_server::{self, KEY, Kind, NameServer};
use serde_json::json;
use tokio::task::JoinHandle;

use crate::bench_env::BenchEnv;
use crate::procfs::cpu_seconds;
use crate::report;
use crate::stats::{median, percentile, rounded};

mod harness;
mod query;
mod raw;

use harness::{AGENTS, DnsHarness};

/// Of the agents themselves.
const ZONE: &str = "svc.example.com";
/// Of the AWS double.
const HOSTED_ZONE: (&str, &str) = ("ZMAIP0000000000", "shop.example.com");
const ADDRESSES: [(&str, Ipv4Addr); 2] = [(OLD, Ipv4Addr::new(192, 0, 2, 1)), (NEW, Ipv4Addr::new(192, 0, 2, 2))];
const OVERHEAD_GOAL_MS: f64 = 50.0;
/// Asked before anything is counted.
const WARM_UP: u64 = 20_000;

#[derive(Clone, Copy, Debug, clap::Args)]
pub struct DnsOptions {
    /// Moves of each name.
    #[arg(long, default_value_t = 20)]
    changes: u32,
    /// Of each server, to see what a core answers.
    #[arg(long, default_value_t = 300_000)]
    queries: u64,
    /// At each weight.
    #[arg(long, default_value_t = 100_000)]
    resolutions: u64,
}

pub async fn run(env: &BenchEnv, options: DnsOptions) -> anyhow::Result<()> {
    for (kind, name) in [(Kind::Bind, "bind"), (Kind::Knot, "knot"), (Kind::PowerDns, "powerdns")] {
        // It says itself that it is not installed.
        if let Some(server) = NameServer::start(kind).await {
            bench_rfc2136(env, &server, name, options.changes).await.with_context(|| name.to_owned())?;
        }
    }
    bench_mesh_dns(env, options).await.context("mesh-dns")?;
    // Each of these runs waits for seconds, until the double's health checkers agree.
    bench_route53_health(env, options.changes.div_ceil(2)).await.context("route53-health")
}

async fn bench_mesh_dns(env: &BenchEnv, options: DnsOptions) -> anyhow::Result<()> {
    let servers = ports::free(AGENTS.len())?;
    let named: String = servers.iter().zip(1..).map(|(at, nth)| format!("\"ns{nth}.{ZONE}\" = \"{at}\"\n")).collect();
    let harness = DnsHarness::start(env, |_, nth| {
        let listen = servers.get(nth).map(ToString::to_string).unwrap_or_default();
        (String::new(), format!("[name_server]\nlisten = \"{listen}\"\n[name_server.zones.\"{ZONE}\"]\n{named}"))
    });
    let harness = harness.await?;
    let record = format!("api.{ZONE}");
    let id = harness.add_service(&manifest("mesh-dns", ZONE, &record)).await?;
    let durations_ms =
        measure_failovers(&harness, &id, options.changes, |_, address| watch(&servers, &record, address)).await?;
    print_report("mesh_dns", &durations_ms, None);
    let (agent, at) = AGENTS.first().zip(servers.first()).context("there are agents")?;
    queries(harness.pid(agent)?, *at, &record, options.queries).await?;
    shares(&harness, &id, *at, &record, options.resolutions).await
}

async fn bench_route53_health(env: &BenchEnv, changes: u32) -> anyhow::Result<()> {
    let harness = DnsHarness::start(env, |_, _| Default::default()).await?;
    let endpoints = [(OLD, harness.health_endpoint(OLD)?), (NEW, harness.health_endpoint(NEW)?)];
    let named: String = endpoints.iter().map(|(region, at)| format!("      {region}: \"{at}\"\n")).collect();
    let (zone_id, zone) = HOSTED_ZONE;
    let yaml = manifest("route53-health", zone_id, &format!("www.{zone}"));
    let id = harness
        .add_service(&format!("{yaml}    health-endpoints:\n{named}accepted-risks: [route53-health-fail-open]\n"))
        .await?;
    let watch = |to: &str, _| {
        let watcher = |(region, at)| {
            tokio::spawn(query::wait_for_health_check(at, format!("/v1/traffic/{id}/{region}"), region == to))
        };
        endpoints.map(watcher).into()
    };
    print_report("health", &measure_failovers(&harness, &id, changes, watch).await?, None);
    Ok(())
}

fn manifest(routing: &str, zone: &str, record: &str) -> String {
    let answers: String = ADDRESSES
        .iter()
        .map(|(region, address)| format!("      {region}: [{{ type: A, ttl: 5s, values: [{address}] }}]\n"))
        .collect();
    format!(
        "apiVersion: mesh/v1\nservice: web\nwriter: multi\nregions: {{ {OLD}: primary, {NEW}: standby }}\n\
         objectives: {{ rto: 2m, rpo: 0s }}\ntraffic:\n  - name: api\n    routing: {routing}\n    zone-id: {zone}\n    \
         record: {record}\n    active:\n{answers}"
    )
}

async fn bench_rfc2136(env: &BenchEnv, server: &NameServer, name: &str, changes: u32) -> anyhow::Result<()> {
    let direct = raw::changes(server.address, changes).await?;
    let table =
        format!("[dns.zones.\"{}\"]\nservers = [\"{}\"]\nkey_file = \"key\"\n", name_server::ZONE, server.address);
    let harness = DnsHarness::start(env, |dir, _| {
        let credentials = dir.join("credentials");
        (format!("credentials_dir = {credentials:?}"), table.clone())
    });
    let harness = harness.await?;
    harness.credential("key", KEY)?;
    let id = harness.add_service(&manifest("rfc2136", name_server::ZONE, name_server::RECORD)).await?;
    let durations_ms =
        measure_failovers(&harness, &id, changes, |_, address| watch(&[server.address], name_server::RECORD, address))
            .await?;
    print_report(name, &durations_ms, Some(&direct));
    Ok(())
}

/// Ends with the time at which it saw the new answer, in milliseconds since 1970.
type Watcher = JoinHandle<anyhow::Result<f64>>;

fn watch(servers: &[SocketAddr], record: &str, expected: Ipv4Addr) -> Vec<Watcher> {
    servers.iter().map(|server| tokio::spawn(query::wait_for_answer(*server, record.to_owned(), expected))).collect()
}

/// There and back: milliseconds of each move. `watch` is given the target region and its address.
async fn measure_failovers(
    harness: &DnsHarness,
    id: &ServiceId,
    changes: u32,
    watch: impl Fn(&str, Ipv4Addr) -> Vec<Watcher>,
) -> anyhow::Result<Vec<f64>> {
    let mut durations_ms = Vec::new();
    for (region, address) in ADDRESSES.iter().rev().cycle().take(usize::try_from(changes)?) {
        let watchers = watch(region, *address);
        let run = harness.run(PlanKind::Failover, id, Some(&RegionId::new(*region)?)).await?;
        let committed_at_ms = committed_at_ms(&run).context("the run changed no name")?;
        let mut last = f64::MIN;
        for watcher in watchers {
            last = last.max(watcher.await??);
        }
        durations_ms.push(last - committed_at_ms);
    }
    Ok(durations_ms)
}

/// When the change of the name was committed, in milliseconds since 1970.
fn committed_at_ms(run: &Run) -> Option<f64> {
    let step = run.plan.steps.iter().find(|step| step.action.role() == StepRole::Traffic)?;
    Some(run.steps.get(&step.id)?.forward.intents.first()?.opened_at.as_millis() as f64)
}

fn print_report(name: &str, durations_ms: &[f64], direct: Option<&[f64]>) {
    let value = median(durations_ms.iter().copied());
    let direct_ms = direct.map(|all| median(all.iter().copied()));
    let details = json!({
        "changes": durations_ms.len(), "p99": rounded(percentile(durations_ms, 99), 1),
        "more_ms": rounded(value - direct_ms.unwrap_or_default(), 1), "more_ms_goal": OVERHEAD_GOAL_MS,
        "all": durations_ms.iter().map(|ms| rounded(*ms, 1)).collect::<Vec<_>>(),
    });
    let peer = if direct_ms.is_some() { "the same change, sent to the same server automatically" } else { "none" };
    report::line(&format!("name_change_{name}"), "ms", value, peer, direct_ms, details);
}

async fn queries(agent: u32, at: SocketAddr, record: &str, count: u64) -> anyhow::Result<()> {
    let (own, own_wall) = per_core(agent, at, record, count).await?;
    let knot = match NameServer::start(Kind::Knot).await {
        Some(server) => {
            let pid = server.pid().context("Knot DNS has ended")?;
            Some(per_core(pid, server.address, name_server::RECORD, count).await?)
        }
        None => None,
    };
    let details = json!({
        "queries": count, "wall_per_second": rounded(own_wall, 0), "ratio_goal": 0.5,
        "peer_wall_per_second": knot.map(|(_, wall)| rounded(wall, 0)),
    });
    report::line("name_queries", "answers a second of one core", own, "Knot DNS", knot.map(|(peer, _)| peer), details);
    Ok(())
}

/// Answers for each second of the process's CPU time, and for each second.
async fn per_core(pid: u32, at: SocketAddr, record: &str, count: u64) -> anyhow::Result<(f64, f64)> {
    query::run_load(at, record, WARM_UP).await?;
    let before = cpu_seconds(pid)?;
    let stats = query::run_load(at, record, count).await?;
    let cpu_time = cpu_seconds(pid)? - before;
    let answered: u64 = stats.by_address.values().sum();
    ensure!(answered * 100 >= count * 99, "{at} answered {answered} of {count} questions");
    Ok((answered as f64 / cpu_time.max(f64::EPSILON), answered as f64 / stats.elapsed.as_secs_f64()))
}

async fn shares(harness: &DnsHarness, id: &ServiceId, at: SocketAddr, record: &str, count: u64) -> anyhow::Result<()> {
    for percent in [10, 50, 90] {
        harness.shift(id, &Shares::split(NEW, percent, OLD)).await?;
        let stats = query::run_load(at, record, count).await?;
        let address_of =
            |region: &str| ADDRESSES.iter().find(|(other, _)| *other == region).map(|(_, address)| address);
        let target_answers =
            address_of(NEW).and_then(|address| stats.by_address.get(address)).copied().unwrap_or_default();
        let all: u64 = stats.by_address.values().sum();
        let measured = target_answers as f64 * 100.0 / all.max(1) as f64;
        let deviation = (measured - f64::from(percent)).abs();
        let details = json!({ "resolutions": all, "off_points": rounded(deviation, 3), "off_points_goal": 1.0 });
        report::line("name_shares", "%", measured, "the share that is set", Some(f64::from(percent)), details);
    }
    Ok(())
}
