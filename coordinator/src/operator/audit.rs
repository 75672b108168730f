//! `ExportAudit` returns the chain up to the index that was applied at the time of the request. `EraseAudit` removes
//! the content of records.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::StreamExt;
use mesh_core::apply::ERASE_BATCH_MAX;
use mesh_core::auth::{Identity, erase_subject};
use mesh_core::model::ids::RunId;
use mesh_core::state::Command;
use mesh_proto::v1;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status};

use super::route::{self, CallerRequest, Route, forward_stream};
use super::{StreamOf, approvals};
use crate::node::Node;
use crate::refusal;
use crate::store::machine::decode_command;

/// The number of records read from the store at a time, and queued for the reader.
const PAGE_SIZE: usize = 64;

pub async fn export_audit(
    node: &Arc<Node>,
    request: CallerRequest<v1::ExportAuditRequest>,
) -> Result<Response<StreamOf<v1::AuditRecord>>, Status> {
    match route::route(node, request.forwarded).await? {
        Route::Forward(mut leader) => {
            let records = leader.export_audit(forward_stream(&request.caller, request.body)).await?.into_inner();
            let draining = node.draining.clone();
            Ok(Response::new(Box::pin(records.take_until(draining.cancelled_owned()))))
        }
        Route::Local => {
            let last = *node.replica.applied().borrow();
            let (records, stream) = mpsc::channel(PAGE_SIZE);
            tokio::spawn(export(Arc::clone(node), request.body.from_index, last, records));
            Ok(Response::new(Box::pin(ReceiverStream::new(stream))))
        }
    }
}

async fn export(node: Arc<Node>, mut from: u64, last: u64, records: mpsc::Sender<Result<v1::AuditRecord, Status>>) {
    loop {
        let page = match node.replica.audit(from, PAGE_SIZE).await {
            Ok(page) => page,
            Err(error) => {
                let _ = records.send(Err(refusal::from_consensus(&error))).await;
                return;
            }
        };
        let full = page.len() == PAGE_SIZE;
        for record in page.into_iter().filter(|record| record.index <= last) {
            from = record.index.saturating_add(1);
            if records.send(Ok(record)).await.is_err() || node.draining.is_cancelled() {
                return;
            }
        }
        if !full || from > last {
            return;
        }
    }
}

pub async fn erase_audit(
    node: &Node,
    caller: &Identity,
    request: v1::EraseAuditRequest,
) -> Result<v1::EraseAuditResponse, Status> {
    let records: BTreeSet<u64> = request.indexes.into_iter().collect();
    if records.len() > ERASE_BATCH_MAX {
        return Err(Status::invalid_argument(format!("at most {ERASE_BATCH_MAX} records are erased at once")));
    }
    let mut runs = BTreeSet::new();
    for index in &records {
        let page = node.replica.audit(*index, 1).await.map_err(|error| refusal::from_consensus(&error))?;
        let record = page.into_iter().find(|record| record.index == *index);
        let record = record.ok_or_else(|| Status::not_found(format!("the audit has no record {index}")))?;
        check_is_replaced(node, &record)?;
        if record.kind == "start-run" && !record.refused {
            runs.insert(RunId::new(record.run).map_err(|error| Status::internal(error.to_string()))?);
        }
    }
    let approvals = approvals::check_all(node, request.approvals, &erase_subject(&records))?;
    let erased = runs.iter().map(ToString::to_string).collect();
    refusal::commit(node, Command::Erase { records, runs, approvals, by: caller.to_string() }).await?;
    Ok(v1::EraseAuditResponse { runs: erased })
}

/// Refuses to erase the manifest that is in force, because the state would still hold it.
fn check_is_replaced(node: &Node, record: &v1::AuditRecord) -> Result<(), Status> {
    let Ok((_, Command::ApplyManifest { manifest, source, .. })) = decode_command(&record.command) else {
        return Ok(());
    };
    let service = manifest.service;
    let is_current = |cluster: &mesh_core::state::ClusterState| {
        cluster.services.get(&service).is_some_and(|stored| stored.source == source)
    };
    match node.replica.with_cluster(is_current) {
        true => Err(Status::failed_precondition(format!(
            "record {} has the manifest of {service} that is in force: apply one without the secret first",
            record.index
        ))),
        false => Ok(()),
    }
}
