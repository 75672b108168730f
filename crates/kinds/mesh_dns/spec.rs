//! Names for which the agents are the name servers.

use mesh_model::ids::ServiceId;

use crate::dns::{DnsProvider, DnsStep, RecordSet, RoutingMechanism, TrafficRecord, plain};
use crate::problems::Problems;
use crate::{ResourceStep, ServiceContext};

pub struct MeshDns;

impl DnsProvider for MeshDns {
    fn display_name(&self) -> &'static str {
        "the zone's server"
    }

    fn mechanism(&self) -> RoutingMechanism {
        RoutingMechanism::AgentAnswers
    }

    fn check(&self, context: &ServiceContext<'_>, name: &TrafficRecord, path: &str, problems: &mut Problems) {
        plain::check(context, name, path, problems);
    }

    fn preflight_step(&self, zone: String, record: String, sets: Vec<RecordSet>) -> ResourceStep {
        DnsStep::MeshDnsCheck { zone, record, sets }.into()
    }

    fn publish(&self, zone: String, record: String, sets: Vec<RecordSet>) -> ResourceStep {
        DnsStep::MeshDnsAnswer { zone, record, sets }.into()
    }

    fn create_token(&self, _: String, _: String) -> Option<ResourceStep> {
        None
    }

    fn weights_unsupported_reason(&self, _: &ServiceId, _: &TrafficRecord) -> Option<String> {
        None
    }
}
