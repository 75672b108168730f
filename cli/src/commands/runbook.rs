//! `tools lint-runbook`.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use mesh_runbook::{Report, sarif};
use serde_json::json;

use super::Context;
use crate::args::runbook::{Format, LintRunbook};
use crate::exit::Exit;
use crate::failure::{Failure, Outcome};
use crate::render::runbook;

/// No document that a person reads is longer.
const BYTES_MAX: u64 = 8 * 1024 * 1024;
/// Endings of file names.
const SCRIPTS: [&str; 4] = ["bash", "ksh", "sh", "zsh"];
const DOCUMENTS: [&str; 3] = ["markdown", "md", "mdx"];

pub fn lint(context: &Context, args: &LintRunbook) -> Outcome {
    let text = read(&args.file)?;
    let file = if args.file == Path::new("-") { "stdin".to_owned() } else { args.file.display().to_string() };
    let ending = args.file.extension().and_then(|ending| ending.to_str()).unwrap_or_default();
    let report = if SCRIPTS.contains(&ending) { mesh_runbook::lint_script(&text) } else { mesh_runbook::lint(&text) };
    // The comments of a program in another language look like the headings of a checklist.
    let is_unknown = report.commands == 0 && report.findings.is_empty() && !DOCUMENTS.contains(&ending);
    let report = Report { nothing_checked: report.nothing_checked || is_unknown, ..report };
    match args.format {
        Format::Sarif => context.output.value(&sarif::log(&report, &file, env!("CARGO_PKG_VERSION")))?,
        Format::Json => context.output.value(&value(&report, &file))?,
        Format::Text => {
            context.output.either(&value(&report, &file), || runbook::report(context.output.paint, &report, &file))?;
        }
    }
    Ok(if report.passes() { Exit::Ok } else { Exit::Failed })
}

fn value(report: &Report, file: &str) -> serde_json::Value {
    let Report { findings, unread, unchecked, commands, nothing_checked } = report;
    json!({
        "file": file, "ok": report.passes(), "commands": commands, "nothing_checked": nothing_checked,
        "findings": findings, "unread": unread, "unchecked": unchecked,
    })
}

fn read(path: &Path) -> Result<String, Failure> {
    let cannot = |why: &dyn std::fmt::Display| Failure::usage(format!("cannot read {}: {why}", path.display()));
    let mut text = Vec::new();
    let read = if path == Path::new("-") {
        std::io::stdin().lock().take(BYTES_MAX + 1).read_to_end(&mut text)
    } else {
        File::open(path).and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut text))
    };
    read.map_err(|error| cannot(&error))?;
    if text.len() as u64 > BYTES_MAX {
        return Err(cannot(&"it is longer than 8 MiB"));
    }
    String::from_utf8(text).map_err(|_| cannot(&"it is not text in UTF-8"))
}
