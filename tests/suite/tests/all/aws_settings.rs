//! `meshctl tools copy` and `meshctl tools check` follow AWS's standard settings. `AWS_ENDPOINT_URL` is not set here, so a call that
//! ignores a setting does not reach the double.

use mesh_suite::copying::{CopyHarness, EAST, FROM, TABLE, TO, WEST};
use serde_json::json;

const COPY_TABLE: [&str; 8] = ["tools", "copy", "table", TABLE, "--from", EAST, "--to", WEST];
const COPY_BUCKET: [&str; 5] = ["tools", "copy", "bucket", FROM, TO];
const MANIFEST: &str = r#"
apiVersion: mesh/v1
service: site-data
writer: multi
regions: { us-east-1: primary, us-west-2: standby }
objectives: { rto: 1h, rpo: 15m }
infrastructure:
  environments:
    prod: { account: "012345678901", regions: [us-east-1], role: "arn:aws:iam::012345678901:role/deploy" }
  tables: [{ name: orders }]
"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_service_is_called_at_the_endpoint_that_its_variable_names() {
    let site = CopyHarness::create(None, &json!({})).await;
    site.fill(3, 3);
    // Unlike an address, a host name could have the name of a bucket before it.
    let url = site.endpoint().replace("127.0.0.1", "localhost");
    let run = async |services: &[&str], args: &[&str]| {
        let variables = services.iter().map(|service| (format!("AWS_ENDPOINT_URL_{service}"), &url));
        site.run_with(variables, args).await.expect(0)
    };
    run(&["DYNAMODB", "DYNAMODB_STREAMS"], &COPY_TABLE).await;
    run(&["S3"], &COPY_BUCKET).await;
    assert!(site.differing_keys().is_empty(), "{:?}", site.differing_keys());
    run(&["SECRETS_MANAGER"], &["tools", "copy", "secrets", "--from", EAST, "--to", WEST]).await;

    let manifest = site.home_dir().join("site-data.yaml").display().to_string();
    std::fs::write(&manifest, MANIFEST).expect("it can be written");
    run(&["STS", "ACCOUNT", "DYNAMODB"], &["tools", "check", &manifest, "--read-only"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_endpoint_of_a_profile_is_called_through_the_proxy() {
    let site = CopyHarness::create(None, &json!({})).await;
    site.fill(0, 3);
    let config = site.home_dir().join("config").display().to_string();
    let profile = "[profile lab]\nservices = lab\n[services lab]\ns3 =\n  endpoint_url = http://s3.invalid\n";
    std::fs::write(&config, profile).expect("it can be written");
    // A proxy for plain HTTP receives the request itself, so the double can act as one.
    let variables = [("AWS_CONFIG_FILE", config.as_str()), ("AWS_PROFILE", "lab"), ("HTTP_PROXY", site.endpoint())];
    site.run_with(variables, &COPY_BUCKET).await.expect(0);
    assert!(site.differing_keys().is_empty(), "{:?}", site.differing_keys());
}
