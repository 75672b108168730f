//! Manifests: YAML in, [`mesh_core::manifest::Manifest`] out, or everything that is wrong with it, each with its place.
//!
//! The types declare the keys, and `schemars` derives the [`schema`] from them. `serde` would stop at the first error, so the
//! reader checks the YAML tree against the schema first. Rules about several keys are in
//! [`mesh_core::planner::validation`]; this crate adds line and column to their problems.

mod diagnostic;
mod document;
mod location;
mod node;
mod read;
pub mod reference;
mod scalar;
pub mod schema;
pub mod secrets;
mod suggest;

use mesh_core::diagnostics::preset::Preset;
use mesh_core::manifest::Manifest;

pub use diagnostic::Diagnostic;
pub use schema::json_schema;

use diagnostic::Diagnostics;
use document::Document;

/// The largest manifest that is read. It equals the coordinators' limit, so that they refuse nothing that is valid
/// here.
pub const MANIFEST_BYTES_MAX: usize = mesh_core::planner::validation::SOURCE_BYTES_MAX;

/// Reads one manifest. `file_name` is for the diagnostics only.
///
/// # Errors
/// All problems, ordered by position. If the text is not valid YAML, only the first one.
pub fn parse(yaml: &str, file_name: &str) -> Result<Manifest, Vec<Diagnostic>> {
    let mut diagnostics = Diagnostics::new(file_name);
    let manifest = read_all(yaml, &mut diagnostics);
    manifest.filter(|_| diagnostics.is_empty()).ok_or_else(|| diagnostics.into_sorted())
}

/// After a diagnostic, the manifest is partial.
fn read_all(yaml: &str, diagnostics: &mut Diagnostics) -> Option<Manifest> {
    if yaml.len() > MANIFEST_BYTES_MAX {
        let message = format!("the file has {} bytes, at most {MANIFEST_BYTES_MAX} are read", yaml.len());
        diagnostics.add(location::SourceLocation::START, "", message, "one file holds one service");
        return None;
    }
    let root = node::load(yaml, diagnostics)?;
    let (value, positions) = read::manifest(&root, diagnostics)?;
    // An error here is our bug: the schema accepted a value that its type does not.
    let unmapped = |error| {
        let message = format!("this manifest cannot be represented: {error}");
        diagnostics.add(location::SourceLocation::START, "", message, "report this with the file");
    };
    let document: Document = serde_json::from_value(value).map_err(unmapped).ok()?;
    let (preset, mut manifest) = (document.preset, Manifest::from(document));
    preset.apply_defaults(&mut manifest, |path| positions.locations.contains_key(&positions.original_path(path)));
    diagnostics.add_problems(&manifest, |path| positions.original_path(path), &positions.locations);
    // The profile only affects automatic failovers, which are off by default.
    if preset == Preset::Fastest && !positions.locations.contains_key("policy.automatic") {
        let location = positions.locations.get("preset").copied().unwrap_or(location::SourceLocation::START);
        let hint = "add `automatic: full` to `policy`; `off`, if only people are to move the service for now";
        diagnostics.add(
            location,
            "preset",
            "`fastest` is for automatic failovers, and `policy.automatic` is not set",
            hint,
        );
    }
    Some(manifest)
}
