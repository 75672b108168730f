//! While this node leads: judges every service by what the agents see, and proposes what a judgement makes due.
//!
//! A service is judged when a signal about it arrives, when its state changes, when its last judgement asked for it,
//! and at least every second, because an observer that falls silent triggers nothing. Judging is pure. After each pass
//! the loop rests for a multiple of the time that the pass took, so ten thousand agents or a thousand services only
//! make it run less often. A report that may complete a quorum ends the rest early, provided that this is rare.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use mesh_core::controller::engine::procedures;
use mesh_core::controller::evaluation::next::may_command;
use mesh_core::controller::evaluation::{self, Judgement};
use mesh_core::controller::outage::Monitor;
use mesh_core::controller::{ahead, drift};
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::state::Command;
use tokio::time::{Instant, sleep};

use super::proposals::Proposals;
use crate::evidence::{Snapshot, judge_in, with_needed};
use crate::node::Node;
use crate::sessions::signals::ripening::Wait;

pub mod editions;
mod meters;
mod rest;
pub mod telling;

use editions::Editions;
use rest::Rest;

/// Catches changes that trigger no pass: an observer that falls silent, a window that opens, a freeze that expires.
const JUDGE_AT_LEAST_EVERY: Duration = Duration::from_secs(1);
/// The number of services that are judged before the task yields.
const AT_A_TIME: usize = 16;

/// Clears the term's judgements when dropped, however the term ends.
struct Term<'a>(&'a Node);

impl Drop for Term<'_> {
    fn drop(&mut self) {
        self.0.judgements.end();
        self.0.signals.ripening.clear();
    }
}

/// Runs until it is dropped: while the node leads a term that a quorum has confirmed.
pub async fn run(node: Arc<Node>, led_since: Timestamp) {
    let _term = Term(&node);
    node.judgements.begin(led_since);
    let (mut applied, mut news) = (node.replica.applied(), node.signals.changes());
    let (mut editions, mut proposals, mut rest) = (Editions::default(), Proposals::default(), Rest::default());
    let mut monitor = Monitor::default();
    loop {
        applied.mark_unchanged();
        news.mark_unchanged();
        let began = Instant::now();
        let monitored = pass(&node, led_since, &mut editions, &mut monitor).await;
        let due = due(&node, led_since).into_iter().chain(gated(&node, led_since));
        for command in due.chain(monitored) {
            proposals.propose_ahead(&node, command);
        }
        let took = began.elapsed();
        meters::pass(took);
        let (whole, short) = rest.after(took, Instant::now());
        let resting = async {
            tokio::select! {
                () = sleep(whole) => {}
                () = async { sleep(short).await; node.signals.ripening.complete().await } => {}
            }
        };
        tokio::pin!(resting);
        // Proposals in flight keep making progress during the rest.
        while tokio::select! { () = &mut resting => false, () = proposals.next_done() => true } {}
        let pause = node.judgements.until_next_look(node.now(), JUDGE_AT_LEAST_EVERY);
        let pause = proposals.until_retry().unwrap_or(pause).min(pause);
        tokio::select! {
            changed = applied.changed() => if changed.is_err() { return },
            // The node owns the sender.
            _ = news.changed() => {}
            () = proposals.next_done() => {}
            () = sleep(pause) => {}
        }
    }
}

/// Judges every service whose turn it is. Returns the commands for its alerts, fences and names, which need the same evidence.
async fn pass(node: &Node, led_since: Timestamp, editions: &mut Editions, monitor: &mut Monitor) -> Vec<Command> {
    let mut commands = Vec::new();
    let mut services: BTreeSet<ServiceId> = node.signals.take_changed();
    services.extend(node.judgements.due(node.now(), JUDGE_AT_LEAST_EVERY));
    node.replica.with_fleet(|fleet| services.extend(editions.take_changed(fleet)));
    if services.is_empty() {
        return commands;
    }
    let seen = Snapshot::take(node, led_since);
    for (nth, service) in (1..).zip(services) {
        let judgement = node.replica.with_fleet(|fleet| {
            let stored = fleet.services.get(&service)?;
            let (judgement, evidence) = judge_in(node, &seen, fleet, stored, None);
            commands.extend(monitor.due(fleet, &judgement, &evidence, &|plan| mesh_proto::plan_hash(plan)));
            commands.extend(drift::due(fleet, stored, &evidence, &|plan| mesh_proto::plan_hash(plan)));
            Some(judgement)
        });
        match judgement {
            Some(judgement) => {
                expect(node, &judgement);
                telling::log_changes(node.judgements.keep(judgement).as_deref(), node, &service);
            }
            None => {
                node.signals.ripening.expect(&service, BTreeMap::new());
                node.judgements.forget(&service);
                monitor.forget(&service);
            }
        }
        if nth % AT_A_TIME == 0 {
            tokio::task::yield_now().await;
        }
    }
    commands
}

/// Registers how many more observers' reports this service needs for a quorum, for each failing region.
fn expect(node: &Node, judgement: &Judgement) {
    let failing = judgement.regions.iter().filter_map(|(region, verdict)| Some((region, verdict.short?)));
    let failing: Vec<(&RegionId, usize)> = failing.collect();
    let sustained = node.replica.with_fleet(|fleet| {
        let service = fleet.services.get(&judgement.service).filter(|_| !failing.is_empty());
        service.map(|service| service.manifest.policy.sustained)
    });
    let waits = sustained.map(|sustained| {
        let wait = |(region, short): (&RegionId, usize)| (region.clone(), Wait { sustained, short });
        failing.into_iter().map(wait).collect()
    });
    node.signals.ripening.expect(&judgement.service, waits.unwrap_or_default());
}

/// The commands for procedures that depend on checks: gates, rollbacks and shifts.
fn gated(node: &Node, led_since: Timestamp) -> Vec<Command> {
    let waiting = node.replica.with_fleet(procedures::gated);
    if waiting.is_empty() {
        return Vec::new();
    }
    let evidence = Snapshot::take(node, led_since).evidence(node, &waiting);
    node.replica.with_fleet(|fleet| procedures::due(fleet, &evidence, &|plan| mesh_proto::plan_hash(plan)))
}

/// The commands that the judgements make due.
fn due(node: &Node, led_since: Timestamp) -> Vec<Command> {
    let mut judged = node.judgements.all();
    node.replica.with_fleet(|fleet| judged.retain(|judgement| may_command(fleet, judgement)));
    if judged.is_empty() {
        node.judgements.keep_in_the_way(Vec::new());
        return Vec::new();
    }
    let judged: Vec<&Judgement> = judged.iter().map(Arc::as_ref).collect();
    let seen = Snapshot::take(node, led_since);
    let mut in_the_way = Vec::new();
    let commands = node.replica.with_fleet(|fleet| {
        let services = judged.iter().filter_map(|judgement| fleet.services.get(&judgement.service));
        let wanted: BTreeSet<ServiceId> = services.flat_map(|service| with_needed(fleet, service)).collect();
        let mut due =
            evaluation::commands(fleet, &judged, &seen.evidence(node, &wanted), &|plan| mesh_proto::plan_hash(plan));
        due.retain(|command| {
            let calls = ahead::in_the_way(fleet, command);
            let is_free = calls.is_empty();
            in_the_way.extend(calls);
            is_free
        });
        due
    });
    node.judgements.keep_in_the_way(in_the_way);
    commands
}
