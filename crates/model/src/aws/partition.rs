//! AWS's partitions: each has accounts, endpoints and names of its own.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Partition {
    pub id: &'static str,
    /// Its regions' names begin with one of these.
    prefix: &'static str,
    pub dns_suffix: &'static str,
    /// Calls to Route 53 are signed for this region.
    pub global_region: &'static str,
}

/// A longer prefix is listed before any shorter prefix of it.
const PARTITIONS: [Partition; 8] = [
    partition("aws-us-gov", "us-gov-", "amazonaws.com", "us-gov-west-1"),
    partition("aws-cn", "cn-", "amazonaws.com.cn", "cn-northwest-1"),
    partition("aws-eusc", "eusc-", "amazonaws.eu", "eusc-de-east-1"),
    partition("aws-iso", "us-iso-", "c2s.ic.gov", "us-iso-east-1"),
    partition("aws-iso-b", "us-isob-", "sc2s.sgov.gov", "us-isob-east-1"),
    partition("aws-iso-e", "eu-isoe-", "cloud.adc-e.uk", "eu-isoe-west-1"),
    partition("aws-iso-f", "us-isof-", "csp.hci.ic.gov", "us-isof-south-1"),
    partition("aws", "", "amazonaws.com", "us-east-1"),
];

const fn partition(
    id: &'static str,
    prefix: &'static str,
    dns_suffix: &'static str,
    global_region: &'static str,
) -> Partition {
    Partition { id, prefix, dns_suffix, global_region }
}

/// The partition of a region.
pub fn of_region(region: &str) -> Partition {
    let [.., standard] = PARTITIONS;
    PARTITIONS.into_iter().find(|partition| region.starts_with(partition.prefix)).unwrap_or(standard)
}

/// A name of AWS's own without the partition's suffix and its dot.
pub(super) fn without_suffix(name: &str) -> Option<&str> {
    PARTITIONS.iter().find_map(|partition| name.strip_suffix(partition.dns_suffix)?.strip_suffix('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_region_has_the_names_and_the_signing_region_of_its_partition() {
        for (region, suffix, global) in [
            ("us-west-2", "amazonaws.com", "us-east-1"),
            ("us-gov-east-1", "amazonaws.com", "us-gov-west-1"),
            ("cn-north-1", "amazonaws.com.cn", "cn-northwest-1"),
            ("eusc-de-east-1", "amazonaws.eu", "eusc-de-east-1"),
            ("us-isob-east-1", "sc2s.sgov.gov", "us-isob-east-1"),
            ("eu-west-1", "amazonaws.com", "us-east-1"),
        ] {
            let partition = of_region(region);
            assert_eq!((partition.dns_suffix, partition.global_region), (suffix, global), "{region}");
        }
    }
}
