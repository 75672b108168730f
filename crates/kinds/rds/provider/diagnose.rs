//! RDS: is the writer open and backed up, does the replica replicate from it, and are the groups those of the manifest?

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesh_core::diagnostics::{Examination, Finding};
use mesh_core::kinds::rds::{BUSY_FOR, DbStatus, RdsInstance};
use mesh_core::model::aws::partition;
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_core::model::resource_id::ResourceId;
use mesh_providers::aws::cloudwatch::{CloudWatch, LagPoint};
use mesh_providers::aws::config::elsewhere;
use mesh_providers::aws::error::ReadError;
use mesh_providers::clock::unix_now;
use mesh_providers::survey::{Scene, failed};

use super::check_replica::{self, Defect};
use super::client::{Instance, Rds, Settings, replica_lag};

/// Parameter groups that nobody can change are named `default.FAMILY`.
const RDS_S_OWN: &str = "default.";

const LEAVE_FENCED: &str = "leave it closed: another region serves, and if opened it would accept writes, too. \
                            `meshctl service reprotect` makes a new replica in its place";

/// The expected configuration of an instance in this region.
struct Expected<'a> {
    service: &'a ServiceId,
    region: &'a RegionId,
    declared: &'a RdsInstance,
    /// The active instance and its region, unless this instance is the active one.
    source: Option<(&'a RegionId, &'a RdsInstance)>,
    rpo: Duration,
}

pub(super) async fn look(
    scene: &Scene<'_>,
    examination: &Examination,
    instances: &BTreeMap<RegionId, RdsInstance>,
) -> Vec<Finding> {
    let Some(declared) = instances.get(scene.region) else { return Vec::new() };
    let subject = format!("{} rds {}", scene.region, declared.instance);
    let found = match Rds::new(&scene.aws).describe(&declared.instance).await {
        Ok(found) => found,
        Err(error) => return vec![failed(&subject, error)],
    };
    let source = (*scene.region != examination.active).then(|| instances.get_key_value(&examination.active)).flatten();
    let service = &examination.manifest.service;
    let expected =
        Expected { service, region: scene.region, declared, source, rpo: examination.manifest.objectives.rpo };
    let mut findings = judge(&subject, &found, &expected);
    if let (Some((region, source)), Some(_)) = (source, &found.source) {
        findings.extend(lesser(scene, &subject, declared, (region, source)).await);
        let cloudwatch = CloudWatch::new(&scene.aws, scene.config.aws.cloudwatch_period_s);
        let now = unix_now();
        findings.push(lag(&subject, replica_lag(&cloudwatch, &declared.instance, now).await, expected.rpo));
    }
    findings
}

/// Compares a replica with its source, because a replica in another region inherits neither size nor parameters.
/// Nothing is compared while the source's region is down.
async fn lesser(
    scene: &Scene<'_>,
    subject: &str,
    declared: &RdsInstance,
    (region, source): (&RegionId, &RdsInstance),
) -> Option<Finding> {
    let there = Rds::new(&elsewhere(&scene.aws, region, scene.config.aws.call_timeout));
    let here = Rds::new(&scene.aws);
    let (here, there) = tokio::join!(here.settings(&declared.instance), there.settings(&source.instance));
    differs(subject, &here.ok()??, &there.ok()??, &source.instance)
}

fn differs(subject: &str, here: &Settings, there: &Settings, source: &str) -> Option<Finding> {
    let mut differences = Vec::new();
    if let (Some(class), Some(wanted)) = (&here.class, &there.class)
        && class != wanted
    {
        differences.push(format!("a {class} instead of a {wanted}"));
    }
    if there.multi_az && !here.multi_az {
        differences.push("in one availability zone instead of several".to_owned());
    }
    if let (Some((group, _)), Some((wanted, _))) = (&here.parameter_group, &there.parameter_group)
        && group.starts_with(RDS_S_OWN)
        && !wanted.starts_with(RDS_S_OWN)
    {
        differences.push(format!("with RDS's default parameters instead of those of {wanted}"));
    }
    (!differences.is_empty()).then(|| {
        let text = format!("is not like {source}: {}; after a failover the service runs on it", differences.join(", "));
        Finding::warning(
            subject,
            text,
            "make it alike now (aws rds modify-db-instance), or plan the time for it after a failover",
        )
    })
}

/// The defects that the preflight check finds, and the differences from the manifest, which a step cannot see.
fn judge(subject: &str, found: &Instance, expected: &Expected<'_>) -> Vec<Finding> {
    let source = expected.source.map(|(region, source)| found.id.beside(region, &source.instance));
    let defects = check_replica::diagnose(found, source.as_ref(), &expected.declared.closed_security_group);
    let has = |wanted| defects.iter().any(|(defect, _)| *defect == wanted);
    let mut findings: Vec<Finding> = serving(subject, found).into_iter().collect();
    for (defect, problem) in &defects {
        let (text, hint) = (&problem.message, problem.hint_or(""));
        findings.push(match defect {
            Defect::Changing => Finding::warning(subject, text, hint),
            Defect::Stuck | Defect::InCluster | Defect::ReplicationBroken => Finding::problem(subject, text, hint),
            Defect::Fenced if has(Defect::Standalone) => Finding::warning(subject, text, LEAVE_FENCED),
            Defect::Fenced => Finding::problem(subject, text, how_to_unfence(expected)),
            Defect::OtherSource | Defect::Standalone => {
                let hint = match source.as_ref().filter(|_| !has(Defect::Fenced)) {
                    Some(source) => how_to_replicate(source, expected.region),
                    None => format!("make it a standby again: meshctl service reprotect {}", expected.service),
                };
                Finding::problem(subject, text, hint)
            }
        });
    }
    match expected.source {
        None => findings.extend(writer(subject, found, expected)),
        Some(_) if [Defect::OtherSource, Defect::Standalone, Defect::ReplicationBroken].into_iter().any(has) => {}
        Some((region, source)) => {
            findings.push(Finding::ok(subject, format!("replicates from {} of {region}", source.instance)))
        }
    }
    if !has(Defect::Fenced) {
        findings.push(groups(subject, found, expected));
    }
    findings
}

/// The status, unless it is a defect.
fn serving(subject: &str, found: &Instance) -> Option<Finding> {
    let text = format!("is {}", found.status);
    match DbStatus::of(&found.status) {
        DbStatus::Available => Some(Finding::ok(subject, text)),
        DbStatus::Busy => Some(Finding::warning(
            subject,
            format!("{text}, which lasts {BUSY_FOR}: it serves, and RDS may refuse to promote or reboot it until then"),
            "leave planned moves until it is available; in an outage the mesh repeats the call for `promote-timeout`",
        )),
        DbStatus::Changing | DbStatus::Down | DbStatus::Unknown | DbStatus::Stuck => None,
    }
}

fn how_to_unfence(Expected { region, declared, .. }: &Expected<'_>) -> String {
    format!(
        "if it should serve, open it: aws rds modify-db-instance --region {region} --db-instance-identifier {} \
         --vpc-security-group-ids {} --apply-immediately",
        declared.instance,
        declared.security_groups.iter().map(String::as_str).collect::<Vec<_>>().join(" ")
    )
}

fn how_to_replicate(ResourceId { region, account, name, .. }: &ResourceId, here: &RegionId) -> String {
    format!(
        "make a replica: aws rds create-db-instance-read-replica --region {here} --db-instance-identifier NEW-NAME \
         --source-db-instance-identifier arn:{}:rds:{region}:{account}:db:{name}, and name it in the manifest",
        partition::of_region(region.as_str()).id
    )
}

fn writer(subject: &str, found: &Instance, expected: &Expected<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Some(source) = &found.source {
        let text = format!("is active according to the mesh, but is a replica of {source}");
        findings.push(Finding::problem(subject, text, "name the region that serves as `primary` in the manifest"));
    }
    findings.push(if found.backup_retention_days == 0 {
        let remedy = format!(
            "aws rds modify-db-instance --region {} --db-instance-identifier {} --backup-retention-period 7 \
             --apply-immediately",
            expected.region, expected.declared.instance
        );
        Finding::problem(subject, "has no automated backups, which read replicas and failback need", remedy)
    } else {
        Finding::ok(subject, format!("keeps backups for {} days", found.backup_retention_days))
    });
    findings
}

fn groups(subject: &str, found: &Instance, expected: &Expected<'_>) -> Finding {
    let open = &expected.declared.security_groups;
    let present: BTreeSet<&String> =
        found.security_groups.iter().filter(|(_, state)| *state != "removing").map(|(group, _)| group).collect();
    let listed = |groups: &mut dyn Iterator<Item = &String>| groups.map(String::as_str).collect::<Vec<_>>().join(", ");
    if present == open.iter().collect() {
        return Finding::ok(subject, format!("has the security groups of the manifest, {}", listed(&mut open.iter())));
    }
    let present = listed(&mut present.into_iter());
    let text = format!("has the security groups {present}, and the manifest says {}", listed(&mut open.iter()));
    let remedy = format!(
        "write `security-groups: [{present}]` for {} if those are right: un-fence restores exactly these groups",
        expected.region
    );
    Finding::problem(subject, text, remedy)
}

fn lag(subject: &str, read: Result<Vec<LagPoint>, ReadError>, rpo: Duration) -> Finding {
    match read {
        Err(error) => failed(&format!("{subject} lag"), error),
        Ok(points) => match points.last() {
            None => Finding::warning(
                subject,
                "CloudWatch has no ReplicaLag for the last ten minutes",
                "a new replica has none for some minutes; otherwise check whether it replicates",
            ),
            Some(point) if point.lag > rpo => Finding::warning(
                subject,
                format!("is {} s behind, and the loss objective is {} s", point.lag.as_secs(), rpo.as_secs()),
                "find out what holds it up (write load, long queries), or raise `objectives.rpo`",
            ),
            Some(point) => Finding::ok(subject, format!("is {} ms behind", point.lag.as_millis())),
        },
    }
}

#[cfg(test)]
mod tests {
    use mesh_core::diagnostics::Level;
    use mesh_core::model::time::Timestamp;

    use super::*;
    use crate::rds::provider::client::Replication;

    fn declared(instance: &str) -> RdsInstance {
        RdsInstance {
            instance: instance.to_owned(),
            security_groups: BTreeSet::from(["sg-open".to_owned()]),
            closed_security_group: "sg-closed".to_owned(),
            placement: Default::default(),
        }
    }

    fn instance(source: Option<&str>) -> Instance {
        Instance {
            id: ResourceId::of_arn("arn:aws:rds:us-west-2:123456789012:db:replica").expect("an ARN"),
            resource_id: "db-REPLICA".to_owned(),
            engine: "postgres".to_owned(),
            db_cluster: None,
            status: "available".to_owned(),
            security_groups: BTreeMap::from([("sg-open".to_owned(), "active".to_owned())]),
            source: source.map(str::to_owned),
            replication: vec![Replication { status: "replicating".to_owned(), normal: true, message: String::new() }],
            backup_retention_days: 7,
            backup_retention_pending: false,
            seen_at: Timestamp::from_millis(0),
        }
    }

    fn worst(found: &Instance, is_replica: bool) -> (Level, String) {
        let (region, declared, primary) =
            (RegionId::new("us-west-2").expect("a region"), declared("replica"), declared("primary"));
        let east = RegionId::new("us-east-1").expect("a region");
        let source = is_replica.then_some((&east, &primary));
        let service = ServiceId::new("maip").expect("a service");
        let rpo = Duration::from_secs(30);
        let expected = Expected { service: &service, region: &region, declared: &declared, source, rpo };
        let worst = judge("x", found, &expected).into_iter().max_by_key(|finding| finding.level);
        worst.map(|finding| (finding.level, format!("{} / {}", finding.text, finding.mend))).expect("findings")
    }

    const ARN: &str = "arn:aws:rds:us-east-1:123456789012:db:primary";

    #[test]
    fn a_writer_and_a_replica_as_they_should_be_are_fine() {
        assert_eq!(worst(&instance(None), false).0, Level::Ok);
        assert_eq!(worst(&instance(Some(ARN)), true).0, Level::Ok);
    }

    #[test]
    fn a_replica_that_was_promoted_already_is_told() {
        let (level, text) = worst(&instance(None), true);
        assert_eq!(level, Level::Problem);
        assert!(text.contains("promoted already") && text.contains("create-db-instance-read-replica"), "{text}");
        let mut left = instance(None);
        left.security_groups = BTreeMap::from([("sg-closed".to_owned(), "active".to_owned())]);
        let (level, text) = worst(&left, true);
        assert!(level == Level::Problem && text.contains("meshctl service reprotect maip"), "{text}");
    }

    #[test]
    fn a_replica_of_something_else_or_broken_is_told() {
        let other = instance(Some("arn:aws:rds:us-east-1:123456789012:db:other"));
        assert!(worst(&other, true).1.contains("not from primary of us-east-1"));
        let namesake = instance(Some("arn:aws:rds:eu-central-1:123456789012:db:primary"));
        assert!(worst(&namesake, true).1.contains("not from primary of us-east-1"));
        let mut broken = instance(Some(ARN));
        broken.replication[0].normal = false;
        assert_eq!(worst(&broken, true).0, Level::Problem);
    }

    #[test]
    fn a_closed_writer_and_foreign_groups_are_told_with_the_command() {
        let mut closed = instance(None);
        closed.security_groups.insert("sg-closed".to_owned(), "active".to_owned());
        assert!(worst(&closed, false).1.contains("--vpc-security-group-ids sg-open"));
        let mut foreign = instance(None);
        foreign.security_groups = BTreeMap::from([("sg-other".to_owned(), "active".to_owned())]);
        assert!(worst(&foreign, false).1.contains("security-groups: [sg-other]"));
    }

    #[test]
    fn a_writer_without_backups_is_a_problem_and_a_replica_without_them_is_none() {
        let mut bare = instance(None);
        bare.backup_retention_days = 0;
        assert!(worst(&bare, false).1.contains("--backup-retention-period 7"));
        let mut bare = instance(Some(ARN));
        bare.backup_retention_days = 0;
        assert_eq!(worst(&bare, true).0, Level::Ok);
    }

    #[test]
    fn a_replica_that_is_less_than_its_primary_is_told() {
        let settings = |class: &str, multi_az, group: &str| Settings {
            class: Some(class.to_owned()),
            multi_az,
            parameter_group: Some((group.to_owned(), "in-sync".to_owned())),
            ..Settings::default()
        };
        let primary = settings("db.r6g.2xlarge", true, "shop-postgres16");
        assert_eq!(differs("x", &settings("db.r6g.2xlarge", true, "shop-dr"), &primary, "shop"), None);
        let text = differs("x", &settings("db.t4g.medium", false, "default.postgres16"), &primary, "shop")
            .expect("a warning")
            .text;
        for part in ["db.t4g.medium instead of a db.r6g.2xlarge", "one availability zone", "those of shop-postgres16"] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }

    #[test]
    fn lag_above_the_objective_is_a_warning() {
        let rpo = Duration::from_secs(30);
        let at = |s: u64| Ok(vec![LagPoint { at: Timestamp::from_millis(0), lag: Duration::from_secs(s) }]);
        assert_eq!(lag("x", at(1), rpo).level, Level::Ok);
        assert_eq!(lag("x", at(31), rpo).level, Level::Warning);
        assert_eq!(lag("x", Ok(Vec::new()), rpo).level, Level::Warning);
    }

    #[test]
    fn storage_that_is_being_optimized_is_a_warning_that_says_how_long_it_lasts() {
        let found =
            serving("x", &Instance { status: "storage-optimization".to_owned(), ..instance(None) }).expect("it serves");
        assert!(found.level == Level::Warning && found.text.contains(BUSY_FOR), "{found:?}");
    }
}
