//! Whole runbooks: what is found in them, line by line. `MESH_BLESS=1` writes the expectations anew.

#![allow(clippy::expect_used, reason = "a missing fixture fails its test")]

use std::fmt::Write;
use std::path::{Path, PathBuf};

use mesh_runbook::{LintReport, Rule, lint, lint_script};

fn runbooks() -> Vec<PathBuf> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/runbooks");
    let files = std::fs::read_dir(directory).expect("the runbooks").filter_map(Result::ok).map(|file| file.path());
    let mut runbooks: Vec<PathBuf> =
        files.filter(|path| path.extension().is_some_and(|ending| ending == "md")).collect();
    runbooks.sort();
    runbooks
}

fn render(report: &LintReport) -> String {
    let mut text = String::new();
    for finding in &report.findings {
        writeln!(text, "{} {}: {}", finding.line, finding.rule.id(), finding.problem).expect("written");
    }
    for remark in &report.unparsed {
        writeln!(text, "{} not read: {}", remark.line, remark.text).expect("written");
    }
    text
}

#[test]
fn each_runbook_has_its_findings_and_no_others() {
    let runbooks = runbooks();
    assert!(runbooks.len() >= 10, "{runbooks:?}");
    for path in runbooks {
        let actual = render(&lint(&std::fs::read_to_string(&path).expect("a runbook")));
        let expected = path.with_extension("expected");
        if std::env::var_os("MESH_BLESS").is_some() {
            std::fs::write(&expected, &actual).expect("written");
        }
        assert_eq!(actual, std::fs::read_to_string(&expected).unwrap_or_default(), "{}", path.display());
    }
}

#[test]
fn unparsable_code_is_reported_once_and_not_checked() {
    let report = lint("```\naws rds describe-db-instances ^\n  --db-instance-identifier a\n```\n");
    assert!(report.findings.is_empty() && report.unparsed.len() == 1, "{report:?}");
    let report =
        lint("```\naws rds create-db-proxy --engine-family { MYSQL | POSTGRESQL }\n```\n\n```yaml\naws rds x\n```\n");
    assert!(report.findings.is_empty() && report.unparsed.is_empty(), "{report:?}");
}

#[test]
fn of_a_transcript_only_the_commands_are_read_with_all_their_lines() {
    let text = "```console\n$ cat <<EOF | kubectl apply -f -\nkind: Pod\nname: it's\nEOF\npod 'a created\n$ aws s3 ls --oops\n```\n";
    let report = lint(text);
    assert!(report.unparsed.is_empty(), "{report:?}");
    assert_eq!(report.findings.iter().map(|finding| finding.line).collect::<Vec<_>>(), [7], "{report:?}");
}

/// Pieces of the runbooks in any order, with letters that open and close something.
#[test]
fn no_input_ends_the_process_or_takes_long() {
    let corpus: String = runbooks().iter().map(|path| std::fs::read_to_string(path).expect("a runbook")).collect();
    let letters: Vec<char> = corpus.chars().collect();
    let markers: Vec<char> = "`'\"$(){}[]<>|&;\\\n#=-~*\u{2013}\u{fffc}\r\t 0".chars().collect();
    let mut state = 0x9E37_79B9_7F4A_7C15_u64;
    let mut random = |below: usize| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        usize::try_from(state % below as u64).expect("smaller than a length")
    };
    for _ in 0..3000 {
        let mut text = String::from("```sh\n");
        for _ in 0..random(12) {
            let start = random(letters.len());
            text.extend(letters.iter().skip(start).take(random(120)));
            text.extend((0..random(4)).filter_map(|_| markers.get(random(markers.len()))));
        }
        let lines = text.lines().count() + 1;
        for report in [lint(&text), lint(text.trim_start_matches("```sh")), lint_script(text.trim_start_matches('`'))] {
            assert!(report.findings.iter().all(|finding| (1..=lines).contains(&finding.line)), "{text}");
        }
    }
}

#[test]
fn deep_nesting_and_growing_variables_are_refused_and_not_followed() {
    for (open, close) in
        [("$(", ")"), ("(", ")"), ("{ ", ";}"), ("if ", ""), ("\"$(", ")\""), ("`", "`"), ("<(", ")"), ("f() ", "")]
    {
        lint(&format!("```sh\n{}true{}\n```\n", open.repeat(20_000), close.repeat(20_000)));
    }
    let doubled = "A=$A$A\n".repeat(200);
    lint(&format!("```sh\nA=aws\n{doubled}$A s3 ls\n```\n"));
    let calls: String =
        (1..200).map(|number| format!("f{number}() {{ f{}; f{}; }}\n", number - 1, number - 1)).collect();
    lint(&format!("```sh\nf0() {{ aws s3 ls; }}\n{calls}f199\n```\n"));
    lint_script(&format!("f() {{ f {}; }}\nf a\n", "\"$@\" ".repeat(100)));
}

#[test]
fn the_documentation_lists_each_rule_and_shows_a_finding_as_it_is() {
    let page = include_str!("../../../../docs/tools/runbook-linter.md");
    for rule in Rule::ALL {
        let row = format!("| `{}` | {} |", rule.id(), rule.summary());
        assert!(page.contains(&row), "docs/tools/runbook-linter.md lacks the row {row}");
    }
    let report = lint(include_str!("../../../../examples/runbook.md"));
    let example = report.findings.iter().find(|finding| finding.rule == Rule::AliasZone).expect("the zone is wrong");
    let line = format!("examples/runbook.md:{}: error: {} [alias-zone]", example.line, example.problem);
    assert!(page.contains(&line), "docs/tools/runbook-linter.md lacks the line {line}");
    for rule in report.findings.iter().map(|finding| finding.rule.id()) {
        assert!(
            page.matches(&format!("`{rule}`")).count() > 1,
            "docs/tools/runbook-linter.md does not name {rule} at its step"
        );
    }
}
