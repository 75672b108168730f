//! Dynamic updates (RFC 2136) to a zone's own server: BIND, Knot DNS, PowerDNS.

use mesh_model::ids::ServiceId;

use crate::dns::{DnsProvider, DnsStep, RecordSet, RoutingMechanism, TrafficRecord, plain};
use crate::problems::Problems;
use crate::{ResourceStep, ServiceContext};

pub struct Rfc2136;

impl DnsProvider for Rfc2136 {
    fn display_name(&self) -> &'static str {
        "the zone's server"
    }

    fn mechanism(&self) -> RoutingMechanism {
        RoutingMechanism::ZoneUpdate
    }

    fn check(&self, context: &ServiceContext<'_>, name: &TrafficRecord, path: &str, problems: &mut Problems) {
        plain::check(context, name, path, problems);
    }

    fn preflight_step(&self, zone: String, record: String, sets: Vec<RecordSet>) -> ResourceStep {
        DnsStep::DnsCheck { zone, record, sets }.into()
    }

    fn publish(&self, zone: String, record: String, sets: Vec<RecordSet>) -> ResourceStep {
        DnsStep::DnsReplace { zone, record, sets }.into()
    }

    fn create_token(&self, zone: String, record: String) -> Option<ResourceStep> {
        Some(DnsStep::DnsCreateToken { zone, record }.into())
    }

    fn weights_unsupported_reason(&self, _: &ServiceId, name: &TrafficRecord) -> Option<String> {
        Some(format!(
            "{} is in zone {}, whose server does not support weights: its traffic goes to one region at a time. To shift \
             it, make it a CNAME of a name with `routing: mesh-dns` or `routing: route53-records`, and put that name \
             into the manifest instead",
            name.record, name.zone_id
        ))
    }
}
