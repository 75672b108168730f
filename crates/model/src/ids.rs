//! Names and numbers that must not be confused with one another. A name is copied often and never changed: copies share it.

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Longest name accepted for anything the operator names: it fits a DNS label and a file name.
pub const NAME_LEN_MAX: usize = 63;
/// The rules of a name, as a pattern of JSON Schema.
pub const NAME_PATTERN: &str = "^[a-z0-9][a-z0-9._-]{0,62}$";

/// The schema of a `String` that follows the rules of a name.
pub type Name = StepId;

/// An invalid name, with the rule that it violates.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{kind} {input:?}: {rule}")]
pub struct NameError {
    pub kind: &'static str,
    pub input: String,
    pub rule: &'static str,
}

fn check_name(kind: &'static str, input: &str) -> Result<(), NameError> {
    let refuse = |rule| Err(NameError { kind, input: input.chars().take(NAME_LEN_MAX).collect(), rule });
    if input.is_empty() {
        return refuse("must not be empty");
    }
    if input.len() > NAME_LEN_MAX {
        return refuse("must have at most 63 characters");
    }
    let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || c == '.' || c == '_';
    if !input.chars().all(allowed) {
        return refuse("may contain only a-z, 0-9, '-', '.' and '_'");
    }
    if !input.starts_with(|c: char| c.is_ascii_alphanumeric()) {
        return refuse("must begin with a letter or a digit");
    }
    Ok(())
}

macro_rules! name {
    ($(#[$doc:meta])* $type:ident, $what:literal) => {
        $(#[$doc])*
        ///
        /// Copies share the text: each round of a leader names ten thousand agents.
        #[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
        #[serde(try_from = "String", into = "String")]
        #[schemars(extend("x-type" = "name", "pattern" = NAME_PATTERN))]
        pub struct $type(Arc<str>);

        impl $type {
            pub fn new(given: impl Into<String>) -> Result<Self, NameError> {
                let given = given.into();
                check_name($what, &given)?;
                Ok(Self(given.into()))
            }

            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl PartialOrd for $type {
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }

        impl Ord for $type {
            /// Most names that are compared are copies of one another.
            fn cmp(&self, other: &Self) -> Ordering {
                if Arc::ptr_eq(&self.0, &other.0) { Ordering::Equal } else { self.0.cmp(&other.0) }
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(&self.0)
            }
        }

        impl FromStr for $type {
            type Err = NameError;

            fn from_str(given: &str) -> Result<Self, NameError> {
                Self::new(given)
            }
        }

        impl TryFrom<String> for $type {
            type Error = NameError;

            fn try_from(given: String) -> Result<Self, NameError> {
                Self::new(given)
            }
        }

        impl From<$type> for String {
            fn from(name: $type) -> String {
                name.0.as_ref().to_owned()
            }
        }
    };
}

name!(/// An AWS region, or any site with that role.
    RegionId, "region");
name!(/// A person or a program, as its certificate names it.
    PrincipalName, "name");
name!(/// What fails over as one.
    ServiceId, "service");
name!(/// A step of a plan, unique in that plan.
    StepId, "step");
name!(/// An agent. Never reused after its record is lost.
    AgentId, "agent");
name!(/// One execution of a plan: `<service>-g<generation>`, or `<service>-w<number>` for a workflow.
    RunId, "run");
name!(/// An enrolled approval key.
    KeyId, "key");

/// Per service, one higher with every run that changes anything outside: the fencing token.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Generation(pub u64);

impl Generation {
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Number of an intent within its service; grows by one with each, across runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct IntentSeq(pub u64);

impl fmt::Display for IntentSeq {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// What a guarded record carries: the generation and intent of its last mutation, written `7.12`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Token {
    pub generation: Generation,
    pub intent: IntentSeq,
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.generation, self.intent)
    }
}

impl FromStr for Token {
    type Err = NameError;

    fn from_str(input: &str) -> Result<Self, NameError> {
        let refuse = || NameError {
            kind: "token",
            input: input.chars().take(NAME_LEN_MAX).collect(),
            rule: "must be GENERATION.INTENT, two decimal numbers",
        };
        let (generation, intent) = input.split_once('.').ok_or_else(refuse)?;
        let number = |text: &str| -> Result<u64, NameError> {
            if text.is_empty() || !text.bytes().all(|b| b.is_ascii_digit()) {
                return Err(refuse());
            }
            text.parse().map_err(|_| refuse())
        };
        Ok(Self { generation: Generation(number(generation)?), intent: IntentSeq(number(intent)?) })
    }
}

/// A SHA-256 value, shown as lower-case hex.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Hash32(pub [u8; 32]);

impl Hash32 {
    /// First 12 hex digits, for people.
    pub fn short(&self) -> String {
        self.to_string().chars().take(12).collect()
    }
}

impl fmt::Display for Hash32 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for Hash32 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Hash32 {
    type Err = NameError;

    fn from_str(input: &str) -> Result<Self, NameError> {
        let refuse = || NameError {
            kind: "hash",
            input: input.chars().take(NAME_LEN_MAX).collect(),
            rule: "must be 64 hexadecimal digits",
        };
        if input.len() != 64 || !input.is_ascii() {
            return Err(refuse());
        }
        let mut bytes = [0u8; 32];
        for (i, byte) in bytes.iter_mut().enumerate() {
            let digits = input.get(2 * i..2 * i + 2).ok_or_else(refuse)?;
            *byte = u8::from_str_radix(digits, 16).map_err(|_| refuse())?;
        }
        Ok(Self(bytes))
    }
}

impl TryFrom<String> for Hash32 {
    type Error = NameError;

    fn try_from(input: String) -> Result<Self, NameError> {
        input.parse()
    }
}

impl From<Hash32> for String {
    fn from(hash: Hash32) -> String {
        hash.to_string()
    }
}

/// Identifies an agent's journal: a random value in its first record. An agent's name is bound to one journal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct JournalId(pub [u8; 16]);

impl fmt::Display for JournalId {
    /// The first digits, for people.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().take(4).try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for JournalId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_would_not_fit_a_dns_label_is_refused() {
        assert!(ServiceId::new("shop").is_ok());
        for bad in ["", "-a", "UPPER", "a b", "a/b", &"x".repeat(64)] {
            assert!(ServiceId::new(bad).is_err(), "{bad:?} must be refused");
        }
    }

    #[test]
    fn tokens_order_by_generation_and_then_by_intent() {
        let token = |text: &str| text.parse::<Token>().expect("a token");
        assert!(token("2.1") > token("1.99"));
        assert!(token("2.2") > token("2.1"));
        assert_eq!(token("7.12").to_string(), "7.12");
        for bad in ["", "7", "7.", ".7", "+7.1", "7.1.2", "a.b"] {
            assert!(bad.parse::<Token>().is_err(), "{bad:?} must be refused");
        }
    }

    #[test]
    fn a_hash_reads_back_as_it_was_written() {
        let hash = Hash32([0xab; 32]);
        assert_eq!(hash.to_string().parse::<Hash32>(), Ok(hash));
        assert!("zz".repeat(32).parse::<Hash32>().is_err());
    }
}
