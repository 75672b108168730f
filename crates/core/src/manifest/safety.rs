//! Safety rules: predicates that must pass when a run is committed, and while it is in progress. Two people can
//! override a rule only by its name.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::model::ids::Name;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SafetyRule {
    /// Its name: 1 to 32 of a-z, 0-9, '-', '.', '_'. Two people can override it by this name.
    #[schemars(with = "Name")]
    pub name: String,
    /// regions-on >= N, KIND after KIND (traffic after promotion), lag(RESOURCE) < 5s, or items-equal(RESOURCE).
    pub rule: Predicate,
    /// service: binds runs of this service. mesh: binds runs of every service of the mesh.
    #[serde(default)]
    pub scope: RuleScope,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RuleScope {
    /// Applies to runs of the service whose manifest declares it.
    #[default]
    Service,
    /// For runs of every service of the mesh.
    Mesh,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(extend("x-type" = "rule"))]
pub enum Predicate {
    /// `regions-on >= 1`: at least this number of regions are healthy, not counting the one that is being left.
    RegionsOn { min_regions: u32 },
    /// `traffic after promotion`: no step of the first kind begins before every step of the second is done. A kind is a
    /// word of [`KINDS`](crate::plan::KINDS) or the id of a step.
    After { step: String, before: String },
    /// `lag(database) < 5s`: the expected loss of this resource.
    Lag { resource: String, below: Duration },
    /// `items-equal(sessions)`, `items-equal(database, public.orders)`: the target has as many items of this table as the
    /// region that is being left. A DynamoDB resource is a table; of a database one is named.
    ItemsEqual { resource: String, table: Option<String> },
}

/// PostgreSQL cuts longer names.
const TABLE_PART_MAX: usize = 63;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{input:?} is not a rule: {hint}", hint = Predicate::HINT)]
pub struct PredicateError {
    pub input: String,
}

impl Predicate {
    pub const HINT: &str = "write `regions-on >= N`, `KIND after KIND`, `lag(RESOURCE) < 5s`, `items-equal(TABLE)` or \
                            `items-equal(DATABASE, TABLE)`";

    /// Whether the rule needs measurements, which only the leader has.
    pub const fn needs_measurements(&self) -> bool {
        match self {
            Self::RegionsOn { .. } | Self::Lag { .. } | Self::ItemsEqual { .. } => true,
            Self::After { .. } => false,
        }
    }

    /// The subject under which counts for this rule are reported as signals.
    pub fn count_subject(&self) -> Option<String> {
        match self {
            Self::ItemsEqual { resource, table: None } => Some(format!("items/{resource}")),
            Self::ItemsEqual { resource, table: Some(table) } => Some(format!("items/{resource}/{table}")),
            Self::RegionsOn { .. } | Self::After { .. } | Self::Lag { .. } => None,
        }
    }

    /// The resource whose data it is about.
    pub fn resource(&self) -> Option<&str> {
        match self {
            Self::Lag { resource, .. } | Self::ItemsEqual { resource, .. } => Some(resource),
            Self::RegionsOn { .. } | Self::After { .. } => None,
        }
    }
}

impl fmt::Display for Predicate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RegionsOn { min_regions } => write!(f, "regions-on >= {min_regions}"),
            Self::After { step, before } => write!(f, "{step} after {before}"),
            Self::Lag { resource, below } => write!(f, "lag({resource}) < {}ms", below.as_millis()),
            Self::ItemsEqual { resource, table: None } => write!(f, "items-equal({resource})"),
            Self::ItemsEqual { resource, table: Some(table) } => write!(f, "items-equal({resource}, {table})"),
        }
    }
}

impl FromStr for Predicate {
    type Err = PredicateError;

    fn from_str(input: &str) -> Result<Self, PredicateError> {
        parse(input.trim()).ok_or_else(|| PredicateError { input: input.chars().take(128).collect() })
    }
}

impl TryFrom<String> for Predicate {
    type Error = PredicateError;

    fn try_from(input: String) -> Result<Self, PredicateError> {
        input.parse()
    }
}

impl From<Predicate> for String {
    fn from(predicate: Predicate) -> Self {
        predicate.to_string()
    }
}

fn parse(text: &str) -> Option<Predicate> {
    if let Some(number) = text.strip_prefix("regions-on") {
        let min_regions = number.trim().strip_prefix(">=")?.trim().parse().ok()?;
        return Some(Predicate::RegionsOn { min_regions });
    }
    if let Some(rest) = text.strip_prefix("lag(") {
        let (resource, rest) = rest.split_once(')')?;
        let below = crate::model::time::parse_duration(rest.trim().strip_prefix('<')?.trim())?;
        return Some(Predicate::Lag { resource: name(resource)?, below });
    }
    if let Some(rest) = text.strip_prefix("items-equal(").or_else(|| text.strip_prefix("items_equal(")) {
        let inside = rest.strip_suffix(')')?;
        let (resource, table) = match inside.split_once(',') {
            Some((resource, table)) => (resource, Some(table_name(table)?)),
            None => (inside, None),
        };
        return Some(Predicate::ItemsEqual { resource: name(resource)?, table });
    }
    let (step, before) = text.split_once(" after ")?;
    let (step, before) = (name(step)?, name(before)?);
    (step != before).then_some(Predicate::After { step, before })
}

fn name(text: &str) -> Option<String> {
    let text = text.trim();
    crate::model::ids::StepId::new(text).ok().map(|name| name.to_string())
}

/// `orders` or `public.orders`, in the letters that PostgreSQL takes without quotes.
fn table_name(text: &str) -> Option<String> {
    let text = text.trim();
    let plain = |part: &str| {
        part.len() <= TABLE_PART_MAX
            && part.chars().next().is_some_and(|c| c.is_ascii_lowercase() || c == '_')
            && part.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_')
    };
    (text.split('.').count() <= 2 && text.split('.').all(plain)).then(|| text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_reads_back_as_it_was_written() {
        for (input, formatted) in [
            ("regions-on >= 2", "regions-on >= 2"),
            ("regions-on>=1", "regions-on >= 1"),
            ("traffic after promotion", "traffic after promotion"),
            ("lag(database) < 5s", "lag(database) < 5000ms"),
            ("lag(database) < 1m30s", "lag(database) < 90000ms"),
            ("lag( database )<250ms", "lag(database) < 250ms"),
            ("items_equal(sessions)", "items-equal(sessions)"),
            ("items-equal( database,public.orders )", "items-equal(database, public.orders)"),
        ] {
            let rule: Predicate = input.parse().expect("a rule");
            assert_eq!(rule.to_string(), formatted);
            assert_eq!(formatted.parse::<Predicate>(), Ok(rule));
        }
    }

    #[test]
    fn a_rule_that_would_be_read_in_two_ways_is_refused() {
        for bad in [
            "",
            "regions-on > 1",
            "regions-on >= -1",
            "lag(database) <= 5s",
            "lag(database) < 5",
            "lag() < 5s",
            "items-equal(a) or lag(b) < 1s",
            "items-equal(database, )",
            "items-equal(database, a.b.c)",
            "items-equal(database, orders; DROP TABLE orders)",
            "items-equal(database, \"Orders\")",
            "traffic after traffic",
            "after promotion",
            "a after b after c",
        ] {
            assert!(bad.parse::<Predicate>().is_err(), "{bad:?} must be refused");
        }
    }
}
