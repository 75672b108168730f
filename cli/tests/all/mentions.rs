//! Every `meshctl …` in the repository's sources and documents names subcommands and flags that exist.

#![allow(clippy::expect_used, reason = "an unreadable repository fails the test")]

use std::path::{Path, PathBuf};

use clap::{Arg, Command};
use meshctl::args::{parser, suggest};

const EXTENSIONS: [&str; 14] =
    ["cfg", "js", "json", "md", "proto", "py", "rs", "service", "sh", "tf", "toml", "txt", "yaml", "yml"];
/// Build output, generated usage lines, files with old or wrong commands on purpose, and a model whose scripts have a syntax of their own.
const SKIPPED: [&str; 6] = [
    "target",
    "CHANGELOG.md",
    "docs/reference/commands.md",
    "cli/src/args/parser.rs",
    "cli/tests/all/mentions.rs",
    "tests/operator",
];
/// Text that ends a command.
const TERMINATORS: [&str; 13] = ["`", "\"", "\\", "](", "  ", " #", "|", ";", "&&", ")", "$(", ", ", ": "];

#[test]
fn every_mentioned_command_and_flag_exists() {
    let (root, mut problems) = (command_tree(), Vec::new());
    let files = files(Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the repository"));
    assert!(files.iter().any(|file| file.ends_with("docs/reference/scripting.md")));
    for file in files {
        let bytes = std::fs::read(&file).expect("a readable file");
        let unknown = unknown_words(&root, &String::from_utf8_lossy(&bytes));
        problems.extend(unknown.iter().map(|problem| format!("{}: {problem}", file.display())));
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn wrong_commands_are_found_and_prose_is_ignored() {
    let root = command_tree();
    for (text, count) in [
        ("then meshctl arm shop", 1),
        ("`meshctl stauts`", 1),
        ("`meshctl run \\\n     report {run}`", 1),
        ("meshctl --profile ann.toml failover --despite-freeze REASON", 1),
        ("meshctl admin key sign --subject \"erase 3\" -o ann.approval", 1),
        ("meshctl reads it; `meshctl run show {run} -o html --json`", 0),
    ] {
        assert_eq!(unknown_words(&root, text).len(), count, "{text}");
    }
}

fn command_tree() -> Command {
    let mut root = parser::command();
    root.build();
    root
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for entry in std::fs::read_dir(directory).expect("a directory").flatten() {
        let path = entry.path();
        if entry.file_name().to_string_lossy().starts_with('.') || SKIPPED.iter().any(|name| path.ends_with(name)) {
            continue;
        }
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            paths.extend(files(&path));
        } else if path.extension().is_some_and(|extension| EXTENSIONS.iter().any(|candidate| extension == *candidate)) {
            paths.push(path);
        }
    }
    paths
}

fn unknown_words(root: &Command, text: &str) -> Vec<String> {
    let joined: String = text.split("\\\n").map(str::trim_start).collect();
    let mut problems = Vec::new();
    for line in joined.lines() {
        for (before, rest) in line.split("meshctl ").zip(line.split("meshctl ").skip(1)) {
            let rest = without_quoted_values(&rest.replace("\\\"", "\""));
            let mention = TERMINATORS.iter().fold(rest.as_str(), |rest, end| rest.split(*end).next().unwrap_or(rest));
            let words: Vec<&str> = mention.split_whitespace().map(bare_word).collect();
            let is_cargo_package = before.ends_with("-p ");
            if !is_cargo_package && (before.ends_with('`') || starts_with_command(root, &words)) {
                problems.extend(unknown_word(root, &words).map(|word| format!("{word} in `meshctl {mention}`")));
            }
        }
    }
    problems
}

fn without_quoted_values(text: &str) -> String {
    let split = text.split_once(" \"").and_then(|(before, rest)| Some((before, rest.split_once('"')?.1)));
    split.map_or_else(|| text.to_owned(), |(before, after)| format!("{before} TEXT{}", without_quoted_values(after)))
}

/// Removes punctuation, and a format argument at the end.
fn bare_word(word: &str) -> &str {
    word.split('{').next().filter(|start| !start.is_empty()).unwrap_or(word).trim_matches(['[', ']', '.', ','])
}

fn starts_with_command(root: &Command, words: &[&str]) -> bool {
    suggest::positional(words).first().is_some_and(|first| {
        root.find_subcommand(first).is_some() || suggest::RENAMED_COMMANDS.iter().any(|(old, _)| old == first)
    })
}

fn unknown_word<'w>(root: &Command, words: &[&'w str]) -> Option<&'w str> {
    let positional = suggest::positional(words);
    let (command, path) = suggest::resolve(root, &positional);
    if let Some(word) = positional.get(path.len()).filter(|_| command.is_subcommand_required_set()) {
        // A placeholder can take the place of a whole command.
        return (!path.is_empty() || is_literal(word)).then_some(*word);
    }
    let values = words.iter().copied().skip(1).chain([""]);
    let mut flags = words.iter().copied().zip(values).filter(|(word, _)| word.starts_with('-') && is_literal(word));
    let unknown = flags.find(|(flag, value)| !command.get_arguments().any(|argument| accepts(argument, flag, value)));
    unknown.map(|(flag, _)| flag)
}

fn is_literal(word: &str) -> bool {
    word.trim_start_matches('-').starts_with(|first: char| first.is_ascii_lowercase())
}

fn accepts(argument: &Arg, flag: &str, value: &str) -> bool {
    let flag = flag.split('=').next().unwrap_or(flag);
    let is_named = argument.get_long().is_some_and(|long| flag == format!("--{long}"))
        || argument.get_short().is_some_and(|short| flag == format!("-{short}"));
    let is_format = || argument.get_possible_values().iter().any(|format| format.matches(value, false));
    is_named && (argument.get_short() != Some('o') || is_format())
}
