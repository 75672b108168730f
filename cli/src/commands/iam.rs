//! `generate iam`: the permissions that a service's agents need in AWS.

use std::collections::BTreeMap;

use mesh_core::model::ids::RegionId;
use serde_json::Value;

use super::{Context, manifest};
use crate::args::generate::IamArgs;
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::iam::{IamPrincipal, POLICY_CHARACTERS_MAX, commands, policy, policy_size};

pub fn iam(context: &Context, args: &IamArgs) -> CommandResult {
    let (manifest, _) = manifest::load(args.manifest.path())?;
    let document = |region: &RegionId| {
        let principal = IamPrincipal { region, account: &args.account };
        let document = policy(&manifest, &principal);
        let command_permissions = commands::required_permissions(&manifest, &principal);
        if !command_permissions.unknown.is_empty() {
            let unknown: Vec<String> =
                command_permissions.unknown.iter().map(|command| format!("`{command}`")).collect();
            context.output.note(&format!(
                "{region}: the policy does not cover {}. If they call AWS, add their permissions",
                unknown.join(", ")
            ));
        }
        if !command_permissions.wildcard_writes().is_empty() {
            context.output.note(&format!(
                "{region}: the policy allows {} on every resource. Limit them to the ARNs of your commands",
                command_permissions.wildcard_writes().join(", ")
            ));
        }
        let size = policy_size(&document);
        if size > POLICY_CHARACTERS_MAX {
            context.output.note(&format!(
                "warning: the policy for {region} has {size} characters, and a managed policy may have \
                 {POLICY_CHARACTERS_MAX}: split it, or attach it to the role as an inline policy (10240)"
            ));
        }
        document
    };
    let value = match &args.region {
        Some(region) => document(region),
        None => {
            let policies: BTreeMap<&RegionId, Value> =
                manifest.regions.keys().map(|region| (region, document(region))).collect();
            serde_json::to_value(policies)
                .map_err(|error| Failure::failed(format!("cannot write the policies as JSON: {error}")))?
        }
    };
    context.output.emit(&value, || serde_json::to_string_pretty(&value).unwrap_or_default())?;
    Ok(Exit::Ok)
}
