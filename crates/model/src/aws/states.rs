//! States of clusters, node groups and table replicas, complete as of the service models that `tests/facts.py` reads.

/// What a state means to a failover that needs the resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Availability {
    Serving,
    /// The resource will become available automatically.
    Transient,
    /// The resource needs a person's intervention.
    Stuck,
}

use Availability::{Serving, Stuck, Transient};

/// `ClusterState` of Amazon MSK. A cluster serves while it restarts one broker after the other.
const MSK_CLUSTER: [(&str, Availability); 8] = [
    ("ACTIVE", Serving),
    ("CREATING", Transient),
    ("DELETING", Stuck),
    ("FAILED", Stuck),
    ("HEALING", Serving),
    ("MAINTENANCE", Serving),
    ("REBOOTING_BROKER", Serving),
    ("UPDATING", Serving),
];

/// `NodegroupIssueCode` of Amazon EKS: a shortage, a limit or a transient error may clear during the wait.
const EKS_ISSUE: [(&str, Availability); 36] = [
    ("AccessDenied", Stuck),
    ("AmiIdNotFound", Stuck),
    ("AsgInstanceLaunchFailures", Transient),
    ("AutoScalingGroupInstanceRefreshActive", Transient),
    ("AutoScalingGroupInvalidConfiguration", Stuck),
    ("AutoScalingGroupNotFound", Stuck),
    ("AutoScalingGroupOptInRequired", Stuck),
    ("AutoScalingGroupRateLimitExceeded", Transient),
    ("ClusterUnreachable", Transient),
    ("Ec2InstanceTypeDoesNotExist", Stuck),
    ("Ec2LaunchTemplateDeletionFailure", Transient),
    ("Ec2LaunchTemplateInvalidConfiguration", Stuck),
    ("Ec2LaunchTemplateMaxLimitExceeded", Stuck),
    ("Ec2LaunchTemplateNotFound", Stuck),
    ("Ec2LaunchTemplateVersionMaxLimitExceeded", Stuck),
    ("Ec2LaunchTemplateVersionMismatch", Stuck),
    ("Ec2SecurityGroupDeletionFailure", Transient),
    ("Ec2SecurityGroupNotFound", Stuck),
    ("Ec2SubnetInvalidConfiguration", Stuck),
    ("Ec2SubnetListTooLong", Stuck),
    ("Ec2SubnetMissingIpv6Assignment", Stuck),
    ("Ec2SubnetNotFound", Stuck),
    ("IamInstanceProfileNotFound", Stuck),
    ("IamLimitExceeded", Stuck),
    ("IamNodeRoleNotFound", Stuck),
    ("IamThrottling", Transient),
    ("InstanceLimitExceeded", Transient),
    ("InsufficientFreeAddresses", Transient),
    ("InternalFailure", Transient),
    ("KubernetesLabelInvalid", Stuck),
    ("LimitExceeded", Transient),
    ("NodeCreationFailure", Transient),
    ("NodeTerminationFailure", Transient),
    ("PodEvictionFailure", Transient),
    ("SourceEc2LaunchTemplateNotFound", Stuck),
    ("Unknown", Stuck),
];

/// `NodegroupStatus` of Amazon EKS. A degraded group has nodes; its issues show what is wrong.
const EKS_NODEGROUP: [(&str, Availability); 7] = [
    ("ACTIVE", Serving),
    ("CREATE_FAILED", Stuck),
    ("CREATING", Transient),
    ("DEGRADED", Serving),
    ("DELETE_FAILED", Stuck),
    ("DELETING", Stuck),
    ("UPDATING", Transient),
];

/// `TableStatus` of DynamoDB. A table that is being updated serves reads and writes.
const DYNAMODB_TABLE: [(&str, Availability); 8] = [
    ("ACTIVE", Serving),
    ("ARCHIVED", Stuck),
    ("ARCHIVING", Stuck),
    ("CREATING", Transient),
    ("DELETING", Stuck),
    ("INACCESSIBLE_ENCRYPTION_CREDENTIALS", Stuck),
    ("REPLICATION_NOT_AUTHORIZED", Stuck),
    ("UPDATING", Serving),
];

/// `ReplicaStatus` of DynamoDB. A replica that is stuck has stopped replicating.
const DYNAMODB_REPLICA: [(&str, Availability); 10] = [
    ("ACTIVE", Serving),
    ("ARCHIVED", Stuck),
    ("ARCHIVING", Stuck),
    ("CREATING", Transient),
    ("CREATION_FAILED", Stuck),
    ("DELETING", Stuck),
    ("INACCESSIBLE_ENCRYPTION_CREDENTIALS", Stuck),
    ("REGION_DISABLED", Stuck),
    ("REPLICATION_NOT_AUTHORIZED", Stuck),
    ("UPDATING", Serving),
];

pub fn of_msk_cluster(state: &str) -> Option<Availability> {
    find(&MSK_CLUSTER, state)
}

pub fn of_eks_issue(code: &str) -> Option<Availability> {
    find(&EKS_ISSUE, code)
}

pub fn of_eks_nodegroup(status: &str) -> Option<Availability> {
    find(&EKS_NODEGROUP, status)
}

pub fn of_dynamodb_table(status: &str) -> Option<Availability> {
    find(&DYNAMODB_TABLE, status)
}

pub fn of_dynamodb_replica(status: &str) -> Option<Availability> {
    find(&DYNAMODB_REPLICA, status)
}

/// `None` if the state is not listed here, so its meaning is unknown.
fn find(states: &[(&str, Availability)], name: &str) -> Option<Availability> {
    states.iter().find(|(candidate, _)| *candidate == name).map(|(_, state)| *state)
}
