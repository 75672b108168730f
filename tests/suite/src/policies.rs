//! The policies of deploy/iam, as the double enforces them.

use std::path::PathBuf;

use serde_json::{Value, json};

use crate::Harness;
use crate::external_client::ZONE;

const ACCOUNT: &str = "123456789012";
/// The six agents: key name in the double's world, and region.
const AGENTS: [(&str, &str); 6] = [
    ("use1-a", "us-east-1"),
    ("use1-b", "us-east-1"),
    ("usw2-a", "us-west-2"),
    ("usw2-b", "us-west-2"),
    ("euc1-a", "eu-central-1"),
    ("euc1-b", "eu-central-1"),
];

/// The statements of a policy as an operator would fill them in.
pub fn statements(file: &str, region: &str) -> Vec<Value> {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../deploy/iam").join(file);
    let text = std::fs::read_to_string(&path).expect("the policy is there");
    let text = text.replace("REGION", region).replace("ACCOUNT", ACCOUNT).replace("ZONE", ZONE);
    let policy: Value = serde_json::from_str(&text).expect("the policy is JSON");
    policy.get("Statement").and_then(Value::as_array).expect("statements").clone()
}

/// From here on each agent may do what these files of deploy/iam allow, and nothing else.
pub async fn limit(harness: &Harness, files: &[&str]) {
    for (agent, region) in AGENTS {
        let statements: Vec<Value> = files.iter().flat_map(|file| statements(file, region)).collect();
        let policy = json!({ "Version": "2012-10-17", "Statement": statements });
        harness.post(&format!("policies/{agent}"), &policy).await;
    }
}

/// From here on each agent may do what `meshctl generate iam` prints for the manifest, and nothing else.
pub async fn limit_to_manifest(harness: &Harness, manifest: &str) {
    limit_to_manifests(harness, &[manifest.to_owned()]).await;
}

/// The same for several services: each agent has the statements of all.
pub async fn limit_to_manifests(harness: &Harness, manifests: &[String]) {
    for (agent, region) in AGENTS {
        let mut statements = Vec::new();
        for manifest in manifests {
            let args = ["--json", "generate", "iam", manifest, "--region", region, "--account", ACCOUNT];
            let policy = harness.ctl(&args).await.expect(0).json();
            statements.extend(policy.get("Statement").and_then(Value::as_array).expect("statements").clone());
        }
        harness.post(&format!("policies/{agent}"), &json!({ "Version": "2012-10-17", "Statement": statements })).await;
    }
}
