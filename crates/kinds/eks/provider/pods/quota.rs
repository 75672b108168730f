//! Would a namespace's quotas refuse the pods that a failover adds? A quota may bound their number, and what they request in sum.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, PodSpec, ResourceQuota};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt;
use mesh_core::model::problem::Problem;
use mesh_core::plan::job::Observation;

/// Amounts by their name in a quota: `pods`, `requests.cpu`, `limits.memory`. The unit is billionths, the finest that
/// Kubernetes uses.
pub(crate) type Amounts = BTreeMap<String, i128>;

const ONE: i128 = 1_000_000_000;
/// Digits of a quantity, the point aside: more than Kubernetes keeps.
const DIGITS_MAX: usize = 20;
/// Quota scopes that never apply to a deployment's pods, or that cannot be determined from its template.
const OTHER_SCOPES: [&str; 3] = ["Terminating", "BestEffort", "CrossNamespacePodAffinity"];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Quota {
    pub name: String,
    pub hard: Amounts,
    pub used: Amounts,
}

impl Quota {
    /// `None` for one that does not concern all pods of a deployment.
    pub(super) fn read(found: &ResourceQuota) -> Option<Self> {
        let spec = found.spec.clone().unwrap_or_default();
        let mut scopes = spec.scopes.iter().flatten();
        if spec.scope_selector.is_some() || scopes.any(|scope| OTHER_SCOPES.contains(&scope.as_str())) {
            return None;
        }
        let status = found.status.as_ref()?;
        let amounts = |given: &Option<BTreeMap<String, Quantity>>| -> Amounts {
            given
                .iter()
                .flatten()
                .filter_map(|(name, Quantity(quantity))| Some((full_name(name), amount(quantity)?)))
                .collect()
        };
        Some(Self { name: found.name_any(), hard: amounts(&status.hard), used: amounts(&status.used) })
    }

    /// `more`: what the failover adds to the namespace.
    pub(super) fn refuses(&self, more: &Amounts) -> Option<Observation> {
        let (name, hard, used, wanted) = self.hard.iter().find_map(|(name, hard)| {
            let (used, wanted) = (self.used.get(name).copied().unwrap_or_default(), *more.get(name)?);
            (wanted > 0 && used.saturating_add(wanted) > *hard).then_some((name, *hard, used, wanted))
        })?;
        let shown = |amount| shown(name, amount);
        Some(Observation::blocked(Problem::new(
            format!(
                "quota {} allows `{name}` up to {}, {} are in use, and the failover needs {} more",
                self.name,
                shown(hard),
                shown(used),
                shown(wanted)
            ),
            "raise it, or free some",
        )))
    }
}

/// The quota that one pod uses. A container without a request may get one from a LimitRange, which is not known here.
pub(super) fn of_pod(spec: &PodSpec) -> Amounts {
    let mut all = Amounts::from([("pods".to_owned(), ONE)]);
    let (beside, before): (Vec<&Container>, Vec<&Container>) = spec
        .init_containers
        .iter()
        .flatten()
        .partition(|container| container.restart_policy.as_deref() == Some("Always"));
    for container in spec.containers.iter().chain(beside) {
        for (name, amount) in of_container(container) {
            *all.entry(name).or_default() += amount;
        }
    }
    // Init containers run one at a time before the others, so only the largest counts.
    for (name, amount) in before.into_iter().flat_map(of_container) {
        let sum = all.entry(name).or_default();
        *sum = (*sum).max(amount);
    }
    for (name, Quantity(quantity)) in spec.overhead.iter().flatten() {
        *all.entry(format!("requests.{name}")).or_default() += amount(quantity).unwrap_or_default();
    }
    all
}

fn of_container(container: &Container) -> Amounts {
    let Some(resources) = &container.resources else { return Amounts::new() };
    let mut all = Amounts::new();
    for (name, Quantity(quantity)) in resources.limits.iter().flatten() {
        if let Some(amount) = amount(quantity) {
            // Without a request of its own a container requests its limit.
            all.insert(format!("requests.{name}"), amount);
            all.insert(format!("limits.{name}"), amount);
        }
    }
    for (name, Quantity(quantity)) in resources.requests.iter().flatten() {
        all.extend(amount(quantity).map(|amount| (format!("requests.{name}"), amount)));
    }
    all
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
fn amount(quantity: &str) -> Option<i128> {
    let end = quantity.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(quantity.len());
    let (number, suffix) = quantity.split_at_checked(end)?;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if whole.len() + fraction.len() > DIGITS_MAX {
        return None;
    }
    let digits: i128 = format!("{whole}{fraction}").parse().ok()?;
    let factor = match suffix {
        "n" => 1,
        "u" => 1000,
        "m" => 1_000_000,
        "" => ONE,
        "k" => ONE * 1000,
        "M" => ONE * 1000_i128.pow(2),
        "G" => ONE * 1000_i128.pow(3),
        "T" => ONE * 1000_i128.pow(4),
        "P" => ONE * 1000_i128.pow(5),
        "E" => ONE * 1000_i128.pow(6),
        "Ki" => ONE * 1024,
        "Mi" => ONE * 1024_i128.pow(2),
        "Gi" => ONE * 1024_i128.pow(3),
        "Ti" => ONE * 1024_i128.pow(4),
        "Pi" => ONE * 1024_i128.pow(5),
        "Ei" => ONE * 1024_i128.pow(6),
        exponent => {
            let power: u32 = exponent.strip_prefix(['e', 'E'])?.trim_start_matches('+').parse().ok()?;
            ONE.checked_mul(10_i128.checked_pow(power)?)?
        }
    };
    let scale = 10_i128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    Some(digits.checked_mul(factor)? / scale)
}

/// Memory in MiB, processors in thousandths where they are no whole number.
fn shown(name: &str, amount: i128) -> String {
    const MI: i128 = ONE * 1024 * 1024;
    if name.ends_with("memory") || name.ends_with("storage") {
        return format!("{}Mi", amount.div_euclid(MI));
    }
    match amount % ONE {
        0 => (amount / ONE).to_string(),
        _ => format!("{}m", amount / (ONE / 1000)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_are_read_as_kubernetes_writes_them() {
        for (written, thousandths) in
            [("4", 4_000), ("250m", 250), ("1.5", 1_500), ("2k", 2_000_000), ("1Ki", 1_024_000), ("12e2", 1_200_000)]
        {
            assert_eq!(amount(written), Some(thousandths * ONE / 1000), "{written}");
        }
        assert_eq!(amount("1.5Gi"), Some(ONE * 1536 * 1024 * 1024));
        for odd in ["", "m", "-1", "1x", "1e99", "999999999999999999999", "1.2.3"] {
            assert_eq!(amount(odd), None, "{odd:?}");
        }
    }

    #[test]
    fn a_quota_of_what_pods_request_counts_like_one_of_their_number() {
        let quota = |yaml: serde_json::Value| Quota::read(&serde_json::from_value(yaml).expect("a quota"));
        let spec: PodSpec = serde_json::from_value(serde_json::json!({
            "containers": [
                { "name": "api", "resources": { "requests": { "cpu": "250m" }, "limits": { "memory": "512Mi" } } },
                { "name": "proxy", "resources": { "requests": { "cpu": "250m", "memory": "128Mi" } } },
            ],
            "initContainers": [{ "name": "migrate", "resources": { "requests": { "cpu": "400m", "memory": "1Gi" } } }],
        }))
        .expect("a pod");
        let pod = of_pod(&spec);
        let with = |hard: &str, value: &str, used: &str| {
            let of = |value: &str| serde_json::json!({ hard: value });
            let status = serde_json::json!({ "hard": of(value), "used": of(used) });
            let found = quota(serde_json::json!({ "metadata": { "name": "compute" }, "status": status }));
            found.expect("it concerns all pods").refuses(&pod)
        };
        for (hard, room, used) in [
            ("requests.cpu", "1", "500m"),
            ("cpu", "1500m", "1"),
            ("limits.memory", "1Gi", "512Mi"),
            ("memory", "1Gi", "0"),
            ("pods", "5", "4"),
        ] {
            assert_eq!(with(hard, room, used), None, "{hard}");
        }
        for (hard, room, used) in [
            ("requests.cpu", "1", "501m"),
            ("cpu", "1499m", "1"),
            ("limits.memory", "1Gi", "513Mi"),
            ("memory", "1Gi", "1"),
            ("pods", "4", "4"),
        ] {
            let refused = with(hard, room, used);
            assert!(
                matches!(&refused, Some(Observation::Blocked { reason }) if reason.to_string().contains("compute")),
                "{hard}: {refused:?}"
            );
        }
        let scoped = serde_json::json!({ "spec": { "scopes": ["BestEffort"] }, "status": { "hard": { "pods": "0" } } });
        assert_eq!(quota(scoped), None, "a quota of other pods says nothing");
    }
}
