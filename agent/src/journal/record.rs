//! The form of the journal's records on disk (`mesh.v1.JournalRecord`).

use std::time::Duration;

use mesh_core::agent::journal::{Event, IntentId, Ordered, Record};
use mesh_core::lease::holder::Promise;
use mesh_core::model::ids::{Generation, IntentSeq, JournalId, RegionId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::job::{CallResult, Job};
use mesh_core::state::run::{Approval, Outcome};
use mesh_proto::v1;
use prost::Message;

pub fn encode(record: &Record) -> Vec<u8> {
    use v1::journal_record::Record as On;
    let on_disk = match &record.event {
        Event::Named(id) => On::Name(v1::JournalName { id: id.0.to_vec() }),
        Event::Accepted(job) => On::Accepted(v1::Job::from(&**job)),
        Event::CallStarted { intent, before } => On::CallStarted(v1::CallStarted {
            service: intent.service.to_string(),
            intent: intent.seq.0,
            before: before.clone(),
        }),
        Event::CallEnded { intent, result } => {
            let (verdict, detail) = match result {
                CallResult::Accepted { reference } => (v1::CallVerdict::Accepted, reference),
                CallResult::NotApplied { reason } => (v1::CallVerdict::NotApplied, reason),
                CallResult::Rejected { reason } => (v1::CallVerdict::Rejected, reason),
                CallResult::Unknown { reason } => (v1::CallVerdict::Unknown, reason),
            };
            On::CallEnded(v1::CallEnded {
                service: intent.service.to_string(),
                intent: intent.seq.0,
                verdict: verdict.into(),
                detail: detail.clone(),
            })
        }
        Event::Outcome { intent, outcome } => On::Outcome(v1::JournalOutcome {
            service: intent.service.to_string(),
            intent: intent.seq.0,
            outcome: Some(v1::Outcome::from(outcome)),
        }),
        Event::Acknowledged { intent } => {
            On::Acknowledged(v1::OutcomeAck { service: intent.service.to_string(), intent: intent.seq.0 })
        }
        Event::Floor { service, generation } => {
            On::Floor(v1::Floor { service: service.to_string(), generation: generation.0 })
        }
        Event::Promised { service, promise } => On::Promised(v1::Promised {
            service: service.to_string(),
            generation: promise.generation.0,
            length_ms: mesh_core::model::time::duration_millis(promise.length),
        }),
        Event::Ordered { service, order } => On::Ordered(v1::Ordered {
            service: service.to_string(),
            generation: order.generation.0,
            writes: order.writes,
            approvals: order.approvals.iter().map(Into::into).collect(),
        }),
        Event::Writers { service, regions } => On::Writers(v1::Writers {
            service: service.to_string(),
            regions: regions.iter().map(RegionId::to_string).collect(),
        }),
    };
    v1::JournalRecord { at: record.at.as_millis(), record: Some(on_disk) }.encode_to_vec()
}

/// The body of one frame with all of `records`.
pub fn encode_all(records: &[Record]) -> Vec<u8> {
    if let [record] = records {
        return encode(record);
    }
    let batch = v1::JournalBatch { records: records.iter().map(encode).collect() };
    v1::JournalRecord { at: 0, record: Some(v1::journal_record::Record::Batch(batch)) }.encode_to_vec()
}

/// The records of one frame, in their order.
pub fn decode_all(body: &[u8]) -> Result<Vec<Record>, String> {
    let record = v1::JournalRecord::decode(body).map_err(|error| error.to_string())?;
    if let Some(v1::journal_record::Record::Batch(batch)) = &record.record {
        return batch.records.iter().map(|body| decode(body)).collect();
    }
    from_wire(record).map(|record| vec![record])
}

/// Errors say what is wrong with the record, for people.
pub fn decode(body: &[u8]) -> Result<Record, String> {
    from_wire(v1::JournalRecord::decode(body).map_err(|error| error.to_string())?)
}

fn from_wire(record: v1::JournalRecord) -> Result<Record, String> {
    use v1::journal_record::Record as On;
    let event = match record.record.ok_or("a record is of a kind that this version does not know")? {
        On::Batch(_) => return Err("found a batch where one record was expected".to_owned()),
        On::Name(name) => {
            let id = name.id.as_slice().try_into().map_err(|_| "a journal's name must have 16 bytes")?;
            Event::Named(JournalId(id))
        }
        On::Accepted(job) => Event::Accepted(Box::new(Job::try_from(job).map_err(|error| error.to_string())?)),
        On::CallStarted(started) => {
            Event::CallStarted { intent: intent_id(started.service, started.intent)?, before: started.before }
        }
        On::CallEnded(ended) => {
            let detail = ended.detail;
            let result = match v1::CallVerdict::try_from(ended.verdict) {
                Ok(v1::CallVerdict::Accepted) => CallResult::Accepted { reference: detail },
                Ok(v1::CallVerdict::NotApplied) => CallResult::NotApplied { reason: detail },
                Ok(v1::CallVerdict::Rejected) => CallResult::Rejected { reason: detail },
                Ok(v1::CallVerdict::Unknown) => CallResult::Unknown { reason: detail },
                Ok(v1::CallVerdict::Unspecified) | Err(_) => {
                    return Err(format!("call verdict {} is not valid", ended.verdict));
                }
            };
            Event::CallEnded { intent: intent_id(ended.service, ended.intent)?, result }
        }
        On::Outcome(outcome) => Event::Outcome {
            intent: intent_id(outcome.service, outcome.intent)?,
            outcome: Outcome::try_from(outcome.outcome.ok_or("an outcome record without an outcome")?)
                .map_err(|error| error.to_string())?,
        },
        On::Acknowledged(ack) => Event::Acknowledged { intent: intent_id(ack.service, ack.intent)? },
        On::Promised(promised) => Event::Promised {
            service: ServiceId::new(promised.service).map_err(|error| error.to_string())?,
            promise: Promise {
                generation: Generation(promised.generation),
                length: Duration::from_millis(promised.length_ms),
            },
        },
        On::Ordered(ordered) => Event::Ordered {
            service: ServiceId::new(ordered.service).map_err(|error| error.to_string())?,
            order: Ordered {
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
        On::Writers(writers) => Event::Writers {
            service: ServiceId::new(writers.service).map_err(|error| error.to_string())?,
            regions: writers
                .regions
                .into_iter()
                .map(RegionId::new)
                .collect::<Result<_, _>>()
                .map_err(|error| error.to_string())?,
        },
        On::Floor(floor) => Event::Floor {
            service: ServiceId::new(floor.service).map_err(|error| error.to_string())?,
            generation: Generation(floor.generation),
        },
    };
    Ok(Record { at: Timestamp::from_millis(record.at), event })
}

pub fn intent_id(service: String, seq: u64) -> Result<IntentId, String> {
    let service = ServiceId::new(service).map_err(|error| error.to_string())?;
    Ok(IntentId { service, seq: IntentSeq(seq) })
}
