//! Write authority by leases: how it ends, how that is proven, and what follows. The agents' sides are [`Holder`]s.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::controller::evaluation::tests::stand::{healthy, lag, verdict};
use crate::controller::evaluation::{Conclusion, JudgementRecord, last_look};
use crate::controller::leases::{Ledger, due};
use crate::health::{Evidence, Pattern, RegionVerdict, Sight, Verdict};
use crate::lease::{AskList, Holder, LEASE_MAX, Lease, News, Proof, Stamp};
use crate::manifest::{AutomaticMode, Fence, Fencing, LossPolicy};
use crate::model::ids::AgentId;
use crate::plan::job::Job;
use crate::plan::{PredictedLoss, ResourceStep};
use crate::state::run::Cause;

const SECOND: Duration = Duration::from_secs(1);

/// A mesh whose service has leases, with its agents' sides of them.
struct Mesh {
    fleet: Fleet,
    ledger: Ledger,
    holders: BTreeMap<AgentId, Holder>,
    /// Regions whose agents hear nothing and are not heard.
    cut: Vec<&'static str>,
    /// Agents take work and say nothing about it.
    silent: bool,
    /// Agents that have more to do than others.
    busy: BTreeSet<AgentId>,
    /// Agents whose hosts were replaced.
    gone: BTreeSet<AgentId>,
    second: u64,
    leader: Leader,
}

/// What the leader knows of the east and of its replica.
#[derive(Default)]
struct Leader {
    since: u64,
    east: Option<RegionVerdict>,
    lags: Vec<Sight>,
    /// How often its last look at the loss has stopped a proof.
    stopped: usize,
}

fn fences(dead_man: bool) -> Vec<Fence> {
    if dead_man { vec![Fence::LeaseEndpoint { reaction: 5 * SECOND }] } else { vec![Fence::PostgresqlReadOnly] }
}

impl Mesh {
    fn new(fences: Vec<Fence>, loss: LossPolicy) -> Self {
        Self::of(fleet(), fences, loss)
    }

    fn of(mut fleet: Fleet, fences: Vec<Fence>, loss: LossPolicy) -> Self {
        let leased = fleet.services.get_mut(&service("maip")).expect("it was applied");
        leased.manifest.fence = Fencing { fences, ..Fencing::default() };
        leased.manifest.policy.loss = loss;
        let holders = fleet.agents.keys().map(|agent| (agent.clone(), Holder::default())).collect();
        let ledger = Ledger::elected(SECOND);
        let (cut, silent, busy, gone) = (Vec::new(), false, BTreeSet::new(), BTreeSet::new());
        let mut mesh = Self { fleet, ledger, holders, cut, silent, busy, gone, second: 1, leader: Leader::default() };
        mesh.play_until(20, |_| false);
        mesh
    }

    fn stamp(&self) -> Stamp {
        let now = Duration::from_secs(self.second);
        Stamp { boottime: now, monotonic: now, realtime: now }
    }

    /// One second: renewals and acknowledgements, then what is due, then the agents' work.
    fn second(&mut self) {
        self.second += 1;
        let (now, mono) = (self.stamp(), Duration::from_secs(self.second));
        let mut view = view(&self.fleet, at(self.second), &self.cut);
        view.agents.retain(|agent, _| !self.gone.contains(agent));
        view.agents.iter_mut().filter(|(agent, _)| self.busy.contains(*agent)).for_each(|(_, seen)| seen.load = 9);
        let id = service("maip");
        for (agent, holder) in &mut self.holders {
            if !view.agents.contains_key(agent) {
                continue;
            }
            let service = &self.fleet.services[&id];
            if let Some(news) = self.ledger.news(&id, service, agent, &self.fleet.agents, mono) {
                holder.hear(&news, now, now);
            }
            self.ledger.acknowledged(&id, agent, holder.ack(now), mono);
        }
        self.ledger.take_over(self.fleet.services.iter());
        let mut commands = engine::next(&self.fleet, &view);
        let mut due = due::due(&self.fleet, &view, &self.ledger, mono);
        let (leader, unchecked) = (&mut self.leader, due.commands.clone());
        let evidence = Evidence::new(view.now, at(leader.since), BTreeMap::new(), leader.lags.clone());
        let verdicts = |_: &_| leader.east.iter().map(|east| (region(EAST), east.clone())).collect();
        last_look::check_by(&self.fleet, &evidence, &mut due, verdicts);
        leader.stopped += usize::from(due.commands != unchecked);
        commands.extend(due.commands);
        for command in commands {
            let reply = self.fleet.apply(at(self.second), &command).reply;
            assert!(!matches!(reply, Reply::Refused(_)), "{command:?} was proposed and refused: {reply:?}");
        }
        if !self.silent {
            self.work(&view, now);
        }
        let unfenced = self.fleet.services[&id].manifest.fence.accepts_unfenced();
        let writers = self.regions_with_right();
        assert!(writers.len() < 2 || unfenced, "two regions have a right to write: {writers:?}");
    }

    /// The connected agents carry out what is open. What lets somebody write waits for their own right to it.
    fn work(&mut self, view: &engine::View, now: Stamp) {
        let open: Vec<(RunId, Job, AgentId)> = self
            .fleet
            .runs
            .values()
            .flat_map(|run| run.open_intents().map(move |(step, direction, intent)| (run, step, direction, intent)))
            .filter_map(|(run, step, direction, intent)| {
                let job = engine::job(&self.fleet, &run.id, &step.id, direction, at(self.second))?;
                Some((run.id.clone(), job, intent.agent.clone()))
            })
            .collect();
        for (run, job, agent) in open {
            let Some(holder) = self.holders.get(&agent).filter(|_| view.agents.contains_key(&agent)) else { continue };
            if job.action.lets_write() && holder.permits_call(job.token.generation, 5 * SECOND, now).is_err() {
                continue;
            }
            // Nobody can say that a dead region's last writes are here.
            let blind = matches!(job.action, Action::Resource(ResourceStep::Rds(RdsStep::AwaitCaughtUp { .. })))
                && self.cut.contains(&EAST);
            let result = if blind { OutcomeResult::Refused { retry: false } } else { OutcomeResult::Done };
            let (step, direction, seq) = (job.step, job.direction, job.token.intent);
            let close = Command::CloseIntent { run, step, direction, seq, outcome: outcome(result) };
            accepted(&mut self.fleet, at(self.second), &close);
        }
    }

    fn play_until(&mut self, seconds: u64, done: impl Fn(&Fleet) -> bool) -> bool {
        for _ in 0..seconds {
            if done(&self.fleet) {
                return true;
            }
            self.second();
        }
        done(&self.fleet)
    }

    fn regions_with_right(&self) -> Vec<&str> {
        let now = self.stamp();
        let has = |place: &str| {
            self.holders.iter().any(|(agent, holder)| {
                self.fleet.agents[agent].region.as_str() == place && holder.standing(now).is_some()
            })
        };
        [EAST, WEST].into_iter().filter(|place| has(place)).collect()
    }

    fn start(&mut self) {
        let command = start(&self.fleet, WEST);
        accepted(&mut self.fleet, at(self.second), &command);
    }

    fn state(&self, place: &str) -> AuthorityState {
        self.fleet.services[&service("maip")].authority[&region(place)].state.clone()
    }
}

fn has_ended(fleet: &Fleet) -> bool {
    fleet.services[&service("maip")].current_run.is_none()
}

fn is_held(fleet: &Fleet) -> bool {
    fleet.runs.values().any(|run| matches!(run.state, RunState::Held { .. }))
}

#[test]
fn agents_of_the_region_that_may_write_have_leases_and_no_others() {
    let mesh = Mesh::new(fences(true), LossPolicy::Block);
    assert_eq!(mesh.regions_with_right(), [EAST]);
}

#[test]
fn a_fence_that_is_added_after_a_run_gives_leases_to_the_agents_that_carried_it_out() {
    let mut fleet = fleet();
    let plan = crate::planner::plan_traffic_setup(&fleet.services[&service("maip")]).expect("a plan");
    let generation = plan.generation;
    let mut begin = start(&fleet, WEST);
    let Command::StartRun { plan: started, .. } = &mut begin else { panic!("a start") };
    **started = plan;
    accepted(&mut fleet, at(1), &begin);
    let second = play(&mut fleet, 2, &[], &mut all_done);

    let stored = &fleet.services[&service("maip")];
    let (mut manifest, expected_version) = (Box::new(stored.manifest.clone()), stored.version);
    manifest.fence = Fencing { fences: fences(true), ..Fencing::default() };
    let (source, by) = (String::new(), "ann".to_owned());
    accepted(&mut fleet, at(second), &Command::ApplyManifest { manifest, source, by, expected_version });
    let east = &fleet.services[&service("maip")].authority[&region(EAST)];
    assert_eq!((&east.state, east.generation), (&AuthorityState::Granted, generation), "their floor is the run's");
}

#[test]
fn a_planned_move_grants_once_every_old_agent_gave_up_and_the_fence_was_seen() {
    let mut mesh = Mesh::new(fences(false), LossPolicy::Block);
    mesh.start();
    assert!(mesh.play_until(200, has_ended), "{:?}", run(&mesh.fleet).state);
    assert!(
        matches!(mesh.state(EAST), AuthorityState::Proven { proof: Proof::Fenced { agents }, .. } if agents.len() == 2)
    );
    assert_eq!(mesh.state(WEST), AuthorityState::Granted);
    assert_eq!(mesh.regions_with_right(), [WEST]);
}

#[test]
fn a_dead_region_is_left_without_people_once_its_lease_has_ended_if_the_loss_is_accepted() {
    let mut mesh = Mesh::new(fences(true), LossPolicy::Accept);
    mesh.cut.push(EAST);
    mesh.start();
    assert!(mesh.play_until(200, has_ended), "{:#?}", run(&mesh.fleet).timeline);
    assert_eq!(run(&mesh.fleet).state, RunState::Done);
    assert!(matches!(mesh.state(EAST), AuthorityState::Proven { proof: Proof::LeaseEnded { .. }, .. }));
}

#[test]
fn a_loss_that_nobody_accepted_holds_the_run_although_the_region_is_closed() {
    let mut mesh = Mesh::new(fences(true), LossPolicy::Block);
    mesh.cut.push(EAST);
    mesh.start();
    assert!(mesh.play_until(200, is_held));
    mesh.play_until(30, |_| false);
    assert!(matches!(mesh.state(EAST), AuthorityState::Proven { .. }));
    assert!(matches!(run(&mesh.fleet).state, RunState::Held { need: Need::Consent { .. }, .. }));
    enroll(&mut mesh.fleet);
    for key in ["k1", "k2"] {
        accepted(&mut mesh.fleet, at(mesh.second), &approve(key));
    }
    assert!(mesh.play_until(200, has_ended), "{:?}", run(&mesh.fleet).state);
}

/// A failover has started at second 21, while the replica was 2 s behind. The objective is 30 s.
fn started_with_a_small_loss(policy: LossPolicy) -> Mesh {
    let mut mesh = Mesh::new(fences(true), policy);
    let mut command = start(&mesh.fleet, WEST);
    let Command::StartRun { loss, .. } = &mut command else { panic!("a start") };
    let (observer, signal, measured_at) = ("west-a".to_owned(), String::new(), at(mesh.second));
    *loss = Some(PredictedLoss::Lag { lag: 2 * SECOND, age: Duration::ZERO, observer, signal, measured_at });
    accepted(&mut mesh.fleet, at(mesh.second), &command);
    mesh
}

/// The run is paused for ten minutes, in which the east writes. Then the east's agents are lost, and the run is resumed.
fn resumed_late(policy: LossPolicy) -> Mesh {
    let mut mesh = started_with_a_small_loss(policy);
    accepted(&mut mesh.fleet, at(mesh.second), &Command::Pause { run: run_id(), by: "ann".to_owned() });
    mesh.play_until(600, |_| false);
    assert_eq!(mesh.regions_with_right(), [EAST]);
    mesh.cut.push(EAST);
    accepted(&mut mesh.fleet, at(mesh.second), &Command::Resume { run: run_id(), by: "ann".to_owned() });
    mesh
}

fn down_since(second: u64) -> RegionVerdict {
    verdict(Verdict::Down, Pattern::Outage, Some(second))
}

fn make_automatic(mesh: &mut Mesh) {
    let judgement = JudgementRecord {
        service: service("maip"),
        at: at(mesh.second),
        regions: BTreeMap::new(),
        rules: Vec::new(),
        conclusion: Conclusion::Act { to: region(WEST), mode: AutomaticMode::Full },
        next_look: None,
    };
    mesh.fleet.runs.get_mut(&run_id()).expect("the run").cause = Cause::Automatic { judgement: Box::new(judgement) };
}

fn assert_people_are_asked(mut mesh: Mesh, case: &str) {
    mesh.play_until(200, has_ended);
    let run = run(&mesh.fleet);
    assert!(matches!(run.state, RunState::Held { need: Need::Consent { .. }, .. }), "{case}: {:?}", run.state);
    assert!(!run.loss.within(500 * SECOND), "{case}: people are shown {:?}", run.loss);
    assert!(matches!(mesh.state(EAST), AuthorityState::Proven { .. }), "{case}: the east is closed all the same");
    assert_eq!(mesh.regions_with_right(), [""; 0], "{case}");
}

fn assert_goes_on_at_once(mut mesh: Mesh, case: &str) {
    assert!(mesh.play_until(200, has_ended), "{case}: {:?}", run(&mesh.fleet).state);
    assert!(matches!(mesh.state(EAST), AuthorityState::Proven { proof: Proof::LeaseEnded { .. }, .. }), "{case}");
    assert_eq!((mesh.regions_with_right(), mesh.leader.stopped), (vec![WEST], 0), "{case}");
}

#[test]
fn a_run_that_was_paused_for_long_asks_people_unless_a_small_loss_is_measured_again() {
    let unknown = RegionVerdict { verdict: Verdict::Unknown, ..healthy() };
    for east in [None, Some(unknown), Some(healthy()), Some(down_since(620))] {
        for lags in [Vec::new(), vec![lag("maip", 610, 590 * SECOND)]] {
            for automatic in [false, true] {
                let mut mesh = resumed_late(LossPolicy::Block);
                if automatic {
                    make_automatic(&mut mesh);
                }
                (mesh.leader.east, mesh.leader.lags) = (east.clone(), lags.clone());
                assert_people_are_asked(mesh, &format!("{east:?}, {} lags, automatic: {automatic}", lags.len()));
            }
        }
    }
    let mut mesh = resumed_late(LossPolicy::Block);
    (mesh.leader.east, mesh.leader.lags) = (Some(down_since(620)), vec![lag("maip", 610, 2 * SECOND)]);
    assert_goes_on_at_once(mesh, "the replica has kept up");
    assert_goes_on_at_once(resumed_late(LossPolicy::Accept), "the manifest accepts any loss");
}

#[test]
fn a_new_leader_waits_for_measurements_before_it_asks_people() {
    let mut mesh = resumed_late(LossPolicy::Block);
    while mesh.leader.stopped < 3 {
        assert!(mesh.second < 700, "no proof was stopped");
        mesh.leader.since = mesh.second;
        mesh.second();
    }
    assert!(matches!(mesh.state(EAST), AuthorityState::Ending { .. }));
    (mesh.leader.east, mesh.leader.lags) = (Some(down_since(620)), vec![lag("maip", 610, 2 * SECOND)]);
    mesh.leader.stopped = 0;
    assert_goes_on_at_once(mesh, "the agents have reported");
}

#[test]
fn a_leader_without_measurements_goes_on_if_the_region_was_down_when_the_run_started() {
    let mut mesh = resumed_late(LossPolicy::Block);
    mesh.leader.east = Some(down_since(15));
    assert_goes_on_at_once(mesh, "it is the same outage");

    let mut mesh = started_with_a_small_loss(LossPolicy::Block);
    make_automatic(&mut mesh);
    mesh.cut.push(EAST);
    // No leader for longer than the objective.
    mesh.second += 40;
    mesh.leader.since = mesh.second;
    assert_goes_on_at_once(mesh, "an automatic run, and a new leader that has no verdict");
}

#[test]
fn the_loss_of_a_run_that_is_held_for_another_step_is_measured_again_too() {
    let mut mesh = resumed_late(LossPolicy::Block);
    assert!(mesh.play_until(50, |fleet| fleet.services[&service("maip")].ending().is_some()));
    let held = mesh.fleet.runs.get_mut(&run_id()).expect("the run");
    let step = held.plan.steps.last().expect("a step").id.clone();
    held.state = RunState::Held { reason: "it failed".to_owned(), need: Need::Decision { step } };
    assert!(mesh.play_until(100, |fleet| fleet.services[&service("maip")].ending().is_none()));
    assert!(!run(&mesh.fleet).loss.within(500 * SECOND), "{:?}", run(&mesh.fleet).loss);
}

#[test]
fn without_a_dead_man_fence_a_dead_region_waits_for_two_people() {
    let mut mesh = Mesh::new(fences(false), LossPolicy::Accept);
    mesh.cut.push(EAST);
    mesh.start();
    mesh.play_until(300, |_| false);
    assert!(matches!(run(&mesh.fleet).state, RunState::Held { need: Need::Consent { .. }, .. }));
    assert!(matches!(mesh.state(EAST), AuthorityState::Ending { .. }), "no time closes it");
}

/// A proxy in front of the application, and a hook that stops what writes beside it.
fn both_kinds() -> Vec<Fence> {
    vec![Fence::LeaseEndpoint { reaction: 30 * SECOND }, Fence::Hook { name: "stop-batch".to_owned() }]
}

#[test]
fn a_planned_move_waits_for_every_fence_and_its_reaction() {
    let mut mesh = Mesh::new(both_kinds(), LossPolicy::Accept);
    mesh.start();
    let is_ending = |fleet: &Fleet| {
        matches!(fleet.services[&service("maip")].authority[&region(EAST)].state, AuthorityState::Ending { .. })
    };
    assert!(mesh.play_until(50, is_ending));
    mesh.play_until(30, |_| false);
    assert!(is_ending(&mesh.fleet), "the proxies may have sessions open for 30 s");
    assert!(mesh.play_until(200, has_ended), "{:?}", run(&mesh.fleet).state);
    assert_eq!(mesh.state(WEST), AuthorityState::Granted);
}

#[test]
fn the_end_of_a_dead_regions_lease_does_not_stand_for_its_hook() {
    let mut fleet = fleet();
    fleet.services.get_mut(&service("maip")).expect("it was applied").manifest.resources.clear();
    let mut mesh = Mesh::of(fleet, both_kinds(), LossPolicy::Accept);
    mesh.cut.push(EAST);
    mesh.start();
    mesh.play_until(300, |_| false);
    assert!(matches!(run(&mesh.fleet).state, RunState::Held { need: Need::Consent { .. }, .. }));
    assert!(matches!(mesh.state(EAST), AuthorityState::Ending { .. }), "the batch jobs may go on writing");
    let (id, region) = (run_id(), region(EAST));
    let proof = Proof::LeaseEnded { waited: 100 * SECOND, promises: Default::default() };
    let prove = Command::ProveClosed { run: id, region, proof };
    assert_eq!(refused(&mut mesh.fleet, at(mesh.second), &prove), RefusalCode::Precondition);
}

#[test]
fn what_the_manifest_accepts_unfenced_counts_as_closed() {
    let mut mesh = Mesh::new(vec![Fence::Unfenced], LossPolicy::Accept);
    mesh.cut.push(EAST);
    mesh.start();
    assert!(mesh.play_until(200, has_ended), "{:?}", run(&mesh.fleet).state);
    assert!(matches!(mesh.state(EAST), AuthorityState::Proven { proof: Proof::Accepted, .. }));
}

#[test]
fn an_agent_that_was_replaced_is_not_waited_for_once_its_lease_has_ended() {
    let mut mesh = Mesh::new(fences(false), LossPolicy::Block);
    mesh.gone.insert(crate::fixtures::agent("east-b"));
    mesh.holders.insert(crate::fixtures::agent("east-c"), Holder::default());
    let replaced = Command::RegisterAgent { agent: crate::fixtures::agent("east-c"), region: region(EAST) };
    accepted(&mut mesh.fleet, at(mesh.second), &replaced);
    mesh.play_until(100, |_| false);
    mesh.start();
    assert!(mesh.play_until(200, has_ended), "{:#?}", run(&mesh.fleet).timeline);
    assert_eq!(run(&mesh.fleet).state, RunState::Done, "nobody has to consent");
    assert!(matches!(mesh.state(EAST), AuthorityState::Proven { proof: Proof::Fenced { .. }, .. }));
}

/// The host of an agent is replaced, under a new name.
fn replace(mesh: &mut Mesh, old: &str, new: &str) {
    let (old, new) = (crate::fixtures::agent(old), crate::fixtures::agent(new));
    let region = mesh.fleet.agents[&old].region.clone();
    mesh.gone.insert(old);
    mesh.holders.insert(new.clone(), Holder::default());
    accepted(&mut mesh.fleet, at(mesh.second), &Command::RegisterAgent { agent: new, region });
    mesh.play_until(70, |_| false);
}

fn retire(mesh: &mut Mesh, agent: &str) {
    let agent = crate::fixtures::agent(agent);
    mesh.holders.remove(&agent);
    accepted(&mut mesh.fleet, at(mesh.second), &Command::RetireAgent { agent, by: "ann".to_owned() });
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
        mesh.play_until(5, |_| false);
        assert_eq!(mesh.fleet.services[&service("maip")].asks.len(), 1, "nothing waits for those that are gone");
        assert_eq!([EAST, WEST].map(|place| listed(&mesh.fleet, place)), [2, 2]);
    }
    mesh.cut.push(EAST);
    mesh.start();
    assert!(mesh.play_until(200, has_ended), "{:#?}", run(&mesh.fleet).timeline);
    assert_eq!(run(&mesh.fleet).state, RunState::Done);
}

#[test]
fn a_region_writes_on_and_can_be_left_however_often_its_agents_are_replaced() {
    let mut mesh = Mesh::new(fences(true), LossPolicy::Accept);
    let mut old = "east-a".to_owned();
    for nth in 0..20 {
        let new = format!("east-{nth}");
        replace(&mut mesh, &old, &new);
        let agent = crate::fixtures::agent(&new);
        assert!(mesh.holders[&agent].standing(mesh.stamp()).is_some(), "{new} may write though nobody retired {old}");
        old = new;
    }
    let leased = &mesh.fleet.services[&service("maip")];
    assert_eq!(leased.asks.len(), crate::lease::ASK_LISTS_MAX);
    let merged = leased.merged_asks.as_ref().expect("older ones became one");
    assert_eq!(merged.common, ["east-b", "west-a", "west-b"].map(crate::fixtures::agent).into());
    mesh.cut.push(EAST);
    mesh.start();
    assert!(mesh.play_until(200, has_ended), "{:#?}", run(&mesh.fleet).timeline);
    assert_eq!(run(&mesh.fleet).state, RunState::Done, "nobody has to consent");
    assert_eq!(mesh.fleet.services[&service("maip")].merged_asks, None);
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
    assert_eq!(mesh.fleet.services[&service("maip")].asks.len(), crate::lease::ASK_LISTS_MAX);
    let newest = east.pop().expect("the last one");
    for old in &east {
        retire(&mut mesh, old);
    }
    mesh.play_until(70, |_| false);
    assert_eq!(mesh.fleet.services[&service("maip")].merged_asks, None);
    let asks = &mesh.fleet.services[&service("maip")].asks;
    assert!(asks.len() == 1 && asks[0].members.contains(&crate::fixtures::agent(&newest)), "{asks:?}");
}

#[test]
fn the_proof_of_a_region_that_returned_needs_no_retired_agent() {
    let mut mesh = Mesh::new(fences(true), LossPolicy::Accept);
    retire(&mut mesh, "east-b");
    let (id, place, fencing) = (service("maip"), region(EAST), Fencing::default());
    let case = due::case_of_returned(&id, &place, Generation(2), &mesh.fleet.agents, &fencing);
    assert_eq!(case.holders, BTreeSet::from([crate::fixtures::agent("east-a")]));
}

#[test]
fn the_name_of_a_retired_agent_is_refused() {
    let mut fleet = fleet();
    let agent = crate::fixtures::agent("east-a");
    let retire = Command::RetireAgent { agent: agent.clone(), by: "ann".to_owned() };
    accepted(&mut fleet, at(1), &retire);
    accepted(&mut fleet, at(1), &retire);
    let again = Command::RegisterAgent { agent, region: region(EAST) };
    assert_eq!(refused(&mut fleet, at(2), &again), RefusalCode::Precondition);
    let unknown = Command::RetireAgent { agent: crate::fixtures::agent("nobody"), by: "ann".to_owned() };
    assert_eq!(refused(&mut fleet, at(2), &unknown), RefusalCode::NotFound);
}

#[test]
fn no_region_is_granted_while_another_is_not_proven_closed() {
    let mut mesh = Mesh::new(fences(true), LossPolicy::Accept);
    mesh.start();
    let id = run_id();
    let revoked = |fleet: &Fleet| {
        let authority = &fleet.services[&service("maip")].authority[&region(EAST)];
        matches!(authority.state, AuthorityState::Ending { .. })
    };
    assert!(mesh.play_until(50, revoked));
    let step = crate::model::ids::StepId::new("grant").expect("a name");
    assert_eq!(refused(&mut mesh.fleet, at(mesh.second), &Command::Grant { run: id, step }), RefusalCode::Precondition);
}

#[test]
fn an_abort_after_the_grant_gives_the_authority_back_once_the_target_is_closed() {
    let mut mesh = Mesh::new(fences(true), LossPolicy::Accept);
    mesh.start();
    let granted = |fleet: &Fleet| {
        let authority = fleet.services[&service("maip")].authority.get(&region(WEST));
        authority.is_some_and(|authority| authority.state == AuthorityState::Granted)
    };
    assert!(mesh.play_until(100, granted));
    // The promotion was given out in the same second, and nothing of it was done: its agent refuses it.
    let run = run(&mesh.fleet).clone();
    for (step, direction, intent) in run.open_intents() {
        let outcome = outcome(OutcomeResult::Refused { retry: true });
        let (run, step) = (run.id.clone(), step.id.clone());
        let close = Command::CloseIntent { run, step, direction, seq: intent.seq, outcome };
        accepted(&mut mesh.fleet, at(mesh.second), &close);
    }
    let abort = Command::Abort { run: run_id(), by: "x".to_owned(), reason: "wrong".to_owned() };
    if matches!(mesh.fleet.apply(at(mesh.second), &abort).reply, Reply::Refused(_)) {
        // It was done already: then it can only go forward.
        assert!(mesh.play_until(200, has_ended));
        return;
    }
    assert!(matches!(mesh.state(WEST), AuthorityState::Ending { wanted: Generation(2) }));
    assert_ne!(mesh.state(EAST), AuthorityState::Granted, "not before the target is closed");
    mesh.second();
    assert_eq!(mesh.state(EAST), AuthorityState::Granted, "no agent of the target was ever given a lease");
    assert!(mesh.play_until(200, has_ended));
    assert_eq!(mesh.regions_with_right(), [EAST]);
}

/// Agents whose names come before those of the fixture.
fn crowd(fleet: &mut Fleet, place: &str, count: usize) {
    for nth in 0..count {
        let agent = crate::fixtures::agent(&format!("a-{place}-{nth:02}"));
        accepted(fleet, at(0), &Command::RegisterAgent { agent, region: region(place) });
    }
}

fn listed(fleet: &Fleet, place: &str) -> usize {
    let list = fleet.services[&service("maip")].asks.last().expect("a list");
    list.members.iter().filter(|agent| fleet.agents[*agent].region.as_str() == place).count()
}

#[test]
fn with_more_agents_than_an_ask_list_holds_every_region_of_the_service_is_on_it() {
    let mut fleet = fleet();
    crowd(&mut fleet, EAST, 70);
    crowd(&mut fleet, "ap-south-1", 10);
    let mut mesh = Mesh::of(fleet, fences(true), LossPolicy::Accept);
    assert_eq!([EAST, WEST, "ap-south-1"].map(|place| listed(&mesh.fleet, place)), [60, 2, 2]);
    mesh.start();
    assert!(mesh.play_until(200, has_ended), "{:?}", run(&mesh.fleet).state);
    assert_eq!(run(&mesh.fleet).state, RunState::Done);
    assert_eq!(mesh.regions_with_right(), [WEST]);
}

#[test]
fn agents_that_join_a_full_ask_list_take_the_places_of_a_larger_region() {
    let mut fleet = fleet();
    for name in ["west-a", "west-b"] {
        fleet.agents.remove(&crate::fixtures::agent(name));
    }
    crowd(&mut fleet, EAST, 70);
    let mut mesh = Mesh::of(fleet, fences(true), LossPolicy::Accept);
    assert_eq!(listed(&mesh.fleet, EAST), 64);
    let begin = start(&mesh.fleet, WEST);
    assert_eq!(refused(&mut mesh.fleet, at(mesh.second), &begin), RefusalCode::Precondition, "nobody could promote it");
    crowd(&mut mesh.fleet, WEST, 3);
    mesh.holders = mesh.fleet.agents.keys().map(|agent| (agent.clone(), Holder::default())).collect();
    mesh.play_until(5, |_| false);
    assert_eq!([EAST, WEST].map(|place| listed(&mesh.fleet, place)), [61, 3]);
    accepted(&mut mesh.fleet, at(mesh.second), &begin);
}

#[test]
fn only_an_agent_that_can_have_a_lease_is_asked_to_promote() {
    let mut fleet = fleet();
    crowd(&mut fleet, EAST, 70);
    crowd(&mut fleet, WEST, 70);
    let mut mesh = Mesh::of(fleet, fences(true), LossPolicy::Accept);
    assert_eq!([EAST, WEST].map(|place| listed(&mesh.fleet, place)), [32, 32]);
    // Those that are listed are busier than the others.
    let list = mesh.fleet.services[&service("maip")].asks[0].members.clone();
    mesh.busy = list;
    mesh.start();
    assert!(mesh.play_until(200, has_ended), "{:?}", run(&mesh.fleet).state);
    assert_eq!(run(&mesh.fleet).state, RunState::Done);
}

#[test]
fn a_service_without_a_fence_has_no_leases() {
    let fleet = fleet();
    let due = due::due(&fleet, &view(&fleet, at(100), &[]), &Ledger::default(), 100 * SECOND);
    assert_eq!(due, due::Due::default());
}

#[test]
fn who_acts_for_a_run_that_moves_no_authority_still_gets_leases_and_gives_promises() {
    let mut mesh = Mesh::new(fences(true), LossPolicy::Block);
    let plan = crate::planner::plan_traffic_setup(&mesh.fleet.services[&service("maip")]).expect("a plan");
    let generation = plan.generation;
    let Command::StartRun { plan_hash, by, cause, safety, approvals, .. } = start(&mesh.fleet, WEST) else {
        panic!("a start")
    };
    let begin =
        Command::StartRun { plan: Box::new(plan), plan_hash, by, cause, loss: None, safety, approvals, parent: None };
    accepted(&mut mesh.fleet, at(mesh.second), &begin);
    // Any of them may carry out a step of it.
    mesh.holders.values_mut().for_each(|holder| {
        holder.end(generation);
    });
    mesh.second();
    let now = mesh.stamp();
    for (agent, holder) in &mut mesh.holders {
        if mesh.fleet.agents[agent].region == region(EAST) {
            assert!(holder.standing(now).is_some_and(|own| own.generation == generation), "{agent} may write no more");
        } else {
            let ask = crate::lease::Ask { generation, length: SECOND, round: 1 };
            assert_eq!(holder.promise(&ask, now), Ok(()), "{agent} keeps the region from a hold");
        }
    }
}

/// The backup says that the east writes; nobody knows what came after it.
fn restored() -> Mesh {
    let mut mesh = Mesh::new(fences(true), LossPolicy::Block);
    restore(&mut mesh);
    mesh.play_until(100, |_| false);
    mesh
}

fn restore(mesh: &mut Mesh) {
    let (backup, now, by) = (crate::fixtures::HASH, at(mesh.second), "root".to_owned());
    accepted(&mut mesh.fleet, now, &Command::Restored { backup, made_at: now, lost_at: now, by });
}

/// The backup says that the east writes. After it the old mesh moved the service to the west, whose agents have leases for a minute.
fn restored_though_it_moved(fences: Vec<Fence>) -> Mesh {
    let mut mesh = Mesh::new(fences, LossPolicy::Block);
    let (generation, now) = (Generation(6), mesh.stamp());
    for (agent, holder) in &mut mesh.holders {
        holder.end(generation);
        if mesh.fleet.agents[agent].region == region(WEST) {
            let lease = Lease { generation, length: LEASE_MAX, asks: AskList::default() };
            holder.hear(&News { floor: generation, lease: Some(lease) }, now, now);
        }
    }
    restore(&mut mesh);
    mesh.ledger = Ledger::elected(Duration::from_secs(mesh.second));
    assert_eq!(mesh.regions_with_right(), [WEST]);
    mesh
}

fn arm(writer: Option<&str>) -> Command {
    Command::SetArmed { service: service("maip"), armed: true, writer: writer.map(region), by: "ann".to_owned() }
}

fn is_armed(fleet: &Fleet) -> bool {
    fleet.services[&service("maip")].armed
}

#[test]
fn a_region_that_still_writes_after_a_restore_gets_leases_though_its_agents_have_heard_of_more() {
    let mut mesh = restored();
    // A run that began after the backup, and was aborted.
    let since = mesh.fleet.services[&service("maip")].authority[&region(EAST)].generation.next().next();
    mesh.holders.values_mut().for_each(|holder| {
        holder.end(since);
    });
    accepted(&mut mesh.fleet, at(mesh.second), &arm(Some(EAST)));
    mesh.play_until(60, |_| false);
    assert_eq!(mesh.regions_with_right(), [EAST]);
}

#[test]
fn after_a_restore_no_region_gets_a_lease_until_a_person_has_said_which_one_writes() {
    for writer in [EAST, WEST] {
        let mut mesh = restored();
        assert_eq!(mesh.regions_with_right(), [""; 0]);
        assert_eq!(refused(&mut mesh.fleet, at(mesh.second), &arm(None)), RefusalCode::Precondition);
        accepted(&mut mesh.fleet, at(mesh.second), &arm(Some(writer)));
        assert!(!is_armed(&mesh.fleet), "nothing is done for it before the others are closed");
        mesh.play_until(60, |_| false);
        assert_eq!(mesh.regions_with_right(), [writer]);
        assert_eq!(mesh.fleet.services[&service("maip")].active.as_str(), writer);
        assert!(is_armed(&mesh.fleet));
    }
}

/// Two regions with a right at once fail in [`Mesh::second`].
#[test]
fn whoever_is_named_after_a_restore_waits_for_the_end_of_rights_that_the_old_mesh_gave_to_others() {
    for fences in [fences(true), fences(false)] {
        let mut mesh = restored_though_it_moved(fences);
        accepted(&mut mesh.fleet, at(mesh.second), &arm(Some(EAST)));
        assert!(mesh.play_until(100, is_armed));
        mesh.play_until(5, |_| false);
        assert_eq!(mesh.regions_with_right(), [EAST]);
    }
}

#[test]
fn the_region_that_writes_since_the_backup_goes_on_while_it_is_named() {
    let mut mesh = restored_though_it_moved(fences(true));
    accepted(&mut mesh.fleet, at(mesh.second), &arm(Some(WEST)));
    for _ in 0..100 {
        mesh.second();
        assert_eq!(mesh.regions_with_right(), [WEST], "clients notice nothing");
    }
    assert!(is_armed(&mesh.fleet));
    assert!(matches!(mesh.state(EAST), AuthorityState::Proven { .. }));
}

#[test]
fn a_dead_region_does_not_keep_the_named_one_from_writing_and_an_agent_that_is_gone_does_until_it_is_retired() {
    let mut mesh = restored();
    mesh.cut.push(WEST);
    mesh.gone.insert(crate::fixtures::agent("east-b"));
    accepted(&mut mesh.fleet, at(mesh.second), &arm(Some(EAST)));
    assert!(!mesh.play_until(200, is_armed), "it may promise the west that it writes alone");
    retire(&mut mesh, "east-b");
    assert!(mesh.play_until(10, is_armed));
}

#[test]
fn naming_the_writer_closes_the_databases_of_the_others_where_only_steps_do() {
    let mut mesh = restored_though_it_moved(fences(false));
    accepted(&mut mesh.fleet, at(mesh.second), &arm(Some(EAST)));
    assert!(mesh.play_until(100, is_armed));
    let id = mesh.fleet.services[&service("maip")].closing[&region(WEST)].run.clone();
    let closes = |run: &Run| -> Vec<&'static str> { run.plan.steps.iter().map(|step| step.action.name()).collect() };
    assert_eq!(closes(&mesh.fleet.runs[&id]), ["rds-fence", "rds-reboot"]);
    let command = start(&mesh.fleet, WEST);
    assert_eq!(refused(&mut mesh.fleet, at(mesh.second), &command), RefusalCode::Precondition, "it may be open");
    let is_closed = |fleet: &Fleet| {
        let authority = &fleet.services[&service("maip")].authority[&region(WEST)];
        authority.state == AuthorityState::Closed { run: id.clone() }
    };
    assert!(mesh.play_until(700, is_closed), "also after every call of the old mesh");
    let command = start(&mesh.fleet, WEST);
    accepted(&mut mesh.fleet, at(mesh.second), &command);
}

#[test]
fn a_writer_is_named_after_a_restore_only_and_another_may_be_named_until_it_writes() {
    let mut mesh = restored();
    assert_eq!(refused(&mut mesh.fleet, at(mesh.second), &arm(Some("sa-east-1"))), RefusalCode::Invalid);
    for writer in [WEST, EAST] {
        accepted(&mut mesh.fleet, at(mesh.second), &arm(Some(writer)));
        mesh.second();
        accepted(&mut mesh.fleet, at(mesh.second), &arm(Some(writer)));
    }
    assert!(mesh.play_until(60, is_armed));
    assert_eq!(refused(&mut mesh.fleet, at(mesh.second), &arm(Some(WEST))), RefusalCode::Precondition);
    mesh.play_until(20, |_| false);
    assert_eq!(mesh.regions_with_right(), [EAST]);
}

/// An agent that was in another mesh, or in this one before it was restored, has heard of `generation`.
fn hears_of(mesh: &mut Mesh, agent: &str, generation: u64) {
    let holder = mesh.holders.get_mut(&crate::fixtures::agent(agent)).expect("an agent");
    holder.end(Generation(generation));
}

#[test]
fn a_leader_that_hears_of_a_newer_generation_grants_no_lease_until_a_person_says_which_region_writes() {
    for writer in [EAST, WEST] {
        let mut mesh = Mesh::new(fences(true), LossPolicy::Block);
        assert_eq!(mesh.regions_with_right(), [EAST]);
        hears_of(&mut mesh, "west-a", 9);
        hears_of(&mut mesh, "west-b", 8);
        mesh.play_until(60, |_| false);
        assert_eq!(mesh.regions_with_right(), [""; 0]);
        let items = crate::alerts::items(&mesh.fleet, at(mesh.second));
        let [item] = items.as_slice() else { panic!("one thing needs a person: {items:?}") };
        assert!(item.text.contains("west-a has seen generation 9"), "{}", item.text);
        assert!(item.remedies.iter().any(|remedy| remedy.command == "meshctl service enable maip --writer us-west-2"));
        accepted(&mut mesh.fleet, at(mesh.second), &arm(Some(writer)));
        mesh.play_until(60, |_| false);
        assert_eq!(mesh.regions_with_right(), [writer], "also where an agent knew more");
        assert!(crate::alerts::items(&mesh.fleet, at(mesh.second)).is_empty());
    }
}

#[test]
fn the_report_of_one_agent_disarms_no_service_and_ends_no_lease() {
    let mut mesh = Mesh::new(fences(true), LossPolicy::Block);
    for generation in [1, 2, 1_000] {
        hears_of(&mut mesh, "west-a", generation);
        mesh.play_until(30, |_| false);
        assert!(is_armed(&mesh.fleet));
        assert_eq!(mesh.regions_with_right(), [EAST]);
    }
}

#[test]
fn a_run_ends_where_somebody_else_has_decided_about_the_service() {
    let mut mesh = Mesh::new(fences(true), LossPolicy::Accept);
    mesh.start();
    mesh.second();
    hears_of(&mut mesh, "west-a", 9);
    mesh.ledger.corroborate(&service("maip"), Generation(9));
    assert!(mesh.play_until(5, has_ended), "it would grant the west what another mesh may have granted");
    assert!(matches!(&run(&mesh.fleet).state, RunState::Refused { reason } if reason.contains("generation 9")));
    let leased = &mesh.fleet.services[&service("maip")];
    assert!(leased.unconfirmed && !leased.armed);
}

#[test]
fn what_a_retired_agent_knew_does_not_count() {
    let mut mesh = Mesh::new(fences(true), LossPolicy::Block);
    hears_of(&mut mesh, "west-a", 9);
    mesh.ledger.corroborate(&service("maip"), Generation(9));
    mesh.play_until(5, |_| false);
    retire(&mut mesh, "west-a");
    accepted(&mut mesh.fleet, at(mesh.second), &arm(Some(EAST)));
    mesh.play_until(60, |_| false);
    assert_eq!(mesh.regions_with_right(), [EAST]);
}

#[test]
fn after_a_restore_a_region_that_goes_on_is_granted_above_what_its_agents_know() {
    let mut mesh = restored();
    hears_of(&mut mesh, "east-a", 6);
    hears_of(&mut mesh, "east-b", 6);
    accepted(&mut mesh.fleet, at(mesh.second), &arm(Some(EAST)));
    mesh.play_until(60, |_| false);
    assert_eq!(mesh.regions_with_right(), [EAST]);
}

mod throttles;
