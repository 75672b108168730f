//! Safety rules about data, on real processes: the agents' measurements block any run until two people override the
//! rule by name, for one plan and a limited time.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a helper that finds something else fails its test"
)]

use std::path::PathBuf;
use std::time::Duration;

use mesh_core::state::run::RunState;
use mesh_demo::region_loss::LOST;
use mesh_demo::shop::{NEW, SERVICE};
use mesh_runtime::clock::unix_now;
use mesh_suite::ctl::CommandOutput;
use mesh_suite::external_client::ExternalClient;
use mesh_suite::harness::describe;
use mesh_suite::{Harness, manual};
use meshctl::signing::{Signer, save_approval};
use serde_json::{Value, json};

const TABLE: &str = "shop-prod-merchant-analytics";
const RULES: &str = "safety:\n  - { name: same-items, rule: items-equal(merchant-analytics) }\n  \
                     - { name: fresh, rule: lag(database) < 20s }\n  - { name: others-on, rule: regions-on >= 1 }\n  \
                     - { name: database-first, rule: traffic after promotion }\n";

/// The rule as `why` has it: its state, and its text.
fn rule(evaluation: &Value, name: &str) -> Option<(String, String)> {
    let rules = evaluation["rules"].as_array()?;
    let text = |rule: &Value| rule["text"].as_str().unwrap_or_default().to_owned();
    let entry = rules.iter().find(|rule| rule["rule"] == "safety" && text(rule).starts_with(&format!("{name}: ")))?;
    Some((entry["state"].as_str()?.to_owned(), text(entry)))
}

async fn until_rule(harness: &Harness, name: &str, state: &str, words: &str) -> String {
    let passes = |evaluation: &Value| {
        rule(evaluation, name).is_some_and(|(actual, text)| actual == state && text.contains(words))
    };
    let evaluation = harness.until_evaluated(SERVICE, &format!("{name} {state} with {words:?}"), passes).await;
    rule(&evaluation, name).expect("it was found").1
}

/// A plan as two people would inspect it: its file, and its hash.
async fn plan(harness: &Harness, name: &str) -> (String, String) {
    let file = harness.path(name).display().to_string();
    let args = ["--json", "failover", "--to", NEW, "--service", SERVICE, "--save-plan", &file];
    let output = harness.ctl(&args).await.expect(0).json();
    let hash = output["plans"][0]["hash"].as_str().unwrap_or_else(|| panic!("no hash: {output}")).to_owned();
    (file, hash)
}

struct Approvers<'a>(&'a Harness);

impl Approvers<'_> {
    /// An approval that overrides the rule for a plan, as `meshctl` creates it.
    async fn sign(&self, person: &str, file: &str, rule: &str, hash: &str) -> String {
        let (path, key) =
            (self.0.path(file).display().to_string(), self.0.deployment.layout.key(person).display().to_string());
        let subject = format!("override-rule {rule} {SERVICE} {hash}");
        let args =
            ["admin", "key", "sign", "--subject", &subject, "--key", &key, "--minutes", "30", "--file", &path, "--yes"];
        self.0.ctl_as(person, &args).await.expect(0);
        path
    }

    /// As [`Self::sign`], over already.
    fn sign_expired(&self, person: &str, file: &str, rule: &str, hash: &str) -> String {
        let path: PathBuf = self.0.path(file);
        let signer = Signer::load(&self.0.deployment.layout.key(person)).expect("the key");
        let subject = format!("override-rule {rule} {SERVICE} {hash}");
        let past = unix_now().minus(Duration::from_secs(120));
        let approval = signer.sign(self.0.mesh().name(), &subject, past, Duration::from_secs(60)).expect("signed");
        save_approval(&approval, &path).expect("a file");
        path.display().to_string()
    }

    async fn start(&self, plan: &str, approvals: &[&str]) -> CommandOutput {
        let mut args =
            vec!["--json", "failover", "--to", NEW, "--service", SERVICE, "--plan", plan, "--yes", "--no-wait"];
        args.extend(approvals.iter().flat_map(|file| ["--approval", *file]));
        self.0.ctl(&args).await
    }
}

#[tokio::test]
async fn counts_that_differ_block_a_failover_until_two_people_override_the_rule_for_that_plan() {
    let harness = Harness::start_automatic(RULES).await;
    let external = ExternalClient::new(&harness).await;
    external.put_item(LOST, TABLE, "merchant_id", "m-1").await;
    until_rule(&harness, "same-items", "passed", &format!("1 items in {LOST}, 1 in {NEW}, counted")).await;
    until_rule(&harness, "fresh", "passed", "ReplicaLag of database").await;
    until_rule(&harness, "others-on", "passed", "1 healthy").await;

    // What is written from now on does not arrive.
    harness.post("settings", &json!({ "dynamodb_replication_lag_ms": 3_600_000 })).await;
    external.put_item(LOST, TABLE, "merchant_id", "m-2").await;
    until_rule(&harness, "same-items", "blocking", &format!("2 items in {LOST}, 1 in {NEW}, counted")).await;

    let (file, hash) = plan(&harness, "reviewed.plan").await;
    let (_, other) = plan(&harness, "another.plan").await;
    assert_ne!(hash, other, "a plan of another moment expects another loss");
    let people = Approvers(&harness);
    let ann = people.sign("ann", "ann", "same-items", &hash).await;
    let ann_again = people.sign("ann", "ann-again", "same-items", &hash).await;
    let ann_other = people.sign("ann", "ann-other", "same-items", &other).await;
    let bob_other = people.sign("bob", "bob-other", "same-items", &other).await;
    let bob_rule = people.sign("bob", "bob-rule", "fresh", &hash).await;
    let bob_late = people.sign_expired("bob", "bob-late", "same-items", &hash);
    let refused: [(&str, Vec<&str>, &str); 6] = [
        ("nobody", vec![], "2 items in"),
        ("one person alone", vec![&ann], "same-items"),
        ("the same person twice", vec![&ann, &ann_again], "same-items"),
        ("another plan's hash", vec![&ann_other, &bob_other], "same-items"),
        ("another rule's name", vec![&ann, &bob_rule], "same-items"),
        ("one that has expired", vec![&ann, &bob_late], "expired"),
    ];
    for (caller, approvals, words) in refused {
        let output = people.start(&file, &approvals).await;
        assert_ne!(output.code, 0, "{caller} set it aside: {output:?}");
        assert!(output.stderr.contains(words), "{caller}: {output:?}");
    }
    assert!(harness.failovers(SERVICE).await.is_empty(), "a refused start left a run behind");

    let [save, sign, start] =
        manual::commands("docs/guides/safety-rules.md", "Override a rule", &[("RULE", "same-items")]);
    let saved = harness.run_line(&format!("{save} --json")).await.expect(0).json();
    let sign = sign.replace("HASH", saved["plans"][0]["hash"].as_str().expect("a hash"));
    for person in ["ann", "bob"] {
        harness.run_line_as(person, &sign.replace("ann", person)).await.expect(0);
    }
    let started = harness.run_line(&format!("{start} --json --no-wait")).await.expect(0).json();
    let run = started["runs"][0].as_str().expect("a run").parse().expect("its name");
    // The lag gate of the plan is another matter: it waits until the table is replicated.
    harness.post("settings", &json!({ "dynamodb_replication_lag_ms": 300 })).await;
    let done = harness.until_settled(&run).await;
    assert_eq!(done.state, RunState::Done, "{}", describe(&done));
    assert_eq!(done.overrides.iter().collect::<Vec<_>>(), ["same-items"]);
    let report = harness.ctl(&["run", "show", run.as_str()]).await.expect(0).stdout;
    assert!(report.contains("safety rule same-items, by two people"), "{report}");
    harness.ctl(&["admin", "audit", "verify"]).await.expect(0);
}

#[tokio::test]
async fn a_lag_above_the_rule_and_a_region_too_few_block_a_failover() {
    let harness = Harness::start_automatic(
        "safety:\n  - { name: fresh, rule: lag(database) < 5s }\n  - { name: others-on, rule: regions-on >= 1 }\n",
    )
    .await;
    until_rule(&harness, "fresh", "passed", "ReplicaLag of database").await;
    harness.post("settings", &json!({ "replication_lag_ms": 60_000 })).await;
    // Not only late: what is measured is more than the rule allows, and grows.
    let is_behind = |evaluation: &Value| {
        rule(evaluation, "fresh").is_some_and(|(state, text)| {
            let lag = text.split("(lag ").nth(1).and_then(|rest| rest.split(" s by").next()?.parse::<f64>().ok());
            state == "blocking" && text.contains("5.0 s is allowed") && lag.is_some_and(|lag| lag > 6.0)
        })
    };
    harness.until_evaluated(SERVICE, "fresh blocks, by the lag alone", is_behind).await;
    let output = harness.ctl(&["failover", "--to", NEW, "--service", SERVICE, "--yes"]).await;
    assert_ne!(output.code, 0, "{output:?}");
    assert!(output.stderr.contains("safety rule fresh"), "{output:?}");
    harness.region(NEW, "down").await;
    until_rule(&harness, "others-on", "blocking", "0 healthy").await;
}
