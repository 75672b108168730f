//! `name_change_*`: from the commit of the decision until every server of a name answers the other region, beside the same change
//! sent to the same server by itself. `name_queries`: what one core of an agent answers, beside Knot DNS. `name_shares`: are the
//! weights of a shift kept?
//!
//! Route 53's own time is missing, since its double takes as long as it is told: so `route53-records` is not measured, and
//! `route53-health` only until the agents answer its health checks.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Context, ensure};
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_core::plan::shift::Shares;
use mesh_core::plan::{PlanKind, Role};
use mesh_core::state::run::Run;
use mesh_demo::maip::{NEW, OLD};
use mesh_demo::ports;
use mesh_support::name_server::{self, KEY, Kind, NameServer};
use serde_json::json;
use tokio::task::JoinHandle;

use crate::procfs::cpu_seconds;
use crate::report;
use crate::site::Site;
use crate::stats::{at_percent, median, rounded};

mod ask;
mod ground;
mod raw;

use ground::{AGENTS, Ground};

/// Of the agents themselves.
const ZONE: &str = "svc.example.com";
/// Of the AWS double.
const HOSTED_ZONE: (&str, &str) = ("ZMAIP0000000000", "maip.example.com");
const ADDRESSES: [(&str, Ipv4Addr); 2] = [(OLD, Ipv4Addr::new(192, 0, 2, 1)), (NEW, Ipv4Addr::new(192, 0, 2, 2))];
const MORE_MS_GOAL: f64 = 50.0;
/// Asked before anything is counted.
const WARM_UP: u64 = 20_000;

#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Options {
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

pub async fn run(site: &Site, options: Options) -> anyhow::Result<()> {
    for (kind, name) in [(Kind::Bind, "bind"), (Kind::Knot, "knot"), (Kind::PowerDns, "powerdns")] {
        // It says itself that it is not installed.
        if let Some(server) = NameServer::start(kind).await {
            updated(site, &server, name, options.changes).await.with_context(|| name.to_owned())?;
        }
    }
    served(site, options).await.context("mesh-dns")?;
    // Each of these runs waits for seconds, until the double's health checkers agree.
    checked(site, options.changes.div_ceil(2)).await.context("route53-health")
}

async fn served(site: &Site, options: Options) -> anyhow::Result<()> {
    let servers = ports::free(AGENTS.len())?;
    let named: String = servers.iter().zip(1..).map(|(at, nth)| format!("\"ns{nth}.{ZONE}\" = \"{at}\"\n")).collect();
    let ground = Ground::raise(site, |_, nth| {
        let listen = servers.get(nth).map(ToString::to_string).unwrap_or_default();
        (String::new(), format!("[name_server]\nlisten = \"{listen}\"\n[name_server.zones.\"{ZONE}\"]\n{named}"))
    });
    let ground = ground.await?;
    let record = format!("api.{ZONE}");
    let id = ground.adopt(&manifest("mesh-dns", ZONE, &record)).await?;
    let moved = moves(&ground, &id, options.changes, |_, address| watch(&servers, &record, address)).await?;
    tell("mesh_dns", &moved, None);
    let (agent, at) = AGENTS.first().zip(servers.first()).context("there are agents")?;
    queries(ground.pid(agent)?, *at, &record, options.queries).await?;
    shares(&ground, &id, *at, &record, options.resolutions).await
}

async fn checked(site: &Site, changes: u32) -> anyhow::Result<()> {
    let ground = Ground::raise(site, |_, _| Default::default()).await?;
    let endpoints = [(OLD, ground.health_endpoint(OLD)?), (NEW, ground.health_endpoint(NEW)?)];
    let named: String = endpoints.iter().map(|(region, at)| format!("      {region}: \"{at}\"\n")).collect();
    let (zone_id, zone) = HOSTED_ZONE;
    let yaml = manifest("route53-health", zone_id, &format!("www.{zone}"));
    let id = ground
        .adopt(&format!("{yaml}    health-endpoints:\n{named}accepted-risks: [route53-health-fail-open]\n"))
        .await?;
    let watch = |to: &str, _| {
        let one =
            |(region, at)| tokio::spawn(ask::until_checked(at, format!("/v1/traffic/{id}/{region}"), region == to));
        endpoints.map(one).into()
    };
    tell("health", &moves(&ground, &id, changes, watch).await?, None);
    Ok(())
}

fn manifest(steer: &str, zone: &str, record: &str) -> String {
    let answers: String = ADDRESSES
        .iter()
        .map(|(region, address)| format!("      {region}: [{{ type: A, ttl: 5s, values: [{address}] }}]\n"))
        .collect();
    format!(
        "apiVersion: mesh/v1\nservice: web\nwriter: multi\nregions: {{ {OLD}: primary, {NEW}: standby }}\n\
         objectives: {{ rto: 2m, rpo: 0s }}\ntraffic:\n  - name: api\n    steer: {steer}\n    zone-id: {zone}\n    \
         record: {record}\n    active:\n{answers}"
    )
}

async fn updated(site: &Site, server: &NameServer, name: &str, changes: u32) -> anyhow::Result<()> {
    let by_itself = raw::changes(server.address, changes).await?;
    let table =
        format!("[dns.zones.\"{}\"]\nservers = [\"{}\"]\nkey_file = \"key\"\n", name_server::ZONE, server.address);
    let ground = Ground::raise(site, |dir, _| {
        let credentials = dir.join("credentials");
        (format!("credentials_dir = {credentials:?}"), table.clone())
    });
    let ground = ground.await?;
    ground.credential("key", KEY)?;
    let id = ground.adopt(&manifest("rfc2136", name_server::ZONE, name_server::RECORD)).await?;
    let moved =
        moves(&ground, &id, changes, |_, address| watch(&[server.address], name_server::RECORD, address)).await?;
    tell(name, &moved, Some(&by_itself));
    Ok(())
}

/// Ends with the time at which it saw the new answer, in milliseconds since 1970.
type Watcher = JoinHandle<anyhow::Result<f64>>;

fn watch(servers: &[SocketAddr], record: &str, wanted: Ipv4Addr) -> Vec<Watcher> {
    servers.iter().map(|server| tokio::spawn(ask::until(*server, record.to_owned(), wanted))).collect()
}

/// There and back: milliseconds of each move. `watch` is given the target region and its address.
async fn moves(
    ground: &Ground,
    id: &ServiceId,
    changes: u32,
    watch: impl Fn(&str, Ipv4Addr) -> Vec<Watcher>,
) -> anyhow::Result<Vec<f64>> {
    let mut took = Vec::new();
    for (region, address) in ADDRESSES.iter().rev().cycle().take(usize::try_from(changes)?) {
        let seen = watch(region, *address);
        let run = ground.run(PlanKind::Failover, id, Some(&RegionId::new(*region)?)).await?;
        let decided = decided(&run).context("the run changed no name")?;
        let mut last = f64::MIN;
        for watcher in seen {
            last = last.max(watcher.await??);
        }
        took.push(last - decided);
    }
    Ok(took)
}

/// When the change of the name was committed, in milliseconds since 1970.
fn decided(run: &Run) -> Option<f64> {
    let step = run.plan.steps.iter().find(|step| step.action.role() == Role::Traffic)?;
    Some(run.steps.get(&step.id)?.forward.intents.first()?.opened_at.as_millis() as f64)
}

fn tell(name: &str, moved: &[f64], by_itself: Option<&[f64]>) {
    let value = median(moved.iter().copied());
    let alone = by_itself.map(|all| median(all.iter().copied()));
    let more = json!({
        "changes": moved.len(), "p99": rounded(at_percent(moved, 99), 1),
        "more_ms": rounded(value - alone.unwrap_or_default(), 1), "more_ms_goal": MORE_MS_GOAL,
        "all": moved.iter().map(|ms| rounded(*ms, 1)).collect::<Vec<_>>(),
    });
    let peer = if alone.is_some() { "the same change, sent to the same server by itself" } else { "none" };
    report::line(&format!("name_change_{name}"), "ms", value, peer, alone, more);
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
    let more = json!({
        "queries": count, "wall_per_second": rounded(own_wall, 0), "ratio_goal": 0.5,
        "peer_wall_per_second": knot.map(|(_, wall)| rounded(wall, 0)),
    });
    report::line("name_queries", "answers a second of one core", own, "Knot DNS", knot.map(|(peer, _)| peer), more);
    Ok(())
}

/// Answers for each second of the process's CPU time, and for each second.
async fn per_core(pid: u32, at: SocketAddr, record: &str, count: u64) -> anyhow::Result<(f64, f64)> {
    ask::many(at, record, WARM_UP).await?;
    let before = cpu_seconds(pid)?;
    let seen = ask::many(at, record, count).await?;
    let spent = cpu_seconds(pid)? - before;
    let answered: u64 = seen.by_address.values().sum();
    ensure!(answered * 100 >= count * 99, "{at} answered {answered} of {count} questions");
    Ok((answered as f64 / spent.max(f64::EPSILON), answered as f64 / seen.elapsed.as_secs_f64()))
}

async fn shares(ground: &Ground, id: &ServiceId, at: SocketAddr, record: &str, count: u64) -> anyhow::Result<()> {
    for percent in [10, 50, 90] {
        ground.shift(id, &Shares::split(NEW, percent, OLD)).await?;
        let seen = ask::many(at, record, count).await?;
        let of = |region: &str| ADDRESSES.iter().find(|(known, _)| *known == region).map(|(_, address)| address);
        let there = of(NEW).and_then(|address| seen.by_address.get(address)).copied().unwrap_or_default();
        let all: u64 = seen.by_address.values().sum();
        let measured = there as f64 * 100.0 / all.max(1) as f64;
        let off = (measured - f64::from(percent)).abs();
        let more = json!({ "resolutions": all, "off_points": rounded(off, 3), "off_points_goal": 1.0 });
        report::line("name_shares", "%", measured, "the share that is set", Some(f64::from(percent)), more);
    }
    Ok(())
}
