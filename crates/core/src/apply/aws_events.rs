//! An event of AWS Health: the first report notifies people, every other one is a duplicate.

use std::collections::BTreeMap;

use super::replicas::carriers;
use super::{Change, Outcome, conflict, invalid, precondition};
use crate::alerts::Kind;
use crate::alerts::notification::{self, Episode};
use crate::controller::engine::View;
use crate::model::ids::{RegionId, ServiceId};
use crate::model::time::Timestamp;
use crate::state::aws_event::{
    Ask, AwsEvent, AwsFacts, CARRIERS_MAX, EVENTS_MAX, ID_LEN_MAX, SentBy, TEXT_LEN_MAX, WORD_LEN_MAX,
};
use crate::state::{Command, Entity, Fleet, Refusal, Reply};

/// What the leader proposes when an agent of `region` reports an event.
pub fn report_of_aws_event(
    fleet: &Fleet,
    view: &View,
    region: RegionId,
    (id, facts): (String, AwsFacts),
    sent_by: Option<SentBy>,
) -> Command {
    let asks = match fleet.events.contains_key(&id) {
        true => Vec::new(),
        false => notification::first_asks(fleet, view, &notes(fleet, &id, sent_by.as_ref(), view.now)),
    };
    Command::NoteAwsEvent { id, region, facts, sent_by, asks }
}

impl Fleet {
    pub(super) fn note_aws_event(
        &mut self,
        id: &str,
        region: &RegionId,
        facts: &AwsFacts,
        sent_by: Option<&SentBy>,
        asks: &[Ask],
    ) -> Outcome {
        let now = self.now;
        check(id, facts)?;
        if let Some(known) = self.events.get(id) {
            if !known.is_news(region, sent_by) {
                return Err(conflict(format!("{region} has reported the AWS event {id} already")));
            }
            self.events.change(id, |known| {
                known.heard_in.insert(region.clone());
                if let Some(sent_by) = sent_by.filter(|_| known.sent_by.is_none()) {
                    known.record_sent_by(sent_by);
                }
            });
            let text = format!("{region} also received the AWS event {id}: nobody is notified again");
            return Ok(changed(vec![id.to_owned()], text));
        }
        let mut touched = self.make_room()?;
        let event = AwsEvent {
            at: now,
            heard_in: [region.clone()].into(),
            facts: facts.clone(),
            sent_by: sent_by.cloned(),
            notes: notes(self, id, sent_by, now),
        };
        self.events.insert(id.to_owned(), event);
        touched.push(id.to_owned());
        let mut change = changed(touched, format!("{region} reports: {}", facts.subject()));
        for Ask { service, step, topic, agent } in notification::with_room(self, asks) {
            if let Ok(asked) = self.ask_notice(service, (Kind::Health, Some(id), step), now, topic, agent) {
                change.touched.extend(asked.touched);
                change.text = format!("{}; {}", change.text, asked.text);
            }
        }
        Ok(change)
    }

    /// Removes events that are too old to be reported again. If there is still no room, removes the oldest event that
    /// people were already notified of.
    fn make_room(&mut self) -> Result<Vec<String>, Refusal> {
        let mut leaving = self.events.expired(self.now);
        if leaving.is_empty() && self.events.len() >= EVENTS_MAX {
            leaving.push(self.events.first_to_leave(self.now).cloned().ok_or_else(|| {
                precondition(format!(
                    "{EVENTS_MAX} other AWS events still wait for their notices: this one has to wait"
                ))
            })?);
        }
        for id in &leaving {
            self.events.remove(id);
        }
        Ok(leaving)
    }
}

/// The notices of a new event. Every channel gets one, however many services share it.
fn notes(fleet: &Fleet, id: &str, sent_by: Option<&SentBy>, now: Timestamp) -> BTreeMap<ServiceId, Episode> {
    let mut notes = BTreeMap::new();
    for (carrier, mut steps) in carriers(fleet, Kind::Health).into_iter().take(CARRIERS_MAX) {
        steps.retain(|step| sent_by.is_none_or(|sent_by| sent_by.has_missed(&carrier, step)));
        let Some(service) = fleet.services.get(&carrier).filter(|_| !steps.is_empty()) else { continue };
        let mut episode = Episode::new(Kind::Health, now, id, &service.active, "", &service.manifest);
        episode.told.retain(|step, _| steps.contains(step));
        notes.insert(carrier, episode);
    }
    notes
}

fn check(id: &str, facts: &AwsFacts) -> Result<(), Refusal> {
    let AwsFacts { region, service, code, category, status, text, arn, possible_repeat: _ } = facts;
    let is_word = |word: &str, max: usize| word.len() <= max && word.chars().all(|c| c.is_ascii_graphic() || c == ' ');
    if id.is_empty() || id.contains(' ') || !is_word(id, ID_LEN_MAX) {
        return Err(invalid("this is not a communicationId"));
    }
    let words = [region, service, code, category, status, arn];
    if !words.into_iter().all(|word| is_word(word, WORD_LEN_MAX)) || text.len() > TEXT_LEN_MAX {
        return Err(invalid(format!("the AWS event {id} has a field that is too long")));
    }
    Ok(())
}

fn changed(events: Vec<String>, text: String) -> Change {
    Change { reply: Reply::Ok, touched: events.into_iter().map(Entity::AwsEvent).collect(), text }
}
