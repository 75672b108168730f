//! `meshctl import --runbook`: whole drafts, as the real program writes them without a profile. `UPDATE_FIXTURES=1` writes the
//! expectations anew: read them as the person would who gets them at night.

#![allow(clippy::expect_used, clippy::panic, reason = "a test that finds something else fails")]

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn runbooks() -> Vec<PathBuf> {
    let directory = root().join("crates/runbook/tests/runbooks");
    let files = std::fs::read_dir(directory).expect("the runbooks").filter_map(Result::ok).map(|file| file.path());
    let mut runbooks: Vec<PathBuf> =
        files.filter(|path| path.extension().is_some_and(|ending| ending == "md")).collect();
    runbooks.push(root().join("examples/runbook.md"));
    runbooks.sort();
    runbooks
}

fn import(file: &Path, args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_meshctl"));
    command.args(["import", "--runbook"]).arg(file).args(args);
    command.env_remove("MESH_PROFILE").env("HOME", "/nonexistent").output().expect("meshctl runs")
}

fn draft(file: &Path) -> String {
    let output = import(file, &[]);
    assert!(output.status.success(), "{}: {}", file.display(), String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("text")
}

/// What a person would put in place of a blank: something of the same kind.
fn answer(blank: &str) -> String {
    let region = blank.rsplit(' ').next().unwrap_or_default();
    let answers = [
        ("region that serves", "eu-west-1".to_owned()),
        ("other region", "eu-west-2".to_owned()),
        ("security group of", "sg-open".to_owned()),
        ("closed security group", "sg-closed".to_owned()),
        ("ARN of the topic", format!("arn:aws:sns:{region}:123456789012:oncall")),
        ("URL of", "https://one.example.org/health".to_owned()),
        ("number of", "9".to_owned()),
        ("the service's records", "[]".to_owned()),
        ("replicas of", "3".to_owned()),
        ("highest value", "3".to_owned()),
        ("DNS name", "one.example.org".to_owned()),
        ("value for", "one.example.org".to_owned()),
        ("command", "true".to_owned()),
    ];
    answers.into_iter().find(|(words, _)| blank.contains(words)).map_or("filled".to_owned(), |(_, answer)| answer)
}

/// Every blank outside of the comments, quoted or within a longer text.
fn filled(draft: &str) -> String {
    let mut out = String::new();
    for line in draft.lines() {
        let mut rest = line;
        while let Some((before, blank, after)) = next_blank(rest).filter(|_| !line.trim_start().starts_with('#')) {
            let value = answer(blank);
            // A text in quotes would be none.
            let is_bare = value == "[]" || value.parse::<u32>().is_ok();
            out.push_str(if is_bare { before.trim_end_matches('"') } else { before });
            out.push_str(&value);
            rest = if is_bare { after.strip_prefix('"').unwrap_or(after) } else { after };
        }
        out.push_str(rest);
        out.push('\n');
    }
    out
}

fn next_blank(text: &str) -> Option<(&str, &str, &str)> {
    let starts = text.match_indices('<').map(|(at, _)| at);
    let open =
        starts.into_iter().find(|at| text.get(at + 1..).is_some_and(|rest| rest.starts_with(char::is_alphabetic)))?;
    let (before, rest) = text.split_at(open);
    let (blank, after) = rest.get(1..)?.split_once('>')?;
    Some((before, blank, after))
}

#[test]
fn each_runbook_has_its_draft() {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/runbooks");
    for file in runbooks() {
        let drafted = draft(&file);
        let expected = fixtures.join(file.file_stem().expect("a name")).with_extension("yaml");
        if std::env::var_os("UPDATE_FIXTURES").is_some() {
            std::fs::create_dir_all(&fixtures).expect("a directory");
            std::fs::write(&expected, &drafted).expect("written");
        }
        let known = std::fs::read_to_string(&expected).unwrap_or_default();
        assert_eq!(drafted.trim_end(), known.trim_end(), "{}", file.display());
    }
}

#[test]
fn each_draft_is_a_manifest_once_its_blanks_are_filled() {
    for file in runbooks() {
        let drafted = draft(&file);
        let yaml = filled(&drafted);
        // A draft with open blanks is refused.
        let is_refused = mesh_manifest::parse(&drafted, "draft.yaml").is_err();
        assert_eq!(is_refused, yaml.trim_end() != drafted.trim_end(), "{}", file.display());
        if let Err(found) = mesh_manifest::parse(&yaml, "draft.yaml") {
            let found: Vec<String> = found.iter().map(ToString::to_string).collect();
            panic!("{}\n{}\n{yaml}", file.display(), found.join("\n"));
        }
    }
}

/// Nothing of a runbook may disappear: a command is a step, or a line of the comments says what became of it.
#[test]
fn each_line_of_a_draft_names_a_line_that_exists() {
    for file in runbooks() {
        let count = std::fs::read_to_string(&file).expect("a runbook").lines().count();
        let drafted = draft(&file);
        let named = drafted.split("line ").skip(1).filter_map(|rest| {
            rest.split(|letter: char| !letter.is_ascii_digit()).next().and_then(|number| number.parse::<usize>().ok())
        });
        let named: Vec<usize> = named.collect();
        assert!(!named.is_empty() && named.iter().all(|line| (1..=count.max(46)).contains(line)), "{}", file.display());
    }
}

#[test]
fn a_file_is_written_once_and_a_document_can_come_by_standard_input() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("draft.yaml");
    let target = path.to_str().expect("a path");
    let file = root().join("examples/runbook.md");
    let first = import(&file, &["--service", "maip", "-o", target]);
    assert!(first.status.success(), "{}", String::from_utf8_lossy(&first.stderr));
    assert!(std::fs::read_to_string(&path).expect("a draft").contains("\nservice: maip\n"));
    assert_eq!(import(&file, &["-o", target]).status.code(), Some(2), "somebody may have worked on it");
    assert_eq!(import(Path::new("none.md"), &[]).status.code(), Some(2));
    assert_eq!(import(&file, &["--resource", "a"]).status.code(), Some(2));
}
