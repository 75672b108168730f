//! While this node leads: proposes what the engine reports as due, and offers every open intent to its agent.
//!
//! Each round starts from the full state; commits, sessions and the engine's own timer only trigger a round. An offer
//! follows the commit of its intent, never precedes it.

use std::sync::Arc;
use std::time::Duration;

use mesh_core::alerts;
use mesh_core::alerts::notification;
use mesh_core::controller::engine;
use mesh_core::model::time::Timestamp;
use mesh_core::state::{ClusterState, Command};
use mesh_runtime::backoff::Backoff;
use mesh_runtime::systemd;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, info};

use crate::agents::leases;
use crate::consensus::Leadership;
use crate::in_flight::{self, LateCalls};
use crate::node::Node;
use crate::view;

pub mod abandoned;
pub mod automatic;
pub mod certificate;
pub mod dispatch;
pub mod late_calls;
mod procedures;
pub mod proposals;
pub mod readiness;
mod traces;
mod triggers;

use abandoned::AbandonedIntents;
use proposals::Proposals;

/// Pauses between attempts to confirm a new term with a quorum.
const CONFIRM_BACKOFF_MIN: Duration = Duration::from_millis(20);
const CONFIRM_BACKOFF_MAX: Duration = Duration::from_millis(500);
/// The engine's timers are exact. A round still runs at least this often, in case one of them is wrong.
const RESYNC_INTERVAL: Duration = Duration::from_secs(5);

/// A round reads every agent. If it takes longer than this, the driver pauses in proportion to the excess, and much
/// longer while no run is active. Ten thousand joining agents trigger ten thousand rounds, and a tenth of a core is
/// enough for them.
const ROUND_BUDGET: Duration = Duration::from_millis(2);
const PAUSE_FACTOR: u32 = 9;

/// Runs until the node drains.
pub async fn run(node: Arc<Node>) {
    let calls = Arc::clone(&node.sessions.in_flight.calls);
    let _late_calls_task =
        AbortOnDropHandle::new(tokio::spawn(late_calls::watch(Arc::clone(&node), Arc::clone(&calls))));
    let mut leadership = node.replica.leadership();
    loop {
        let now = leadership.borrow_and_update().clone();
        if now.is_self {
            tokio::select! {
                () = node.draining.cancelled() => return,
                () = lead(&node, &now, &calls) => {}
            }
            // The driver loops only while this node leads, so the watchdog must not expect it now.
            systemd::mark_idle("driver");
        }
        tokio::select! {
            () = node.draining.cancelled() => return,
            changed = leadership.wait_for(|new| !same_term(new, &now)) => if changed.is_err() { return },
        }
    }
}

/// Leads one term; returns when it is over.
async fn lead(node: &Arc<Node>, term: &Leadership, calls: &LateCalls) {
    let mut leadership = node.replica.leadership();
    if !confirm_leadership(node, &mut leadership, term).await {
        return;
    }
    let leader_since = node.now();
    info!(term = term.term, "leading");
    let _evaluation_task = AbortOnDropHandle::new(tokio::spawn(automatic::run(Arc::clone(node), leader_since)));
    let _readiness_task = AbortOnDropHandle::new(tokio::spawn(readiness::run(Arc::clone(node), leader_since)));
    let _certificate_task = AbortOnDropHandle::new(tokio::spawn(certificate::run(Arc::clone(node))));
    let _triggers_task = AbortOnDropHandle::new(tokio::spawn(triggers::run(Arc::clone(node))));
    let _procedures_task = AbortOnDropHandle::new(tokio::spawn(procedures::run(Arc::clone(node))));
    let _traces_task = AbortOnDropHandle::new(tokio::spawn(traces::run(Arc::clone(node), leader_since)));
    let mut applied = node.replica.applied();
    let mut sessions = node.sessions.changes();
    let (mut proposals, mut abandoned) = (Proposals::default(), AbandonedIntents::default());
    while same_term(&leadership.borrow_and_update(), term) {
        systemd::heartbeat("driver");
        applied.mark_unchanged();
        sessions.mark_unchanged();
        let started_at = Instant::now();
        let pause = round(node, leader_since, calls, &mut proposals, &mut abandoned);
        // Events of AWS Health come in bursts, and each needs a round before it is sent.
        let now = node.now();
        let has_recent_events = |cluster: &ClusterState| cluster.events.has_recent(now);
        let is_busy = node.replica.with_cluster(|cluster| {
            cluster.live_runs().any(|(_, run)| run.plan.workflow.is_none()) || has_recent_events(cluster)
        });
        if let Some(delay) = throttle_delay(started_at.elapsed(), is_busy) {
            let throttle = sleep(delay);
            tokio::pin!(throttle);
            while tokio::select! { () = &mut throttle => false, () = proposals.next_done() => true } {}
        }
        tokio::select! {
            changed = leadership.changed() => if changed.is_err() { return },
            changed = applied.changed() => if changed.is_err() { return },
            // The node owns the sender.
            _ = sessions.changed() => {}
            () = proposals.next_done() => {}
            () = sleep(pause) => {}
        }
    }
    info!(term = term.term, "no longer the leader");
}

fn throttle_delay(round: Duration, is_busy: bool) -> Option<Duration> {
    let excess = round.checked_sub(ROUND_BUDGET).filter(|excess| !excess.is_zero())?;
    Some(if is_busy { excess } else { excess.saturating_mul(PAUSE_FACTOR) })
}

/// Runs ReadIndex at the start of the term. Afterwards the local state includes all that earlier leaders committed.
async fn confirm_leadership(node: &Node, leadership: &mut watch::Receiver<Leadership>, term: &Leadership) -> bool {
    let mut backoff = Backoff::seeded_by_os(CONFIRM_BACKOFF_MIN, CONFIRM_BACKOFF_MAX);
    while same_term(&leadership.borrow_and_update(), term) {
        match node.replica.read_index().await {
            Ok(()) => return true,
            Err(error) => debug!(%error, term = term.term, "leadership is not confirmed yet"),
        }
        sleep(backoff.next_delay()).await;
    }
    false
}

/// Proposes and offers what is due. Returns the time until something else can become due.
fn round(
    node: &Arc<Node>,
    leader_since: Timestamp,
    calls: &LateCalls,
    proposals: &mut Proposals,
    abandoned: &mut AbandonedIntents,
) -> Duration {
    let reserved = node.sessions.in_flight.reserved_steps();
    let view = view::build(node, leader_since);
    let stalls = node.sessions.stalls(view.all.now);
    let (commands, stalled, notifications, wakeup) = node.replica.with_cluster(|cluster| {
        let now = Instant::now();
        calls.observe(cluster, now);
        let mut due = view.due(cluster);
        due.retain(|command| !calls.blocks(cluster, command, now) && !in_flight::is_reserved(command, &reserved));
        let wakeup = engine::next_wakeup(cluster, &view.all)
            .into_iter()
            .chain(notification::next_wakeup(cluster, view.all.now))
            .min();
        (due, alerts::stall::due(cluster, &stalls, view.all.now), notification::due(cluster, &view.all), wakeup)
    });
    for command in abandoned.merge_due(node, commands) {
        proposals.propose(&node.replica, command);
    }
    for command in stalled {
        proposals.propose(&node.replica, command);
    }
    let mut lease_work = leases::due_commands(node, &view.all);
    node.replica
        .with_cluster(|cluster| lease_work.commands.retain(|command| !calls.blocks(cluster, command, Instant::now())));
    for command in lease_work.commands {
        if matches!(command, Command::ProveFenced { .. }) {
            // The grant that follows this command, and what the grant makes due, are proposed with it.
            proposals.propose_pipelined(node, command);
        } else {
            proposals.propose(&node.replica, command);
        }
    }
    for command in notifications {
        if proposals.has_notification_capacity() {
            proposals.propose(&node.replica, command);
        }
    }
    dispatch::offer_open_intents(node, abandoned, view.all.now);
    let until_wakeup = wakeup.map(|at| at.since(view.all.now)).into_iter().chain(lease_work.recheck_in);
    let until_retry = proposals.until_retry();
    until_wakeup.chain(until_retry).fold(RESYNC_INTERVAL, Duration::min).max(Duration::from_millis(1))
}

fn same_term(now: &Leadership, then: &Leadership) -> bool {
    now.is_self == then.is_self && now.term == then.term
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_rounds_use_a_tenth_of_a_core_or_half_during_a_run() {
        let ms = Duration::from_millis;
        assert_eq!(throttle_delay(ms(1), false), None, "a few agents are looked at as often as there is reason");
        assert_eq!(throttle_delay(ms(12), false), Some(ms(90)));
        assert_eq!(throttle_delay(ms(12), true), Some(ms(10)));
    }
}
