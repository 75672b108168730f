//! A DB instance and the security group of its fence in Terraform.

use mesh_model::ids::{Generation, RegionId};

use super::writer::retained_identifier;
use super::{RETAINED_SUFFIX, RdsInstance};
use crate::terraform::{
    ADDS_WRITER, DELETES_WRITER, Hazard, OPENS_FENCE, PROMOTES, Selector, TerraformResource, TerraformType,
};

const ADMITS_CLIENTS: Hazard = "open a fence";

const INSTANCE: TerraformType = TerraformType {
    name: "aws_db_instance",
    protected: &[
        ("identifier", "give the database's name to another instance"),
        ("replicate_source_db", PROMOTES),
        ("vpc_security_group_ids", OPENS_FENCE),
    ],
    ignore_changes: &["backup_retention_period", "identifier", "replicate_source_db", "vpc_security_group_ids"],
    on_create: Some(ADDS_WRITER),
    replica_attribute: Some("replicate_source_db"),
    on_delete: Some(DELETES_WRITER),
};
const FENCE_GROUP: TerraformType = TerraformType {
    protected: &[("ingress", ADMITS_CLIENTS)],
    on_delete: Some("make the next fence fail"),
    ..TerraformType::new("aws_security_group")
};
const FENCE_RULE: TerraformType =
    TerraformType { on_create: Some(ADMITS_CLIENTS), ..TerraformType::new("aws_security_group_rule") };
const FENCE_INGRESS_RULE: TerraformType = TerraformType {
    name: "aws_vpc_security_group_ingress_rule",
    protected: &[
        ("cidr_ipv4", ADMITS_CLIENTS),
        ("cidr_ipv6", ADMITS_CLIENTS),
        ("from_port", ADMITS_CLIENTS),
        ("ip_protocol", ADMITS_CLIENTS),
        ("prefix_list_id", ADMITS_CLIENTS),
        ("referenced_security_group_id", ADMITS_CLIENTS),
        ("to_port", ADMITS_CLIENTS),
    ],
    ..FENCE_RULE
};

pub(super) fn resources(region: &RegionId, instance: &RdsInstance) -> [TerraformResource; 4] {
    let region = Some(region);
    let fence = |attribute| Selector::generated(attribute, &instance.fence_security_group);
    [
        INSTANCE.select(region, Selector { is_retained, ..Selector::new("identifier", &instance.instance) }),
        FENCE_GROUP.select(region, fence("id")),
        FENCE_RULE.select(region, fence("security_group_id")).and(Selector::new("type", "ingress")),
        FENCE_INGRESS_RULE.select(region, fence("security_group_id")),
    ]
}

fn is_retained(name: &str, candidate: &str) -> bool {
    let generation = candidate.rsplit_once(RETAINED_SUFFIX).and_then(|(_, generation)| generation.parse().ok());
    generation.is_some_and(|number| retained_identifier(name, Generation(number)).eq_ignore_ascii_case(candidate))
}
