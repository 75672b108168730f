//! The form of the journal's records on disk (`mesh.v1.JournalRecord`).

use std::time::Duration;

use mesh_core::agent::journal::{EmergencyRecord, IntentId, JournalEvent, JournalRecord};
use mesh_core::lease::holder::Promise;
use mesh_core::model::ids::{Generation, IntentSeq, JournalId, RegionId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::job::{CallResult, Job};
use mesh_core::state::run::{Approval, Outcome};
use mesh_proto::v1;
use prost::Message;

pub fn encode(record: &JournalRecord) -> Vec<u8> {
    use v1::journal_record::Record as WireRecord;
    let on_disk = match &record.event {
        JournalEvent::Identity(id) => WireRecord::Name(v1::JournalName { id: id.0.to_vec() }),
        JournalEvent::Accepted(job) => WireRecord::Accepted(v1::Job::from(&**job)),
        JournalEvent::CallStarted { intent, before } => WireRecord::CallStarted(v1::CallStarted {
            service: intent.service.to_string(),
            intent: intent.seq.0,
            before: before.clone(),
        }),
        JournalEvent::CallEnded { intent, result } => {
            let (call_result, detail) = match result {
                CallResult::Accepted { reference } => (v1::CallResult::Accepted, reference),
                CallResult::NotApplied { reason } => (v1::CallResult::NotApplied, reason),
                CallResult::Rejected { reason } => (v1::CallResult::Rejected, reason),
                CallResult::Unknown { reason } => (v1::CallResult::Unknown, reason),
            };
            WireRecord::CallEnded(v1::CallEnded {
                service: intent.service.to_string(),
                intent: intent.seq.0,
                result: call_result.into(),
                detail: detail.clone(),
            })
        }
        JournalEvent::Outcome { intent, outcome } => WireRecord::Outcome(v1::JournalOutcome {
            service: intent.service.to_string(),
            intent: intent.seq.0,
            outcome: Some(v1::Outcome::from(outcome)),
        }),
        JournalEvent::Acknowledged { intent } => {
            WireRecord::Acknowledged(v1::OutcomeAck { service: intent.service.to_string(), intent: intent.seq.0 })
        }
        JournalEvent::MinGeneration { service, generation } => {
            WireRecord::MinGeneration(v1::MinGeneration { service: service.to_string(), generation: generation.0 })
        }
        JournalEvent::Promised { service, promise } => WireRecord::Promised(v1::Promised {
            service: service.to_string(),
            generation: promise.generation.0,
            length_ms: mesh_core::model::time::duration_millis(promise.length),
        }),
        JournalEvent::EmergencyAccepted { service, order } => WireRecord::EmergencyAccepted(v1::EmergencyAccepted {
            service: service.to_string(),
            generation: order.generation.0,
            writes: order.writes,
            approvals: order.approvals.iter().map(Into::into).collect(),
        }),
        JournalEvent::Writers { service, regions } => WireRecord::Writers(v1::Writers {
            service: service.to_string(),
            regions: regions.iter().map(RegionId::to_string).collect(),
        }),
    };
    v1::JournalRecord { at: record.at.as_millis(), record: Some(on_disk) }.encode_to_vec()
}

/// The body of one frame with all of `records`.
pub fn encode_all(records: &[JournalRecord]) -> Vec<u8> {
    if let [record] = records {
        return encode(record);
    }
    let batch = v1::JournalBatch { records: records.iter().map(encode).collect() };
    v1::JournalRecord { at: 0, record: Some(v1::journal_record::Record::Batch(batch)) }.encode_to_vec()
}

/// The records of one frame, in their order.
pub fn decode_all(body: &[u8]) -> Result<Vec<JournalRecord>, String> {
    let record = v1::JournalRecord::decode(body).map_err(|error| error.to_string())?;
    if let Some(v1::journal_record::Record::Batch(batch)) = &record.record {
        return batch.records.iter().map(|body| decode(body)).collect();
    }
    from_wire(record).map(|record| vec![record])
}

/// Errors are human-readable descriptions of the invalid record.
pub fn decode(body: &[u8]) -> Result<JournalRecord, String> {
    from_wire(v1::JournalRecord::decode(body).map_err(|error| error.to_string())?)
}

fn from_wire(record: v1::JournalRecord) -> Result<JournalRecord, String> {
    use v1::journal_record::Record as WireRecord;
    let event = match record.record.ok_or("a record is of a kind that this version does not know")? {
        WireRecord::Batch(_) => return Err("found a batch where one record was expected".to_owned()),
        WireRecord::Name(name) => {
            let id = name.id.as_slice().try_into().map_err(|_| "a journal id must have 16 bytes")?;
            JournalEvent::Identity(JournalId(id))
        }
        WireRecord::Accepted(job) => {
            JournalEvent::Accepted(Box::new(Job::try_from(job).map_err(|error| error.to_string())?))
        }
        WireRecord::CallStarted(started) => {
            JournalEvent::CallStarted { intent: intent_id(started.service, started.intent)?, before: started.before }
        }
        WireRecord::CallEnded(ended) => {
            let detail = ended.detail;
            let result = match v1::CallResult::try_from(ended.result) {
                Ok(v1::CallResult::Accepted) => CallResult::Accepted { reference: detail },
                Ok(v1::CallResult::NotApplied) => CallResult::NotApplied { reason: detail },
                Ok(v1::CallResult::Rejected) => CallResult::Rejected { reason: detail },
                Ok(v1::CallResult::Unknown) => CallResult::Unknown { reason: detail },
                Ok(v1::CallResult::Unspecified) | Err(_) => {
                    return Err(format!("call result {} is not valid", ended.result));
                }
            };
            JournalEvent::CallEnded { intent: intent_id(ended.service, ended.intent)?, result }
        }
        WireRecord::Outcome(outcome) => JournalEvent::Outcome {
            intent: intent_id(outcome.service, outcome.intent)?,
            outcome: Outcome::try_from(outcome.outcome.ok_or("an outcome record without an outcome")?)
                .map_err(|error| error.to_string())?,
        },
        WireRecord::Acknowledged(ack) => JournalEvent::Acknowledged { intent: intent_id(ack.service, ack.intent)? },
        WireRecord::Promised(promised) => JournalEvent::Promised {
            service: ServiceId::new(promised.service).map_err(|error| error.to_string())?,
            promise: Promise {
                generation: Generation(promised.generation),
                length: Duration::from_millis(promised.length_ms),
            },
        },
        WireRecord::EmergencyAccepted(ordered) => JournalEvent::EmergencyAccepted {
            service: ServiceId::new(ordered.service).map_err(|error| error.to_string())?,
            order: EmergencyRecord {
                generation: Generation(ordered.generation),
                writes: ordered.writes,
                approvals: ordered
                    .approvals
                    .into_iter()
                    .map(Approval::try_from)
                    .collect::<Result<_, _>>()
                    .map_err(|error| error.to_string())?,
            },
        },
        WireRecord::Writers(writers) => JournalEvent::Writers {
            service: ServiceId::new(writers.service).map_err(|error| error.to_string())?,
            regions: writers
                .regions
                .into_iter()
                .map(RegionId::new)
                .collect::<Result<_, _>>()
                .map_err(|error| error.to_string())?,
        },
        WireRecord::MinGeneration(min_generation) => JournalEvent::MinGeneration {
            service: ServiceId::new(min_generation.service).map_err(|error| error.to_string())?,
            generation: Generation(min_generation.generation),
        },
    };
    Ok(JournalRecord { at: Timestamp::from_millis(record.at), event })
}

pub fn intent_id(service: String, seq: u64) -> Result<IntentId, String> {
    let service = ServiceId::new(service).map_err(|error| error.to_string())?;
    Ok(IntentId { service, seq: IntentSeq(seq) })
}
