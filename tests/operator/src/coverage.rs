//! What the sequences reached: the commands that were accepted, and the pairs of features that met.
//!
//! Two features meet if both are in progress in one round, or if one is used while the other is in progress.
//! A resource counts as in progress while the manifest has it.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::mem::{Discriminant, discriminant};

use mesh_core::plan::PlanKind;
use mesh_core::state::run::RunCause;
use mesh_core::state::{ClusterState, Command};

use crate::people::verb;
use crate::setup::{EXTENDED_OPTIONS, RESOURCE_OPTIONS};
use crate::world::{Link, World};

pub const FEATURES: [&str; 29] = [
    "failover",
    "switchover",
    "automatic",
    "reprotect",
    "shift",
    "rollout",
    "migration",
    "procedure",
    "drill",
    "schedule",
    "failback",
    "emergency",
    "freeze",
    "undo",
    "approval",
    "manifest",
    "restore",
    "services",
    "outage",
    "kill",
    "outsider",
    "cache",
    "capacity",
    "events",
    "throttle",
    "msk",
    "global-table",
    "slow",
    "resource-check",
];

#[derive(Clone, Debug, Default)]
pub struct Coverage {
    /// How often each verb of a script had an effect.
    pub verbs: BTreeMap<String, u64>,
    /// Calls that a fault hit.
    pub faulty_calls: u64,
    pub rounds: u64,
    /// The number of sequences in which two features met.
    pub pairs: [[u64; FEATURES.len()]; FEATURES.len()],
    commands: HashMap<Discriminant<Command>, String>,
    /// One bit for each feature that is in progress.
    present: u32,
}

impl Coverage {
    /// The names of the commands that were committed and not refused.
    pub fn commands(&self) -> impl Iterator<Item = &str> {
        self.commands.values().map(String::as_str)
    }

    pub fn add(&mut self, other: Self) {
        other.verbs.into_iter().for_each(|(verb, count)| *self.verbs.entry(verb).or_default() += count);
        self.commands.extend(other.commands);
        self.faulty_calls += other.faulty_calls;
        self.rounds += other.rounds;
        self.pairs.iter_mut().flatten().zip(other.pairs.iter().flatten()).for_each(|(sum, count)| *sum += count);
    }

    pub(crate) const fn count_fault(&mut self) {
        self.faulty_calls += 1;
    }

    pub(crate) fn record_command(&mut self, command: &Command) {
        self.commands.entry(discriminant(command)).or_insert_with(|| variant_name(command));
    }

    pub(crate) fn record_line(&mut self, line: &str) {
        let verb = verb(line.strip_prefix("meshctl ").unwrap_or(line));
        *self.verbs.entry(verb.to_owned()).or_default() += 1;
        self.record_pairs(match verb {
            "run approve" | "migrate cutover" | "migrate finish" => bit("approval"),
            "turn-on" | "turn-off" | "open-part" => bit("outsider"),
            "apply" => bit("manifest"),
            "restore" => bit("restore"),
            "kill-leader" | "kill-agent" | "kill-before-next-call" | "kill-after-next-call" => bit("kill"),
            _ => 0,
        });
    }

    pub(crate) fn record_round(&mut self, cluster: &ClusterState, world: &World, has_emergency: bool) {
        let mut present = 0;
        let mut add = |feature: &str, is_present: bool| present |= if is_present { bit(feature) } else { 0 };
        for (_, run) in cluster.live_runs() {
            add("failover", run.plan.kind == PlanKind::Failover);
            add("switchover", run.plan.kind == PlanKind::Switchover);
            add("automatic", matches!(run.cause, RunCause::Automatic { .. }));
            add("reprotect", matches!(run.plan.kind, PlanKind::Reprotect | PlanKind::Rejoin));
            add("migration", run.plan.is_migration());
            add(
                "procedure",
                run.plan.kind == PlanKind::Procedure && !run.plan.is_migration() && run.plan.workflow.is_none(),
            );
            add("failback", run.plan.procedure.as_deref() == Some("failback"));
            add("undo", run.rollback.is_some());
            add("freeze", run.paused.is_some());
        }
        for (id, service) in &cluster.services {
            add("shift", !service.shares.is_empty());
            add("rollout", service.active_rollout().is_some());
            add("drill", service.drill().is_some());
            add("schedule", service.scheduled.as_ref().is_some_and(|scheduled| scheduled.missed.is_none()));
            add("freeze", cluster.active_freeze(id, cluster.now).is_some());
            add("restore", service.unconfirmed);
        }
        for option in RESOURCE_OPTIONS.into_iter().chain(EXTENDED_OPTIONS) {
            add(option, world.setup.declares(option));
        }
        add("emergency", has_emergency);
        add("services", cluster.services.len() > 1);
        add("outage", world.regions.iter().any(|region| region.link != Link::Up || region.database.stopped));
        add("outsider", world.regions.iter().any(|region| region.manually_unfenced));
        add("outsider", world.applications.iter().any(|application| application.name.edited));
        self.rounds += 1;
        if std::mem::replace(&mut self.present, present) != present {
            self.record_pairs(0);
        }
    }

    fn record_pairs(&mut self, used: u32) {
        let features = || (0..FEATURES.len()).filter(|feature| (self.present | used) & (1 << feature) != 0);
        let pairs: Vec<(usize, usize)> = features().flat_map(|one| features().map(move |other| (one, other))).collect();
        pairs.into_iter().for_each(|(one, other)| self.pairs[one][other] = 1);
    }
}

/// The table of pairs. Its diagonal has the number of sequences with each feature.
impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (row, (name, counts)) in FEATURES.iter().zip(&self.pairs).enumerate() {
            write!(f, "{name:<15}")?;
            counts[..=row].iter().try_for_each(|count| write!(f, "{count:>7}"))?;
            writeln!(f)?;
        }
        write!(f, "{:15}", "")?;
        FEATURES.iter().try_for_each(|name| write!(f, "{name:>7.6}"))
    }
}

fn bit(feature: &str) -> u32 {
    1 << FEATURES.iter().position(|name| *name == feature).expect("a feature")
}

/// The start of the debug text. Formatting ends there, because a whole plan would take longer than a round.
fn variant_name(command: &Command) -> String {
    struct FirstPiece(String);
    impl fmt::Write for FirstPiece {
        fn write_str(&mut self, piece: &str) -> fmt::Result {
            self.0.push_str(piece);
            Err(fmt::Error)
        }
    }
    let mut name = FirstPiece(String::new());
    fmt::write(&mut name, format_args!("{command:?}")).ok();
    name.0
}
