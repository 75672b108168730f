//! The health of a node group, for checks of kind `aws-status`.

use mesh_providers::trouble::Trouble;

use super::client::{Issue, NodeGroup};
use super::is_lasting;

/// A transient issue is not an outage, because the existing nodes keep running.
pub(super) fn judge(group: &NodeGroup) -> Result<(), Trouble> {
    let issues = |wanted: &dyn Fn(&Issue) -> bool| {
        let found = group.issues.iter().filter(|issue| wanted(issue));
        found.map(|issue| format!("{}: {}", issue.code, issue.message)).collect::<Vec<_>>().join("; ")
    };
    if !["ACTIVE", "DEGRADED", "UPDATING"].contains(&group.status.as_str()) {
        return Err(Trouble::Target(format!("the node group is {}; {}", group.status, issues(&|_| true))));
    }
    let lasting = issues(&is_lasting);
    if !lasting.is_empty() {
        return Err(Trouble::Target(format!("the node group has issues: {lasting}")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::eks::provider::client::Sizes;

    #[test]
    fn a_node_group_is_unwell_for_an_issue_that_lasts_and_not_for_one_that_passes() {
        let group = |status: &str, code: Option<&str>| NodeGroup {
            status: status.to_owned(),
            sizes: Sizes { min: 1, max: 2, desired: 1 },
            issues: code.map(|code| Issue { code: code.to_owned(), message: String::new() }).into_iter().collect(),
        };
        assert!(judge(&group("ACTIVE", None)).is_ok() && judge(&group("UPDATING", None)).is_ok());
        assert!(judge(&group("DEGRADED", Some("AsgInstanceLaunchFailures"))).is_ok());
        assert!(judge(&group("DEGRADED", Some("IamNodeRoleNotFound"))).is_err());
        assert!(judge(&group("CREATE_FAILED", None)).is_err());
    }
}
