//! Renders the items that need a person: the sentences and commands of `mesh_core::alerts`, the same in every view.

use mesh_core::alerts::AlertCondition;
use mesh_core::model::time::Timestamp;

use crate::output::TextStyle;
use crate::render::document;

/// The first part of `status`; empty where nobody is needed.
pub fn section(conditions: &[AlertCondition], now: Timestamp, style: TextStyle) -> String {
    if conditions.is_empty() {
        return String::new();
    }
    document::write(&mesh_view::status::alerts(conditions, now), style) + "\n"
}
