//! Renders the items that need a person: the sentences and commands of `mesh_core::alerts`, the same in every view.

use mesh_core::alerts::Item;
use mesh_core::model::time::Timestamp;

use crate::output::Paint;
use crate::render::document;

/// The first part of `status`; empty where nobody is needed.
pub fn section(items: &[Item], now: Timestamp, paint: Paint) -> String {
    if items.is_empty() {
        return String::new();
    }
    document::write(&mesh_view::status::alerts(items, now), paint) + "\n"
}
