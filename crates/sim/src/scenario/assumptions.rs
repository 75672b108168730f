//! Values that no manifest contains: latencies, delays and provider durations. Each has a name, a default and a
//! description.

use std::collections::BTreeMap;

use crate::rng::Rng;
use crate::{MILLI, MINUTE, Micros, SECOND};

const HOUR: Micros = 60 * MINUTE;

/// A range that is sampled uniformly on each use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Range {
    pub from: Micros,
    pub to: Micros,
}

impl Range {
    pub fn sample(self, rng: &mut Rng) -> Micros {
        rng.between(self.from, self.to)
    }
}

/// Name, default, what it is.
pub const TIMES: &[(&str, &str, &str)] = &[
    ("round-trip", "70ms", "round-trip time between two regions"),
    ("replication-lag", "50ms..1s", "until a write reaches the replicas; drawn once per run"),
    ("cloudwatch-late", "60s..120s", "until RDS publishes a lag measurement, which is timestamped by the minute"),
    ("provider-call", "50ms..200ms", "one call of a provider's API"),
    ("postgresql-promotion", "300ms..4s", "pg_promote, until the server accepts writes"),
    ("rds-promotion", "5m..10m", "PromoteReadReplica, until the instance is available"),
    ("rds-change", "10s..40s", "ModifyDBInstance, until its security groups are in place"),
    ("rds-reboot", "30s..2m", "RebootDBInstance, until it is available"),
    ("rds-caught-up", "1m..3m", "until CloudWatch shows no lag after a fence"),
    (
        "provider-switchover",
        "30s..2m",
        "a database or cache that AWS fails over, until the other region has the writer",
    ),
    ("eks-nodes", "1m..4m", "a node group, until its new nodes are ready"),
    ("kubernetes-pods", "20s..90s", "deployments, until their new pods are ready"),
    ("ecs-tasks", "30s..2m", "a service, until its new tasks run"),
    ("route53-insync", "5s..60s", "a record change, until Route 53 reports INSYNC"),
    ("health-checks", "20s..40s", "agents' answers to Route 53's health checks, until its name servers follow them"),
    ("verification", "100ms..2s", "one request of `verify`"),
    ("hook", "100ms..5s", "a custom command"),
    ("disk-sync", "2ms", "fsync of a coordinator's or an agent's disk"),
    ("fault-lasts", "24h", "until the scenario's fault is over; by default it does not end"),
];
/// The region of the third coordinator, where a manifest has only two.
pub const WITNESS: &str = "witness";
const ROUTE53: &str = "route53-answers";
const TIME_MAX: Micros = 24 * HOUR;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assumptions {
    times: BTreeMap<&'static str, Range>,
    pub witness: String,
    /// Although us-east-1, where its control plane is, may be what is lost.
    pub route53_available: bool,
}

impl Default for Assumptions {
    fn default() -> Self {
        let times = TIMES.iter().map(|(name, default, _)| (*name, range(default).expect("a default is a range")));
        Self { times: times.collect(), witness: WITNESS.to_owned(), route53_available: true }
    }
}

impl Assumptions {
    pub fn range(&self, name: &str) -> Range {
        self.times[name]
    }

    /// # Errors
    /// What is wrong with the name or the value.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        if name == WITNESS {
            value.clone_into(&mut self.witness);
            return Ok(());
        }
        if name == ROUTE53 {
            self.route53_available = match value {
                "yes" => true,
                "no" => false,
                _ => return Err(format!("{name} is yes or no, not {value:?}")),
            };
            return Ok(());
        }
        let Some((key, _, _)) = TIMES.iter().find(|(key, _, _)| *key == name) else {
            let names = TIMES.iter().map(|(key, _, _)| *key).chain([WITNESS, ROUTE53]);
            let near = super::catalog::nearest(name, names, 1).join("");
            return Err(format!("there is no assumption {name:?}; the closest is {near}"));
        };
        let parsed = range(value).filter(|range| range.to <= TIME_MAX);
        let parsed =
            parsed.ok_or_else(|| format!("{name}: {value:?} is not a time of up to 24h, like 70ms or 5m..10m"))?;
        self.times.insert(key, parsed);
        Ok(())
    }

    /// Name, value, what it is; in the order of the table.
    pub fn all(&self) -> Vec<(&'static str, String, &'static str)> {
        let times = TIMES.iter().map(|(name, _, description)| (*name, self.range(name).to_string(), *description));
        let answers = if self.route53_available { "yes" } else { "no" };
        let others = [
            (WITNESS, self.witness.clone(), "region of the third coordinator, if the manifest has only two regions"),
            (ROUTE53, answers.to_owned(), "whether Route 53's control plane stays available while us-east-1 is lost"),
        ];
        times.chain(others).collect()
    }
}

impl std::fmt::Display for Range {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.from == self.to {
            true => f.write_str(&format_time(self.from)),
            false => write!(f, "{}..{}", format_time(self.from), format_time(self.to)),
        }
    }
}

fn format_time(time: Micros) -> String {
    for (unit, name) in [(HOUR, "h"), (MINUTE, "m"), (SECOND, "s")] {
        if time >= unit && time.is_multiple_of(unit) {
            return format!("{}{name}", time / unit);
        }
    }
    format!("{}ms", time / MILLI)
}

fn range(text: &str) -> Option<Range> {
    let (from, to) = text.split_once("..").unwrap_or((text, text));
    let (from, to) = (time(from)?, time(to)?);
    (from <= to).then_some(Range { from, to })
}

fn time(text: &str) -> Option<Micros> {
    let unit = text.find(|c: char| !c.is_ascii_digit())?;
    let (number, unit) = text.split_at_checked(unit)?;
    let factor = match unit {
        "ms" => MILLI,
        "s" => SECOND,
        "m" => MINUTE,
        "h" => HOUR,
        _ => return None,
    };
    number.parse::<u64>().ok()?.checked_mul(factor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assumptions_round_trip_and_invalid_values_are_refused() {
        let mut assumptions = Assumptions::default();
        for (name, default, _) in TIMES {
            assert_eq!(assumptions.range(name).to_string(), range(default).expect("a range").to_string(), "{name}");
        }
        assert_eq!(assumptions.set("rds-promotion", "2m..90m"), Ok(()));
        assert_eq!(assumptions.range("rds-promotion"), Range { from: 2 * MINUTE, to: 90 * MINUTE });
        let error = assumptions.set("rds-promotoin", "2m").expect_err("no such name");
        assert!(error.contains("rds-promotion"), "{error}");
        for bad in ["", "5", "5m..", "10m..5m", "-1s", "1.5s", "25h", "99999999999999999999s"] {
            assert!(assumptions.set("rds-promotion", bad).is_err(), "{bad:?}");
        }
        assert!(assumptions.set("route53-answers", "perhaps").is_err());
    }
}
