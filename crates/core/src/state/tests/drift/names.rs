use std::time::Duration;

use super::{DATABASE, Watched, freeze};
use crate::fixtures::{EAST, WEST, region};
use crate::health::signal::{FenceState, Reading};
use crate::state::alert::Kind;

const NAME: &str = "records/api";

/// The west serves, and its agent reports that the name differs.
fn drifts(mesh: &mut Watched, leads_to: Option<&str>, active: FenceState) {
    mesh.now += 30;
    mesh.read(WEST, DATABASE, active);
    mesh.report(
        WEST,
        NAME,
        Reading::Drift { reason: "it answers otherwise".to_owned(), leads_to: leads_to.map(region) },
    );
    mesh.lead();
}

#[test]
fn a_name_that_leads_to_a_fenced_region_pages_and_is_repaired_once() {
    let mut mesh = Watched::moved(|_| {});
    drifts(&mut mesh, Some(EAST), FenceState::Open);
    mesh.assert_alert(Kind::DnsDrift, "leads to a fenced region");
    assert_eq!(mesh.carry_out(), ["route53-replace us-west-2"]);
    mesh.lead();
    assert!(mesh.alert(Kind::DnsDrift).is_some(), "nobody has read the name since");
    mesh.now += 30;
    mesh.report(WEST, NAME, Reading::Passing { latency: Duration::ZERO });
    mesh.lead();
    assert_eq!(mesh.alert(Kind::DnsDrift), None);

    drifts(&mut mesh, Some(EAST), FenceState::Open);
    mesh.assert_alert(Kind::DnsDrift, "already changed the records");
    assert_eq!(mesh.maip().current_run, None);
}

#[test]
fn a_name_only_pages_if_a_person_may_have_chosen_its_answer_or_the_active_region_does_not_serve() {
    for (leads_to, active, is_frozen, words) in [
        (None, FenceState::Open, false, "may have chosen"),
        (Some(EAST), FenceState::Unknown, false, "us-west-2 is not seen to serve"),
        (Some(EAST), FenceState::Open, true, "frozen"),
    ] {
        let mut mesh = Watched::moved(|_| {});
        if is_frozen {
            mesh.apply(&freeze(90_000));
        }
        drifts(&mut mesh, leads_to, active);
        mesh.assert_alert(Kind::DnsDrift, words);
        assert_eq!(mesh.maip().current_run, None, "{words}");
    }
}

#[test]
fn another_ttl_pages_nobody() {
    let mut mesh = Watched::moved(|_| {});
    drifts(&mut mesh, Some(WEST), FenceState::Open);
    assert_eq!(mesh.alert(Kind::DnsDrift), None);
}
