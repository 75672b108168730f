//! The cluster version that every coordinator supports is committed.

use crate::apply::{ApplyResult, StateChange, conflict};
use crate::state::{ClusterState, Reply};

impl ClusterState {
    pub(crate) fn raise_cluster_version(&mut self, version: u32) -> ApplyResult {
        if version <= self.cluster_version {
            return Err(conflict(format!("the mesh has cluster version {} already", self.cluster_version)));
        }
        self.cluster_version = version;
        let text = format!("every coordinator supports cluster version {version}");
        Ok(StateChange { reply: Reply::Ok, touched: Vec::new(), text })
    }
}
