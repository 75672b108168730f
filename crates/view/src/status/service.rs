//! The status of one service, for every format.

use std::collections::BTreeSet;

use mesh_core::alerts::Remedy;
use mesh_core::controller::evaluation::{Conclusion, JudgementRecord, left_standing};
use mesh_core::health::signal::{Reading, Signal};
use mesh_core::health::{RegionVerdict, Verdict};
use mesh_core::manifest::{AutomaticMode, WriterMode};
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_core::state::{Freeze, Service};

use super::{View, cool_down_until};
use crate::document::Span::{Code, Quote, Time};
use crate::document::{Line, spans};
use crate::mark::Mark;
use crate::readiness::{self, Readiness};
use crate::text;

#[derive(Clone, Copy)]
pub struct ServiceView<'a> {
    pub view: &'a View,
    pub id: &'a ServiceId,
    pub service: &'a Service,
    /// `None` until the leader has evaluated the service.
    pub evaluation: Option<&'a JudgementRecord>,
}

impl<'a> ServiceView<'a> {
    pub fn of(view: &'a View, service: &'a Service) -> Self {
        let id = &service.manifest.service;
        Self { view, id, service, evaluation: view.evaluations.get(id) }
    }

    pub fn mark(self) -> Mark {
        if self.view.attention.iter().any(|item| item.service == *self.id) {
            return Mark::Bad;
        }
        let moves = self.evaluation.is_some_and(|it| matches!(it.conclusion, Conclusion::Act { .. }));
        match self.evaluation {
            _ if moves || self.service.current_run.is_some() || self.service.procedure.is_some() => Mark::Busy,
            _ if self.is_down() => Mark::Bad,
            None => Mark::Unknown,
            Some(it) if it.regions.values().all(|health| health.verdict == Verdict::Healthy) => Mark::Good,
            Some(_) => Mark::Watch,
        }
    }

    pub fn standbys(self) -> impl Iterator<Item = &'a RegionId> {
        self.service.manifest.regions.keys().filter(move |region| **region != self.service.active)
    }

    pub fn health(self, region: &RegionId) -> Option<&'a RegionVerdict> {
        self.evaluation?.regions.get(region)
    }

    pub fn readiness(self) -> Option<Readiness> {
        readiness::of(self.service, self.view.readiness_checks.get(self.id))
    }

    /// The service's own freeze, unless it has expired.
    pub fn freeze(self) -> Option<&'a Freeze> {
        self.view.freeze_in_force(Some(self.id))
    }

    pub fn objectives(self) -> String {
        let objectives = &self.service.manifest.objectives;
        format!("RTO {}, RPO {}", text::duration(objectives.rto), text::duration(objectives.rpo))
    }

    /// Sorted by region, check and observer.
    pub fn signals(self) -> Vec<&'a Signal> {
        let mut signals = self.view.signals_of(self.id);
        signals.sort_by_key(|&signal| (&signal.region, &signal.subject, &signal.observer));
        signals
    }

    /// The problem and its remedies if the active region is down and nothing moves the service automatically.
    pub fn manual_failover(self) -> Option<(String, Vec<Remedy>)> {
        let Self { id, service, .. } = self;
        let is_automatic = service.armed && service.manifest.policy.automatic != AutomaticMode::Off;
        if !self.is_down() || is_automatic || service.current_run.is_some() {
            return None;
        }
        let to = left_standing(service, &self.evaluation?.regions)?;
        // A failover of a service that is only observed is refused.
        let arm =
            Remedy::new("The mesh only observes it. Let the mesh move it", format!("meshctl service enable {id}"));
        let go = Remedy::new(format!("Move it to {to}"), format!("meshctl failover {id} --to {to}"));
        let problem = format!("{} is down, and {id} moves only if you start a failover", service.active);
        Some((problem, (!service.armed).then_some(arm).into_iter().chain([go]).collect()))
    }

    /// Lost writes, a pending move, conditions that block a move, drift, and AWS Health events.
    pub fn notes(self) -> Vec<Line> {
        let Self { view, id, service, .. } = self;
        let mut notes = Vec::new();
        for left in service.unreconciled() {
            let command = Code(format!("meshctl run resolve {}", left.run));
            notes.push(spans![format!("writes that {} accepted may be missing: ", left.region), command]);
        }
        if let Some(run) = service.pending_move() {
            let command = Code(format!("meshctl run abort {run}"));
            notes.push(spans![format!("a failback or switchover is pending as run {run} ("), command, " cancels it)"]);
        }
        if service.unconfirmed {
            let because = match &service.newer {
                None => "restored from a backup".to_owned(),
                Some(newer) => {
                    format!(
                        "agent {} has seen generation {}, this mesh knows {}",
                        newer.agent, newer.generation, newer.known
                    )
                }
            };
            let until = match service.manifest.writer {
                WriterMode::Single if !service.manifest.fence.is_leased() => {
                    "the mesh changes nothing until you name the region that writes"
                }
                WriterMode::Single => "no region may write until you name the one that does",
                WriterMode::Multi => "its names stay as they are until you name the region that serves",
            };
            notes.push(spans![because, ": ", until, " (", Code(format!("meshctl service enable {id}")), ")"]);
        }
        if let Some(until) = cool_down_until(service).filter(|until| *until > view.now) {
            let command = Code(format!("meshctl service reset-cooldown {id}"));
            notes.push(spans!["cool-down until ", Time(until), " after an automatic move (", command, " ends it)"]);
        }
        for reason in self.drift() {
            notes.push(spans![Quote(reason.clone()), ": ", Code(format!("meshctl traffic repair {id}"))]);
        }
        notes.extend(view.aws_health(service, view.now).into_iter().map(|event| spans![Quote(event)]));
        notes
    }

    /// The names that point clients to the wrong region. They are not listed during a run, when that is temporary.
    fn drift(self) -> BTreeSet<&'a String> {
        let is_settled = self.service.armed && self.service.current_run.is_none();
        let signals = self.view.signals_of(self.id).into_iter();
        signals
            .filter(|it| is_settled && it.is_of_records() && it.region == self.service.active)
            .filter_map(|it| if let Reading::Drift { reason, .. } = &it.reading { Some(reason) } else { None })
            .collect()
    }

    fn is_down(self) -> bool {
        self.health(&self.service.active).is_some_and(|health| health.verdict == Verdict::Down)
    }
}
