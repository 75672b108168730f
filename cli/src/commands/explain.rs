//! `explain`: what a key of a manifest means, from the schema that also checks manifests.

use mesh_manifest::reference::{Key, KeyLookup, find};
use mesh_manifest::schema::{Field, Schema};
use serde_json::{Value, json};

use super::Context;
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};

pub fn explain(context: &Context, key: Option<&str>) -> CommandResult {
    let Some(query) = key else {
        let fields = Schema::manifest().fields();
        context.output.emit(&fields_json(&fields), || render_fields(&fields))?;
        return Ok(Exit::Ok);
    };
    let key = match find(query.trim_matches('.')) {
        KeyLookup::One(key) => key,
        KeyLookup::Several(paths) => return Err(ambiguous_key(format!("several keys are called {query}"), paths)),
        KeyLookup::None(suggestions) if suggestions.is_empty() => {
            let hint = "`meshctl explain` lists the keys of the top level";
            return Err(Failure::usage(format!("a manifest has no key {query}")).hint(hint));
        }
        KeyLookup::None(suggestions) => {
            return Err(ambiguous_key(format!("a manifest has no key {query}; the nearest"), suggestions));
        }
    };
    let value = json!({
        "key": key.path,
        "type": key.kind(),
        "required": key.field.required,
        "default": key.field.schema.default_text(),
        "description": key.field.doc,
        "keys": fields_json(&key.fields()),
        "example": key.example(),
    });
    context.output.emit(&value, || render_key(&key))?;
    Ok(Exit::Ok)
}

fn ambiguous_key(message: String, paths: Vec<String>) -> Failure {
    let first = paths.first().cloned().unwrap_or_default();
    Failure::usage(format!("{message}:")).details(paths).hint(format!("meshctl explain {first}"))
}

fn fields_json(fields: &[Field]) -> Value {
    fields.iter().map(|field| json!({ "key": field.key, "description": field.doc })).collect()
}

fn render_key(key: &Key) -> String {
    let qualifier = match key.field.schema.default_text() {
        Some(text) => format!("; default: {text}"),
        None if key.field.required => "; required".to_owned(),
        None => String::new(),
    };
    let mut out = format!("{}: {}{qualifier}\n\n{}\n", key.path, key.kind(), key.field.doc);
    if !key.fields().is_empty() {
        out.push_str(&format!("\n{}\n", render_fields(&key.fields())));
    }
    let example: String = key.example().lines().map(|line| format!("\n  {line}")).collect();
    out.push_str(&format!("\nExample:\n{example}"));
    out
}

fn render_fields(fields: &[Field]) -> String {
    let width = fields.iter().map(|field| field.key.len()).max().unwrap_or(0);
    let line = |field: &Field| {
        let required = if field.required { "required. " } else { "" };
        format!("  {:width$}  {required}{}", field.key, field.doc)
    };
    fields.iter().map(line).collect::<Vec<_>>().join("\n")
}
