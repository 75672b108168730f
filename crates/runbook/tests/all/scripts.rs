//! A shell script is read as a script, and a file without a checked command does not pass.

use mesh_runbook::{LintReport, lint, lint_script};

const WRONG: &str = "aws s3 sync s3://a s3://b --dry-run";

fn lines(report: &LintReport) -> Vec<usize> {
    report.findings.iter().map(|finding| finding.line).collect()
}

#[test]
fn a_script_is_recognized_by_its_content() {
    for start in ["#!/bin/sh", "\u{feff}#!/usr/bin/env -S bash -e\r", "set -eu", "BUCKET=a", "# Copies the bucket"] {
        assert_eq!(lines(&lint(&format!("{start}\n\n{WRONG}\n"))), [3], "{start}");
    }
    assert_eq!(lines(&lint(&format!("#!/bin/sh\ncat <<'END'\n```\nEND\n{WRONG}\n"))), [5]);
    assert_eq!(
        lines(&lint(&format!("# Copy\n\nIt's quick:\n\n    {WRONG}\n"))),
        [5],
        "Markdown with an indented block"
    );
}

#[test]
fn a_command_is_found_behind_a_wrapper_function() {
    for (function, call) in [
        ("run() { \"$@\"; }", format!("run {WRONG}")),
        ("retry() { n=$1; shift; until \"$@\"; do sleep \"$n\"; done; }", format!("retry 3 {WRONG}")),
        ("aws() { command aws --profile a \"$@\"; }", WRONG.to_owned()),
        ("true", format!("sudo -u deploy {WRONG}")),
    ] {
        assert_eq!(lines(&lint_script(&format!("{function}\n{call}\n"))), [2], "{function}");
    }
}

#[test]
fn arguments_that_only_the_caller_knows_are_not_missing() {
    let report = lint_script("aws ecs update-service \"$@\"\naws ecs update-service \"${OPTIONS[@]}\"\n");
    assert!(report.passes() && report.commands == 2, "{report:?}");
}

#[test]
fn a_file_without_a_checked_command_passes_only_if_it_is_prose() {
    for text in [
        "",
        "#!/bin/sh\necho moved\n",
        "#!/bin/sh\naws s3 ls\nif true; then\n",
        "set -e\nif true; then\n    aws s3 ls\n\n    aws s3 ls\n",
        "#!/usr/bin/env python3\n# Moves it\nimport boto3\n",
        "# Move\n\n```powershell\naws s3 ls --recursive\n```\n",
        "# Move\n\n```sh\naws s3 ls '\n```\n",
    ] {
        let report = lint(text);
        assert!(report.nothing_checked && !report.passes(), "{text}\n{report:?}");
    }
    assert!(lint("# Checklist\n\n- [ ] Notify the customers\n").passes());
}
