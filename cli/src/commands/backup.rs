//! Backups: created by the leader, and verified locally.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use mesh_runtime::files::MODE_PRIVATE;
use serde_json::{Value, json};

use super::Context;
use crate::backup_file::{self, BackupSummary};
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::render::text;

/// Writes to FILE.part, verifies that, and renames it: a file with the final name is a good backup.
pub async fn create(context: &Context, path: &Path) -> CommandResult {
    if path.exists() {
        return Err(Failure::usage(format!("{} already exists", path.display())).hint("give each backup its own name"));
    }
    let mut name = path.as_os_str().to_owned();
    name.push(".part");
    let partial_path = std::path::PathBuf::from(name);
    let to_failure = |error: std::io::Error| Failure::file(&partial_path, "write", &error);
    let mut chunks = context.mesh()?.backup().await?;
    // A part that an earlier attempt left behind may have been made with another mode.
    let _ = std::fs::remove_file(&partial_path);
    let file = File::options().write(true).create_new(true).mode(MODE_PRIVATE).open(&partial_path);
    let mut file = file.map_err(to_failure)?;
    let mut bytes = 0u64;
    while let Some(chunk) = chunks.next().await? {
        file.write_all(&chunk).map_err(to_failure)?;
        bytes = bytes.saturating_add(chunk.len() as u64);
    }
    file.sync_all().map_err(to_failure)?;
    let summary = backup_file::verify(&partial_path)
        .map_err(|reason| Failure::failed(format!("the received backup is incomplete or damaged: {reason}")))?;
    std::fs::rename(&partial_path, path).map_err(to_failure)?;
    let mut value = to_json(&summary);
    if let Some(fields) = value.as_object_mut() {
        fields.insert("file".to_owned(), json!(path));
        fields.insert("bytes".to_owned(), json!(bytes));
    }
    context.output.emit(&value, || {
        format!(
            "{}\n{} written and verified ({bytes} bytes). Keep the file and this checksum away from the coordinators.",
            describe(&summary),
            path.display()
        )
    })?;
    Ok(Exit::Ok)
}

/// Checks a backup without the mesh.
pub fn verify(context: &Context, path: &Path) -> CommandResult {
    match backup_file::verify(path) {
        Ok(summary) => {
            context.output.emit(&to_json(&summary), || format!("{}\nthe backup is intact", describe(&summary)))?;
            Ok(Exit::Ok)
        }
        Err(reason) => {
            let value = json!({ "ok": false, "file": path, "reason": reason });
            context.output.emit(&value, || format!("{} is NOT a usable backup: {reason}", path.display()))?;
            Ok(Exit::Failed)
        }
    }
}

fn to_json(summary: &BackupSummary) -> Value {
    json!({
        "ok": true,
        "mesh": summary.mesh,
        "made_at": summary.created_at,
        "checksum": summary.checksum,
        "index": summary.index,
        "services": summary.services,
        "runs": summary.runs,
        "retired_runs": summary.retired,
        "audit_records": summary.head.records,
        "audit_head": summary.head.hash,
        "members": summary.members.iter().map(|(id, address)| json!({ "id": id, "address": address })).collect::<Vec<_>>(),
    })
}

fn describe(summary: &BackupSummary) -> String {
    let members: Vec<String> = summary.members.iter().map(|(id, address)| format!("{id} at {address}")).collect();
    format!(
        "mesh {}, {}: {} services, {} runs and {} older ones, {} audit records to index {}, coordinators {}\nchecksum {}",
        summary.mesh,
        text::time(summary.created_at),
        summary.services,
        summary.runs,
        summary.retired,
        summary.head.records,
        summary.head.index,
        members.join(", "),
        summary.checksum
    )
}
