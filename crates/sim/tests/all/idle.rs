//! Skipping idle agents does not change the result of a seed.

use mesh_sim::swarm;
use mesh_sim::world::World;

const SEEDS: u64 = 12;
const MINUTES: u64 = 12;

/// All decisions, messages and health evaluations, with their times.
fn history(mut world: World) -> (String, Vec<String>, u64) {
    let duration = world.config.duration;
    world.run(duration);
    world.check_end();
    let server = |database: &mesh_sim::cloud::Server| {
        (database.primary, database.fenced, database.timeline, database.last_generation, database.proxy_open)
    };
    let servers: Vec<_> = world.cloud.servers.iter().map(server).collect();
    let committed = world.checker.committed.iter().map(|entry| format!("{} {entry:?}", world.now)).collect();
    let counts = &world.counts;
    let summary = format!(
        "{:?} {:?} {:?} {:?} {:?} {:?}",
        world.health_trace,
        world.counts.faults,
        world.checker.violations,
        world.checker.sometimes,
        servers,
        [
            counts.probes,
            counts.elections,
            counts.sessions,
            counts.sessions_lost,
            counts.evaluations,
            counts.promises,
            counts.lease_extensions,
            counts.calls,
            counts.unknown_calls,
            counts.promotions,
        ],
    );
    (summary, committed, world.counts.events)
}

/// `MESH_SOAK_RESTING=n`: so many.
fn seeds() -> u64 {
    let value = std::env::var("MESH_SOAK_RESTING").ok();
    value.and_then(|value| value.parse().ok()).unwrap_or(SEEDS)
}

#[test]
fn fast_forwarding_idle_agents_matches_the_full_simulation() {
    let (mut simulated, mut skipped) = (0, 0);
    for seed in 1..=seeds() {
        let fast = swarm::build(seed, MINUTES, None);
        let mut full = swarm::build(seed, MINUTES, None);
        full.skips_idle = false;
        let (fast, full) = (history(fast), history(full));
        (simulated, skipped) = (simulated + full.2, skipped + full.2 - fast.2);
        for (index, (fast, full)) in fast.1.iter().zip(&full.1).enumerate() {
            assert_eq!(fast, full, "seed {seed}: what was committed {index}th");
        }
        let longer = if fast.1.len() > full.1.len() { &fast.1 } else { &full.1 };
        let (shorter, next) = (fast.1.len().min(full.1.len()), |at: usize| longer.get(at));
        assert_eq!(fast.1.len(), full.1.len(), "seed {seed}: how much was committed: {:?}", next(shorter));
        assert_eq!(fast.0, full.0, "seed {seed}: what was seen");
    }
    assert!(skipped * 5 > simulated, "of {simulated} events {skipped} were spared");
}
