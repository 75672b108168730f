//! One run of a scenario: when what happened, how it ended, and which rule stopped it.

use std::sync::Arc;

use mesh_core::controller::evaluation::{self, FailoverEvaluation, RuleState};
use mesh_core::kinds::dns::DnsStep;
use mesh_core::manifest::AutomaticMode;
use mesh_core::plan::{Action, ResourceStep};
use mesh_core::state::AuthorityState;
use mesh_core::state::run::{ExecutionState, RequiredAction, Run, RunState};

use super::input::micros;
use super::second_fault::SecondFault;
use super::{Scenario, SimulationInput};
use crate::fault::{RECOVERY_TIME, ScheduledFault};
use crate::rng::Rng;
use crate::world::World;
use crate::{MILLI, MINUTE, Micros, SECOND};

/// The time resolution of the results.
const STEP: Micros = 20 * MILLI;
const WEEK: Micros = 7 * 24 * 60 * MINUTE;
/// A run that takes longer is not followed to its end.
pub const DURATION_MAX: Micros = 90 * MINUTE;

/// The checkers that know nothing of the simulator's own manifest.
const CHECKED_INVARIANTS: [&str; 8] = [
    "OneWriter",
    "FencedGeneration",
    "IntentBeforeEffect",
    "UnknownIsNotFailed",
    "ObserverQuorum",
    "NoFlap",
    "DurableAck",
    "ReplicaAgreement",
];
/// A leader does not evaluate a service without automatic failover, so it is polled at this interval.
const POLL_INTERVAL: Micros = SECOND / 2;
/// A run that is blocked continues automatically within this time, or not at all: the old region is verified as fenced
/// meanwhile.
const BLOCKED_WAIT: Micros = 3 * MINUTE;
/// After a run is done, a proxy of the new region lets writers through.
const OPENS_WITHIN: Micros = 10 * SECOND;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TrialOutcome {
    /// The service moved, and every step is done.
    Done,
    /// A person must decide: what was missing.
    Blocked { step: String, reason: String },
    /// A rule kept the mesh from acting.
    Prevented,
    /// The mesh saw no reason to act.
    NoAction,
    /// Nobody led.
    NoLeader,
    /// The run was still in progress at the time limit.
    Unfinished,
}

/// What came of one run. Times are from the fault on.
#[derive(Clone, Debug)]
pub struct TrialResult {
    pub seed: u64,
    /// Whether the fault hit the leader.
    pub leader_lost: bool,
    pub second_fault: Option<(String, Micros)>,
    /// The region was first reported as down.
    pub detected: Option<Micros>,
    /// The run was committed.
    pub decided: Option<Micros>,
    /// The new region was given write authority, the old one being fenced.
    pub granted: Option<Micros>,
    pub first_write: Option<Micros>,
    /// Every traffic step is done.
    pub traffic_moved: Option<Micros>,
    pub ended: Option<Micros>,
    pub outcome: TrialOutcome,
    pub to: Option<String>,
    /// Rules that blocked or could not be evaluated, with their messages.
    pub rules: Vec<(String, String)>,
    /// In the plan's order: each step, when after the decision it began, and how long it took.
    pub steps: Vec<(String, Micros, Micros)>,
    /// Accepted in the old region and missing in the new one.
    pub lost: Option<Micros>,
    /// What the mesh expected to lose.
    pub expected_loss: Option<Micros>,
    /// Invariant violations.
    pub violations: Vec<String>,
    pub trace: String,
}

impl TrialResult {
    fn new(seed: u64) -> Self {
        Self {
            seed,
            leader_lost: false,
            second_fault: None,
            detected: None,
            decided: None,
            granted: None,
            first_write: None,
            traffic_moved: None,
            ended: None,
            outcome: TrialOutcome::NoAction,
            to: None,
            rules: Vec::new(),
            steps: Vec::new(),
            lost: None,
            expected_loss: None,
            violations: Vec::new(),
            trace: String::new(),
        }
    }

    /// Served in the new region: the first write was taken, and traffic points there; of what the service has.
    pub fn recovery_time(&self) -> Option<Micros> {
        let served = self.first_write.max(self.traffic_moved);
        let is_complete =
            self.outcome == TrialOutcome::Done || self.traffic_moved.is_some() || self.first_write.is_some();
        served.filter(|_| is_complete).or(self.ended.filter(|_| self.outcome == TrialOutcome::Done))
    }
}

/// Same arguments, same bytes.
pub fn run_trial(
    input: &Arc<SimulationInput>,
    scenario: &Scenario,
    second_fault: Option<&SecondFault>,
    seed: u64,
) -> TrialResult {
    let mut rng = Rng::new(seed ^ 0x7363_656e);
    let mut result = TrialResult::new(seed);
    let week_offset = rng.below(WEEK);
    let mut config = input.config(input.lag().sample(&mut rng), week_offset);
    let onset = input.warm_up() + rng.below(config.interval);
    let deadline = onset + input.decision_timeout().max(DURATION_MAX);
    config.duration = deadline + RECOVERY_TIME;
    let mut world = World::new(config, rng.next_u64(), None);
    world.begin(rng.index(input.regions.len()));
    world.run(onset - 1);
    let leader = world.leader();
    // Drawn from numbers of its own: what else happens does not depend on it.
    let duration = input.assumptions.range("fault-lasts").sample(&mut Rng::new(seed ^ 0x6c61_7374));
    let until = (onset + duration).min(deadline + RECOVERY_TIME);
    for fault in scenario.faults.iter().cloned() {
        world.schedule_fault(ScheduledFault { fault, from: onset, until });
    }
    if let Some(second_fault) = second_fault {
        let (name, after, faults) = second_fault.sample(input, &mut rng);
        for fault in faults {
            world.schedule_fault(ScheduledFault { fault, from: onset + after, until: deadline + RECOVERY_TIME });
        }
        result.second_fault = Some((name, after));
    }
    world.run(onset);
    result.leader_lost = leader.is_some_and(|node| !world.nodes[node].alive);
    track(&mut world, input, onset, &mut result);
    let violations = world.checker.violations.iter().filter(|violation| CHECKED_INVARIANTS.contains(&violation.rule));
    result.violations = violations.map(|violation| format!("{}: {}", violation.rule, violation.text)).collect();
    result.trace = world.trace.to_string();
    result
}

fn track(world: &mut World, input: &SimulationInput, onset: Micros, result: &mut TrialResult) {
    let (mut log_len, decision_deadline) = (world.checker.committed.len(), onset + input.decision_timeout());
    let polls = input.manifest.policy.automatic == AutomaticMode::Off;
    let mut polled_at = onset;
    loop {
        let now = world.now + STEP;
        world.run(now);
        let since = now - onset;
        if result.detected.is_none() && world.checker.sometimes.contains_key("the active region was down") {
            result.detected = Some(since);
        }
        if polls && result.detected.is_none() && now >= polled_at + POLL_INTERVAL {
            polled_at = now;
            result.detected = evaluate(world).filter(is_down).map(|_| since);
        }
        result.first_write =
            result.first_write.or_else(|| world.checker.first_write.map(|at| at.saturating_sub(onset)));
        if world.checker.committed.len() > log_len {
            log_len = world.checker.committed.len();
            record_progress(world, since, result);
        }
        if result.ended.is_some() && is_over(world, input, onset, result) {
            return;
        }
        if result.decided.is_none() && now >= decision_deadline {
            return explain_inaction(world, result);
        }
        if since >= DURATION_MAX {
            result.outcome = TrialOutcome::Unfinished;
            return;
        }
    }
}

/// Nothing more comes of a run that has ended.
fn is_over(world: &World, input: &SimulationInput, onset: Micros, result: &TrialResult) -> bool {
    let since = world.now - onset - result.ended.unwrap_or_default();
    match result.outcome {
        TrialOutcome::Blocked { .. } => since > BLOCKED_WAIT,
        TrialOutcome::Done => input.database == "none" || result.first_write.is_some() || since > OPENS_WITHIN,
        TrialOutcome::Prevented | TrialOutcome::NoAction | TrialOutcome::NoLeader | TrialOutcome::Unfinished => true,
    }
}

fn record_progress(world: &World, since: Micros, result: &mut TrialResult) {
    let cluster = &world.checker.cluster;
    let Some(run) = cluster.runs.values().next() else { return };
    result.decided.get_or_insert(since);
    result.to = Some(run.plan.to.to_string());
    let service = &cluster.services[&world.names.service];
    let granted =
        service.authority.get(&run.plan.to).is_some_and(|authority| authority.state == AuthorityState::Granted);
    if granted {
        result.granted.get_or_insert(since);
    }
    if result.traffic_moved.is_none() && traffic_moved(run) {
        result.traffic_moved = Some(since);
    }
    result.expected_loss = run.loss.total().map(micros);
    record_outcome(world, run, since, result);
}

fn traffic_moved(run: &Run) -> bool {
    let moves = |action: &Action| {
        matches!(
            action,
            Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { .. } | DnsStep::HealthRoutingSwitch { .. }))
        )
    };
    let mut steps = run.plan.steps.iter().filter(|step| moves(&step.action));
    let done = |step: &mesh_core::plan::Step| run.steps[&step.id].forward.state == ExecutionState::Done;
    steps.clone().next().is_some() && steps.all(done)
}

fn record_outcome(world: &World, run: &Run, since: Micros, result: &mut TrialResult) {
    let outcome = match &run.state {
        RunState::Running | RunState::RollingBack => TrialOutcome::Unfinished,
        RunState::Done => TrialOutcome::Done,
        RunState::Blocked { reason, need } => TrialOutcome::Blocked { step: waits_for(need), reason: reason.clone() },
        RunState::Compensated => {
            TrialOutcome::Blocked { step: "nothing: it was rolled back".to_owned(), reason: String::new() }
        }
        RunState::Refused { reason } => {
            TrialOutcome::Blocked { step: "nothing: it was refused".to_owned(), reason: reason.clone() }
        }
    };
    if outcome == TrialOutcome::Unfinished {
        (result.outcome, result.ended) = (outcome, None);
        return;
    }
    if result.outcome != outcome {
        (result.outcome, result.ended) = (outcome, Some(since));
    }
    result.steps = steps(run);
    result.lost = lost(world, &run.plan.to);
}

fn waits_for(need: &RequiredAction) -> String {
    match need {
        RequiredAction::LossApproval { region } => {
            format!("data-loss approval by two people: {region} is not verified as fenced")
        }
        RequiredAction::Discard { region, .. } => {
            format!("two people to approve discarding the writes that only {region} has")
        }
        RequiredAction::Decision { step } => format!("a decision on {step}"),
        RequiredAction::Approval { step, people } => format!("an approval by {people} before {step}"),
    }
}

fn steps(run: &Run) -> Vec<(String, Micros, Micros)> {
    let times = |id| {
        let work = &run.steps.get(id)?.forward;
        let (started_at, ended) = (work.started_at?, work.ended_at?);
        Some((micros(started_at.since(run.started_at)), micros(ended.since(started_at))))
    };
    let steps = run.plan.steps.iter().filter(|step| step.action != Action::Grant);
    steps
        .filter_map(|step| times(&step.id).map(|(started_at, elapsed)| (step.id.to_string(), started_at, elapsed)))
        .collect()
}

/// What the old region accepted up to now and the promoted server never had.
fn lost(world: &World, to: &mesh_core::model::ids::RegionId) -> Option<Micros> {
    let to = world.names.region(to);
    let replicated_until = world.cloud.servers[to].replicated_until?;
    let others = world.cloud.servers.iter().enumerate().filter(|(region, _)| *region != to);
    Some(others.map(|(_, server)| server.last_write.saturating_sub(replicated_until)).max().unwrap_or_default())
}

/// Records the leader's rule results when no run was started.
fn explain_inaction(world: &mut World, result: &mut TrialResult) {
    let Some(evaluation) = evaluate(world) else {
        result.outcome = TrialOutcome::NoLeader;
        return;
    };
    let stops = |state: RuleState| matches!(state, RuleState::Blocking | RuleState::Missing);
    let stopping = evaluation.rules.iter().filter(|rule| stops(rule.state));
    result.rules = stopping.map(|rule| (rule.rule.to_owned(), rule.text.clone())).collect();
    let is_detection_rule = |rule: &str| ["health", "quorum", "most-regions"].contains(&rule);
    let by_policy = result.rules.iter().any(|(rule, _)| !is_detection_rule(rule));
    result.outcome =
        if result.detected.is_some() && by_policy { TrialOutcome::Prevented } else { TrialOutcome::NoAction };
}

fn is_down(evaluation: &FailoverEvaluation) -> bool {
    // The rule passes for a region that is down, and blocks for any other.
    evaluation.rules.iter().any(|rule| rule.rule == "health" && rule.state == RuleState::Passed)
}

fn evaluate(world: &mut World) -> Option<FailoverEvaluation> {
    let node = world.leader()?;
    let mut rng = world.rng.clone();
    world.read_index(node, &mut rng)?;
    let leader_since = world.nodes[node].leader_state.leader_since?;
    let now = world.nodes[node].mesh_time(world.now);
    let evidence = world.evidence(node, now, leader_since);
    let service = world.names.service.clone();
    let region_health = world.region_health(node, &service, &evidence);
    Some(evaluation::evaluate(&world.nodes[node].cluster, &service, &region_health, &evidence))
}
