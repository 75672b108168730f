//! The warnings of a failback. A person confirms it before its target is a replica, when the replica check cannot run yet.

use mesh_core::kinds::postgres::PostgresInstance;
use mesh_core::model::problem::Problem;
use mesh_core::plan::job::{ResourceObservation, WARNINGS};
use serde_json::json;

use super::PostgresProvider;
use super::primary_info::PrimaryInfo;
use super::promotion_info::format_first;

impl PostgresProvider {
    /// The dry run of a rejoin that could start.
    pub(super) async fn preview_failback(
        &self,
        target: &PostgresInstance,
        source: &PostgresInstance,
    ) -> ResourceObservation {
        let is_replica = matches!(self.state_if_up(target).await, Ok(Some(state)) if state.streaming);
        let primary = if is_replica { None } else { self.primary_info(target, source).await };
        let found = primary.map(|primary| warnings(&primary, source)).unwrap_or_default();
        ResourceObservation::Ready { before: json!({ WARNINGS: found }).to_string() }
    }
}

fn warnings(primary: &PrimaryInfo, source: &PostgresInstance) -> Vec<Problem> {
    let slots = (!primary.logical_slots.is_empty()).then(|| {
        format!(
            "a failback loses the logical slots {}, unless they are synchronized first",
            format_first(primary.logical_slots.iter())
        )
    });
    let standbys = (primary.standbys.len() >= source.members().len()).then(|| {
        let effect = if source.demotes() { "get no new rows until a reprotect" } else { "refuse all sessions" };
        format!("after a failback, the standbys {} {effect}", format_first(primary.standbys.iter()))
    });
    let synchronous = (!primary.synchronous_standby_names.is_empty())
        .then(|| "a failback suspends synchronous replication until the next reprotect".to_owned());
    let hint = "for exact checks, run `meshctl service reprotect` before the failback";
    [slots, standbys, synchronous].into_iter().flatten().map(|message| Problem::new(message, hint)).collect()
}
