//! Renders the items that need a person: the sentences and commands of `mesh_core::alerts`, the same in every view.

use mesh_core::alerts::{Item, Remedy};
use mesh_core::model::time::Timestamp;

use crate::output::Paint;
use crate::render::text;

/// The first part of `status`; empty where nobody is needed.
pub fn section(items: &[Item], now: Timestamp, paint: Paint) -> String {
    if items.is_empty() {
        return String::new();
    }
    let items: String = items.iter().map(|one| item(one, now, paint)).collect();
    format!("{}\n{items}\n", paint.red("Needs a person"))
}

/// `  maip for 4.2 s: us-east-1 does not answer …`, and below it each command on a line of its own.
pub fn item(item: &Item, now: Timestamp, paint: Paint) -> String {
    let lasted = text::duration(now.since(item.since));
    format!("  {} for {lasted}: {}\n{}", paint.bold(item.service.as_str()), item.text, remedies(&item.remedies, "    "))
}

/// Puts each command on its own line, so that it works when pasted.
pub fn remedies(remedies: &[Remedy], indent: &str) -> String {
    remedies.iter().map(|Remedy { does, command }| format!("{indent}{does}:\n{indent}  {command}\n")).collect()
}
