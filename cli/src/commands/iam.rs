//! `generate iam`: the permissions that a service's agents need in AWS.

use std::collections::BTreeMap;

use mesh_core::model::ids::RegionId;
use serde_json::Value;

use super::{Context, manifest};
use crate::args::generate::Iam;
use crate::exit::Exit;
use crate::failure::{Failure, Outcome};
use crate::iam::{Holder, POLICY_CHARACTERS_MAX, characters, commands, policy};

pub fn iam(context: &Context, args: &Iam) -> Outcome {
    let (manifest, _) = manifest::load(args.manifest.path())?;
    let document = |region: &RegionId| {
        let holder = Holder { region, account: &args.account };
        let document = policy(&manifest, &holder);
        let own = commands::needs(&manifest, &holder);
        if !own.unknown.is_empty() {
            let unknown: Vec<String> = own.unknown.iter().map(|command| format!("`{command}`")).collect();
            context.output.note(&format!(
                "{region}: the policy does not cover {}. If they call AWS, add their permissions",
                unknown.join(", ")
            ));
        }
        if !own.broad().is_empty() {
            context.output.note(&format!(
                "{region}: the policy allows {} on every resource. Limit them to the ARNs of your commands",
                own.broad().join(", ")
            ));
        }
        let size = characters(&document);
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
            let each: BTreeMap<&RegionId, Value> =
                manifest.regions.keys().map(|region| (region, document(region))).collect();
            serde_json::to_value(each)
                .map_err(|error| Failure::failed(format!("cannot write the policies as JSON: {error}")))?
        }
    };
    context.output.either(&value, || serde_json::to_string_pretty(&value).unwrap_or_default())?;
    Ok(Exit::Ok)
}
