//! Offers each open intent once per session, and therefore again after a reconnection or a change of leader. Agents
//! recognize a repeated intent by its number.

use std::collections::BTreeSet;

use mesh_core::alerts::notification;
use mesh_core::controller::engine;
use mesh_core::model::ids::{AgentId, IntentSeq, RunId, ServiceId, StepId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::Direction;
use mesh_core::state::Fleet;
use mesh_proto::v1;
use tracing::info;
use v1::to_agent::Message;

use super::lost::Lost;
use crate::node::Node;

struct Open {
    intent: (ServiceId, IntentSeq),
    agent: AgentId,
    run: RunId,
    step: StepId,
    direction: Direction,
}

pub fn offer_open(node: &Node, lost: &Lost, now: Timestamp) {
    let (open, notices) = node.replica.with_fleet(|fleet| (open_intents(fleet), notification::jobs(fleet, now)));
    let mut known: BTreeSet<_> = open.iter().map(|open| open.intent.clone()).collect();
    known.extend(notices.iter().map(|(_, job)| (job.service.clone(), job.token.intent)));
    for (agent, job) in notices {
        let Some(session) = node.sessions.for_agent(&agent) else { continue };
        if session.first_offer(&(job.service.clone(), job.token.intent), &known) {
            let (service, step, intent) = (&job.service, &job.step, job.token.intent);
            info!(%agent, %service, %step, %intent, key = job.key, "notice offered");
            session.send(Message::Offer(v1::Job::from(&job)));
        }
    }
    let mut needless = node.replica.with_fleet(engine::needless);
    needless.extend(node.judgements.in_the_way());
    known.extend(needless.iter().map(|(service, _, seq)| (service.clone(), *seq)));
    for open in open {
        if lost.holds(&open.run, open.intent.1) {
            continue;
        }
        let Some(session) = node.sessions.for_agent(&open.agent) else { continue };
        if !session.first_offer(&open.intent, &known) {
            continue;
        }
        let job = node.replica.with_fleet(|fleet| engine::job(fleet, &open.run, &open.step, open.direction, now));
        // Skip an intent that was just closed. If the step has a newer intent, a later round offers it.
        let Some(job) = job.filter(|job| job.token.intent == open.intent.1) else { continue };
        info!(agent = %open.agent, run = %open.run, step = %open.step, intent = %open.intent.1, "intent offered");
        // The agent asks for a lease first, and no region accepts writes meanwhile.
        if job.action.lets_write() {
            session.expect_ping();
        }
        session.send(Message::Offer(v1::Job::from(&job)));
    }
    // Withdrawals are sent after the offers, because an agent can give up only an intent that it knows.
    for (service, agent, seq) in needless {
        let Some(session) = node.sessions.for_agent(&agent) else { continue };
        let intent = (service, seq);
        if session.first_withdrawal(&intent, &known) {
            info!(%agent, service = %intent.0, intent = %seq, "intent withdrawn: the run continues without it");
            session.send(Message::Withdrawn(v1::Withdrawn { service: intent.0.to_string(), intent: seq.0 }));
        }
    }
}

/// The open intents of runs that are not paused. Once every executor has acknowledged a pause, no new executor may get
/// an offer.
fn open_intents(fleet: &Fleet) -> Vec<Open> {
    let going = fleet.live_runs().map(|(_, run)| run).filter(|run| run.paused.is_none());
    going
        .flat_map(|run| {
            run.open_intents().map(|(step, direction, intent)| Open {
                intent: (run.plan.service.clone(), intent.seq),
                agent: intent.agent.clone(),
                run: run.id.clone(),
                step: step.id.clone(),
                direction,
            })
        })
        .collect()
}
