//! Builds the core's manifest from the values that were read. Unreadable parts are left out, so that the rest can still
//! be checked. Callers only ever get a complete manifest.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesh_core::controller::drill::{self, DrillPolicy};
use mesh_core::controller::rollout::{RolloutSpec, Stage};
use mesh_core::diagnostics::profile::Profile;
use mesh_core::kinds::{self, Declared};
use mesh_core::manifest::keys::{Kind, Record, Written};
use mesh_core::manifest::{
    AutomaticMode, Channel, Decimal, LossPolicy, Manifest, Notice, Objectives, Outlet, Payload, Placement, Policy,
    PostgresInstance, ProtectPolicy, RdsInstance, RecordData, RecordKind, RecordSet, RegionRole, Resource,
    ResourceKind, Risk, Routing, RuleScope, SafetyRule, Severity, Standby, StandbyServes, Steer, TrafficRecord,
    Variant, Verification, WriterMode,
};
use mesh_core::model::ids::{NameError, RegionId};
use mesh_core::plan::clients::{Clients, MOVED_PERCENT_DEFAULT, MOVED_TIMEOUT_DEFAULT, Moved};

use crate::read::{Value, Values};

mod fences;
mod infrastructure;
mod probes;
mod steps;

pub(crate) struct Built {
    pub manifest: Manifest,
    /// Nothing was left out.
    pub complete: bool,
    /// For each top-level list, the positions of its entries in the file.
    kept: BTreeMap<&'static str, Vec<usize>>,
}

impl Built {
    /// `checks[0].name` of the manifest, as a path of the file, where entries may have been left out.
    pub fn original_path(&self, path: &str) -> String {
        original_path(&self.kept, path)
    }
}

fn original_path(kept: &BTreeMap<&'static str, Vec<usize>>, path: &str) -> String {
    let moved = || {
        let (list, rest) = path.split_once('[')?;
        let (number, rest) = rest.split_once(']')?;
        let original = kept.get(list)?.get(number.parse::<usize>().ok()?)?;
        Some(format!("{list}[{original}]{rest}"))
    };
    moved().unwrap_or_else(|| path.to_owned())
}

/// `None` if the name or the regions are missing.
pub(crate) fn manifest(values: &Values) -> Option<Built> {
    let top = Fields(&values.top);
    let mut lists = Lists { values, kept: BTreeMap::new(), complete: true };
    let writer = top.word("writer").map(|word| if word == "single" { WriterMode::Single } else { WriterMode::Multi });
    let objectives = top.record("objectives").map(objectives);
    let mut complete = writer.is_some() && objectives.is_some();
    let checks = lists.read("checks", probes::check);
    let resources = lists.read("resources", resource);
    let traffic = lists.read("traffic", traffic);
    let verify = lists.read("verify", verification);
    let notices = lists.read("notices", notice);
    let safety = lists.read("safety", safety_rule);
    let rollouts = lists.read("rollouts", rollout);
    let fences = lists.read("fence", fences::fence);
    let steps = lists.read("steps", steps::step);
    let procedures = match top.0.get("procedures") {
        Some(given) => steps::procedures(given),
        None => Some(Vec::new()),
    };
    complete &= lists.complete && procedures.is_some();
    let mut manifest = Manifest {
        service: top.name("service")?,
        description: top.text("description").unwrap_or_default(),
        writer: writer.unwrap_or(WriterMode::Multi),
        regions: top.regions("regions", |role| {
            Some(if role.word()? == "primary" { RegionRole::Primary } else { RegionRole::Standby })
        })?,
        standbys: top.regions("standbys", |value| value.record().map(standby)).unwrap_or_default(),
        depends_on: top.names("depends-on").unwrap_or_default(),
        objectives: objectives.unwrap_or(UNREAD_OBJECTIVES),
        checks,
        resources,
        traffic,
        verify,
        notices,
        policy: top.record("policy").map(policy).unwrap_or_default(),
        safety,
        rollouts,
        standby_serves: match top.word("standby-serves") {
            Some("reads") => StandbyServes::Reads,
            Some("everything") => StandbyServes::Everything,
            Some(_) | None => StandbyServes::Nothing,
        },
        fence: fences::fencing(fences, top.record("lease")),
        steps,
        procedures: procedures.unwrap_or_default(),
        clients: clients(top),
        drills: top.record("drills").and_then(drills),
        migration: top.record("migration").map(steps::migration),
        infrastructure: top.record("infrastructure").map(infrastructure::infrastructure),
        accepted_risks: accepted_risks(top),
    };
    let kept = lists.kept;
    profile(top).fill(&mut manifest, |path| values.places().contains_key(&original_path(&kept, path)));
    Some(Built { manifest, complete, kept })
}

fn accepted_risks(top: Fields<'_>) -> BTreeSet<Risk> {
    let listed = top.0.get("accepted-risks").and_then(Value::list).unwrap_or_default();
    listed.iter().filter_map(Value::word).filter_map(Risk::from_name).collect()
}

fn profile(top: Fields<'_>) -> Profile {
    match top.word("profile") {
        Some("fastest") => Profile::Fastest,
        Some(_) | None => Profile::Standard,
    }
}

/// Whether the profile is `fastest` but `policy.automatic` is absent. That profile only affects automatic failovers,
/// which are off by default.
pub(crate) fn lacks_automatic(values: &Values) -> bool {
    profile(Fields(&values.top)) == Profile::Fastest && !values.places().contains_key("policy.automatic")
}

struct Lists<'a> {
    values: &'a Values,
    kept: BTreeMap<&'static str, Vec<usize>>,
    complete: bool,
}

impl Lists<'_> {
    fn read<T>(&mut self, key: &'static str, item: impl Fn(Fields<'_>) -> Option<T>) -> Vec<T> {
        let mut built = Vec::new();
        let kept = self.kept.entry(key).or_default();
        for (i, value) in self.values.lists.get(key).into_iter().flatten() {
            match value.record().and_then(&item) {
                Some(item) => {
                    built.push(item);
                    kept.push(*i);
                }
                None => self.complete = false,
            }
        }
        built
    }
}

/// Replaces objectives that could not be read. It passes all rules.
const UNREAD_OBJECTIVES: Objectives =
    Objectives { rto: Duration::from_secs(1), rpo: Duration::ZERO, protected_again: None };

/// If the manifest names clients, a move watches until they have left the old region.
fn clients(top: Fields<'_>) -> Clients {
    let kinds: Vec<String> = top
        .0
        .get("clients")
        .and_then(Value::list)
        .unwrap_or_default()
        .iter()
        .filter_map(Value::word)
        .map(str::to_owned)
        .collect();
    let policy = top.record("policy");
    let percent = policy.and_then(|policy| policy.integer("moved"));
    let within = policy.and_then(|policy| policy.duration("moved-timeout")).unwrap_or(MOVED_TIMEOUT_DEFAULT);
    let moved = percent.or((!kinds.is_empty()).then_some(MOVED_PERCENT_DEFAULT));
    Clients { kinds, moved: moved.map(|percent| Moved { percent, within }) }
}

fn objectives(fields: Fields<'_>) -> Objectives {
    Objectives {
        rto: fields.duration("rto").unwrap_or(UNREAD_OBJECTIVES.rto),
        rpo: fields.duration("rpo").unwrap_or(UNREAD_OBJECTIVES.rpo),
        protected_again: fields.duration("protected-again"),
    }
}

fn standby(fields: Fields<'_>) -> Standby {
    Standby { rank: fields.integer("rank"), shares_fate_with: fields.names("shares-fate-with").unwrap_or_default() }
}

fn resource(fields: Fields<'_>) -> Option<Resource> {
    let of = |key| fields.record(key);
    let kind = if let Some((kind, keys)) = kinds::KEYS.iter().find_map(|kind| Some((*kind, of(kind)?))) {
        ResourceKind::Declared(Declared::read(kind, &written_keys(kinds::keys_of(kind)?, keys)?)?)
    } else if let Some(rds) = of("rds") {
        ResourceKind::Rds {
            instances: rds.regions("instances", |value| value.record().and_then(rds_instance))?,
            backup_retention_days: rds.integer("backup-retention-days")?,
        }
    } else {
        ResourceKind::Postgresql {
            instances: of("postgresql")?.regions("instances", |value| value.record().and_then(postgres_instance))?,
        }
    };
    Some(Resource { name: fields.text("name")?, kind })
}

/// A resource of a kind that declares its own keys.
fn written_keys(record: &Record, fields: Fields<'_>) -> Option<BTreeMap<String, Written>> {
    fields.0.iter().map(|(key, value)| Some(((*key).to_owned(), written(&record.field(key)?.kind, value)?))).collect()
}

fn written(kind: &Kind, value: &Value) -> Option<Written> {
    Some(match (value, kind) {
        (Value::Text(text), _) => Written::Text(text.clone()),
        (Value::Integer(number), _) => Written::Number(*number),
        (Value::List(items), _) => Written::Texts(items.iter().map(Value::text).collect::<Option<_>>()?),
        (Value::Regions(regions), Kind::Regions(kind)) => {
            let region =
                |(region, of): (&String, &Value)| Some((RegionId::new(region.as_str()).ok()?, written(kind, of)?));
            Written::ByRegion(regions.iter().map(region).collect::<Option<_>>()?)
        }
        (Value::Regions(names), Kind::Names(kind)) => {
            let member = |(name, of): (&String, &Value)| Some((name.clone(), written(kind, of)?));
            Written::ByName(names.iter().map(member).collect::<Option<_>>()?)
        }
        (Value::Record(_), Kind::Record(record)) => Written::ByName(written_keys(record, value.record()?)?),
        // The reader has checked each value against its kind.
        (Value::Regions(_) | Value::Record(_), _) => return None,
        // No kind declares a key of these.
        (Value::Boolean(_) | Value::Decimal(_) | Value::Duration(_) | Value::Word(_), _) => return None,
    })
}

fn rds_instance(fields: Fields<'_>) -> Option<RdsInstance> {
    Some(RdsInstance {
        instance: fields.text("instance")?,
        security_groups: fields.texts("security-groups")?.into_iter().collect(),
        closed_security_group: fields.text("closed-security-group")?,
        placement: Placement {
            subnet_group: fields.text("subnet-group"),
            kms_key: fields.text("kms-key"),
            parameter_group: fields.text("parameter-group"),
        },
    })
}

fn postgres_instance(fields: Fields<'_>) -> Option<PostgresInstance> {
    Some(PostgresInstance {
        host: fields.text("host")?,
        port: u16::try_from(fields.integer("port")?).ok()?,
        database: fields.text("database")?,
        user: fields.text("user")?,
        password_file: fields.text("password-file"),
        ca_file: fields.record("tls").and_then(|tls| tls.text("ca-file")),
        data_directory: fields.text("data-directory"),
    })
}

fn traffic(fields: Fields<'_>) -> Option<TrafficRecord> {
    Some(TrafficRecord {
        name: fields.text("name")?,
        zone_id: fields.text("zone-id")?,
        record: fields.text("record")?,
        active: match fields.0.contains_key("writer") {
            true => fields.regions("writer", |host| Some(vec![writer(host.text()?)]))?,
            false => fields
                .regions("active", |sets| sets.list()?.iter().map(|set| set.record().and_then(record_set)).collect())?,
        },
        variants: fields.by_name("variants", |of| of.record().and_then(variant))?,
        steer: match fields.word("steer")? {
            "route53-health" => Steer::Route53Health,
            "rfc2136" => Steer::Rfc2136,
            "mesh-dns" => Steer::MeshDns,
            _ => Steer::Route53Records,
        },
        health_endpoints: fields.regions("health-endpoints", Value::text).unwrap_or_default(),
        follows_writer: fields.0.contains_key("writer"),
    })
}

/// The TTL of the names that RDS gives its instances. A longer one would make clients dial a closed writer for longer.
const WRITER_TTL_SECONDS: u32 = 5;

fn writer(host: String) -> RecordSet {
    RecordSet {
        kind: RecordKind::Cname,
        set_identifier: None,
        routing: Routing::Simple,
        health_check_id: None,
        data: RecordData::Values { ttl_seconds: WRITER_TTL_SECONDS, values: vec![host] },
    }
}

fn variant(fields: Fields<'_>) -> Option<Variant> {
    let answers = fields.0.get("answers")?.list()?.iter().map(|set| set.record().and_then(record_set));
    Some(Variant { region: fields.name("region")?, answers: answers.collect::<Option<_>>()? })
}

fn record_set(fields: Fields<'_>) -> Option<RecordSet> {
    let kind = match fields.word("type")? {
        "A" => RecordKind::A,
        "AAAA" => RecordKind::Aaaa,
        "CNAME" => RecordKind::Cname,
        _ => return None,
    };
    let routing = match (fields.integer("weight"), fields.word("failover")) {
        (None, None) => Routing::Simple,
        (Some(weight), None) => Routing::Weighted(u8::try_from(weight).ok()?),
        (None, Some("primary")) => Routing::FailoverPrimary,
        (None, Some("secondary")) => Routing::FailoverSecondary,
        _ => return None,
    };
    let data = match fields.record("alias") {
        Some(alias) => RecordData::Alias {
            zone_id: alias.text("zone-id")?,
            dns_name: alias.text("dns-name")?,
            evaluate_target_health: alias.boolean("evaluate-target-health")?,
        },
        None => RecordData::Values {
            ttl_seconds: u32::try_from(fields.duration("ttl")?.as_secs()).ok()?,
            values: fields.texts("values")?,
        },
    };
    let set_identifier = fields.text("set-identifier");
    Some(RecordSet { kind, set_identifier, routing, health_check_id: fields.text("health-check-id"), data })
}

fn verification(fields: Fields<'_>) -> Option<Verification> {
    Some(Verification {
        name: fields.text("name")?,
        url: fields.text("url")?,
        expect_status: fields.status()?,
        body_contains: fields.text("body-contains"),
        consecutive: fields.integer("consecutive")?,
    })
}

fn notice(fields: Fields<'_>) -> Option<Notice> {
    let channel = if let Some(webhook) = fields.record("webhook") {
        let payload = match webhook.word("payload")? {
            "slack" => Payload::Slack,
            "teams" => Payload::Teams,
            "pagerduty" => Payload::Pagerduty,
            "opsgenie" => Payload::Opsgenie,
            _ => Payload::Json,
        };
        Channel::Outlet(Outlet::Webhook { payload, secret: webhook.text("secret-file")? })
    } else if let Some(email) = fields.record("email") {
        let (from, to) = (email.text("from")?, email.texts("to")?);
        Channel::Outlet(Outlet::Email { from, to, server: email.text("server-file")? })
    } else {
        Channel::Sns(fields.regions("sns", Value::text)?)
    };
    let wakes = matches!(&channel, Channel::Outlet(outlet) if outlet.knows_keys());
    let severity = match fields.word("severity") {
        Some("page") => Severity::Page,
        None if wakes => Severity::Page,
        Some(_) | None => Severity::Info,
    };
    Some(Notice { name: fields.text("name")?, severity, repeat: fields.duration("repeat"), channel })
}

fn rollout(fields: Fields<'_>) -> Option<RolloutSpec> {
    let stage = |stage: &Value| {
        let stage = stage.record()?;
        Some(Stage { percent: stage.integer("percent")?, soak: stage.duration("soak")? })
    };
    Some(RolloutSpec {
        name: fields.text("name")?,
        to: fields.text("to")?,
        steps: fields.0.get("steps")?.list()?.iter().map(stage).collect::<Option<_>>()?,
        gates: fields.texts("gates").unwrap_or_default(),
        rollback: fields.texts("rollback").unwrap_or_default(),
    })
}

fn drills(fields: Fields<'_>) -> Option<DrillPolicy> {
    Some(DrillPolicy {
        every: fields.duration("every")?,
        // The reader has already reported unreadable entries.
        window: fields.text("window").and_then(|text| text.parse().ok()),
        kind: if fields.word("kind") == Some("switchover") { drill::Kind::Switchover } else { drill::Kind::Rehearse },
        required_within: fields.duration("required-within"),
        stay: fields.duration("stay"),
    })
}

fn safety_rule(fields: Fields<'_>) -> Option<SafetyRule> {
    let scope = if fields.word("scope")? == "mesh" { RuleScope::Mesh } else { RuleScope::Service };
    Some(SafetyRule { name: fields.text("name")?, scope, rule: fields.text("rule")?.parse().ok()? })
}

/// A field that could not be read has its default here: it is reported, and its neighbours are still checked.
fn policy(fields: Fields<'_>) -> Policy {
    let default = Policy::default();
    let duration = |key, default| fields.duration(key).unwrap_or(default);
    Policy {
        automatic: match fields.word("automatic") {
            Some("notify") => AutomaticMode::Notify,
            Some("fence") => AutomaticMode::Fence,
            Some("full") => AutomaticMode::Full,
            Some("off") => AutomaticMode::Off,
            Some(_) | None => default.automatic,
        },
        sustained: duration("sustained", default.sustained),
        cool_down: duration("cool-down", default.cool_down),
        // The reader has already reported unreadable entries.
        windows: fields.texts("windows").unwrap_or_default().iter().filter_map(|text| text.parse().ok()).collect(),
        loss: match fields.word("loss") {
            Some("accept") => LossPolicy::Accept,
            Some("block") => LossPolicy::Block,
            Some(_) | None => default.loss,
        },
        quorum: fields.integer("quorum"),
        fence_timeout: duration("fence-timeout", default.fence_timeout),
        catch_up_timeout: duration("catch-up-timeout", default.catch_up_timeout),
        promote_timeout: duration("promote-timeout", default.promote_timeout),
        scale_timeout: duration("scale-timeout", default.scale_timeout),
        gate_timeout: duration("gate-timeout", default.gate_timeout),
        traffic_timeout: duration("traffic-timeout", default.traffic_timeout),
        verify_timeout: duration("verify-timeout", default.verify_timeout),
        notice_timeout: duration("notice-timeout", default.notice_timeout),
        protect: match fields.word("protect") {
            Some("automatic") => ProtectPolicy::Automatic,
            Some("manual") => ProtectPolicy::Manual,
            Some(_) | None => default.protect,
        },
        ttl_before_move: fields.duration("ttl-before-move"),
    }
}

impl Value {
    fn text(&self) -> Option<String> {
        if let Self::Text(text) = self { Some(text.clone()) } else { None }
    }

    fn word(&self) -> Option<&'static str> {
        if let Self::Word(word) = self { Some(word) } else { None }
    }

    fn list(&self) -> Option<&[Value]> {
        if let Self::List(list) = self { Some(list) } else { None }
    }

    fn record(&self) -> Option<Fields<'_>> {
        if let Self::Record(record) = self { Some(Fields(record)) } else { None }
    }
}

/// The fields of a record that was read, by key.
#[derive(Clone, Copy)]
struct Fields<'a>(&'a BTreeMap<&'static str, Value>);

impl<'a> Fields<'a> {
    fn text(self, key: &str) -> Option<String> {
        self.0.get(key)?.text()
    }

    fn word(self, key: &str) -> Option<&'static str> {
        self.0.get(key)?.word()
    }

    fn texts(self, key: &str) -> Option<Vec<String>> {
        self.0.get(key)?.list()?.iter().map(Value::text).collect()
    }

    fn name<T: TryFrom<String, Error = NameError>>(self, key: &str) -> Option<T> {
        T::try_from(self.text(key)?).ok()
    }

    fn names<T: TryFrom<String, Error = NameError> + Ord>(self, key: &str) -> Option<BTreeSet<T>> {
        self.texts(key)?.into_iter().map(|text| T::try_from(text).ok()).collect()
    }

    fn record(self, key: &str) -> Option<Fields<'a>> {
        self.0.get(key)?.record()
    }

    fn regions<T>(self, key: &str, value: impl Fn(&Value) -> Option<T>) -> Option<BTreeMap<RegionId, T>> {
        let Value::Regions(regions) = self.0.get(key)? else { return None };
        regions.iter().map(|(region, of)| Some((RegionId::new(region.as_str()).ok()?, value(of)?))).collect()
    }

    fn integer(self, key: &str) -> Option<u32> {
        if let Value::Integer(value) = self.0.get(key)? { Some(*value) } else { None }
    }

    /// Empty if the key is absent.
    fn by_name<T>(self, key: &str, value: impl Fn(&Value) -> Option<T>) -> Option<BTreeMap<String, T>> {
        let Some(Value::Regions(members)) = self.0.get(key) else { return Some(BTreeMap::new()) };
        members.iter().map(|(name, of)| Some((name.clone(), value(of)?))).collect()
    }

    fn boolean(self, key: &str) -> Option<bool> {
        if let Value::Boolean(value) = self.0.get(key)? { Some(*value) } else { None }
    }

    fn duration(self, key: &str) -> Option<Duration> {
        if let Value::Duration(value) = self.0.get(key)? { Some(*value) } else { None }
    }

    fn decimal(self, key: &str) -> Option<Decimal> {
        if let Value::Decimal(value) = self.0.get(key)? { Some(*value) } else { None }
    }

    fn status(self) -> Option<u16> {
        u16::try_from(self.integer("expect-status")?).ok()
    }
}
