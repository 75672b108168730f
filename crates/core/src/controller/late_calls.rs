//! Calls that can still arrive at a provider, timed by a coordinator's own monotonic clock (invariant FencedGeneration).
//!
//! The state records until when a call can arrive, in the mesh's time. A leader whose clock was minutes ahead at its
//! start would think that this time has passed. So every coordinator notes how much time a call had left when it first
//! saw the call. As the leader, it opens no conflicting intent until that much time has passed on its own clock.

use std::collections::BTreeMap;

use crate::lease::MonotonicTime;
use crate::model::ids::{Generation, ServiceId};
use crate::model::time::Timestamp;
use crate::plan::Direction;
use crate::policy::progress::write_pause;
use crate::state::{ClusterState, Command, OpenCall};

/// Bounded by the state's open calls, plus those that the state has dropped and that have not ended here yet.
#[derive(Clone, Debug, Default)]
pub struct LateCalls {
    /// By service, resource and generation: the end by this node's clock, and the end that the state gave.
    expiries: BTreeMap<(ServiceId, String, Generation), (MonotonicTime, Timestamp)>,
}

impl LateCalls {
    /// Call it whenever the state has changed.
    pub fn update(&mut self, cluster: &ClusterState, now: MonotonicTime) {
        self.expiries.retain(|(service, resource, generation), (end, until)| {
            let listed = cluster.services.get(service).is_some_and(|service| {
                service.open_calls.iter().any(|call| call.resource == *resource && call.generation == *generation)
            });
            // Before its time is over, the state forgets a call only because it can no longer arrive.
            listed || (*end > now && *until <= cluster.now)
        });
        for (id, service) in &cluster.services {
            for call in &service.open_calls {
                let remaining = call.until.since(cluster.now);
                let key = (id.clone(), call.resource.clone(), call.generation);
                // The state counts down what is left of a known call. Its end changes when the call is sent again, or when an agent
                // has reported its outcome.
                let (end, until) = (now.saturating_add(remaining), call.until);
                let expiry = self.expiries.entry(key).or_insert((end, until));
                if expiry.1 != until {
                    *expiry = (end, until);
                }
            }
        }
    }

    /// Must this command wait for a call that can still arrive, regardless of the state?
    pub fn blocks(&self, cluster: &ClusterState, command: &Command, now: MonotonicTime) -> bool {
        self.blocks_intent(cluster, command, now) || self.blocks_write_pause(cluster, command, now)
    }

    fn blocks_intent(&self, cluster: &ClusterState, command: &Command, now: MonotonicTime) -> bool {
        let Command::OpenIntent { run, step, direction, .. } = command else { return false };
        let Some(run) = cluster.runs.get(run).filter(|run| !run.retries_forever(*direction)) else { return false };
        let Some(step) = run.plan.step(step) else { return false };
        let action = match direction {
            Direction::Forward => Some(&step.action),
            Direction::Undo => step.undo.as_ref(),
        };
        let Some(action) = action.filter(|action| action.mutates()) else { return false };
        let generation = match direction {
            Direction::Forward => run.plan.generation,
            Direction::Undo => run.generation(),
        };
        self.blocks_resource(&run.plan.service, &action.resource(&step.region), generation, now)
    }

    /// Whether the command begins the write pause of a switchover, which a call would then prolong.
    fn blocks_write_pause(&self, cluster: &ClusterState, command: &Command, now: MonotonicTime) -> bool {
        let (run, step) = if let Command::OpenIntent { run, step, .. } | Command::Grant { run, step } = command {
            (run, Some(step))
        } else if let Command::Revoke { run } = command {
            (run, None)
        } else {
            return false;
        };
        let Some(run) = cluster.runs.get(run) else { return false };
        let plan = &run.plan;
        step.is_none_or(|step| plan.step(step).is_some_and(write_pause::must_wait))
            && cluster.services.get(&plan.service).is_some_and(|service| !write_pause::has_begun(service, run))
            && write_pause::resources(run)
                .any(|resource| self.blocks_resource(&plan.service, &resource, plan.generation, now))
    }

    fn blocks_resource(&self, id: &ServiceId, resource: &str, generation: Generation, now: MonotonicTime) -> bool {
        self.expiries.iter().any(|((service, call_resource, at), (end, _))| {
            let call = OpenCall { resource: call_resource.clone(), generation: *at, until: Timestamp::default() };
            service == id && *end > now && call.blocks(resource, generation)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::fixtures;

    const MINUTE: Duration = Duration::from_secs(60);

    fn at(minutes: u64) -> Timestamp {
        Timestamp::from_millis(minutes * 60_000)
    }

    fn remaining(calls: &LateCalls, now: MonotonicTime) -> Vec<u64> {
        calls.expiries.values().map(|(end, _)| end.saturating_sub(now).as_secs() / 60).collect()
    }

    fn call(until: u64) -> OpenCall {
        OpenCall { resource: "rds/us-east-1/db".to_owned(), generation: Generation(3), until: at(until) }
    }

    /// A state at minute 100 with one call that may arrive until 110.
    fn cluster() -> ClusterState {
        let mut cluster = ClusterState { now: at(100), ..fixtures::cluster() };
        cluster.services.values_mut().for_each(|service| service.open_calls = vec![call(110)]);
        cluster
    }

    #[test]
    fn a_node_that_starts_with_its_clock_ahead_waits_as_long_as_was_left() {
        let (mut calls, start, mut cluster) = (LateCalls::default(), MonotonicTime::ZERO, cluster());
        calls.update(&cluster, start);
        // The leader's clock is an hour ahead, and the state now shows that the call is long past.
        cluster.now = at(160);
        calls.update(&cluster, start + MINUTE);
        assert_eq!(remaining(&calls, start + MINUTE), [9]);
        cluster.services.values_mut().for_each(|service| service.open_calls.clear());
        calls.update(&cluster, start + 2 * MINUTE);
        assert_eq!(remaining(&calls, start + 2 * MINUTE), [8], "also once the state has forgotten it");
        calls.update(&cluster, start + 11 * MINUTE);
        assert!(remaining(&calls, start + 11 * MINUTE).is_empty());
    }

    #[test]
    fn a_call_that_was_seen_all_the_while_is_waited_for_no_longer() {
        let (mut calls, start, mut cluster) = (LateCalls::default(), MonotonicTime::ZERO, cluster());
        for minute in 0..10 {
            cluster.now = at(100 + u64::from(minute));
            calls.update(&cluster, start + minute * MINUTE);
            assert_eq!(remaining(&calls, start + minute * MINUTE), [u64::from(10 - minute)]);
        }
    }

    #[test]
    fn a_call_whose_outcome_was_reported_is_waited_for_no_longer() {
        for listed in [vec![call(101)], Vec::new()] {
            let (mut calls, start, mut cluster) = (LateCalls::default(), MonotonicTime::ZERO, cluster());
            calls.update(&cluster, start);
            cluster.now = at(101);
            cluster.services.values_mut().for_each(|service| service.open_calls.clone_from(&listed));
            calls.update(&cluster, start + MINUTE);
            assert!(remaining(&calls, start + MINUTE).iter().all(|remaining| *remaining == 0), "{listed:?}");
        }
    }

    #[test]
    fn a_call_that_is_sent_again_is_waited_for_anew() {
        let (mut calls, start, mut cluster) = (LateCalls::default(), MonotonicTime::ZERO, cluster());
        calls.update(&cluster, start);
        cluster.now = at(105);
        cluster.services.values_mut().for_each(|service| service.open_calls = vec![call(115)]);
        calls.update(&cluster, start + 5 * MINUTE);
        assert_eq!(remaining(&calls, start + 5 * MINUTE), [10]);
    }

    #[test]
    fn after_a_restore_every_change_waits_for_unknown_calls() {
        let mut cluster = fixtures::cluster();
        let start = fixtures::start(&cluster, fixtures::WEST);
        cluster.apply(cluster.now, &start);
        let run = cluster.runs.values().next().expect("the run").clone();
        let unknown = OpenCall {
            resource: OpenCall::ANY_RESOURCE.to_owned(),
            generation: Generation(0),
            until: cluster.now.plus(MINUTE),
        };
        cluster.services.values_mut().for_each(|service| service.open_calls = vec![unknown.clone()]);
        let mut calls = LateCalls::default();
        calls.update(&cluster, MonotonicTime::ZERO);
        for step in &run.plan.steps {
            let open = Command::OpenIntent {
                run: run.id.clone(),
                step: step.id.clone(),
                direction: Direction::Forward,
                agent: fixtures::agent("west-a"),
            };
            assert_eq!(calls.blocks(&cluster, &open, MonotonicTime::ZERO), step.action.mutates(), "{}", step.id);
            assert!(!calls.blocks(&cluster, &open, MINUTE), "{}", step.id);
        }
    }
}
