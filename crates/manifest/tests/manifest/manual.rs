//! The tables of docs/manifest.md come from the keys themselves, so that none is missing there. `make docs` writes them anew.

use std::collections::BTreeSet;

use mesh_manifest::reference::{Found, find, keys};
use mesh_manifest::schema::{Field, Schema};

use crate::support::root;

/// Begins a table, with the path of the key whose keys it has.
const BEGIN: &str = "<!-- keys of ";
const END: &str = "<!-- end of keys -->";
/// The path of the top level.
const TOP: &str = "the manifest";
/// Where the manual says more about a key.
const MORE: &[(&str, &str)] = &[
    ("standby-serves", "clients.md#names-before-the-writer"),
    ("standbys", "operations.md#more-than-two-regions"),
    ("objectives.protected-again", "operations.md#protected-or-not"),
    ("lease", "#fence"),
    ("checks", "#checks"),
    ("resources", "#resources"),
    ("traffic", "#traffic"),
    ("rollouts", "#rollouts"),
    ("verify", "#verify"),
    ("notices", "#notices"),
    ("policy", "#policy"),
    ("safety", "#safety"),
    ("fence", "#fence"),
    ("steps", "#steps"),
    ("procedures", "#procedures"),
    ("migration", "#migration"),
    ("infrastructure", "#infrastructure"),
    ("accepted-risks", "#accepted-risks"),
    ("policy.protect", "operations.md#without-a-person"),
    ("resources.rds.instances.subnet-group", "operations.md#the-old-region-is-gone-for-good"),
    ("traffic.variants", "traffic.md#variants"),
    ("steps.run", "steps.md#allow-a-program"),
    ("safety.name", "operations.md#setting-a-safety-rule-aside"),
];

/// What the tables of one page share.
struct Tables<'a> {
    /// Paths that have a table of their own.
    marked: BTreeSet<&'a str>,
}

/// Each record with the path of the first key that has it.
type Shown = Vec<(Schema, String)>;

impl Tables<'_> {
    fn table(&self, path: &str, shown: &mut Shown) -> String {
        let (record, path) = match find(path) {
            _ if path == TOP => (Schema::manifest(), ""),
            Found::One(key) => (key.field.schema.record().expect("it has keys"), path),
            other => panic!("no key {path}: {other:?}"),
        };
        let mut out = String::from("\n| key | | |\n|---|---|---|\n");
        self.rows(record, path, "", shown, &mut out);
        out.push('\n');
        out
    }

    /// `above`: of the key in its table. A record that several keys have is shown below the first of them.
    fn rows(&self, record: Schema, path: &str, above: &str, shown: &mut Shown, out: &mut String) {
        for field in &record.fields() {
            let (path, name) = (joined(path, field.key), joined(above, field.key));
            let inner = field.schema.record().filter(|_| !self.marked.contains(path.as_str()));
            let before = inner.and_then(|inner| shown.iter().find(|(one, _)| one.fields() == inner.fields()));
            let mut text = text(field, &path);
            if let Some((_, first)) = before {
                let table = path.strip_suffix(name.as_str()).unwrap_or_default();
                let first = first.strip_prefix(table).unwrap_or(first.as_str());
                text.push_str(&format!(" It has the keys of `{first}`."));
            }
            out.push_str(&format!("| `{name}` |{} | {text} |\n", given(record, field)));
            let is_new = before.is_none();
            if let Some(inner) = inner.filter(|_| is_new) {
                shown.push((inner, path.clone()));
                self.rows(inner, &path, &name, shown, out);
            }
        }
    }
}

fn joined(above: &str, key: &str) -> String {
    if above.is_empty() { key.to_owned() } else { format!("{above}.{key}") }
}

fn given(record: Schema, field: &Field) -> String {
    match field.schema.default_text() {
        Some(text) => format!(" `{text}`"),
        None if field.required => " required".to_owned(),
        None if record.one_of().contains(&field.key) => " one of these".to_owned(),
        None => String::new(),
    }
}

fn text(field: &Field, path: &str) -> String {
    let mut text = linked(&field.doc.replace('|', "\\|"));
    let words = field.schema.words();
    if !words.iter().all(|word| field.doc.contains(word)) {
        let choice = if words.len() > 1 { "One of " } else { "" };
        text.push_str(&format!(" {choice}`{}`.", words.join("`, `")));
    }
    if let Some((_, place)) = MORE.iter().find(|(key, _)| *key == path) {
        text.push_str(&format!(" [More]({place})."));
    }
    text
}

/// With a link to each page of the manual that it names.
fn linked(text: &str) -> String {
    let (mut out, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once("docs/") {
        let (name, more) = after.split_once(".md").expect("docs/ has pages");
        out.push_str(&format!("{before}[{name}.md]({name}.md)"));
        rest = more;
    }
    out + rest
}

/// The page with its tables as they should be.
fn written(page: &str) -> String {
    let begun = |line: &str| -> Option<String> {
        Some(line.strip_prefix(BEGIN)?.strip_suffix(" -->").expect("the mark ends in its line").to_owned())
    };
    let marked: Vec<String> = page.lines().filter_map(begun).collect();
    let tables = Tables { marked: marked.iter().map(String::as_str).collect() };
    assert_eq!(tables.marked.len(), marked.len(), "two tables have the same keys: {marked:?}");
    let (mut out, mut inside, mut shown) = (String::new(), false, Shown::new());
    for line in page.lines() {
        inside &= line != END;
        if !inside {
            out.push_str(line);
            out.push('\n');
        }
        if let Some(path) = begun(line) {
            out.push_str(&tables.table(&path, &mut shown));
            inside = true;
        }
    }
    assert!(!inside, "the last table has no end");
    out
}

#[test]
fn the_tables_of_the_manual_are_those_of_the_keys() {
    let file = root("../../docs/manifest.md");
    let page = std::fs::read_to_string(&file).expect("the manual");
    assert!(
        page.contains(&format!("{BEGIN}{TOP} -->")),
        "the table of the top level has every key that no other table has"
    );
    let wanted = written(&page);
    if std::env::var_os("MESH_BLESS").is_some() {
        std::fs::write(&file, wanted).expect("it can be written");
        return;
    }
    let differs = page.lines().zip(wanted.lines()).find(|(is, should)| is != should);
    assert!(page == wanted, "docs/manifest.md is not what the keys say; run `make docs`: {differs:?}");
}

#[test]
fn every_key_is_found_by_its_path_and_its_example_can_be_read() {
    for key in keys() {
        assert!(matches!(find(&key.path), Found::One(found) if found.path == key.path), "{}", key.path);
        let Err(found) = mesh_manifest::parse(&key.example(), "example") else { continue };
        let unread: Vec<String> = found.iter().map(ToString::to_string).filter(|text| is_unread(text)).collect();
        assert!(unread.is_empty(), "{}:\n{}\n{unread:?}", key.path, key.example());
    }
}

/// The example shows one key, so others are missing.
fn is_unread(diagnostic: &str) -> bool {
    ["this key is unknown", "stands here, ", "not YAML"].iter().any(|words| diagnostic.contains(words))
}

#[test]
fn the_end_of_a_path_is_enough_and_a_slip_is_recognised() {
    assert!(matches!(find("sustained"), Found::One(key) if key.path == "policy.sustained"));
    assert!(
        matches!(find("clusters"), Found::Several(paths) if paths.contains(&"resources.aurora.clusters".to_owned()))
    );
    assert!(matches!(find("policy.sustaned"), Found::None(near) if near == ["policy.sustained"]));
    assert!(matches!(find("cooldown"), Found::None(near) if near == ["policy.cool-down"]));
    assert!(matches!(find("tomatoes"), Found::None(near) if near.is_empty()));
}

/// Files that the page about new kinds names, and lines of code that it shows of them.
#[test]
fn the_page_about_new_kinds_shows_code_that_exists() {
    let page = std::fs::read_to_string(root("../../docs/adding-a-resource.md")).expect("the page");
    assert!(page.lines().count() < 150, "it is short");
    let (mut shown, mut inside) = (String::new(), false);
    for line in page.lines() {
        if line.starts_with("```") {
            inside = line == "```rust";
        } else if inside {
            let code = line.trim();
            assert!(shown.lines().any(|own| own.trim() == code), "the file above has no line {code}");
        } else {
            for named in line.split('`').skip(1).step_by(2) {
                let is_path = ["crates/", "tests/", "examples/"].iter().any(|begin| named.starts_with(begin));
                if is_path {
                    assert!(root("../..").join(named).exists(), "there is no {named}");
                }
            }
            if let Some(file) = line.strip_prefix('`').and_then(|rest| rest.strip_suffix("`:")) {
                shown = std::fs::read_to_string(root("../..").join(file)).expect("the file");
            }
        }
    }
}
