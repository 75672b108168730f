//! While this node leads: evaluates every service from the agents' observations, and proposes the commands that are
//! due.
//!
//! A service is evaluated when a signal about it arrives, when its state changes, when its last evaluation asked for
//! it, and at least every second, because an observer that falls silent triggers nothing. Evaluation is pure. After
//! each pass the loop pauses for a multiple of the time that the pass took, so ten thousand agents or a thousand
//! services only make it run less often. A report that may complete a quorum ends the pause early, provided that this
//! is rare.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use mesh_core::controller::engine::procedures;
use mesh_core::controller::evaluation::next::may_command;
use mesh_core::controller::evaluation::{self, FailoverEvaluation};
use mesh_core::controller::outage::OutageMonitor;
use mesh_core::controller::{drift, lookahead};
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::state::Command;
use tokio::time::{Instant, sleep};

use super::proposals::Proposals;
use crate::evidence::{ObserverSnapshot, evaluate_in, with_dependencies};
use crate::node::Node;
use crate::sessions::signals::pending_quorum::QuorumWait;

pub mod changed_services;
pub mod logging;
mod metrics;
mod throttle;

use changed_services::ChangedServices;
use throttle::EvaluationThrottle;

/// Catches changes that trigger no pass: an observer that falls silent, a window that opens, a freeze that expires.
const EVALUATION_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// The number of services that are evaluated before the task yields.
const YIELD_EVERY: usize = 16;

/// Clears the term's evaluations when dropped, however the term ends.
struct TermGuard<'a>(&'a Node);

impl Drop for TermGuard<'_> {
    fn drop(&mut self) {
        self.0.evaluations.end();
        self.0.signals.pending_quorum.clear();
    }
}

/// Runs until it is dropped: while the node leads a term that a quorum has confirmed.
pub async fn run(node: Arc<Node>, leader_since: Timestamp) {
    let _term = TermGuard(&node);
    node.evaluations.begin(leader_since);
    let (mut applied, mut signal_changes) = (node.replica.applied(), node.signals.changes());
    let (mut changed_services, mut proposals, mut throttle) =
        (ChangedServices::default(), Proposals::default(), EvaluationThrottle::default());
    let mut monitor = OutageMonitor::default();
    loop {
        applied.mark_unchanged();
        signal_changes.mark_unchanged();
        let started_at = Instant::now();
        let monitor_commands = evaluate_due_services(&node, leader_since, &mut changed_services, &mut monitor).await;
        let due = due_commands(&node, leader_since).into_iter().chain(gate_commands(&node, leader_since));
        for command in due.chain(monitor_commands) {
            proposals.propose_pipelined(&node, command);
        }
        let elapsed = started_at.elapsed();
        metrics::record_pass(elapsed);
        let (full_pause, min_pause) = throttle.pauses_after(elapsed, Instant::now());
        let cooldown = async {
            tokio::select! {
                () = sleep(full_pause) => {}
                () = async { sleep(min_pause).await; node.signals.pending_quorum.complete().await } => {}
            }
        };
        tokio::pin!(cooldown);
        // Proposals in flight keep making progress during the pause.
        while tokio::select! { () = &mut cooldown => false, () = proposals.next_done() => true } {}
        let pause = node.evaluations.until_next_evaluation(node.now(), EVALUATION_INTERVAL_MAX);
        let pause = proposals.until_retry().unwrap_or(pause).min(pause);
        tokio::select! {
            changed = applied.changed() => if changed.is_err() { return },
            // The node owns the sender.
            _ = signal_changes.changed() => {}
            () = proposals.next_done() => {}
            () = sleep(pause) => {}
        }
    }
}

/// Evaluates every service whose turn it is. Returns the commands for its alerts, fences and names, which need the same
/// evidence.
async fn evaluate_due_services(
    node: &Node,
    leader_since: Timestamp,
    changed_services: &mut ChangedServices,
    monitor: &mut OutageMonitor,
) -> Vec<Command> {
    let mut commands = Vec::new();
    let mut services: BTreeSet<ServiceId> = node.signals.take_changed();
    services.extend(node.evaluations.due(node.now(), EVALUATION_INTERVAL_MAX));
    node.replica.with_cluster(|cluster| services.extend(changed_services.take_changed(cluster)));
    if services.is_empty() {
        return commands;
    }
    let snapshot = ObserverSnapshot::take(node, leader_since);
    for (index, service) in (1..).zip(services) {
        let evaluation = node.replica.with_cluster(|cluster| {
            let stored = cluster.services.get(&service)?;
            let (evaluation, evidence) = evaluate_in(node, &snapshot, cluster, stored, None);
            commands.extend(monitor.due(cluster, &evaluation, &evidence, &|plan| mesh_proto::plan_hash(plan)));
            commands.extend(drift::due(cluster, stored, &evidence, &|plan| mesh_proto::plan_hash(plan)));
            Some(evaluation)
        });
        match evaluation {
            Some(evaluation) => {
                track_pending_quorums(node, &evaluation);
                logging::log_changes(node.evaluations.insert(evaluation).as_deref(), node, &service);
            }
            None => {
                node.signals.pending_quorum.set(&service, BTreeMap::new());
                node.evaluations.remove(&service);
                monitor.forget(&service);
            }
        }
        if index % YIELD_EVERY == 0 {
            tokio::task::yield_now().await;
        }
    }
    commands
}

/// Registers how many more observers' reports this service needs for a quorum, for each failing region.
fn track_pending_quorums(node: &Node, evaluation: &FailoverEvaluation) {
    let failing = evaluation.regions.iter().filter_map(|(region, health)| Some((region, health.observers_missing?)));
    let failing: Vec<(&RegionId, usize)> = failing.collect();
    let sustained = node.replica.with_cluster(|cluster| {
        let service = cluster.services.get(&evaluation.service).filter(|_| !failing.is_empty());
        service.map(|service| service.manifest.policy.sustained)
    });
    let waits = sustained.map(|sustained| {
        let wait = |(region, missing): (&RegionId, usize)| (region.clone(), QuorumWait { sustained, missing });
        failing.into_iter().map(wait).collect()
    });
    node.signals.pending_quorum.set(&evaluation.service, waits.unwrap_or_default());
}

/// The commands for procedures that depend on checks: gates, rollbacks and shifts.
fn gate_commands(node: &Node, leader_since: Timestamp) -> Vec<Command> {
    let waiting = node.replica.with_cluster(procedures::gated_services);
    if waiting.is_empty() {
        return Vec::new();
    }
    let evidence = ObserverSnapshot::take(node, leader_since).evidence(node, &waiting);
    node.replica.with_cluster(|cluster| procedures::due(cluster, &evidence, &|plan| mesh_proto::plan_hash(plan)))
}

/// The commands that the evaluations make due.
fn due_commands(node: &Node, leader_since: Timestamp) -> Vec<Command> {
    let mut evaluations = node.evaluations.all();
    node.replica.with_cluster(|cluster| evaluations.retain(|evaluation| may_command(cluster, evaluation)));
    if evaluations.is_empty() {
        node.evaluations.set_blockers(Vec::new());
        return Vec::new();
    }
    let evaluations: Vec<&FailoverEvaluation> = evaluations.iter().map(Arc::as_ref).collect();
    let snapshot = ObserverSnapshot::take(node, leader_since);
    let mut blockers = Vec::new();
    let commands = node.replica.with_cluster(|cluster| {
        let services = evaluations.iter().filter_map(|evaluation| cluster.services.get(&evaluation.service));
        let service_ids: BTreeSet<ServiceId> =
            services.flat_map(|service| with_dependencies(cluster, service)).collect();
        let mut due = evaluation::commands(cluster, &evaluations, &snapshot.evidence(node, &service_ids), &|plan| {
            mesh_proto::plan_hash(plan)
        });
        due.retain(|command| {
            let calls = lookahead::blockers(cluster, command);
            let is_unblocked = calls.is_empty();
            blockers.extend(calls);
            is_unblocked
        });
        due
    });
    node.evaluations.set_blockers(blockers);
    commands
}
