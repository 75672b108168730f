//! `meshctl tools check`: the suggested command fixes each problem, and whatever could not be checked is reported as
//! unknown.

#![allow(clippy::expect_used, clippy::panic, reason = "a helper that finds something else fails its test")]

use mesh_double::wire::Node;
use mesh_double::wire::request::Service;
use mesh_suite::copying::{CopyHarness, EAST, FROM, TO, WEST};
use mesh_suite::manual;
use serde_json::{Value, json};

const HOUR_MS: u64 = 3_600_000;
const ROLE: &str = "arn:aws:iam::012345678901:role/deploy";
const DEVICE: &str = "arn:aws:iam::123456789012:mfa/ann";
/// Some have to be repaired before others can be.
const ROUNDS: usize = 8;
const MANIFEST: &str = r#"
apiVersion: mesh/v1
service: site-data
writer: multi
regions: { us-east-1: primary, us-west-2: standby }
objectives: { rto: 1h, rpo: 15m }
infrastructure:
  environments:
    prod: { account: "123456789012", regions: [us-east-1, us-west-2] }
    staging: { account: "012345678901", regions: [us-east-1], role: "arn:aws:iam::012345678901:role/deploy", mfa: true }
  buckets: [{ name: data-east, replica: data-west, probe: true }]
  tables: [{ name: orders, probe: true }]
"#;
const REPLICATION: &str = r#"{"Role":"arn:aws:iam::123456789012:role/replicate","Rules":[{"Priority":1,"Status":"Enabled","Filter":{"Prefix":""},
"DeleteMarkerReplication":{"Status":"Disabled"},"Destination":{"Bucket":"arn:aws:s3:::data-west"}}]}"#;

fn findings(report: &Value, level: &str) -> Vec<(String, String)> {
    let parts = report["parts"].as_array().expect("parts").iter();
    let all = parts.flat_map(|part| part["findings"].as_array().expect("findings"));
    let text = |finding: &Value, key: &str| finding[key].as_str().expect("a text").to_owned();
    all.filter(|entry| entry["level"] == level)
        .map(|entry| (text(entry, "subject"), text(entry, "remediation")))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_problem_is_fixed_by_its_suggested_command_and_a_denied_check_is_unknown() {
    let Some(_) = mesh_suite::aws_command() else { return };
    let settings = json!({ "s3_replication_ms": 300, "dynamodb_table_ms": 100, "mfa": { ROLE: "123456" } });
    let site = CopyHarness::create(Some((5, 5)), &settings).await;
    site.fill(0, 12);
    site.double().world(|world| {
        let bucket = world.s3.buckets.get_mut(FROM).expect("it is there");
        bucket.objects.values_mut().flatten().for_each(|version| version.modified_ms -= HOUR_MS);
    });
    site.call(Service::S3, EAST, "DeletePublicAccessBlock", Node::map().with("Bucket", FROM));
    std::fs::write(site.home_dir().join("site-data.yaml"), MANIFEST).expect("it can be written");
    std::fs::write(site.home_dir().join("replication.json"), REPLICATION).expect("it can be written");

    let check = "meshctl tools check site-data.yaml -e prod --json";
    let first = findings(&site.shell(check).await.expect(1).json(), "problem");
    let wrong = |description: &str| first.iter().any(|(subject, _)| subject.ends_with(description));
    assert!(["versioning", "public access", "replication", "billing"].into_iter().all(wrong), "{first:?}");
    let mut report = Value::Null;
    for _ in 0..ROUNDS {
        let output = site.shell(check).await;
        report = output.json();
        if output.code == 0 {
            break;
        }
        for (_, remedy) in findings(&report, "problem") {
            site.shell(&remedy).await;
        }
    }
    assert_eq!((&report["problems"], &report["unknown"]), (&json!(0), &json!(0)), "{report}");
    let differing = site.double().world(|world| mesh_double::control::data::differing_objects(world, FROM, TO));
    assert_eq!(differing.expect("both are there"), [""; 0], "older objects are there, and no test object is left");

    let role = format!("meshctl tools check site-data.yaml -e staging --mfa {DEVICE} --json --mfa-code");
    assert_eq!(findings(&site.shell(&format!("{role} 000000")).await.expect(2).json(), "unknown").len(), 1);
    site.shell(&format!("{role} 123456")).await.expect(0);

    let allowed = json!({ "Effect": "Allow", "Action": "*", "Resource": "*" });
    let denied = json!({ "Effect": "Deny", "Action": "s3:GetEncryptionConfiguration", "Resource": "*" });
    let policy = json!({ "Version": "2012-10-17", "Statement": [allowed, denied] });
    site.double().world(|world| world.access_keys.get_mut("test").expect("it is there").policy = Some(policy));
    let unknown = findings(&site.shell(check).await.expect(2).json(), "unknown");
    assert_eq!(unknown.len(), 1, "{unknown:?}");
    assert!(unknown.iter().all(|(_, remedy)| remedy.contains("s3:GetEncryptionConfiguration")), "{unknown:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_that_the_account_has_not_opted_in_to_is_a_problem() {
    let site = CopyHarness::create(None, &json!({ "disabled_regions": [WEST] })).await;
    let manifest = MANIFEST.split("  buckets:").next().expect("it has a beginning");
    let manifest = format!("{manifest}  tables: [{{ name: orders }}]\n");
    std::fs::write(site.home_dir().join("site-data.yaml"), manifest).expect("it can be written");
    let [check] = manual::commands("docs/tools/check.md", "Check buckets and tables", &[("-e dev", "-e prod")]);
    let enable = (format!("region {WEST}"), format!("aws account enable-region --region-name {WEST}"));
    assert_eq!(findings(&site.shell(&format!("{check} --json")).await.expect(1).json(), "problem"), [enable]);
    site.double().world(|world| world.settings.disabled_regions.clear());
    site.shell(&check).await.expect(0);
}
