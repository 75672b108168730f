//! RDS diagnostics: the writer is unfenced and backed up, the replica replicates from it, and the security groups match
//! the manifest.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesh_core::diagnostics::{DiagnoseParams, Diagnostic};
use mesh_core::kinds::rds::{BUSY_DURATION_TEXT, DbStatus, RdsInstance};
use mesh_core::model::aws::partition;
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_core::model::resource_id::ResourceId;
use mesh_providers::aws::cloudwatch::{CloudWatch, LagPoint};
use mesh_providers::aws::config::cross_region;
use mesh_providers::aws::error::ReadError;
use mesh_providers::clock::unix_now;
use mesh_providers::diagnostics::{DiagnosticContext, read_failure};

use super::backups;
use super::check_replica::{self, ReplicaDefect};
use super::client::{Instance, InstanceSettings, RdsClient, replica_lag};

/// Parameter groups that nobody can change are named `default.FAMILY`.
const DEFAULT_GROUP_PREFIX: &str = "default.";

const LEAVE_FENCED_HINT: &str = "leave it fenced: another region is active, and if unfenced it would accept writes, too. `meshctl service \
 reprotect` replaces it with a new replica";

/// The expected configuration of an instance in this region.
struct Expected<'a> {
    service: &'a ServiceId,
    region: &'a RegionId,
    declared: &'a RdsInstance,
    /// The active instance and its region, unless this instance is the active one.
    source: Option<(&'a RegionId, &'a RdsInstance)>,
    rpo: Duration,
}

pub(super) async fn run(
    context: &DiagnosticContext<'_>,
    request: &DiagnoseParams,
    instances: &BTreeMap<RegionId, RdsInstance>,
) -> Vec<Diagnostic> {
    let Some(declared) = instances.get(context.region) else { return Vec::new() };
    let subject = format!("{} rds {}", context.region, declared.instance);
    let observed = match RdsClient::new(&context.aws).describe(&declared.instance).await {
        Ok(observed) => observed,
        Err(error) => return vec![read_failure(&subject, error)],
    };
    let source = (*context.region != request.active).then(|| instances.get_key_value(&request.active)).flatten();
    let service = &request.manifest.service;
    let expected = Expected { service, region: context.region, declared, source, rpo: request.manifest.objectives.rpo };
    let mut diagnostics = evaluate(&subject, &observed, &expected);
    if let (Some((region, source)), Some(_)) = (source, &observed.source) {
        diagnostics.extend(compare_with_source(context, &subject, declared, (region, source)).await);
        let cloudwatch = CloudWatch::new(&context.aws, context.config.aws.cloudwatch_period_s);
        let now = unix_now();
        diagnostics.push(check_lag(&subject, replica_lag(&cloudwatch, &declared.instance, now).await, expected.rpo));
    }
    diagnostics
}

/// Compares a replica with its source, because a replica in another region inherits neither size nor parameters.
/// Nothing is compared while the source's region is down.
async fn compare_with_source(
    context: &DiagnosticContext<'_>,
    subject: &str,
    declared: &RdsInstance,
    (region, source): (&RegionId, &RdsInstance),
) -> Option<Diagnostic> {
    let primary = RdsClient::new(&cross_region(&context.aws, region, context.config.aws.call_timeout));
    let replica = RdsClient::new(&context.aws);
    let (replica, primary) = tokio::join!(replica.settings(&declared.instance), primary.settings(&source.instance));
    compare_settings(subject, &replica.ok()??, &primary.ok()??, &source.instance)
}

fn compare_settings(
    subject: &str,
    replica: &InstanceSettings,
    primary: &InstanceSettings,
    source: &str,
) -> Option<Diagnostic> {
    let mut differences = Vec::new();
    if let (Some(class), Some(desired)) = (&replica.class, &primary.class)
        && class != desired
    {
        differences.push(format!("a {class} instead of a {desired}"));
    }
    if primary.multi_az && !replica.multi_az {
        differences.push("in one availability zone instead of several".to_owned());
    }
    if let (Some((group, _)), Some((desired, _))) = (&replica.parameter_group, &primary.parameter_group)
        && group.starts_with(DEFAULT_GROUP_PREFIX)
        && !desired.starts_with(DEFAULT_GROUP_PREFIX)
    {
        differences.push(format!("with RDS's default parameters instead of those of {desired}"));
    }
    (!differences.is_empty()).then(|| {
        let text =
            format!("differs from {source}: {}; after a failover the service runs on it", differences.join(", "));
        Diagnostic::warning(
            subject,
            text,
            "match the settings now (aws rds modify-db-instance), or allow time for that after a failover",
        )
    })
}

/// The defects that the preflight check finds, and the differences from the manifest, which a step cannot see.
fn evaluate(subject: &str, observed: &Instance, expected: &Expected<'_>) -> Vec<Diagnostic> {
    let source = expected.source.map(|(region, source)| observed.id.sibling(region, &source.instance));
    let defects = check_replica::diagnose(observed, source.as_ref(), &expected.declared.fence_security_group);
    let has = |desired| defects.iter().any(|(defect, _)| *defect == desired);
    let mut diagnostics: Vec<Diagnostic> = check_status(subject, observed).into_iter().collect();
    for (defect, problem) in &defects {
        let (text, hint) = (&problem.message, problem.hint_or(""));
        diagnostics.push(match defect {
            ReplicaDefect::Changing => Diagnostic::warning(subject, text, hint),
            ReplicaDefect::Stuck | ReplicaDefect::InCluster | ReplicaDefect::ReplicationBroken => {
                Diagnostic::problem(subject, text, hint)
            }
            ReplicaDefect::Fenced if has(ReplicaDefect::Standalone) => {
                Diagnostic::warning(subject, text, LEAVE_FENCED_HINT)
            }
            ReplicaDefect::Fenced => Diagnostic::problem(subject, text, unfence_hint(expected)),
            ReplicaDefect::OtherSource | ReplicaDefect::Standalone => {
                let hint = match source.as_ref().filter(|_| !has(ReplicaDefect::Fenced)) {
                    Some(source) => replicate_hint(source, expected.region),
                    None => format!("make it a standby again: meshctl service reprotect {}", expected.service),
                };
                Diagnostic::problem(subject, text, hint)
            }
        });
    }
    match expected.source {
        None => diagnostics.extend(check_writer(subject, observed)),
        Some(_)
            if [ReplicaDefect::OtherSource, ReplicaDefect::Standalone, ReplicaDefect::ReplicationBroken]
                .into_iter()
                .any(has) => {}
        Some((region, source)) => {
            diagnostics.push(Diagnostic::ok(subject, format!("replicates from {} of {region}", source.instance)))
        }
    }
    if !has(ReplicaDefect::Fenced) {
        diagnostics.push(check_security_groups(subject, observed, expected));
    }
    diagnostics
}

/// The status, unless it is a defect.
fn check_status(subject: &str, observed: &Instance) -> Option<Diagnostic> {
    let text = format!("is {}", observed.status);
    match DbStatus::parse(&observed.status) {
        DbStatus::Available => Some(Diagnostic::ok(subject, text)),
        DbStatus::Busy => Some(Diagnostic::warning(
            subject,
            format!(
                "{text}, which lasts {BUSY_DURATION_TEXT}: it serves, and RDS may refuse to promote or reboot it until then"
            ),
            "postpone planned moves until it is available; in an outage the mesh repeats the call for \
             `promote-timeout`",
        )),
        DbStatus::Changing | DbStatus::Down | DbStatus::Unknown | DbStatus::Stuck => None,
    }
}

fn unfence_hint(Expected { region, declared, .. }: &Expected<'_>) -> String {
    format!(
        "if it should serve, unfence it: aws rds modify-db-instance --region {region} --db-instance-identifier \
         {} --vpc-security-group-ids {}",
        declared.instance,
        declared.security_groups.iter().map(String::as_str).collect::<Vec<_>>().join(" ")
    )
}

fn replicate_hint(ResourceId { region, account, name, .. }: &ResourceId, local_region: &RegionId) -> String {
    format!(
        "make a replica: aws rds create-db-instance-read-replica --region {local_region} --db-instance-identifier NEW-NAME \
         --source-db-instance-identifier arn:{}:rds:{region}:{account}:db:{name}, and name it in the manifest",
        partition::of_region(region.as_str()).id
    )
}

fn check_writer(subject: &str, observed: &Instance) -> Vec<Diagnostic> {
    let mut diagnostics = Vec::new();
    if let Some(source) = &observed.source {
        let text = format!("is active according to the mesh, but is a replica of {source}");
        diagnostics.push(Diagnostic::problem(
            subject,
            text,
            "name the region that serves as `primary` in the manifest",
        ));
    }
    diagnostics.push(match backups::diagnose(observed) {
        Some(problem) => Diagnostic::problem(subject, &problem.message, problem.hint_or("")),
        None => Diagnostic::ok(subject, format!("keeps backups for {} days", observed.backup_retention_days)),
    });
    diagnostics
}

fn check_security_groups(subject: &str, observed: &Instance, expected: &Expected<'_>) -> Diagnostic {
    let declared = &expected.declared.security_groups;
    let actual: BTreeSet<&String> =
        observed.security_groups.iter().filter(|(_, state)| *state != "removing").map(|(group, _)| group).collect();
    let join = |groups: &mut dyn Iterator<Item = &String>| groups.map(String::as_str).collect::<Vec<_>>().join(", ");
    if actual == declared.iter().collect() {
        return Diagnostic::ok(
            subject,
            format!("has the security groups of the manifest, {}", join(&mut declared.iter())),
        );
    }
    let actual = join(&mut actual.into_iter());
    let text = format!("has the security groups {actual}, but the manifest specifies {}", join(&mut declared.iter()));
    let hint = format!(
        "write `security-groups: [{actual}]` for {} if those are correct: unfencing restores exactly these groups",
        expected.region
    );
    Diagnostic::problem(subject, text, hint)
}

fn check_lag(subject: &str, read: Result<Vec<LagPoint>, ReadError>, rpo: Duration) -> Diagnostic {
    match read {
        Err(error) => read_failure(&format!("{subject} lag"), error),
        Ok(points) => match points.last() {
            None => Diagnostic::warning(
                subject,
                "CloudWatch has no ReplicaLag for the last ten minutes",
                "a new replica has none for some minutes; otherwise check whether it replicates",
            ),
            Some(point) if point.lag > rpo => Diagnostic::warning(
                subject,
                format!("is {} s behind, and the loss objective is {} s", point.lag.as_secs(), rpo.as_secs()),
                "find the cause of the lag (write load, long queries), or raise `objectives.rpo`",
            ),
            Some(point) => Diagnostic::ok(subject, format!("is {} ms behind", point.lag.as_millis())),
        },
    }
}

#[cfg(test)]
mod tests {
    use mesh_core::diagnostics::DiagnosticLevel;
    use mesh_core::model::time::Timestamp;

    use super::*;
    use crate::rds::provider::client::ReplicationStatus;

    fn declared(instance: &str) -> RdsInstance {
        RdsInstance {
            instance: instance.to_owned(),
            security_groups: BTreeSet::from(["sg-open".to_owned()]),
            fence_security_group: "sg-closed".to_owned(),
            placement: Default::default(),
        }
    }

    fn instance(source: Option<&str>) -> Instance {
        Instance {
            id: ResourceId::from_arn("arn:aws:rds:us-west-2:123456789012:db:replica").expect("an ARN"),
            resource_id: "db-REPLICA".to_owned(),
            engine: "postgres".to_owned(),
            db_cluster: None,
            status: "available".to_owned(),
            security_groups: BTreeMap::from([("sg-open".to_owned(), "active".to_owned())]),
            source: source.map(str::to_owned),
            replication: vec![ReplicationStatus {
                status: "replicating".to_owned(),
                normal: true,
                message: String::new(),
            }],
            backup_retention_days: 7,
            backup_retention_pending: false,
            observed_at: Timestamp::from_millis(0),
        }
    }

    fn worst(observed: &Instance, is_replica: bool) -> (DiagnosticLevel, String) {
        let (region, declared, primary) =
            (RegionId::new("us-west-2").expect("a region"), declared("replica"), declared("primary"));
        let east = RegionId::new("us-east-1").expect("a region");
        let source = is_replica.then_some((&east, &primary));
        let service = ServiceId::new("shop").expect("a service");
        let rpo = Duration::from_secs(30);
        let expected = Expected { service: &service, region: &region, declared: &declared, source, rpo };
        let worst = evaluate("x", observed, &expected).into_iter().max_by_key(|diagnostic| diagnostic.level);
        worst
            .map(|diagnostic| (diagnostic.level, format!("{} / {}", diagnostic.text, diagnostic.remediation)))
            .expect("findings")
    }

    const ARN: &str = "arn:aws:rds:us-east-1:123456789012:db:primary";

    #[test]
    fn a_correct_writer_and_replica_pass() {
        assert_eq!(worst(&instance(None), false).0, DiagnosticLevel::Ok);
        assert_eq!(worst(&instance(Some(ARN)), true).0, DiagnosticLevel::Ok);
    }

    #[test]
    fn an_already_promoted_replica_is_reported() {
        let (level, text) = worst(&instance(None), true);
        assert_eq!(level, DiagnosticLevel::Problem);
        assert!(text.contains("promoted already") && text.contains("create-db-instance-read-replica"), "{text}");
        let mut former_primary = instance(None);
        former_primary.security_groups = BTreeMap::from([("sg-closed".to_owned(), "active".to_owned())]);
        let (level, text) = worst(&former_primary, true);
        assert!(level == DiagnosticLevel::Problem && text.contains("meshctl service reprotect shop"), "{text}");
    }

    #[test]
    fn a_wrong_source_or_broken_replication_is_reported() {
        let other = instance(Some("arn:aws:rds:us-east-1:123456789012:db:other"));
        assert!(worst(&other, true).1.contains("not from primary of us-east-1"));
        let same_name = instance(Some("arn:aws:rds:eu-central-1:123456789012:db:primary"));
        assert!(worst(&same_name, true).1.contains("not from primary of us-east-1"));
        let mut broken = instance(Some(ARN));
        broken.replication[0].normal = false;
        assert_eq!(worst(&broken, true).0, DiagnosticLevel::Problem);
    }

    #[test]
    fn a_fenced_writer_and_unexpected_groups_are_reported_with_the_fix() {
        let mut fenced = instance(None);
        fenced.security_groups.insert("sg-closed".to_owned(), "active".to_owned());
        assert!(worst(&fenced, false).1.contains("--vpc-security-group-ids sg-open"));
        let mut foreign = instance(None);
        foreign.security_groups = BTreeMap::from([("sg-other".to_owned(), "active".to_owned())]);
        assert!(worst(&foreign, false).1.contains("security-groups: [sg-other]"));
    }

    #[test]
    fn a_writer_without_backups_is_a_problem_and_a_replica_without_them_is_none() {
        let mut without_backups = instance(None);
        without_backups.backup_retention_days = 0;
        assert!(worst(&without_backups, false).1.contains("--backup-retention-period 7"));
        let mut without_backups = instance(Some(ARN));
        without_backups.backup_retention_days = 0;
        assert_eq!(worst(&without_backups, true).0, DiagnosticLevel::Ok);
    }

    #[test]
    fn a_replica_smaller_than_its_primary_is_reported() {
        let settings = |class: &str, multi_az, group: &str| InstanceSettings {
            class: Some(class.to_owned()),
            multi_az,
            parameter_group: Some((group.to_owned(), "in-sync".to_owned())),
            ..InstanceSettings::default()
        };
        let primary = settings("db.r6g.2xlarge", true, "shop-postgres16");
        assert_eq!(compare_settings("x", &settings("db.r6g.2xlarge", true, "shop-dr"), &primary, "shop"), None);
        let text = compare_settings("x", &settings("db.t4g.medium", false, "default.postgres16"), &primary, "shop")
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
        assert_eq!(check_lag("x", at(1), rpo).level, DiagnosticLevel::Ok);
        assert_eq!(check_lag("x", at(31), rpo).level, DiagnosticLevel::Warning);
        assert_eq!(check_lag("x", Ok(Vec::new()), rpo).level, DiagnosticLevel::Warning);
    }

    #[test]
    fn storage_optimization_is_a_warning_with_its_duration() {
        let diagnostic = check_status("x", &Instance { status: "storage-optimization".to_owned(), ..instance(None) })
            .expect("it serves");
        assert!(
            diagnostic.level == DiagnosticLevel::Warning && diagnostic.text.contains(BUSY_DURATION_TEXT),
            "{diagnostic:?}"
        );
    }
}
