//! Steps that watch clients leave the old region, and names that move before the old writer is fenced.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Builder, PlanError, RETRY, invalid, step_id};
use crate::kinds::dns;
use crate::manifest::steps::CustomStep;
use crate::manifest::{
    Manifest, Predicate, RecordData, RecordSet, RoutingPolicy, StandbyServes, TrafficRecord, WriterMode,
};
use crate::model::aws::elb;
use crate::model::ids::{RegionId, StepId};
use crate::plan::Action;
use crate::plan::clients::{drops_packets, forecast, longest_ttl, ttl};

/// Resolvers that keep an answer for longer are not waited for.
const TTL_WAIT_MAX: Duration = Duration::from_secs(300);

impl Builder<'_> {
    /// Nothing waits for these steps: the service has moved.
    pub(super) fn await_client_drain(&mut self, after: &BTreeSet<StepId>) -> Result<(), PlanError> {
        let Some(drain) = self.manifest.clients.drain else { return Ok(()) };
        let percent = drain.percent;
        let (from, to) = (self.from.clone(), self.to.clone());
        for record in &self.manifest.traffic {
            let balancers = balancers(record, self);
            if balancers.is_empty() {
                continue;
            }
            let action = Action::AwaitClientDrain { from: from.clone(), balancers, percent };
            let title = format!("wait until {percent} % of the requests to {} have left {from}", record.record);
            let id = step_id(action.name(), &record.name)?;
            self.push(id, title, to.clone(), action, after.clone(), drain.timeout, RETRY, None);
        }
        for writer in self.writers()? {
            if let Some(watch) = writer.watch_clients(percent) {
                self.add_step(writer.name(), watch, &to, after.clone(), drain.timeout)?;
            }
        }
        // The old region may be dead: only a switchover queries there.
        for region in self.manifest.regions.keys().filter(|region| **region != from) {
            self.check_resolvers(region, after.clone())?;
        }
        Ok(())
    }

    /// Queries the resolvers of the old region, as [`Self::watch_clients`] does in the others.
    pub(super) fn check_source_resolvers(&mut self) -> Result<(), PlanError> {
        let resolver_step = self.steps.iter().find(|step| matches!(step.action, Action::AwaitDnsPropagation { .. }));
        let Some(after) = resolver_step.map(|step| step.after.clone()) else { return Ok(()) };
        self.check_resolvers(self.from, after)
    }

    fn check_resolvers(&mut self, region: &RegionId, after: BTreeSet<StepId>) -> Result<(), PlanError> {
        let mut names: BTreeMap<String, Vec<RecordSet>> = BTreeMap::new();
        // A public and a private zone can have the same name. A resolver shows one of them.
        for record in &self.manifest.traffic {
            names
                .entry(record.record.clone())
                .or_default()
                .extend(served_sets(dns::answers(record, self.to).map_err(invalid)?));
        }
        let Some(drain) = self.manifest.clients.drain.filter(|_| !names.is_empty()) else { return Ok(()) };
        let action = Action::AwaitDnsPropagation { names };
        let title = format!("wait until the resolvers of {region} point at {}", self.to);
        let id = step_id(action.name(), region.as_str())?;
        self.push(id, title, region.clone(), action, after, drain.timeout, RETRY, None);
        Ok(())
    }

    /// Moves the names of the writer in a switchover, and returns their steps and the steps that the fence waits for.
    ///
    /// If the fence drops packets, a client hangs for minutes, so the names move first and the fence waits for their
    /// TTL. If the fence refuses connections, the names move alongside it: clients retry at once, and none reaches the
    /// replica earlier than necessary.
    pub(super) fn move_writer_names_early(
        &mut self,
        caught_up: &BTreeSet<StepId>,
    ) -> Result<(BTreeSet<StepId>, BTreeSet<StepId>), PlanError> {
        let dns_steps = self.move_writer_names(caught_up)?;
        let mut before_fence = caught_up.clone();
        if !dns_steps.is_empty() && drops_packets(self.manifest) && has_no_order_constraints(self.manifest) {
            let names = self.manifest.traffic.iter().filter(|record| record.tracks_writer);
            let duration = longest_ttl(names).min(TTL_WAIT_MAX);
            let title = format!("wait {} s, until DNS caches of the old writer expire", duration.as_secs());
            let id = StepId::new("writer-name-settles").map_err(invalid)?;
            let action = Action::Wait { duration, gates: Vec::new() };
            before_fence.insert(self.push(
                id,
                title,
                self.to.clone(),
                action,
                dns_steps.clone(),
                duration,
                RETRY,
                None,
            ));
        }
        Ok((dns_steps, before_fence))
    }

    /// If the new region can serve while the old one still writes, moves the names first and waits for resolvers to
    /// forget the old answers. Few clients then connect to a database that was just fenced. `None` if the names must
    /// follow the promotion.
    pub(super) fn move_traffic_early(
        &mut self,
        ready: &BTreeSet<StepId>,
    ) -> Result<Option<BTreeSet<StepId>>, PlanError> {
        if !may_move_traffic_early(self.manifest, self.to) {
            return Ok(None);
        }
        let mut moved = self.move_traffic(ready)?;
        let duration = ttl_wait(self.manifest);
        if !duration.is_zero() {
            let title = format!("wait {} s, until DNS caches of {} expire", duration.as_secs(), self.from);
            let (id, action) =
                (StepId::new("names-settle").map_err(invalid)?, Action::Wait { duration, gates: Vec::new() });
            moved.insert(self.push(id, title, self.to.clone(), action, moved.clone(), duration, RETRY, None));
        }
        Ok(Some(moved))
    }
}

/// How long a plan waits for resolvers to forget the old answers of the service's DNS names.
pub(super) fn ttl_wait(manifest: &Manifest) -> Duration {
    ttl(manifest).min(TTL_WAIT_MAX)
}

/// The sets that are answered while all are healthy. The others may lead to the old region.
fn served_sets(sets: Vec<RecordSet>) -> Vec<RecordSet> {
    let is_spare =
        |set: &RecordSet| matches!(set.routing, RoutingPolicy::Weighted(0) | RoutingPolicy::FailoverSecondary);
    sets.into_iter().filter(|set| !is_spare(set)).collect()
}

/// The old region's load balancers to which the name points while that region is active.
fn balancers(record: &TrafficRecord, builder: &Builder<'_>) -> BTreeSet<String> {
    let sets = record.active.get(builder.from).into_iter().flatten();
    let hosts = sets.flat_map(|set| match &set.data {
        RecordData::Alias { dns_name, .. } => vec![dns_name.clone()],
        RecordData::Values { values, .. } => values.clone(),
    });
    hosts.filter(|name| elb::region_of(name) == Some(builder.from.as_str())).collect()
}

/// Names may move before the fence only if the application in the new region reaches the old writer. A throttle
/// admits requests there only after the promotion.
fn may_move_traffic_early(manifest: &Manifest, to: &RegionId) -> bool {
    manifest.writer == WriterMode::Single
        && manifest.standby_serves == StandbyServes::Everything
        && manifest.shared_names().next().is_some()
        && manifest.throttles().all(|throttle| throttle.admit_requests(to).is_none())
        && manifest.traffic.iter().all(|name| name.routing.provider().may_move_first())
        && has_no_order_constraints(manifest)
}

/// User-defined commands, copies and safety rules may expect that no name moves before the fence.
fn has_no_order_constraints(manifest: &Manifest) -> bool {
    let is_order = |rule: &crate::manifest::SafetyRule| matches!(rule.rule, Predicate::After { .. });
    manifest.steps.iter().all(CustomStep::is_drain) && !manifest.copies_data() && !manifest.safety.iter().any(is_order)
}

/// Warnings about how the fence affects the clients that the manifest names.
pub(super) fn warnings(manifest: &Manifest) -> Vec<String> {
    let slow: Vec<&str> =
        forecast(manifest).into_iter().filter(|entry| !entry.planned.is_fast()).map(|entry| entry.client).collect();
    if slow.is_empty() {
        return Vec::new();
    }
    let drops = if drops_packets(manifest) {
        ". The fence security group drops packets: a client without a connect time-out hangs for up to 2 min 16 s"
    } else {
        ""
    };
    vec![format!(
        "these clients need more than a minute to follow, or stay in the old region until their connections end: {}{drops}. \
         `meshctl doctor {}` names the settings that help",
        slow.join(", "),
        manifest.service
    )]
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::Duration;

    use crate::fixtures::{EAST, WEST, cluster, region, service, shop};
    use crate::manifest::clients::{Clients, DrainPolicy};
    use crate::manifest::{Manifest, RecordData, StandbyServes};
    use crate::model::ids::StepId;
    use crate::plan::{Action, Plan, Step, StepRole};
    use crate::planner::validation::check;
    use crate::planner::{LossEvidence, plan_failover, plan_switchover};
    use crate::state::Service;

    fn service_with(manifest: Manifest) -> Service {
        assert_eq!(check(&manifest), Vec::new());
        Service { manifest, ..cluster().services[&service("shop")].clone() }
    }

    fn after(plan: &Plan, id: &str) -> BTreeSet<String> {
        let step = plan.step(&StepId::new(id).expect("a name")).unwrap_or_else(|| panic!("no step {id}"));
        step.after.iter().map(ToString::to_string).collect()
    }

    fn with_clients() -> Manifest {
        let drain = Some(DrainPolicy { percent: 99, timeout: Duration::from_secs(600) });
        let mut manifest = Manifest { clients: Clients { kinds: vec!["jvm".to_owned()], drain }, ..shop() };
        for (region_id, sets) in manifest.traffic.iter_mut().flat_map(|record| &mut record.active) {
            for set in sets {
                let RecordData::Alias { dns_name, .. } = &mut set.data else { continue };
                *dns_name = format!("shop-1.{region_id}.elb.amazonaws.com");
            }
        }
        manifest
    }

    #[test]
    fn clients_are_watched_after_the_names_have_moved_and_nothing_waits_for_that() {
        let plan =
            plan_failover(&service_with(with_clients()), &region(WEST), &LossEvidence::default()).expect("a plan");
        assert_eq!(after(&plan, "client-drain-api"), BTreeSet::from(["route53-replace-api".to_owned()]));
        let watch = plan.step(&StepId::new("client-drain-api").expect("a name")).expect("it is there");
        assert!(matches!(&watch.action, Action::AwaitClientDrain { from, balancers, percent: 99 }
            if *from == region(EAST) && balancers.contains("shop-1.us-east-1.elb.amazonaws.com")));
        assert!(
            plan.steps.iter().all(|step| !step.after.contains(&watch.id)),
            "a notification or a check waits for clients"
        );
        assert!(plan.warnings.iter().any(|text| text.contains("jvm")), "{:?}", plan.warnings);
    }

    #[test]
    fn a_manifest_without_clients_has_the_plan_that_it_had() {
        let plan = plan_failover(&service_with(shop()), &region(WEST), &LossEvidence::default()).expect("a plan");
        assert!(plan.steps.iter().all(|step| step.action.role() != StepRole::Drain));
    }

    #[test]
    fn resolvers_are_checked_in_every_region_except_one_that_may_be_down() {
        let checked_regions = |plan: Plan| -> Vec<String> {
            let steps = plan.steps.iter().filter(|step| step.action.name() == "resolvers");
            let region_of = |step: &Step| {
                assert!(plan.is_post_move(step) && after(&plan, step.id.as_str()).contains("route53-replace-api"));
                let Action::AwaitDnsPropagation { names } = &step.action else { panic!("{:?}", step.action) };
                let record = &with_clients().traffic[0];
                assert_eq!(names[&record.record], record.active[&region(WEST)]);
                step.region.to_string()
            };
            steps.map(region_of).collect()
        };
        assert_eq!(
            checked_regions(
                plan_failover(&service_with(with_clients()), &region(WEST), &LossEvidence::default()).expect("a plan")
            ),
            [WEST]
        );
        assert_eq!(
            checked_regions(plan_switchover(&service_with(with_clients()), &region(WEST)).expect("a plan")),
            [WEST, EAST]
        );
    }

    #[test]
    fn names_move_before_the_fence_only_where_the_new_region_can_serve_without_its_writer() {
        let everything = Manifest { standby_serves: StandbyServes::Everything, ..shop() };
        let plan = plan_switchover(&service_with(everything.clone()), &region(WEST)).expect("a plan");
        assert!(after(&plan, "rds-fence-database").contains("names-settle"));
        assert!(after(&plan, "rds-fence-database").contains("second-rds-await-lag-database"), "the lag may have grown");
        assert!(after(&plan, "second-rds-await-lag-database").contains("names-settle"));
        assert_eq!(after(&plan, "names-settle"), BTreeSet::from(["route53-replace-api".to_owned()]));
        assert!(after(&plan, "http-verify-api").contains("rds-promote-database"));
        let forced = plan_failover(&service_with(everything), &region(WEST), &LossEvidence::default()).expect("a plan");
        for plan in [forced, plan_switchover(&service_with(shop()), &region(WEST)).expect("a plan")] {
            assert!(after(&plan, "route53-replace-api").contains("rds-promote-database"));
        }
    }
}
