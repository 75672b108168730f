//! The old database of a region that was left becomes a replica, with everything that it was set up with.

use std::time::Duration;

use mesh_core::kinds::rds::{FormerInstance, Placement, RdsStep};
use mesh_core::plan::job::{CallResult, Job, Observation};
use mesh_core::plan::{Action, ResourceStep};
use mesh_double::WorldFile;
use mesh_double::rds::shape::Shape;
use mesh_provider_api::Provider;
use mesh_provider_api::config::ProvidersConfig;
use serde_json::{Value, json};

use super::rig::{Rig, config, job, region, step};
use crate::Providers;

const EAST: &str = "us-east-1";
const WEST: &str = "us-west-2";
const SOURCE: &str = "maip-prod-postgres";
const INSTANCE: &str = "maip-prod-postgres-replica";
const ASIDE: &str = "maip-prod-postgres-replica-left-at-g1";
/// Nothing has this name yet.
const NEW: &str = "maip-prod-new";
const CLOSED: &str = "sg-closed-us-west-2";

fn shape() -> Value {
    json!({
        "class": "db.r6g.xlarge",
        "subnet_group": "maip-private",
        "parameter_group": "maip-postgres15",
        "kms_key": format!("arn:aws:kms:{WEST}:123456789012:key/west"),
        "multi_az": true,
        "deletion_protection": true,
        "tags": { "team": "shop", "aws:cloudformation:stack-name": "shop" },
    })
}

/// The east writes; the west has an old primary that nobody reaches.
fn left(file: &mut WorldFile) {
    file.settings.replica_creation_ms = 100;
    file.settings.rename_ms = 60;
    file.settings.reboot_ms = 60;
    file.settings.backing_up_ms = 40;
    for instance in &mut file.rds {
        if instance.region == WEST {
            instance.replica_of = None;
            instance.security_groups = vec![CLOSED.to_owned()];
            instance.shape = serde_json::from_value(shape()).expect("a shape");
        } else {
            let key = format!("arn:aws:kms:{EAST}:123456789012:key/east");
            instance.shape = Shape { kms_key: Some(key), ..Shape::default() };
        }
    }
}

fn former() -> FormerInstance {
    FormerInstance {
        instance: INSTANCE.to_owned(),
        aside: ASIDE.to_owned(),
        closed_security_group: CLOSED.to_owned(),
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

fn set_aside() -> Job {
    job("rds-set-aside-database", "7.2", Action::Resource(ResourceStep::Rds(RdsStep::SetAside { former: former() })))
}

fn create() -> Job {
    job(
        "rds-create-replica-database",
        "7.3",
        Action::Resource(ResourceStep::Rds(RdsStep::CreateReplica { former: former() })),
    )
}

impl Rig {
    fn shape_of(&self, id: &str) -> (Shape, Option<String>) {
        self.double.double.world(|world| {
            let instance = world.rds.find(WEST, id).expect("it exists");
            (instance.shape.clone(), instance.source.as_ref().map(ToString::to_string))
        })
    }
}

#[tokio::test]
async fn an_old_primary_is_set_aside_and_its_replica_has_what_it_was_set_up_with() {
    let rig = Rig::start(left).await;
    let (seen, sent) = rig.carry_out(&check()).await;
    assert_eq!(
        (seen["kms_key"].as_str(), sent.len()),
        (Some("arn:aws:kms:us-west-2:123456789012:key/west"), 0),
        "{seen}"
    );
    let (renamed, _) = rig.carry_out(&set_aside()).await;
    assert_eq!(renamed["kept"], true);
    let snapshot = Action::Resource(ResourceStep::Rds(RdsStep::Snapshot {
        instance: ASIDE.to_owned(),
        snapshot: ASIDE.to_owned(),
    }));
    let mut snapshot = job("rds-snapshot-database", "7.4", snapshot);
    snapshot.evidence.insert(step("rds-set-aside-database"), renamed.to_string());
    rig.carry_out(&snapshot).await;

    let (created, sent) = rig.carry_out(&create()).await;
    assert!(matches!(sent.as_slice(), [CallResult::Accepted { .. }]), "{sent:?}");
    let action = Action::Resource(ResourceStep::Rds(RdsStep::AwaitLag {
        instance: INSTANCE.to_owned(),
        lag_max: Duration::from_secs(5),
    }));
    let mut follows = job("rds-await-lag-database", "7.5", action);
    follows.evidence.insert(step("rds-create-replica-database"), created.to_string());
    rig.carry_out(&follows).await;
    let parameters = Action::Resource(ResourceStep::Rds(RdsStep::SetParameterGroup { former: former() }));
    let (group, sent) = rig.carry_out(&job("rds-parameter-group-database", "7.6", parameters)).await;
    assert_eq!((group["parameter_group"].as_str(), sent.len()), (Some("maip-postgres15"), 2), "set, then a reboot");

    let (kept, source) = rig.shape_of(ASIDE);
    assert_eq!((source, kept.tags.len()), (None, 2), "the old instance is as it was");
    let (replica, source) = rig.shape_of(INSTANCE);
    assert_eq!(source.as_deref(), Some("us-east-1/maip-prod-postgres"));
    let wanted: Shape = serde_json::from_value(shape()).expect("a shape");
    let own = [("team".to_owned(), "shop".to_owned())].into();
    assert_eq!(replica, Shape { tags: own, ..wanted }, "AWS keeps its own tags to itself");
}

#[tokio::test]
async fn a_lost_reply_makes_no_second_replica_and_no_second_name() {
    let rig = Rig::start(left).await;
    for operation in ["ModifyDBInstance", "CreateDBInstanceReadReplica"] {
        rig.fault(json!({ "service": "rds", "operation": operation, "kind": "timeout-applied", "count": 1 }));
    }
    rig.carry_out(&set_aside()).await;
    rig.carry_out(&create()).await;
    for operation in ["ModifyDBInstance", "CreateDBInstanceReadReplica"] {
        assert_eq!(rig.applied(operation).len(), 1, "{operation}");
    }
}

#[tokio::test]
async fn a_database_that_may_take_writes_is_not_touched() {
    let open = |file: &mut WorldFile| {
        left(file);
        file.rds.iter_mut().for_each(|one| one.security_groups = vec![format!("sg-open-{}", one.region)]);
    };
    let rig = Rig::start(open).await;
    for job in [check(), set_aside()] {
        let Observation::Blocked { reason } = rig.observe(&job).await else { panic!("{job:?} must be blocked") };
        assert!(reason.to_string().contains("may take writes"), "{reason}");
    }
    assert_eq!(rig.applied("ModifyDBInstance").len(), 0);
}

#[tokio::test]
async fn a_region_that_follows_already_needs_nothing() {
    let rig = Rig::start(|_| {}).await;
    for job in [check(), set_aside(), create()] {
        let (_, sent) = rig.carry_out(&job).await;
        assert!(sent.is_empty(), "{job:?} sent {sent:?}");
    }
}

/// The old region is gone for good, and the manifest names another one.
#[tokio::test]
async fn in_a_new_region_the_replica_has_the_settings_of_its_source_and_what_the_manifest_says_of_the_region() {
    let world = |file: &mut WorldFile| {
        left(file);
        for instance in file.rds.iter_mut().filter(|instance| instance.region == EAST) {
            let key = format!("arn:aws:kms:{EAST}:123456789012:key/east");
            instance.shape = Shape { kms_key: Some(key), ..serde_json::from_value(shape()).expect("a shape") };
        }
    };
    let rig = Rig::start(world).await;
    let nowhere = FormerInstance { instance: NEW.to_owned(), aside: format!("{NEW}-left-at-g1"), ..former() };
    let look = |former| {
        job("rds-check-former-database", "7.1", Action::Resource(ResourceStep::Rds(RdsStep::CheckFormer { former })))
    };
    let seen = rig.observe(&look(nowhere.clone())).await;
    let Observation::Blocked { reason } = seen else { panic!("nothing says where it belongs: {seen:?}") };
    assert!(reason.to_string().contains("`subnet-group`"), "{reason}");

    let key = format!("arn:aws:kms:{WEST}:123456789012:key/west");
    let placement = Placement {
        subnet_group: Some("maip-private".to_owned()),
        kms_key: Some(key.clone()),
        parameter_group: Some("maip-postgres15".to_owned()),
    };
    let former = || FormerInstance { placement: placement.clone(), ..nowhere.clone() };
    let (looked, _) = rig.carry_out(&look(former())).await;

    let config = config(&rig.double, ("AKIAMESHUSE1A", "secret-of-use1-a"));
    let east =
        Providers::new(ProvidersConfig { region: region(EAST), ..config }).await.expect("the configuration is right");
    let action =
        Action::Resource(ResourceStep::Rds(RdsStep::SetBackupRetention { instance: SOURCE.to_owned(), days: 1 }));
    let mut backed_up = Job { region: region(EAST), ..job("rds-backup-retention-database", "7.2", action) };
    backed_up.evidence.insert(step("rds-check-former-database"), looked.to_string());
    let seen = east.observe(&backed_up, None).await;
    let Observation::Satisfied { read_back: primary } = seen else { panic!("{SOURCE} has backups: {seen:?}") };

    let aside = job(
        "rds-set-aside-database",
        "7.3",
        Action::Resource(ResourceStep::Rds(RdsStep::SetAside { former: former() })),
    );
    assert_eq!(rig.carry_out(&aside).await.0["kept"], false);
    let mut create = job(
        "rds-create-replica-database",
        "7.4",
        Action::Resource(ResourceStep::Rds(RdsStep::CreateReplica { former: former() })),
    );
    create.evidence.insert(step("rds-backup-retention-database"), primary);
    rig.carry_out(&create).await;
    let (replica, source) = rig.shape_of(NEW);
    assert_eq!(source.as_deref(), Some("us-east-1/maip-prod-postgres"));
    let regional = (replica.subnet_group.as_deref(), replica.kms_key.as_deref());
    assert_eq!(regional, (Some("maip-private"), Some(key.as_str())));
    assert!(replica.multi_az && replica.deletion_protection, "{replica:?}");
    assert_eq!(replica.class.as_deref(), Some("db.r6g.xlarge"));
}

#[tokio::test]
async fn a_promotion_that_rds_refuses_during_storage_optimization_is_repeated() {
    let rig = Rig::start(|file| (file.settings.promotion_ms, file.settings.backing_up_ms) = (50, 50)).await;
    let optimize = |on| {
        rig.double
            .double
            .world(|world| world.rds.find_mut(WEST, INSTANCE).expect("the replica").optimizing_storage = on);
    };
    optimize(true);
    let action = Action::Resource(ResourceStep::Rds(RdsStep::Promote {
        instance: INSTANCE.to_owned(),
        backup_retention_days: 7,
    }));
    let promote = job("rds-promote-database", "7.1", action);
    let before = rig.before(&promote).await;
    assert!(before.contains("storage-optimization"), "{before}");
    let sent = rig.providers.call(&promote, &before).await;
    assert!(matches!(&sent, CallResult::NotApplied { reason } if reason.contains("storage-optimization")), "{sent:?}");
    optimize(false);
    assert_eq!(rig.carry_out(&promote).await.0["source"], json!(null));
}
