use mesh_double::wire::request::Service;
use mesh_double::world::RegionState;

use crate::helpers::{EAST, START_MS, WEST, WITNESS, world};

#[test]
fn a_partitioned_region_is_reachable_only_from_inside() {
    let mut world = world();
    world.set_region(EAST, RegionState::Partitioned);
    assert!(world.reaches(Some(EAST), EAST));
    for (from, to) in [(Some(WEST), EAST), (None, EAST), (Some(EAST), WEST), (Some(EAST), WITNESS)] {
        assert!(!world.reaches(from, to), "{from:?} to {to}");
    }
    assert!(world.reaches(Some(WEST), WITNESS));
}

#[test]
fn nobody_reaches_a_dead_region_or_calls_from_it() {
    let mut world = world();
    world.set_region(EAST, RegionState::Down);
    for (from, to) in [(Some(EAST), EAST), (Some(WEST), EAST), (None, EAST), (Some(EAST), WEST)] {
        assert!(!world.reaches(from, to), "{from:?} to {to}");
    }
    assert!(world.reaches(None, WEST));
}

#[test]
fn an_unknown_region_or_setting_is_refused() {
    let mut world = world();
    assert!(!world.set_region("mars", RegionState::Down));
    assert!(world.settings.patched(&serde_json::json!({ "promotion": 1 })).is_err());
    assert!(world.settings.patched(&serde_json::json!({ "metric_period_ms": 0 })).is_err());
    let changed = world.settings.patched(&serde_json::json!({ "promotion_ms": 7 })).expect("a setting");
    assert_eq!(changed.promotion_ms, 7);
}

#[test]
fn a_cut_link_separates_only_its_two_regions() {
    let mut world = world();
    let pair = |first: &str, other: &str| (first.to_owned(), other.to_owned());
    world.set_links(&[pair(WEST, EAST)]).expect("known regions");
    assert!(!world.reaches(Some(EAST), WEST) && !world.reaches(Some(WEST), EAST));
    for (from, to) in [(Some(EAST), WITNESS), (Some(WITNESS), WEST), (Some(EAST), EAST), (None, EAST)] {
        assert!(world.reaches(from, to), "{from:?} to {to}");
    }
    assert_eq!(world.set_links(&[pair(EAST, "mars")]), Err("mars".to_owned()));
    assert!(world.is_cut(EAST, WEST), "a refused change changes nothing");
    world.set_links(&[]).expect("heals");
    assert!(world.reaches(Some(EAST), WEST));
}

#[test]
fn the_control_plane_of_route_53_recovers_elsewhere_only_where_that_was_switched_on_and_goes_back() {
    for (recovery_ms, after_ms, control_plane) in
        [(None, 90_000, EAST), (Some(5_000), 4_999, EAST), (Some(5_000), 5_000, "us-west-2")]
    {
        let mut world = world();
        world.settings.route53_recovery_ms = recovery_ms;
        world.set_region(EAST, RegionState::Down);
        world.advance(START_MS + after_ms);
        assert_eq!(
            world.control_plane_of(Service::Route53, EAST),
            control_plane,
            "{recovery_ms:?} after {after_ms} ms"
        );
        world.set_region(EAST, RegionState::Up);
        assert_eq!(world.control_plane_of(Service::Route53, EAST), EAST);
    }
}
