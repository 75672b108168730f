//! A validated status response, and the shapes of `status --json`.

use std::collections::BTreeMap;

use mesh_core::alerts::{AlertCondition, WaitingStep, aws_events};
use mesh_core::controller::evaluation::EvaluationRecord;
use mesh_core::controller::readiness::ServiceReadiness;
use mesh_core::health::signal::{Reading, Signal};
use mesh_core::model::ids::ServiceId;
use mesh_core::model::time::{Timestamp, duration_millis};
use mesh_core::state::aws_event::AwsEvent;
use mesh_core::state::run::RunState;
use mesh_core::state::{Freeze, Service};
use mesh_proto::v1;
use serde_json::{Value, json};

use crate::readiness::ReadinessCheck;
use crate::{InvalidResponse, decode_all, evaluation, text};

mod headline;
mod messages;
mod region;
mod service;

pub use headline::{Headline, ServiceIndicators, indicators, is_unresponsive};
pub use messages::{alert, alerts, conclusion, frozen, health, reading};
pub use region::RegionView;
pub use service::ServiceView;

/// A validated status response.
pub struct MeshStatus {
    pub mesh: String,
    pub now: Timestamp,
    pub stale: bool,
    pub answered_by: u64,
    pub applied_index: u64,
    pub state_hash: String,
    pub services: BTreeMap<ServiceId, Service>,
    pub agents: Vec<v1::AgentStatus>,
    pub membership: v1::Membership,
    pub signals: Vec<Signal>,
    /// The number of signals that were left out of the answer.
    pub signals_omitted: u32,
    /// The leader's evaluation of each service, shortened.
    pub evaluations: BTreeMap<ServiceId, EvaluationRecord>,
    /// Whether a standby of each service could take over, by the leader's last check.
    pub readiness_checks: BTreeMap<ServiceId, ReadinessCheck>,
    /// The freeze of the whole mesh; it may have expired.
    pub freeze: Option<Freeze>,
    /// The alerts, most urgent first.
    pub alert_conditions: Vec<AlertCondition>,
    /// The runs that have not ended, with what they wait for.
    pub runs: BTreeMap<ServiceId, (RunState, Vec<WaitingStep>)>,
    /// AWS Health events, newest first.
    pub aws_events: Vec<(String, AwsEvent)>,
}

fn aws_event(entry: v1::NamedAwsEvent) -> Result<(String, AwsEvent), InvalidResponse> {
    let event = entry.event.ok_or_else(|| InvalidResponse::new("an AWS event is missing"))?;
    Ok((entry.name, AwsEvent::try_from(event).map_err(InvalidResponse::new)?))
}

impl MeshStatus {
    pub fn service_views(&self) -> impl Iterator<Item = ServiceView<'_>> {
        self.services.values().map(|service| ServiceView::new(self, service))
    }

    /// The freeze of a service, or of the whole mesh, unless it has expired.
    pub fn active_freeze(&self, service: Option<&ServiceId>) -> Option<&Freeze> {
        let freeze = match service {
            Some(id) => &self.services.get(id)?.freeze,
            None => &self.freeze,
        };
        freeze.as_ref().filter(|freeze| freeze.until > self.now)
    }

    pub fn alert_conditions_for(&self, service: &ServiceId) -> Vec<AlertCondition> {
        self.alert_conditions.iter().filter(|condition| condition.service == *service).cloned().collect()
    }

    /// The AWS Health events in the service's regions that may explain what was observed at `then`.
    pub fn aws_health(&self, service: &Service, at: Timestamp) -> Vec<String> {
        let events: Vec<&AwsEvent> = self.aws_events.iter().map(|(_, event)| event).collect();
        let line = |event: &AwsEvent| {
            format!("{}, received {}: {}", event.details.subject(), text::time(event.at), event.details.code)
        };
        aws_events::relevant_events(&events, service, at).into_iter().map(line).collect()
    }

    pub fn from_proto(status: v1::GetStatusResponse) -> Result<Self, InvalidResponse> {
        let (mut evaluations, mut runs, mut readiness_checks) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        let service = |entry: v1::ServiceStatus| {
            let entity = entry.entity.ok_or_else(|| InvalidResponse::new("a service is missing"))?;
            let name = ServiceId::new(entry.service).map_err(InvalidResponse::new)?;
            if let Some(evaluation) = entry.evaluation {
                let evaluation = EvaluationRecord::try_from(evaluation).map_err(InvalidResponse::new)?;
                evaluations.insert(name.clone(), evaluation);
            }
            if let Some(readiness) = entry.readiness {
                let readiness = ServiceReadiness::try_from(readiness).map_err(InvalidResponse::new)?;
                readiness_checks
                    .insert(name.clone(), ReadinessCheck { readiness, at: Timestamp::from_millis(entry.readiness_at) });
            }
            if let Some(state) = entry.run_state {
                let state = RunState::try_from(state).map_err(InvalidResponse::new)?;
                runs.insert(name.clone(), (state, decode_all(entry.waits)?));
            }
            Ok((name, Service::try_from(entity).map_err(InvalidResponse::new)?))
        };
        let freeze = status.freeze.map(Freeze::try_from).transpose().map_err(InvalidResponse::new)?;
        let services = status.services.into_iter().map(service).collect::<Result<_, InvalidResponse>>()?;
        let signals = status.signals.into_iter().map(|signal| Signal::try_from(signal).map_err(InvalidResponse::new));
        Ok(Self {
            mesh: status.mesh,
            now: Timestamp::from_millis(status.now),
            stale: status.stale,
            answered_by: status.answered_by,
            applied_index: status.applied_index,
            state_hash: hex::encode(&status.state_hash),
            services,
            agents: status.agents,
            membership: status.membership.unwrap_or_default(),
            signals: signals.collect::<Result<_, _>>()?,
            signals_omitted: status.signals_omitted,
            evaluations,
            readiness_checks,
            freeze,
            alert_conditions: decode_all(status.alert_conditions)?,
            runs,
            aws_events: status.aws_events.into_iter().map(aws_event).collect::<Result<_, _>>()?,
        })
    }

    pub fn signals_for(&self, service: &ServiceId) -> Vec<&Signal> {
        self.signals.iter().filter(|signal| signal.service == *service).collect()
    }

    /// The shape of `status --json`.
    pub fn service(&self, id: &ServiceId) -> Option<Value> {
        let mut value = service_json(self.services.get(id)?, &self.signals_for(id));
        if let Value::Object(members) = &mut value {
            members.insert("alert_conditions".to_owned(), json!(self.alert_conditions_for(id)));
        }
        Some(value)
    }

    /// The shape of `status --json`.
    pub fn json(&self) -> Value {
        let services = self.services.iter().map(|(id, service)| {
            let mut value = service_json(service, &self.signals_for(id));
            if let Value::Object(members) = &mut value {
                members.insert(
                    "evaluation".to_owned(),
                    self.evaluations.get(id).map(evaluation::json).unwrap_or_default(),
                );
                members.insert("aws_health".to_owned(), json!(self.aws_health(service, self.now)));
                let readiness = ServiceView::new(self, service).readiness();
                members.insert("readiness".to_owned(), json!(readiness));
                if let Some((state, waits)) = self.runs.get(id) {
                    members.insert("run_state".to_owned(), json!(state));
                    members.insert("waits".to_owned(), json!(waits));
                }
            }
            value
        });
        json!({
            "mesh": self.mesh,
            "now": self.now,
            "stale": self.stale,
            "alert_conditions": self.alert_conditions,
            "answered_by": self.answered_by,
            "applied_index": self.applied_index,
            "state_hash": self.state_hash,
            "signals_omitted": self.signals_omitted,
            "freeze": self.active_freeze(None),
            "services": services.collect::<Vec<_>>(),
            "agents": self.agents.iter().map(agent_json).collect::<Vec<_>>(),
            "coordinators": {
                "leader": self.membership.leader,
                "term": self.membership.term,
                "members": members_json(&self.membership),
            },
        })
    }
}

/// When an automatic move is allowed again, unless a person has acknowledged the last one.
pub fn cooldown_until(service: &Service) -> Option<Timestamp> {
    let last = service.last_automatic_at?;
    let acknowledged = service.acknowledged_at.is_some_and(|at| at >= last);
    (!acknowledged).then(|| last.plus(service.manifest.policy.cooldown))
}

fn agent_json(agent: &v1::AgentStatus) -> Value {
    json!({
        "agent": agent.agent,
        "region": agent.region,
        "connected": agent.connected,
        "version": agent.version,
        "last_seen_ms_ago": agent.last_seen_ms_ago,
        "open_intents": agent.open_intents,
        "via": agent.via,
    })
}

pub fn members_json(membership: &v1::Membership) -> Vec<Value> {
    let member = |member: &v1::Member| {
        json!({
            "id": member.id,
            "address": member.address,
            "region": member.region,
            "voter": member.voter,
            "leader": member.id == membership.leader,
            "matched_index": member.matched_index,
            "last_seen_ms_ago": member.last_seen_ms_ago,
            "state_differs": member.state_diverged,
            "state_unclear": member.state_unclear,
            "certificates": member.certificates,
        })
    };
    membership.members.iter().map(member).collect()
}

pub fn service_json(service: &Service, signals: &[&Signal]) -> Value {
    json!({
        "service": service.manifest.service,
        "description": service.manifest.description,
        "writer": service.manifest.writer,
        "regions": service.manifest.regions,
        "active": service.active,
        "enabled": service.enabled,
        "authority": service.authority,
        "version": service.version,
        "generation": service.generation,
        "current_run": service.current_run,
        "procedure_run": service.procedure,
        "applied_by": service.applied_by,
        "applied_at": service.applied_at,
        "rto_ms": duration_millis(service.manifest.objectives.rto),
        "rpo_ms": duration_millis(service.manifest.objectives.rpo),
        "max_time_without_standby_ms": service.manifest.objectives.max_time_without_standby.map(duration_millis),
        "open_calls": service.open_calls,
        "unfenced": service.unfenced_regions().collect::<BTreeMap<_, _>>(),
        "lost_writes": service.lost_writes,
        "unconfirmed": service.unconfirmed,
        "automatic": service.manifest.policy.automatic.name(),
        "last_automatic_at": service.last_automatic_at,
        "acknowledged_at": service.acknowledged_at,
        "cooldown_until": cooldown_until(service),
        "freeze": service.freeze,
        "shares": service.current_shares(),
        "rollout": service.rollout,
        "scheduled": service.scheduled,
        "drills": service.drills,
        "workflows": service.workflows,
        "alerts": service.alerts,
        "signals": signals.iter().map(|signal| signal_json(signal)).collect::<Vec<_>>(),
    })
}

fn signal_json(signal: &Signal) -> Value {
    let (state, value) = match &signal.reading {
        Reading::Passing { latency } => ("passing", json!({ "latency_ms": duration_millis(*latency) })),
        Reading::Failing { reason, since } => ("failing", json!({ "reason": reason, "since": since })),
        Reading::ReplicaLag { lag } => ("replica-lag", json!({ "lag_ms": duration_millis(*lag) })),
        Reading::Items { from, source_count, target_count } => {
            ("items", json!({ "from": from, "source_count": source_count, "target_count": target_count }))
        }
        Reading::Fence { state, .. } => ("fence", json!({ "fence": state })),
        Reading::Drift { reason, points_to } => ("drift", json!({ "reason": reason, "points_to": points_to })),
        Reading::Unknown { reason } => ("unknown", json!({ "reason": reason })),
    };
    json!({
        "observer": signal.observer, "observer_region": signal.observer_region, "region": signal.region,
        "subject": signal.subject, "state": state, "value": value, "at": signal.at,
    })
}
