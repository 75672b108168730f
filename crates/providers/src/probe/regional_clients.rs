//! CloudWatch clients of every probed region, with short deadlines: any of them may be down.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use aws_config::SdkConfig;
use mesh_core::model::ids::RegionId;

use crate::aws::cloudwatch::CloudWatch;
use crate::aws::error::ReadError;
use crate::probe_error::ProbeError;

/// Clients of this many regions are kept.
const REGIONS_MAX: usize = 32;

#[derive(Debug)]
pub(crate) struct RegionalClients {
    config: SdkConfig,
    period_s: u32,
    call_timeout: Duration,
    clients: Mutex<BTreeMap<RegionId, CloudWatch>>,
}

impl RegionalClients {
    pub(crate) fn new(config: SdkConfig, period_s: u32, call_timeout: Duration) -> Self {
        Self { config, period_s, call_timeout, clients: Mutex::default() }
    }

    pub(crate) fn cloudwatch(&self, region: &RegionId) -> CloudWatch {
        let mut clients = self.clients.lock().unwrap_or_else(PoisonError::into_inner);
        if clients.len() >= REGIONS_MAX && !clients.contains_key(region) {
            clients.clear();
        }
        let client = clients
            .entry(region.clone())
            .or_insert_with(|| CloudWatch::cross_region(&self.config, region, self.period_s, self.call_timeout));
        client.clone()
    }
}

/// A failed read from AWS is no evidence about the target, because the control plane can fail while the resource works.
pub(super) fn read_failure(error: ReadError) -> ProbeError {
    ProbeError::prober(error.reason())
}
