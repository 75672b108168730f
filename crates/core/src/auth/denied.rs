//! Certificates that the mesh refuses although they are valid: those of retired agents, of removed coordinators, and of
//! names that an administrator denied.
//!
//! A denied name stays denied. So a coordinator that lags behind in the log refuses only names that all others refuse
//! too, and its stale state can never keep another coordinator from voting.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::{Identity, Role};
use crate::model::ids::{HolderName, NameError};
use crate::model::time::Timestamp;

/// The holder of certificates: `ann` means every certificate of that name, `agent/use1-a` only those of an agent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Holder {
    pub name: String,
    /// `None` matches any role.
    pub role: Option<Role>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Denial {
    pub reason: String,
    pub by: String,
    pub at: Timestamp,
}

pub type Denied = BTreeMap<Holder, Denial>;

impl Holder {
    pub fn of_role(role: Role, name: impl ToString) -> Self {
        Self { name: name.to_string(), role: Some(role) }
    }
}

/// Why this certificate is refused, if it is, and what to do.
pub fn refusal(denied: &Denied, identity: &Identity) -> Option<String> {
    let of = |role| denied.get(&Holder { name: identity.name.clone(), role });
    let denial = of(None).or_else(|| of(Some(identity.role)))?;
    Some(format!(
        "the certificate of {} {} is refused: {}. Issue one with another name: `meshctl admin pki issue`",
        identity.role, identity.name, denial.reason
    ))
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.role {
            Some(role) => write!(f, "{role}/{}", self.name),
            None => f.write_str(&self.name),
        }
    }
}

impl FromStr for Holder {
    type Err = NameError;

    fn from_str(given: &str) -> Result<Self, NameError> {
        let (role, name) = match given.split_once('/') {
            Some((role, name)) => (Some(role.parse()?), name),
            None => (None, given),
        };
        Ok(Self { name: HolderName::new(name)?.to_string(), role })
    }
}

impl From<Holder> for String {
    fn from(holder: Holder) -> Self {
        holder.to_string()
    }
}

impl TryFrom<String> for Holder {
    type Error = NameError;

    fn try_from(given: String) -> Result<Self, NameError> {
        given.parse()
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
        let holders = ["ann", "agent/use1-a"].map(|holder| holder.parse::<Holder>().expect("a holder"));
        let denied: Denied = holders.into_iter().map(|holder| (holder, denial.clone())).collect();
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
    fn a_holder_reads_back_as_it_was_written() {
        for text in ["ann", "coordinator/coordinator-2"] {
            assert_eq!(text.parse::<Holder>().expect("a holder").to_string(), text);
        }
        for bad in ["", "/", "king/ann", "agent/", "agent/a/b", "Ann Lee"] {
            assert!(bad.parse::<Holder>().is_err(), "{bad:?} must be refused");
        }
    }
}
