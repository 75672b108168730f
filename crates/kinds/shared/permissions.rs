//! The IAM permissions of a kind.

/// The IAM permissions that the agents of one region need.
#[derive(Debug, Default)]
pub struct Permissions {
    /// Reads in the agent's own region.
    pub reads: &'static [&'static str],
    /// Reads in other regions, too.
    pub cross_region_reads: &'static [&'static str],
    pub changes: Vec<IamStatement>,
}

#[derive(Debug)]
pub struct IamStatement {
    /// The name of the IAM statement.
    pub name: &'static str,
    pub actions: &'static [&'static str],
    pub resources: Vec<Arn>,
}

/// An ARN without partition and account.
#[derive(Debug)]
pub struct Arn {
    pub service: &'static str,
    /// Empty: the resource belongs to no region.
    pub region: String,
    pub resource: String,
}
