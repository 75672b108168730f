//! The service of the demo, as a manifest made from the double's world and from the ports it got.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::double::DoubleEndpoints;

pub mod resources;

/// The double's world, shared with its own tests.
pub const WORLD: &str = include_str!("../../../tests/double/worlds/shop.json");

/// The same for `demo up`, where us-east-1 dies and the control plane of Route 53 with it: its recovery elsewhere is switched
/// on. On AWS that takes up to an hour; here it is scaled down as promotions are.
pub fn playground() -> String {
    WORLD.replacen('{', "{\n  \"settings\": { \"route53_recovery_ms\": 20000 },", 1)
}

/// The playground with a name for the writer, which the application of the incident connects to.
pub fn incident() -> Result<String, String> {
    let world = World::read()?;
    let host = world.database_host(OLD).ok_or("the double's world has no primary")?;
    let record = serde_json::json!({ "name": WRITER_NAME, "type": "CNAME", "ttl": 5, "values": [host] });
    Ok(playground().replacen("\"records\": [", &format!("\"records\": [{record},"), 1))
}

pub const WRITER_NAME: &str = "db.shop.example.com";
pub const SERVICE: &str = "shop";
pub const OLD: &str = "us-east-1";
pub const NEW: &str = "us-west-2";
pub const WITNESS: &str = "eu-central-1";
/// If one dies during its work, the other continues.
pub const AGENTS_PER_REGION: usize = 2;
/// Where an application reports that it runs. It does so in an idle standby, too, whose `/actuator/health` fails
/// because its database accepts no writes.
pub const LIVENESS: &str = "/actuator/health/liveness";
pub const REGIONS: [&str; 3] = [OLD, NEW, WITNESS];

#[derive(Debug, Deserialize)]
pub struct World {
    account: String,
    /// Where the service is, where it may go, the witness, and others.
    regions: Vec<String>,
    access_keys: Vec<AccessKey>,
    hosted_zones: Vec<Zone>,
    security_groups: Vec<SecurityGroup>,
    rds: Vec<Instance>,
    topics: Vec<NamedResource>,
    queues: Vec<NamedResource>,
    apps: Vec<App>,
    #[serde(flatten)]
    resources: resources::Resources,
}

#[derive(Clone, Debug, Deserialize)]
pub struct AccessKey {
    pub id: String,
    pub secret: String,
    pub name: String,
    #[serde(default)]
    region: Option<String>,
}

#[derive(Debug, Deserialize)]
struct Zone {
    id: String,
    #[serde(default)]
    records: Vec<Record>,
}

#[derive(Debug, Deserialize)]
struct Record {
    name: String,
    #[serde(default)]
    alias: Option<Alias>,
}

#[derive(Debug, Deserialize)]
struct Alias {
    name: String,
}

#[derive(Debug, Deserialize)]
struct SecurityGroup {
    id: String,
    region: String,
    open: bool,
}

#[derive(Debug, Deserialize)]
struct Instance {
    region: String,
    id: String,
    security_groups: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct NamedResource {
    region: String,
    name: String,
}

#[derive(Debug, Deserialize)]
struct App {
    region: String,
    alb_name: String,
    alb_zone: String,
}

impl World {
    pub fn read() -> Result<Self, String> {
        Self::parse(WORLD)
    }

    pub fn parse(world_file: &str) -> Result<Self, String> {
        let world: Self =
            serde_json::from_str(world_file).map_err(|error| format!("the double's world cannot be read: {error}"))?;
        if world.regions.len() < REGIONS.len() {
            return Err(format!("the double's world has fewer than {} regions", REGIONS.len()));
        }
        Ok(world)
    }

    pub fn regions(&self) -> [&str; 3] {
        match self.regions.as_slice() {
            [old, new, witness, ..] => [old, new, witness],
            _ => REGIONS,
        }
    }

    /// The regions with a database: that of the primary, and that of its replica.
    pub fn database_regions(&self) -> [&str; 2] {
        let [old, new, _] = self.regions();
        [old, new]
    }

    /// Callers inside `region`: each becomes an agent there.
    pub fn agent_keys(&self, region: &str) -> impl Iterator<Item = &AccessKey> {
        self.access_keys.iter().filter(move |key| key.region.as_deref() == Some(region)).take(AGENTS_PER_REGION)
    }

    /// In which region each process of the mesh runs, by its name.
    pub fn processes(&self) -> BTreeMap<String, String> {
        let mut all = BTreeMap::new();
        for (region, node) in self.regions().into_iter().zip(1..) {
            all.insert(format!("coordinator-{node}"), region.to_owned());
            all.extend(self.agent_keys(region).map(|key| (format!("agent-{}", key.name), region.to_owned())));
        }
        all
    }

    /// Where notifications arrive.
    pub fn queue(&self) -> Option<&str> {
        let on_call = self.queues.iter().find(|queue| queue.name.contains("oncall"));
        on_call.or_else(|| self.queues.first()).map(|queue| queue.name.as_str())
    }

    /// `host:port` of the service's database in `region`.
    pub fn database(&self, ready: &DoubleEndpoints, region: &str) -> Option<String> {
        let instance = self.rds.iter().find(|instance| instance.region == region)?;
        ready.databases.get(&format!("{region}/{}", instance.id)).cloned()
    }

    /// Host name of the service's database in `region`, as the double's RDS shows it.
    pub fn database_host(&self, region: &str) -> Option<String> {
        let instance = self.rds.iter().find(|instance| instance.region == region)?;
        Some(format!("{}.double.{region}.rds.amazonaws.com", instance.id))
    }

    /// The YAML entry of `traffic` for the writer's name; None in a world without that name.
    fn writer_name(&self) -> Option<String> {
        let zone = self.hosted_zones.iter().find(|zone| zone.records.iter().any(|entry| entry.name == WRITER_NAME))?;
        let hosts =
            self.database_regions().map(|region| Some(format!("      {region}: {}\n", self.database_host(region)?)));
        let hosts: String = hosts.into_iter().collect::<Option<_>>()?;
        Some(format!("  - name: writer\n    zone-id: {}\n    record: {WRITER_NAME}\n    writer:\n{hosts}", zone.id))
    }

    /// Zone id and name of the record that points at an application of ours.
    fn record(&self) -> Option<(&str, &str)> {
        let ours = |alias: &Alias| {
            self.apps
                .iter()
                .any(|app| alias.name.trim_end_matches('.').eq_ignore_ascii_case(app.alb_name.trim_end_matches('.')))
        };
        self.hosted_zones.iter().find_map(|zone| {
            let record = zone.records.iter().find(|record| record.alias.as_ref().is_some_and(ours))?;
            Some((zone.id.as_str(), record.name.trim_end_matches('.')))
        })
    }

    pub fn public_name(&self) -> Option<&str> {
        self.record().map(|(_, name)| name)
    }
}

/// Port of the sample applications: the same in every region.
pub fn app_port(ready: &DoubleEndpoints) -> Option<u16> {
    ready.apps.values().find_map(|address| address.rsplit_once(':')?.1.parse().ok())
}

/// A scenario's settings for health checks and automatic failover.
#[derive(Clone, Debug, Default)]
pub struct ManifestOptions {
    /// Where the agents ask each region's application, if not at its own address.
    pub probe_addresses: Option<BTreeMap<String, String>>,
    /// More of the manifest, as YAML.
    pub policy: String,
}

/// The manifest, as YAML.
pub fn manifest(world: &World, ready: &DoubleEndpoints) -> Result<String, String> {
    manifest_with(world, ready, &ManifestOptions::default())
}

pub fn manifest_with(
    world: &World,
    ready: &DoubleEndpoints,
    manifest_options: &ManifestOptions,
) -> Result<String, String> {
    let [old, new] = world.database_regions();
    let (zone, record) = world.record().ok_or("the double's world has no record that points at an application")?;
    let port = app_port(ready).ok_or("the double runs no application")?;
    let mut parts: BTreeMap<&str, String> = BTreeMap::new();
    for region in [old, new] {
        let missing = |resource: &str| format!("the double's world has no {resource} in {region}");
        let app = world.apps.iter().find(|app| app.region == region).ok_or_else(|| missing("application"))?;
        let instance =
            world.rds.iter().find(|instance| instance.region == region).ok_or_else(|| missing("database"))?;
        let fence_group = world.security_groups.iter().find(|group| group.region == region && !group.open);
        let fence_group = fence_group.ok_or_else(|| missing("closed security group"))?;
        let open = world.security_groups.iter().filter(|group| group.region == region && group.open);
        let open: Vec<&str> = match instance.security_groups.as_slice() {
            [] => open.map(|group| group.id.as_str()).collect(),
            own => own.iter().map(String::as_str).collect(),
        };
        let topic = world.topics.iter().find(|topic| topic.region == region).ok_or_else(|| missing("topic"))?;
        let probe_addresses = manifest_options.probe_addresses.as_ref().unwrap_or(&ready.apps);
        let app_address = probe_addresses.get(region).ok_or_else(|| missing("running application"))?;
        let mut add = |part, text: String| parts.entry(part).or_default().push_str(&text);
        add("app", format!("        {region}: http://{app_address}{LIVENESS}\n"));
        add(
            "rds",
            format!(
                "        {region}:\n          instance: {}\n          security-groups: [{}]\n          fence-security-group: {}\n",
                instance.id,
                open.join(", "),
                fence_group.id
            ),
        );
        add(
            "traffic",
            format!(
                "      {region}:\n        - type: A\n          alias:\n            zone-id: {}\n            dns-name: {}\n            \
                 evaluate-target-health: {}\n",
                app.alb_zone,
                app.alb_name,
                // The standby's health check fails while its database accepts no writes: it would never get a share of
                // the traffic.
                region == old
            ),
        );
        add("sns", format!("      {region}: arn:aws:sns:{region}:{}:{}\n", world.account, topic.name));
    }
    let part = |name: &str| parts.get(name).map(String::as_str).unwrap_or_default();
    Ok(format!(
        r#"apiVersion: mesh/v1
service: {SERVICE}
description: Merchant analytics. The database is in {old}, its read replica in {new}.
writer: single
standby-serves: reads
regions:
  {old}: primary
  {new}: standby
objectives:
  rto: 15m
  rpo: 30s
checks:
  - name: api
    http:
      urls:
{app}      body-contains: UP
    interval: 1s
    timeout: 1s
    failure-threshold: 2
    success-threshold: 2
resources:
  - name: database
    rds:
      backup-retention-days: 7
      instances:
{rds}{beside}traffic:
  - name: api
    zone-id: {zone}
    record: {record}
    active:
{traffic}{writer}verify:
  - name: api
    url: http://{record}:{port}/actuator/health
    body-contains: '"region":"{{region}}"'
    consecutive: 3
notifications:
  - name: oncall
    sns:
{sns}{policy}"#,
        app = part("app"),
        rds = part("rds"),
        beside = world.resources.manifest([old, new]),
        traffic = part("traffic"),
        writer = world.writer_name().unwrap_or_default(),
        sns = part("sns"),
        policy = manifest_options.policy,
    ))
}

/// The same manifest, with a name that health checks move.
pub fn with_health_routing(yaml: &str, endpoints: &BTreeMap<String, String>) -> String {
    let by_region = |(region, endpoint): (&String, &String)| format!("      {region}: {endpoint}\n");
    let sites = endpoints.iter().filter(|(region, _)| {
        yaml.contains(&format!("  {region}: primary")) || yaml.contains(&format!("  {region}: standby"))
    });
    let endpoints: String = sites.map(by_region).collect();
    let routing = format!("    routing: route53-health\n    health-endpoints:\n{endpoints}    active:\n");
    let own_health = yaml.replace("evaluate-target-health: true", "evaluate-target-health: false");
    format!("{}\naccepted-risks: [route53-health-fail-open]\n", own_health.replacen("    active:\n", &routing, 1))
}

#[cfg(test)]
mod tests {
    use mesh_core::manifest::{Manifest, Probe};

    use super::*;

    /// What the API is asked in each region, without the addresses.
    fn http_probes(manifest: &Manifest) -> Vec<(String, u16, Option<String>)> {
        let api = manifest.checks.iter().find(|check| check.name == "api").expect("a check of the API");
        let Probe::Http { urls, expect_status, body_contains, .. } = &api.probe else { panic!("it asks over HTTP") };
        let path = |url: &String| url.splitn(4, '/').nth(3).map(|path| format!("/{path}")).expect("a path");
        urls.values().map(|url| (path(url), *expect_status, body_contains.clone())).collect()
    }

    #[test]
    fn the_demo_s_manifest_is_valid_and_has_the_probes_of_the_example() {
        let world = World::read().expect("a world");
        let by_region = |port: u16| -> BTreeMap<String, String> {
            [OLD, NEW]
                .iter()
                .zip(1..)
                .map(|(region, n)| ((*region).to_owned(), format!("127.0.1.{n}:{port}")))
                .collect()
        };
        let databases = world.rds.iter().zip(1..);
        let databases =
            databases.map(|(entry, n)| (format!("{}/{}", entry.region, entry.id), format!("127.0.0.1:{}", 5000 + n)));
        let ready = DoubleEndpoints {
            aws: "http://127.0.0.1:1".to_owned(),
            dns: "127.0.0.1:2".to_owned(),
            apps: by_region(8080),
            databases: databases.collect(),
        };
        let yaml = manifest(&world, &ready).expect("a manifest");
        let manifest = mesh_manifest::parse(&yaml, "shop.yaml").unwrap_or_else(|diagnostics| {
            panic!("{}\n{yaml}", diagnostics.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))
        });
        assert_eq!(manifest.service.as_str(), SERVICE);
        let endpoints = REGIONS.map(|region| (region.to_owned(), "127.64.0.2:9184".to_owned()));
        let by_health =
            mesh_manifest::parse(&with_health_routing(&yaml, &endpoints.into()), "shop.yaml").expect("it is valid");
        assert_eq!(by_health.traffic[0].routing, mesh_core::manifest::Routing::Route53Health);
        assert_eq!(by_health.traffic[0].health_endpoints.len(), 2);
        let example = include_str!("../../../examples/shop.yaml");
        let example = mesh_manifest::parse(example, "shop.yaml").expect("the example is valid");
        assert_eq!(http_probes(&manifest), http_probes(&example), "the demo shows how the example behaves");
        assert!(world.queue().is_some() && world.public_name().is_some());
        assert!(REGIONS.iter().all(|region| world.agent_keys(region).count() == AGENTS_PER_REGION));
        assert_eq!(world.regions(), REGIONS);
    }
}
