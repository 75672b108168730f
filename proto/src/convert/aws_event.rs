//! Events of AWS Health.

use std::collections::BTreeMap;

use mesh_core::alerts::Kind;
use mesh_core::alerts::notification::Episode;
use mesh_core::model::ids::ServiceId;
use mesh_core::state::aws_event::{Ask, AwsEvent, AwsFacts, MISSED_MAX, MissedChannel, SentBy};

use super::notice::{episode, read_episode};
use super::prelude::*;

const NOTES: Custom<BTreeMap<ServiceId, Episode>, BTreeMap<String, v1::Episode>> = Custom {
    encode: |notes| notes.iter().map(|(service, note)| (service.to_string(), episode(Kind::Health, note))).collect(),
    decode: |wire, at| {
        PLAIN.check_len(wire.len(), at)?;
        wire.into_iter().map(|(service, note)| Ok((PLAIN.decode(service, at)?, read_episode(note, at)?.1))).collect()
    },
};

messages! {
    AwsFacts => AwsFacts { region, service, code, category, status, text, arn, possible_repeat };
    MissedChannel => MissedChannel { service, step };
    SentBy => SentBy { agent, missed: PLAIN.entries(MISSED_MAX), missed_all };
    Ask => AwsEventAsk { service, step, topic, agent };
    AwsEvent => AwsEventEntity { at, heard_in, facts, sent_by, notes: NOTES };
}
