//! Lists the hosted zones and their names.

use mesh_core::diagnostics::alike::kinship;
use mesh_core::diagnostics::{Finding, Sight, Zone, ZoneName};
use mesh_providers::aws::lists::{Listed, cut};
use mesh_providers::survey::{PART_MAX, Scene, bounded, failed};
use tokio::time::Instant;

use super::client::{Route53, for_route53};

pub(super) async fn zones(scene: &Scene<'_>, wanted: bool, service: &str) -> Sight<Vec<Zone>> {
    if !wanted {
        return Sight::partial(
            Vec::new(),
            Finding::ok("route53", "is the same for all regions, and one agent reads it"),
        );
    }
    let deadline = Instant::now() + PART_MAX;
    let route53 = Route53::new(&for_route53(&scene.aws, scene.region, &scene.config.aws).await);
    let Listed { items: mut zones, more } = match bounded("route53", route53.zones()).await {
        Ok(Ok(listed)) => listed,
        Ok(Err(error)) => return Sight::partial(Vec::new(), failed("route53", error)),
        Err(finding) => return Sight::partial(Vec::new(), finding),
    };
    likest_first(&mut zones, service);
    let mut read = zones.len();
    for (at, zone) in zones.iter_mut().enumerate() {
        if Instant::now() >= deadline {
            read = at;
            break;
        }
        if zone.names.gap().is_some() {
            zone.names = names(&route53, zone, deadline).await;
        }
    }
    let gap = late(&zones, read).or_else(|| more.then(|| cut("route53", zones.len())));
    zones.truncate(read);
    Sight::new(zones, gap)
}

/// Sorts the zones most like the service's name first, because there may not be time to read them all.
fn likest_first(zones: &mut [Zone], service: &str) {
    let likeness = |zone: &Zone| zone.name.split('.').map(|label| kinship(service, label)).max();
    zones.sort_by_key(|zone| std::cmp::Reverse(likeness(zone)));
}

fn late(zones: &[Zone], read: usize) -> Option<Finding> {
    const SHOWN: usize = 3;
    let rest = zones.get(read..).filter(|rest| !rest.is_empty())?;
    let shown: Vec<&str> = rest.iter().take(SHOWN).map(|zone| zone.name.as_str()).collect();
    let more = if rest.len() > SHOWN { format!(" and {} more", rest.len() - SHOWN) } else { String::new() };
    let text = format!(
        "the records of {} of {} hosted zones were not read in time ({}{more}): Route 53 answers an account five times a second",
        rest.len(),
        zones.len(),
        shown.join(", ")
    );
    Some(Finding::unknown("route53", text, "write records of those zones by hand"))
}

async fn names(route53: &Route53, zone: &Zone, deadline: Instant) -> Sight<Vec<ZoneName>> {
    let subject = format!("route53 {}", zone.name);
    match route53.names(&zone.id, deadline).await {
        Ok(Listed { items, more }) => {
            let gap = more.then(|| cut(&subject, items.len()));
            Sight::new(items, gap)
        }
        Err(error) => Sight::partial(Vec::new(), failed(&subject, error)),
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
        likest_first(&mut all, "shop");
        assert_eq!(all.first().map(|zone| zone.name.as_str()), Some("shop.example.com"));
    }

    #[test]
    fn zones_that_were_not_read_in_time_are_named_and_never_taken_for_empty() {
        let all = zones(&["shop.example.com", "a1.example"]);
        assert!(
            late(&all, 1)
                .is_some_and(|gap| gap.text.contains("1 of 2 hosted zones") && gap.text.contains("a1.example"))
        );
        assert_eq!(late(&all, 2), None);
    }
}
