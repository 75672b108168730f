//! `traffic shift`: traffic in steps.

use clap::Args;
use mesh_core::model::ids::ServiceId;

#[derive(Debug, Args)]
pub struct ShiftArgs {
    pub service: ServiceId,
    /// A region or a variant of the manifest, and its weight. Destinations that you do not name get nothing. Without
    /// any: shows the shares that are set, and where the requests really arrive.
    #[arg(value_name = "DESTINATION=WEIGHT", value_parser = parse_weight)]
    pub shares: Vec<(String, u32)>,
    /// Also show the precondition, verification and rollback of each step.
    #[arg(short, long)]
    pub verbose: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
    /// Start the run and return; `meshctl run watch` follows it.
    #[arg(long)]
    pub no_wait: bool,
}

/// `us-east-1=90`, also with `%`.
fn parse_weight(input: &str) -> Result<(String, u32), String> {
    let parsed = input.split_once('=').and_then(|(destination, weight)| {
        let weight = weight.strip_suffix('%').unwrap_or(weight).parse().ok()?;
        (!destination.is_empty()).then(|| (destination.to_owned(), weight))
    });
    parsed.ok_or_else(|| "write a destination and a whole number, for instance us-east-1=90".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_has_a_destination_and_a_whole_number() {
        assert_eq!(parse_weight("us-east-1=90"), Ok(("us-east-1".to_owned(), 90)));
        assert_eq!(parse_weight("lambda=10%"), Ok(("lambda".to_owned(), 10)));
        for bad in ["", "us-east-1", "=10", "lambda=", "lambda=ten", "lambda=-1", "lambda=0.5"] {
            assert!(parse_weight(bad).is_err(), "{bad:?}");
        }
    }
}
