//! The tables of docs/reference/manifest.md come from the keys themselves, so that none is missing there. `make docs` writes them anew.

use std::collections::BTreeSet;

use mesh_manifest::reference::{KeyLookup, find, keys};
use mesh_manifest::schema::{Field, Schema};

use crate::support::root;

/// Begins a table, with the path of the key whose keys it has.
const BEGIN: &str = "<!-- keys of ";
const END: &str = "<!-- end of keys -->";
/// The path of the top level.
const TOP: &str = "the manifest";
/// Where the manual says more about a key.
const LINKS: &[(&str, &str)] = &[
    ("standby-serves", "../guides/clients.md#dns-before-the-writer"),
    ("standbys", "../concepts/failover.md#more-than-two-regions"),
    ("objectives.max-time-without-standby", "../concepts/failover.md#readiness"),
    ("lease", "#fence"),
    ("checks", "#checks"),
    ("resources", "#resources"),
    ("traffic", "#traffic"),
    ("rollouts", "#rollouts"),
    ("verify", "#verify"),
    ("notifications", "#notifications"),
    ("policy", "#policy"),
    ("safety", "#safety"),
    ("fence", "#fence"),
    ("steps", "#steps"),
    ("procedures", "#procedures"),
    ("migration", "#migration"),
    ("infrastructure", "#infrastructure"),
    ("accepted-risks", "#accepted-risks"),
    ("policy.reprotect", "../incident/failback.md#automatic-reprotect"),
    ("resources.rds.instances.subnet-group", "../reference/rds.md#reprotect"),
    ("traffic.variants", "../guides/traffic.md#variants"),
    ("steps.run", "../guides/steps.md#allow-a-program"),
    ("safety.name", "../guides/safety-rules.md#override-a-rule"),
];

/// What the tables of one page share.
struct Tables<'a> {
    /// Paths that have a table of their own.
    marked: BTreeSet<&'a str>,
}

/// Each record with the path of the first key that has it.
type RenderedRecords = Vec<(Schema, String)>;

impl Tables<'_> {
    fn table(&self, path: &str, rendered: &mut RenderedRecords) -> String {
        let (record, path) = match find(path) {
            _ if path == TOP => (Schema::manifest(), ""),
            KeyLookup::One(key) => (key.field.schema.record().expect("it has keys"), path),
            other => panic!("no key {path}: {other:?}"),
        };
        let mut out = String::from("\n| key | | |\n|---|---|---|\n");
        self.rows(record, path, "", rendered, &mut out);
        out.push('\n');
        out
    }

    /// `prefix`: of the key in its table. A record that several keys have is shown below the first of them.
    fn rows(&self, record: Schema, path: &str, prefix: &str, rendered: &mut RenderedRecords, out: &mut String) {
        for field in &record.fields() {
            let (path, name) = (joined(path, field.key), joined(prefix, field.key));
            let inner = field.schema.record().filter(|_| !self.marked.contains(path.as_str()));
            let before = inner.and_then(|inner| rendered.iter().find(|(schema, _)| schema.fields() == inner.fields()));
            let mut text = text(field, &path);
            if let Some((_, first)) = before {
                let table = path.strip_suffix(name.as_str()).unwrap_or_default();
                let first = first.strip_prefix(table).unwrap_or(first.as_str());
                text.push_str(&format!(" It has the keys of `{first}`."));
            }
            out.push_str(&format!("| `{name}` |{} | {text} |\n", default_cell(record, field)));
            let is_new = before.is_none();
            if let Some(inner) = inner.filter(|_| is_new) {
                rendered.push((inner, path.clone()));
                self.rows(inner, &path, &name, rendered, out);
            }
        }
    }
}

fn joined(prefix: &str, key: &str) -> String {
    if prefix.is_empty() { key.to_owned() } else { format!("{prefix}.{key}") }
}

fn default_cell(record: Schema, field: &Field) -> String {
    match field.schema.default_text() {
        Some(text) => format!(" `{text}`"),
        None if field.required => " required".to_owned(),
        None if record.one_of().contains(&field.key) => " one of these".to_owned(),
        None => String::new(),
    }
}

fn text(field: &Field, path: &str) -> String {
    let mut text = linked(&field.doc.replace('|', "\\|"));
    let words = field.schema.variants();
    if !words.iter().all(|word| field.doc.contains(word)) {
        let choice = if words.len() > 1 { "One of " } else { "" };
        text.push_str(&format!(" {choice}`{}`.", words.join("`, `")));
    }
    if let Some((_, location)) = LINKS.iter().find(|(key, _)| *key == path) {
        text.push_str(&format!(" [More]({location})."));
    }
    text
}

/// With a link to each page of the manual that it names.
fn linked(text: &str) -> String {
    let (mut out, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once("docs/") {
        let (name, more) = after.split_once(".md").expect("docs/ has pages");
        out.push_str(&format!("{before}[{name}.md](../{name}.md)"));
        rest = more;
    }
    out + rest
}

/// The page with its tables as they should be.
fn render_page(page: &str) -> String {
    let parse_marker = |line: &str| -> Option<String> {
        Some(line.strip_prefix(BEGIN)?.strip_suffix(" -->").expect("the mark ends in its line").to_owned())
    };
    let marked: Vec<String> = page.lines().filter_map(parse_marker).collect();
    let tables = Tables { marked: marked.iter().map(String::as_str).collect() };
    assert_eq!(tables.marked.len(), marked.len(), "two tables have the same keys: {marked:?}");
    let (mut out, mut inside, mut rendered) = (String::new(), false, RenderedRecords::new());
    for line in page.lines() {
        inside &= line != END;
        if !inside {
            out.push_str(line);
            out.push('\n');
        }
        if let Some(path) = parse_marker(line) {
            out.push_str(&tables.table(&path, &mut rendered));
            inside = true;
        }
    }
    assert!(!inside, "the last table has no end");
    out
}

#[test]
fn the_tables_of_the_manual_are_those_of_the_keys() {
    let file = root("../../docs/reference/manifest.md");
    let page = std::fs::read_to_string(&file).expect("the manual");
    assert!(
        page.contains(&format!("{BEGIN}{TOP} -->")),
        "the table of the top level has every key that no other table has"
    );
    let expected = render_page(&page);
    if std::env::var_os("MESH_BLESS").is_some() {
        std::fs::write(&file, expected).expect("it can be written");
        return;
    }
    let differs = page.lines().zip(expected.lines()).find(|(actual, desired)| actual != desired);
    assert!(page == expected, "docs/reference/manifest.md is not what the keys say; run `make docs`: {differs:?}");
}

#[test]
fn every_key_is_found_by_its_path_and_its_example_can_be_read() {
    for key in keys() {
        assert!(matches!(find(&key.path), KeyLookup::One(matched) if matched.path == key.path), "{}", key.path);
        let Err(diagnostics) = mesh_manifest::parse(&key.example(), "example") else { continue };
        let parse_errors: Vec<String> =
            diagnostics.iter().map(ToString::to_string).filter(|text| is_parse_error(text)).collect();
        assert!(parse_errors.is_empty(), "{}:\n{}\n{parse_errors:?}", key.path, key.example());
    }
}

/// The example shows one key, so others are missing.
fn is_parse_error(diagnostic: &str) -> bool {
    ["this key is unknown", ", expected ", "not YAML"].iter().any(|words| diagnostic.contains(words))
}

#[test]
fn a_path_suffix_is_enough_and_a_typo_gets_a_suggestion() {
    assert!(matches!(find("sustained"), KeyLookup::One(key) if key.path == "policy.sustained"));
    assert!(
        matches!(find("clusters"), KeyLookup::Several(paths) if paths.contains(&"resources.aurora.clusters".to_owned()))
    );
    assert!(matches!(find("policy.sustaned"), KeyLookup::None(near) if near == ["policy.sustained"]));
    assert!(matches!(find("cool-down"), KeyLookup::None(near) if near == ["policy.cooldown"]));
    assert!(matches!(find("tomatoes"), KeyLookup::None(near) if near.is_empty()));
}

/// Files that the page about new kinds names, and lines of code that it shows of them.
#[test]
fn the_page_about_new_kinds_shows_code_that_exists() {
    let page = std::fs::read_to_string(root("../../docs/internals/adding-a-kind.md")).expect("the page");
    assert!(page.lines().count() < 150, "it is short");
    let (mut rendered, mut inside) = (String::new(), false);
    for line in page.lines() {
        if line.starts_with("```") {
            inside = line == "```rust";
        } else if inside {
            let code = line.trim();
            assert!(rendered.lines().any(|own| own.trim() == code), "the file above has no line {code}");
        } else {
            for named in line.split('`').skip(1).step_by(2) {
                let is_path = ["crates/", "tests/", "examples/"].iter().any(|begin| named.starts_with(begin));
                if is_path {
                    assert!(root("../..").join(named).exists(), "there is no {named}");
                }
            }
            if let Some(file) = line.strip_prefix('`').and_then(|rest| rest.strip_suffix("`:")) {
                rendered = std::fs::read_to_string(root("../..").join(file)).expect("the file");
            }
        }
    }
}
