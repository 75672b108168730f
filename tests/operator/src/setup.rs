//! What a sequence starts with: the kind of service, its regions and its policy. The manifests follow from it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::{self, Write};

use mesh_core::kinds::ResourceSpec;
use mesh_core::kinds::postgres::{StandbyLoss, Synchronous};
use mesh_core::manifest::{Manifest, Risk};
use mesh_core::model::ids::{RegionId, ServiceId};

pub const REGIONS: [&str; 3] = ["us-east-1", "us-west-2", "eu-central-1"];

pub const SERVICES: [&str; 3] = ["orders", "front", "twin"];
/// The service that has the data.
pub const ORDERS: usize = 0;
/// A service without data, which depends on `orders`.
pub const FRONT: usize = 1;
/// A second service that names the database of `orders`.
pub const TWIN: usize = 2;

/// Seconds for which a gate must pass, in each stage of a rollout and in the watch of a migration.
pub const SOAK: u64 = 120;

pub const KINDS: [&str; 8] =
    ["postgres", "postgres-lease", "postgres-two-fences", "rds", "rds-table", "table", "web", "aurora"];
/// How the name of `orders` is moved. The other services use the first.
pub const ROUTINGS: [&str; 4] = ["route53-records", "route53-health", "rfc2136", "mesh-dns"];
pub const MODES: [&str; 4] = ["off", "notify", "fence", "full"];
pub const OPTIONS: [&str; 21] = [
    "passive-standby",
    "three-regions",
    "two-agents",
    "migration",
    "automatic-reprotect",
    "deep-check",
    "drills",
    "short-ttl",
    "cache",
    "capacity",
    "events",
    "throttle",
    "msk",
    "global-table",
    "slow",
    "resource-check",
    "demote",
    "patroni",
    "pgbouncers",
    "synchronous",
    "commits-wait",
];
/// The number of [`OPTIONS`] that come before those about resources.
pub const BASIC_OPTIONS: usize = 8;
/// Resources of `orders` beside its data.
pub const RESOURCE_OPTIONS: [&str; 4] = ["cache", "capacity", "events", "throttle"];
/// Two resources that the mesh only checks, changes that take time, and a health check that depends on the resources.
pub const EXTENDED_OPTIONS: [&str; 4] = ["msk", "global-table", "slow", "resource-check"];

/// Written as words: a kind, an automatic mode, a routing, and any options.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Setup {
    pub kind: usize,
    pub mode: usize,
    pub routing: usize,
    /// One bit for each of [`OPTIONS`].
    pub options: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Engine {
    Postgres,
    Rds,
    Aurora,
}

impl Setup {
    /// Applies one word. An option with the prefix `no-` is turned off.
    pub fn with(mut self, word: &str) -> Option<Self> {
        let position = |words: &[&str], word: &str| words.iter().position(|existing| *existing == word);
        if let Some(kind) = position(&KINDS, word) {
            self.kind = kind;
        } else if let Some(mode) = position(&MODES, word) {
            self.mode = mode;
        } else if let Some(routing) = position(&ROUTINGS, word) {
            self.routing = routing;
        } else if let Some(option) = word.strip_prefix("no-") {
            self.options &= !(1 << position(&OPTIONS, option)?);
        } else {
            self.options |= 1 << position(&OPTIONS, word)?;
        }
        Some(self)
    }

    pub fn has(self, option: &str) -> bool {
        self.options & (1 << OPTIONS.iter().position(|existing| *existing == option).expect("an option")) != 0
    }

    pub const fn has_resources(self) -> bool {
        (self.options >> BASIC_OPTIONS) & ((1 << (RESOURCE_OPTIONS.len() + EXTENDED_OPTIONS.len())) - 1) != 0
    }

    /// Whether the option applies. A manifest may not combine it with these others.
    pub fn is_synchronous(self) -> bool {
        matches!(KINDS[self.kind], "postgres" | "postgres-lease")
            && self.has("synchronous")
            && self.has("demote")
            && !["patroni", "migration", "cache", "events", "throttle"].iter().any(|option| self.has(option))
    }

    /// Whether each region has a PgBouncer.
    pub fn has_pools(self) -> bool {
        self.engine() == Some(Engine::Postgres) && self.has("pgbouncers")
    }

    /// Whether this option about resources applies. A `multi` service cannot have a throttle.
    pub fn declares(self, option: &str) -> bool {
        self.has_resources() && self.has(option) && (option != "throttle" || self.has_data())
    }

    /// With a cache, us-west-2 has no stage. That allows a rollout to it, so that throttles also meet rollouts.
    pub fn has_stage(self, region: usize) -> bool {
        self.declares("throttle") && (region != 1 || !self.has("cache"))
    }

    pub fn engine(self) -> Option<Engine> {
        match KINDS[self.kind] {
            "postgres" | "postgres-lease" | "postgres-two-fences" => Some(Engine::Postgres),
            "rds" | "rds-table" => Some(Engine::Rds),
            "aurora" => Some(Engine::Aurora),
            _ => None,
        }
    }

    /// Whether it has data that is copied, not replicated.
    pub fn has_table(self) -> bool {
        matches!(KINDS[self.kind], "rds-table" | "table")
    }

    /// Whether clients write through a proxy that asks for the lease.
    pub fn has_proxy(self) -> bool {
        matches!(KINDS[self.kind], "postgres-lease" | "postgres-two-fences")
    }

    pub fn has_data(self) -> bool {
        KINDS[self.kind] != "web"
    }

    pub fn routing(self, service: usize) -> &'static str {
        ROUTINGS[if service == ORDERS { self.routing } else { 0 }]
    }

    pub fn follows_health_checks(self, service: usize) -> bool {
        self.routing(service) == "route53-health"
    }

    pub fn regions(self) -> usize {
        if self.has("three-regions") && !self.follows_health_checks(ORDERS) { 3 } else { 2 }
    }

    /// The parsed manifest. Parsing takes as long as many rounds, so each thread keeps its results. Many setups have the
    /// same text, which omits the automatic mode for that reason.
    pub fn manifest(self, service: usize) -> Manifest {
        thread_local! {
            static PARSED: RefCell<BTreeMap<String, Manifest>> = const { RefCell::new(BTreeMap::new()) };
        }
        let parse = |yaml: &str| {
            mesh_manifest::parse(yaml, "manifest.yaml").unwrap_or_else(|problems| panic!("{problems:?} in\n{yaml}"))
        };
        let yaml = self.yaml(service);
        // These texts rarely repeat, and would only fill the memory.
        let mut manifest = if service == ORDERS && self.has_resources() {
            parse(&yaml)
        } else {
            PARSED.with_borrow_mut(|parsed| parsed.entry(yaml).or_insert_with_key(|yaml| parse(yaml)).clone())
        };
        manifest.policy.automatic = serde_json::from_value(MODES[self.mode].into()).expect("an automatic mode");
        for resource in manifest.resources.iter_mut().filter(|_| service == ORDERS && self.is_synchronous()) {
            let ResourceSpec::Postgresql(database) = &mut resource.kind else { continue };
            let on_standby_loss = if self.has("commits-wait") { StandbyLoss::Wait } else { StandbyLoss::Continue };
            database.synchronous = Some(Synchronous { on_standby_loss });
            manifest.objectives.rpo = std::time::Duration::ZERO;
            manifest.accepted_risks.insert(Risk::UnconfirmedCommits);
        }
        manifest
    }

    fn yaml(self, service: usize) -> String {
        let name = SERVICES[service];
        let regions = &REGIONS[..self.regions()];
        let each = |entry: &dyn Fn(&str) -> String| {
            let entries: Vec<String> = regions.iter().map(|region| format!("{region}: {}", entry(region))).collect();
            format!("{{ {} }}", entries.join(", "))
        };
        let is_single = service == ORDERS && self.has_data() || service == TWIN && self.engine().is_some();
        let roles = each(&|region| if region == REGIONS[0] { "primary" } else { "standby" }.to_owned());
        let urls = each(&|region| format!("\"https://{name}.{region}.example.com/healthz\""));
        let records = each(&|region| format!("[{{ type: CNAME, ttl: 60s, values: [{region}.example.net] }}]"));
        let routing = self.routing(service);
        let zone = if routing.starts_with("route53") { "Z0123456789EXAMPLE" } else { "example.com" };
        let endpoints = match self.follows_health_checks(service) {
            true => format!(", health-endpoints: {}", each(&|region| format!("\"agents.{region}.example.com:9184\""))),
            false => String::new(),
        };
        let mut yaml = format!(
            "apiVersion: mesh/v1
service: {name}
regions: {roles}
objectives: {{ rto: 5m, rpo: 30s }}
checks:
  - {{ name: api, http: {{ urls: {urls} }}, interval: 1s, timeout: 500ms }}
  - {{ name: gate, http: {{ urls: {urls} }}, interval: 1s, timeout: 500ms, observe-only: true }}
  - {{ name: errors, http: {{ urls: {urls} }}, interval: 1s, timeout: 500ms, observe-only: true }}
traffic: [{{ name: www, routing: {routing}, zone-id: {zone}, record: {name}.example.com, active: {records}{endpoints} }}]
notifications: [{{ name: oncall, severity: info, webhook: {{ payload: pagerduty, secret-file: pagerduty }} }}]
procedures:
  maintain:
    steps:
      - {{ name: before, run: note before, undo: note after, repeatable: true }}
      - {{ name: ask, approve: Continue }}
      - {{ name: rest, wait: 30s }}
policy:
  sustained: 5s
  cooldown: 5m
  fence-timeout: 30s
  catch-up-timeout: 30s
  promote-timeout: 1m
"
        );
        let mut line = |text: &str| writeln!(yaml, "{text}").expect("a string has room");
        if self.has("short-ttl") {
            line("  ttl-before-move: 10s");
        }
        let engine = self.engine().filter(|_| is_single);
        if self.has("automatic-reprotect") && engine.is_some() {
            line("  reprotect: automatic");
        }
        line(if is_single { "writer: single" } else { "writer: multi" });
        if self.follows_health_checks(service) {
            line("accepted-risks: [route53-health-fail-open]");
        }
        let has_weights = matches!(routing, "route53-records" | "mesh-dns");
        if has_weights && (!is_single || !self.has("passive-standby")) {
            let steps = format!("[{{ percent: 50, soak: {SOAK}s }}, {{ percent: 100, soak: {SOAK}s }}]");
            if service != ORDERS || !self.has_stage(1) {
                line(&format!(
                    "rollouts: [{{ name: west, to: us-west-2, steps: {steps}, gates: [gate], rollback: [errors] }}]"
                ));
            }
            line(if is_single { "standby-serves: everything" } else { "" });
        }
        let mut resources = if service == ORDERS { self.resources_of_orders() } else { Vec::new() };
        match engine {
            Some(Engine::Postgres) => {
                let fence = match (self.has("patroni"), self.has("demote")) {
                    (true, _) => "patroni: { port: 8008 }",
                    (false, true) => "fence: demote",
                    (false, false) => "fence: connection-limit",
                };
                let pool = |region: &&str| {
                    format!("{{ region: {region}, host: pool, user: mesh, databases: [app], config-file: /ini }}")
                };
                let pools = match service == ORDERS && self.has_pools() {
                    true => format!(", pgbouncers: [{}]", regions.iter().map(pool).collect::<Vec<_>>().join(", ")),
                    false => String::new(),
                };
                let servers = each(&|region| {
                    format!("{{ host: pg.{region}.example.com, user: mesh, data-directory: /pg, {fence} }}")
                });
                resources.push(format!("{{ name: database, postgresql: {{ instances: {servers}{pools} }} }}"));
            }
            Some(Engine::Rds) => {
                let groups = "security-groups: [sg-open], fence-security-group: sg-closed, subnet-group: private";
                let instances = each(&|region| format!("{{ instance: db-{region}, {groups} }}"));
                resources.push(format!("{{ name: database, rds: {{ instances: {instances} }} }}"));
            }
            Some(Engine::Aurora) => {
                let clusters = each(&|region| format!("db-{region}"));
                resources.push(format!("{{ name: database, aurora: {{ global-cluster: db, clusters: {clusters} }} }}"));
            }
            None => {}
        }
        if !resources.is_empty() {
            line(&format!("resources: [{}]", resources.join(", ")));
        }
        if service == FRONT {
            line("depends-on: [orders]");
        }
        if service == ORDERS {
            let fences = self.fences_of_orders();
            if !fences.is_empty() {
                line(&format!("fence: [{}]", fences.join(", ")));
            }
            self.options_of_orders().into_iter().for_each(line);
        }
        yaml
    }

    /// A YAML map with the entry for each region, in which `#` is the number of the region.
    fn by_region(self, entry: &str) -> String {
        let numbered = |region: usize| format!("{}: {}", REGIONS[region], entry.replace('#', &region.to_string()));
        format!("{{ {} }}", (0..self.regions()).map(numbered).collect::<Vec<_>>().join(", "))
    }

    fn resources_of_orders(self) -> Vec<String> {
        let cluster =
            "{ cluster: c#, node-group: g, nodes: { min: 1, max: 2, desired: 1 }, namespace: app, replicas: 1 }";
        let resources = [
            ("cache", "cache, elasticache: { global-datastore: cache, groups", "cache-#"),
            ("capacity", "tasks, ecs: { services", "{ cluster: c#, service: app, tasks: 1 }"),
            ("capacity", "pods, eks: { clusters", cluster),
            ("capacity", "instances, auto-scaling: { min-capacity: 1, groups", "group-#"),
            ("events", "events, lambda-event-source: { mappings", "[first-#, second-#]"),
            ("msk", "kafka, msk: { clusters", "kafka-#"),
        ];
        let declared = resources.into_iter().filter(|(option, ..)| self.declares(option));
        let table = self.declares("global-table").then(|| {
            let regions = REGIONS[..self.regions()].join(", ");
            format!("{{ name: items, dynamodb-global-table: {{ table: items, regions: [{regions}] }} }}")
        });
        declared
            .map(|(_, start, entry)| format!("{{ name: {start}: {} }} }}", self.by_region(entry)))
            .chain(table)
            .collect()
    }

    fn fences_of_orders(self) -> Vec<String> {
        let fence = match KINDS[self.kind] {
            "postgres-lease" => Some("{ lease-endpoint: { reaction: 1s } }"),
            "postgres-two-fences" => Some("{ lease-endpoint: { reaction: 1s } }, { database: postgresql-read-only }"),
            "table" => Some("{ hook: stop-writers }"),
            _ => None,
        };
        let throttle = self.declares("throttle").then(|| {
            let stage = |at: usize| format!("{}: {{ api: api{at}, stage: prod, rate: 100, burst: 50 }}", REGIONS[at]);
            let stages: Vec<String> = (0..self.regions()).filter(|at| self.has_stage(*at)).map(stage).collect();
            format!("{{ api-gateway-throttle: {{ name: stage, stages: {{ {} }} }} }}", stages.join(", "))
        });
        fence.map(str::to_owned).into_iter().chain(throttle).collect()
    }

    fn options_of_orders(self) -> Vec<&'static str> {
        let mut lines = Vec::new();
        if KINDS[self.kind] == "postgres-lease" {
            lines.push("lease: { length: 5s, margin: 1s }");
        }
        if self.has("drills") {
            lines.push("drills: { every: 1d, window: sat 03:00-05:00, kind: switchover }");
        }
        if self.has("migration") {
            lines.push(
                r#"migration:
  build: [{ name: region, region: target, run: "create {target}", undo: "destroy {target}", repeatable: true }]
  ttl-lead-time: 5s
  watch: 120s
  gates: [gate]
  retain-source: 30s
  cleanup: [{ name: destroy, run: "destroy {source}", repeatable: true }]"#,
            );
        }
        if self.has("migration") && self.has_table() {
            lines.push(
                r#"  data:
    - { name: table, copy: "copy {source} {target}", verify: "verify {source} {target}", reverse-copy: "copy {source} {target}" }"#,
            );
        }
        lines
    }
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", KINDS[self.kind], MODES[self.mode])?;
        if self.routing > 0 {
            write!(f, " {}", ROUTINGS[self.routing])?;
        }
        OPTIONS.iter().filter(|option| self.has(option)).try_for_each(|option| write!(f, " {option}"))
    }
}

pub fn region_id(region: usize) -> RegionId {
    thread_local!(static IDS: [RegionId; 3] = REGIONS.map(|name| RegionId::new(name).expect("a name")));
    IDS.with(|ids| ids[region].clone())
}

pub fn service_id(service: usize) -> ServiceId {
    thread_local!(static IDS: [ServiceId; 3] = SERVICES.map(|name| ServiceId::new(name).expect("a name")));
    IDS.with(|ids| ids[service].clone())
}

/// The region whose name is part of `text`, such as a host name.
pub fn region_in(text: &str) -> Option<usize> {
    REGIONS.iter().position(|region| text.contains(region))
}

pub fn region_of(id: &RegionId) -> usize {
    REGIONS.iter().position(|region| *region == id.as_str()).expect("a region of the model")
}

pub fn service_of(id: &ServiceId) -> usize {
    SERVICES.iter().position(|service| *service == id.as_str()).expect("a service of the model")
}
