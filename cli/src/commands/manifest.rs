//! `validate`, `generate schema`, `apply`.

use std::io::Read;
use std::path::Path;

use mesh_core::manifest::Manifest;
use mesh_manifest::{Diagnostic, MANIFEST_BYTES_MAX};
use serde_json::json;

use super::Context;
use crate::args::ApplyArgs;
use crate::doctor::agents;
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::prompt::confirm;
use crate::render::diff;

pub fn validate(context: &Context, path: &Path) -> CommandResult {
    let source = read(path)?;
    let parsed = mesh_manifest::parse(&source, &path.display().to_string());
    let diagnostics: &[Diagnostic] = parsed.as_ref().err().map_or(&[], Vec::as_slice);
    let to_json = |diagnostic: &Diagnostic| {
        json!({
            "line": diagnostic.line, "column": diagnostic.column, "path": diagnostic.path,
            "message": diagnostic.message, "hint": diagnostic.hint,
        })
    };
    let value = json!({
        "file": path,
        "ok": diagnostics.is_empty(),
        "service": parsed.as_ref().ok().map(|manifest| &manifest.service),
        "diagnostics": diagnostics.iter().map(to_json).collect::<Vec<_>>(),
        "warnings": warn_about_secrets(context, &source, path).iter().map(to_json).collect::<Vec<_>>(),
    });
    context.output.emit(&value, || match &parsed {
        Ok(manifest) => format!("{}: service {} is valid", path.display(), manifest.service),
        Err(diagnostics) => diagnostics.iter().map(Diagnostic::to_string).collect::<Vec<_>>().join("\n"),
    })?;
    Ok(if diagnostics.is_empty() { Exit::Ok } else { Exit::Failed })
}

/// Warns about suspected secrets, which must not be stored in a history that everybody can read.
fn warn_about_secrets(context: &Context, source: &str, path: &Path) -> Vec<Diagnostic> {
    let warnings = mesh_manifest::secrets::scan(source, &path.display().to_string());
    warnings.iter().for_each(|warning| context.output.note(&format!("warning: {warning}")));
    warnings
}

pub fn schema(context: &Context) -> CommandResult {
    let schema = mesh_manifest::json_schema();
    if context.output.json {
        context.output.value(&schema)?;
    } else {
        context.output.data(&serde_json::to_string_pretty(&schema).unwrap_or_default());
    }
    Ok(Exit::Ok)
}

pub async fn apply(context: &Context, args: &ApplyArgs) -> CommandResult {
    let (manifest, source) = load(args.manifest.path())?;
    let mesh = context.mesh()?;
    let stored = mesh.find_service(&manifest.service).await?;
    let expected = stored.as_ref().map_or(0, |service| service.version);
    let unchanged = stored.as_ref().is_some_and(|service| service.source == source);
    if unchanged {
        let value = json!({ "service": manifest.service, "version": expected, "changed": false });
        context.output.emit(&value, || {
            format!("{}: version {expected} is already this manifest; nothing to do", manifest.service)
        })?;
        return Ok(Exit::Ok);
    }
    let regions_without_agent = agents::regions_without_agent(&mesh.status(false).await?, &manifest);
    let previous = stored.as_ref().map_or("", |service| &service.source);
    match &stored {
        None => context.output.note(&format!("{} is new to the mesh:", manifest.service)),
        Some(service) => context.output.note(&format!(
            "{}: changes against version {} (by {}):",
            manifest.service,
            service.version,
            crate::render::text::person(&service.applied_by)
        )),
    }
    context.output.note(&diff::render(previous, &source, context.output.style));
    for region in &regions_without_agent {
        context.output.note(&format!(
            "{} no agent is connected in {region}: until one is, the mesh can observe, fence and promote nothing there",
            context.output.style.yellow("warning:")
        ));
    }
    warn_about_secrets(context, &source, args.manifest.path());
    let question = format!("Type yes to apply this as version {}:", expected.saturating_add(1));
    confirm(&question, &["yes", manifest.service.as_str()], args.yes, "apply a manifest")?;
    let version = mesh.apply(&manifest, &source, expected).await?;
    let enabled = stored.as_ref().is_some_and(|service| service.enabled);
    let value = json!({
        "service": manifest.service, "version": version, "changed": true, "enabled": enabled, "regions_without_agent": regions_without_agent,
    });
    context.output.emit(&value, || format!("{}: version {version} is stored", manifest.service))?;
    let current = match stored.as_ref().and_then(|service| service.current_run.as_ref()) {
        Some(run) => mesh.run(run).await.ok(),
        None => None,
    };
    // A run that only watched clients has ended by now.
    if let Some(run) = current.filter(|run| !run.state.is_terminal()).map(|run| run.id) {
        context.output.note(&format!(
            "{run} continues with its old plan. If it waits for records that you have corrected, two people can skip \
             that step (`meshctl run show {run}` names it); then run: meshctl traffic repair {}",
            manifest.service
        ));
    }
    if !enabled {
        let service = &manifest.service;
        context.output.note(&format!(
            "{service} is disabled: the mesh only monitors it, and no failover can be started\nnext: meshctl \
             doctor {service}, then meshctl service enable {service}"
        ));
    }
    Ok(Exit::Ok)
}

/// Loads a manifest and its source text, or fails with every reason why it is invalid.
pub(super) fn load(path: &Path) -> Result<(Manifest, String), Failure> {
    let source = read(path)?;
    match mesh_manifest::parse(&source, &path.display().to_string()) {
        Ok(manifest) => Ok((manifest, source)),
        Err(diagnostics) => Err(Failure::refused(format!("{} is not a valid manifest", path.display()))
            .details(diagnostics.iter().map(Diagnostic::to_string).collect())
            .hint(
                "nothing was sent; `meshctl validate -f FILE` checks without a mesh, `meshctl generate schema` is \
                 for editors",
            )),
    }
}

fn read(path: &Path) -> Result<String, Failure> {
    let to_failure = |error: std::io::Error| Failure::file(path, "read", &error);
    let file: Box<dyn Read> = match path.as_os_str() == "-" {
        true => Box::new(std::io::stdin()),
        false => Box::new(std::fs::File::open(path).map_err(to_failure)?),
    };
    let mut source = String::new();
    // Read one byte beyond the limit, so that the parser reports an oversized file.
    file.take(MANIFEST_BYTES_MAX as u64 + 1).read_to_string(&mut source).map_err(to_failure)?;
    Ok(source)
}
