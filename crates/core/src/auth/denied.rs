//! Certificates that the mesh refuses although they are valid: those of retired agents, of removed coordinators, and of
//! names that an administrator denied.
//!
//! A denied name stays denied. So a coordinator that lags behind in the log refuses only names that all others refuse
//! too, and its stale state can never keep another coordinator from voting.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::{AccessRole, Identity};
use crate::model::ids::{NameError, PrincipalName};
use crate::model::time::Timestamp;

/// The holder of certificates: `ann` means every certificate of that name, `agent/use1-a` only those of an agent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Principal {
    pub name: String,
    /// `None` matches any role.
    pub role: Option<AccessRole>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Denial {
    pub reason: String,
    pub by: String,
    pub at: Timestamp,
}

pub type DenyList = BTreeMap<Principal, Denial>;

impl Principal {
    pub fn with_role(role: AccessRole, name: impl ToString) -> Self {
        Self { name: name.to_string(), role: Some(role) }
    }
}

/// Why this certificate is refused, if it is, and what to do.
pub fn refusal(denied: &DenyList, identity: &Identity) -> Option<String> {
    let lookup = |role| denied.get(&Principal { name: identity.name.clone(), role });
    let denial = lookup(None).or_else(|| lookup(Some(identity.role)))?;
    Some(format!(
        "the certificate of {} {} is refused: {}. Issue one with another name: `meshctl admin pki issue`",
        identity.role, identity.name, denial.reason
    ))
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.role {
            Some(role) => write!(f, "{role}/{}", self.name),
            None => f.write_str(&self.name),
        }
    }
}

impl FromStr for Principal {
    type Err = NameError;

    fn from_str(input: &str) -> Result<Self, NameError> {
        let (role, name) = match input.split_once('/') {
            Some((role, name)) => (Some(role.parse()?), name),
            None => (None, input),
        };
        Ok(Self { name: PrincipalName::new(name)?.to_string(), role })
    }
}

impl From<Principal> for String {
    fn from(principal: Principal) -> Self {
        principal.to_string()
    }
}

impl TryFrom<String> for Principal {
    type Error = NameError;

    fn try_from(input: String) -> Result<Self, NameError> {
        input.parse()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(role: &str, name: &str) -> Identity {
        format!("spiffe://demo/region/us-east-1/{role}/{name}").parse().expect("an identity")
    }

    #[test]
    fn a_name_is_denied_in_every_role_or_in_one() {
        let denial = Denial { reason: "stolen".to_owned(), by: "ada".to_owned(), at: Timestamp::default() };
        let principals = ["ann", "agent/use1-a"].map(|principal| principal.parse::<Principal>().expect("a holder"));
        let denied: DenyList = principals.into_iter().map(|principal| (principal, denial.clone())).collect();
        for (role, name, refused) in [
            ("operator", "ann", true),
            ("admin", "ann", true),
            ("agent", "use1-a", true),
            ("operator", "use1-a", false),
            ("operator", "anna", false),
        ] {
            assert_eq!(refusal(&denied, &identity(role, name)).is_some(), refused, "{role} {name}");
        }
    }

    #[test]
    fn a_principal_reads_back_as_it_was_written() {
        for text in ["ann", "coordinator/coordinator-2"] {
            assert_eq!(text.parse::<Principal>().expect("a holder").to_string(), text);
        }
        for bad in ["", "/", "king/ann", "agent/", "agent/a/b", "Ann Lee"] {
            assert!(bad.parse::<Principal>().is_err(), "{bad:?} must be refused");
        }
    }
}
