//! The leader's proposals about leases: revocations, fence proofs and lease peers. As with the engine, every command is
//! checked again when it is applied.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::controller::engine::{LeaderView, first_change};
use crate::controller::leases::LeaseTable;
use crate::controller::leases::fence_proof::{FenceStepStatus, ProofInput, ProofStatus, prove_fenced};
use crate::controller::leases::writer_designation::{DesignationStatus, designation_status};
use crate::lease::{FenceProof, LEASE_MAX, LEASE_PEERS_MAX, LeaseAck, LeaseTerms, MonotonicTime, WITNESS_PEERS_MAX};
use crate::manifest::{Fence, Fencing};
use crate::model::ids::{AgentId, Generation, RegionId, ServiceId};
use crate::model::time::Timestamp;
use crate::plan::{Direction, Plan, Step};
use crate::planner::plan_fence;
use crate::policy::progress::fence::{
    are_declared_fences_confirmed, is_fence_confirmed, is_preflight_done, is_source_demoted, needs_lease_expiry_proof,
    source_fence_steps, unanswered_fence, unfences_target_hook,
};
use crate::policy::progress::write_pause;
use crate::state::run::{ExecutionState, RequiredAction, Run, RunCause, RunState};
use crate::state::{AgentRecord, AuthorityState, ClusterState, Command, Service};

/// An agent that has been silent for this long is removed from the lease peer lists, so that the others can get a lease
/// extension without it. It gets no lease until it is back on them.
pub const LEASE_PEER_TIMEOUT: Duration = Duration::from_secs(60);

/// The commands that are due, and the time until more may be due.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseCommands {
    pub commands: Vec<Command>,
    pub recheck_in: Option<Duration>,
    /// What the proof of a fenced region still lacks, for people.
    pub missing: Vec<(ServiceId, RegionId, String)>,
}

/// The leader passes the result through [`crate::controller::evaluation::loss_recheck::check`] before it proposes
/// anything.
pub fn due(cluster: &ClusterState, view: &LeaderView, lease_table: &LeaseTable, now: MonotonicTime) -> LeaseCommands {
    let mut due = LeaseCommands::default();
    for (id, service) in &cluster.services {
        // For a service without leases, agents report only the emergency orders that they carried out.
        let leased = service.manifest.fence.is_leased();
        match lease_table.newer_generation(id, service, &cluster.agents) {
            None if leased => due.handle_designated_writer(cluster, view, lease_table, id, service, now),
            None => due.confirm(id, service, BTreeMap::new()),
            Some((generation, _))
                if service.newer_generation.as_ref().is_some_and(|recorded| recorded.generation >= generation) => {}
            Some((generation, agent)) => {
                due.commands.push(Command::RecordNewerGeneration { service: id.clone(), agent, generation });
                continue;
            }
        }
        if !leased {
            continue;
        }
        due.update_lease_peers(cluster, view, lease_table, id, service, now);
        due.prove_deferred_fences(cluster, lease_table, id, service, now);
        let run = service.current_run.as_ref().and_then(|run| cluster.runs.get(run));
        let moves = |run: &&Run| run.plan.kind.moves() && cluster.halt_reason(run, view.now).is_none();
        let Some(run) = run.filter(moves) else { continue };
        due.transition(cluster, view, lease_table, id, service, run, now);
    }
    due
}

impl LeaseCommands {
    #[expect(clippy::too_many_arguments, reason = "every service is evaluated")]
    fn transition(
        &mut self,
        cluster: &ClusterState,
        view: &LeaderView,
        lease_table: &LeaseTable,
        id: &ServiceId,
        service: &Service,
        run: &Run,
        now: MonotonicTime,
    ) {
        let region = if run.rollback.is_some() { &run.plan.to } else { &run.plan.from };
        let next_generation = run.generation();
        match service.authority.get(region).map(|authority| &authority.state) {
            Some(AuthorityState::Revoking { next_generation: revoked_at }) if *revoked_at == next_generation => {}
            Some(AuthorityState::Granted | AuthorityState::Revoking { .. }) if run.rollback.is_none() => {
                if let Some(call) = write_pause::awaited_call(service, run, view.now).filter(|it| it.until > view.now) {
                    self.recheck_at(Some(now.saturating_add(call.until.since(view.now))), now);
                    return;
                }
                let due = first_change::is_due(service, run, view) && is_preflight_done(run);
                if run.state == RunState::Running && run.plan.from != run.plan.to && due {
                    self.commands.push(Command::Revoke { run: run.id.clone() });
                }
                return;
            }
            _ => return,
        }
        let input = proof_input(cluster, lease_table, id, service, run, region, next_generation);
        let stuck = !can_be_fenced(run, region, view);
        let abandon_at = fence_abandoned_at(run, region, input.terms, view);
        match prove_fenced(&input, lease_table, now) {
            // Nothing is skipped while the region's agents carry out the fence. A fence that gets no response does not
            // count as in progress.
            ProofStatus::Proven(FenceProof::LeaseExpired { .. })
                if input.fence == FenceStepStatus::Unfenced
                    && !stuck
                    && view.now < abandon_at
                    && unanswered_fence(run).is_none() =>
            {
                self.recheck_at(Some(now.saturating_add(abandon_at.since(view.now))), now);
            }
            ProofStatus::Proven(proof) => self.prove(run, region, proof),
            ProofStatus::Waiting { .. } if stuck && service.manifest.fence.accepts_unfenced() => {
                self.prove(run, region, FenceProof::Accepted);
            }
            ProofStatus::Waiting { until, missing } => {
                self.recheck_at(until, now);
                self.missing.push((id.clone(), region.clone(), missing));
            }
        }
        if !stuck {
            self.recheck_in = Some(self.recheck_in.map_or(view.agent_timeout, |delay| delay.min(view.agent_timeout)));
        }
    }

    /// A person has named the active region as the writer.
    fn handle_designated_writer(
        &mut self,
        cluster: &ClusterState,
        view: &LeaderView,
        lease_table: &LeaseTable,
        id: &ServiceId,
        service: &Service,
        now: MonotonicTime,
    ) {
        if !service.is_writer_designated() {
            return;
        }
        let leader_for = view.now.since(view.leader_since);
        match designation_status(service, &cluster.agents, lease_table, LEASE_MAX, now) {
            DesignationStatus::Fenced(fenced) => self.confirm(id, service, fenced),
            // The region's agents may be writing, and may not have reported to this leader yet.
            DesignationStatus::RevokeOthers { .. } if leader_for < view.agent_timeout => {
                self.recheck_at(Some(now.saturating_add(view.agent_timeout.saturating_sub(leader_for))), now);
            }
            DesignationStatus::RevokeOthers { next_generation } => {
                self.commands.push(Command::RevokeOthers { service: id.clone(), next_generation })
            }
            DesignationStatus::Waiting { until, missing } => {
                self.recheck_at(until, now);
                self.missing.extend(missing.into_iter().map(|(region, reason)| (id.clone(), region, reason)));
            }
        }
    }

    /// Confirms the writer, and fences the databases of the other regions unless they are proven fenced: the person
    /// who named the writer may not have reached them.
    fn confirm(&mut self, id: &ServiceId, service: &Service, fenced: BTreeMap<RegionId, FenceProof>) {
        if !service.is_writer_designated() {
            return;
        }
        let fencing = &service.manifest.fence;
        let is_fenced = fencing.is_leased() && fencing.is_self_fencing();
        let others = service.other_regions().into_iter().filter(|_| !is_fenced);
        let fence_plans: Vec<Plan> = others.filter_map(|region| plan_fence(service, &region)).collect();
        self.commands.push(Command::ConfirmWriter { service: id.clone(), fence_proofs: fenced, fence_plans });
    }

    /// A region that was abandoned with a data-loss approval, and that only its own fence stops.
    fn prove_deferred_fences(
        &mut self,
        cluster: &ClusterState,
        lease_table: &LeaseTable,
        id: &ServiceId,
        service: &Service,
        now: MonotonicTime,
    ) {
        let runs = service
            .unfenced_regions()
            .filter_map(|(region, fence_run)| Some((region, cluster.runs.get(&fence_run.run)?)));
        for (region, run) in runs.filter(|(_, run)| needs_lease_expiry_proof(&run.plan)) {
            let input = deferred_proof_input(id, region, run.plan.generation, &cluster.agents, &service.manifest.fence);
            match prove_fenced(&input, lease_table, now) {
                ProofStatus::Proven(proof) => self.prove(run, region, proof),
                ProofStatus::Waiting { until, missing } => {
                    self.recheck_at(until, now);
                    self.missing.push((id.clone(), region.clone(), missing));
                }
            }
        }
    }

    fn prove(&mut self, run: &Run, region: &RegionId, proof: FenceProof) {
        self.commands.push(Command::ProveFenced { run: run.id.clone(), region: region.clone(), proof });
    }

    fn update_lease_peers(
        &mut self,
        cluster: &ClusterState,
        view: &LeaderView,
        lease_table: &LeaseTable,
        id: &ServiceId,
        service: &Service,
        now: MonotonicTime,
    ) {
        let desired = desired_peers(cluster, view, service);
        let Some(newest) = service.lease_peers.last().filter(|list| list.members == desired) else {
            if !desired.is_empty() {
                self.commands.push(Command::SetLeasePeers { service: id.clone(), members: desired });
            }
            return;
        };
        let uses = |agent: &AgentId, version: u64| may_use(cluster, lease_table, id, service, agent, version);
        let older = service.lease_peers.iter().filter(|list| list.version != newest.version);
        let unused = older.filter(|list| !list.members.iter().any(|agent| uses(agent, list.version)));
        let mut unused: Vec<u64> = unused.map(|list| list.version).collect();
        if let Some(merged) = &service.merged_lease_peers {
            let is_used = match merged.peers_unknown {
                true => cluster.agents.keys().any(|agent| uses(agent, merged.version)),
                false => merged.members.iter().any(|agent| uses(agent, merged.version)),
            };
            unused.extend((!is_used).then_some(merged.version));
        }
        if service.lease_peers.len() > 1 || service.merged_lease_peers.is_some() {
            self.recheck_at(Some(now.saturating_add(LEASE_PEER_TIMEOUT)), now);
        }
        let retire = |version| Command::RetireLeasePeers { service: id.clone(), version };
        self.commands.extend(unused.into_iter().map(retire));
    }

    fn recheck_at(&mut self, until: Option<MonotonicTime>, now: MonotonicTime) {
        let Some(until) = until else { return };
        let remaining = until.saturating_sub(now).max(Duration::from_millis(1));
        self.recheck_in = Some(self.recheck_in.map_or(remaining, |delay| delay.min(remaining)));
    }
}

/// Whether the agent may still use the lease peer list of this version, which includes it. It may not once it has
/// received a newer list with its current write lease.
fn may_use(
    cluster: &ClusterState,
    lease_table: &LeaseTable,
    id: &ServiceId,
    service: &Service,
    agent: &AgentId,
    version: u64,
) -> bool {
    let region = cluster.agents.get(agent).map(|record| &record.region);
    let authority = region.and_then(|region| service.authority.get(region));
    let Some(authority) = authority.filter(|authority| authority.state.may_write()) else { return false };
    let knows_newer = |ack: &LeaseAck| ack.min_generation >= authority.generation && ack.peers_version > version;
    !lease_table.last_ack(id, agent).is_some_and(|acked| knows_newer(&acked.ack))
}

/// The region that the run has to fence, as the leader knows it.
pub fn proof_input<'a>(
    cluster: &ClusterState,
    lease_table: &LeaseTable,
    id: &'a ServiceId,
    service: &Service,
    run: &Run,
    region: &'a RegionId,
    next_generation: Generation,
) -> ProofInput<'a> {
    let fencing = &service.manifest.fence;
    let forward = run.rollback.is_none();
    let fence = match source_fence_steps(&run.plan).next() {
        // A database that was never promoted is still a replica, and an abort is refused once a promotion may have been
        // sent.
        _ if !forward && has_promotion(run) => FenceStepStatus::Fenced,
        _ if !forward => rollback_fence_status(run),
        None => FenceStepStatus::NoSteps,
        Some(_) if is_fence_confirmed(run) => FenceStepStatus::Fenced,
        Some(_) => FenceStepStatus::Unfenced,
    };
    let never_unfenced = !forward && has_promotion(run);
    // A proxy that is still open leads to a database in recovery. A watchdog may stop another writer.
    let is_proxy_harmless = forward
        && fencing.fences.iter().all(|fence| matches!(fence, Fence::LeaseEndpoint { .. }))
        && !service.manifest.copies_data()
        && is_source_demoted(run);
    let dead_man = if never_unfenced || is_proxy_harmless { Some(Duration::ZERO) } else { fencing.dead_man_reaction() };
    ProofInput {
        service: id,
        region,
        next_generation,
        holders: holders(cluster, service, region),
        peer_lists: promiser_sets(service, region, &cluster.agents, |agent| cluster.retired.contains_key(agent)),
        terms: service.lease_terms(),
        dead_man,
        fence,
        needs_agent: if forward {
            !are_declared_fences_confirmed(run, fencing)
        } else {
            fence == FenceStepStatus::Unfenced
        },
        may_have_lease: lease_table.may_have_lease(id, region),
    }
}

/// The proof input for a region that was abandoned with a data-loss approval. The lease peers of that time are no
/// longer known, so every agent that may have held or extended a lease there must confirm its expiry.
pub fn deferred_proof_input<'a>(
    service: &'a ServiceId,
    region: &'a RegionId,
    next_generation: Generation,
    agents: &BTreeMap<AgentId, AgentRecord>,
    fencing: &Fencing,
) -> ProofInput<'a> {
    let (local, remote): (Vec<_>, Vec<_>) = agents.iter().partition(|(_, record)| record.region == *region);
    ProofInput {
        service,
        region,
        next_generation,
        holders: local.into_iter().map(|(agent, _)| agent.clone()).collect(),
        peer_lists: remote.into_iter().map(|(agent, _)| BTreeSet::from([agent.clone()])).collect(),
        terms: LeaseTerms { length: LEASE_MAX, margin: fencing.margin },
        dead_man: fencing.dead_man_reaction(),
        fence: FenceStepStatus::NoSteps,
        needs_agent: false,
        may_have_lease: true,
    }
}

/// The fence state of a target that the run unfenced and has to fence again.
fn rollback_fence_status(run: &Run) -> FenceStepStatus {
    let mut steps = run.plan.steps.iter().filter(|step| unfences_target_hook(&run.plan, step)).peekable();
    if steps.peek().is_none() {
        return FenceStepStatus::NoSteps;
    }
    let is_fenced = |step: &Step| match run.work(&step.id, Direction::Undo) {
        // Only two people can skip it.
        Some(undo) => matches!(undo.state, ExecutionState::Done | ExecutionState::Skipped { .. }),
        None => run.work(&step.id, Direction::Forward).is_some_and(|work| work.intents.is_empty()),
    };
    if steps.all(is_fenced) { FenceStepStatus::Fenced } else { FenceStepStatus::Unfenced }
}

/// The agents of the region that may have had a lease since it was granted: all that were on a list.
fn holders(cluster: &ClusterState, service: &Service, region: &RegionId) -> BTreeSet<AgentId> {
    let is_local = |agent: &&AgentId| cluster.agents.get(*agent).is_some_and(|record| record.region == *region);
    let Some(merged) = &service.merged_lease_peers else {
        return service.lease_peers.iter().flat_map(|list| &list.members).filter(is_local).cloned().collect();
    };
    if merged.peers_unknown {
        return cluster.agents.keys().filter(is_local).cloned().collect();
    }
    service.lease_peers.iter().flat_map(|list| &list.members).chain(&merged.members).filter(is_local).cloned().collect()
}

/// Sets of agents such that, once one agent of each set refuses its promise, no lease peer list of `region` can give a
/// lease extension.
pub fn promiser_sets(
    service: &Service,
    region: &RegionId,
    agents: &BTreeMap<AgentId, AgentRecord>,
    is_retired: impl Fn(&AgentId) -> bool,
) -> Vec<BTreeSet<AgentId>> {
    let remote = |members: &BTreeSet<AgentId>| -> BTreeSet<AgentId> {
        let is_local = |agent: &AgentId| agents.get(agent).is_some_and(|record| record.region == *region);
        members.iter().filter(|agent| !is_local(agent) && !is_retired(agent)).cloned().collect()
    };
    let mut promiser_sets: Vec<BTreeSet<AgentId>> =
        service.lease_peers.iter().map(|list| remote(&list.members)).collect();
    let Some(merged) = &service.merged_lease_peers else { return promiser_sets };
    let all = if merged.peers_unknown { agents.keys().cloned().collect() } else { merged.members.clone() };
    match remote(&merged.common) {
        // Nobody knows which of the agents were on one list.
        common if common.is_empty() => {
            promiser_sets.extend(remote(&all).into_iter().map(|agent| BTreeSet::from([agent])));
        }
        common => promiser_sets.push(common),
    }
    promiser_sets
}

/// Can the steps that fence the region still be carried out there, or are they done?
fn can_be_fenced(run: &Run, region: &RegionId, view: &LeaderView) -> bool {
    if matches!(&run.state, RunState::Blocked { need: RequiredAction::LossApproval { .. }, .. }) {
        return false;
    }
    let is_recent = |last| view.now.since(last) < view.agent_timeout;
    let mut agents = view.agents.values().filter(|agent| agent.region == *region);
    agents.any(|agent| is_recent(agent.last_seen)) || view.now.since(view.leader_since) < view.agent_timeout
}

/// When the fence counts as abandoned, unless an agent of the region is seen before then. An automatic failover leaves
/// a region that was seen down, so it waits for a silent agent no longer than a lease lasts.
fn fence_abandoned_at(run: &Run, region: &RegionId, terms: LeaseTerms, view: &LeaderView) -> Timestamp {
    let silence = match run.cause {
        RunCause::Automatic { .. } if run.rollback.is_none() => terms.expiry_wait().min(view.agent_timeout),
        RunCause::Automatic { .. } | RunCause::Manual | RunCause::OverrideFreeze { .. } => view.agent_timeout,
    };
    let last_seen = view.agents.values().filter(|agent| agent.region == *region).map(|agent| agent.last_seen);
    last_seen.max().unwrap_or_default().max(view.leader_since).plus(silence)
}

fn has_promotion(run: &Run) -> bool {
    run.plan.steps.iter().any(|step| step.action.is_promotion())
}

/// All agents that matter to the service, except those that have long been silent. The first list includes those too.
fn desired_peers(cluster: &ClusterState, view: &LeaderView, service: &Service) -> BTreeSet<AgentId> {
    let is_connected = |agent: &AgentId| {
        view.agents.get(agent).is_some_and(|presence| view.now.since(presence.last_seen) < view.agent_timeout)
    };
    let Some(newest) = service.lease_peers.last() else {
        let (present, absent): (Vec<_>, Vec<_>) = cluster.agents.keys().partition(|agent| is_connected(agent));
        return select_peers(cluster, service, present.into_iter().chain(absent));
    };
    let is_established = view.now.since(view.leader_since) >= LEASE_PEER_TIMEOUT;
    let has_timed_out = |agent: &AgentId| {
        view.agents.get(agent).map_or(is_established, |presence| {
            is_established && view.now.since(presence.last_seen) >= LEASE_PEER_TIMEOUT
        })
    };
    let retained = newest.members.iter().filter(|agent| !has_timed_out(agent));
    let added = cluster.agents.keys().filter(|agent| !newest.members.contains(*agent) && is_connected(agent));
    select_peers(cluster, service, retained.chain(added))
}

/// One agent of each region in turn, those of the service first, until the list is full. In a region the first of `agents` go
/// first.
fn select_peers<'f>(
    cluster: &ClusterState,
    service: &Service,
    agents: impl Iterator<Item = &'f AgentId>,
) -> BTreeSet<AgentId> {
    let mut chosen = BTreeMap::new();
    let mut count_by_region: BTreeMap<&RegionId, usize> = BTreeMap::new();
    for agent in agents {
        let Some(region) = cluster.agents.get(agent).map(|record| &record.region) else { continue };
        let nth = count_by_region.entry(region).or_default();
        let is_witness = !service.manifest.regions.contains_key(region);
        if !is_witness || *nth < WITNESS_PEERS_MAX {
            chosen.insert((*nth, is_witness, region), agent);
        }
        *nth += 1;
    }
    chosen.into_values().take(LEASE_PEERS_MAX).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{EAST, WEST, at, cluster, region, service, start, view};
    use crate::model::ids::RunId;
    use crate::state::evaluation::Conclusion;
    use crate::state::evaluation::record::EvaluationRecord;

    #[test]
    fn an_automatic_failover_waits_for_a_silent_region_no_longer_than_its_leases_last() {
        let cluster = cluster();
        let Command::StartRun { plan, plan_hash, .. } = start(&cluster, WEST) else { panic!("a start") };
        let leader_view = view(&cluster, at(100), &[]);
        let after = |cause: &RunCause, seconds: u64| {
            let id = RunId::new("shop-g1").expect("a name");
            let run = Run::new(id, &plan, plan_hash, "mesh", cause, at(100));
            let terms = LeaseTerms { length: Duration::from_secs(seconds), margin: Duration::from_millis(500) };
            fence_abandoned_at(&run, &region(EAST), terms, &leader_view).since(at(100))
        };
        let evaluation = EvaluationRecord {
            service: service("shop"),
            at: at(100),
            regions: BTreeMap::new(),
            rules: Vec::new(),
            conclusion: Conclusion::NoAction { text: String::new() },
            next_evaluation_at: None,
        };
        let automatic = RunCause::Automatic { evaluation: Box::new(evaluation) };
        assert_eq!(after(&automatic, 2), Duration::from_millis(2_520));
        assert_eq!(after(&automatic, 15), leader_view.agent_timeout);
        assert_eq!(after(&RunCause::Manual, 2), leader_view.agent_timeout, "people may move a region that is well");
    }
}
