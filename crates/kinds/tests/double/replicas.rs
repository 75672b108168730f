//! The database of a formerly active region is replaced by a replica with the same settings.

use std::time::Duration;

use mesh_core::kinds::rds::{FormerInstance, RdsStep, ReplicaPlacement};
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_core::plan::{Action, ResourceStep};
use mesh_double::WorldFile;
use mesh_double::rds::shape::InstanceConfig;
use mesh_provider_api::Provider;
use mesh_provider_api::config::ProvidersConfig;
use serde_json::{Value, json};

use super::harness::{Harness, config, job, region, step};
use crate::Providers;

const EAST: &str = "us-east-1";
const WEST: &str = "us-west-2";
const SOURCE: &str = "shop-prod-postgres";
const INSTANCE: &str = "shop-prod-postgres-replica";
const RETAINED: &str = "shop-prod-postgres-replica-retained-g1";
/// Nothing has this name yet.
const NEW: &str = "shop-prod-new";
const FENCE_GROUP: &str = "sg-closed-us-west-2";

fn instance_settings() -> Value {
    json!({
        "class": "db.r6g.xlarge",
        "subnet_group": "shop-private",
        "parameter_group": "shop-postgres15",
        "kms_key": format!("arn:aws:kms:{WEST}:123456789012:key/west"),
        "multi_az": true,
        "deletion_protection": true,
        "tags": { "team": "shop", "aws:cloudformation:stack-name": "shop" },
    })
}

/// The east writes; the west has an old primary that nobody reaches.
fn with_former_primary(file: &mut WorldFile) {
    file.settings.replica_creation_ms = 100;
    file.settings.rename_ms = 60;
    file.settings.reboot_ms = 60;
    file.settings.backing_up_ms = 40;
    for instance in &mut file.rds {
        if instance.region == WEST {
            instance.replica_of = None;
            instance.security_groups = vec![FENCE_GROUP.to_owned()];
            instance.shape = serde_json::from_value(instance_settings()).expect("a shape");
        } else {
            let key = format!("arn:aws:kms:{EAST}:123456789012:key/east");
            instance.shape = InstanceConfig { kms_key: Some(key), ..InstanceConfig::default() };
        }
    }
}

fn former() -> FormerInstance {
    FormerInstance {
        instance: INSTANCE.to_owned(),
        retained_name: RETAINED.to_owned(),
        fence_security_group: FENCE_GROUP.to_owned(),
        security_groups: ["sg-open-us-west-2".to_owned()].into(),
        source_instance: SOURCE.to_owned(),
        source_region: region(EAST),
        instances: [(region(EAST), SOURCE.to_owned()), (region(WEST), INSTANCE.to_owned())].into(),
        placement: Default::default(),
    }
}

fn check() -> Job {
    job(
        "rds-check-former-database",
        "7.1",
        Action::Resource(ResourceStep::Rds(RdsStep::CheckFormer { former: former() })),
    )
}

fn rename() -> Job {
    job("rds-rename-database", "7.2", Action::Resource(ResourceStep::Rds(RdsStep::Rename { former: former() })))
}

fn create() -> Job {
    job(
        "rds-create-replica-database",
        "7.3",
        Action::Resource(ResourceStep::Rds(RdsStep::CreateReplica { former: former() })),
    )
}

impl Harness {
    fn settings_of(&self, id: &str) -> (InstanceConfig, Option<String>) {
        self.double.double.world(|world| {
            let instance = world.rds.find(WEST, id).expect("it exists");
            (instance.shape.clone(), instance.source.as_ref().map(ToString::to_string))
        })
    }
}

#[tokio::test]
async fn an_old_primary_is_renamed_and_its_replacement_has_its_settings() {
    let harness = Harness::start(with_former_primary).await;
    let (observation, calls) = harness.execute(&check()).await;
    assert_eq!(
        (observation["kms_key"].as_str(), calls.len()),
        (Some("arn:aws:kms:us-west-2:123456789012:key/west"), 0),
        "{observation}"
    );
    let (renamed, _) = harness.execute(&rename()).await;
    assert_eq!(renamed["retained"], true);
    let snapshot = Action::Resource(ResourceStep::Rds(RdsStep::Snapshot {
        instance: RETAINED.to_owned(),
        snapshot: RETAINED.to_owned(),
    }));
    let mut snapshot = job("rds-snapshot-database", "7.4", snapshot);
    snapshot.evidence.insert(step("rds-rename-database"), renamed.to_string());
    harness.execute(&snapshot).await;

    let (created, calls) = harness.execute(&create()).await;
    assert!(matches!(calls.as_slice(), [CallResult::Accepted { .. }]), "{calls:?}");
    let action = Action::Resource(ResourceStep::Rds(RdsStep::AwaitLag {
        instance: INSTANCE.to_owned(),
        lag_max: Duration::from_secs(5),
    }));
    let mut await_lag = job("rds-await-lag-database", "7.5", action);
    await_lag.evidence.insert(step("rds-create-replica-database"), created.to_string());
    harness.execute(&await_lag).await;
    let parameters = Action::Resource(ResourceStep::Rds(RdsStep::SetParameterGroup { former: former() }));
    let (group, calls) = harness.execute(&job("rds-parameter-group-database", "7.6", parameters)).await;
    assert_eq!((group["parameter_group"].as_str(), calls.len()), (Some("shop-postgres15"), 2), "set, then a reboot");

    let (retained, source) = harness.settings_of(RETAINED);
    assert_eq!((source, retained.tags.len()), (None, 2), "the old instance is as it was");
    let (replica, source) = harness.settings_of(INSTANCE);
    assert_eq!(source.as_deref(), Some("us-east-1/shop-prod-postgres"));
    let desired: InstanceConfig = serde_json::from_value(instance_settings()).expect("a shape");
    let user_tags = [("team".to_owned(), "shop".to_owned())].into();
    assert_eq!(replica, InstanceConfig { tags: user_tags, ..desired }, "AWS keeps its own tags to itself");
}

#[tokio::test]
async fn a_lost_reply_makes_no_second_replica_and_no_second_name() {
    let harness = Harness::start(with_former_primary).await;
    for operation in ["ModifyDBInstance", "CreateDBInstanceReadReplica"] {
        harness.fault(json!({ "service": "rds", "operation": operation, "kind": "timeout-applied", "count": 1 }));
    }
    harness.execute(&rename()).await;
    harness.execute(&create()).await;
    for operation in ["ModifyDBInstance", "CreateDBInstanceReadReplica"] {
        assert_eq!(harness.applied(operation).len(), 1, "{operation}");
    }
}

#[tokio::test]
async fn a_database_that_may_accept_writes_is_not_changed() {
    let unfenced = |file: &mut WorldFile| {
        with_former_primary(file);
        file.rds
            .iter_mut()
            .for_each(|instance| instance.security_groups = vec![format!("sg-open-{}", instance.region)]);
    };
    let harness = Harness::start(unfenced).await;
    for job in [check(), rename()] {
        let ResourceObservation::Blocked { reason } = harness.observe(&job).await else {
            panic!("{job:?} must be blocked")
        };
        assert!(reason.to_string().contains("may accept writes"), "{reason}");
    }
    assert_eq!(harness.applied("ModifyDBInstance").len(), 0);
}

#[tokio::test]
async fn a_region_that_already_replicates_needs_no_change() {
    let harness = Harness::start(|_| {}).await;
    for job in [check(), rename(), create()] {
        let (_, calls) = harness.execute(&job).await;
        assert!(calls.is_empty(), "{job:?} sent {calls:?}");
    }
}

/// The old region is gone permanently, and the manifest names another one.
#[tokio::test]
async fn in_a_new_region_the_replica_has_its_sources_settings_and_the_manifests_placement() {
    let world = |file: &mut WorldFile| {
        with_former_primary(file);
        for instance in file.rds.iter_mut().filter(|instance| instance.region == EAST) {
            let key = format!("arn:aws:kms:{EAST}:123456789012:key/east");
            instance.shape =
                InstanceConfig { kms_key: Some(key), ..serde_json::from_value(instance_settings()).expect("a shape") };
        }
    };
    let harness = Harness::start(world).await;
    let without_placement =
        FormerInstance { instance: NEW.to_owned(), retained_name: format!("{NEW}-retained-g1"), ..former() };
    let preflight = |former| {
        job("rds-check-former-database", "7.1", Action::Resource(ResourceStep::Rds(RdsStep::CheckFormer { former })))
    };
    let observation = harness.observe(&preflight(without_placement.clone())).await;
    let ResourceObservation::Blocked { reason } = observation else {
        panic!("nothing says where it belongs: {observation:?}")
    };
    assert!(reason.to_string().contains("`subnet-group`"), "{reason}");

    let key = format!("arn:aws:kms:{WEST}:123456789012:key/west");
    let placement = ReplicaPlacement {
        subnet_group: Some("shop-private".to_owned()),
        kms_key: Some(key.clone()),
        parameter_group: Some("shop-postgres15".to_owned()),
    };
    let former = || FormerInstance { placement: placement.clone(), ..without_placement.clone() };
    let (preflight_output, _) = harness.execute(&preflight(former())).await;

    let config = config(&harness.double, ("AKIAMESHUSE1A", "secret-of-use1-a"));
    let east =
        Providers::new(ProvidersConfig { region: region(EAST), ..config }).await.expect("the configuration is right");
    let action =
        Action::Resource(ResourceStep::Rds(RdsStep::SetBackupRetention { instance: SOURCE.to_owned(), days: 1 }));
    let mut backed_up = Job { region: region(EAST), ..job("rds-backup-retention-database", "7.2", action) };
    backed_up.evidence.insert(step("rds-check-former-database"), preflight_output.to_string());
    let observation = east.observe(&backed_up, None).await;
    let ResourceObservation::Satisfied { read_back: primary } = observation else {
        panic!("{SOURCE} has backups: {observation:?}")
    };

    let rename_job =
        job("rds-rename-database", "7.3", Action::Resource(ResourceStep::Rds(RdsStep::Rename { former: former() })));
    assert_eq!(harness.execute(&rename_job).await.0["retained"], false);
    let mut create = job(
        "rds-create-replica-database",
        "7.4",
        Action::Resource(ResourceStep::Rds(RdsStep::CreateReplica { former: former() })),
    );
    create.evidence.insert(step("rds-backup-retention-database"), primary);
    harness.execute(&create).await;
    let (replica, source) = harness.settings_of(NEW);
    assert_eq!(source.as_deref(), Some("us-east-1/shop-prod-postgres"));
    let regional = (replica.subnet_group.as_deref(), replica.kms_key.as_deref());
    assert_eq!(regional, (Some("shop-private"), Some(key.as_str())));
    assert!(replica.multi_az && replica.deletion_protection, "{replica:?}");
    assert_eq!(replica.class.as_deref(), Some("db.r6g.xlarge"));
}

#[tokio::test]
async fn a_promotion_that_rds_refuses_during_storage_optimization_is_repeated() {
    let harness = Harness::start(|file| (file.settings.promotion_ms, file.settings.backing_up_ms) = (50, 50)).await;
    let optimize = |on| {
        harness
            .double
            .double
            .world(|world| world.rds.find_mut(WEST, INSTANCE).expect("the replica").optimizing_storage = on);
    };
    optimize(true);
    let action = Action::Resource(ResourceStep::Rds(RdsStep::Promote {
        instance: INSTANCE.to_owned(),
        backup_retention_days: 7,
    }));
    let promote = job("rds-promote-database", "7.1", action);
    let before = harness.call_params(&promote).await;
    assert!(before.contains("storage-optimization"), "{before}");
    let calls = harness.providers.call(&promote, &before).await;
    assert!(
        matches!(&calls, CallResult::NotApplied { reason } if reason.contains("storage-optimization")),
        "{calls:?}"
    );
    optimize(false);
    assert_eq!(harness.execute(&promote).await.0["source"], json!(null));
}

fn check_replica() -> Job {
    let check = RdsStep::CheckReplica {
        instance: INSTANCE.to_owned(),
        source_instance: SOURCE.to_owned(),
        source_region: region(EAST),
        fence_security_group: FENCE_GROUP.to_owned(),
        standalone_ok: false,
    };
    job("rds-check-replica-database", "7.1", Action::Resource(ResourceStep::Rds(check)))
}

#[tokio::test]
async fn a_dry_run_warns_of_a_writer_without_backups() {
    let harness = Harness::start(|file| file.rds[0].backup_retention = 0).await;
    harness.until_dry_run_warns(&check_replica(), &format!("{SOURCE} of {EAST}: has no automated backups")).await;
}

#[tokio::test]
async fn an_unreadable_writer_is_a_warning_in_a_dry_run_and_is_not_read_by_a_run() {
    for fault in [
        json!({ "service": "rds", "region": EAST, "kind": "error", "code": "AccessDenied", "status": 403, "count": 0 }),
        json!({ "service": "rds", "region": EAST, "kind": "slow", "delay_ms": 60_000, "count": 0 }),
    ] {
        let harness = Harness::start(|_| {}).await;
        let fault = harness.fault(fault);
        harness.execute(&check_replica()).await;
        assert_eq!(harness.fired(fault), 0, "a run must not wait for the writer's region");
        harness.until_dry_run_warns(&check_replica(), "cannot read its backup retention").await;
    }
}
