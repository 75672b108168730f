//! Decides a job's next action from one listing of a name.

use mesh_core::manifest::RecordSet;
use mesh_core::model::ids::Token;
use mesh_core::model::problem::Problem;
use mesh_core::plan::job::ResourceObservation;
use mesh_provider_api::records::describe;
use serde_json::json;

use super::batch::{RecordDiff, ensure_not_empty};
use super::zone::{RecordListing, TxtSet};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    Immediate(ResourceObservation),
    /// Route 53's records are in the desired state. The step is done once all its name servers have them.
    AwaitSync {
        token: Token,
    },
}

/// `retried` means that a person saw this step refused and retried it, which adopts the records as they are.
pub(crate) fn replace(
    own_token: Token,
    record: &str,
    desired: &[RecordSet],
    listing: &RecordListing,
    retried: bool,
) -> Decision {
    if let Err(reason) = ensure_not_empty(desired) {
        return blocked(format!("{reason}: refused"));
    }
    if !listing.unsupported.is_empty() {
        return blocked(format!(
            "{record} has record sets that no manifest can restore ({}): remove or convert them first",
            listing.unsupported.join("; ")
        ));
    }
    let (set, token) = match parse_token(record, &listing.tokens) {
        Ok(Some(parsed)) => parsed,
        Ok(None) if retried => return adopt(desired, listing),
        Ok(None) => {
            return blocked(format!(
                "{record} has no fencing token, so late changes cannot be refused: create it with `meshctl \
                 traffic init` before a run, or with `meshctl run retry` in a blocked run"
            ));
        }
        Err(reason) => return blocked(reason),
    };
    if token > own_token {
        return Decision::Immediate(ResourceObservation::Superseded { current: format!("token {token} at {record}") });
    }
    let difference = RecordDiff::between(&listing.sets, desired);
    if token.generation == own_token.generation {
        return match difference.is_empty() {
            true => Decision::AwaitSync { token },
            false => blocked(format!(
                "{record} was changed by someone after this run had moved it (token {token}): {}; revert the \
                 change or decide to keep it, then retry",
                explain(&difference, ("foreign", "gone"))
            )),
        };
    }
    let note = match difference.is_empty() {
        true => "the record sets are already in the desired state; only the token is updated".to_owned(),
        false => explain(&difference, ("goes", "comes")),
    };
    let before = json!({ "token": set, "sets": listing.sets, "note": note });
    Decision::Immediate(ResourceObservation::Ready { before: before.to_string() })
}

/// The token is created by the batch that moves the records, which is refused if a token exists by then.
fn adopt(desired: &[RecordSet], listing: &RecordListing) -> Decision {
    let difference = RecordDiff::between(&listing.sets, desired);
    let note = format!("without a token, as an operator decided; {}", explain(&difference, ("goes", "comes")));
    let before = json!({ "token": null, "sets": listing.sets, "note": note });
    Decision::Immediate(ResourceObservation::Ready { before: before.to_string() })
}

pub(crate) fn create_token(record: &str, listing: &RecordListing) -> Decision {
    match parse_token(record, &listing.tokens) {
        Ok(Some((_, token))) => Decision::AwaitSync { token },
        Err(reason) => blocked(reason),
        Ok(None) if listing.sets.is_empty() && listing.unsupported.is_empty() => blocked(format!(
            "{record} has no A, AAAA or CNAME record in this zone: create its records first, or correct the manifest"
        )),
        Ok(None) => {
            let note = format!("{} record sets are adopted as they are", listing.sets.len());
            let before = json!({ "token": null, "sets": listing.sets, "foreign": listing.unsupported, "note": note });
            Decision::Immediate(ResourceObservation::Ready { before: before.to_string() })
        }
    }
}

pub(super) fn parse_token<'a>(record: &str, tokens: &'a [TxtSet]) -> Result<Option<(&'a TxtSet, Token)>, Problem> {
    let malformed = || {
        Problem::new(
            format!("the TXT record _mesh.{record} is not a single GENERATION.INTENT token: someone else modified it"),
            "restore or delete it, then run `meshctl traffic init`",
        )
    };
    match tokens {
        [] => Ok(None),
        [set] => set.token().map(|token| Some((set, token))).ok_or_else(malformed),
        _ => Err(malformed()),
    }
}

fn blocked(reason: impl Into<Problem>) -> Decision {
    Decision::Immediate(ResourceObservation::blocked(reason))
}

fn explain(difference: &RecordDiff<'_>, (surplus, missing): (&str, &str)) -> String {
    let surplus = difference.surplus.iter().map(|set| format!("{surplus}: {}", describe(set)));
    let missing = difference.missing.iter().map(|set| format!("{missing}: {}", describe(set)));
    surplus.chain(missing).collect::<Vec<_>>().join("; ")
}
