//! The IAM permissions of a kind.

/// The IAM permissions that the agents of one region need.
#[derive(Debug, Default)]
pub struct Permissions {
    /// Reads in the agent's own region.
    pub looks: &'static [&'static str],
    /// Reads in other regions, too.
    pub looks_elsewhere: &'static [&'static str],
    pub changes: Vec<Change>,
}

#[derive(Debug)]
pub struct Change {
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
    pub rest: String,
}
