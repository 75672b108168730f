//! `explain`: what a key of a manifest means, from the schema that also checks manifests.

use mesh_manifest::reference::{Found, Key, find};
use mesh_manifest::schema::{Field, Schema};
use serde_json::{Value, json};

use super::Context;
use crate::exit::Exit;
use crate::failure::{Failure, Outcome};

pub fn explain(context: &Context, key: Option<&str>) -> Outcome {
    let Some(wanted) = key else {
        let fields = Schema::manifest().fields();
        context.output.either(&below(&fields), || listed(&fields))?;
        return Ok(Exit::Ok);
    };
    let key = match find(wanted.trim_matches('.')) {
        Found::One(key) => key,
        Found::Several(paths) => return Err(unclear(format!("several keys are called {wanted}"), paths)),
        Found::None(near) if near.is_empty() => {
            let hint = "`meshctl explain` lists the keys of the top level";
            return Err(Failure::usage(format!("a manifest has no key {wanted}")).hint(hint));
        }
        Found::None(near) => return Err(unclear(format!("a manifest has no key {wanted}; the nearest"), near)),
    };
    let value = json!({
        "key": key.path,
        "type": key.kind(),
        "required": key.field.required,
        "default": key.field.schema.default_text(),
        "description": key.field.doc,
        "keys": below(&key.fields()),
        "example": key.example(),
    });
    context.output.either(&value, || text(&key))?;
    Ok(Exit::Ok)
}

fn unclear(message: String, paths: Vec<String>) -> Failure {
    let first = paths.first().cloned().unwrap_or_default();
    Failure::usage(format!("{message}:")).details(paths).hint(format!("meshctl explain {first}"))
}

fn below(fields: &[Field]) -> Value {
    fields.iter().map(|field| json!({ "key": field.key, "description": field.doc })).collect()
}

fn text(key: &Key) -> String {
    let given = match key.field.schema.default_text() {
        Some(text) => format!("; default: {text}"),
        None if key.field.required => "; required".to_owned(),
        None => String::new(),
    };
    let mut out = format!("{}: {}{given}\n\n{}\n", key.path, key.kind(), key.field.doc);
    if !key.fields().is_empty() {
        out.push_str(&format!("\n{}\n", listed(&key.fields())));
    }
    let example: String = key.example().lines().map(|line| format!("\n  {line}")).collect();
    out.push_str(&format!("\nExample:\n{example}"));
    out
}

fn listed(fields: &[Field]) -> String {
    let width = fields.iter().map(|field| field.key.len()).max().unwrap_or(0);
    let line = |field: &Field| {
        let needed = if field.required { "required. " } else { "" };
        format!("  {:width$}  {needed}{}", field.key, field.doc)
    };
    fields.iter().map(line).collect::<Vec<_>>().join("\n")
}
