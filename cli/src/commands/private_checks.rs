//! `generate health-checks`: the `aws` commands that create Route 53's health checks of agents without a public address.

use std::path::Path;

use mesh_core::kinds::route53::private_check_commands;
use serde_json::json;

use super::{Context, manifest};
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};

pub fn print(context: &Context, path: &Path) -> CommandResult {
    let (manifest, _) = manifest::load(path)?;
    let lines = private_check_commands(&manifest.context());
    if lines.is_empty() {
        return Err(Failure::failed(format!("{} has no private `health-endpoints`", manifest.service)).hint(
            "write `routing: route53-health` and the agents' private addresses into `traffic` (docs/guides/dns.md)",
        ));
    }
    let commands: Vec<&String> = lines.iter().filter(|line| !line.starts_with('#')).collect();
    context.output.emit(&json!({ "commands": commands }), || lines.join("\n"))?;
    context.output.note(&format!(
        "Fill in each <…>, and run the commands with an AWS command line of December 2026 or later. Then apply the \
         manifest, and run `meshctl traffic init {}`",
        manifest.service
    ));
    Ok(Exit::Ok)
}
