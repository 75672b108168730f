//! `admin audit list`: the records of an exported file, a line each.

use std::fs::File;
use std::io::BufReader;
use std::path::Path;

use mesh_core::model::ids::ServiceId;
use mesh_core::model::time::Timestamp;
use mesh_proto::v1::AuditRecord;
use mesh_view::audit;

use super::{CommandResult, Context, Exit, Failure, read_record};
use crate::render::text;

pub fn list(context: &Context, path: &Path, service: Option<&ServiceId>) -> CommandResult {
    let file = File::open(path).map_err(|error| Failure::file(path, "read", &error))?;
    let mut reader = BufReader::new(file);
    let mut records = Vec::new();
    while let Some(record) = read_record(&mut reader).map_err(Failure::failed)? {
        if service.is_none_or(|service| record.service == service.as_str()) {
            records.push(record);
        }
    }
    let values: Vec<_> = records.iter().map(audit::json).collect();
    context.output.emit(&values, || records.iter().map(line).collect::<Vec<_>>().join("\n"))?;
    Ok(Exit::Ok)
}

fn line(record: &AuditRecord) -> String {
    let AuditRecord { index, actor, kind, text: message, .. } = record;
    format!("{index}  {}  {kind} by {actor}: {message}", text::time(Timestamp::from_millis(record.at)))
}
