//! Hosted zone ids of load balancers, which an alias record has to name. AWS publishes them: "Elastic Load Balancing
//! endpoints and quotas", AWS General Reference. Nothing is concluded about a region that is not listed here.

use super::partition;

/// Region, zone of Application and Classic Load Balancers, zone of Network Load Balancers.
const ZONES: [(&str, &str, &str); 38] = [
    ("af-south-1", "Z268VQBMOI5EKX", "Z203XCE67M25HM"),
    ("ap-east-1", "Z3DQVH9N71FHZ0", "Z12Y7K3UBGUAD1"),
    ("ap-east-2", "Z02789141MW7T1WBU19PO", "Z09176273OC2HWIAUNYW"),
    ("ap-northeast-1", "Z14GRHDCWA56QT", "Z31USIVHYNEOWT"),
    ("ap-northeast-2", "ZWKZPGTI48KDX", "ZIBE1TIR4HY56"),
    ("ap-northeast-3", "Z5LXEXXYW11ES", "Z1GWIQ4HH19I5X"),
    ("ap-south-1", "ZP97RAFLXTNZK", "ZVDDRBQ08TROA"),
    ("ap-south-2", "Z0173938T07WNTVAEPZN", "Z0711778386UTO08407HT"),
    ("ap-southeast-1", "Z1LMS91P8CMLE5", "ZKVM4W9LS7TM"),
    ("ap-southeast-2", "Z1GM3OXH4ZPM65", "ZCT6FZBF4DROD"),
    ("ap-southeast-3", "Z08888821HLRG5A9ZRTER", "Z01971771FYVNCOVWJU1G"),
    ("ap-southeast-4", "Z09517862IB2WZLPXG76F", "Z01156963G8MIIL7X90IV"),
    ("ap-southeast-5", "Z06010284QMVVW7WO5J", "Z026317210H9ACVTRO6FB"),
    ("ap-southeast-6", "Z023301818UFJ50CIO0MV", "Z01392953RKV2Q3RBP0KU"),
    ("ap-southeast-7", "Z0390008CMBRTHFGWBCB", "Z054363131YWATEMWRG5L"),
    ("ca-central-1", "ZQSVJUPU6J1EY", "Z2EPGBW3API2WT"),
    ("ca-west-1", "Z06473681N0SF6OS049SD", "Z02754302KBB00W2LKWZ9"),
    ("cn-north-1", "Z1GDH35T77C1KE", "Z3QFB96KMJ7ED6"),
    ("cn-northwest-1", "ZM7IZAIOVVDZF", "ZQEIKTCZ8352D"),
    ("eu-central-1", "Z215JYRZR1TBD5", "Z3F0SRJ5LGBH90"),
    ("eu-central-2", "Z06391101F2ZOEP8P5EB3", "Z02239872DOALSIDCX66S"),
    ("eu-north-1", "Z23TAZ6LKFMNIO", "Z1UDT6IFJ4EJM"),
    ("eu-south-1", "Z3ULH7SSC9OV64", "Z23146JA1KNAFP"),
    ("eu-south-2", "Z0956581394HF5D5LXGAP", "Z1011216NVTVYADP1SSV"),
    ("eu-west-1", "Z32O12XQLNTSW2", "Z2IFOLAFXWLO4F"),
    ("eu-west-2", "ZHURV8PSTC4K8", "ZD4D7Y8KGAS4G"),
    ("eu-west-3", "Z3Q77PNBQS71R4", "Z1CMS0P5QUZ6D5"),
    ("il-central-1", "Z09170902867EHPV2DABU", "Z0313266YDI6ZRHTGQY4"),
    ("me-central-1", "Z08230872XQRWHG2XF6I", "Z00282643NTTLPANJJG2P"),
    ("me-south-1", "ZS929ML54UICD", "Z3QSRYVP46NYYV"),
    ("mx-central-1", "Z023552324OKD1BB28BH5", "Z02031231H3ID6HYJ9A7U"),
    ("sa-east-1", "Z2P70J7HTTTPLU", "ZTK26PT1VY4CU"),
    ("us-east-1", "Z35SXDOTRQ7X7K", "Z26RNL4JYFTOTI"),
    ("us-east-2", "Z3AADJGX6KTTL2", "ZLMOA37VPKANP"),
    ("us-gov-east-1", "Z166TLBEWOO7G0", "Z1ZSMQQ6Q24QQ8"),
    ("us-gov-west-1", "Z33AYJ8TM3BH4J", "ZMG1MZ2THAWF1"),
    ("us-west-1", "Z368ELLRRE2KJ0", "Z24FKFUX50B4VW"),
    ("us-west-2", "Z1H1FL5HABSF5", "Z18D5FSROUN65G"),
];

/// Besides its own name, each load balancer has one that answers IPv6, too. The AWS console writes it into aliases.
const DUALSTACK: &str = "dualstack.";

struct LoadBalancer<'a> {
    name: &'a str,
    region: &'a str,
    is_network: bool,
}

/// Reads `NAME.REGION.elb.SUFFIX`; of a Network Load Balancer, `NAME.elb.REGION.SUFFIX`.
fn parse(dns_name: &str) -> Option<LoadBalancer<'_>> {
    let bare = dns_name.trim_end_matches('.');
    let front = partition::without_suffix(bare.strip_prefix(DUALSTACK).unwrap_or(bare))?;
    let (rest, last) = front.rsplit_once('.')?;
    match (last, rest.strip_suffix(".elb")) {
        ("elb", _) => rest.rsplit_once('.').map(|(name, region)| LoadBalancer { name, region, is_network: false }),
        (region, Some(name)) => Some(LoadBalancer { name, region, is_network: true }),
        (_, None) => None,
    }
}

/// The load balancer's own name, as its DNS name blocks it: followed by a number, which AWS adds.
pub fn name_of(dns_name: &str) -> Option<&str> {
    parse(dns_name).map(|parsed| parsed.name.strip_prefix("internal-").unwrap_or(parsed.name))
}

/// How CloudWatch names a load balancer. Its metrics have the dimension `LoadBalancer`, like `app/NAME/ID`; the DNS name has
/// another id behind the name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MetricSelector<'a> {
    pub is_network: bool,
    /// The name, and perhaps `-` and an id.
    name: &'a str,
}

impl MetricSelector<'_> {
    pub fn matches_dimension(&self, dimension: &str) -> bool {
        let mut parts = dimension.split('/');
        let kind = if self.is_network { "net" } else { "app" };
        let (prefix, name) = (parts.next(), parts.next().unwrap_or_default());
        let id = self.name.strip_prefix(name).filter(|_| !name.is_empty() && prefix == Some(kind));
        id.is_some_and(|id| id.is_empty() || id.strip_prefix('-').is_some_and(|id| !id.contains('-')))
    }
}

/// `None` if this is not the name of a load balancer.
pub fn metrics_of(dns_name: &str) -> Option<MetricSelector<'_>> {
    Some(MetricSelector { is_network: parse(dns_name)?.is_network, name: name_of(dns_name)? })
}

/// The region in a load balancer's DNS name.
pub fn region_of(dns_name: &str) -> Option<&str> {
    parse(dns_name).map(|parsed| parsed.region)
}

/// The hosted zone id that an alias to this load balancer has to name. `None` if the name is not a load balancer's, or
/// its region is not listed here.
pub fn zone_of(dns_name: &str) -> Option<&'static str> {
    let LoadBalancer { region, is_network, .. } = parse(dns_name)?;
    let zones = ZONES.iter().find(|(name, _, _)| *name == region)?;
    Some(if is_network { zones.2 } else { zones.1 })
}

/// Zone of Application Load Balancers of a region.
pub fn application_zone(region: &str) -> Option<&'static str> {
    ZONES.iter().find(|(name, _, _)| *name == region).map(|(_, zone, _)| *zone)
}

/// The region whose load balancers have this zone.
pub fn region_of_zone(zone_id: &str) -> Option<&'static str> {
    ZONES
        .iter()
        .find(|(_, application, network)| *application == zone_id || *network == zone_id)
        .map(|(region, _, _)| *region)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_zone_follows_from_the_load_balancer_s_own_name() {
        assert_eq!(zone_of("shop-prod-alb.us-east-1.elb.amazonaws.com"), Some("Z35SXDOTRQ7X7K"));
        assert_eq!(zone_of("shop-prod-dr-alb.us-west-2.elb.amazonaws.com."), Some("Z1H1FL5HABSF5"));
        assert_eq!(zone_of("net-1a2b.elb.us-west-2.amazonaws.com"), Some("Z18D5FSROUN65G"));
        for other in ["d111.cloudfront.net", "elb.amazonaws.com", "x.mars-1.elb.amazonaws.com", ""] {
            assert_eq!(zone_of(other), None, "{other}");
        }
        assert_eq!(region_of("x.mars-1.elb.amazonaws.com"), Some("mars-1"));
    }

    #[test]
    fn each_partition_and_the_console_s_prefix_are_read() {
        assert_eq!(zone_of("dualstack.shop-1.us-east-1.elb.amazonaws.com"), Some("Z35SXDOTRQ7X7K"));
        assert_eq!(zone_of("shop-1.us-gov-east-1.elb.amazonaws.com"), Some("Z166TLBEWOO7G0"));
        assert_eq!(zone_of("shop-1.cn-north-1.elb.amazonaws.com.cn"), Some("Z1GDH35T77C1KE"));
        assert_eq!(zone_of("shop-1.elb.cn-north-1.amazonaws.com.cn"), Some("Z3QFB96KMJ7ED6"));
        assert_eq!(region_of("shop-1.eusc-de-east-1.elb.amazonaws.eu"), Some("eusc-de-east-1"));
    }

    #[test]
    fn standard_prefixes_are_not_part_of_the_name() {
        assert_eq!(name_of("dualstack.billing-7.us-west-2.elb.amazonaws.com."), Some("billing-7"));
        assert_eq!(name_of("internal-billing-7.us-west-2.elb.amazonaws.com"), Some("billing-7"));
        assert_eq!(name_of("billing.example.com"), None);
    }

    #[test]
    fn a_load_balancer_s_metrics_are_found_by_its_dns_name() {
        let matches =
            |dns: &str, dimension: &str| metrics_of(dns).expect("a load balancer").matches_dimension(dimension);
        let alb = "internal-shop-api-1234567890.us-east-1.elb.amazonaws.com";
        assert!(matches(alb, "app/shop-api/50dc6c495c0c9188"));
        for other in ["app/shop/50dc6c495c0c9188", "app/shop-api-1/50dc", "net/shop-api/50dc", "app", ""] {
            assert!(!matches(alb, other), "{other}");
        }
        assert!(matches("shop-1a2b.elb.us-west-2.amazonaws.com", "net/shop/1a2b"));
        assert_eq!(metrics_of("shop.example.com"), None);
    }

    #[test]
    fn a_zone_names_its_region() {
        assert_eq!(region_of_zone("Z35SXDOTRQ7X7K"), Some("us-east-1"));
        assert_eq!(region_of_zone("Z18D5FSROUN65G"), Some("us-west-2"));
        assert_eq!(region_of_zone("ZMAIP0000000000"), None);
    }

    #[test]
    fn no_zone_belongs_to_two_regions() {
        let mut all: Vec<&str> = ZONES.iter().flat_map(|(_, application, network)| [*application, *network]).collect();
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), 2 * ZONES.len());
    }
}
