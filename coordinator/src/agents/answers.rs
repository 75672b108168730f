//! The answers that agents give to DNS queries and to Route 53's health checks.
//!
//! Only pongs carry the answers, so agents follow only a leader that has its quorum. When a commit changes them, the leader asks
//! the agents concerned for a ping. If that request is lost, the regular ping brings the answers within a second.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mesh_core::controller::routing;
use mesh_core::model::ids::RegionId;
use mesh_core::state::Fleet;
use mesh_proto::v1;
use tokio::time::{Instant, sleep};

use crate::node::Node;
use crate::sessions::Session;

/// A comparison reads every service. A rest of this many times its duration keeps it at a tenth of a core.
const REST_FACTOR: u32 = 9;
/// A comparison that was slow because the machine was busy delays the next one by this at most.
const REST_MAX: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct Answers {
    pub steered: BTreeMap<RegionId, Vec<v1::Steered>>,
    pub served: v1::ServedNames,
}

impl Answers {
    pub(super) fn committed(fleet: &Fleet) -> Self {
        Self { steered: steered(fleet), served: served(fleet) }
    }
}

/// Runs until the node drains. Started once per node.
pub async fn run(node: Arc<Node>) {
    let (mut applied, leadership) = (node.replica.applied(), node.replica.leadership());
    let mut known = Answers::default();
    loop {
        tokio::select! {
            () = node.draining.cancelled() => return,
            changed = applied.changed() => if changed.is_err() { return },
        }
        if !leadership.borrow().is_self {
            known = Answers::default();
            continue;
        }
        let began = Instant::now();
        let committed = node.replica.with_fleet(Answers::committed);
        nudge_concerned(&known, &committed, || node.sessions.live());
        known = committed;
        sleep(began.elapsed().saturating_mul(REST_FACTOR).min(REST_MAX)).await;
    }
}

/// `sessions` is called only if an answer has changed: there may be ten thousand.
fn nudge_concerned(before: &Answers, after: &Answers, sessions: impl FnOnce() -> Vec<Arc<Session>>) {
    let names_changed = before.served != after.served;
    if !names_changed && before.steered == after.steered {
        return;
    }
    let checks_changed = |region: &RegionId| before.steered.get(region) != after.steered.get(region);
    for session in &sessions() {
        let listens = session.listens;
        if (listens.names && names_changed) || (listens.health_checks && checks_changed(&session.region)) {
            session.nudge();
        }
    }
}

/// For the agents of each region: where clients go, for the services whose names follow health checks.
fn steered(fleet: &Fleet) -> BTreeMap<RegionId, Vec<v1::Steered>> {
    let mut answers: BTreeMap<RegionId, Vec<v1::Steered>> = BTreeMap::new();
    for (id, service) in fleet.services.iter().filter(|(_, service)| routing::follows_health(&service.manifest)) {
        let run = service.current_run.as_ref().and_then(|run| fleet.runs.get(run));
        let mut news = v1::Steered { service: id.to_string(), ..v1::Steered::default() };
        if let Some(routing::News { to, primary, leased }) = routing::news(service, run) {
            (news.to, news.primary, news.leased) = (to.to_string(), primary.to_string(), leased);
        }
        for region in service.manifest.regions.keys() {
            answers.entry(region.clone()).or_default().push(news.clone());
        }
    }
    answers
}

/// The records that agents in all regions serve for names with `steer: mesh-dns`.
fn served(fleet: &Fleet) -> v1::ServedNames {
    let names = fleet.services.values().flat_map(|service| {
        let run = service.current_run.as_ref().and_then(|run| fleet.runs.get(run));
        routing::served(service, run)
    });
    let mut answers = v1::ServedNames::default();
    for routing::ServedName { zone, record, sets, writer } in names {
        answers.writers.extend(writer.map(|routing::Writer { service, region }| v1::NameWriter {
            record: record.clone(),
            service: service.to_string(),
            region: region.to_string(),
        }));
        answers.names.push(v1::DnsName { zone, record, sets: sets.iter().map(Into::into).collect() });
    }
    answers
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;
    use crate::sessions::session::Listens;

    const EAST: &str = "us-east-1";

    #[test]
    fn only_agents_whose_answers_have_changed_are_asked_for_a_ping() {
        let served = v1::ServedNames { names: vec![v1::DnsName::default()], writers: Vec::new() };
        assert_eq!(nudged(&Answers { served, ..Answers::default() }), ["name-server"]);
        let steered = [(EAST.parse().expect("a region"), vec![v1::Steered::default()])].into();
        assert_eq!(nudged(&Answers { steered, ..Answers::default() }), ["checked-east"]);
        assert_eq!(nudged(&Answers::default()), [""; 0]);
    }

    fn nudged(after: &Answers) -> Vec<String> {
        let (outbound, _inbound) = mpsc::channel(8);
        let agents = [
            ("plain", EAST, Listens::default()),
            ("name-server", EAST, Listens { names: true, health_checks: false }),
            ("checked-east", EAST, Listens { names: false, health_checks: true }),
            ("checked-west", "us-west-2", Listens { names: false, health_checks: true }),
        ];
        let sessions = agents.map(|(agent, region, listens)| {
            let (agent, region) = (agent.parse().expect("a name"), region.parse().expect("a region"));
            Arc::new(Session::new(agent, region, String::new(), outbound.clone()).listening(listens))
        });
        nudge_concerned(&Answers::default(), after, || sessions.to_vec());
        sessions.iter().filter(|session| session.is_nudged()).map(|session| session.agent.to_string()).collect()
    }
}
