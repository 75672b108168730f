//! Manifests: YAML in, [`mesh_core::manifest::Manifest`] out, or everything that is wrong with it, each with its place.
//!
//! One table ([`fields`]) lists the keys and their types. The reader and the JSON Schema both derive from it, so they
//! cannot disagree. Rules about several keys are in [`mesh_core::planner::validation`]; this crate adds line and column to their
//! problems.

mod build;
mod diagnostic;
pub mod fields;
mod node;
mod place;
mod read;
pub mod reference;
mod scalar;
mod schema;
pub mod secrets;
mod suggest;

use mesh_core::manifest::Manifest;

pub use diagnostic::Diagnostic;
pub use schema::json_schema;

use diagnostic::Diagnostics;

/// The largest manifest that is read. It equals the coordinators' limit, so that they refuse nothing that is valid
/// here.
pub const MANIFEST_BYTES_MAX: usize = mesh_core::planner::validation::SOURCE_BYTES_MAX;

/// Reads one manifest. `file_name` is for the diagnostics only.
///
/// # Errors
/// All problems, ordered by position. If the text is not valid YAML, only the first one.
pub fn parse(yaml: &str, file_name: &str) -> Result<Manifest, Vec<Diagnostic>> {
    let mut found = Diagnostics::new(file_name);
    let manifest = read_all(yaml, &mut found);
    match (manifest, found.is_empty()) {
        (Some(manifest), true) => Ok(manifest),
        (_, false) => Err(found.into_sorted()),
        (None, true) => {
            // The table accepted a value that the builder does not know. That is our bug; never return a partial
            // manifest.
            found.add(place::Place::START, "", "this manifest cannot be represented", "report this with the file");
            Err(found.into_sorted())
        }
    }
}

fn read_all(yaml: &str, found: &mut Diagnostics) -> Option<Manifest> {
    if yaml.len() > MANIFEST_BYTES_MAX {
        let message = format!("the file has {} bytes, at most {MANIFEST_BYTES_MAX} are read", yaml.len());
        found.add(place::Place::START, "", message, "one file holds one service");
        return None;
    }
    let root = node::load(yaml, found)?;
    let values = read::manifest(&root, found);
    let built = build::manifest(&values)?;
    found.add_problems(&built.manifest, |path| built.original_path(path), values.places());
    if build::lacks_automatic(&values) {
        let place = values.places().get("profile").copied().unwrap_or(place::Place::START);
        let hint = "add `automatic: full` to `policy`; `off`, if only people are to move the service for now";
        found.add(place, "profile", "`fastest` is for automatic failovers, and none is asked for", hint);
    }
    built.complete.then_some(built.manifest)
}
