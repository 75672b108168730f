//! The health of a node group, for checks of kind `aws-status`.

use mesh_providers::probe_error::ProbeError;

use super::client::{HealthIssue, NodeGroup};
use super::is_persistent;

/// A transient issue is not an outage, because the existing nodes keep running.
pub(super) fn evaluate(group: &NodeGroup) -> Result<(), ProbeError> {
    let issues = |filter: &dyn Fn(&HealthIssue) -> bool| {
        let matching = group.issues.iter().filter(|issue| filter(issue));
        matching.map(|issue| format!("{}: {}", issue.code, issue.message)).collect::<Vec<_>>().join("; ")
    };
    if !["ACTIVE", "DEGRADED", "UPDATING"].contains(&group.status.as_str()) {
        return Err(ProbeError::Target(format!("the node group is {}; {}", group.status, issues(&|_| true))));
    }
    let persistent = issues(&is_persistent);
    if !persistent.is_empty() {
        return Err(ProbeError::Target(format!("the node group has issues: {persistent}")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::eks::provider::client::ScalingConfig;

    #[test]
    fn only_a_persistent_issue_makes_a_node_group_unhealthy() {
        let group = |status: &str, code: Option<&str>| NodeGroup {
            status: status.to_owned(),
            sizes: ScalingConfig { min: 1, max: 2, desired: 1 },
            issues: code
                .map(|code| HealthIssue { code: code.to_owned(), message: String::new() })
                .into_iter()
                .collect(),
        };
        assert!(evaluate(&group("ACTIVE", None)).is_ok() && evaluate(&group("UPDATING", None)).is_ok());
        assert!(evaluate(&group("DEGRADED", Some("AsgInstanceLaunchFailures"))).is_ok());
        assert!(evaluate(&group("DEGRADED", Some("IamNodeRoleNotFound"))).is_err());
        assert!(evaluate(&group("CREATE_FAILED", None)).is_err());
    }
}
