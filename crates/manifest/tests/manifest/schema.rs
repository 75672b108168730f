//! The reader follows the schema, and the schema follows the types.

use mesh_core::manifest::Vantage;
use mesh_core::manifest::steps::ProcedureAction;
use mesh_manifest::reference::keys;
use mesh_manifest::schema::{Kind, Scalar};
use mesh_manifest::{json_schema, parse};
use serde_json::json;

use crate::support::{example, examples, schema_problems, yaml_to_json};

#[test]
fn every_key_has_a_description_and_a_type_that_the_reader_knows() {
    assert!(keys().len() > 300);
    for key in keys() {
        let schema = key.field.schema;
        assert!(key.field.doc.ends_with('.') && !key.field.key.contains('_'), "{}", key.path);
        assert_eq!(schema.kind() == Kind::Scalar(Scalar::Enum), !schema.variants().is_empty(), "{}", key.path);
    }
}

/// Recordings hold manifests as JSON.
#[test]
fn every_example_is_read_back_from_its_json() {
    for (name, text) in examples() {
        let manifest = parse(&text, &name).expect("an example");
        let read = serde_json::from_str(&serde_json::to_string(&manifest).expect("JSON"));
        assert_eq!(read.map_err(|error| error.to_string()), Ok(manifest), "{name}");
    }
}

/// Without a required key, and with an unknown one, the reader refuses what the schema refuses.
#[test]
fn reader_and_schema_agree_on_missing_and_unknown_keys() {
    let schema = json_schema();
    for (name, text) in examples() {
        for (i, line) in text.lines().enumerate() {
            let key = line.trim_start().split(':').next().unwrap_or_default();
            if key.is_empty() || line.contains(['#', '{', '-']) || !line.contains(':') {
                continue;
            }
            let lines: Vec<&str> = text.lines().collect();
            let mut misspelt: Vec<String> = lines.iter().map(ToString::to_string).collect();
            misspelt[i] = line.replacen(key, "zzz", 1);
            let misspelt = misspelt.join("\n");
            let by_schema = schema_problems(&schema, &yaml_to_json(&misspelt), "").is_empty();
            let by_reader = parse(&misspelt, &name).is_ok();
            assert!(!by_schema || !by_reader || line.contains("us-"), "{name}:{}: {line}", i + 1);
            assert!(by_schema || !by_reader, "the reader accepts what the schema refuses: {name}:{}: {line}", i + 1);
        }
    }
}

#[test]
fn every_default_of_the_schema_is_what_the_reader_fills_in() {
    let text = example("minimal.yaml")
        + r#"
checks: [{name: c, tcp: {addresses: {eu-west-1: "a:1", eu-central-1: "b:1"}}}, {name: h, http: {urls: {eu-west-1: "http://a"}}}]
verify: [{name: v, url: "http://www.example.com/"}]
"#;
    let manifest = parse(&text, "").expect("defaults are readable and accepted");
    let check = &manifest.checks[0];
    assert_eq!((check.interval.as_secs(), check.timeout.as_secs()), (10, 1));
    assert_eq!((check.failure_threshold, check.success_threshold, check.critical), (3, 2, true));
    assert_eq!((check.observe_only, check.from), (false, Vantage::Both));
    assert_eq!((manifest.verify[0].expect_status, manifest.verify[0].consecutive), (200, 3));
}

#[test]
fn the_schema_declares_its_draft() {
    let schema = json_schema();
    assert_eq!(schema["$schema"], json!("https://json-schema.org/draft/2020-12/schema"));
    assert_eq!(
        schema["properties"]["policy"]["properties"]["automatic"]["enum"],
        json!(["off", "notify", "fence", "full", false])
    );
}

#[test]
fn the_keys_of_a_procedures_step_decide_what_it_does() {
    let steps = "[{name: a, check: aws s3 ls}, {name: b, wait: 1h}, {name: c, approve: Go on}]";
    let text = example("minimal.yaml") + &format!("\nprocedures: {{p: {{steps: {steps}}}}}\n");
    let manifest = parse(&text, "").expect("it is accepted");
    let actions: Vec<&ProcedureAction> = manifest.procedures[0].steps.iter().map(|step| &step.action).collect();
    assert!(
        matches!(actions[..], [ProcedureAction::Task(_), ProcedureAction::Wait(_), ProcedureAction::Approve(_)]),
        "{actions:?}"
    );
}
