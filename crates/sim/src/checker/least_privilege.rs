//! LeastPrivilege: no call outside what is declared for the agent's own region, no request that its sender's role has not,
//! and none of anybody whose certificate was denied. The tables are this file's own.

use std::collections::BTreeMap;

use mesh_core::auth::AccessRole;
use mesh_core::kinds::dns::DnsStep;
use mesh_core::kinds::postgres::PostgresStep;
use mesh_core::plan::job::Job;
use mesh_core::plan::{Action, ResourceStep};

use crate::config::{ZONE, record_of};
use crate::people::{OperatorRequest, PEOPLE};
use crate::world::World;
use crate::{Micros, SECOND};

/// A quorum check may have been in progress for this long when a denial was committed.
const DENIAL_GRACE: Micros = 4 * SECOND;

/// Whose certificates were denied, and when.
pub type Denials = BTreeMap<String, Micros>;

/// What each role may ask for, by the end of the RPC's name.
const ALLOWED: [(AccessRole, &[&str]); 3] = [
    (AccessRole::Viewer, &["Operator/GetStatus", "Operator/Diagnose"]),
    (AccessRole::Approver, &["Operator/GetStatus", "Operator/Diagnose", "Operator/Approve"]),
    (
        AccessRole::Admin,
        &[
            "Operator/GetStatus",
            "Operator/Diagnose",
            "Operator/ApplyManifest",
            "Operator/SetEnabled",
            "Operator/RetireAgent",
            "Operator/DenyIdentity",
            "Operator/StartRun",
            "Operator/ControlRun",
            "Operator/Approve",
            "Operator/EnrollKey",
            "Operator/RevokeKey",
            "Operator/ChangeMembership",
            "Operator/Freeze",
            "Operator/Unfreeze",
            "Operator/Acknowledge",
        ],
    ),
];

impl World {
    pub fn check_request(&mut self, request: &OperatorRequest, allowed: bool) {
        let role = PEOPLE[request.person].role;
        let expected = ALLOWED
            .iter()
            .find(|(existing, _)| *existing == role)
            .is_some_and(|(_, rpcs)| rpcs.iter().any(|rpc| request.path.strip_prefix("/mesh.v1.") == Some(rpc)));
        if !expected {
            self.record_coverage("somebody asked for what they may not");
        }
        if allowed != expected {
            self.record_violation("LeastPrivilege", format!("{role} requested {}: allowed is {allowed}", request.path));
        }
    }

    /// A node serves a caller whose certificate contains `name`. A recently deposed leader may not have received the
    /// denial.
    pub fn check_denied(&mut self, node: usize, name: &str) {
        let was_denied = self.checker.denied.get(name).is_some_and(|denied| self.now > *denied + DENIAL_GRACE);
        if was_denied && self.leader() == Some(node) {
            self.record_violation("LeastPrivilege", format!("{name} is served, and the certificate was denied"));
        }
    }

    /// Do agents connect to whatever host a draft names?
    pub fn check_diagnostics(&mut self, person: usize, connects: bool) {
        let role = PEOPLE[person].role;
        if connects && role != AccessRole::Admin {
            self.record_violation("LeastPrivilege", format!("agents connect wherever a {role} wants"));
        }
    }

    /// A proxy of the region rejects writers. Checks whether an agent that it reaches would permit writes.
    pub fn check_denial_of_service(&mut self, region: usize) {
        let is_saturated = self.cloud.servers[region].clients > 0;
        if is_saturated && self.agents_in(region).iter().any(|agent| self.permits_writes(*agent)) {
            let text = format!("clients that only reach the lease endpoint have blocked writes in region {region}");
            self.record_violation("LeastPrivilege", text);
        }
    }

    pub fn check_declared(&mut self, agent: usize, job: &Job) {
        let own = self.agents[agent].region;
        let host = |host: &str| host == format!("pg{own}.example.com");
        let region = self.names.regions[own].as_str();
        let declared = match &job.action {
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Fence { instance, .. }))
            | Action::Resource(ResourceStep::Postgresql(PostgresStep::Unfence { instance }))
            | Action::Resource(ResourceStep::Postgresql(PostgresStep::Promote { instance, .. }))
            | Action::Resource(ResourceStep::Postgresql(PostgresStep::Rejoin { instance, .. })) => host(&instance.host),
            Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { zone_id, record, .. })) => {
                zone_id == ZONE && *record == record_of(job.service.as_str())
            }
            Action::SnsNotify { topic_arn, .. } => *topic_arn == format!("arn:aws:sns:{region}:1:oncall.fifo"),
            _ => false,
        };
        if !declared || job.region.as_str() != region {
            self.record_violation("LeastPrivilege", format!("agent {agent} of {region} called {:?}", job.action));
        }
    }
}
