//! Amazon Route 53, which moves a name in one of two ways.

use mesh_model::aws::partition;
use mesh_model::ids::{NameError, RegionId, ServiceId};

use crate::dns::{DnsProvider, DnsSetup, DnsStep, RecordSet, RoutingMechanism, TrafficRecord};
use crate::problems::Problems;
use crate::terraform::TerraformResource;
use crate::{Arn, IamStatement, Permissions, ResourceStep, ServiceContext};

mod check;
mod private_checks;
mod setup;
mod terraform;

pub use private_checks::private_check_commands;
pub use setup::{failover_sets, is_private, url};

/// Seconds between two requests of one health checker: the shorter of the two intervals that Route 53 offers.
pub const REQUEST_INTERVAL_S: i32 = 10;
/// The consecutive answers that change a health check's status: Route 53's default.
pub const FAILURE_THRESHOLD: i32 = 3;

/// A move changes the record sets, which needs the control plane.
pub struct RecordRouting;

/// A move changes what the agents answer to the health checks of failover record sets.
pub struct HealthCheckRouting;

impl DnsProvider for RecordRouting {
    fn display_name(&self) -> &'static str {
        "Route 53"
    }

    fn mechanism(&self) -> RoutingMechanism {
        RoutingMechanism::ZoneUpdate
    }

    /// The rules for all names are those of Route 53.
    fn check(&self, _: &ServiceContext<'_>, _: &TrafficRecord, _: &str, _: &mut Problems) {}

    fn preflight_step(&self, zone_id: String, record: String, sets: Vec<RecordSet>) -> ResourceStep {
        DnsStep::Route53Check { zone_id, record, sets }.into()
    }

    fn publish(&self, zone_id: String, record: String, sets: Vec<RecordSet>) -> ResourceStep {
        DnsStep::Route53Replace { zone_id, record, sets }.into()
    }

    fn create_token(&self, zone_id: String, record: String) -> Option<ResourceStep> {
        Some(DnsStep::Route53CreateToken { zone_id, record }.into())
    }

    fn weights_unsupported_reason(&self, _: &ServiceId, _: &TrafficRecord) -> Option<String> {
        None
    }

    fn may_move_first(&self) -> bool {
        true
    }

    fn warning(&self, from: &RegionId) -> Option<String> {
        let control = partition::of_region(from.as_str()).global_region;
        let lost = if from.as_str() == control { ", the region this plan leaves" } else { "" };
        Some(format!(
            "changing Route 53 records needs the Route 53 control plane in {control}{lost}: while it is down, the \
             traffic steps wait"
        ))
    }

    fn terraform(&self, name: &TrafficRecord) -> Vec<TerraformResource> {
        vec![terraform::resource(name)]
    }

    fn permissions(&self, name: &TrafficRecord) -> Permissions {
        let zone = Arn { service: "route53", region: String::new(), resource: format!("hostedzone/{}", name.zone_id) };
        Permissions {
            // `meshctl doctor` checks for the table of a DNS controller that would revert the records.
            reads: &["dynamodb:DescribeTable"],
            cross_region_reads: &[
                "route53:GetChange",
                "route53:GetHealthCheck",
                "route53:GetHostedZone",
                "route53:ListHostedZones",
                "route53:ListResourceRecordSetProtections",
                "route53:ListResourceRecordSets",
            ],
            changes: vec![IamStatement {
                name: "MoveRecordsAndTheirTokens",
                actions: &["route53:ChangeResourceRecordSets"],
                resources: vec![zone],
            }],
        }
    }

    /// The name itself and its fencing token. IAM compares them with an octal code in place of the asterisk (Route 53
    /// developer guide, "Using IAM policy conditions").
    fn iam_condition(&self, name: &TrafficRecord) -> Option<(&'static str, Vec<String>)> {
        let record = name.record.replace('*', "\\052");
        Some(("route53:ChangeResourceRecordSetsNormalizedRecordNames", vec![format!("_mesh.{record}"), record]))
    }
}

impl DnsProvider for HealthCheckRouting {
    fn display_name(&self) -> &'static str {
        "Route 53"
    }

    fn mechanism(&self) -> RoutingMechanism {
        RoutingMechanism::HealthChecks
    }

    fn check(&self, context: &ServiceContext<'_>, name: &TrafficRecord, path: &str, problems: &mut Problems) {
        check::check(context, name, path, problems);
    }

    fn preflight_step(&self, zone_id: String, record: String, sets: Vec<RecordSet>) -> ResourceStep {
        DnsStep::HealthRoutingCheck { zone_id, record, sets }.into()
    }

    fn publish(&self, zone_id: String, record: String, sets: Vec<RecordSet>) -> ResourceStep {
        DnsStep::HealthRoutingSwitch { zone_id, record, sets }.into()
    }

    fn create_token(&self, zone_id: String, record: String) -> Option<ResourceStep> {
        Some(DnsStep::Route53CreateToken { zone_id, record }.into())
    }

    fn weights_unsupported_reason(&self, service: &ServiceId, name: &TrafficRecord) -> Option<String> {
        Some(format!(
            "{} follows health checks, which cannot be weighted: its traffic goes to one region at a time. Write `routing: \
             route53-records` for it, then `meshctl traffic repair {service}`, to shift it",
            name.record
        ))
    }

    fn record_sets(
        &self,
        context: &ServiceContext<'_>,
        name: &TrafficRecord,
        _: &RegionId,
    ) -> Result<Vec<RecordSet>, String> {
        Ok(failover_sets(context, name))
    }

    fn set_up(&self, context: &ServiceContext<'_>, active: &RegionId) -> Result<DnsSetup, NameError> {
        setup::set_up(context, active)
    }

    fn terraform(&self, name: &TrafficRecord) -> Vec<TerraformResource> {
        vec![terraform::resource(name)]
    }

    fn permissions(&self, name: &TrafficRecord) -> Permissions {
        let cross_region_reads = &[
            "route53:CreateHealthCheck",
            "route53:GetChange",
            "route53:GetHealthCheck",
            "route53:GetHealthCheckStatus",
            "route53:GetHostedZone",
            "route53:ListHealthChecks",
            "route53:ListHostedZones",
            "route53:ListResourceRecordSetProtections",
            "route53:ListResourceRecordSets",
        ];
        Permissions { cross_region_reads, ..RecordRouting.permissions(name) }
    }

    fn iam_condition(&self, name: &TrafficRecord) -> Option<(&'static str, Vec<String>)> {
        RecordRouting.iam_condition(name)
    }
}
