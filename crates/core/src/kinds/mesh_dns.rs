//! Names for which the agents are the name servers.

use crate::kinds::dns::{DnsProvider, DnsStep, Mechanism, plain};
use crate::kinds::{Context, ResourceStep};
use crate::manifest::problems::Problems;
use crate::manifest::{RecordSet, TrafficRecord};
use crate::model::ids::ServiceId;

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
