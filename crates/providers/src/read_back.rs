//! Writes a read-back that the mesh decides on.

use mesh_core::model::problem::Problem;
use mesh_core::model::step_output::StepOutput;
use mesh_core::plan::job::{ResourceObservation, WARNINGS};
use serde_json::{Value, json};

/// One JSON object with the findings and with `rest`, which is for people and for later steps of the same provider.
pub fn encode(output: &StepOutput, mut rest: Value) -> String {
    if let (Some(all), Value::Object(fields)) = (rest.as_object_mut(), json!(output)) {
        all.extend(fields);
    }
    rest.to_string()
}

/// Adds warnings to a check that has passed. They never change its result.
pub fn with_warnings(mut observation: ResourceObservation, warnings: &[Problem]) -> ResourceObservation {
    if !warnings.is_empty()
        && let ResourceObservation::Satisfied { read_back } = &mut observation
        && let Ok(Value::Object(mut fields)) = serde_json::from_str::<Value>(read_back.as_str())
    {
        if let Value::Array(all) = fields.entry(WARNINGS).or_insert_with(|| json!([])) {
            all.extend(warnings.iter().map(|warning| json!(warning)));
        }
        *read_back = Value::Object(fields).to_string();
    }
    observation
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mesh_core::kinds::rds::RdsStep;
    use mesh_core::model::step_output::Lsn;
    use mesh_core::model::time::Timestamp;
    use mesh_core::plan::{Action, ResourceStep};

    use super::*;

    #[test]
    fn the_core_reads_every_step_output_as_it_was_written() {
        let at = Timestamp::from_millis;
        let all = StepOutput {
            wal_digest: Some("ab12".to_owned()),
            demoted: true,
            standalone: true,
            replication_broken: Some(r#"error: slot "a\b", {lost}"#.to_owned()),
            unfenced_writers: true,
            retained_directories: vec![r#"/a, "b"]"#.to_owned(), "/c".to_owned()],
            snapshot: Some("kept".to_owned()),
            timeline: Some(1),
            last_lsn: Some(u64::MAX),
            from_timeline: Some(2),
            switchpoint: Some(Lsn(0x16_B374_D848)),
            measured_loss_ms: Some(3),
            measured_loss_bytes: Some(0),
            lost_bytes_at_least: Some(4),
            replicated_through_ms: Some(at(5)),
            replica_lag: vec![(at(6), Duration::from_millis(7)), (at(8), Duration::ZERO)],
            rejected_recipients: vec!["bob@example.com".to_owned()],
        };
        for output in [all, StepOutput::default()] {
            let rest = json!({ "a": "snapshot", "b": { "standalone": true }, "note": "\"timeline\":9," });
            assert_eq!(StepOutput::parse(&encode(&output, rest)), output);
        }
    }

    #[test]
    fn a_step_of_a_database_is_flat_in_json_like_any_other_action() {
        let reboot = Action::Resource(ResourceStep::Rds(RdsStep::Reboot { instance: "db".to_owned() }));
        let flat = json!({ "type": "rds-reboot", "instance": "db" });
        assert_eq!(json!(reboot), flat);
        assert_eq!(serde_json::from_value::<Action>(flat).expect("an action"), reboot);
    }
}
