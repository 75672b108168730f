//! Would a namespace's quotas refuse the pods that a failover adds? A quota may bound their number, and what they request in sum.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, PodSpec, ResourceQuota};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt;
use mesh_core::model::problem::Problem;
use mesh_core::plan::job::ResourceObservation;

/// Amounts by their name in a quota: `pods`, `requests.cpu`, `limits.memory`. The unit is billionths, the finest that
/// Kubernetes uses.
pub(crate) type ResourceAmounts = BTreeMap<String, i128>;

const NANOS_PER_UNIT: i128 = 1_000_000_000;
/// Digits of a quantity, the point aside: more than Kubernetes keeps.
const DIGITS_MAX: usize = 20;
/// Quota scopes that never apply to a deployment's pods, or that cannot be determined from its template.
const OTHER_SCOPES: [&str; 3] = ["Terminating", "BestEffort", "CrossNamespacePodAffinity"];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Quota {
    pub name: String,
    pub hard: ResourceAmounts,
    pub used: ResourceAmounts,
}

impl Quota {
    /// `None` for one that does not concern all pods of a deployment.
    pub(super) fn read(object: &ResourceQuota) -> Option<Self> {
        let spec = object.spec.clone().unwrap_or_default();
        let mut scopes = spec.scopes.iter().flatten();
        if spec.scope_selector.is_some() || scopes.any(|scope| OTHER_SCOPES.contains(&scope.as_str())) {
            return None;
        }
        let status = object.status.as_ref()?;
        let amounts = |quantities: &Option<BTreeMap<String, Quantity>>| -> ResourceAmounts {
            quantities
                .iter()
                .flatten()
                .filter_map(|(name, Quantity(quantity))| Some((full_name(name), parse_quantity(quantity)?)))
                .collect()
        };
        Some(Self { name: object.name_any(), hard: amounts(&status.hard), used: amounts(&status.used) })
    }

    /// `additional`: the resources that the failover adds to the namespace.
    pub(super) fn check_exceeded(&self, additional: &ResourceAmounts) -> Option<ResourceObservation> {
        let (name, hard, used, requested) = self.hard.iter().find_map(|(name, hard)| {
            let (used, requested) = (self.used.get(name).copied().unwrap_or_default(), *additional.get(name)?);
            (requested > 0 && used.saturating_add(requested) > *hard).then_some((name, *hard, used, requested))
        })?;
        let format = |amount| format_amount(name, amount);
        Some(ResourceObservation::blocked(Problem::new(
            format!(
                "quota {} allows `{name}` up to {}, {} are in use, and the failover needs {} more",
                self.name,
                format(hard),
                format(used),
                format(requested)
            ),
            "raise it, or free some",
        )))
    }
}

/// The quota that one pod uses. A container without a request may get one from a LimitRange, which is not known here.
pub(super) fn pod_usage(spec: &PodSpec) -> ResourceAmounts {
    let mut usage = ResourceAmounts::from([("pods".to_owned(), NANOS_PER_UNIT)]);
    let (sidecars, init_containers): (Vec<&Container>, Vec<&Container>) = spec
        .init_containers
        .iter()
        .flatten()
        .partition(|container| container.restart_policy.as_deref() == Some("Always"));
    for container in spec.containers.iter().chain(sidecars) {
        for (name, amount) in container_usage(container) {
            *usage.entry(name).or_default() += amount;
        }
    }
    // Init containers run one at a time before the others, so only the largest counts.
    for (name, amount) in init_containers.into_iter().flat_map(container_usage) {
        let sum = usage.entry(name).or_default();
        *sum = (*sum).max(amount);
    }
    for (name, Quantity(quantity)) in spec.overhead.iter().flatten() {
        *usage.entry(format!("requests.{name}")).or_default() += parse_quantity(quantity).unwrap_or_default();
    }
    usage
}

fn container_usage(container: &Container) -> ResourceAmounts {
    let Some(resources) = &container.resources else { return ResourceAmounts::new() };
    let mut usage = ResourceAmounts::new();
    for (name, Quantity(quantity)) in resources.limits.iter().flatten() {
        if let Some(amount) = parse_quantity(quantity) {
            // Without a request of its own a container requests its limit.
            usage.insert(format!("requests.{name}"), amount);
            usage.insert(format!("limits.{name}"), amount);
        }
    }
    for (name, Quantity(quantity)) in resources.requests.iter().flatten() {
        usage.extend(parse_quantity(quantity).map(|amount| (format!("requests.{name}"), amount)));
    }
    usage
}

/// The same resource has a short and a long name in quotas.
fn full_name(name: &str) -> String {
    match name {
        "cpu" | "memory" | "ephemeral-storage" => format!("requests.{name}"),
        "count/pods" => "pods".to_owned(),
        other => other.to_owned(),
    }
}

/// Reads `4`, `250m`, `1.5Gi`, `129e6`.
fn parse_quantity(quantity: &str) -> Option<i128> {
    let end = quantity.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(quantity.len());
    let (number, suffix) = quantity.split_at_checked(end)?;
    let (integer, fraction) = number.split_once('.').unwrap_or((number, ""));
    if integer.len() + fraction.len() > DIGITS_MAX {
        return None;
    }
    let digits: i128 = format!("{integer}{fraction}").parse().ok()?;
    let factor = match suffix {
        "n" => 1,
        "u" => 1000,
        "m" => 1_000_000,
        "" => NANOS_PER_UNIT,
        "k" => NANOS_PER_UNIT * 1000,
        "M" => NANOS_PER_UNIT * 1000_i128.pow(2),
        "G" => NANOS_PER_UNIT * 1000_i128.pow(3),
        "T" => NANOS_PER_UNIT * 1000_i128.pow(4),
        "P" => NANOS_PER_UNIT * 1000_i128.pow(5),
        "E" => NANOS_PER_UNIT * 1000_i128.pow(6),
        "Ki" => NANOS_PER_UNIT * 1024,
        "Mi" => NANOS_PER_UNIT * 1024_i128.pow(2),
        "Gi" => NANOS_PER_UNIT * 1024_i128.pow(3),
        "Ti" => NANOS_PER_UNIT * 1024_i128.pow(4),
        "Pi" => NANOS_PER_UNIT * 1024_i128.pow(5),
        "Ei" => NANOS_PER_UNIT * 1024_i128.pow(6),
        exponent => {
            let power: u32 = exponent.strip_prefix(['e', 'E'])?.trim_start_matches('+').parse().ok()?;
            NANOS_PER_UNIT.checked_mul(10_i128.checked_pow(power)?)?
        }
    };
    let scale = 10_i128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    Some(digits.checked_mul(factor)? / scale)
}

/// Memory in MiB, processors in thousandths where they are no whole number.
fn format_amount(name: &str, amount: i128) -> String {
    const MI: i128 = NANOS_PER_UNIT * 1024 * 1024;
    if name.ends_with("memory") || name.ends_with("storage") {
        return format!("{}Mi", amount.div_euclid(MI));
    }
    match amount % NANOS_PER_UNIT {
        0 => (amount / NANOS_PER_UNIT).to_string(),
        _ => format!("{}m", amount / (NANOS_PER_UNIT / 1000)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_are_read_as_kubernetes_writes_them() {
        for (text, thousandths) in
            [("4", 4_000), ("250m", 250), ("1.5", 1_500), ("2k", 2_000_000), ("1Ki", 1_024_000), ("12e2", 1_200_000)]
        {
            assert_eq!(parse_quantity(text), Some(thousandths * NANOS_PER_UNIT / 1000), "{text}");
        }
        assert_eq!(parse_quantity("1.5Gi"), Some(NANOS_PER_UNIT * 1536 * 1024 * 1024));
        for invalid in ["", "m", "-1", "1x", "1e99", "999999999999999999999", "1.2.3"] {
            assert_eq!(parse_quantity(invalid), None, "{invalid:?}");
        }
    }

    #[test]
    fn resource_quotas_are_checked_like_pod_count_quotas() {
        let quota = |yaml: serde_json::Value| Quota::read(&serde_json::from_value(yaml).expect("a quota"));
        let spec: PodSpec = serde_json::from_value(serde_json::json!({
            "containers": [
                { "name": "api", "resources": { "requests": { "cpu": "250m" }, "limits": { "memory": "512Mi" } } },
                { "name": "proxy", "resources": { "requests": { "cpu": "250m", "memory": "128Mi" } } },
            ],
            "initContainers": [{ "name": "migrate", "resources": { "requests": { "cpu": "400m", "memory": "1Gi" } } }],
        }))
        .expect("a pod");
        let pod = pod_usage(&spec);
        let check = |hard: &str, value: &str, used: &str| {
            let resources = |value: &str| serde_json::json!({ hard: value });
            let status = serde_json::json!({ "hard": resources(value), "used": resources(used) });
            let object = quota(serde_json::json!({ "metadata": { "name": "compute" }, "status": status }));
            object.expect("it concerns all pods").check_exceeded(&pod)
        };
        for (hard, limit, used) in [
            ("requests.cpu", "1", "500m"),
            ("cpu", "1500m", "1"),
            ("limits.memory", "1Gi", "512Mi"),
            ("memory", "1Gi", "0"),
            ("pods", "5", "4"),
        ] {
            assert_eq!(check(hard, limit, used), None, "{hard}");
        }
        for (hard, limit, used) in [
            ("requests.cpu", "1", "501m"),
            ("cpu", "1499m", "1"),
            ("limits.memory", "1Gi", "513Mi"),
            ("memory", "1Gi", "1"),
            ("pods", "4", "4"),
        ] {
            let refused = check(hard, limit, used);
            assert!(
                matches!(&refused, Some(ResourceObservation::Blocked { reason }) if reason.to_string().contains("compute")),
                "{hard}: {refused:?}"
            );
        }
        let scoped = serde_json::json!({ "spec": { "scopes": ["BestEffort"] }, "status": { "hard": { "pods": "0" } } });
        assert_eq!(quota(scoped), None, "a quota of other pods says nothing");
    }
}
