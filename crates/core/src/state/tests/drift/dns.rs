use std::time::Duration;

use super::{DATABASE, DriftHarness, freeze};
use crate::fixtures::{EAST, WEST, region};
use crate::health::signal::{FenceState, Reading};
use crate::state::alert::AlertKind;

const NAME: &str = "records/api";

/// The west serves, and its agent reports that the name differs.
fn report_drift(mesh: &mut DriftHarness, leads_to: Option<&str>, active: FenceState) {
    mesh.now += 30;
    mesh.read(WEST, DATABASE, active);
    mesh.report(
        WEST,
        NAME,
        Reading::Drift { reason: "it answers otherwise".to_owned(), points_to: leads_to.map(region) },
    );
    mesh.run_leader();
}

#[test]
fn a_name_that_leads_to_a_fenced_region_pages_and_is_repaired_once() {
    let mut mesh = DriftHarness::moved(|_| {});
    report_drift(&mut mesh, Some(EAST), FenceState::Unfenced);
    mesh.assert_alert(AlertKind::DnsDrift, "leads to a fenced region");
    assert_eq!(mesh.execute(), ["route53-replace us-west-2"]);
    mesh.run_leader();
    assert!(mesh.alert(AlertKind::DnsDrift).is_some(), "nobody has read the name since");
    mesh.now += 30;
    mesh.report(WEST, NAME, Reading::Passing { latency: Duration::ZERO });
    mesh.run_leader();
    assert_eq!(mesh.alert(AlertKind::DnsDrift), None);

    report_drift(&mut mesh, Some(EAST), FenceState::Unfenced);
    mesh.assert_alert(AlertKind::DnsDrift, "already changed the records");
    assert_eq!(mesh.shop().current_run, None);
}

#[test]
fn a_name_only_pages_if_a_person_may_have_chosen_its_answer_or_the_active_region_does_not_serve() {
    for (leads_to, active, is_frozen, expected_text) in [
        (None, FenceState::Unfenced, false, "may have chosen"),
        (Some(EAST), FenceState::Unknown, false, "us-west-2 is not known to be serving"),
        (Some(EAST), FenceState::Unfenced, true, "frozen"),
    ] {
        let mut mesh = DriftHarness::moved(|_| {});
        if is_frozen {
            mesh.apply(&freeze(90_000));
        }
        report_drift(&mut mesh, leads_to, active);
        mesh.assert_alert(AlertKind::DnsDrift, expected_text);
        assert_eq!(mesh.shop().current_run, None, "{expected_text}");
    }
}

#[test]
fn another_ttl_pages_nobody() {
    let mut mesh = DriftHarness::moved(|_| {});
    report_drift(&mut mesh, Some(WEST), FenceState::Unfenced);
    assert_eq!(mesh.alert(AlertKind::DnsDrift), None);
}
