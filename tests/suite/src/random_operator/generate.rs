//! A sequence from a seed. An action takes seconds here, so the choice prefers those that can have an effect after the
//! previous ones. It never reads the mesh: the same seed gives the same sequence.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};

use super::sequence::{Action, Fault, Role, Sequence};
use crate::orders::FenceMethod;

/// Weight and actions.
type Choices = &'static [(u32, &'static str)];

const ALWAYS: Choices = &[
    (3, "advice 0"),
    (2, "advice 1"),
    (1, "advice 2"),
    (1, "wait"),
    (1, "kill-leader"),
    (1, "kill-agent active"),
    (1, "kill-coordinator witness"),
    (1, "policy automatic full"),
    (1, "policy automatic fence"),
    (1, "policy automatic off"),
    (1, "policy protect automatic"),
    (1, "meshctl freeze orders --for 10s --reason test"),
    (1, "meshctl unfreeze orders"),
    (1, "meshctl service reset-cooldown orders"),
    (2, "move-record standby; wait"),
    (2, "stop-database active; wait"),
    (2, "stop-database standby"),
];
const WITH_A_STANDBY: Choices = &[
    (5, "meshctl switchover orders --to STANDBY"),
    (9, "meshctl switchover orders --to STANDBY --no-wait"),
    (3, "meshctl failover orders --to STANDBY"),
    (6, "meshctl failover orders --to STANDBY --no-wait"),
    (3, "meshctl drill orders --within 10s --no-wait"),
    (9, "cut active; wait"),
    (3, "lose active; wait"),
    (1, "cut standby"),
    (1, "cut witness"),
    (2, "kill-agents active"),
    (2, "kill-agents standby"),
    (4, "promote standby"),
];
const DURING_A_RUN: Choices = &[
    (20, "meshctl run pause RUN"),
    (14, "meshctl run abort RUN --reason test; wait"),
    (14, "promote standby"),
    (6, "reopen-fence active"),
    (6, "kill-leader"),
    (4, "kill-agents standby"),
    (4, "cut active"),
    (4, "cut standby"),
    (4, "stop-database standby"),
    (4, "meshctl freeze orders --for 10s --reason test"),
    (2, "meshctl run abort DRILL --reason test"),
];
const WITH_A_STOPPED_RUN: Choices = &[
    (8, "meshctl run resume RUN; wait"),
    (6, "meshctl run retry RUN; wait"),
    (16, "meshctl run abort RUN --reason test; wait"),
    (8, "meshctl run approve RUN; wait"),
    (10, "advice 0; wait"),
    (8, "promote standby"),
    (8, "reopen-fence active"),
    (5, "wait"),
];
const WITHOUT_THE_ACTIVE_REGION: Choices =
    &[(40, "meshctl failover orders --to STANDBY; meshctl run approve RUN; wait"), (6, "meshctl failover orders")];
const AFTER_A_MOVE: Choices = &[
    (8, "meshctl service reprotect orders"),
    (3, "meshctl service reprotect orders --no-wait"),
    (8, "meshctl failback orders"),
    (5, "meshctl service reprotect --postgresql-only --in STANDBY"),
    (10, "reopen-fence standby; wait"),
    (2, "meshctl run resolve FAILOVER --note test"),
    (2, "meshctl failover orders --to STANDBY"),
];
const AFTER_A_PROMOTION_BY_HAND: Choices = &[
    (8, "meshctl failover orders --to STANDBY"),
    (8, "meshctl switchover orders --to STANDBY"),
    (8, "stop-database standby"),
    (12, "meshctl service reprotect --postgresql-only --in STANDBY"),
];
const AFTER_A_FAULT: Choices = &[(25, "recover; wait")];
const WITH_A_STOPPED_DATABASE: Choices =
    &[(8, "start-database standby"), (8, "start-database active"), (4, "stop-database active; wait")];

/// What is likely after the actions so far.
#[derive(Clone, Copy, Default)]
struct PredictedState {
    run_in_progress: bool,
    run_stopped: bool,
    no_standby: bool,
    promoted_manually: bool,
    active_lost: bool,
    fault: bool,
    stopped_databases: u8,
}

/// At least `length` actions. Every third seed has the `connection-limit` fence. Where a single agent is killed, odd
/// seeds kill the one on the server's host.
pub fn sequence(seed: u64, length: usize) -> Sequence {
    let mut random = StdRng::seed_from_u64(seed);
    let leased = random.random_bool(0.5);
    let mut actions = Vec::new();
    if random.random_bool(0.5) {
        actions.push(Action::Policy("automatic".to_owned(), "full".to_owned()));
    }
    let mut state = PredictedState::default();
    while actions.len() < length {
        let choices = state.choices();
        let (_, text) = choices.choose_weighted(&mut random, |(weight, _)| *weight).expect("the weights are positive");
        for action in text.parse::<Sequence>().expect("the choices are actions").actions {
            let action = match action {
                Action::Fault(Fault::KillAgent, role) if !seed.is_multiple_of(2) => {
                    Action::Fault(Fault::KillHostAgent, role)
                }
                action => action,
            };
            state.record(&action);
            actions.push(action);
        }
    }
    let fence = if seed.is_multiple_of(3) { FenceMethod::ConnectionLimit } else { FenceMethod::Demote };
    Sequence { leased, fence, actions }
}

impl PredictedState {
    fn choices(self) -> Vec<(u32, &'static str)> {
        let is_idle = !self.run_in_progress && !self.run_stopped;
        let tables = [
            (true, ALWAYS),
            (!self.no_standby && is_idle && !self.active_lost, WITH_A_STANDBY),
            (self.run_in_progress, DURING_A_RUN),
            (self.run_stopped && !self.run_in_progress, WITH_A_STOPPED_RUN),
            (self.active_lost && !self.no_standby, WITHOUT_THE_ACTIVE_REGION),
            (self.no_standby && is_idle && !self.active_lost, AFTER_A_MOVE),
            (self.promoted_manually && is_idle, AFTER_A_PROMOTION_BY_HAND),
            (self.fault, AFTER_A_FAULT),
            (self.stopped_databases > 0, WITH_A_STOPPED_DATABASE),
        ];
        tables.into_iter().filter(|(applies, _)| *applies).flat_map(|(_, table)| table).copied().collect()
    }

    fn record(&mut self, action: &Action) {
        self.run_stopped |= std::mem::take(&mut self.run_in_progress) && *action != Action::Wait;
        match action {
            Action::Meshctl(arguments) => {
                self.run_in_progress = arguments.ends_with("--no-wait");
                match super::advice::verb(arguments).as_str() {
                    "failover" | "switchover" | "failback" => {
                        self.run_stopped |= self.promoted_manually || self.stopped_databases > 0;
                        self.no_standby = true;
                    }
                    "service reprotect" => self.no_standby = false,
                    "run abort" => (self.run_stopped, self.no_standby) = (false, false),
                    "run resume" | "run retry" | "run approve" => self.run_stopped = false,
                    _ => {}
                }
            }
            Action::Fault(fault @ (Fault::Cut | Fault::Lose | Fault::KillAgents), role) => {
                self.fault = true;
                self.active_lost |= *role == Role::Active && *fault != Fault::KillAgents;
            }
            Action::Fault(Fault::KillAgent | Fault::KillHostAgent | Fault::KillCoordinator, _) | Action::KillLeader => {
                self.fault = true
            }
            Action::Fault(Fault::StopDatabase, _) => self.stopped_databases += 1,
            Action::Fault(Fault::StartDatabase, _) => self.stopped_databases = self.stopped_databases.saturating_sub(1),
            Action::Fault(Fault::Promote, _) => self.promoted_manually = true,
            Action::Advice(_) => self.run_stopped = false,
            Action::Recover => {
                self.no_standby |= self.active_lost;
                (self.fault, self.active_lost) = (false, false);
            }
            Action::Fault(Fault::ReopenFence | Fault::MoveRecord, _) | Action::Policy(..) | Action::Wait => {}
        }
    }
}
