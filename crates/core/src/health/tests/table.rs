//! One rule a test, one case a row.

use super::*;

fn cases(cases: &[(&str, &str)]) {
    for (script, expected) in cases {
        assert_eq!(Scenario::east(script).summary(EAST), *expected, "{script}");
    }
}

#[test]
fn without_fresh_data_nothing_is_down() {
    cases(&[
        ("", "unknown no-data"),
        ("w1-90@5 w2-90@5 x1-90@5 x2-90@5", "unknown no-data"),
        ("w1-90@3600 x1-90@3600", "unknown no-data"),
        ("w1? w2? x1? x2?", "unknown no-data"),
        ("w1-90z w2-90z x1-90z x2-90z", "unknown no-data"),
        ("e1+ e2+", "unknown no-data"),
        ("e1-90 e2-90", "suspect no-data"),
        ("e1-90 w1-90@5 x1-90@5", "suspect no-data"),
    ]);
}

#[test]
fn down_needs_a_majority_outside_in_two_regions_for_the_whole_time() {
    cases(&[
        ("w1-30 w2-30 x1-30 x2-30", "down outage"),
        ("w1-30 w2-30 x1-30 x2+", "down outage"),
        ("w1-30 w2-30 x1+ x2+", "suspect asymmetric"),
        ("w1-30 w2+ x1-30 x2+", "suspect asymmetric"),
        ("w1-30 w2-30 x1-29 x2+", "suspect asymmetric"),
        ("w1-30 w2-30 x1-29 x2-29", "suspect outage"),
        // Target and witness.
        ("w1-30 x1-30", "down outage"),
        ("w1-30 x1-30 e1-30", "down outage"),
        ("w1-30 x1-29", "suspect outage"),
        ("w1-30", "suspect outage"),
        // One region, however many see it: that is its uplink.
        ("w1-90 w2-90 w3-90 w4-90 w5-90", "suspect outage"),
        ("w1-90 w2-90 w3-90 w4-90 x1+", "suspect asymmetric"),
        ("w1-90 w2-90 w3-90 x1-5", "suspect outage"),
        ("e1-90 e2-90 w1-90", "suspect outage"),
    ]);
}

#[test]
fn a_failure_shorter_than_the_period_is_not_sustained() {
    cases(&[
        // 31 s ago to 1 s ago: failures lie 30 s apart.
        ("w1-31@1 x1-31@1", "down outage"),
        // The last failure was seen 29 s after the first; that more time has passed shows nothing.
        ("w1-31@2 x1-31@2", "suspect outage"),
        // A pass has broken the streak.
        ("w1/ w2/ x1/ x2/", "suspect outage"),
        ("w1-30 w2/ x1-30 x2/", "suspect outage"),
    ]);
}

#[test]
fn a_failure_that_the_region_alone_sees_is_suspect() {
    cases(&[
        ("e1-90 e2-90 w1+ w2+ x1+ x2+", "suspect local-only"),
        ("e1-90 w1+", "suspect local-only"),
        ("e1+ e2+ w1+ x1+", "healthy healthy"),
        ("w1+", "healthy healthy"),
    ]);
}

#[test]
fn a_failure_that_the_region_does_not_see_is_suspect() {
    cases(&[
        ("e1+ e2+ w1-90 w2-90 x1-90 x2-90", "suspect outside-only"),
        ("e1+ e2-90 w1-90 x1-90", "down outage"),
        ("e1+ e2+ e3-90 w1-90 x1-90", "suspect outside-only"),
        // The region's own observations expire like any others.
        ("e1+@4 e2+@4 w1-30 x1-30", "suspect outside-only"),
        ("e1+@5 e2+@5 w1-30 x1-30", "down outage"),
        ("e1+z e2+z w1-30 x1-30", "down outage"),
        ("e1+! e2+! w1-30 x1-30", "down outage"),
    ]);
}

#[test]
fn the_regions_last_pass_from_before_the_outage_contradicts_nothing() {
    let slow = Check { interval: Duration::from_secs(10), ..http("api") };
    // Fresh for 31 s, overdue after 17 s.
    let evaluate = |script: &str| Scenario::east(script).set_checks(vec![slow.clone()]).summary(EAST);
    assert_eq!(evaluate("e1+@31 w1-30 x1-30"), "down outage", "from before, and overdue");
    assert_eq!(evaluate("e1+@29 w1-30 x1-30"), "suspect outside-only", "from after its beginning");
    assert_eq!(evaluate("e1+@16 w1-30 x1-30"), "suspect outside-only");
}

#[test]
fn an_asymmetric_link_is_named() {
    let health = Scenario::east("w1-90 w2-90 x1+ x2+").health_of(EAST);
    let link = "agreement: us-west-2 → us-east-1 fails, eu-central-1 → us-east-1 passes";
    assert!(health.missing.iter().any(|missing| missing == link), "{:?}", health.missing);
}

#[test]
fn a_degraded_observer_has_no_vote() {
    cases(&[
        ("w1-30! w2-30! x1-30 x2-30", "suspect outage"),
        ("w1-30! w2-30 x1-30 x2+!", "down outage"),
        ("w1-30! x1-30!", "unknown no-data"),
        ("w1+! x1-30 w2-30", "down outage"),
    ]);
    let view = Scenario::east("w1-30!").health_of(EAST).reports.remove(0);
    assert!(!view.has_vote);
    assert_eq!(view.reason, "the observer is degraded: its timers run late");
}

#[test]
fn when_most_regions_are_unreachable_nothing_is_down() {
    let outside = "x1-90 x2-90 y1-90 y2-90";
    let scenario = Scenario::east(outside).and(WEST, "api", outside);
    assert_eq!(scenario.summary(EAST), "suspect most-regions-down");
    assert_eq!(scenario.summary(WEST), "suspect most-regions-down");
    let one = Scenario::east(outside).and(WEST, "api", "x1+ x2+ y1+ y2+");
    assert_eq!((one.summary(EAST), one.summary(WEST)), ("down outage".to_owned(), "healthy healthy".to_owned()));
    let three = |west: &str| {
        let role = (fixtures::region(EU), crate::manifest::RegionRole::Standby);
        let scenario = Scenario::east(outside).and(WEST, "api", west).and(EU, "api", "w1+ y1+");
        scenario.set(|service| service.manifest.regions.extend([role])).summary(EAST)
    };
    assert_eq!(three("x1-90 y1-90"), "suspect most-regions-down", "two of three");
    assert_eq!(three("x1+ y1+"), "down outage", "one of three");
    let beginning = Scenario::east(outside).and(WEST, "api", "x1-1 x2-1 y1-1 y2-1");
    assert_eq!(beginning.summary(EAST), "suspect most-regions-down", "however short the second");
}

#[test]
fn a_failing_region_that_responds_does_not_count_as_unreachable() {
    let dead = "x1-90 x2-90 y1-90 y2-90";
    let idle = Scenario::east(dead).and(WEST, "api", "x1-90a x2-90a y1-90a y2-90a");
    assert_eq!(idle.summary(EAST), "down outage", "its idle standby fails the same check, and answers");
    let half = Scenario::east(dead).and(WEST, "api", "x1-90a x2-90a y1-90 y2-90");
    assert_eq!(half.summary(EAST), "suspect most-regions-down", "as many get no answer from either");
}

#[test]
fn losing_an_observer_region_leaves_the_decision_to_the_others() {
    cases(&[
        // The observers of x are silent and have no vote, so one region is left.
        ("w1+ w2+ x1-90z x2-90z", "healthy healthy"),
        ("w1-90 w2-90 x1-90z x2-90z", "suspect outage"),
        ("w1-90 w2-90 x1+z x2+z y1-90 y2-90", "down outage"),
    ]);
}

#[test]
fn a_slow_observer_is_not_counted_and_blocks_nothing() {
    cases(&[("w1-30 x1-30 x2-90@9", "down outage"), ("w1-30 x1+ w2-90@9", "suspect asymmetric")]);
}

#[test]
fn clocks_of_observers_change_nothing() {
    let skewed = |at: u64| {
        let mut scenario = Scenario::east("w1-30 w2-29 x1-30 x2+");
        for observation in &mut scenario.observations {
            let mut signal = (*observation.signal).clone();
            signal.at = Timestamp::from_millis(at);
            if let Reading::Failing { since, .. } = &mut signal.reading {
                *since = Timestamp::from_millis(at / 2);
            }
            observation.signal = Arc::new(signal);
        }
        scenario.summary(EAST)
    };
    assert_eq!(skewed(0), skewed(u64::MAX));
    assert_eq!(skewed(0), "suspect asymmetric");
}

#[test]
fn a_new_leader_needs_a_quorum_and_no_new_window() {
    let new = |script: &str, unseen: &str, seconds: u64| {
        let scenario = Scenario::east(script).with_unseen(unseen);
        Scenario { leader_since: ago(seconds), ..scenario }.summary(EAST)
    };
    assert_eq!(new("w1-40 w2-40 x1-40", "x2", 0), "down outage", "three of the four that are registered");
    assert_eq!(new("w1-40 x1-40", "w2 x2", 5), "suspect outage", "the two others may see it well");
    assert_eq!(new("w1-40 x1-40", "w2 x2", 6), "down outage", "they are not there");
    assert_eq!(new("w1-40 x1-40", "e1 e2 e3", 0), "down outage", "the lost region's own are not waited for");
}

#[test]
fn an_unregistered_observer_has_no_vote() {
    let mut scenario = Scenario::east("w1-90 x1-90");
    scenario.observers.remove(&fixtures::agent("x1"));
    assert_eq!(scenario.summary(EAST), "suspect outage");
}

#[test]
fn a_critical_check_vetoes_and_others_do_not() {
    let other = |name: &str| Check { critical: false, ..http(name) };
    let both = |checks: [Check; 2], api: &str, web: &str| {
        Scenario::east(api).and(EAST, "web", web).set_checks(checks.to_vec()).summary(EAST)
    };
    let (down, healthy) = ("w1-30 x1-30", "w1+ x1+");
    assert_eq!(both([http("api"), http("web")], down, healthy), "down outage", "one critical check is enough");
    assert_eq!(both([http("api"), other("web")], down, healthy), "down outage");
    assert_eq!(both([other("web"), http("api")], healthy, down), "suspect gray-failure", "web is not critical");
    assert_eq!(both([other("api"), other("web")], down, healthy), "suspect gray-failure");
    assert_eq!(both([other("api"), other("web")], down, down), "down outage", "nothing of it is left");
    assert_eq!(both([other("api"), other("web")], down, "w1-30 x1+"), "suspect outage");
    assert_eq!(both([http("api"), other("web")], healthy, healthy), "healthy healthy");
    assert_eq!(both([http("api"), other("web")], "", healthy), "unknown no-data", "the critical one is not known");
    // Different observers see different checks fail: no quorum for either.
    assert_eq!(both([http("api"), http("web")], "w1-30 x1+", "w1+ x1-30"), "suspect asymmetric");
}

#[test]
fn an_observe_only_check_does_not_count() {
    let watched = Check { observe_only: true, ..http("web") };
    let scenario = |api: &str| Scenario::east(api).and(EAST, "web", "w1-90 w2-90 x1-90 x2-90");
    let evaluate = |api: &str| scenario(api).set_checks(vec![http("api"), watched.clone()]).summary(EAST);
    assert_eq!(evaluate("w1+ x1+"), "healthy healthy");
    assert_eq!(evaluate("w1-90 x1+"), "suspect asymmetric");
    let alone = scenario("").set_checks(vec![watched.clone()]);
    assert_eq!(alone.summary(EAST), "unknown no-data");
    assert!(
        alone.health_of(EAST).reports.iter().all(|view| !view.has_vote && view.reason == "the check is observed only")
    );
}

#[test]
fn a_removed_check_or_an_excluded_observer_has_no_vote() {
    let scenario = Scenario::east("w1+ x1+").and(EAST, "gone", "w1-90 w2-90 x1-90 x2-90");
    assert_eq!(scenario.summary(EAST), "healthy healthy");
    assert_eq!(scenario.health_of(EAST).reports.len(), 2);
    let own = Check { from: Vantage::Own, ..http("api") };
    let evaluate = |script: &str| Scenario::east(script).set_checks(vec![own.clone()]).summary(EAST);
    assert_eq!(evaluate("w1-90 w2-90 x1-90 x2-90"), "unknown no-data", "they are not asked any more");
    assert_eq!(evaluate("e1-90 e2-90"), "suspect local-only");
    assert_eq!(evaluate("e1+ e2+"), "healthy healthy");
    let others = Check { from: Vantage::Others, ..http("api") };
    let evaluate = |script: &str| Scenario::east(script).set_checks(vec![others.clone()]).summary(EAST);
    assert_eq!(evaluate("e1+ e2+ w1-30 x1-30"), "down outage", "the region's own word is not asked");
}

#[test]
fn observations_from_before_a_check_changed_do_not_count() {
    let evaluate =
        |since| Scenario::east("w1-90@2 x1-90@2").set(|service| service.checks_since = ago(since)).summary(EAST);
    assert_eq!(evaluate(3), "down outage");
    assert_eq!(evaluate(1), "unknown no-data");
}

#[test]
fn those_that_answer_a_new_check_first_are_no_majority() {
    // Two see the region fail through a bad link. The others have not answered since the checks were changed.
    let scenario = |since: u64| {
        let scenario = Scenario::east("w1-90 x1-90 w2+@2 x2+@2 y1+@2 y2+@2");
        scenario.set(|service| service.checks_since = ago(since))
    };
    assert_eq!(scenario(1).summary(EAST), "suspect outage");
    assert!(scenario(1).health_of(EAST).missing.iter().any(|missing| missing.ends_with("the check is new")));
    assert_eq!(scenario(3).summary(EAST), "suspect asymmetric");
    let gone = Scenario::east("w1-90 x1-90 w2+@9z x2+@9z y1+@9z").set(|service| service.checks_since = ago(1));
    assert_eq!(gone.summary(EAST), "down outage", "who is silent is not waited for");
}

#[test]
fn only_the_newest_observation_of_an_observer_votes() {
    cases(&[
        ("w1-90 w1-90 w1-90@1 x1+ x2+", "suspect asymmetric"),
        ("w1-90@2 w1+ x1-90@2 x1+", "healthy healthy"),
        ("w1+@2 w1-32 x1-32 x1+@2", "down outage"),
    ]);
}

#[test]
fn an_explicit_quorum_must_also_outnumber_the_passing_votes() {
    let evaluate = |quorum: u32, script: &str| {
        Scenario::east(script).set(|service| service.manifest.policy.quorum = Some(quorum)).summary(EAST)
    };
    assert_eq!(evaluate(4, "w1-30 w2-30 x1-30 x2+"), "suspect asymmetric");
    assert_eq!(evaluate(4, "w1-30 w2-30 x1-30 x2-30"), "down outage");
    assert_eq!(evaluate(2, "w1-30 x1-30 w2+ x2+"), "suspect asymmetric", "as many see it well");
    assert_eq!(evaluate(1, "w1-30 w2-30"), "suspect outage", "two regions whatever the number");
    assert_eq!(evaluate(9, "w1-30 w2-30 x1-30 x2-30"), "suspect outage");
}

#[test]
fn a_flapping_check_must_fail_for_longer_up_to_a_limit() {
    cases(&[
        ("w1-30~1 w2-30~1 x1-30~1 x2-30~1", "down outage"),
        ("w1-59~2 w2-59~2 x1-59~2 x2-59~2", "suspect flapping"),
        ("w1-60~2 w2-60~2 x1-60~2 x2-60~2", "down outage"),
        ("w1-119~8 w2-119~8 x1-119~8 x2-119~8", "suspect flapping"),
        ("w1-120~8 w2-120~8 x1-120~8 x2-120~8", "down outage"),
        ("w1+~3 w2+~3 x1+~3 x2+~3", "suspect flapping"),
        ("w1+~3 w2+ x1+ x2+", "healthy healthy"),
    ]);
}

#[test]
fn missing_evidence_is_described() {
    let missing = |script: &str| Scenario::east(script).health_of(EAST).missing;
    assert_eq!(missing("w1-30 w2-30 x1-30 x2-30"), Vec::<String>::new());
    assert_eq!(missing("w1+ x1+"), Vec::<String>::new());
    assert_eq!(missing("w1-11 w2-11 x1-14 x2-14"), ["11 s of 30 s"]);
    assert_eq!(missing("w1-11 w2-9 x1-14 x2-14"), ["11 s of 30 s"], "the third of four is needed");
    assert_eq!(missing("w1-40 w2-40 x1+ x2+").first().map(String::as_str), Some("1 more observer outside us-east-1"));
    assert_eq!(
        missing("w1-40 w2-40"),
        ["a failing view from 1 more region outside us-east-1"],
        "both of those that are there"
    );
    assert_eq!(missing("w1-59~2 x1-70~2"), ["59 s of 60 s: it is flapping, and must fail for longer"]);
    assert_eq!(missing("w1/ x1/"), ["0 s of 30 s"]);
    assert_eq!(missing(""), ["a fresh result of api from outside us-east-1"]);
    assert_eq!(missing("e1+ w1-40 x1-40"), ["us-east-1 itself sees api pass: the network path to it may be failing"]);
    assert_eq!(
        missing("e1-40 w1+ x1+"),
        ["2 observers outside us-east-1 to see api fail: only its own region does, 2 observers see it pass"]
    );
    let new = Scenario { leader_since: ago(2), ..Scenario::east("w1-40 x1-40").with_unseen("w2 x2") };
    assert_eq!(
        new.health_of(EAST).missing,
        ["1 more observer outside us-east-1", "a first report from 2 observers, or 4 s more: this leader is new"]
    );
}

#[test]
fn an_outage_is_dated_by_the_quorum_that_saw_it() {
    // One has had errors for an hour; the outage is of half a minute ago.
    let health = Scenario::east("w1-900 w2-31 x1-33 x2-32").health_of(EAST);
    assert_eq!(health.since, Some(ago(32)));
    assert_eq!(
        health.quorum,
        Quorum { needed: 3, fresh: 4, failing: 4, regions_failing: 2, regions_needed: REGIONS_NEEDED }
    );
}

#[test]
fn an_observer_report_explains_why_it_counts() {
    let scenario = Scenario::east("w1-30 w2+ x1-30@9 x2? e1-2 y1/ y2-30z").with_unseen("w9");
    let views = scenario.health_of(EAST).reports;
    let reasons: BTreeMap<&str, (bool, &str)> =
        views.iter().map(|view| (view.observer.as_str(), (view.has_vote, view.reason.as_str()))).collect();
    assert_eq!(reasons["w1"], (true, "fresh; failures seen over 30 s"));
    assert_eq!(reasons["w2"], (true, "fresh"));
    assert_eq!(reasons["x1"], (false, "seen 9 s ago, too old"));
    assert_eq!(reasons["x2"], (false, "the observer could not determine a result"));
    assert_eq!(reasons["e1"], (false, "the region's own view is compared, not counted"));
    assert_eq!(reasons["y1"], (true, "fresh; its last answer was a pass, but recovery needs more passes"));
    assert_eq!(reasons["y2"], (false, "the observer has been silent for 7 s"));
}

#[test]
fn observer_reports_are_truncated_but_all_are_counted() {
    let observers: Vec<String> = (0..40).flat_map(|n| [format!("w{n:02}"), format!("x{n:02}")]).collect();
    let mut scenario = Scenario::new();
    for observer in &observers {
        // Three characters: `take` wants two.
        scenario.add_observation(EAST, "api", "w1-30");
        let mut observation = scenario.observations.pop().expect("just taken");
        let mut signal = (*observation.signal).clone();
        signal.observer = fixtures::agent(observer);
        observation.signal = Arc::new(signal);
        scenario.observations.push(observation);
        let region = fixtures::region(region_of(observer));
        let last_seen_at = Some(fixtures::at(NOW));
        scenario.observers.insert(fixtures::agent(observer), Observer { region, last_seen_at, degradation: None });
    }
    let health = scenario.health_of(EAST);
    assert_eq!(
        (health.health, health.quorum.fresh, health.reports.len()),
        (HealthStatus::Down, 80, OBSERVER_REPORTS_MAX)
    );
}

#[test]
fn the_shortfall_is_the_number_of_votes_missing_for_a_quorum() {
    for (script, observers_missing) in [
        ("w1+ x1+", None),
        ("e1-30 w1+ x1+", None),
        ("w1-30 x1-30", None),
        ("w1-29 x1-29", Some(2)),
        ("w1-30 w2-30 x1-29 x2-29", Some(1)),
        ("w1-30 w2-30 x1+ x2+", Some(1)),
        ("w1-30 w2+ x1+ x2+", Some(3)),
        // As many as are needed, of one region: whoever comes next may be of another.
        ("w1-90 w2-90 w3-90 w4-90 w5-90", Some(1)),
    ] {
        assert_eq!(Scenario::east(script).health_of(EAST).observers_missing, observers_missing, "{script}");
    }
}

#[test]
fn truncation_keeps_failing_votes_first_in_name_order() {
    let digits = || "0123456789abcdefghijklmnopqrstuv".chars();
    let healthy = ['w', 'x', 'y'].into_iter().flat_map(|prefix| digits().map(move |digit| format!("{prefix}{digit}+")));
    let mut tokens: Vec<String> = healthy.filter(|word| !["x3+", "x7+", "y9+"].contains(&word.as_str())).collect();
    tokens.extend(["y9-30", "e1-30", "x7-30", "x3-30"].map(str::to_owned));
    let views = Scenario::east(&tokens.join(" ")).health_of(EAST).reports;
    let names: Vec<&str> = views.iter().map(|view| view.observer.as_str()).collect();
    assert_eq!(views.len(), OBSERVER_REPORTS_MAX);
    assert_eq!(names.get(..4), Some(["x3", "x7", "y9", "e1"].as_slice()));
    assert!(names.get(4..).is_some_and(|rest| rest.is_sorted()), "{names:?}");
}
