//! The checkers: one file for each invariant.
//!
//! They see the whole world. From the mesh they read only data: what it has committed, which is what it claims. They call
//! none of its functions that decide anything.

mod fence_stays;
mod guard_at_effect;
mod no_lost_commit;
mod no_silent_outage;
mod nothing_destroyed;
mod one_writer;
mod pools_follow;
mod ready_to_serve;
mod standby_disabled;
mod truthful;

use std::collections::BTreeSet;
use std::fmt;

use mesh_core::plan::Direction;
use mesh_core::plan::job::Job;
use mesh_core::state::run::Run;
use mesh_core::state::{ClusterState, Command, Entity, Service};

use crate::setup::service_id;
use crate::world::{Notification, World};

/// Kinds of notifications that are about something else than clients or writers.
const ROUTINE: [&str; 9] = [
    "not-synchronous",
    "not-ready",
    "standby-overdue",
    "switchover-missed",
    "drill",
    "approval",
    "test",
    "certificate",
    "state-divergence",
];

/// A class of violations. Its text names no region, time or number, so that shrinking can keep it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Violation {
    pub invariant: &'static str,
    pub text: String,
}

pub type Violations = BTreeSet<Violation>;

/// A mutating call of the mesh, with the world before and after it.
pub(crate) struct Call<'a> {
    pub job: &'a Job,
    pub cluster: &'a ClusterState,
    pub before: &'a World,
    pub after: &'a World,
}

/// The end of a round.
pub(crate) struct Round<'a> {
    pub world: &'a World,
    pub cluster: &'a ClusterState,
    pub notifications: &'a [Notification],
    /// The regions of which an agent is connected to a leader.
    pub has_agent: [bool; 3],
    /// The regions in which an agent runs that the mesh can reach, with or without a leader.
    pub is_observed: [bool; 3],
    pub has_emergency: bool,
    /// The time of the previous round.
    pub previous: u64,
    /// The mesh did nothing in this round and in the previous one.
    pub is_idle: bool,
}

/// Since when a condition has held in every round.
#[derive(Clone, Copy, Default)]
struct ConditionTimer(Option<u64>);

#[derive(Default)]
pub(crate) struct Checkers {
    pub violations: Violations,
    guard_at_effect: guard_at_effect::GuardAtEffect,
    fence_stays: fence_stays::FenceStays,
    pools_follow: pools_follow::PoolsFollow,
    truthful: truthful::Truthful,
    ready_to_serve: ready_to_serve::Checker,
    standby_disabled: standby_disabled::StandbyDisabled,
    no_silent_outage: no_silent_outage::NoSilentOutage,
}

impl Checkers {
    pub fn record_line(&mut self, line: &str) {
        self.pools_follow.record_line(line);
        self.ready_to_serve.record_line(line);
    }

    pub fn record_call(&mut self, call: &Call<'_>) {
        self.guard_at_effect.record_call(call, &mut self.violations);
        self.ready_to_serve.record_call(call, &mut self.violations);
        nothing_destroyed::record_call(call, &mut self.violations);
    }

    pub fn record_commit(&mut self, command: &Command, touched: &[Entity], cluster: &ClusterState, world: &World) {
        self.fence_stays.record_commit(command, cluster);
        self.truthful.record_commit(command, touched, cluster, world, &mut self.violations);
        self.no_silent_outage.record_commit(command, cluster, world);
    }

    /// Call it before the mesh decides anything at the new time.
    pub fn record_time(&mut self, elapsed: u64, cluster: &ClusterState, world: &World) {
        self.truthful.record_time(elapsed, cluster, world);
    }

    pub fn record_round(&mut self, round: &Round<'_>) {
        one_writer::record_round(round, &mut self.violations);
        no_lost_commit::record_round(round, &mut self.violations);
        self.guard_at_effect.record_round(round);
        self.fence_stays.record_round(round, &mut self.violations);
        self.pools_follow.record_round(round, &mut self.violations);
        self.ready_to_serve.record_round(round, &mut self.violations);
        self.standby_disabled.record_round(round, &mut self.violations);
        self.truthful.record_round(round, &mut self.violations);
        self.no_silent_outage.record_round(round, &mut self.violations);
    }
}

impl Violation {
    fn new(invariant: &'static str, text: impl Into<String>) -> Self {
        Self { invariant, text: text.into() }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant, self.text)
    }
}

impl Call<'_> {
    fn run(&self) -> Option<&Run> {
        self.cluster.runs.get(&self.job.run)
    }

    /// How the call occurred: `the undo of a switchover`.
    fn path(&self) -> String {
        let kind = match self.run() {
            Some(run) if run.requested_by == "two people" => "an emergency order".to_owned(),
            Some(run) if run.requested_by == "mesh" => format!("an automatic {}", run.plan.kind),
            Some(run) => format!("a {}", run.plan.procedure.clone().unwrap_or_else(|| run.plan.kind.to_string())),
            None => "a call outside a run".to_owned(),
        };
        if self.job.direction == Direction::Undo { format!("the undo of {kind}") } else { kind }
    }
}

impl Round<'_> {
    /// The service, if the mesh is responsible for it and can reach people.
    fn enabled_service(&self, service: usize) -> Option<&Service> {
        let is_online = self.has_agent.contains(&true);
        self.cluster.services.get(&service_id(service)).filter(|service| service.enabled && is_online)
    }

    /// Whether a deadline has passed, and the mesh has had a round since then and has nothing left to do.
    fn is_overdue(&self, since: u64, limit: u64) -> bool {
        self.is_idle && self.previous >= since + limit
    }

    /// Whether people were paged about the service at or after `since`, or such a page is still open.
    fn is_paged(&self, service: usize, since: u64) -> bool {
        let mut pages =
            self.notifications.iter().filter(|notification| notification.service == service && notification.pages);
        pages.any(|page| !ROUTINE.contains(&page.kind) && (page.at >= since || !page.resolved))
    }
}

impl ConditionTimer {
    fn update(&mut self, condition: bool, now: u64) -> Option<u64> {
        self.0 = condition.then(|| self.0.unwrap_or(now));
        self.0
    }

    fn has_lasted(self, duration: u64, now: u64) -> bool {
        self.0.is_some_and(|since| now - since >= duration)
    }
}
