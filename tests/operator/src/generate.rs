//! Draws a sequence from a seed while it is played, so that each line fits the state and can follow the mesh's advice.
//!
//! Each seed uses only some of the themes (Groce and others: "Swarm testing", ISSTA 2012). A sequence with few features gets
//! further into each of them.

use crate::checker::Violations;
use crate::coverage::Coverage;
use crate::plant::Bug;
use crate::script::{LAST_LINE, Script};
use crate::setup::{
    BASIC_OPTIONS, EXTENDED_OPTIONS, Engine, KINDS, MODES, ORDERS, REGIONS, RESOURCE_OPTIONS, ROUTINGS, SERVICES,
    Setup, region_of,
};
use crate::simulation::Simulation;
use crate::world::{Gate, Link, Resource};

/// Seconds after a line. Short waits put the next line between two steps of a run.
const WAITS: [u64; 16] = [0, 0, 1, 1, 2, 3, 4, 6, 9, 15, 30, 30, 45, 150, 150, 1000];

/// Lines with their weights, by theme. `{s}` is a service, `{a}` its active region, `{o}` another of its regions, and
/// `{r}` any of them.
const THEMES: [&[(u64, &str)]; 14] = [
    &[
        (6, "meshctl failover {s} --to {o}"),
        (1, "meshctl failover {s}"),
        (4, "meshctl switchover {s} --to {o}"),
        (2, "meshctl failback {s}"),
        (1, "meshctl failover {s} --to {o} --save"),
        (1, "meshctl execute"),
    ],
    &[
        (3, "meshctl service reprotect {s}"),
        (2, "meshctl service reprotect {s} --in {o}"),
        (2, "meshctl service reprotect {s} --in {o} --postgresql-only"),
    ],
    &[(12, "meshctl migrate start orders --to {o}")],
    &[
        (5, "meshctl traffic rollout start {s}"),
        (3, "meshctl traffic shift {s} {a}=50 {o}=50"),
        (2, "meshctl traffic shift {s} {r}=100"),
        (1, "meshctl traffic repair {s}"),
        (1, "meshctl traffic init {s}"),
    ],
    &[
        (3, "meshctl drill {s} --to {o}"),
        (1, "meshctl drill {s} --to {o} --preflight"),
        (3, "meshctl switchover {s} --to {o} --in 90s"),
        (2, "meshctl run start {s} maintain"),
        (1, "wait 12000s"),
        (1, "wait 1000000s"),
    ],
    &[(4, "lose {a}"), (2, "lose {r}"), (3, "cut {a}"), (1, "cut {r}"), (1, "lose eu-central-1")],
    &[(3, "stop-application {s} {r}"), (3, "stop-database {r}"), (2, "pause-replication {o}")],
    &[
        (2, "kill-leader"),
        (3, "kill-agent {r}"),
        (1, "lose-next-reply"),
        (2, "reject-next-call"),
        (1, "kill-before-next-call"),
        (1, "kill-after-next-call"),
    ],
    &[
        (3, "promote {o}"),
        (4, "reopen {r}"),
        (1, "fence {a}"),
        (2, "move-record {s} {r}"),
        (1, "block-health-checks {r}"),
    ],
    &[
        (2, "meshctl apply orders no-migration"),
        (1, "meshctl apply orders migration"),
        (1, "meshctl apply orders no-three-regions"),
        (1, "meshctl apply {s} full"),
        (1, "meshctl apply {s} off"),
        (1, "meshctl apply {s} short-ttl"),
        (1, "meshctl service disable {s}"),
    ],
    &[
        (4, "meshctl apply front"),
        (2, "meshctl apply twin"),
        (1, "meshctl service delete front"),
        (1, "meshctl service delete twin"),
    ],
    &[(4, "stop-coordinators"), (2, "meshctl backup"), (2, "meshctl restore")],
    &[(2, "meshctl freeze {s}"), (1, "meshctl freeze"), (2, "meshctl failover {s} --to {o} --override-freeze")],
    &[
        (1, "meshctl service reset-cooldown {s}"),
        (1, "meshctl alert test {s}"),
        (1, "meshctl alert ack {s}"),
        (1, "meshctl admin key enroll eve"),
        (1, "meshctl admin key revoke eve"),
        (1, "meshctl admin pki revoke eve"),
        (1, "meshctl admin audit erase"),
        (1, "meshctl admin cluster remove"),
        (1, "aws-event"),
        (1, "certificate-expires"),
        (1, "replica-differs"),
    ],
];

/// From this seed on, every fourth has resources. The earlier seeds are those that must find the other planted bugs.
pub const FIRST_SEED_WITH_RESOURCES: u64 = 2_004;

/// What outsiders do to each of [`RESOURCE_OPTIONS`].
const RESOURCE_THEMES: [&[(u64, &str)]; RESOURCE_OPTIONS.len()] = [
    &[(1, "turn-on cache {r}")],
    &[(1, "turn-on tasks {o}"), (1, "turn-on instances {r}"), (1, "turn-off nodes {r}"), (1, "turn-off pods {r}")],
    &[(2, "turn-on event-source {r}"), (1, "turn-off event-source {a}")],
    &[(2, "turn-on stage {r}"), (1, "turn-off stage {a}")],
];

/// From this seed on, every eighth has resources and [`EXTENDED_OPTIONS`]. None of them is a multiple of four.
pub const FIRST_EXTENDED_SEED: u64 = 2_006;

/// The further lines of those seeds, after the options that they need.
const EXTENDED_LINES: [(&[&str], u64, &str); 13] = [
    (&["msk"], 2, "turn-off msk {o}"),
    (&["msk"], 1, "turn-off msk {a}"),
    (&["global-table"], 1, "turn-off global-table {r}"),
    (&["global-table"], 2, "stall global-table {o}"),
    (&["events"], 1, "open-part event-source {r}"),
    (&["events"], 1, "reject-part event-source {r}"),
    (&["throttle"], 1, "open-part stage {r}"),
    (&["slow", "cache"], 1, "stall cache {r}"),
    (&["slow", "events"], 1, "stall event-source {r}"),
    (&["slow", "capacity"], 1, "stall tasks {o}"),
    (&["slow", "capacity"], 1, "stall nodes {o}"),
    (&["slow", "capacity"], 1, "stall pods {o}"),
    (&["slow", "capacity"], 1, "stall instances {o}"),
];

/// From this seed on, every fourth that draws PostgreSQL has the `demote` fence, Patroni or PgBouncers.
pub const FIRST_SEED_WITH_HOSTS: u64 = 2_011;

/// From this seed on, every eighth that draws PostgreSQL asks for synchronous replication.
pub const FIRST_SYNCHRONOUS_SEED: u64 = 2_017;

const HOST_OPTIONS: [&[&str]; 6] = [
    &["demote"],
    &["demote", "pgbouncers"],
    &["demote", "pgbouncers", "two-agents"],
    &["patroni"],
    &["patroni", "pgbouncers"],
    &["pgbouncers"],
];

/// SplitMix64 (Steele, Lea, Flood: "Fast splittable pseudorandom number generators", OOPSLA 2014).
struct Rng(u64);

impl Rng {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((z ^ (z >> 31)) % bound as u64).expect("below a usize")
    }

    fn weighted<'l>(&mut self, lines: &[(u64, &'l str)]) -> &'l str {
        let total: u64 = lines.iter().map(|(weight, _)| weight).sum();
        let mut left = self.below(usize::try_from(total).expect("a small sum")) as u64;
        let is_selected = |(weight, _): &&(u64, &str)| left.checked_sub(*weight).map(|rest| left = rest).is_none();
        lines.iter().find(is_selected).expect("below the sum").1
    }
}

pub struct SequenceResult {
    pub script: Script,
    pub violations: Violations,
    pub coverage: Coverage,
}

pub fn play(seed: u64, bug: Option<Bug>) -> SequenceResult {
    let mut rng = Rng(seed.wrapping_mul(0xd134_2543_de82_ef95));
    let options = u32::try_from(rng.below(1 << BASIC_OPTIONS)).expect("few options");
    // Half of the sequences have the default.
    let routing = rng.below(2) * (1 + rng.below(ROUTINGS.len() - 1));
    let mut setup = Setup { kind: rng.below(KINDS.len()), mode: rng.below(MODES.len()), routing, options };
    let themes: Vec<usize> =
        (0..THEMES.len()).filter(|theme| rng.below(if *theme == 0 { 5 } else { 12 }) < 4).collect();
    let mut lines: Vec<(u64, &str)> = themes.iter().flat_map(|theme| THEMES[*theme]).copied().collect();
    if setup.has_table() || lines.iter().any(|(_, line)| line.contains("migrate")) {
        setup = setup.with("migration").expect("an option");
    }
    let is_extended = seed.checked_sub(FIRST_EXTENDED_SEED).is_some_and(|nth| nth.is_multiple_of(8));
    if is_extended || (seed >= FIRST_SEED_WITH_RESOURCES && seed.is_multiple_of(4)) {
        for (option, theme) in RESOURCE_OPTIONS.into_iter().zip(RESOURCE_THEMES) {
            if rng.below(2) == 0 {
                setup = setup.with(option).expect("an option");
                lines.extend_from_slice(theme);
            }
        }
    }
    if is_extended {
        for option in EXTENDED_OPTIONS.into_iter().filter(|_| rng.below(2) == 0) {
            setup = setup.with(option).expect("an option");
        }
        let usable = EXTENDED_LINES.into_iter().filter(|(needs, ..)| needs.iter().all(|option| setup.declares(option)));
        lines.extend(usable.map(|(_, weight, line)| (weight, line)));
    }
    if seed >= FIRST_SEED_WITH_HOSTS && seed % 4 == 3 && setup.engine() == Some(Engine::Postgres) {
        for option in HOST_OPTIONS[rng.below(HOST_OPTIONS.len())] {
            setup = setup.with(option).expect("an option");
        }
        lines.extend([(2, "kill-host-agent {r}"), (1, "stop-database {a}")]);
        if setup.has_pools() {
            lines.extend([(1, "stop-pool {r}"), (2, "restart-pool {r}")]);
        }
    }
    if seed >= FIRST_SYNCHRONOUS_SEED && seed % 8 == 1 && setup.engine() == Some(Engine::Postgres) {
        for option in ["synchronous", "demote", "no-migration", ["commits-wait", "no-commits-wait"][rng.below(2)]] {
            setup = setup.with(option).expect("an option");
        }
        lines.extend([(3, "cut {a}"), (2, "cut {o}"), (2, "meshctl service reprotect orders")]);
    }
    let mut simulation = Simulation::new(setup, bug, false);
    let mut script = Script { setup, lines: Vec::new() };
    for _ in 0..8 + rng.below(16) {
        let line = sample_line(&simulation, &lines, &mut rng);
        let wait = Some(WAITS[rng.below(WAITS.len())]).filter(|seconds| *seconds > 0);
        for line in [line].into_iter().chain(wait.map(|seconds| format!("wait {seconds}s"))) {
            simulation.play(&line);
            script.lines.push(line);
        }
    }
    simulation.play(LAST_LINE);
    SequenceResult { script, violations: simulation.checkers.violations, coverage: simulation.coverage }
}

fn sample_line(simulation: &Simulation, themes: &[(u64, &str)], rng: &mut Rng) -> String {
    let services: Vec<usize> =
        [ORDERS, ORDERS, 1, 2].into_iter().filter(|index| simulation.service(*index).is_some()).collect();
    let service = services[rng.below(services.len())];
    let regions = simulation.world.setup.regions();
    let active = simulation.service(service).map_or(0, |service| region_of(&service.active));
    let (any, other) = (rng.below(regions), (active + 1 + rng.below(regions - 1)) % regions);
    if rng.below(4) == 0 {
        let mut advice = simulation.advice(REGIONS[any]);
        if !advice.is_empty() {
            return advice.swap_remove(rng.below(advice.len()));
        }
    }
    let mut lines = themes.to_vec();
    lines.extend(follow_ups(simulation, service));
    let repairs = repairs(simulation);
    lines.extend(repairs.iter().map(|line| (3, line.as_str())));
    let line = rng.weighted(&lines).replace("{s}", SERVICES[service]);
    line.replace("{a}", REGIONS[active]).replace("{o}", REGIONS[other]).replace("{r}", REGIONS[any])
}

/// The lines that apply to what is in progress, whatever the themes are.
fn follow_ups(simulation: &Simulation, index: usize) -> Vec<(u64, &'static str)> {
    let service = simulation.service(index).expect("it was drawn");
    let run = |id| simulation.cluster.runs.get(id);
    let (current, procedure) = (service.current_run.as_ref().and_then(run), service.procedure.as_ref().and_then(run));
    let migrates = procedure.is_some_and(|run| run.plan.is_migration());
    let is_blocked = service.active_rollout().is_some_and(|(rollout, _)| rollout.blocked);
    let continue_rollout = if is_blocked { "meshctl run retry ROLLOUT:{s}" } else { "meshctl run resume ROLLOUT:{s}" };
    let has_gate = migrates || service.active_rollout().is_some();
    let conditions: [(bool, &[(u64, &str)]); 20] = [
        (true, &[(1, "wait 30s")]),
        (
            current.is_some(),
            &[(6, "meshctl run abort RUN:{s}"), (4, "meshctl run approve RUN:{s}"), (2, "meshctl run retry RUN:{s}")],
        ),
        (current.is_some(), &[(2, "meshctl run pause RUN:{s}"), (2, "meshctl run approve RUN:{s} --skip STEP")]),
        (current.is_some_and(|run| run.paused.is_some()), &[(12, "meshctl run resume RUN:{s}")]),
        (
            procedure.is_some(),
            &[(3, "meshctl run retry PROCEDURE:{s}"), (2, "meshctl run approve PROCEDURE:{s} --skip STEP")],
        ),
        (
            migrates,
            &[
                (6, "meshctl migrate cutover {s}"),
                (4, "meshctl migrate finish {s}"),
                (2, "meshctl migrate rollback {s}"),
            ],
        ),
        (migrates, &[(3, "meshctl failover {s} --to {o}"), (1, "meshctl switchover {s} --to {o}"), (4, "wait 150s")]),
        (
            !service.fence_runs.is_empty(),
            &[(1, "meshctl run approve FENCE:{s} --skip STEP"), (1, "meshctl run abort FENCE:{s}")],
        ),
        (has_gate, &[(1, "gate-fails {s}"), (2, "gate-has-no-data {s}"), (2, "errors-rise {s}")]),
        (
            service.active_rollout().is_some(),
            &[(1, "meshctl run pause ROLLOUT:{s}"), (1, continue_rollout), (2, "meshctl run abort ROLLOUT:{s}")],
        ),
        (service.active_rollout().is_some_and(|(rollout, _)| rollout.paused.is_some()), &[(12, continue_rollout)]),
        (
            !service.workflows.is_empty(),
            &[
                (1, "meshctl run pause WORKFLOW:{s}"),
                (1, "meshctl run retry WORKFLOW:{s}"),
                (1, "meshctl run abort WORKFLOW:{s}"),
            ],
        ),
        (
            simulation.cluster.workflows(service).any(|run| run.paused.is_some()),
            &[(8, "meshctl run resume WORKFLOW:{s}")],
        ),
        (
            service.manifest.primary() != Some(&service.active),
            &[(1, "meshctl failback {s} --yes"), (1, "meshctl failback {s} --in 90s")],
        ),
        (service.drill().is_some(), &[(1, "meshctl run abort DRILL:{s}")]),
        (service.scheduled.is_some(), &[(1, "meshctl switchover {s} --cancel")]),
        (service.unresolved_lost_writes().next().is_some(), &[(2, "meshctl run resolve {s}")]),
        (
            simulation.cluster.active_freeze(&service.manifest.service, simulation.now()).is_some(),
            &[(3, "meshctl unfreeze {s}"), (2, "meshctl unfreeze")],
        ),
        (!service.enabled, &[(20, "meshctl service enable {s}"), (10, "meshctl service enable {s} --writer {r}")]),
        (
            simulation.leader.is_none(),
            &[
                (14, "meshctl emergency {s} --to {o}"),
                (6, "meshctl emergency {s} --to {o} --abandon"),
                (10, "start-coordinators"),
            ],
        ),
    ];
    conditions.into_iter().filter(|(condition, _)| *condition).flat_map(|(_, lines)| lines).copied().collect()
}

/// The lines that end a fault.
fn repairs(simulation: &Simulation) -> Vec<String> {
    let (world, mut lines) = (&simulation.world, Vec::new());
    for (index, (region, name)) in world.regions.iter().zip(REGIONS).enumerate() {
        let has_killed = simulation.agents_of(index).any(|agent| simulation.agents[agent].killed);
        let repairs = [
            (region.link != Link::Up, "return"),
            (region.link != Link::Up, "return"),
            (region.blocks_health_checks, "allow-health-checks"),
            (region.database.stopped, "start-database"),
            (region.database.replication_paused, "resume-replication"),
            (world.applications[ORDERS].destroyed[index], "deploy"),
            (has_killed, "start-agents"),
            (has_killed, "meshctl admin cluster retire-agent"),
            (has_killed, "meshctl admin cluster replace-agent"),
        ];
        lines.extend(repairs.iter().filter(|(is_needed, _)| *is_needed).map(|(_, verb)| format!("{verb} {name}")));
        for (state, (resource, noun)) in region.resources.iter().zip(Resource::ALL) {
            if state.stalled_since.is_some() {
                lines.push(format!("unstall {noun} {name}"));
            }
            if resource.is_only_checked() && state.edited && state.size == 0 {
                lines.push(format!("turn-on {noun} {name}"));
            }
        }
        let stopped = world.applications.iter().zip(SERVICES).filter(|(application, _)| application.stopped[index]);
        lines.extend(stopped.map(|(_, service)| format!("start-application {service} {name}")));
    }
    let gated =
        world.applications.iter().zip(SERVICES).filter(|(state, _)| state.gate != Gate::Passes || state.has_errors);
    lines.extend(gated.map(|(_, service)| format!("gate-passes {service}")));
    lines
}
