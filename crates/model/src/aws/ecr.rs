//! Names of Amazon ECR's private registries: each region has its own (AWS, "Amazon ECR endpoints and quotas").

use super::partition;

/// The region of the registry that an image is pulled from: `ACCOUNT.dkr.ecr.REGION.SUFFIX/NAME:TAG`, or
/// `ACCOUNT.dkr-ecr.REGION.on.aws/…` where IPv6 is answered, too. `None` for other registries.
pub fn region_of(image: &str) -> Option<&str> {
    let (host, _) = image.split_once('/')?;
    let (account, rest) = host.split_once('.')?;
    if account.is_empty() || !account.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    if let Some(region) = rest.strip_prefix("dkr-ecr.").or_else(|| rest.strip_prefix("dkr-ecr-fips.")) {
        return region.strip_suffix(".on.aws");
    }
    let rest = rest.strip_prefix("dkr.ecr.").or_else(|| rest.strip_prefix("dkr.ecr-fips."))?;
    partition::without_suffix(rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_names_the_region_of_its_registry() {
        for (image, region) in [
            ("123456789012.dkr.ecr.us-east-1.amazonaws.com/shop/api:1.2", Some("us-east-1")),
            ("123456789012.dkr.ecr-fips.us-gov-west-1.amazonaws.com/api@sha256:00", Some("us-gov-west-1")),
            ("123456789012.dkr.ecr.cn-north-1.amazonaws.com.cn/api", Some("cn-north-1")),
            ("123456789012.dkr-ecr.eu-west-1.on.aws/api", Some("eu-west-1")),
            ("public.ecr.aws/nginx/nginx:1", None),
            ("registry.example.com/api", None),
            ("nginx", None),
        ] {
            assert_eq!(region_of(image), region, "{image}");
        }
    }
}
