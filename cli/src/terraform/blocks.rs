//! The configuration blocks that keep a plan empty after a failover and a reprotect.

use mesh_core::kinds::terraform::TerraformResource;
use serde::Serialize;

use super::plan::{Action, Plan, ResourceChange};
use super::rules::ProtectedService;

#[derive(Debug, Serialize)]
pub struct Blocks {
    pub lifecycle: Vec<Lifecycle>,
    pub imports: Vec<Import>,
}

#[derive(Debug, Serialize)]
pub struct Lifecycle {
    #[serde(rename = "type")]
    pub resource_type: &'static str,
    pub resource: String,
    pub hcl: String,
}

/// Replaces a former primary in the state with the replica that has its name now.
#[derive(Debug, Serialize)]
pub struct Import {
    pub from: String,
    pub to: String,
    pub hcl: String,
}

impl Blocks {
    /// An empty plan gives only `lifecycle` blocks.
    pub fn new(services: &[ProtectedService], plan: &Plan) -> Self {
        let resources = || services.iter().flat_map(|service| &service.resources);
        let imports =
            resources().flat_map(|resource| plan.resources.iter().filter_map(|change| import(resource, change)));
        Self { lifecycle: resources().filter_map(lifecycle).collect(), imports: imports.collect() }
    }

    pub fn hcl(&self) -> String {
        let lifecycle = self.lifecycle.iter().map(|block| block.hcl.as_str());
        let blocks: Vec<&str> = lifecycle.chain(self.imports.iter().map(|block| block.hcl.as_str())).collect();
        if blocks.is_empty() { "# No blocks are needed.".to_owned() } else { blocks.join("\n\n") }
    }
}

fn lifecycle(resource: &TerraformResource) -> Option<Lifecycle> {
    let TerraformResource { rules, name, region, .. } = resource;
    let region = region.as_ref().map(|region| format!(" in {region}")).unwrap_or_default();
    let attributes = rules.ignore_changes.join(", ");
    let hcl =
        format!("# In the {} of {name}{region}:\nlifecycle {{\n  ignore_changes = [{attributes}]\n}}", rules.name);
    (!attributes.is_empty()).then(|| Lifecycle { resource_type: rules.name, resource: name.clone(), hcl })
}

fn import(resource: &TerraformResource, change: &ResourceChange) -> Option<Import> {
    let retained = change.before().retained_name(resource).filter(|_| !change.has(Action::Forget))?;
    let from = change.address.clone();
    // `removed` accepts no index, and a module may have other callers.
    let (to, removal) = if from.contains('[') || from.starts_with("module.") {
        (from.clone(), format!("# First run: terraform state rm '{}'", from.replace('\'', r"'\''")))
    } else {
        let to = next_address(&from);
        let removed = format!("removed {{\n  from = {from}\n  lifecycle {{\n    destroy = false\n  }}\n}}");
        let removal = format!("# Rename its resource block, and all references, to {to}.\n{removed}");
        (to, removal)
    };
    let region = change.before().text("region").map(|region| format!("@{region}")).unwrap_or_default();
    let import = format!("import {{\n  to = {to}\n  id = \"{}{region}\"\n}}", resource.name);
    Some(Import { hcl: format!("# {from} is now the former primary, {retained}.\n{removal}\n{import}"), from, to })
}

/// One plan cannot both remove an address and import to it.
fn next_address(address: &str) -> String {
    let numbered = address.rsplit_once("_v").and_then(|(base, number)| Some((base, number.parse::<u32>().ok()?)));
    let (base, number) = numbered.unwrap_or((address, 1));
    format!("{base}_v{}", u64::from(number) + 1)
}
