//! `ExportAudit` returns the chain up to the index that was applied at the time of the request. `EraseAudit` removes
//! the content of records.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::StreamExt;
use mesh_core::apply::ERASED_AT_ONCE;
use mesh_core::auth::{Identity, erase_subject};
use mesh_core::model::ids::RunId;
use mesh_core::state::Command;
use mesh_proto::v1;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status};

use super::route::{self, Asked, Route, pass_on_stream};
use super::{StreamOf, approvals};
use crate::node::Node;
use crate::refusal;
use crate::store::machine::decode_command;

/// The number of records read from the store at a time, and queued for the reader.
const PAGE: usize = 64;

pub async fn export_audit(
    node: &Arc<Node>,
    asked: Asked<v1::ExportAuditRequest>,
) -> Result<Response<StreamOf<v1::AuditRecord>>, Status> {
    match route::route(node, asked.passed_on).await? {
        Route::There(mut leader) => {
            let records = leader.export_audit(pass_on_stream(&asked.caller, asked.body)).await?.into_inner();
            let draining = node.draining.clone();
            Ok(Response::new(Box::pin(records.take_until(draining.cancelled_owned()))))
        }
        Route::Here => {
            let last = *node.replica.applied().borrow();
            let (records, stream) = mpsc::channel(PAGE);
            tokio::spawn(export(Arc::clone(node), asked.body.from_index, last, records));
            Ok(Response::new(Box::pin(ReceiverStream::new(stream))))
        }
    }
}

async fn export(node: Arc<Node>, mut from: u64, last: u64, records: mpsc::Sender<Result<v1::AuditRecord, Status>>) {
    loop {
        let page = match node.replica.audit(from, PAGE).await {
            Ok(page) => page,
            Err(error) => {
                let _ = records.send(Err(refusal::from_consensus(&error))).await;
                return;
            }
        };
        let full = page.len() == PAGE;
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
    if records.len() > ERASED_AT_ONCE {
        return Err(Status::invalid_argument(format!("at most {ERASED_AT_ONCE} records are erased at once")));
    }
    let mut runs = BTreeSet::new();
    for index in &records {
        let found = node.replica.audit(*index, 1).await.map_err(|error| refusal::from_consensus(&error))?;
        let record = found.into_iter().find(|record| record.index == *index);
        let record = record.ok_or_else(|| Status::not_found(format!("the audit has no record {index}")))?;
        check_is_replaced(node, &record)?;
        if record.kind == "start-run" && !record.refused {
            runs.insert(RunId::new(record.run).map_err(|error| Status::internal(error.to_string()))?);
        }
    }
    let approvals = approvals::check_all(node, request.approvals, &erase_subject(&records))?;
    let gone = runs.iter().map(ToString::to_string).collect();
    refusal::commit(node, Command::Erase { records, runs, approvals, by: caller.to_string() }).await?;
    Ok(v1::EraseAuditResponse { runs: gone })
}

/// Refuses to erase the manifest that is in force, because the state would still hold it.
fn check_is_replaced(node: &Node, record: &v1::AuditRecord) -> Result<(), Status> {
    let Ok((_, Command::ApplyManifest { manifest, source, .. })) = decode_command(&record.command) else {
        return Ok(());
    };
    let service = manifest.service;
    let in_force = |fleet: &mesh_core::state::Fleet| fleet.services.get(&service).is_some_and(|it| it.source == source);
    match node.replica.with_fleet(in_force) {
        true => Err(Status::failed_precondition(format!(
            "record {} has the manifest of {service} that is in force: apply one without the secret first",
            record.index
        ))),
        false => Ok(()),
    }
}
