//! The formats agree: each writer writes all of a document, and each format states the facts of the JSON.

use mesh_view::document::Block;
use mesh_view::page::{self, Freshness};
use mesh_view::run::RunView;
use mesh_view::text;
use meshctl::render::live;
use serde_json::Value;

use super::*;

const WIDE: TextStyle = TextStyle { width: 10_000, ..TextStyle::PLAIN };

#[test]
fn the_three_writers_write_the_same_words_in_the_same_order() {
    for report in reports() {
        for mut blocks in [report.brief(), report.full()] {
            // Only the HTML chart has an axis.
            blocks.retain(|block| !matches!(block, Block::Chart { .. }));
            let terminal = words(&document::write(&blocks, WIDE));
            assert_eq!(terminal, words(&markdown::write("", &blocks)));
            assert_eq!(terminal, words(&without_tags(&html::write("", &blocks))));
        }
    }
}

#[test]
fn every_format_of_a_report_states_the_facts_of_its_json() {
    for report in reports() {
        let json = mesh_view::report::json(&report);
        let mut facts = vec![format!("state {}", json["state"]), format!("{} of the oldest", json["left_out"])];
        let paths = "/summary /reason /aborted/reason /former_targets/eu-central-1 /overrides/0 /approvals/0/subject \
                     /open/0/text /open/0/remediations/0/command /timeline/1/text /audit_head/hash";
        facts.extend(paths.split(' ').filter_map(|path| json.pointer(path)?.as_str()).map(str::to_owned));
        assert!(facts.len() >= 10, "{facts:?}");
        let formats = [
            document::write(&report.brief(), WIDE),
            markdown::write("", &report.full()),
            without_tags(&html::write("", &report.full())),
        ];
        facts.iter().for_each(|fact| assert_all_contain(&formats, fact));
        let duration = |millis: &Value| text::duration(Duration::from_millis(millis.as_u64().expect("a duration")));
        assert_all_contain(&formats[1..], &format!("RPO {}: {}", duration(&json["rpo_ms"]), json["rpo"]));
        for step in json["steps"].as_array().expect("steps") {
            let took = duration(&step["forward"]["duration_ms"]);
            assert_all_contain(&formats[1..], &format!("{} {took}", step["id"]));
        }
    }
}

#[test]
fn a_blocked_undo_has_the_same_progress_in_every_format() {
    let [_, _, report] = reports();
    let run = RunView { run: report.run.clone(), waits: Vec::new(), alert_conditions: Vec::new(), remaining: None };
    let formats = [
        live::frame(&run.run, &[], &StepTimings::default(), report.at, WIDE).join("\n"),
        without_tags(&page::run::page(&run, report.at, Default::default()).into_string()),
    ];
    assert_all_contain(&formats, "0 of 1 steps undone");
    assert_all_contain(&[summary(&report)], "0 of 1 undo steps");
}

#[test]
fn the_terminal_and_the_page_state_the_same_about_a_service() {
    let mut view = sample_status();
    view.services.values_mut().for_each(|service| service.unconfirmed = true);
    let formats = [status::render(&view, WIDE), pages(&view)];
    for fact in [
        "SUSPECT (local-only)",
        "0 of 4 outside observers in 0 regions see it fail; 3 needed, from 2 regions",
        "does not act: us-east-1 is suspect, not down",
        "ready: us-west-2 could take over",
        "by ann (operator): a release",
        "restored from a backup",
        "meshctl service reset-cooldown shop ends it",
    ] {
        assert_all_contain(&formats, fact);
    }
    view.now = at(30_000);
    assert_eq!(pages(&view), formats[1], "the page does not change only because time passes");
}

#[test]
fn every_format_has_the_readiness_and_the_freeze_of_the_json() {
    let unchecked = status::MeshStatus { readiness_checks: BTreeMap::new(), ..sample_status() };
    let expired = status::MeshStatus { now: at(60_000), ..sample_status() };
    for view in [sample_status(), not_ready(readiness::NotReadyCause::Replica), unchecked, expired] {
        let json = view.json();
        let state = &json["services"][0]["readiness"]["state"];
        let is_frozen = json["services"][0]["freeze"]["until"].as_u64() > json["now"].as_u64();
        let (terminal, pages) = (status::render(&view, WIDE), pages(&view));
        for text in [
            terminal,
            pages,
            top::render_text(&top::Dashboard { view, active_runs: Vec::new(), stale_reason: None }, 200),
        ] {
            assert_eq!(text.contains("NOT READY"), state == "not-ready", "{text}");
            assert_eq!(text.contains("readiness unknown"), state == "unknown", "{text}");
            assert_eq!(text.contains("frozen"), is_frozen, "{text}");
        }
    }
}

/// A run that is done, one that was refused, and one whose undo is blocked.
fn reports() -> [RunReport; 3] {
    let step = StepId::new("rds-fence-database").expect("a step");
    let blocked =
        RunState::Blocked { reason: "access denied".to_owned(), need: RequiredAction::Decision { step: step.clone() } };
    let mut reports = [RunState::Done, RunState::Refused { reason: "preempted".to_owned() }, blocked].map(|state| {
        let mut report = RunReport { omitted: 7, ..sample_report() };
        report.run.state = state;
        report.run.overrides.insert("same-items".to_owned());
        report.run.former_targets.insert("eu-central-1".parse().expect("a region"), "its replica lags".to_owned());
        report
    });
    let run = &mut reports[2].run;
    run.rollback =
        Some(Rollback { generation: Generation(3), by: "ann".into(), reason: "false alarm".into(), at: at(1) });
    run.steps.get_mut(&step).expect("a step").undo = Some(StepExecution::default());
    reports
}

/// The text of the overview and of the first service's page.
fn pages(view: &status::MeshStatus) -> String {
    let (id, service) = view.services.first_key_value().expect("a service");
    let overview = page::overview::overview(view, &Freshness::Confirmed, &Default::default());
    let service = page::service::service(view, id, service, None, &[], &[], Default::default());
    without_tags(&(overview.into_string() + &service.into_string()))
}

fn assert_all_contain(formats: &[String], fact: &str) {
    for text in formats {
        assert!(words(text).contains(&words(fact)), "{fact:?} is missing:\n{text}");
    }
}

fn without_tags(html: &str) -> String {
    let body = html.split_once("<body>").map_or(html, |(_, body)| body);
    let text = body.split(['<', '>']).step_by(2).collect::<Vec<_>>().join(" ");
    text.replace("&lt;", "<").replace("&gt;", ">").replace("&quot;", "\"").replace("&amp;", "&")
}

/// Without case, punctuation and layout.
fn words(text: &str) -> String {
    let words = text.split(|char: char| !char.is_alphanumeric()).filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join(" ").to_lowercase()
}
