//! Which resource of AWS is meant? Names repeat in every region and account, so a name alone identifies nothing
//! (invariant ExactIdentity).

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::ids::RegionId;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ResourceId {
    pub account: String,
    pub region: RegionId,
    /// Service and type as an ARN has them: `rds:db`, `rds:cluster`, `sns`, `dynamodb:table`.
    pub kind: String,
    /// In lower case where AWS ignores the case.
    pub name: String,
}

impl ResourceId {
    /// Reads `arn:PARTITION:SERVICE:REGION:ACCOUNT:TYPE:NAME`, or `TYPE/NAME`, or `NAME` alone. `None` for anything
    /// else, and for resources without a region or an account.
    pub fn from_arn(arn: &str) -> Option<Self> {
        let parts: Vec<&str> = arn.splitn(6, ':').collect();
        let ["arn", _partition, service, region, account, rest] = parts.as_slice() else { return None };
        let (kind, name) = match rest.split_once([':', '/']) {
            Some((kind, name)) => (format!("{service}:{kind}"), name),
            None => ((*service).to_owned(), *rest),
        };
        if service.is_empty() || account.is_empty() || name.is_empty() {
            return None;
        }
        let id =
            Self { account: (*account).to_owned(), region: RegionId::new(*region).ok()?, kind, name: String::new() };
        Some(id.sibling(&id.region, name))
    }

    /// What this resource means by `given`: an ARN, or the name alone of a resource in its own region and account.
    pub fn resolve(&self, input: &str) -> Option<Self> {
        if input.starts_with("arn:") { Self::from_arn(input) } else { Some(self.sibling(&self.region, input)) }
    }

    /// The resource of the same account and kind with another place and name.
    pub fn sibling(&self, region: &RegionId, name: &str) -> Self {
        let name = if self.kind.starts_with("rds:") { name.to_ascii_lowercase() } else { name.to_owned() };
        Self { region: region.clone(), name, ..self.clone() }
    }
}

impl fmt::Display for ResourceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} in account {}", self.name, self.region, self.account)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(arn: &str) -> ResourceId {
        ResourceId::from_arn(arn).expect("an ARN")
    }

    fn region(name: &str) -> RegionId {
        RegionId::new(name).expect("a region")
    }

    #[test]
    fn account_region_kind_and_name_all_count() {
        let orders = id("arn:aws:rds:us-east-1:111122223333:db:orders");
        for other in [
            "arn:aws:rds:eu-central-1:111122223333:db:orders",
            "arn:aws:rds:us-east-1:444455556666:db:orders",
            "arn:aws:rds:us-east-1:111122223333:cluster:orders",
            "arn:aws:rds:us-east-1:111122223333:db:orders-2",
        ] {
            assert_ne!(id(other), orders, "{other}");
        }
        assert_eq!(id("arn:aws:rds:us-east-1:111122223333:db:Orders"), orders, "RDS ignores the case");
    }

    #[test]
    fn a_bare_name_resolves_in_the_same_region_and_account() {
        let replica = id("arn:aws:rds:us-west-2:111122223333:db:orders-replica");
        assert_eq!(replica.resolve("orders"), Some(id("arn:aws:rds:us-west-2:111122223333:db:orders")));
        let source = "arn:aws:rds:us-east-1:111122223333:db:orders";
        assert_eq!(replica.resolve(source), Some(replica.sibling(&region("us-east-1"), "orders")));
        assert_eq!(replica.resolve("arn:aws:rds"), None, "half an ARN is no name");
    }

    #[test]
    fn each_way_to_write_an_arn_is_read() {
        let topic = id("arn:aws-cn:sns:cn-north-1:111122223333:alerts.fifo");
        assert_eq!((topic.kind.as_str(), topic.name.as_str()), ("sns", "alerts.fifo"));
        let table = id("arn:aws:dynamodb:us-east-1:111122223333:table/orders");
        assert_eq!((table.kind.as_str(), table.name.as_str()), ("dynamodb:table", "orders"));
        for bad in ["", "orders", "arn:aws:s3:::bucket", "arn:aws:sns:us-east-1::x", "arn:aws:sns:us-east-1:1:"] {
            assert_eq!(ResourceId::from_arn(bad), None, "{bad:?}");
        }
    }
}
