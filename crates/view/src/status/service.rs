//! The status of one service, for every format.

use std::collections::BTreeSet;

use mesh_core::alerts::Remediation;
use mesh_core::controller::evaluation::{Conclusion, EvaluationRecord, suggest_target};
use mesh_core::health::signal::{Reading, Signal};
use mesh_core::health::{HealthStatus, RegionHealth};
use mesh_core::manifest::{AutomaticMode, WriterMode};
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_core::state::{Freeze, Service};

use super::{MeshStatus, cooldown_until};
use crate::document::Span::{Code, Quote, Time};
use crate::document::{Line, spans};
use crate::indicator::Indicator;
use crate::readiness::{self, Readiness};
use crate::text;

#[derive(Clone, Copy)]
pub struct ServiceView<'a> {
    pub view: &'a MeshStatus,
    pub id: &'a ServiceId,
    pub service: &'a Service,
    /// `None` until the leader has evaluated the service.
    pub evaluation: Option<&'a EvaluationRecord>,
}

impl<'a> ServiceView<'a> {
    pub fn new(view: &'a MeshStatus, service: &'a Service) -> Self {
        let id = &service.manifest.service;
        Self { view, id, service, evaluation: view.evaluations.get(id) }
    }

    pub fn indicator(self) -> Indicator {
        if self.view.alert_conditions.iter().any(|condition| condition.service == *self.id) {
            return Indicator::Critical;
        }
        let moves =
            self.evaluation.is_some_and(|evaluation| matches!(evaluation.conclusion, Conclusion::Failover { .. }));
        match self.evaluation {
            _ if moves || self.service.current_run.is_some() || self.service.procedure.is_some() => {
                Indicator::InProgress
            }
            _ if self.is_down() => Indicator::Critical,
            None => Indicator::Unknown,
            Some(evaluation) if evaluation.regions.values().all(|health| health.health == HealthStatus::Healthy) => {
                Indicator::Ok
            }
            Some(_) => Indicator::Warning,
        }
    }

    pub fn standbys(self) -> impl Iterator<Item = &'a RegionId> {
        self.service.manifest.regions.keys().filter(move |region| **region != self.service.active)
    }

    pub fn health(self, region: &RegionId) -> Option<&'a RegionHealth> {
        self.evaluation?.regions.get(region)
    }

    pub fn readiness(self) -> Option<Readiness> {
        readiness::for_service(self.service, self.view.readiness_checks.get(self.id))
    }

    /// The service's own freeze, unless it has expired.
    pub fn freeze(self) -> Option<&'a Freeze> {
        self.view.active_freeze(Some(self.id))
    }

    pub fn objectives(self) -> String {
        let objectives = &self.service.manifest.objectives;
        format!("RTO {}, RPO {}", text::duration(objectives.rto), text::duration(objectives.rpo))
    }

    /// Sorted by region, check and observer.
    pub fn signals(self) -> Vec<&'a Signal> {
        let mut signals = self.view.signals_for(self.id);
        signals.sort_by_key(|&signal| (&signal.region, &signal.subject, &signal.observer));
        signals
    }

    /// The problem and its remedies if the active region is down and nothing moves the service automatically.
    pub fn manual_failover(self) -> Option<(String, Vec<Remediation>)> {
        let Self { id, service, .. } = self;
        let is_automatic = service.enabled && service.manifest.policy.automatic != AutomaticMode::Off;
        if !self.is_down() || is_automatic || service.current_run.is_some() {
            return None;
        }
        let to = suggest_target(service, &self.evaluation?.regions)?;
        // A failover of a disabled service is refused.
        let enable = Remediation::new("The service is disabled. Enable it", format!("meshctl service enable {id}"));
        let failover = Remediation::new(format!("Move it to {to}"), format!("meshctl failover {id} --to {to}"));
        let problem = format!("{} is down, and {id} moves only if you start a failover", service.active);
        Some((problem, (!service.enabled).then_some(enable).into_iter().chain([failover]).collect()))
    }

    /// Lost writes, a pending move, conditions that block a move, drift, and AWS Health events.
    pub fn notes(self) -> Vec<Line> {
        let Self { view, id, service, .. } = self;
        let mut notes = Vec::new();
        for entry in service.unresolved_lost_writes() {
            let command = Code(format!("meshctl run resolve {}", entry.run));
            notes.push(spans![format!("writes that {} accepted may be missing: ", entry.region), command]);
        }
        if let Some(run) = service.pending_move() {
            let command = Code(format!("meshctl run abort {run}"));
            notes.push(spans![format!("a failback or switchover is pending as run {run} ("), command, " cancels it)"]);
        }
        if service.unconfirmed {
            let cause = match &service.newer_generation {
                None => "restored from a backup".to_owned(),
                Some(newer) => {
                    format!(
                        "agent {} has seen generation {}, this mesh knows {}",
                        newer.agent, newer.generation, newer.local_generation
                    )
                }
            };
            let until = match service.manifest.writer {
                WriterMode::Single if !service.manifest.fence.is_leased() => {
                    "the mesh changes nothing until you name the region that writes"
                }
                WriterMode::Single => "no region may write until you name the one that does",
                WriterMode::Multi => "its DNS records stay as they are until you name the region that serves",
            };
            notes.push(spans![cause, ": ", until, " (", Code(format!("meshctl service enable {id}")), ")"]);
        }
        if let Some(until) = cooldown_until(service).filter(|until| *until > view.now) {
            let command = Code(format!("meshctl service reset-cooldown {id}"));
            notes.push(spans!["cooldown until ", Time(until), " after an automatic move (", command, " ends it)"]);
        }
        for reason in self.drift() {
            notes.push(spans![Quote(reason.clone()), ": ", Code(format!("meshctl traffic repair {id}"))]);
        }
        notes.extend(view.aws_health(service, view.now).into_iter().map(|event| spans![Quote(event)]));
        notes
    }

    /// The DNS records that point clients to the wrong region. They are not listed during a run, when that is
    /// temporary.
    fn drift(self) -> BTreeSet<&'a String> {
        let is_settled = self.service.enabled && self.service.current_run.is_none();
        let signals = self.view.signals_for(self.id).into_iter();
        signals
            .filter(|signal| is_settled && signal.is_dns_check() && signal.region == self.service.active)
            .filter_map(|signal| if let Reading::Drift { reason, .. } = &signal.reading { Some(reason) } else { None })
            .collect()
    }

    fn is_down(self) -> bool {
        self.health(&self.service.active).is_some_and(|health| health.health == HealthStatus::Down)
    }
}
