//! Write authority by leases: how it ends, how that is proven, and what follows. The agents' sides are [`LeaseHolder`]s.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::controller::evaluation::tests::harness::{health, healthy, lag};
use crate::controller::evaluation::{Conclusion, EvaluationRecord, loss_recheck};
use crate::controller::leases::{LeaseTable, due};
use crate::health::{Evidence, FailurePattern, HealthStatus, Observation, RegionHealth};
use crate::lease::{ClockReading, FenceProof, LEASE_MAX, Lease, LeaseHolder, LeasePeers, LeaseUpdate};
use crate::manifest::{AutomaticMode, Fence, Fencing, LossPolicy};
use crate::model::ids::AgentId;
use crate::plan::job::Job;
use crate::plan::{PredictedLoss, ResourceStep};
use crate::state::run::RunCause;

const SECOND: Duration = Duration::from_secs(1);

/// A mesh whose service has leases, with its agents' sides of them.
struct Mesh {
    cluster: ClusterState,
    lease_table: LeaseTable,
    holders: BTreeMap<AgentId, LeaseHolder>,
    /// Regions whose agents can neither send nor receive.
    partitioned: Vec<&'static str>,
    /// Agents accept jobs and never report an outcome.
    unresponsive: bool,
    /// Agents that have more to do than others.
    busy: BTreeSet<AgentId>,
    /// Agents whose hosts were replaced.
    replaced_agents: BTreeSet<AgentId>,
    second: u64,
    leader: Leader,
}

/// What the leader knows of the east and of its replica.
#[derive(Default)]
struct Leader {
    since: u64,
    east: Option<RegionHealth>,
    lags: Vec<Observation>,
    /// How often its final check of the loss has stopped a proof.
    stopped: usize,
}

fn fences(dead_man: bool) -> Vec<Fence> {
    if dead_man { vec![Fence::LeaseEndpoint { reaction: 5 * SECOND }] } else { vec![Fence::PostgresqlReadOnly] }
}

impl Mesh {
    fn new(fences: Vec<Fence>, loss: LossPolicy) -> Self {
        Self::with_cluster(cluster(), fences, loss)
    }

    fn with_cluster(mut cluster: ClusterState, fences: Vec<Fence>, loss: LossPolicy) -> Self {
        let leased = cluster.services.get_mut(&service("shop")).expect("it was applied");
        leased.manifest.fence = Fencing { fences, ..Fencing::default() };
        leased.manifest.policy.loss = loss;
        let holders = cluster.agents.keys().map(|agent| (agent.clone(), LeaseHolder::default())).collect();
        let lease_table = LeaseTable::elected(SECOND);
        let (partitioned, unresponsive, busy, replaced_agents) = (Vec::new(), false, BTreeSet::new(), BTreeSet::new());
        let mut mesh = Self {
            cluster,
            lease_table,
            holders,
            partitioned,
            unresponsive,
            busy,
            replaced_agents,
            second: 1,
            leader: Leader::default(),
        };
        mesh.run_until(20, |_| false);
        mesh
    }

    fn stamp(&self) -> ClockReading {
        let now = Duration::from_secs(self.second);
        ClockReading { boottime: now, monotonic: now, realtime: now }
    }

    /// One second: renewals and acknowledgements, then what is due, then the agents' work.
    fn tick(&mut self) {
        self.second += 1;
        let (now, mono) = (self.stamp(), Duration::from_secs(self.second));
        let mut view = view(&self.cluster, at(self.second), &self.partitioned);
        view.agents.retain(|agent, _| !self.replaced_agents.contains(agent));
        view.agents
            .iter_mut()
            .filter(|(agent, _)| self.busy.contains(*agent))
            .for_each(|(_, presence)| presence.load = 9);
        let id = service("shop");
        for (agent, holder) in &mut self.holders {
            if !view.agents.contains_key(agent) {
                continue;
            }
            let service = &self.cluster.services[&id];
            if let Some(update) = self.lease_table.lease_update(&id, service, agent, &self.cluster.agents, mono) {
                holder.handle_update(&update, now, now);
            }
            self.lease_table.record_ack(&id, agent, holder.ack(now), mono);
        }
        self.lease_table.take_over(self.cluster.services.iter());
        let mut commands = engine::next(&self.cluster, &view);
        let mut due = due::due(&self.cluster, &view, &self.lease_table, mono);
        let (leader, unchecked) = (&mut self.leader, due.commands.clone());
        let evidence = Evidence::new(view.now, at(leader.since), BTreeMap::new(), leader.lags.clone());
        let region_health = |_: &_| leader.east.iter().map(|east| (region(EAST), east.clone())).collect();
        loss_recheck::check_with(&self.cluster, &evidence, &mut due, region_health);
        leader.stopped += usize::from(due.commands != unchecked);
        commands.extend(due.commands);
        for command in commands {
            let reply = self.cluster.apply(at(self.second), &command).reply;
            assert!(!matches!(reply, Reply::Refused(_)), "{command:?} was proposed and refused: {reply:?}");
        }
        if !self.unresponsive {
            self.work(&view, now);
        }
        let unfenced = self.cluster.services[&id].manifest.fence.accepts_unfenced();
        let writers = self.regions_with_lease();
        assert!(writers.len() < 2 || unfenced, "two regions have a write lease: {writers:?}");
    }

    /// The connected agents execute the open intents. A step that enables writes waits for its agent's write lease.
    fn work(&mut self, view: &engine::LeaderView, now: ClockReading) {
        let open: Vec<(RunId, Job, AgentId)> = self
            .cluster
            .runs
            .values()
            .flat_map(|run| run.open_intents().map(move |(step, direction, intent)| (run, step, direction, intent)))
            .filter_map(|(run, step, direction, intent)| {
                let job = engine::job(&self.cluster, &run.id, &step.id, direction, at(self.second))?;
                Some((run.id.clone(), job, intent.agent.clone()))
            })
            .collect();
        for (run, job, agent) in open {
            let Some(holder) = self.holders.get(&agent).filter(|_| view.agents.contains_key(&agent)) else { continue };
            if job.action.enables_writes() && holder.permits_call(job.token.generation, 5 * SECOND, now).is_err() {
                continue;
            }
            // Nothing can confirm that a dead region's last writes have arrived.
            let source_unreachable =
                matches!(job.action, Action::Resource(ResourceStep::Rds(RdsStep::AwaitCaughtUp { .. })))
                    && self.partitioned.contains(&EAST);
            let result = if source_unreachable { OutcomeResult::Refused { retry: false } } else { OutcomeResult::Done };
            let (step, direction, seq) = (job.step, job.direction, job.token.intent);
            let finish_command = Command::FinishIntent { run, step, direction, seq, outcome: outcome(result) };
            assert_accepted(&mut self.cluster, at(self.second), &finish_command);
        }
    }

    fn run_until(&mut self, seconds: u64, done: impl Fn(&ClusterState) -> bool) -> bool {
        for _ in 0..seconds {
            if done(&self.cluster) {
                return true;
            }
            self.tick();
        }
        done(&self.cluster)
    }

    fn regions_with_lease(&self) -> Vec<&str> {
        let now = self.stamp();
        let has_lease = |region_name: &str| {
            self.holders.iter().any(|(agent, holder)| {
                self.cluster.agents[agent].region.as_str() == region_name && holder.active_lease(now).is_some()
            })
        };
        [EAST, WEST].into_iter().filter(|region_name| has_lease(region_name)).collect()
    }

    fn start(&mut self) {
        let command = start(&self.cluster, WEST);
        assert_accepted(&mut self.cluster, at(self.second), &command);
    }

    fn state(&self, region_name: &str) -> AuthorityState {
        self.cluster.services[&service("shop")].authority[&region(region_name)].state.clone()
    }
}

fn has_ended(cluster: &ClusterState) -> bool {
    cluster.services[&service("shop")].current_run.is_none()
}

fn is_blocked(cluster: &ClusterState) -> bool {
    cluster.runs.values().any(|run| matches!(run.state, RunState::Blocked { .. }))
}

#[test]
fn agents_of_the_region_that_may_write_have_leases_and_no_others() {
    let mesh = Mesh::new(fences(true), LossPolicy::Block);
    assert_eq!(mesh.regions_with_lease(), [EAST]);
}

#[test]
fn a_fence_that_is_added_after_a_run_gives_leases_to_the_agents_that_carried_it_out() {
    let mut cluster = cluster();
    let plan = crate::planner::plan_traffic_setup(&cluster.services[&service("shop")]).expect("a plan");
    let generation = plan.generation;
    let mut start_command = start(&cluster, WEST);
    let Command::StartRun { plan: started, .. } = &mut start_command else { panic!("a start") };
    **started = plan;
    assert_accepted(&mut cluster, at(1), &start_command);
    let second = run_until_idle(&mut cluster, 2, &[], &mut all_done);

    let stored = &cluster.services[&service("shop")];
    let (mut manifest, expected_version) = (Box::new(stored.manifest.clone()), stored.version);
    manifest.fence = Fencing { fences: fences(true), ..Fencing::default() };
    let (source, by) = (String::new(), "ann".to_owned());
    assert_accepted(&mut cluster, at(second), &Command::ApplyManifest { manifest, source, by, expected_version });
    let east = &cluster.services[&service("shop")].authority[&region(EAST)];
    assert_eq!((&east.state, east.generation), (&AuthorityState::Granted, generation), "their floor is the run's");
}

#[test]
fn a_planned_move_grants_once_every_old_agent_released_its_lease_and_the_fence_was_confirmed() {
    let mut mesh = Mesh::new(fences(false), LossPolicy::Block);
    mesh.start();
    assert!(mesh.run_until(200, has_ended), "{:?}", run(&mesh.cluster).state);
    assert!(
        matches!(mesh.state(EAST), AuthorityState::Proven { proof: FenceProof::Fenced { agents }, .. } if agents.len() == 2)
    );
    assert_eq!(mesh.state(WEST), AuthorityState::Granted);
    assert_eq!(mesh.regions_with_lease(), [WEST]);
}

#[test]
fn a_dead_region_is_failed_over_automatically_once_its_lease_has_ended_if_the_loss_is_accepted() {
    let mut mesh = Mesh::new(fences(true), LossPolicy::Accept);
    mesh.partitioned.push(EAST);
    mesh.start();
    assert!(mesh.run_until(200, has_ended), "{:#?}", run(&mesh.cluster).timeline);
    assert_eq!(run(&mesh.cluster).state, RunState::Done);
    assert!(matches!(mesh.state(EAST), AuthorityState::Proven { proof: FenceProof::LeaseExpired { .. }, .. }));
}

#[test]
fn a_loss_that_nobody_accepted_blocks_the_run_although_the_region_is_fenced() {
    let mut mesh = Mesh::new(fences(true), LossPolicy::Block);
    mesh.partitioned.push(EAST);
    mesh.start();
    assert!(mesh.run_until(200, is_blocked));
    mesh.run_until(30, |_| false);
    assert!(matches!(mesh.state(EAST), AuthorityState::Proven { .. }));
    assert!(matches!(run(&mesh.cluster).state, RunState::Blocked { need: RequiredAction::LossApproval { .. }, .. }));
    enroll(&mut mesh.cluster);
    for key in ["k1", "k2"] {
        assert_accepted(&mut mesh.cluster, at(mesh.second), &approve(key));
    }
    assert!(mesh.run_until(200, has_ended), "{:?}", run(&mesh.cluster).state);
}

/// A failover has started at second 21, while the replica was 2 s behind. The objective is 30 s.
fn started_with_a_small_loss(policy: LossPolicy) -> Mesh {
    let mut mesh = Mesh::new(fences(true), policy);
    let mut command = start(&mesh.cluster, WEST);
    let Command::StartRun { loss, .. } = &mut command else { panic!("a start") };
    let (observer, signal, measured_at) = ("west-a".to_owned(), String::new(), at(mesh.second));
    *loss = Some(PredictedLoss::Lag { lag: 2 * SECOND, age: Duration::ZERO, observer, signal, measured_at });
    assert_accepted(&mut mesh.cluster, at(mesh.second), &command);
    mesh
}

/// The run is paused for ten minutes, in which the east writes. Then the east's agents are lost, and the run is resumed.
fn resumed_late(policy: LossPolicy) -> Mesh {
    let mut mesh = started_with_a_small_loss(policy);
    assert_accepted(&mut mesh.cluster, at(mesh.second), &Command::Pause { run: run_id(), by: "ann".to_owned() });
    mesh.run_until(600, |_| false);
    assert_eq!(mesh.regions_with_lease(), [EAST]);
    mesh.partitioned.push(EAST);
    assert_accepted(&mut mesh.cluster, at(mesh.second), &Command::Resume { run: run_id(), by: "ann".to_owned() });
    mesh
}

fn down_since(second: u64) -> RegionHealth {
    health(HealthStatus::Down, FailurePattern::Outage, Some(second))
}

fn make_automatic(mesh: &mut Mesh) {
    let evaluation = EvaluationRecord {
        service: service("shop"),
        at: at(mesh.second),
        regions: BTreeMap::new(),
        rules: Vec::new(),
        conclusion: Conclusion::Failover { to: region(WEST), mode: AutomaticMode::Full },
        next_evaluation_at: None,
    };
    mesh.cluster.runs.get_mut(&run_id()).expect("the run").cause =
        RunCause::Automatic { evaluation: Box::new(evaluation) };
}

fn assert_needs_loss_approval(mut mesh: Mesh, case: &str) {
    mesh.run_until(200, has_ended);
    let run = run(&mesh.cluster);
    assert!(
        matches!(run.state, RunState::Blocked { need: RequiredAction::LossApproval { .. }, .. }),
        "{case}: {:?}",
        run.state
    );
    assert!(!run.loss.is_within(500 * SECOND), "{case}: people are shown {:?}", run.loss);
    assert!(matches!(mesh.state(EAST), AuthorityState::Proven { .. }), "{case}: the east is closed all the same");
    assert_eq!(mesh.regions_with_lease(), [""; 0], "{case}");
}

fn assert_continues_immediately(mut mesh: Mesh, case: &str) {
    assert!(mesh.run_until(200, has_ended), "{case}: {:?}", run(&mesh.cluster).state);
    assert!(
        matches!(mesh.state(EAST), AuthorityState::Proven { proof: FenceProof::LeaseExpired { .. }, .. }),
        "{case}"
    );
    assert_eq!((mesh.regions_with_lease(), mesh.leader.stopped), (vec![WEST], 0), "{case}");
}

#[test]
fn a_run_that_was_paused_for_long_needs_approval_unless_a_small_loss_is_measured_again() {
    let unknown = RegionHealth { health: HealthStatus::Unknown, ..healthy() };
    for east in [None, Some(unknown), Some(healthy()), Some(down_since(620))] {
        for lags in [Vec::new(), vec![lag("shop", 610, 590 * SECOND)]] {
            for automatic in [false, true] {
                let mut mesh = resumed_late(LossPolicy::Block);
                if automatic {
                    make_automatic(&mut mesh);
                }
                (mesh.leader.east, mesh.leader.lags) = (east.clone(), lags.clone());
                assert_needs_loss_approval(mesh, &format!("{east:?}, {} lags, automatic: {automatic}", lags.len()));
            }
        }
    }
    let mut mesh = resumed_late(LossPolicy::Block);
    (mesh.leader.east, mesh.leader.lags) = (Some(down_since(620)), vec![lag("shop", 610, 2 * SECOND)]);
    assert_continues_immediately(mesh, "the replica has kept up");
    assert_continues_immediately(resumed_late(LossPolicy::Accept), "the manifest accepts any loss");
}

#[test]
fn a_new_leader_waits_for_measurements_before_it_requests_approval() {
    let mut mesh = resumed_late(LossPolicy::Block);
    while mesh.leader.stopped < 3 {
        assert!(mesh.second < 700, "no proof was stopped");
        mesh.leader.since = mesh.second;
        mesh.tick();
    }
    assert!(matches!(mesh.state(EAST), AuthorityState::Revoking { .. }));
    (mesh.leader.east, mesh.leader.lags) = (Some(down_since(620)), vec![lag("shop", 610, 2 * SECOND)]);
    mesh.leader.stopped = 0;
    assert_continues_immediately(mesh, "the agents have reported");
}

#[test]
fn a_leader_without_measurements_continues_if_the_region_was_down_when_the_run_started() {
    let mut mesh = resumed_late(LossPolicy::Block);
    mesh.leader.east = Some(down_since(15));
    assert_continues_immediately(mesh, "it is the same outage");

    let mut mesh = started_with_a_small_loss(LossPolicy::Block);
    make_automatic(&mut mesh);
    mesh.partitioned.push(EAST);
    // No leader for longer than the objective.
    mesh.second += 40;
    mesh.leader.since = mesh.second;
    assert_continues_immediately(mesh, "an automatic run, and a new leader that has no health data");
}

#[test]
fn the_loss_of_a_run_that_is_blocked_for_another_step_is_measured_again_too() {
    let mut mesh = resumed_late(LossPolicy::Block);
    assert!(mesh.run_until(50, |cluster| cluster.services[&service("shop")].revoking_region().is_some()));
    let blocked = mesh.cluster.runs.get_mut(&run_id()).expect("the run");
    let step = blocked.plan.steps.last().expect("a step").id.clone();
    blocked.state = RunState::Blocked { reason: "it failed".to_owned(), need: RequiredAction::Decision { step } };
    assert!(mesh.run_until(100, |cluster| cluster.services[&service("shop")].revoking_region().is_none()));
    assert!(!run(&mesh.cluster).loss.is_within(500 * SECOND), "{:?}", run(&mesh.cluster).loss);
}

#[test]
fn without_a_dead_man_fence_a_dead_region_waits_for_two_people() {
    let mut mesh = Mesh::new(fences(false), LossPolicy::Accept);
    mesh.partitioned.push(EAST);
    mesh.start();
    mesh.run_until(300, |_| false);
    assert!(matches!(run(&mesh.cluster).state, RunState::Blocked { need: RequiredAction::LossApproval { .. }, .. }));
    assert!(matches!(mesh.state(EAST), AuthorityState::Revoking { .. }), "no time closes it");
}

/// A proxy in front of the application, and a hook that stops what writes beside it.
fn both_kinds() -> Vec<Fence> {
    vec![Fence::LeaseEndpoint { reaction: 30 * SECOND }, Fence::Hook { name: "stop-batch".to_owned() }]
}

#[test]
fn a_planned_move_waits_for_every_fence_and_its_reaction() {
    let mut mesh = Mesh::new(both_kinds(), LossPolicy::Accept);
    mesh.start();
    let is_revoking = |cluster: &ClusterState| {
        matches!(cluster.services[&service("shop")].authority[&region(EAST)].state, AuthorityState::Revoking { .. })
    };
    assert!(mesh.run_until(50, is_revoking));
    mesh.run_until(30, |_| false);
    assert!(is_revoking(&mesh.cluster), "the proxies may have sessions open for 30 s");
    assert!(mesh.run_until(200, has_ended), "{:?}", run(&mesh.cluster).state);
    assert_eq!(mesh.state(WEST), AuthorityState::Granted);
}

#[test]
fn the_end_of_a_dead_regions_lease_does_not_replace_its_hook() {
    let mut cluster = cluster();
    cluster.services.get_mut(&service("shop")).expect("it was applied").manifest.resources.clear();
    let mut mesh = Mesh::with_cluster(cluster, both_kinds(), LossPolicy::Accept);
    mesh.partitioned.push(EAST);
    mesh.start();
    mesh.run_until(300, |_| false);
    assert!(matches!(run(&mesh.cluster).state, RunState::Blocked { need: RequiredAction::LossApproval { .. }, .. }));
    assert!(matches!(mesh.state(EAST), AuthorityState::Revoking { .. }), "the batch jobs may go on writing");
    let (id, region) = (run_id(), region(EAST));
    let proof = FenceProof::LeaseExpired { waited: 100 * SECOND, promises: Default::default() };
    let prove = Command::ProveFenced { run: id, region, proof };
    assert_eq!(assert_refused(&mut mesh.cluster, at(mesh.second), &prove), RefusalCode::Precondition);
}

#[test]
fn a_region_counts_as_fenced_if_the_manifest_accepts_no_fence() {
    let mut mesh = Mesh::new(vec![Fence::Unfenced], LossPolicy::Accept);
    mesh.partitioned.push(EAST);
    mesh.start();
    assert!(mesh.run_until(200, has_ended), "{:?}", run(&mesh.cluster).state);
    assert!(matches!(mesh.state(EAST), AuthorityState::Proven { proof: FenceProof::Accepted, .. }));
}

#[test]
fn an_agent_that_was_replaced_is_not_waited_for_once_its_lease_has_ended() {
    let mut mesh = Mesh::new(fences(false), LossPolicy::Block);
    mesh.replaced_agents.insert(crate::fixtures::agent("east-b"));
    mesh.holders.insert(crate::fixtures::agent("east-c"), LeaseHolder::default());
    let replaced = Command::RegisterAgent { agent: crate::fixtures::agent("east-c"), region: region(EAST) };
    assert_accepted(&mut mesh.cluster, at(mesh.second), &replaced);
    mesh.run_until(100, |_| false);
    mesh.start();
    assert!(mesh.run_until(200, has_ended), "{:#?}", run(&mesh.cluster).timeline);
    assert_eq!(run(&mesh.cluster).state, RunState::Done, "no approval is needed");
    assert!(matches!(mesh.state(EAST), AuthorityState::Proven { proof: FenceProof::Fenced { .. }, .. }));
}

/// The host of an agent is replaced, under a new name.
fn replace(mesh: &mut Mesh, old: &str, new: &str) {
    let (old, new) = (crate::fixtures::agent(old), crate::fixtures::agent(new));
    let region = mesh.cluster.agents[&old].region.clone();
    mesh.replaced_agents.insert(old);
    mesh.holders.insert(new.clone(), LeaseHolder::default());
    assert_accepted(&mut mesh.cluster, at(mesh.second), &Command::RegisterAgent { agent: new, region });
    mesh.run_until(70, |_| false);
}

fn retire(mesh: &mut Mesh, agent: &str) {
    let agent = crate::fixtures::agent(agent);
    mesh.holders.remove(&agent);
    assert_accepted(&mut mesh.cluster, at(mesh.second), &Command::RetireAgent { agent, by: "ann".to_owned() });
}

#[test]
fn agents_can_be_replaced_without_end_if_the_old_ones_are_retired() {
    let mut mesh = Mesh::new(fences(true), LossPolicy::Accept);
    let mut present = ["east-a", "east-b", "west-a", "west-b"].map(str::to_owned);
    for nth in 0..20 {
        let old = &mut present[nth % 4];
        let new = format!("{}-{nth}", &old[..6]);
        replace(&mut mesh, old, &new);
        retire(&mut mesh, old);
        *old = new;
        mesh.run_until(5, |_| false);
        assert_eq!(
            mesh.cluster.services[&service("shop")].lease_peers.len(),
            1,
            "nothing waits for those that are gone"
        );
        assert_eq!([EAST, WEST].map(|region_name| peer_count(&mesh.cluster, region_name)), [2, 2]);
    }
    mesh.partitioned.push(EAST);
    mesh.start();
    assert!(mesh.run_until(200, has_ended), "{:#?}", run(&mesh.cluster).timeline);
    assert_eq!(run(&mesh.cluster).state, RunState::Done);
}

#[test]
fn a_region_keeps_writing_and_can_be_left_however_often_its_agents_are_replaced() {
    let mut mesh = Mesh::new(fences(true), LossPolicy::Accept);
    let mut old = "east-a".to_owned();
    for nth in 0..20 {
        let new = format!("east-{nth}");
        replace(&mut mesh, &old, &new);
        let agent = crate::fixtures::agent(&new);
        assert!(
            mesh.holders[&agent].active_lease(mesh.stamp()).is_some(),
            "{new} may write though nobody retired {old}"
        );
        old = new;
    }
    let leased = &mesh.cluster.services[&service("shop")];
    assert_eq!(leased.lease_peers.len(), crate::lease::PEER_LISTS_MAX);
    let merged = leased.merged_lease_peers.as_ref().expect("older ones became one");
    assert_eq!(merged.common, ["east-b", "west-a", "west-b"].map(crate::fixtures::agent).into());
    mesh.partitioned.push(EAST);
    mesh.start();
    assert!(mesh.run_until(200, has_ended), "{:#?}", run(&mesh.cluster).timeline);
    assert_eq!(run(&mesh.cluster).state, RunState::Done, "no approval is needed");
    assert_eq!(mesh.cluster.services[&service("shop")].merged_lease_peers, None);
}

#[test]
fn agents_that_are_retired_late_make_room_for_those_that_replaced_them() {
    let mut mesh = Mesh::new(fences(true), LossPolicy::Accept);
    let mut east = vec!["east-a".to_owned()];
    for nth in 0..16 {
        let new = format!("east-{nth}");
        replace(&mut mesh, &east[nth], &new);
        east.push(new);
    }
    assert_eq!(mesh.cluster.services[&service("shop")].lease_peers.len(), crate::lease::PEER_LISTS_MAX);
    let newest = east.pop().expect("the last one");
    for old in &east {
        retire(&mut mesh, old);
    }
    mesh.run_until(70, |_| false);
    assert_eq!(mesh.cluster.services[&service("shop")].merged_lease_peers, None);
    let peer_lists = &mesh.cluster.services[&service("shop")].lease_peers;
    assert!(
        peer_lists.len() == 1 && peer_lists[0].members.contains(&crate::fixtures::agent(&newest)),
        "{peer_lists:?}"
    );
}

#[test]
fn the_proof_of_a_region_that_returned_needs_no_retired_agent() {
    let mut mesh = Mesh::new(fences(true), LossPolicy::Accept);
    retire(&mut mesh, "east-b");
    let (id, region_name, fencing) = (service("shop"), region(EAST), Fencing::default());
    let case = due::deferred_proof_input(&id, &region_name, Generation(2), &mesh.cluster.agents, &fencing);
    assert_eq!(case.holders, BTreeSet::from([crate::fixtures::agent("east-a")]));
}

#[test]
fn the_name_of_a_retired_agent_is_refused() {
    let mut cluster = cluster();
    let agent = crate::fixtures::agent("east-a");
    let retire = Command::RetireAgent { agent: agent.clone(), by: "ann".to_owned() };
    assert_accepted(&mut cluster, at(1), &retire);
    assert_accepted(&mut cluster, at(1), &retire);
    let again = Command::RegisterAgent { agent, region: region(EAST) };
    assert_eq!(assert_refused(&mut cluster, at(2), &again), RefusalCode::Precondition);
    let unknown = Command::RetireAgent { agent: crate::fixtures::agent("nobody"), by: "ann".to_owned() };
    assert_eq!(assert_refused(&mut cluster, at(2), &unknown), RefusalCode::NotFound);
}

#[test]
fn no_region_is_granted_while_another_is_not_proven_fenced() {
    let mut mesh = Mesh::new(fences(true), LossPolicy::Accept);
    mesh.start();
    let id = run_id();
    let revoked = |cluster: &ClusterState| {
        let authority = &cluster.services[&service("shop")].authority[&region(EAST)];
        matches!(authority.state, AuthorityState::Revoking { .. })
    };
    assert!(mesh.run_until(50, revoked));
    let step = crate::model::ids::StepId::new("grant").expect("a name");
    assert_eq!(
        assert_refused(&mut mesh.cluster, at(mesh.second), &Command::Grant { run: id, step }),
        RefusalCode::Precondition
    );
}

#[test]
fn an_abort_after_the_grant_restores_the_authority_once_the_target_is_fenced() {
    let mut mesh = Mesh::new(fences(true), LossPolicy::Accept);
    mesh.start();
    let granted = |cluster: &ClusterState| {
        let authority = cluster.services[&service("shop")].authority.get(&region(WEST));
        authority.is_some_and(|authority| authority.state == AuthorityState::Granted)
    };
    assert!(mesh.run_until(100, granted));
    // The promotion was issued in the same second, and nothing of it was done: its agent refuses it.
    let run = run(&mesh.cluster).clone();
    for (step, direction, intent) in run.open_intents() {
        let outcome = outcome(OutcomeResult::Refused { retry: true });
        let (run, step) = (run.id.clone(), step.id.clone());
        let finish_command = Command::FinishIntent { run, step, direction, seq: intent.seq, outcome };
        assert_accepted(&mut mesh.cluster, at(mesh.second), &finish_command);
    }
    let abort = Command::Abort { run: run_id(), by: "x".to_owned(), reason: "wrong".to_owned() };
    if matches!(mesh.cluster.apply(at(mesh.second), &abort).reply, Reply::Refused(_)) {
        // It was done already: then it can only go forward.
        assert!(mesh.run_until(200, has_ended));
        return;
    }
    assert!(matches!(mesh.state(WEST), AuthorityState::Revoking { next_generation: Generation(2) }));
    assert_ne!(mesh.state(EAST), AuthorityState::Granted, "not before the target is closed");
    mesh.tick();
    assert_eq!(mesh.state(EAST), AuthorityState::Granted, "no agent of the target was ever given a lease");
    assert!(mesh.run_until(200, has_ended));
    assert_eq!(mesh.regions_with_lease(), [EAST]);
}

/// Agents whose names come before those of the fixture.
fn register_agents(cluster: &mut ClusterState, region_name: &str, count: usize) {
    for nth in 0..count {
        let agent = crate::fixtures::agent(&format!("a-{region_name}-{nth:02}"));
        assert_accepted(cluster, at(0), &Command::RegisterAgent { agent, region: region(region_name) });
    }
}

fn peer_count(cluster: &ClusterState, region_name: &str) -> usize {
    let list = cluster.services[&service("shop")].lease_peers.last().expect("a list");
    list.members.iter().filter(|agent| cluster.agents[*agent].region.as_str() == region_name).count()
}

#[test]
fn with_more_agents_than_the_lease_peer_limit_every_region_has_peers() {
    let mut cluster = cluster();
    register_agents(&mut cluster, EAST, 70);
    register_agents(&mut cluster, "ap-south-1", 10);
    let mut mesh = Mesh::with_cluster(cluster, fences(true), LossPolicy::Accept);
    assert_eq!([EAST, WEST, "ap-south-1"].map(|region_name| peer_count(&mesh.cluster, region_name)), [60, 2, 2]);
    mesh.start();
    assert!(mesh.run_until(200, has_ended), "{:?}", run(&mesh.cluster).state);
    assert_eq!(run(&mesh.cluster).state, RunState::Done);
    assert_eq!(mesh.regions_with_lease(), [WEST]);
}

#[test]
fn agents_that_join_a_full_lease_peer_list_take_the_slots_of_a_larger_region() {
    let mut cluster = cluster();
    for name in ["west-a", "west-b"] {
        cluster.agents.remove(&crate::fixtures::agent(name));
    }
    register_agents(&mut cluster, EAST, 70);
    let mut mesh = Mesh::with_cluster(cluster, fences(true), LossPolicy::Accept);
    assert_eq!(peer_count(&mesh.cluster, EAST), 64);
    let start_command = start(&mesh.cluster, WEST);
    assert_eq!(
        assert_refused(&mut mesh.cluster, at(mesh.second), &start_command),
        RefusalCode::Precondition,
        "nobody could promote it"
    );
    register_agents(&mut mesh.cluster, WEST, 3);
    mesh.holders = mesh.cluster.agents.keys().map(|agent| (agent.clone(), LeaseHolder::default())).collect();
    mesh.run_until(5, |_| false);
    assert_eq!([EAST, WEST].map(|region_name| peer_count(&mesh.cluster, region_name)), [61, 3]);
    assert_accepted(&mut mesh.cluster, at(mesh.second), &start_command);
}

#[test]
fn only_an_agent_that_can_have_a_lease_is_assigned_to_promote() {
    let mut cluster = cluster();
    register_agents(&mut cluster, EAST, 70);
    register_agents(&mut cluster, WEST, 70);
    let mut mesh = Mesh::with_cluster(cluster, fences(true), LossPolicy::Accept);
    assert_eq!([EAST, WEST].map(|region_name| peer_count(&mesh.cluster, region_name)), [32, 32]);
    // Those that are listed are busier than the others.
    let list = mesh.cluster.services[&service("shop")].lease_peers[0].members.clone();
    mesh.busy = list;
    mesh.start();
    assert!(mesh.run_until(200, has_ended), "{:?}", run(&mesh.cluster).state);
    assert_eq!(run(&mesh.cluster).state, RunState::Done);
}

#[test]
fn a_service_without_a_fence_has_no_leases() {
    let cluster = cluster();
    let due = due::due(&cluster, &view(&cluster, at(100), &[]), &LeaseTable::default(), 100 * SECOND);
    assert_eq!(due, due::LeaseCommands::default());
}

#[test]
fn an_agent_that_acts_for_a_run_that_moves_no_authority_still_gets_leases_and_gives_promises() {
    let mut mesh = Mesh::new(fences(true), LossPolicy::Block);
    let plan = crate::planner::plan_traffic_setup(&mesh.cluster.services[&service("shop")]).expect("a plan");
    let generation = plan.generation;
    let Command::StartRun { plan_hash, by, cause, safety, approvals, .. } = start(&mesh.cluster, WEST) else {
        panic!("a start")
    };
    let start_command =
        Command::StartRun { plan: Box::new(plan), plan_hash, by, cause, loss: None, safety, approvals, parent: None };
    assert_accepted(&mut mesh.cluster, at(mesh.second), &start_command);
    // Any of them may execute a step of it.
    mesh.holders.values_mut().for_each(|holder| {
        holder.revoke(generation);
    });
    mesh.tick();
    let now = mesh.stamp();
    for (agent, holder) in &mut mesh.holders {
        if mesh.cluster.agents[agent].region == region(EAST) {
            assert!(
                holder.active_lease(now).is_some_and(|own| own.generation == generation),
                "{agent} may write no more"
            );
        } else {
            let request = crate::lease::PromiseRequest { generation, length: SECOND, round: 1 };
            assert_eq!(holder.promise(&request, now), Ok(()), "{agent} keeps the region from a hold");
        }
    }
}

/// In the backup, the east is the writer; later changes are unknown.
fn restored() -> Mesh {
    let mut mesh = Mesh::new(fences(true), LossPolicy::Block);
    restore(&mut mesh);
    mesh.run_until(100, |_| false);
    mesh
}

fn restore(mesh: &mut Mesh) {
    let (backup, now, by) = (crate::fixtures::HASH, at(mesh.second), "root".to_owned());
    assert_accepted(&mut mesh.cluster, now, &Command::Restored { backup, made_at: now, lost_at: now, by });
}

/// The backup records that the east writes. After it the old mesh moved the service to the west, whose agents have
/// leases for a minute.
fn restored_though_it_moved(fences: Vec<Fence>) -> Mesh {
    let mut mesh = Mesh::new(fences, LossPolicy::Block);
    let (generation, now) = (Generation(6), mesh.stamp());
    for (agent, holder) in &mut mesh.holders {
        holder.revoke(generation);
        if mesh.cluster.agents[agent].region == region(WEST) {
            let lease = Lease { generation, length: LEASE_MAX, peers: LeasePeers::default() };
            holder.handle_update(&LeaseUpdate { min_generation: generation, lease: Some(lease) }, now, now);
        }
    }
    restore(&mut mesh);
    mesh.lease_table = LeaseTable::elected(Duration::from_secs(mesh.second));
    assert_eq!(mesh.regions_with_lease(), [WEST]);
    mesh
}

fn set_enabled(writer: Option<&str>) -> Command {
    Command::SetEnabled { service: service("shop"), enabled: true, writer: writer.map(region), by: "ann".to_owned() }
}

fn is_enabled(cluster: &ClusterState) -> bool {
    cluster.services[&service("shop")].enabled
}

#[test]
fn a_region_that_still_writes_after_a_restore_gets_leases_though_its_agents_have_a_newer_generation() {
    let mut mesh = restored();
    // A run that began after the backup, and was aborted.
    let since = mesh.cluster.services[&service("shop")].authority[&region(EAST)].generation.next().next();
    mesh.holders.values_mut().for_each(|holder| {
        holder.revoke(since);
    });
    assert_accepted(&mut mesh.cluster, at(mesh.second), &set_enabled(Some(EAST)));
    mesh.run_until(60, |_| false);
    assert_eq!(mesh.regions_with_lease(), [EAST]);
}

#[test]
fn after_a_restore_no_region_gets_a_lease_until_the_writer_is_designated() {
    for writer in [EAST, WEST] {
        let mut mesh = restored();
        assert_eq!(mesh.regions_with_lease(), [""; 0]);
        assert_eq!(assert_refused(&mut mesh.cluster, at(mesh.second), &set_enabled(None)), RefusalCode::Precondition);
        assert_accepted(&mut mesh.cluster, at(mesh.second), &set_enabled(Some(writer)));
        assert!(!is_enabled(&mesh.cluster), "nothing is done for it before the others are closed");
        mesh.run_until(60, |_| false);
        assert_eq!(mesh.regions_with_lease(), [writer]);
        assert_eq!(mesh.cluster.services[&service("shop")].active.as_str(), writer);
        assert!(is_enabled(&mesh.cluster));
    }
}

/// Two regions with a write lease at once fail in [`Mesh::tick`].
#[test]
fn the_designated_writer_waits_until_leases_from_before_the_restore_expire() {
    for fences in [fences(true), fences(false)] {
        let mut mesh = restored_though_it_moved(fences);
        assert_accepted(&mut mesh.cluster, at(mesh.second), &set_enabled(Some(EAST)));
        assert!(mesh.run_until(100, is_enabled));
        mesh.run_until(5, |_| false);
        assert_eq!(mesh.regions_with_lease(), [EAST]);
    }
}

#[test]
fn the_region_that_writes_since_the_backup_continues_while_it_is_designated() {
    let mut mesh = restored_though_it_moved(fences(true));
    assert_accepted(&mut mesh.cluster, at(mesh.second), &set_enabled(Some(WEST)));
    for _ in 0..100 {
        mesh.tick();
        assert_eq!(mesh.regions_with_lease(), [WEST], "clients notification nothing");
    }
    assert!(is_enabled(&mesh.cluster));
    assert!(matches!(mesh.state(EAST), AuthorityState::Proven { .. }));
}

#[test]
fn a_dead_region_does_not_keep_the_designated_one_from_writing_and_an_agent_that_is_gone_does_until_it_is_retired() {
    let mut mesh = restored();
    mesh.partitioned.push(WEST);
    mesh.replaced_agents.insert(crate::fixtures::agent("east-b"));
    assert_accepted(&mut mesh.cluster, at(mesh.second), &set_enabled(Some(EAST)));
    assert!(!mesh.run_until(200, is_enabled), "it may promise the west that it writes alone");
    retire(&mut mesh, "east-b");
    assert!(mesh.run_until(10, is_enabled));
}

#[test]
fn designating_the_writer_fences_the_databases_of_the_others_where_only_steps_do() {
    let mut mesh = restored_though_it_moved(fences(false));
    assert_accepted(&mut mesh.cluster, at(mesh.second), &set_enabled(Some(EAST)));
    assert!(mesh.run_until(100, is_enabled));
    let id = mesh.cluster.services[&service("shop")].fence_runs[&region(WEST)].run.clone();
    let action_names =
        |run: &Run| -> Vec<&'static str> { run.plan.steps.iter().map(|step| step.action.name()).collect() };
    assert_eq!(action_names(&mesh.cluster.runs[&id]), ["rds-fence", "rds-reboot"]);
    let command = start(&mesh.cluster, WEST);
    assert_eq!(
        assert_refused(&mut mesh.cluster, at(mesh.second), &command),
        RefusalCode::Precondition,
        "it may be open"
    );
    let is_fenced = |cluster: &ClusterState| {
        let authority = &cluster.services[&service("shop")].authority[&region(WEST)];
        authority.state == AuthorityState::Fenced { run: id.clone() }
    };
    assert!(mesh.run_until(700, is_fenced), "also after every call of the old mesh");
    let command = start(&mesh.cluster, WEST);
    assert_accepted(&mut mesh.cluster, at(mesh.second), &command);
}

#[test]
fn a_writer_is_designated_after_a_restore_only_and_another_may_be_designated_until_it_writes() {
    let mut mesh = restored();
    assert_eq!(
        assert_refused(&mut mesh.cluster, at(mesh.second), &set_enabled(Some("sa-east-1"))),
        RefusalCode::Invalid
    );
    for writer in [WEST, EAST] {
        assert_accepted(&mut mesh.cluster, at(mesh.second), &set_enabled(Some(writer)));
        mesh.tick();
        assert_accepted(&mut mesh.cluster, at(mesh.second), &set_enabled(Some(writer)));
    }
    assert!(mesh.run_until(60, is_enabled));
    assert_eq!(assert_refused(&mut mesh.cluster, at(mesh.second), &set_enabled(Some(WEST))), RefusalCode::Precondition);
    mesh.run_until(20, |_| false);
    assert_eq!(mesh.regions_with_lease(), [EAST]);
}

/// An agent that was in another mesh, or in this one before it was restored, has seen `generation`.
fn raise_min_generation(mesh: &mut Mesh, agent: &str, generation: u64) {
    let holder = mesh.holders.get_mut(&crate::fixtures::agent(agent)).expect("an agent");
    holder.revoke(Generation(generation));
}

#[test]
fn a_leader_that_learns_of_a_newer_generation_grants_no_lease_until_the_writer_is_designated() {
    for writer in [EAST, WEST] {
        let mut mesh = Mesh::new(fences(true), LossPolicy::Block);
        assert_eq!(mesh.regions_with_lease(), [EAST]);
        raise_min_generation(&mut mesh, "west-a", 9);
        raise_min_generation(&mut mesh, "west-b", 8);
        mesh.run_until(60, |_| false);
        assert_eq!(mesh.regions_with_lease(), [""; 0]);
        let conditions = crate::alerts::conditions(&mesh.cluster, at(mesh.second));
        let [condition] = conditions.as_slice() else { panic!("one thing needs a person: {conditions:?}") };
        assert!(condition.text.contains("west-a has seen generation 9"), "{}", condition.text);
        assert!(
            condition
                .remediations
                .iter()
                .any(|remediation| remediation.command == "meshctl service enable shop --writer us-west-2")
        );
        assert_accepted(&mut mesh.cluster, at(mesh.second), &set_enabled(Some(writer)));
        mesh.run_until(60, |_| false);
        assert_eq!(mesh.regions_with_lease(), [writer], "also where an agent knew more");
        assert!(crate::alerts::conditions(&mesh.cluster, at(mesh.second)).is_empty());
    }
}

#[test]
fn the_report_of_one_agent_disables_no_service_and_ends_no_lease() {
    let mut mesh = Mesh::new(fences(true), LossPolicy::Block);
    for generation in [1, 2, 1_000] {
        raise_min_generation(&mut mesh, "west-a", generation);
        mesh.run_until(30, |_| false);
        assert!(is_enabled(&mesh.cluster));
        assert_eq!(mesh.regions_with_lease(), [EAST]);
    }
}

#[test]
fn a_run_ends_where_somebody_else_has_decided_about_the_service() {
    let mut mesh = Mesh::new(fences(true), LossPolicy::Accept);
    mesh.start();
    mesh.tick();
    raise_min_generation(&mut mesh, "west-a", 9);
    mesh.lease_table.corroborate(&service("shop"), Generation(9));
    assert!(mesh.run_until(5, has_ended), "it would grant the west what another mesh may have granted");
    assert!(matches!(&run(&mesh.cluster).state, RunState::Refused { reason } if reason.contains("generation 9")));
    let leased = &mesh.cluster.services[&service("shop")];
    assert!(leased.unconfirmed && !leased.enabled);
}

#[test]
fn the_generation_of_a_retired_agent_is_ignored() {
    let mut mesh = Mesh::new(fences(true), LossPolicy::Block);
    raise_min_generation(&mut mesh, "west-a", 9);
    mesh.lease_table.corroborate(&service("shop"), Generation(9));
    mesh.run_until(5, |_| false);
    retire(&mut mesh, "west-a");
    assert_accepted(&mut mesh.cluster, at(mesh.second), &set_enabled(Some(EAST)));
    mesh.run_until(60, |_| false);
    assert_eq!(mesh.regions_with_lease(), [EAST]);
}

#[test]
fn after_a_restore_a_region_that_keeps_writing_is_granted_above_what_its_agents_know() {
    let mut mesh = restored();
    raise_min_generation(&mut mesh, "east-a", 6);
    raise_min_generation(&mut mesh, "east-b", 6);
    assert_accepted(&mut mesh.cluster, at(mesh.second), &set_enabled(Some(EAST)));
    mesh.run_until(60, |_| false);
    assert_eq!(mesh.regions_with_lease(), [EAST]);
}

mod throttles;
