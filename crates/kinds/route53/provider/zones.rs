//! Other zones that answer for a name: a public one that resolvers are led to instead, or a private one inside its VPCs. Route 53
//! accepts a change in any zone, so only DNS shows whether clients will see it.
//!
//! Only [`ZoneIssue::AnsweredFrom`] is proof. Every other issue is unconfirmed and never stops a failover: it prevents
//! enabling the service instead.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use hickory_proto::rr::RecordType;
use mesh_core::diagnostics::Zone;
use mesh_core::model::ids::Token;
use mesh_provider_api::records::{normalize_name, token_name};
use mesh_providers::aws::error::ReadError;
use mesh_providers::aws::lists::Listing;
use mesh_providers::dns::Resolver;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

use super::client::Route53Client;
use crate::dns::provider::check::is_within;
use crate::dns::provider::zone::{RecordListing, ZoneInfo};
use crate::dns::provider::zone_issue::ZoneIssue;

/// How long the list of zones is cached. The checks of one failover share it, because Route 53 allows an account only
/// five requests per second.
const CACHE_TTL: Duration = Duration::from_secs(60);

/// A cache of the account's hosted zones.
#[derive(Default)]
pub(crate) struct ZoneCache(Mutex<Option<(Instant, Listing<Zone>)>>);

/// One name in the zone that the manifest names.
pub(crate) struct ManagedName<'a> {
    pub zone_id: &'a str,
    pub zone: &'a ZoneInfo,
    pub record: &'a str,
    pub listing: &'a RecordListing,
}

impl ZoneCache {
    /// Checks for other zones. A query that is not answered by `deadline` results in an unconfirmed issue.
    pub(crate) async fn find_conflicts(
        &self,
        route53: &Route53Client,
        resolver: &Resolver,
        name: &ManagedName<'_>,
        deadline: Instant,
    ) -> Vec<ZoneIssue> {
        let lookup = ZoneLookup { route53, resolver, deadline };
        let (covering, answers) =
            tokio::join!(lookup.with_deadline(self.covering_zones(route53, name)), lookup.resolver_answers(name));
        let (others, gap) = covering.unwrap_or_else(|error| (Vec::new(), Some(ZoneIssue::Unreadable(error))));
        let is_public = |zone: &&Zone| !zone.private && !name.zone.is_private;
        let mut issues = Vec::new();
        if let Some(answers) = answers {
            // Resolvers prefer a zone with a longer name, and query only one of two zones with the same name.
            let is_competing = |zone: &&Zone| zone.name.len() >= name.zone.name.len();
            let mut competing: Vec<Zone> = others.iter().filter(is_public).filter(is_competing).cloned().collect();
            competing.sort_by_key(|zone| Reverse(zone.name.len()));
            let is_hidden = gap.is_some() || others.iter().any(|zone| zone.private);
            issues.extend(match lookup.find_answering_zone(name, &answers, &competing).await {
                Ok(Some(proof)) => Some(proof),
                Ok(None) => ambiguity(answers.is_own_zone(name), competing, is_hidden),
                Err(_) => ambiguity(answers.has_token(name).filter(|is_visible| *is_visible), competing, is_hidden),
            });
        }
        let other_horizons: Vec<&Zone> = others.iter().filter(|zone| !is_public(zone)).collect();
        for zone in other_horizons {
            match lookup.with_deadline(route53.list(&zone.id, name.record)).await {
                Ok(listing) if listing.sets.is_empty() && listing.unsupported.is_empty() => {}
                Ok(listing) => {
                    issues.push(ZoneIssue::AlsoIn { zone: zone.clone(), has_token: !listing.tokens.is_empty() })
                }
                Err(error) => {
                    issues.push(ZoneIssue::Unreadable(error));
                    break;
                }
            }
        }
        issues.extend(gap);
        issues
    }

    /// The other zones that cover the name, and an issue if the list may be incomplete.
    async fn covering_zones(
        &self,
        route53: &Route53Client,
        name: &ManagedName<'_>,
    ) -> Result<(Vec<Zone>, Option<ZoneIssue>), ReadError> {
        let mut cache = self.0.lock().await;
        let fresh = match cache.take().filter(|(at, _)| at.elapsed() < CACHE_TTL) {
            Some(fresh) => fresh,
            None => (Instant::now(), route53.zones().await?),
        };
        let (_, Listing { items, truncated }) = cache.insert(fresh);
        let covers = |zone: &&Zone| zone.id != name.zone_id && is_within(name.record, &zone.name);
        Ok((items.iter().filter(covers).cloned().collect(), truncated.then_some(ZoneIssue::Truncated(items.len()))))
    }
}

/// `is_own_zone`: whether resolvers answer from the manifest's zone, or `None` if they could not be queried.
/// `is_hidden`: a private zone may answer the agent instead.
fn ambiguity(is_own_zone: Option<bool>, competing: Vec<Zone>, is_hidden: bool) -> Option<ZoneIssue> {
    match (is_own_zone, competing.is_empty()) {
        (Some(true), _) | (None, true) => None,
        (Some(false), true) => (!is_hidden).then_some(ZoneIssue::NotVisible),
        (Some(false) | None, false) => Some(ZoneIssue::Ambiguous { zones: competing }),
    }
}

/// What resolvers answer. A field is `None` if no resolver answered.
struct ResolverAnswers {
    /// The token's values. Empty, and not queried, while the zone has no token.
    tokens: Option<BTreeSet<String>>,
    /// The NS records of the zone's name.
    servers: Option<BTreeSet<String>>,
}

impl ResolverAnswers {
    fn has_token(&self, name: &ManagedName<'_>) -> Option<bool> {
        let answers = self.tokens.as_ref()?;
        let mut own = name.listing.tokens.iter().flat_map(|token| &token.values);
        Some(own.any(|value| answers.contains(value.trim_matches('"'))))
    }

    fn is_own_zone(&self, name: &ManagedName<'_>) -> Option<bool> {
        if self.has_token(name)? {
            return Some(true);
        }
        // Resolvers may cache the previous token for a minute.
        let has_older = self.tokens.iter().flatten().any(|value| value.parse::<Token>().is_ok());
        let is_delegated = !self.servers.as_ref()?.is_disjoint(&name.zone.name_servers);
        Some(is_delegated && (has_older || name.listing.tokens.is_empty()))
    }
}

struct ZoneLookup<'a> {
    route53: &'a Route53Client,
    resolver: &'a Resolver,
    deadline: Instant,
}

impl ZoneLookup<'_> {
    /// `None` for a private zone: nothing is delegated to it.
    async fn resolver_answers(&self, name: &ManagedName<'_>) -> Option<ResolverAnswers> {
        if name.zone.is_private {
            return None;
        }
        let tokens = async {
            // Do not query a token that does not exist yet: resolvers would cache the negative answer.
            match name.listing.tokens.is_empty() {
                true => Some(BTreeSet::new()),
                false => self.values(&normalize_name(&token_name(name.record)), RecordType::TXT).await.ok(),
            }
        };
        let (tokens, servers) = tokio::join!(tokens, self.values(&name.zone.name, RecordType::NS));
        Some(ResolverAnswers { tokens, servers: servers.ok() })
    }

    /// The competing zone that resolvers provably query. The candidates must be sorted longest name first.
    async fn find_answering_zone(
        &self,
        name: &ManagedName<'_>,
        answers: &ResolverAnswers,
        competing: &[Zone],
    ) -> Result<Option<ZoneIssue>, ReadError> {
        let Some(is_token_visible) = answers.has_token(name) else { return Ok(None) };
        for zone in competing {
            let delegation = self.values(&zone.name, RecordType::NS).await?;
            let is_own_zone = zone.name == name.zone.name && !delegation.is_disjoint(&name.zone.name_servers);
            if delegation.is_empty() || is_own_zone {
                continue;
            }
            if !delegation.is_subset(&self.with_deadline(self.route53.zone(&zone.id)).await?.name_servers) {
                continue;
            }
            let has_token = !self.with_deadline(self.route53.list(&zone.id, name.record)).await?.tokens.is_empty();
            // A zone's NS records can be a copy of another's. If resolvers show a token that only the manifest's zone
            // has, the NS records prove nothing.
            return Ok(
                (has_token || !is_token_visible).then(|| ZoneIssue::AnsweredFrom { zone: zone.clone(), has_token })
            );
        }
        Ok(None)
    }

    async fn values(&self, name: &str, kind: RecordType) -> Result<BTreeSet<String>, ReadError> {
        let query =
            async { self.resolver.values(name, kind).await.map_err(|error| ReadError::Unreadable(error.into())) };
        Ok(self.with_deadline(query).await?.into_iter().collect())
    }

    async fn with_deadline<T>(&self, read: impl Future<Output = Result<T, ReadError>>) -> Result<T, ReadError> {
        let timed_out = |_| ReadError::Unreadable("the zones were not read in time".to_owned());
        timeout_at(self.deadline, read).await.map_err(timed_out)?
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dns::provider::zone::TxtSet;

    #[test]
    fn resolvers_answer_from_a_zone_if_they_show_its_token_or_its_servers_and_an_older_token() {
        let zone = ZoneInfo { name_servers: ["ns-1.example".to_owned()].into(), ..ZoneInfo::default() };
        let token = TxtSet { ttl_seconds: 60, values: vec!["\"7.1\"".to_owned()], is_simple: true };
        let listing = RecordListing { tokens: vec![token], ..RecordListing::default() };
        let name = ManagedName { zone_id: "Z1", zone: &zone, record: "api.example.com", listing: &listing };
        let is_own_zone = |token: Option<&str>, server: &str| {
            let tokens = Some(token.iter().map(|token| (*token).to_owned()).collect());
            ResolverAnswers { tokens, servers: Some([server.to_owned()].into()) }.is_own_zone(&name)
        };
        assert_eq!(is_own_zone(Some("7.1"), "ns.vanity.example"), Some(true));
        assert_eq!(is_own_zone(Some("6.1"), "ns-1.example"), Some(true), "a resolver has kept the token before");
        assert_eq!(is_own_zone(None, "ns-1.example"), Some(false), "the name is delegated further");
        assert_eq!(is_own_zone(Some("6.1"), "ns-2.example"), Some(false));
        assert_eq!(ResolverAnswers { tokens: None, servers: None }.is_own_zone(&name), None);
    }

    #[test]
    fn public_zones_that_dns_cannot_distinguish_are_ambiguous() {
        let duplicate = || vec![Zone::default()];
        assert!(ambiguity(Some(true), duplicate(), false).is_none());
        assert!(matches!(ambiguity(None, duplicate(), false), Some(ZoneIssue::Ambiguous { .. })));
        assert!(matches!(ambiguity(Some(false), Vec::new(), false), Some(ZoneIssue::NotVisible)));
        assert!(ambiguity(Some(false), Vec::new(), true).is_none(), "a private zone answers the agent");
        assert!(ambiguity(None, Vec::new(), false).is_none());
    }
}
