//! A leader's check of the reports about the active region, and the commands that become due. The core judges the
//! reports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mesh_core::controller::engine::first_change;
use mesh_core::controller::evaluation::{self, Judgement};
use mesh_core::health::signal::{Reading, Signal};
use mesh_core::health::{self, Evidence, Observer, Observers, Pattern, RegionVerdict, SelfReport, Sight, Verdict};
use mesh_core::model::ids::{AgentId, RegionId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::PlanKind;
use mesh_core::policy::guard::Health;
use mesh_core::state::run::Run;
use mesh_core::state::{Command, Service};

use super::{LOOK_ANYWAY, Office};
use crate::SECOND;
use crate::desk::Check;
use crate::plant::Bug;
use crate::setting::{AGENTS_PER_REGION, REGIONS_MAX};
use crate::world::World;

/// One in this many judgements is made even though it could be skipped.
const JUDGE_ANYWAY: u64 = 127;

/// The possible results of a check of the active region.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outlook {
    /// A run is under way: nothing.
    Moving,
    /// A run waits for people, who are notified of changes.
    Held,
    /// Too few see it fail.
    Quiet,
    Failing,
}

impl World {
    pub(super) fn automatic(&mut self, node: usize, now: Timestamp, led_since: Timestamp) {
        if self.bug(Bug::SlowLook) && self.now % (200 * SECOND) > SECOND {
            return;
        }
        let outlook = self.outlook(node);
        if outlook == Outlook::Moving {
            return;
        }
        let office = &mut self.nodes[node].office;
        office.looks += 1;
        if outlook == Outlook::Quiet && !office.looks.is_multiple_of(LOOK_ANYWAY) {
            return;
        }
        let Some((evidence, judged)) = self.judged(node, now, led_since, outlook) else { return };
        let quiet = outlook == Outlook::Quiet;
        let judged: Vec<&Judgement> = judged.iter().collect();
        let due =
            evaluation::commands(&self.nodes[node].fleet, &judged, &evidence, &|plan| mesh_proto::plan_hash(plan));
        let moves = due.iter().any(|command| matches!(command, Command::StartRun { .. }));
        assert!(!quiet || !moves, "what cannot be down was moved");
        for command in due {
            self.propose_once(node, command);
        }
    }

    /// The services that are checked now.
    fn looked_at(&self, node: usize) -> impl Iterator<Item = &Service> {
        let fleet = &self.nodes[node].fleet;
        fleet.services.values().filter(|service| evaluation::next::needs_a_look(fleet, service))
    }

    fn outlook(&self, node: usize) -> Outlook {
        let desk = &self.nodes[node].office.desk;
        // Less than any rule asks for: in two other regions it was seen to fail for most of the time.
        let sustained = Duration::from_micros(self.set.sustained);
        let row = if self.plant.is_some() { sustained / 64 } else { sustained * 3 / 4 };
        let fails = |service: &Service| {
            let active = self.names.region(&service.active);
            let of_active = desk.iter().skip(active).step_by(REGIONS_MAX).enumerate();
            let long = of_active.filter(|(_, held)| held.as_ref().is_some_and(|check| check.held.failed_for() > row));
            let mut regions = long.map(|(agent, _)| agent / AGENTS_PER_REGION);
            let first = regions.next();
            self.plant.is_some() && first.is_some() || regions.any(|region| Some(region) != first)
        };
        let mut outlook = Outlook::Moving;
        for service in self.looked_at(node) {
            match (service.current_run.is_some(), outlook) {
                (true, _) => return Outlook::Held,
                (false, Outlook::Moving | Outlook::Quiet) if fails(service) => outlook = Outlook::Failing,
                (false, Outlook::Moving) => outlook = Outlook::Quiet,
                (false, _) => {}
            }
        }
        outlook
    }

    /// Will this round look at what every agent said?
    pub(super) fn will_judge(&self, node: usize) -> bool {
        let anyway = (self.nodes[node].office.looks + 1).is_multiple_of(LOOK_ANYWAY);
        anyway || self.outlook(node) != Outlook::Quiet
    }

    /// Nothing comes of a judgement while the active region is not down, unless a run waits for an approval. One in
    /// many is still made.
    fn judged(
        &mut self,
        node: usize,
        now: Timestamp,
        led_since: Timestamp,
        outlook: Outlook,
    ) -> Option<(Evidence, Vec<Judgement>)> {
        let services: Vec<ServiceId> = self.looked_at(node).map(|service| service.manifest.service.clone()).collect();
        let observers = self.observers(node, now);
        let mut without = None;
        let mut matter = Vec::new();
        for service in services {
            self.counts.judgements += 1;
            let anyway = outlook == Outlook::Held || self.counts.judgements.is_multiple_of(JUDGE_ANYWAY);
            let glance = self.glance(node, &service, now, led_since, &observers);
            let mut whole = None;
            if glance.is_none_or(|(verdict, _)| anyway || verdict == Verdict::Down) {
                // No verdict depends on a measured lag.
                let evidence = without.get_or_insert_with(|| self.evidence_of(node, now, led_since, false));
                whole = Some(self.verdicts(node, &service, evidence));
            }
            let active = &self.nodes[node].fleet.services[&service].active;
            let of_active = match &whole {
                Some(verdicts) => verdicts.get(active).map(|verdict| (verdict.verdict, verdict.pattern)),
                None => glance,
            };
            assert!(glance.is_none() || glance == of_active, "a glance sees what a look sees");
            if service == self.names.service {
                self.judge_verdict(of_active);
                // The timing of a skippable check depends on which sessions rest.
                let at = if outlook == Outlook::Quiet { 0 } else { self.now };
                self.verdicts.note(at);
                self.verdicts.note(of_active.map_or(0, |(verdict, pattern)| verdict as u64 * 16 + pattern as u64 + 1));
            }
            let down = of_active.is_some_and(|(verdict, _)| verdict == Verdict::Down);
            if let Some(verdicts) = whole.filter(|_| down || anyway) {
                matter.push((service, verdicts));
            }
        }
        if matter.is_empty() {
            return None;
        }
        let evidence = self.evidence(node, now, led_since);
        let judge = |(service, verdicts): &(ServiceId, _)| {
            evaluation::judge(&self.nodes[node].fleet, service, verdicts, &evidence)
        };
        let judged = matter.iter().map(judge).collect();
        Some((evidence, judged))
    }

    /// The reports about the active region alone usually show that it is not down.
    fn glance(
        &self,
        node: usize,
        service: &ServiceId,
        now: Timestamp,
        led_since: Timestamp,
        observers: &Observers,
    ) -> Option<(Verdict, Pattern)> {
        if self.plant.is_some() {
            return None;
        }
        let steady = self.steady(node);
        let (it, service) = (&self.nodes[node], &self.nodes[node].fleet.services[service]);
        let nth = self.names.services.iter().position(|known| *known == service.manifest.service)?;
        let region = self.names.region(&service.active);
        let sights: Vec<Sight> = self
            .held_about(&it.office, region)
            .map(|held| held.sight_of(nth, &self.names.services, now, steady))
            .collect();
        health::glance(service, &service.active, &Evidence::new(now, led_since, observers.clone(), sights))
    }

    /// The reports about a region, in the order in which they are judged.
    fn held_about<'a>(&'a self, office: &'a Office, region: usize) -> impl Iterator<Item = &'a Check> {
        let agents = self.names.agents_by_name.iter();
        agents.filter_map(move |agent| office.desk[agent * REGIONS_MAX + region].as_ref())
    }

    pub fn verdicts(&self, node: usize, service: &ServiceId, evidence: &Evidence) -> BTreeMap<RegionId, RegionVerdict> {
        let service = &self.nodes[node].fleet.services[service];
        if self.bug(Bug::NotSustained) {
            let mut service = service.clone();
            service.manifest.policy.sustained = Duration::from_secs(1);
            return health::assess(&service, evidence);
        }
        if self.bug(Bug::SustainedLonger) {
            let mut service = service.clone();
            service.manifest.policy.sustained = service.manifest.policy.sustained * 5 + Duration::from_secs(60);
            return health::assess(&service, evidence);
        }
        health::assess(service, evidence)
    }

    /// What this leader makes of the regions that automatic runs are about to leave.
    pub(super) fn active(&self, node: usize, now: Timestamp, led_since: Timestamp) -> BTreeMap<ServiceId, Verdict> {
        let live = self.nodes[node].fleet.live_runs();
        let mut ahead = live.filter(|(service, run)| first_change::is_ahead(service, run)).peekable();
        if ahead.peek().is_none() {
            return BTreeMap::new();
        }
        let evidence = self.evidence_of(node, now, led_since, false);
        let of = |(service, run): (&Service, &Run)| {
            let verdicts = self.verdicts(node, &run.plan.service, &evidence);
            Some((run.plan.service.clone(), verdicts.get(&service.active)?.verdict))
        };
        ahead.filter_map(of).collect()
    }

    /// Of the runs that are simulated here, only a repair of names and an undo depend on it.
    pub(super) fn health(&self, node: usize, now: Timestamp, led_since: Timestamp) -> BTreeMap<ServiceId, Health> {
        let runs = self.nodes[node].fleet.live_runs().map(|(_, run)| run);
        let mut guarded =
            runs.filter(|run| run.unwind.is_some() || run.plan.kind == PlanKind::TrafficRepair).peekable();
        if guarded.peek().is_none() {
            return BTreeMap::new();
        }
        let evidence = self.evidence_of(node, now, led_since, false);
        let of =
            |service: &ServiceId| (service.clone(), Health::from_verdicts(&self.verdicts(node, service, &evidence)));
        guarded.map(|run| of(&run.plan.service)).collect()
    }

    pub fn evidence(&self, node: usize, now: Timestamp, led_since: Timestamp) -> Evidence {
        self.evidence_of(node, now, led_since, true)
    }

    fn evidence_of(&self, node: usize, now: Timestamp, led_since: Timestamp, lags: bool) -> Evidence {
        let steady = self.steady(node);
        let office = &self.nodes[node].office;
        let mut sights = self.sights(office, now, steady, lags);
        if self.bug(Bug::BestLagCounts) {
            best_lag(&mut sights);
        }
        if self.bug(Bug::LagIsZero) {
            sights.iter_mut().for_each(without_lag);
        }
        // One question is asked for all services: those without a database have no answers of their own.
        let services = &self.names.services;
        for nth in 1..services.len() {
            let about = self.names.by_name.iter().flat_map(|region| self.held_about(office, *region));
            sights.extend(about.map(|held| held.sight_of(nth, services, now, steady)));
        }
        let led_since = if self.bug(Bug::NoSettling) { Timestamp::default() } else { led_since };
        Evidence::new(now, led_since, self.observers(node, now), sights)
    }

    fn observers(&self, node: usize, now: Timestamp) -> Observers {
        let steady = self.steady(node);
        let office = &self.nodes[node].office;
        let dated = |heard: Duration| now.minus(steady.saturating_sub(heard));
        let doubts = !self.bug(Bug::NoSelfDoubt);
        let observers: BTreeMap<AgentId, Observer> = (0..self.agents.len())
            .map(|agent| {
                let live = office.live(agent).map(|live| live.heard);
                let heard_at = live.or(office.gone[agent]).map(dated);
                let doubt = office.reports[agent].as_ref().and_then(SelfReport::doubt).filter(|_| doubts);
                let place = if self.bug(Bug::OneRegionIsEnough) { agent } else { agent / AGENTS_PER_REGION };
                let region = self.names.regions[place % self.set.regions].clone();
                (self.names.agents[agent].clone(), Observer { region, heard_at, doubt })
            })
            .collect();
        Observers::from(observers)
    }

    /// In the order in which they are looked at, so that nothing is left to sort.
    fn sights(&self, office: &Office, now: Timestamp, steady: Duration, lags: bool) -> Vec<Sight> {
        let mut sights = Vec::new();
        for region in &self.names.by_name {
            sights.extend(self.held_about(office, *region).flat_map(|check| check.held.sights(now, steady)));
            let agents = self.names.agents_by_name.iter().filter(|_| lags);
            for held in agents.filter_map(|agent| office.lags[agent * REGIONS_MAX + region].as_ref()) {
                sights.extend(held.sights(now, steady));
            }
        }
        sights
    }
}

/// Every measurement says the smallest of all.
fn best_lag(sights: &mut [Sight]) {
    let lag = |sight: &Sight| match sight.signal.reading {
        Reading::ReplicaLag { lag } => Some(lag),
        _ => None,
    };
    let Some(best) = sights.iter().filter_map(lag).min() else { return };
    for sight in sights.iter_mut().filter(|sight| lag(sight).is_some()) {
        sight.signal = Arc::new(Signal { reading: Reading::ReplicaLag { lag: best }, ..(*sight.signal).clone() });
    }
}

fn without_lag(sight: &mut Sight) {
    if matches!(sight.signal.reading, Reading::ReplicaLag { .. }) {
        let reading = Reading::ReplicaLag { lag: Duration::ZERO };
        sight.signal = Arc::new(Signal { reading, ..(*sight.signal).clone() });
    }
}
