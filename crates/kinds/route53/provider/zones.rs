//! Other zones that answer for a name: a public one that resolvers are led to instead, or a private one inside its VPCs. Route 53
//! accepts a change in any zone, so only DNS shows whether clients will see it.
//!
//! Only [`Remark::AnsweredFrom`] is proof. Every other remark is a doubt, and a doubt never stops a failover: it
//! keeps the service from being armed.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use hickory_proto::rr::RecordType;
use mesh_core::diagnostics::Zone;
use mesh_core::model::ids::Token;
use mesh_provider_api::records::{normal_name, token_name};
use mesh_providers::aws::error::ReadError;
use mesh_providers::aws::lists::Listed;
use mesh_providers::dns::Resolver;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

use super::client::Route53;
use crate::dns::provider::check::is_within;
use crate::dns::provider::remark::Remark;
use crate::dns::provider::zone::{Listing, ZoneSeen};

/// How long the list of zones is cached. The checks of one failover share it, because Route 53 allows an account only
/// five requests per second.
const KEPT_FOR: Duration = Duration::from_secs(60);

/// A cache of the account's hosted zones.
#[derive(Default)]
pub(crate) struct Zones(Mutex<Option<(Instant, Listed<Zone>)>>);

/// One name in the zone that the manifest names.
pub(crate) struct Name<'a> {
    pub zone_id: &'a str,
    pub zone: &'a ZoneSeen,
    pub record: &'a str,
    pub listing: &'a Listing,
}

impl Zones {
    /// Checks for other zones. A query that is not answered by `deadline` results in a doubt.
    pub(crate) async fn look(
        &self,
        route53: &Route53,
        resolver: &Resolver,
        name: &Name<'_>,
        deadline: Instant,
    ) -> Vec<Remark> {
        let asker = Asker { route53, resolver, deadline };
        let (covering, shown) = tokio::join!(asker.in_time(self.covering(route53, name)), asker.shown(name));
        let (others, gap) = covering.unwrap_or_else(|error| (Vec::new(), Some(Remark::Unread(error))));
        let is_public = |zone: &&Zone| !zone.private && !name.zone.is_private;
        let mut remarks = Vec::new();
        if let Some(shown) = shown {
            // Resolvers prefer a zone with a longer name, and ask only one of two zones with the same name.
            let is_rival = |zone: &&Zone| zone.name.len() >= name.zone.name.len();
            let mut rivals: Vec<Zone> = others.iter().filter(is_public).filter(is_rival).cloned().collect();
            rivals.sort_by_key(|zone| Reverse(zone.name.len()));
            let is_hidden = gap.is_some() || others.iter().any(|zone| zone.private);
            remarks.extend(match asker.answering(name, &shown, &rivals).await {
                Ok(Some(proof)) => Some(proof),
                Ok(None) => doubt(shown.is_own(name), rivals, is_hidden),
                Err(_) => doubt(shown.has_token(name).filter(|is_shown| *is_shown), rivals, is_hidden),
            });
        }
        let other_horizons: Vec<&Zone> = others.iter().filter(|zone| !is_public(zone)).collect();
        for zone in other_horizons {
            match asker.in_time(route53.list(&zone.id, name.record)).await {
                Ok(found) if found.sets.is_empty() && found.foreign.is_empty() => {}
                Ok(found) => remarks.push(Remark::AlsoIn { zone: zone.clone(), has_token: !found.tokens.is_empty() }),
                Err(error) => {
                    remarks.push(Remark::Unread(error));
                    break;
                }
            }
        }
        remarks.extend(gap);
        remarks
    }

    /// The other zones that cover the name, and a remark if the list may be incomplete.
    async fn covering(&self, route53: &Route53, name: &Name<'_>) -> Result<(Vec<Zone>, Option<Remark>), ReadError> {
        let mut kept = self.0.lock().await;
        let fresh = match kept.take().filter(|(at, _)| at.elapsed() < KEPT_FOR) {
            Some(fresh) => fresh,
            None => (Instant::now(), route53.zones().await?),
        };
        let (_, Listed { items, more }) = kept.insert(fresh);
        let covers = |zone: &&Zone| zone.id != name.zone_id && is_within(name.record, &zone.name);
        Ok((items.iter().filter(covers).cloned().collect(), more.then_some(Remark::Cut(items.len()))))
    }
}

/// `is_own`: do resolvers answer from the manifest's zone? `None`: they could not be asked. `is_hidden`: a private
/// zone may answer the agent instead.
fn doubt(is_own: Option<bool>, rivals: Vec<Zone>, is_hidden: bool) -> Option<Remark> {
    match (is_own, rivals.is_empty()) {
        (Some(true), _) | (None, true) => None,
        (Some(false), true) => (!is_hidden).then_some(Remark::NotShown),
        (Some(false) | None, false) => Some(Remark::Undecided { zones: rivals }),
    }
}

/// What resolvers answer. A field is `None` if no resolver answered.
struct Shown {
    /// The token's values. Empty, and not queried, while the zone has no token.
    tokens: Option<BTreeSet<String>>,
    /// The NS records of the zone's name.
    servers: Option<BTreeSet<String>>,
}

impl Shown {
    fn has_token(&self, name: &Name<'_>) -> Option<bool> {
        let shown = self.tokens.as_ref()?;
        let mut own = name.listing.tokens.iter().flat_map(|token| &token.values);
        Some(own.any(|value| shown.contains(value.trim_matches('"'))))
    }

    fn is_own(&self, name: &Name<'_>) -> Option<bool> {
        if self.has_token(name)? {
            return Some(true);
        }
        // Resolvers may cache the previous token for a minute.
        let has_older = self.tokens.iter().flatten().any(|value| value.parse::<Token>().is_ok());
        let is_delegated = !self.servers.as_ref()?.is_disjoint(&name.zone.name_servers);
        Some(is_delegated && (has_older || name.listing.tokens.is_empty()))
    }
}

struct Asker<'a> {
    route53: &'a Route53,
    resolver: &'a Resolver,
    deadline: Instant,
}

impl Asker<'_> {
    /// `None` for a private zone: nothing is delegated to it.
    async fn shown(&self, name: &Name<'_>) -> Option<Shown> {
        if name.zone.is_private {
            return None;
        }
        let tokens = async {
            // Do not query a token that does not exist yet: resolvers would cache the negative answer.
            match name.listing.tokens.is_empty() {
                true => Some(BTreeSet::new()),
                false => self.values(&normal_name(&token_name(name.record)), RecordType::TXT).await.ok(),
            }
        };
        let (tokens, servers) = tokio::join!(tokens, self.values(&name.zone.name, RecordType::NS));
        Some(Shown { tokens, servers: servers.ok() })
    }

    /// The rival that resolvers are proven to ask. `rivals`: longest name first.
    async fn answering(&self, name: &Name<'_>, shown: &Shown, rivals: &[Zone]) -> Result<Option<Remark>, ReadError> {
        let Some(is_token_shown) = shown.has_token(name) else { return Ok(None) };
        for zone in rivals {
            let led_to = self.values(&zone.name, RecordType::NS).await?;
            let is_own = zone.name == name.zone.name && !led_to.is_disjoint(&name.zone.name_servers);
            if led_to.is_empty() || is_own {
                continue;
            }
            if !led_to.is_subset(&self.in_time(self.route53.zone(&zone.id)).await?.name_servers) {
                continue;
            }
            let has_token = !self.in_time(self.route53.list(&zone.id, name.record)).await?.tokens.is_empty();
            // A zone's NS records can be a copy of another's. If resolvers show a token that only the manifest's zone
            // has, the NS records prove nothing.
            return Ok((has_token || !is_token_shown).then(|| Remark::AnsweredFrom { zone: zone.clone(), has_token }));
        }
        Ok(None)
    }

    async fn values(&self, name: &str, kind: RecordType) -> Result<BTreeSet<String>, ReadError> {
        let asked =
            async { self.resolver.values(name, kind).await.map_err(|trouble| ReadError::Unreadable(trouble.into())) };
        Ok(self.in_time(asked).await?.into_iter().collect())
    }

    async fn in_time<T>(&self, read: impl Future<Output = Result<T, ReadError>>) -> Result<T, ReadError> {
        let late = |_| ReadError::Unreadable("the zones were not read in time".to_owned());
        timeout_at(self.deadline, read).await.map_err(late)?
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dns::provider::zone::TxtSet;

    #[test]
    fn resolvers_answer_from_a_zone_if_they_show_its_token_or_its_servers_and_an_older_token() {
        let zone = ZoneSeen { name_servers: ["ns-1.example".to_owned()].into(), ..ZoneSeen::default() };
        let token = TxtSet { ttl_seconds: 60, values: vec!["\"7.1\"".to_owned()], is_simple: true };
        let listing = Listing { tokens: vec![token], ..Listing::default() };
        let name = Name { zone_id: "Z1", zone: &zone, record: "api.example.com", listing: &listing };
        let is_own = |token: Option<&str>, server: &str| {
            let tokens = Some(token.iter().map(|token| (*token).to_owned()).collect());
            Shown { tokens, servers: Some([server.to_owned()].into()) }.is_own(&name)
        };
        assert_eq!(is_own(Some("7.1"), "ns.vanity.example"), Some(true));
        assert_eq!(is_own(Some("6.1"), "ns-1.example"), Some(true), "a resolver has kept the token before");
        assert_eq!(is_own(None, "ns-1.example"), Some(false), "the name is delegated further");
        assert_eq!(is_own(Some("6.1"), "ns-2.example"), Some(false));
        assert_eq!(Shown { tokens: None, servers: None }.is_own(&name), None);
    }

    #[test]
    fn several_public_zones_that_dns_does_not_tell_apart_are_a_doubt() {
        let twin = || vec![Zone::default()];
        assert!(doubt(Some(true), twin(), false).is_none());
        assert!(matches!(doubt(None, twin(), false), Some(Remark::Undecided { .. })));
        assert!(matches!(doubt(Some(false), Vec::new(), false), Some(Remark::NotShown)));
        assert!(doubt(Some(false), Vec::new(), true).is_none(), "a private zone answers the agent");
        assert!(doubt(None, Vec::new(), false).is_none());
    }
}
