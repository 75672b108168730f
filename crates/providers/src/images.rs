//! Warns about images from another region's registry. If that region is lost, the standby cannot start anything.

use std::collections::{BTreeMap, BTreeSet};

use mesh_core::model::aws::ecr;
use mesh_core::model::ids::RegionId;
use mesh_core::model::problem::Problem;

/// Regions whose registries these images come from.
pub fn regions<'a>(images: impl Iterator<Item = &'a str>) -> BTreeSet<String> {
    images.filter_map(ecr::region_of).map(str::to_owned).collect()
}

/// Warns about images from other regions. `workloads` lists the workloads in `local_region`, each with the regions of its images.
pub fn cross_region_warnings<'a>(
    workloads: impl Iterator<Item = (&'a str, &'a BTreeSet<String>)>,
    local_region: &RegionId,
) -> Vec<Problem> {
    let mut by_region: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (name, regions) in workloads {
        for region in regions.iter().filter(|region| *region != local_region.as_str()) {
            by_region.entry(region).or_default().push(name);
        }
    }
    let warning = |(region, names): (&str, Vec<&str>)| {
        Problem::new(
            format!(
                "the images of {} come from the registry of {region}: if that region is lost, nothing new starts \
                 here",
                names.join(", ")
            ),
            format!(
                "replicate them (aws ecr put-replication-configuration), and name the registry of {local_region} here"
            ),
        )
    };
    by_region.into_iter().map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_that_are_lost_with_another_region_are_named() {
        let local_region = RegionId::new("us-west-2").expect("a region");
        let image = |region: &str| regions([format!("1.dkr.ecr.{region}.amazonaws.com/api").as_str()].into_iter());
        let (far, near, public) = (image("us-east-1"), image("us-west-2"), regions(["nginx"].into_iter()));
        let all = [("api", &far), ("worker", &near), ("proxy", &public)];
        let warnings = cross_region_warnings(all.into_iter(), &local_region);
        assert!(
            matches!(warnings.as_slice(), [warning] if warning.message.contains("of api come from the registry of us-east-1")),
            "{warnings:?}"
        );
    }
}
