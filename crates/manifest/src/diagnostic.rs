//! What is wrong, where, and what to do about it.

use std::collections::BTreeMap;
use std::fmt;

use mesh_core::manifest::Manifest;
use mesh_core::planner::validation;

use crate::location::SourceLocation;

/// The most diagnostics that are reported. A file with more is probably not a manifest.
pub const DIAGNOSTICS_MAX: usize = 200;

/// One thing that is wrong with a manifest. Shown as `file:line:column: path: message (hint: …)`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    pub file: String,
    /// From 1.
    pub line: usize,
    /// From 1, in characters.
    pub column: usize,
    /// Like `resources[0].rds.instances.us-west-2`; empty for the file as a whole.
    pub path: String,
    pub message: String,
    /// What to do about it; may be empty.
    pub hint: String,
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { file, line, column, path, message, hint } = self;
        write!(f, "{file}:{line}:{column}: ")?;
        if !path.is_empty() {
            write!(f, "{path}: ")?;
        }
        write!(f, "{message}")?;
        if hint.is_empty() { Ok(()) } else { write!(f, " (hint: {hint})") }
    }
}

impl std::error::Error for Diagnostic {}

/// Diagnostics as they are found.
pub(crate) struct Diagnostics {
    file: String,
    items: Vec<Diagnostic>,
}

impl Diagnostics {
    pub fn new(file: &str) -> Self {
        Self { file: file.to_owned(), items: Vec::new() }
    }

    pub fn len(&self) -> usize {
        self.items.len()
    }

    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.items.len() >= DIAGNOSTICS_MAX
    }

    pub fn add(&mut self, location: SourceLocation, path: &str, message: impl Into<String>, hint: impl Into<String>) {
        if self.is_full() {
            return;
        }
        self.items.push(Diagnostic {
            file: self.file.clone(),
            line: location.line,
            column: location.column,
            path: path.to_owned(),
            message: message.into(),
            hint: hint.into(),
        });
    }

    /// Adds the problems that the core's rules find in the readable parts, unless they follow from an earlier
    /// diagnostic.
    ///
    /// `original_path` turns a path of the manifest into a path of the file.
    pub fn add_problems(
        &mut self,
        manifest: &Manifest,
        original_path: impl Fn(&str) -> String,
        locations: &BTreeMap<String, SourceLocation>,
    ) {
        if self.items.iter().any(|d| is_within(&d.path, "regions")) {
            return;
        }
        let reported: Vec<String> = self.items.iter().map(|d| d.path.clone()).collect();
        let has_resource_errors = reported.iter().any(|path| is_within(path, "resources"));
        for problem in validation::check(manifest) {
            let path = original_path(&problem.path);
            let is_consequence = reported.iter().any(|other| is_within(&path, other) || is_within(other, &path));
            let is_unreliable = has_resource_errors && refers_to_resources(&path);
            if !is_consequence && !is_unreliable {
                self.add(location_of(&path, locations), &path, problem.message, problem.hint);
            }
        }
    }

    pub fn into_sorted(mut self) -> Vec<Diagnostic> {
        self.items.sort_by(|a, b| (a.line, a.column, &a.path).cmp(&(b.line, b.column, &b.path)));
        self.items
    }
}

/// Whether the key is checked against `resources`, from which an entry with an error is left out.
fn refers_to_resources(path: &str) -> bool {
    let references = [("checks", ".resource"), ("safety", ".rule"), ("fence", ".database")];
    path == "writer" || references.iter().any(|(list, key)| is_within(path, list) && path.ends_with(key))
}

/// Is `path` the node at `outer`, or inside it?
fn is_within(path: &str, outer: &str) -> bool {
    path.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
}

/// The place of a node, or of the nearest one around it when it is not in the file (a default).
fn location_of(path: &str, locations: &BTreeMap<String, SourceLocation>) -> SourceLocation {
    let mut path = path;
    loop {
        if let Some(location) = locations.get(path) {
            return *location;
        }
        match path.rfind(['.', '[']).and_then(|end| path.get(..end)) {
            Some(outer) => path = outer,
            None => return SourceLocation::START,
        }
    }
}
