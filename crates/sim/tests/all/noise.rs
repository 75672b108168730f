//! Noise moves nothing; the long form is `tests/bench.sh false_failovers`.

use mesh_core::diagnostics::preset::Preset;
use mesh_sim::noise::Noise;

const EPISODES: u64 = 1_000;

fn simulate(preset: Preset) -> Noise {
    let mut noise = Noise { preset, ..Noise::default() };
    for seed in 1.. {
        noise.simulate(seed, None);
        if noise.episodes >= EPISODES {
            break;
        }
    }
    noise
}

#[test]
fn noise_causes_no_failover() {
    let noise = simulate(Preset::Standard);
    assert_eq!(noise.false_failovers, Vec::<u64>::new(), "seeds: mesh-sim alerts --from SEED");
    assert!(noise.violations.is_empty(), "{:?}", noise.violations);
    assert_eq!(noise.by_kind.len(), 22, "every kind occurs: {:?}", noise.by_kind);
    assert!(noise.suspected > 200, "the noise was seen {} times", noise.suspected);
}

#[test]
fn noise_causes_no_failover_with_the_fastest_preset() {
    let noise = simulate(Preset::Fastest);
    assert_eq!(noise.false_failovers, Vec::<u64>::new(), "seeds: mesh-sim alerts --fastest --from SEED");
    assert!(noise.violations.is_empty(), "{:?}", noise.violations);
    assert!(noise.suspected > 100, "the noise was seen {} times", noise.suspected);
}
