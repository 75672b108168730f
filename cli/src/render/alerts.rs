//! Renders alerts: the messages and commands of `mesh_core::alerts`, the same in every view.

use mesh_core::alerts::AlertCondition;
use mesh_core::model::time::Timestamp;

use crate::output::TextStyle;
use crate::render::document;

/// The first part of `status`; empty without alerts.
pub fn section(conditions: &[AlertCondition], now: Timestamp, style: TextStyle) -> String {
    if conditions.is_empty() {
        return String::new();
    }
    document::write(&mesh_view::status::alerts(conditions, now), style) + "\n"
}
