//! Names for which the agents are the name servers.

use mesh_model::ids::ServiceId;

use crate::dns::{DnsProvider, DnsStep, Mechanism, RecordSet, TrafficRecord, plain};
use crate::problems::Problems;
use crate::{Context, ResourceStep};

pub struct MeshDns;

impl DnsProvider for MeshDns {
    fn noun(&self) -> &'static str {
        "the zone's server"
    }

    fn mechanism(&self) -> Mechanism {
        Mechanism::AgentAnswers
    }

    fn check(&self, context: &Context<'_>, name: &TrafficRecord, path: &str, found: &mut Problems) {
        plain::check(context, name, path, found);
    }

    fn would_accept(&self, zone: String, record: String, sets: Vec<RecordSet>) -> ResourceStep {
        DnsStep::MeshDnsCheck { zone, record, sets }.into()
    }

    fn publish(&self, zone: String, record: String, sets: Vec<RecordSet>) -> ResourceStep {
        DnsStep::MeshDnsAnswer { zone, record, sets }.into()
    }

    fn create_token(&self, _: String, _: String) -> Option<ResourceStep> {
        None
    }

    fn refuses_weights(&self, _: &ServiceId, _: &TrafficRecord) -> Option<String> {
        None
    }
}
