//! A resource that a move fences belongs to one service. With two owners, each would unfence what the other has fenced.

use std::collections::BTreeSet;

use super::precondition;
use crate::manifest::Manifest;
use crate::state::{ClusterState, Refusal};

impl ClusterState {
    pub(super) fn check_exclusive(&self, manifest: &Manifest) -> Result<(), Refusal> {
        let (id, own) = (&manifest.service, exclusive_resources(manifest));
        let others = self.services.iter().filter(|(other, _)| *other != id && !own.is_empty());
        for (other, service) in others {
            if let Some(shared) = exclusive_resources(&service.manifest).intersection(&own).next() {
                return Err(precondition(format!(
                    "{shared} already belongs to {other}, and two services that move it could leave two writers: put both \
                     into one manifest, or remove it from this one and add `depends-on: [{other}]`"
                )));
            }
        }
        Ok(())
    }
}

/// The identity of each such resource: kind, region and name. Any agent of a region may get any step, so all use one
/// account.
fn exclusive_resources(manifest: &Manifest) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    for (region, stage) in manifest.fence.throttled().flat_map(|(_, stages)| stages) {
        all.insert(stage.fence_step().resource(region));
    }
    for (_, spec) in manifest.resource_specs().filter(|(_, spec)| spec.is_exclusive()) {
        let noun = spec.noun();
        all.extend(spec.global_name().map(|name| format!("{noun} {}", name.to_ascii_lowercase())));
        all.extend(spec.unique_ids().into_iter().map(|(region, name)| format!("{noun} {name} in {region}")));
    }
    all
}

#[cfg(test)]
mod tests {
    use crate::fixtures::{EAST, WEST, at, region, service, shop};
    use crate::kinds::ResourceSpec;
    use crate::kinds::aurora::Aurora;
    use crate::kinds::postgres::{PostgresInstance, Postgresql};
    use crate::kinds::rds::{Rds, RdsInstance};
    use crate::manifest::{Manifest, Resource};
    use crate::state::{ClusterState, Command, Reply};

    fn rds([east, west]: [&str; 2]) -> ResourceSpec {
        let instance = |name: &str| RdsInstance {
            instance: name.to_owned(),
            security_groups: ["sg-1".to_owned()].into(),
            fence_security_group: "sg-0".to_owned(),
            placement: Default::default(),
        };
        ResourceSpec::Rds(Rds {
            instances: [(region(EAST), instance(east)), (region(WEST), instance(west))].into(),
            backup_retention_days: 7,
        })
    }

    fn postgres(database: &str, port: u16) -> ResourceSpec {
        let instance = |host: &str| PostgresInstance {
            host: host.to_owned(),
            port,
            database: database.to_owned(),
            user: "mesh".to_owned(),
            password_file: None,
            ca_file: None,
            data_directory: None,
            fence: None,
            patroni: None,
        };
        ResourceSpec::Postgresql(Postgresql {
            instances: [(region(EAST), instance("e.example.com")), (region(WEST), instance("w.example.com"))].into(),
            ..Default::default()
        })
    }

    fn aurora(global: &str, cluster: &str) -> ResourceSpec {
        let clusters = [EAST, WEST].map(|name| (region(name), cluster.to_owned())).into();
        ResourceSpec::Aurora(Aurora { global_cluster: global.to_owned(), clusters })
    }

    #[test]
    fn a_database_of_another_service_is_refused_by_its_exact_identity() {
        for (first, second, is_same) in [
            (rds(["orders", "copy"]), rds(["Orders", "other"]), true),
            (rds(["orders", "copy"]), rds(["copy", "orders"]), false),
            (postgres("orders", 5432), postgres("ledger", 5432), true),
            (postgres("orders", 5432), postgres("orders", 5433), false),
            (aurora("shop", "a"), aurora("Shop", "b"), true),
            (aurora("shop", "a"), aurora("ledger", "a"), true),
            (aurora("shop", "a"), rds(["a", "shop"]), false),
        ] {
            let mut cluster = ClusterState::default();
            let mut apply = |name: &str, kind: &ResourceSpec, expected_version: u64| {
                let resources = vec![Resource { name: "database".to_owned(), kind: kind.clone() }];
                let manifest = Box::new(Manifest { service: service(name), resources, ..shop() });
                let (source, by) = (expected_version.to_string(), "admin".to_owned());
                cluster.apply(at(1), &Command::ApplyManifest { manifest, source, by, expected_version }).reply
            };
            assert_eq!(apply("one", &first, 0), Reply::ManifestApplied { version: 1 });
            assert_eq!(apply("one", &first, 1), Reply::ManifestApplied { version: 2 }, "a service keeps its own");
            match apply("two", &second, 0) {
                Reply::Refused(refusal) => {
                    assert!(is_same && refusal.message.contains("already belongs to one"), "{refusal}")
                }
                reply => assert!(!is_same, "{second:?}: {reply:?}"),
            }
        }
    }
}
