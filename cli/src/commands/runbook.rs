//! `tools lint-runbook`.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use mesh_runbook::{LintReport, sarif};
use serde_json::json;

use super::Context;
use crate::args::runbook::{LintFormat, LintRunbookArgs};
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::render::runbook;

/// No document that a person reads is longer.
const BYTES_MAX: u64 = 8 * 1024 * 1024;
/// Endings of file names.
const SCRIPT_EXTENSIONS: [&str; 4] = ["bash", "ksh", "sh", "zsh"];
const MARKDOWN_EXTENSIONS: [&str; 3] = ["markdown", "md", "mdx"];

pub fn lint(context: &Context, args: &LintRunbookArgs) -> CommandResult {
    let text = read(&args.file)?;
    let file = if args.file == Path::new("-") { "stdin".to_owned() } else { args.file.display().to_string() };
    let extension = args.file.extension().and_then(|extension| extension.to_str()).unwrap_or_default();
    let report = if SCRIPT_EXTENSIONS.contains(&extension) {
        mesh_runbook::lint_script(&text)
    } else {
        mesh_runbook::lint(&text)
    };
    // The comments of a program in another language look like the headings of a checklist.
    let is_unknown = report.commands == 0 && report.findings.is_empty() && !MARKDOWN_EXTENSIONS.contains(&extension);
    let report = LintReport { nothing_checked: report.nothing_checked || is_unknown, ..report };
    match args.format {
        LintFormat::Sarif => context.output.value(&sarif::log(&report, &file, env!("CARGO_PKG_VERSION")))?,
        LintFormat::Json => context.output.value(&to_json(&report, &file))?,
        LintFormat::Text => {
            context.output.emit(&to_json(&report, &file), || runbook::report(context.output.style, &report, &file))?;
        }
    }
    Ok(if report.passes() { Exit::Ok } else { Exit::Failed })
}

fn to_json(report: &LintReport, file: &str) -> serde_json::Value {
    let LintReport { findings: diagnostics, unparsed, unchecked, commands, nothing_checked } = report;
    json!({
        "file": file, "ok": report.passes(), "commands": commands, "nothing_checked": nothing_checked,
        "findings": diagnostics, "unparsed": unparsed, "unchecked": unchecked,
    })
}

fn read(path: &Path) -> Result<String, Failure> {
    let read_error =
        |reason: &dyn std::fmt::Display| Failure::usage(format!("cannot read {}: {reason}", path.display()));
    let mut text = Vec::new();
    let read = if path == Path::new("-") {
        std::io::stdin().lock().take(BYTES_MAX + 1).read_to_end(&mut text)
    } else {
        File::open(path).and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut text))
    };
    read.map_err(|error| read_error(&error))?;
    if text.len() as u64 > BYTES_MAX {
        return Err(read_error(&"it is longer than 8 MiB"));
    }
    String::from_utf8(text).map_err(|_| read_error(&"it is not text in UTF-8"))
}
