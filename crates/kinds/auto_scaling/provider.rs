//! Auto Scaling groups: how much capacity serves, how much the old region had, and the call that raises it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use aws_sdk_autoscaling::{Client, types};
use mesh_core::diagnostics::{Examination, Finding, THINGS_MAX, Thing};
use mesh_core::kinds::auto_scaling::{AutoScaling, Step};
use mesh_core::kinds::{ResourceKind, StepParams, Template};
use mesh_core::manifest::Percent;
use mesh_core::model::ids::RegionId;
use mesh_core::model::problem::Problem;
use mesh_core::plan::job::{CallResult, Job, Observation, WARNINGS};
use mesh_providers::aws::Aws;
use mesh_providers::aws::cloudwatch::Series;
use mesh_providers::aws::error::{Codes, ReadError};
use mesh_providers::aws::lists::Listed;
use mesh_providers::aws::reply::{call_result, count, required, signed};
use mesh_providers::clock::unix_now;
use mesh_providers::kind::{Context, Kind, blocked, evidence, pending, ready, satisfied};
use mesh_providers::survey::{Discovery, Scene, preflight};
use serde::{Deserialize, Serialize};
use serde_json::json;

/// `ResourceContention`: "You already have a pending update to an Auto Scaling resource".
const CODES: Codes = Codes { not_now: &["ScalingActivityInProgress", "ResourceContention"], ..Codes::NONE };
const BALANCER_CODES: Codes = Codes { not_found: &["TargetGroupNotFound"], ..Codes::NONE };

const DESCRIBE: &str = "autoscaling:DescribeAutoScalingGroups";
/// The highest capacity within this period counts, because load varies over the day.
const DAY: Duration = Duration::from_secs(24 * 3600);
const HOUR: Duration = Duration::from_secs(3600);
const IN_SERVICE: &str = "InService";

#[derive(Clone, Debug)]
struct Group {
    auto_scaling_group_name: String,
    max_size: u32,
    desired_capacity: u32,
    instances: Vec<Instance>,
    target_groups: Vec<String>,
    suspended_processes: Vec<String>,
}

#[derive(Clone, Debug)]
struct Instance {
    instance_id: String,
    lifecycle_state: String,
    health_status: String,
    /// How much of the capacity it is, where instances of several sizes count differently.
    weighted_capacity: u32,
}

impl Group {
    fn read(found: types::AutoScalingGroup) -> Result<Self, ReadError> {
        // The SDK reads a missing size as 0, which shows only if the sizes are then out of order.
        let sizes = found.min_size..=found.max_size;
        let desired = Some(found.desired_capacity).filter(|desired| sizes.contains(desired)).flatten();
        let suspended = found.suspended_processes.into_iter().flatten();
        Ok(Self {
            auto_scaling_group_name: required(found.auto_scaling_group_name, DESCRIBE, "AutoScalingGroupName")?,
            max_size: count(found.max_size, DESCRIBE, "MaxSize")?,
            desired_capacity: count(desired, DESCRIBE, "DesiredCapacity between MinSize and MaxSize")?,
            instances: found.instances.into_iter().flatten().map(Instance::read).collect::<Result<_, _>>()?,
            target_groups: found.target_group_arns.unwrap_or_default(),
            suspended_processes: suspended.filter_map(|process| process.process_name).collect(),
        })
    }
}

impl Instance {
    fn read(found: types::Instance) -> Result<Self, ReadError> {
        let weight = found.weighted_capacity().map_or(Some(1), |text| text.parse().ok());
        Ok(Self {
            instance_id: required(found.instance_id, DESCRIBE, "InstanceId")?,
            lifecycle_state: required(found.lifecycle_state, DESCRIBE, "LifecycleState")?.to_string(),
            health_status: required(found.health_status, DESCRIBE, "HealthStatus")?,
            weighted_capacity: required(weight, DESCRIBE, "WeightedCapacity")?,
        })
    }
}

/// The group's size, as the check before a run found it or a scaling left it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Size {
    desired: u32,
    max: u32,
}

impl Size {
    fn raised_to(self, needed: u32) -> Self {
        Self { desired: needed, max: self.max.max(needed) }
    }
}

/// The needed capacity, from the check's read-back.
#[derive(Clone, Copy, Debug, Deserialize)]
struct Needed {
    needed: u32,
}

pub(crate) struct AutoScalingProvider {
    aws: Arc<Aws>,
}

#[async_trait]
impl Kind for AutoScalingProvider {
    type Resource = AutoScaling;
    type Step = StepParams<AutoScaling, Step>;

    async fn new(context: &Context) -> Self {
        Self { aws: Arc::clone(&context.aws) }
    }

    async fn observe(
        &self,
        job: &Job,
        params: &StepParams<AutoScaling, Step>,
        accepted: Option<&str>,
    ) -> Result<Observation, ReadError> {
        let accepted = accepted.is_some();
        let Some(name) = params.resource.groups.get(&params.to) else {
            return Ok(blocked(Problem::new(format!("the manifest names no group in {}", params.to), "add it")));
        };
        let group = group(&self.aws, &params.to, name).await?;
        let launches = params.step != Step::Restore;
        if launches && group.suspended_processes.iter().any(|process| process == "Launch") {
            return Ok(blocked(Problem::new(
                "the group launches no instances, since that process is suspended",
                format!(
                    "resume it: aws autoscaling resume-processes --auto-scaling-group-name {name} --scaling-processes \
                     Launch"
                ),
            )));
        }
        let scaled = Step::Scale.info().name;
        let before = evidence::<Size>(job, scaled, Step::Check.info().name);
        Ok(match params.step {
            Step::Check => {
                let had = match params.from == params.to {
                    true => None,
                    false => had(&self.aws, &params.from, params.resource.groups.get(&params.from)).await,
                };
                check(&params.resource, &group, had, &params.from)
            }
            Step::Scale => {
                let needed = evidence::<Needed>(job, scaled, Step::Check.info().name);
                let needed = needed.map_or(params.resource.at_least, |look| look.needed);
                if group.desired_capacity < needed {
                    let now = Size { desired: group.desired_capacity, max: group.max_size };
                    // A scaling policy may have lowered it since our call: the group is idle until traffic comes.
                    return Ok(ready(&json!(now.raised_to(needed)), false));
                }
                serving(&group, needed, &unhealthy(&self.aws, &group).await?)
            }
            Step::Restore => {
                // A scaling that timed out has no read-back, so its target size is used instead.
                let needed = evidence::<Needed>(job, scaled, Step::Check.info().name);
                let aim = before.zip(needed).map(|(before, look)| before.raised_to(look.needed));
                let left = evidence(job, scaled, scaled).or(aim);
                restore(&group, before, left, job.retried_by_person, accepted)
            }
        })
    }

    async fn call(&self, _: &Job, params: &StepParams<AutoScaling, Step>, before: &str) -> CallResult {
        let (Some(name), Ok(to)) = (params.resource.groups.get(&params.to), serde_json::from_str::<Size>(before))
        else {
            return CallResult::Rejected { reason: "the check left no size for the group".to_owned() };
        };
        let call = Client::new(&self.aws.config(&params.to)).update_auto_scaling_group().auto_scaling_group_name(name);
        let sent = call.desired_capacity(signed(to.desired)).max_size(signed(to.max)).send().await;
        call_result(&CODES, "autoscaling:UpdateAutoScalingGroup", sent)
    }

    async fn diagnose(&self, scene: &Scene<'_>, examination: &Examination) -> Vec<Finding> {
        preflight::declared(scene, examination, AutoScaling::KEY).await
    }

    async fn discover(&self, discovery: &Discovery<'_>) {
        discovery.add(AutoScaling::KEY, things(&self.aws)).await;
    }
}

async fn things(aws: &Aws) -> Result<Listed<Thing>, ReadError> {
    let found = groups(aws, &aws.region, None, THINGS_MAX).await?;
    let thing = |group: Group| {
        let groups = BTreeMap::from([(aws.region.clone(), group.auto_scaling_group_name.clone())]);
        let at_least = group.desired_capacity.max(1);
        let mut keys = AutoScaling { groups, at_least, percent: Percent(100) }.write();
        keys.remove("percent");
        Thing { name: group.auto_scaling_group_name, keys }
    };
    Ok(Listed { items: found.items.into_iter().map(thing).collect(), more: found.more })
}

async fn group(aws: &Aws, region: &RegionId, name: &str) -> Result<Group, ReadError> {
    let missing = || ReadError::NotFound(format!("{DESCRIBE}: there is no group {name} in {region}"));
    groups(aws, region, Some(name), 1).await?.items.into_iter().next().ok_or_else(missing)
}

/// The named group with its instances, or all groups without theirs.
async fn groups(aws: &Aws, region: &RegionId, name: Option<&str>, max: usize) -> Result<Listed<Group>, ReadError> {
    let call = Client::new(&aws.config(region)).describe_auto_scaling_groups();
    let call = &match name {
        Some(name) => call.auto_scaling_group_names(name),
        None => call.include_instances(false),
    };
    let found = Listed::read(max, |token| async move {
        let sent = call.clone().set_next_token(token).send().await;
        let output = sent.map_err(|error| ReadError::of(&CODES, DESCRIBE, &error))?;
        Ok((output.auto_scaling_groups, output.next_token))
    });
    found.await?.try_map(Group::read)
}

/// The highest desired capacity of the old region's group within a day, or its current one if its metrics are not
/// collected. `None` if the region does not answer.
async fn had(aws: &Aws, region: &RegionId, name: Option<&String>) -> Option<u32> {
    let name = name?;
    let series = [Series {
        namespace: "AWS/AutoScaling",
        metric: "GroupDesiredCapacity",
        dimensions: vec![("AutoScalingGroupName", name.as_str())],
        statistic: "Maximum",
        period: HOUR,
    }];
    let (cloudwatch, now) = (aws.cloudwatch(region), unix_now());
    let (group, points) =
        tokio::join!(group(aws, region, name), cloudwatch.points(&series, now.minus(DAY), now.plus(HOUR)));
    let measured = points.unwrap_or_default().into_iter().flatten().map(|point| point.value);
    let measured: u32 = measured.fold(0.0_f64, f64::max).ceil().to_string().parse().unwrap_or(0);
    let now = group.map_or(0, |group| group.desired_capacity);
    Some(measured.max(now)).filter(|had| *had > 0)
}

fn check(resource: &AutoScaling, group: &Group, had: Option<u32>, from: &RegionId) -> Observation {
    let share = had.map_or(0, |had| had.saturating_mul(resource.percent.0).div_ceil(100));
    let needed = share.max(resource.at_least).max(group.desired_capacity);
    let mut seen = json!({ "desired": group.desired_capacity, "max": group.max_size, "needed": needed });
    if let (true, Some(fields)) = (share > resource.at_least, seen.as_object_mut()) {
        let text = Problem::new(
            format!(
                "`at-least` is {}, and {from} needed {share} within 24 hours: if that region is lost, its size \
                 cannot be read",
                resource.at_least
            ),
            "raise `at-least` in the manifest",
        );
        fields.insert(WARNINGS.to_owned(), json!([text]));
    }
    satisfied(&seen)
}

/// Instances that a load balancer sends nothing to, or not yet.
async fn unhealthy(aws: &Aws, group: &Group) -> Result<BTreeSet<String>, ReadError> {
    let operation = "elbv2:DescribeTargetHealth";
    let balancers = aws_sdk_elasticloadbalancingv2::Client::new(&aws.config);
    let mut unhealthy = BTreeSet::new();
    for arn in &group.target_groups {
        let sent = balancers.describe_target_health().target_group_arn(arn).send().await;
        let output = sent.map_err(|error| ReadError::of(&BALANCER_CODES, operation, &error))?;
        let mut states = BTreeMap::new();
        for found in output.target_health_descriptions() {
            let id = required(found.target().and_then(|target| target.id()), operation, "Target")?;
            let state = required(found.target_health().and_then(|health| health.state()), operation, "State")?;
            states.insert(id, state.as_str());
        }
        // No load balancer uses this target group.
        if !states.is_empty() && states.values().all(|state| *state == "unused") {
            continue;
        }
        let is_healthy = |instance: &&Instance| states.get(instance.instance_id.as_str()) == Some(&"healthy");
        let others = group.instances.iter().filter(|instance| !is_healthy(instance));
        unhealthy.extend(others.map(|instance| instance.instance_id.clone()));
    }
    Ok(unhealthy)
}

fn serving(group: &Group, needed: u32, unhealthy: &BTreeSet<String>) -> Observation {
    let in_service = |instance: &&Instance| {
        instance.lifecycle_state == IN_SERVICE && instance.health_status.eq_ignore_ascii_case("healthy")
    };
    let runs: u32 = group.instances.iter().filter(in_service).map(|instance| instance.weighted_capacity).sum();
    let serves = group.instances.iter().filter(in_service);
    let serves = serves.filter(|instance| !unhealthy.contains(&instance.instance_id));
    let serves: u32 = serves.map(|instance| instance.weighted_capacity).sum();
    match serves >= needed {
        true => satisfied(&json!({ "desired": group.desired_capacity, "max": group.max_size, "serving": serves })),
        false => pending(format!(
            "{runs} of {needed} wanted are in service, and {serves} are healthy for the load balancers"
        )),
    }
}

/// A group carries no token, so its size is compared with what this run left.
fn restore(group: &Group, before: Option<Size>, left: Option<Size>, by_person: bool, accepted: bool) -> Observation {
    let Some(before) = before else {
        return blocked("there is no read-back of the check, so the size before is not known");
    };
    let now = Size { desired: group.desired_capacity, max: group.max_size };
    if now.desired == before.desired {
        return satisfied(&json!(now));
    }
    if left == Some(now) {
        return ready(&json!(before), accepted);
    }
    if by_person {
        return satisfied(&json!({ "desired": now.desired, "max": now.max, "left_as_others_set_it": true }));
    }
    blocked(format!(
        "the group wants {}, before this run it wanted {}: someone, or a scaling policy, changed it since. Set it to {}, or retry \
         to leave it as it is",
        now.desired, before.desired, before.desired
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::test_jobs::kind;

    fn instance(id: &str, state: &str, weight: u32) -> Instance {
        Instance {
            instance_id: id.to_owned(),
            lifecycle_state: state.to_owned(),
            health_status: "Healthy".to_owned(),
            weighted_capacity: weight,
        }
    }

    fn group(desired: u32, max: u32, instances: Vec<Instance>) -> Group {
        Group {
            auto_scaling_group_name: "web".to_owned(),
            max_size: max,
            desired_capacity: desired,
            instances,
            target_groups: Vec::new(),
            suspended_processes: Vec::new(),
        }
    }

    fn resource(at_least: u32, percent: u32) -> AutoScaling {
        AutoScaling { groups: BTreeMap::new(), at_least, percent: Percent(percent) }
    }

    fn needed(resource: &AutoScaling, desired: u32, had: Option<u32>) -> (u32, bool) {
        let from = RegionId::new("us-east-1").expect("a region");
        let Observation::Satisfied { read_back } = check(resource, &group(desired, 4, Vec::new()), had, &from) else {
            panic!("a look is done at once");
        };
        let look: Needed = serde_json::from_str(&read_back).expect("the size");
        (look.needed, read_back.contains(WARNINGS))
    }

    #[test]
    fn the_target_gets_the_old_region_s_share_and_never_less_than_it_has() {
        assert_eq!(needed(&resource(2, 100), 1, Some(12)), (12, true));
        assert_eq!(needed(&resource(8, 50), 1, Some(15)), (8, false), "7.5 are 8");
        assert_eq!(needed(&resource(8, 50), 9, Some(15)), (9, false), "nothing is made smaller");
        assert_eq!(needed(&resource(8, 100), 1, None), (8, false), "a lost region cannot be asked");
    }

    #[test]
    fn capacity_counts_once_it_is_in_service_and_healthy_for_every_load_balancer() {
        let web = |state| group(4, 4, vec![instance("i-1", IN_SERVICE, 3), instance("i-2", state, 1)]);
        let sick = BTreeSet::from(["i-2".to_owned()]);
        assert_eq!(kind(&serving(&web("Pending"), 4, &BTreeSet::new())), "pending");
        assert_eq!(kind(&serving(&web(IN_SERVICE), 4, &sick)), "pending");
        assert_eq!(kind(&serving(&web(IN_SERVICE), 4, &BTreeSet::new())), "satisfied");
    }

    #[test]
    fn a_group_whose_sizes_are_out_of_order_is_unreadable() {
        let read = |min, desired, max| {
            let found = types::AutoScalingGroup::builder().auto_scaling_group_name("web");
            Group::read(found.min_size(min).desired_capacity(desired).max_size(max).build()).is_ok()
        };
        assert!(read(0, 0, 0) && read(1, 2, 4));
        assert!(!read(1, 0, 4) && !read(1, 2, 0));
    }

    #[test]
    fn a_former_size_is_restored_unless_somebody_changed_it_since() {
        assert_eq!(Size { desired: 1, max: 4 }.raised_to(8), Size { desired: 8, max: 8 });
        assert_eq!(Size { desired: 1, max: 20 }.raised_to(8), Size { desired: 8, max: 20 });
        let size = |desired, max| Some(Size { desired, max });
        let now = group(8, 8, Vec::new());
        assert_eq!(kind(&restore(&now, size(2, 4), size(8, 8), false, false)), "ready");
        assert_eq!(kind(&restore(&now, size(2, 4), size(6, 8), false, false)), "blocked");
        assert_eq!(kind(&restore(&now, size(2, 4), size(6, 8), true, false)), "satisfied");
        assert_eq!(kind(&restore(&now, size(8, 8), size(8, 8), false, false)), "satisfied");
        assert_eq!(kind(&restore(&now, None, None, true, false)), "blocked");
    }
}
