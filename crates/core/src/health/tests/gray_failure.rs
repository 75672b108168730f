//! Requester-side evidence: a second kind of observer, and one source for all who ask it.

use super::*;
use crate::manifest::Alarm;

fn errors() -> Check {
    let alarm = || Alarm { alarm: "errors".to_owned(), published_in: None };
    let alarms = [EAST, WEST].map(|region| (fixtures::region(region), alarm())).into();
    Check { probe: Probe::Alarm { alarms }, ..http("errors") }
}

fn scenario(api: &str, requests: &str) -> Scenario {
    Scenario::east(api).and(EAST, "errors", requests).set_checks(vec![http("api"), errors()])
}

fn cases(cases: &[(&str, &str, &str)]) {
    for (api, requests, expected) in cases {
        assert_eq!(scenario(api, requests).summary(EAST), *expected, "{api} | {requests}");
    }
}

#[test]
fn failing_requests_with_passing_probes_are_a_gray_failure() {
    cases(&[
        ("w1+ w2+ x1+ x2+", "w1-90 w2-90 x1-90 x2-90", "suspect gray-failure"),
        ("w1+ x1+", "x1-1", "suspect gray-failure"),
        ("w1+ w2+ x1+ x2+", "w1+ w2+ x1+ x2+", "healthy healthy"),
        ("w1+ x1+", "w1? x1?", "healthy healthy"),
    ]);
    let health = scenario("w1+ x1+", "w1-90 x1-90").health_of(EAST);
    let expected =
        "a probe of us-east-1 that also fails for the whole period: errors alone is one source for all observers";
    assert_eq!(health.missing, [expected]);
}

#[test]
fn two_kinds_of_observers_that_agree_complete_a_quorum() {
    cases(&[
        // The probes alone are two of four.
        ("w1-30 w2-30 x1+ x2+", "", "suspect asymmetric"),
        ("w1-30 w2-30 x1+ x2+", "w1-30 w2-30 x1-30 x2-30", "down gray-failure"),
        ("w1-30 w2-30 x1+ x2+", "x1-30", "down gray-failure"),
        // The region's own probe agrees.
        ("e1-30 w1+ w2+ x1+ x2+", "w1-30 w2-30 x1-30 x2-30", "down gray-failure"),
        // For less than the whole time.
        ("w1-30 w2-30 x1+ x2+", "w1-29 w2-29 x1-29 x2-29", "suspect asymmetric"),
        ("w1-29 w2-29 x1+ x2+", "w1-30 w2-30 x1-30 x2-30", "suspect asymmetric"),
        // In one region only.
        ("w1-30 w2+", "w1-30 w2-30", "suspect gray-failure"),
        // The region's own agents see it healthy.
        ("e1+ e2+ w1-30 w2+ x1+ x2+", "w1-30 w2-30 x1-30 x2-30", "suspect outside-only"),
    ]);
}

#[test]
fn requests_are_not_a_quorum_of_their_own_where_nothing_is_probed() {
    let alone = |requests: &str| scenario("", requests).set_checks(vec![errors()]).summary(EAST);
    assert_eq!(alone("w1-90 w2-90 x1-90 x2-90"), "suspect gray-failure");
    assert_eq!(alone("w1+ x1+"), "healthy healthy");
    assert_eq!(alone(""), "unknown no-data");
}

#[test]
fn observe_only_requester_checks_do_not_vote() {
    let watched = Check { observe_only: true, ..errors() };
    let evaluate = |api: &str| {
        scenario(api, "w1-90 w2-90 x1-90 x2-90").set_checks(vec![http("api"), watched.clone()]).summary(EAST)
    };
    assert_eq!(evaluate("w1-30 w2-30 x1+ x2+"), "suspect asymmetric");
    assert_eq!(evaluate("w1+ x1+"), "healthy healthy");
}
