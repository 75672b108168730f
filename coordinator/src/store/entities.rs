//! The entities of the replicated state as they are stored on disk: one key and one mesh.v1 message each.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use mesh_core::auth::denied::Principal;
use mesh_core::model::ids::{AgentId, Generation, IntentSeq, KeyId, RunId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::state::{ClusterState, Entity, ErasedHistory, Freeze, RemovedWatermarks, Service};
use mesh_proto::v1;
use prost::Message;

const MESH: &str = "mesh";

#[derive(Debug, thiserror::Error)]
#[error("entity {key}: {reason}")]
pub struct EntityError {
    pub key: String,
    pub reason: String,
}

pub fn key(entity: &Entity) -> String {
    match entity {
        Entity::Mesh => MESH.to_owned(),
        Entity::Service(id) => format!("service/{id}"),
        Entity::Run(id) => format!("run/{id}"),
        Entity::Agent(id) => format!("agent/{id}"),
        Entity::Key(id) => format!("key/{id}"),
        Entity::Denied(holder) => format!("denied/{holder}"),
        Entity::AwsEvent(id) => format!("aws-event/{id}"),
    }
}

/// The entity's encoding; `None` if the entity does not exist.
pub fn encode(cluster: &ClusterState, entity: &Entity) -> Option<Vec<u8>> {
    match entity {
        Entity::Mesh => Some(mesh(cluster).encode_to_vec()),
        Entity::Service(id) => cluster.services.get(id).map(|service| v1::ServiceEntity::from(service).encode_to_vec()),
        Entity::Run(id) => cluster.runs.get(id).map(|run| v1::Run::from(run).encode_to_vec()),
        Entity::Agent(id) => agent(cluster, id).map(|agent| agent.encode_to_vec()),
        Entity::Key(id) => cluster.keys.get(id).map(|key| v1::KeyEntity::from(key).encode_to_vec()),
        Entity::Denied(holder) => {
            cluster.denied.get(holder).map(|denial| v1::DenialEntity::from(denial).encode_to_vec())
        }
        Entity::AwsEvent(id) => cluster.events.get(id).map(|event| v1::AwsEventEntity::from(event).encode_to_vec()),
    }
}

/// The part of an entity that replicas compare: its encoding `value` without the wording.
pub fn hashed_bytes<'v>(cluster: &ClusterState, entity: &Entity, value: &'v [u8]) -> Cow<'v, [u8]> {
    match entity {
        Entity::Run(id) => match cluster.runs.get(id) {
            Some(run) => Cow::Owned(v1::Run::from(&run.canonical()).encode_to_vec()),
            None => Cow::Borrowed(value),
        },
        Entity::Service(id) => match cluster
            .services
            .get(id)
            .filter(|service| !(service.alerts.is_empty() && service.lost_writes.is_empty()))
        {
            Some(service) => Cow::Owned(v1::ServiceEntity::from(&service.canonical()).encode_to_vec()),
            None => Cow::Borrowed(value),
        },
        Entity::Mesh | Entity::Agent(_) | Entity::Key(_) | Entity::Denied(_) | Entity::AwsEvent(_) => {
            Cow::Borrowed(value)
        }
    }
}

fn agent(cluster: &ClusterState, id: &AgentId) -> Option<v1::AgentEntity> {
    let retired = || cluster.retired.get(id).map(|agent| v1::AgentEntity { retired: true, ..agent.into() });
    cluster.agents.get(id).map(Into::into).or_else(retired)
}

fn mesh(cluster: &ClusterState) -> v1::MeshEntity {
    let freeze = cluster.freeze.as_ref().map(Into::into);
    let RemovedWatermarks { version, generation, intent } = cluster.removed;
    let removed = v1::Removed { version, generation: generation.0, intent: intent.0 };
    let removed = (cluster.removed != RemovedWatermarks::default()).then_some(removed);
    let coordinator = |(id, names): (&u64, &BTreeSet<String>)| v1::CoordinatorEntity {
        id: *id,
        names: names.iter().cloned().collect(),
    };
    let coordinators = cluster.coordinators.iter().map(coordinator).collect();
    let (mesh, now, cluster_version) = (cluster.mesh.clone(), cluster.now.as_millis(), cluster.cluster_version);
    let erased_records = cluster.erased.records.iter().copied().collect();
    let erased_runs = cluster.erased.runs.iter().map(ToString::to_string).collect();
    let spent = (!cluster.spent.approvals.is_empty()).then(|| (&cluster.spent).into());
    v1::MeshEntity { mesh, now, freeze, removed, cluster_version, coordinators, erased_records, erased_runs, spent }
}

/// All existing entities, in the order of a snapshot.
pub fn all(cluster: &ClusterState) -> impl Iterator<Item = Entity> {
    let services = cluster.services.keys().cloned().map(Entity::Service);
    let runs = cluster.runs.keys().cloned().map(Entity::Run);
    let agents = cluster.agents.keys().chain(cluster.retired.keys()).cloned().map(Entity::Agent);
    let keys = cluster.keys.keys().cloned().map(Entity::Key);
    let denied = cluster.denied.keys().cloned().map(Entity::Denied);
    let events = cluster.events.keys().cloned().map(Entity::AwsEvent);
    std::iter::once(Entity::Mesh).chain(services).chain(runs).chain(agents).chain(keys).chain(denied).chain(events)
}

/// Puts an entity, read by its key, into `cluster`.
pub fn insert(cluster: &mut ClusterState, key: &str, bytes: &[u8]) -> Result<(), EntityError> {
    let refuse = |reason: &dyn std::fmt::Display| EntityError { key: key.to_owned(), reason: reason.to_string() };
    let undecodable = |error: prost::DecodeError| refuse(&error);
    let record = match key.split_once('/') {
        None if key == MESH => Record::Mesh(v1::MeshEntity::decode(bytes).map_err(undecodable)?),
        Some(("service", name)) => {
            let service = Some(v1::ServiceEntity::decode(bytes).map_err(undecodable)?);
            Record::Service(v1::NamedService { name: name.to_owned(), service })
        }
        Some(("run", _)) => Record::Run(v1::Run::decode(bytes).map_err(undecodable)?),
        Some(("agent", name)) => {
            let agent = Some(v1::AgentEntity::decode(bytes).map_err(undecodable)?);
            Record::Agent(v1::NamedAgent { name: name.to_owned(), agent })
        }
        Some(("key", name)) => {
            let entity = Some(v1::KeyEntity::decode(bytes).map_err(undecodable)?);
            Record::Key(v1::NamedKey { name: name.to_owned(), key: entity })
        }
        Some(("denied", name)) => {
            let denial = Some(v1::DenialEntity::decode(bytes).map_err(undecodable)?);
            Record::Denied(v1::NamedDenial { name: name.to_owned(), denial })
        }
        Some(("aws-event", name)) => {
            let event = Some(v1::AwsEventEntity::decode(bytes).map_err(undecodable)?);
            Record::AwsEvent(v1::NamedAwsEvent { name: name.to_owned(), event })
        }
        _ => return Err(refuse(&"no such kind")),
    };
    let inserted = insert_record(cluster, record)?;
    if self::key(&inserted) != key {
        return Err(refuse(&"it names another entity"));
    }
    Ok(())
}

pub use v1::snapshot_record::Record;

/// The entity as a snapshot's record.
pub fn record(cluster: &ClusterState, entity: &Entity) -> Option<Record> {
    Some(match entity {
        Entity::Mesh => Record::Mesh(mesh(cluster)),
        Entity::Service(id) => {
            let service = Some(cluster.services.get(id)?.into());
            Record::Service(v1::NamedService { name: id.to_string(), service })
        }
        Entity::Run(id) => Record::Run(cluster.runs.get(id)?.into()),
        Entity::Agent(id) => Record::Agent(v1::NamedAgent { name: id.to_string(), agent: Some(agent(cluster, id)?) }),
        Entity::Key(id) => Record::Key(v1::NamedKey { name: id.to_string(), key: Some(cluster.keys.get(id)?.into()) }),
        Entity::Denied(holder) => {
            let denial = Some(cluster.denied.get(holder)?.into());
            Record::Denied(v1::NamedDenial { name: holder.to_string(), denial })
        }
        Entity::AwsEvent(id) => {
            let event = Some(cluster.events.get(id)?.into());
            Record::AwsEvent(v1::NamedAwsEvent { name: id.clone(), event })
        }
    })
}

/// Puts a snapshot's record into `cluster`.
pub fn insert_record(cluster: &mut ClusterState, record: Record) -> Result<Entity, EntityError> {
    match record {
        Record::Mesh(entity) => {
            cluster.mesh = entity.mesh;
            cluster.now = Timestamp::from_millis(entity.now);
            cluster.cluster_version = entity.cluster_version;
            cluster.freeze =
                entity.freeze.map(Freeze::try_from).transpose().map_err(|error| refusal("mesh", "")(&error))?;
            let v1::Removed { version, generation, intent } = entity.removed.unwrap_or_default();
            cluster.removed =
                RemovedWatermarks { version, generation: Generation(generation), intent: IntentSeq(intent) };
            let coordinators = entity.coordinators.into_iter();
            cluster.coordinators = coordinators
                .map(|coordinator| (coordinator.id, coordinator.names.into_iter().collect()))
                .collect::<BTreeMap<_, _>>();
            let runs = entity.erased_runs.into_iter().map(RunId::new).collect::<Result<_, _>>();
            let runs = runs.map_err(|error| refusal("mesh", "")(&error))?;
            cluster.erased = ErasedHistory { records: entity.erased_records.into_iter().collect(), runs };
            cluster.spent = entity.spent.unwrap_or_default().try_into().map_err(|error| refusal("mesh", "")(&error))?;
            Ok(Entity::Mesh)
        }
        Record::Service(named) => {
            let refuse = refusal("service", &named.name);
            let id = ServiceId::new(named.name.as_str()).map_err(|error| refuse(&error))?;
            let entity = named.service.ok_or_else(|| refuse(&"empty"))?;
            cluster.services.insert(id.clone(), Service::try_from(entity).map_err(|error| refuse(&error))?);
            Ok(Entity::Service(id))
        }
        Record::Run(entity) => {
            let refuse = refusal("run", &entity.id);
            let run = mesh_core::state::run::Run::try_from(entity).map_err(|error| refuse(&error))?;
            let id: RunId = run.id.clone();
            cluster.runs.insert(id.clone(), run);
            Ok(Entity::Run(id))
        }
        Record::Agent(named) => {
            let refuse = refusal("agent", &named.name);
            let id = AgentId::new(named.name.as_str()).map_err(|error| refuse(&error))?;
            let entity = named.agent.ok_or_else(|| refuse(&"empty"))?;
            let (own, other) = match entity.retired {
                true => (&mut cluster.retired, &mut cluster.agents),
                false => (&mut cluster.agents, &mut cluster.retired),
            };
            other.remove(&id);
            own.insert(id.clone(), entity.try_into().map_err(|error| refuse(&error))?);
            Ok(Entity::Agent(id))
        }
        Record::Key(named) => {
            let refuse = refusal("key", &named.name);
            let id = KeyId::new(named.name.as_str()).map_err(|error| refuse(&error))?;
            let entity = named.key.ok_or_else(|| refuse(&"empty"))?;
            cluster.keys.insert(id.clone(), entity.try_into().map_err(|error| refuse(&error))?);
            Ok(Entity::Key(id))
        }
        Record::Denied(named) => {
            let refuse = refusal("denied", &named.name);
            let holder: Principal = named.name.parse().map_err(|error| refuse(&error))?;
            let entity = named.denial.ok_or_else(|| refuse(&"empty"))?;
            cluster.denied.insert(holder.clone(), entity.try_into().map_err(|error| refuse(&error))?);
            Ok(Entity::Denied(holder))
        }
        Record::AwsEvent(named) => {
            let refuse = refusal("aws-event", &named.name);
            let entity = named.event.ok_or_else(|| refuse(&"empty"))?;
            cluster.events.insert(named.name.clone(), entity.try_into().map_err(|error| refuse(&error))?);
            Ok(Entity::AwsEvent(named.name))
        }
        Record::Audit(record) => Err(refusal("audit", &record.index.to_string())(&"is not an entity")),
        Record::Retired(record) => Err(refusal("retired run", &record.index.to_string())(&"is not an entity")),
    }
}

fn refusal(kind: &str, name: &str) -> impl Fn(&dyn std::fmt::Display) -> EntityError + use<> {
    let key = format!("{kind}/{name}");
    move |reason| EntityError { key: key.clone(), reason: reason.to_string() }
}
