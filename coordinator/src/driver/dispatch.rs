//! Offers each open intent once per session, and therefore again after a reconnection or a change of leader. Agents
//! recognize a repeated intent by its number.

use std::collections::BTreeSet;

use mesh_core::alerts::notification;
use mesh_core::controller::engine;
use mesh_core::model::ids::{AgentId, IntentSeq, RunId, ServiceId, StepId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::Direction;
use mesh_core::state::ClusterState;
use mesh_proto::v1;
use tracing::info;
use v1::to_agent::Message;

use super::abandoned::AbandonedIntents;
use crate::node::Node;

struct OpenIntent {
    intent: (ServiceId, IntentSeq),
    agent: AgentId,
    run: RunId,
    step: StepId,
    direction: Direction,
}

pub fn offer_open_intents(node: &Node, abandoned: &AbandonedIntents, now: Timestamp) {
    let (open, notifications) =
        node.replica.with_cluster(|cluster| (open_intents(cluster), notification::jobs(cluster, now)));
    let mut live_intents: BTreeSet<_> = open.iter().map(|open| open.intent.clone()).collect();
    live_intents.extend(notifications.iter().map(|(_, job)| (job.service.clone(), job.token.intent)));
    for (agent, job) in notifications {
        let Some(session) = node.sessions.for_agent(&agent) else { continue };
        if session.mark_offered(&(job.service.clone(), job.token.intent), &live_intents) {
            let (service, step, intent) = (&job.service, &job.step, job.token.intent);
            info!(%agent, %service, %step, %intent, key = job.key, "notification offered");
            session.send(Message::Offer(v1::Job::from(&job)));
        }
    }
    let mut obsolete = node.replica.with_cluster(engine::cancellable_intents);
    obsolete.extend(node.evaluations.blockers());
    live_intents.extend(obsolete.iter().map(|(service, _, seq)| (service.clone(), *seq)));
    for open in open {
        if abandoned.contains(&open.run, open.intent.1) {
            continue;
        }
        let Some(session) = node.sessions.for_agent(&open.agent) else { continue };
        if !session.mark_offered(&open.intent, &live_intents) {
            continue;
        }
        let job = node.replica.with_cluster(|cluster| engine::job(cluster, &open.run, &open.step, open.direction, now));
        // Skip an intent that has just finished. If the step has a newer intent, a later round offers it.
        let Some(job) = job.filter(|job| job.token.intent == open.intent.1) else { continue };
        info!(agent = %open.agent, run = %open.run, step = %open.step, intent = %open.intent.1, "intent offered");
        // The agent asks for a lease first, and no region accepts writes meanwhile.
        if job.action.enables_writes() {
            session.expect_ping();
        }
        session.send(Message::Offer(v1::Job::from(&job)));
    }
    // Withdrawals are sent after the offers, because an agent can give up only an intent that it knows.
    for (service, agent, seq) in obsolete {
        let Some(session) = node.sessions.for_agent(&agent) else { continue };
        let intent = (service, seq);
        if session.mark_withdrawn(&intent, &live_intents) {
            info!(%agent, service = %intent.0, intent = %seq, "intent withdrawn: the run continues without it");
            session.send(Message::Withdrawn(v1::Withdrawn { service: intent.0.to_string(), intent: seq.0 }));
        }
    }
}

/// The open intents of runs that are not paused. Once every executor has acknowledged a pause, no new executor may get
/// an offer.
fn open_intents(cluster: &ClusterState) -> Vec<OpenIntent> {
    let active_runs = cluster.live_runs().map(|(_, run)| run).filter(|run| run.paused.is_none());
    active_runs
        .flat_map(|run| {
            run.open_intents().map(|(step, direction, intent)| OpenIntent {
                intent: (run.plan.service.clone(), intent.seq),
                agent: intent.agent.clone(),
                run: run.id.clone(),
                step: step.id.clone(),
                direction,
            })
        })
        .collect()
}
