//! What a person types, and the plan that two people sign.

use clap::Parser;
use mesh_core::model::ids::RegionId;
use mesh_core::plan::Plan;
use mesh_proto::{plan_hash, v1};
use meshctl::args::Cli;
use meshctl::plan_file;
use prost::Message;

use super::values;
use crate::scratch;
use crate::target::{InputFormat, Target};

const ARGS_MAX: usize = 32;

pub fn arguments() -> Target {
    let description = "command lines of meshctl, one word a line: names, hashes, durations, paths";
    let target = Target::new(
        "arguments",
        description,
        InputFormat::Text,
        || LINES.iter().map(|line| args(line)).collect(),
        check,
    );
    target.dictionary(DICTIONARY).inputs(1_000).bytes_max(2 * 1024).allocates(64 * 1024 * 1024, 1024)
}

pub fn plan_file() -> Target {
    let description = "plans kept in a file for `failover --plan`";
    let seeds = || values::plans().iter().map(|plan| v1::Plan::from(plan).encode_to_vec()).collect();
    Target::new("plan-file", description, InputFormat::Message, seeds, plan_check)
        .dictionary(super::domain::DICTIONARY)
        .inputs(4_000)
}

const LINES: &[&str] = &[
    "status --stale --json",
    "failover --to us-west-2 --from us-east-1 --service shop --yes --no-wait",
    "failover --to us-west-2 --save-plan plan.bin",
    "freeze shop --for 90m --reason x",
    "run approve shop-g7 --key ann.key --minutes 15 --skip step-1",
    "admin audit verify audit.bin --head 0000000000000000000000000000000000000000000000000000000000000000",
    "run list --limit 20 --timeout 600",
    "why shop --to us-west-2",
    "admin cluster members",
    "admin pki init",
    "admin key generate ann-1",
];

const DICTIONARY: &[&str] =
    &["--for", "1d", "99999999999999999999h", "2é", "--json", "--", "-", "--to", "shop", "0h", "--profile"];

fn args(line: &str) -> Vec<u8> {
    line.replace(' ', "\n").into_bytes()
}

fn check(input: &[u8]) -> bool {
    let text = String::from_utf8_lossy(input);
    let args = std::iter::once("meshctl").chain(text.lines().take(ARGS_MAX));
    match Cli::try_parse_from(args) {
        Ok(_) => true,
        Err(error) => {
            assert!(!error.to_string().is_empty(), "a refusal says why");
            false
        }
    }
}

fn plan_check(input: &[u8]) -> bool {
    let to: RegionId = values::id("us-west-2");
    let loaded = scratch::with_file(input, |path| plan_file::load(path, Some(&to), &[]));
    let Ok(plans) = loaded else { return false };
    let [planned] = plans.planned.as_slice() else { panic!("a file holds one plan") };
    let round_tripped = Plan::try_from(v1::Plan::from(&planned.plan)).expect("what was read can be sent");
    assert_eq!(plan_hash(&round_tripped), planned.hash, "what is started has the hash that was signed");
    true
}
