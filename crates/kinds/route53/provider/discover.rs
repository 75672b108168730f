//! Lists the hosted zones and their names.

use mesh_core::diagnostics::matching::name_match;
use mesh_core::diagnostics::{Diagnostic, ResourceListing, Zone, ZoneName};
use mesh_providers::aws::lists::{Listing, truncation_warning};
use mesh_providers::diagnostics::{DiagnosticContext, PART_TIMEOUT, read_failure, with_timeout};
use tokio::time::Instant;

use super::client::{Route53Client, for_route53};

pub(super) async fn zones(
    context: &DiagnosticContext<'_>,
    is_requested: bool,
    service: &str,
) -> ResourceListing<Vec<Zone>> {
    if !is_requested {
        return ResourceListing::partial(
            Vec::new(),
            Diagnostic::ok("route53", "is the same for all regions, and one agent reads it"),
        );
    }
    let deadline = Instant::now() + PART_TIMEOUT;
    let route53 = Route53Client::new(&for_route53(&context.aws, context.region, &context.config.aws).await);
    let Listing { items: mut zones, truncated } = match with_timeout("route53", route53.zones()).await {
        Ok(Ok(listed)) => listed,
        Ok(Err(error)) => return ResourceListing::partial(Vec::new(), read_failure("route53", error)),
        Err(diagnostic) => return ResourceListing::partial(Vec::new(), diagnostic),
    };
    sort_by_similarity(&mut zones, service);
    let mut read = zones.len();
    for (index, zone) in zones.iter_mut().enumerate() {
        if Instant::now() >= deadline {
            read = index;
            break;
        }
        if zone.names.gap().is_some() {
            zone.names = names(&route53, zone, deadline).await;
        }
    }
    let gap =
        unread_zones_warning(&zones, read).or_else(|| truncated.then(|| truncation_warning("route53", zones.len())));
    zones.truncate(read);
    ResourceListing::new(zones, gap)
}

/// Sorts the zones most like the service's name first, because there may not be time to read them all.
fn sort_by_similarity(zones: &mut [Zone], service: &str) {
    let similarity = |zone: &Zone| zone.name.split('.').map(|label| name_match(service, label)).max();
    zones.sort_by_key(|zone| std::cmp::Reverse(similarity(zone)));
}

fn unread_zones_warning(zones: &[Zone], read: usize) -> Option<Diagnostic> {
    const LISTED_MAX: usize = 3;
    let rest = zones.get(read..).filter(|rest| !rest.is_empty())?;
    let listed: Vec<&str> = rest.iter().take(LISTED_MAX).map(|zone| zone.name.as_str()).collect();
    let more = if rest.len() > LISTED_MAX { format!(" and {} more", rest.len() - LISTED_MAX) } else { String::new() };
    let text = format!(
        "the records of {} of {} hosted zones were not read in time ({}{more}): Route 53 allows an account five \
         requests per second",
        rest.len(),
        zones.len(),
        listed.join(", ")
    );
    Some(Diagnostic::unknown("route53", text, "write records of those zones by hand"))
}

async fn names(route53: &Route53Client, zone: &Zone, deadline: Instant) -> ResourceListing<Vec<ZoneName>> {
    let subject = format!("route53 {}", zone.name);
    match route53.names(&zone.id, deadline).await {
        Ok(Listing { items, truncated }) => {
            let gap = truncated.then(|| truncation_warning(&subject, items.len()));
            ResourceListing::new(items, gap)
        }
        Err(error) => ResourceListing::partial(Vec::new(), read_failure(&subject, error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn zones(names: &[&str]) -> Vec<Zone> {
        names.iter().map(|name| Zone { name: (*name).to_owned(), ..Zone::default() }).collect()
    }

    #[test]
    fn the_zone_that_is_named_like_the_service_is_read_before_all_others() {
        let mut all = zones(&["a1.example", "a2.example", "shop.example.com"]);
        sort_by_similarity(&mut all, "shop");
        assert_eq!(all.first().map(|zone| zone.name.as_str()), Some("shop.example.com"));
    }

    #[test]
    fn zones_not_read_in_time_are_reported_and_never_treated_as_empty() {
        let all = zones(&["shop.example.com", "a1.example"]);
        assert!(
            unread_zones_warning(&all, 1)
                .is_some_and(|gap| gap.text.contains("1 of 2 hosted zones") && gap.text.contains("a1.example"))
        );
        assert_eq!(unread_zones_warning(&all, 2), None);
    }
}
