//! Auto Scaling groups: how much capacity serves, how much the old region had, and the call that raises it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use aws_sdk_autoscaling::{Client, types};
use mesh_core::diagnostics::{DiagnoseParams, Diagnostic, DiscoveredResource, RESOURCES_MAX};
use mesh_core::kinds::auto_scaling::{AutoScaling, AutoScalingStep};
use mesh_core::kinds::{ResourceKind, StepParams, Template};
use mesh_core::manifest::Percent;
use mesh_core::model::ids::RegionId;
use mesh_core::model::problem::Problem;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation, WARNINGS};
use mesh_providers::aws::Aws;
use mesh_providers::aws::cloudwatch::Series;
use mesh_providers::aws::error::{ErrorCodes, ReadError};
use mesh_providers::aws::lists::Listing;
use mesh_providers::aws::reply::{call_result, count, required, signed};
use mesh_providers::clock::unix_now;
use mesh_providers::diagnostics::{DiagnosticContext, Discovery, preflight};
use mesh_providers::kind::{ProviderContext, ResourceProvider, blocked, evidence, pending, ready, satisfied};
use serde::{Deserialize, Serialize};
use serde_json::json;

/// `ResourceContention`: "You already have a pending update to an Auto Scaling resource".
const ERROR_CODES: ErrorCodes =
    ErrorCodes { transient: &["ScalingActivityInProgress", "ResourceContention"], ..ErrorCodes::NONE };
const BALANCER_CODES: ErrorCodes = ErrorCodes { not_found: &["TargetGroupNotFound"], ..ErrorCodes::NONE };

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
    /// The capacity units of the instance, in a group with instance weights.
    weighted_capacity: u32,
}

impl Group {
    fn from_sdk(raw: types::AutoScalingGroup) -> Result<Self, ReadError> {
        // The SDK reads a missing size as 0, which shows only if the sizes are then out of order.
        let sizes = raw.min_size..=raw.max_size;
        let desired = Some(raw.desired_capacity).filter(|desired| sizes.contains(desired)).flatten();
        let suspended = raw.suspended_processes.into_iter().flatten();
        Ok(Self {
            auto_scaling_group_name: required(raw.auto_scaling_group_name, DESCRIBE, "AutoScalingGroupName")?,
            max_size: count(raw.max_size, DESCRIBE, "MaxSize")?,
            desired_capacity: count(desired, DESCRIBE, "DesiredCapacity between MinSize and MaxSize")?,
            instances: raw.instances.into_iter().flatten().map(Instance::from_sdk).collect::<Result<_, _>>()?,
            target_groups: raw.target_group_arns.unwrap_or_default(),
            suspended_processes: suspended.filter_map(|process| process.process_name).collect(),
        })
    }
}

impl Instance {
    fn from_sdk(raw: types::Instance) -> Result<Self, ReadError> {
        let weight = raw.weighted_capacity().map_or(Some(1), |text| text.parse().ok());
        Ok(Self {
            instance_id: required(raw.instance_id, DESCRIBE, "InstanceId")?,
            lifecycle_state: required(raw.lifecycle_state, DESCRIBE, "LifecycleState")?.to_string(),
            health_status: required(raw.health_status, DESCRIBE, "HealthStatus")?,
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
struct PreflightOutput {
    needed: u32,
}

pub(crate) struct AutoScalingProvider {
    aws: Arc<Aws>,
}

#[async_trait]
impl ResourceProvider for AutoScalingProvider {
    type Resource = AutoScaling;
    type Step = StepParams<AutoScaling, AutoScalingStep>;

    async fn new(context: &ProviderContext) -> Self {
        Self { aws: Arc::clone(&context.aws) }
    }

    async fn observe(
        &self,
        job: &Job,
        params: &StepParams<AutoScaling, AutoScalingStep>,
        accepted: Option<&str>,
    ) -> Result<ResourceObservation, ReadError> {
        let accepted = accepted.is_some();
        let Some(name) = params.resource.groups.get(&params.to) else {
            return Ok(blocked(Problem::new(format!("the manifest names no group in {}", params.to), "add it")));
        };
        let group = group(&self.aws, &params.to, name).await?;
        let launches = params.step != AutoScalingStep::Restore;
        if launches && group.suspended_processes.iter().any(|process| process == "Launch") {
            return Ok(blocked(Problem::new(
                "the group cannot launch instances: its Launch process is suspended",
                format!(
                    "resume it: aws autoscaling resume-processes --auto-scaling-group-name {name} --scaling-processes \
                     Launch"
                ),
            )));
        }
        let scale_step = AutoScalingStep::Scale.info().name;
        let before = evidence::<Size>(job, scale_step, AutoScalingStep::Check.info().name);
        Ok(match params.step {
            AutoScalingStep::Check => {
                let source_peak = match params.from == params.to {
                    true => None,
                    false => peak_capacity(&self.aws, &params.from, params.resource.groups.get(&params.from)).await,
                };
                check(&params.resource, &group, source_peak, &params.from)
            }
            AutoScalingStep::Scale => {
                let needed = evidence::<PreflightOutput>(job, scale_step, AutoScalingStep::Check.info().name);
                let needed = needed.map_or(params.resource.min_capacity, |preflight| preflight.needed);
                if group.desired_capacity < needed {
                    let current = Size { desired: group.desired_capacity, max: group.max_size };
                    // A scaling policy may have lowered it since our call: the group is idle until traffic comes.
                    return Ok(ready(&json!(current.raised_to(needed)), false));
                }
                observe_capacity(&group, needed, &unhealthy_instances(&self.aws, &group).await?)
            }
            AutoScalingStep::Restore => {
                // A scaling that timed out has no read-back, so its target size is used instead.
                let needed = evidence::<PreflightOutput>(job, scale_step, AutoScalingStep::Check.info().name);
                let target_size = before.zip(needed).map(|(before, preflight)| before.raised_to(preflight.needed));
                let scaled_size = evidence(job, scale_step, scale_step).or(target_size);
                restore(&group, before, scaled_size, job.retried_by_person, accepted)
            }
        })
    }

    async fn call(&self, _: &Job, params: &StepParams<AutoScaling, AutoScalingStep>, before: &str) -> CallResult {
        let (Some(name), Ok(to)) = (params.resource.groups.get(&params.to), serde_json::from_str::<Size>(before))
        else {
            return CallResult::Rejected { reason: "the check did not record a size for the group".to_owned() };
        };
        let call = Client::new(&self.aws.config(&params.to)).update_auto_scaling_group().auto_scaling_group_name(name);
        let result = call.desired_capacity(signed(to.desired)).max_size(signed(to.max)).send().await;
        call_result(&ERROR_CODES, "autoscaling:UpdateAutoScalingGroup", result)
    }

    async fn diagnose(&self, context: &DiagnosticContext<'_>, request: &DiagnoseParams) -> Vec<Diagnostic> {
        preflight::check_resources(context, request, AutoScaling::KEY).await
    }

    async fn discover(&self, discovery: &Discovery<'_>) {
        discovery.add(AutoScaling::KEY, discover_resources(&self.aws)).await;
    }
}

async fn discover_resources(aws: &Aws) -> Result<Listing<DiscoveredResource>, ReadError> {
    let listing = groups(aws, &aws.region, None, RESOURCES_MAX).await?;
    let to_resource = |group: Group| {
        let groups = BTreeMap::from([(aws.region.clone(), group.auto_scaling_group_name.clone())]);
        let min_capacity = group.desired_capacity.max(1);
        let mut keys = AutoScaling { groups, min_capacity, percent: Percent(100) }.to_fields();
        keys.remove("percent");
        DiscoveredResource { name: group.auto_scaling_group_name, keys }
    };
    Ok(Listing { items: listing.items.into_iter().map(to_resource).collect(), truncated: listing.truncated })
}

async fn group(aws: &Aws, region: &RegionId, name: &str) -> Result<Group, ReadError> {
    let missing = || ReadError::NotFound(format!("{DESCRIBE}: there is no group {name} in {region}"));
    groups(aws, region, Some(name), 1).await?.items.into_iter().next().ok_or_else(missing)
}

/// The named group with its instances, or all groups without theirs.
async fn groups(aws: &Aws, region: &RegionId, name: Option<&str>, max: usize) -> Result<Listing<Group>, ReadError> {
    let call = Client::new(&aws.config(region)).describe_auto_scaling_groups();
    let call = &match name {
        Some(name) => call.auto_scaling_group_names(name),
        None => call.include_instances(false),
    };
    let listing = Listing::read(max, |token| async move {
        let result = call.clone().set_next_token(token).send().await;
        let output = result.map_err(|error| ReadError::from_sdk(&ERROR_CODES, DESCRIBE, &error))?;
        Ok((output.auto_scaling_groups, output.next_token))
    });
    listing.await?.try_map(Group::from_sdk)
}

/// The highest desired capacity of the old region's group within a day, or its current one if its metrics are not
/// collected. `None` if the region does not answer.
async fn peak_capacity(aws: &Aws, region: &RegionId, name: Option<&String>) -> Option<u32> {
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
    let current = group.map_or(0, |group| group.desired_capacity);
    Some(measured.max(current)).filter(|source_peak| *source_peak > 0)
}

fn check(resource: &AutoScaling, group: &Group, source_peak: Option<u32>, from: &RegionId) -> ResourceObservation {
    let share = source_peak.map_or(0, |source_peak| source_peak.saturating_mul(resource.percent.0).div_ceil(100));
    let needed = share.max(resource.min_capacity).max(group.desired_capacity);
    let mut output = json!({ "desired": group.desired_capacity, "max": group.max_size, "needed": needed });
    if let (true, Some(fields)) = (share > resource.min_capacity, output.as_object_mut()) {
        let text = Problem::new(
            format!(
                "`min-capacity` is {}, and {from} needed {share} within 24 hours: if that region is lost, its size \
                 cannot be read",
                resource.min_capacity
            ),
            "raise `min-capacity` in the manifest",
        );
        fields.insert(WARNINGS.to_owned(), json!([text]));
    }
    satisfied(&output)
}

/// Instances that a load balancer sends nothing to, or not yet.
async fn unhealthy_instances(aws: &Aws, group: &Group) -> Result<BTreeSet<String>, ReadError> {
    let operation = "elbv2:DescribeTargetHealth";
    let balancers = aws_sdk_elasticloadbalancingv2::Client::new(&aws.config);
    let mut unhealthy = BTreeSet::new();
    for arn in &group.target_groups {
        let result = balancers.describe_target_health().target_group_arn(arn).send().await;
        let output = result.map_err(|error| ReadError::from_sdk(&BALANCER_CODES, operation, &error))?;
        let mut states = BTreeMap::new();
        for description in output.target_health_descriptions() {
            let id = required(description.target().and_then(|target| target.id()), operation, "Target")?;
            let state = required(description.target_health().and_then(|health| health.state()), operation, "State")?;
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

fn observe_capacity(group: &Group, needed: u32, unhealthy: &BTreeSet<String>) -> ResourceObservation {
    let in_service = |instance: &&Instance| {
        instance.lifecycle_state == IN_SERVICE && instance.health_status.eq_ignore_ascii_case("healthy")
    };
    let running: u32 = group.instances.iter().filter(in_service).map(|instance| instance.weighted_capacity).sum();
    let healthy = group.instances.iter().filter(in_service);
    let healthy = healthy.filter(|instance| !unhealthy.contains(&instance.instance_id));
    let healthy: u32 = healthy.map(|instance| instance.weighted_capacity).sum();
    match healthy >= needed {
        true => satisfied(&json!({ "desired": group.desired_capacity, "max": group.max_size, "serving": healthy })),
        false => pending(format!(
            "{running} of {needed} desired are in service, and {healthy} pass the load balancers' health checks"
        )),
    }
}

/// A group carries no token, so its size is compared with what this run left.
fn restore(
    group: &Group,
    before: Option<Size>,
    scaled_size: Option<Size>,
    retried_by_person: bool,
    accepted: bool,
) -> ResourceObservation {
    let Some(before) = before else {
        return blocked("the check has no read-back, so the previous size is unknown");
    };
    let current = Size { desired: group.desired_capacity, max: group.max_size };
    if current.desired == before.desired {
        return satisfied(&json!(current));
    }
    if scaled_size == Some(current) {
        return ready(&json!(before), accepted);
    }
    if retried_by_person {
        return satisfied(&json!({ "desired": current.desired, "max": current.max, "left_as_others_set_it": true }));
    }
    blocked(format!(
        "the group's desired capacity is {}, and was {} before this run: someone, or a scaling policy, changed \
         it since. Set it to {}, or retry to leave it unchanged",
        current.desired, before.desired, before.desired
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

    fn resource(min_capacity: u32, percent: u32) -> AutoScaling {
        AutoScaling { groups: BTreeMap::new(), min_capacity, percent: Percent(percent) }
    }

    fn needed(resource: &AutoScaling, desired: u32, source_peak: Option<u32>) -> (u32, bool) {
        let from = RegionId::new("us-east-1").expect("a region");
        let ResourceObservation::Satisfied { read_back } =
            check(resource, &group(desired, 4, Vec::new()), source_peak, &from)
        else {
            panic!("a check is done at once");
        };
        let preflight: PreflightOutput = serde_json::from_str(&read_back).expect("the size");
        (preflight.needed, read_back.contains(WARNINGS))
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
        let unhealthy = BTreeSet::from(["i-2".to_owned()]);
        assert_eq!(kind(&observe_capacity(&web("Pending"), 4, &BTreeSet::new())), "pending");
        assert_eq!(kind(&observe_capacity(&web(IN_SERVICE), 4, &unhealthy)), "pending");
        assert_eq!(kind(&observe_capacity(&web(IN_SERVICE), 4, &BTreeSet::new())), "satisfied");
    }

    #[test]
    fn a_group_whose_sizes_are_out_of_order_is_unreadable() {
        let read = |min, desired, max| {
            let raw = types::AutoScalingGroup::builder().auto_scaling_group_name("web");
            Group::from_sdk(raw.min_size(min).desired_capacity(desired).max_size(max).build()).is_ok()
        };
        assert!(read(0, 0, 0) && read(1, 2, 4));
        assert!(!read(1, 0, 4) && !read(1, 2, 0));
    }

    #[test]
    fn a_former_size_is_restored_unless_it_was_changed_externally() {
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
