use mesh_core::manifest::infrastructure::{Bucket, Environment, Infrastructure, Table};
use mesh_core::model::ids::RegionId;

use super::{Fields, Value};

/// Builds the readable parts. The reader has reported the others.
pub(super) fn infrastructure(fields: Fields<'_>) -> Infrastructure {
    let list = |key: &str| fields.0.get(key).and_then(Value::list).unwrap_or_default().iter().filter_map(Value::record);
    let mut environments = Vec::new();
    if let Some(Value::Regions(given)) = fields.0.get("environments") {
        environments.extend(given.iter().filter_map(|(name, value)| environment(name, value.record()?)));
    }
    Infrastructure {
        environments,
        buckets: list("buckets").filter_map(bucket).collect(),
        tables: list("tables").filter_map(table).collect(),
    }
}

fn environment(name: &str, fields: Fields<'_>) -> Option<Environment> {
    Some(Environment {
        name: name.to_owned(),
        account: fields.text("account")?,
        regions: fields
            .texts("regions")?
            .into_iter()
            .map(|region| RegionId::new(region).ok())
            .collect::<Option<_>>()?,
        role: fields.text("role"),
        mfa: fields.boolean("mfa")?,
        procedure: fields.text("procedure"),
        approvals: fields.integer("approvals")?,
    })
}

fn bucket(fields: Fields<'_>) -> Option<Bucket> {
    Some(Bucket { name: fields.text("name")?, replica: fields.text("replica"), probe: fields.boolean("probe")? })
}

fn table(fields: Fields<'_>) -> Option<Table> {
    let on_demand = fields.word("billing")? == "on-demand";
    Some(Table { name: fields.text("name")?, on_demand, probe: fields.boolean("probe")? })
}
