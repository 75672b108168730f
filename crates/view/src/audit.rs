//! Records of the audit chain.

use mesh_proto::v1::AuditRecord;
use serde_json::{Value, json};

/// One value of `admin audit list --json`.
pub fn json(record: &AuditRecord) -> Value {
    json!({
        "index": record.index, "at": record.at, "actor": record.actor, "kind": record.kind,
        "service": record.service, "run": record.run, "refused": record.refused, "text": record.text,
    })
}
