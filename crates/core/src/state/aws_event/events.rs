//! The events that the mesh remembers: up to [`EVENTS_MAX`]. Usually only a few have a notice that is still open.
//!
//! The leader looks for due notices after every commit. Two indexes keep that from growing with the number of events. They follow
//! from the events, so they are neither stored nor hashed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{AwsEvent, EVENTS_MAX, KEPT};
use crate::model::time::Timestamp;

/// Several times the usual delivery time of a notice.
const RECENT: Duration = Duration::from_secs(10);

/// Read it as a map by `communicationId`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "BTreeMap<String, AwsEvent>", into = "BTreeMap<String, AwsEvent>")]
pub struct Events {
    by_id: BTreeMap<String, AwsEvent>,
    /// Every event, the oldest first.
    by_age: BTreeSet<(Timestamp, String)>,
    /// Those of `by_age` with a notice that is not settled.
    open: BTreeSet<(Timestamp, String)>,
}

impl Events {
    pub fn insert(&mut self, id: String, event: AwsEvent) {
        self.remove(&id);
        if !event.is_settled() {
            self.open.insert((event.at, id.clone()));
        }
        self.by_age.insert((event.at, id.clone()));
        self.by_id.insert(id, event);
    }

    pub fn remove(&mut self, id: &str) -> Option<AwsEvent> {
        let (id, event) = self.by_id.remove_entry(id)?;
        let place = (event.at, id);
        self.by_age.remove(&place);
        self.open.remove(&place);
        Some(event)
    }

    /// Applies `change` to the event and returns its result, or `None` if there is no such event.
    pub(crate) fn change<T>(&mut self, id: &str, change: impl FnOnce(&mut AwsEvent) -> T) -> Option<T> {
        let mut event = self.remove(id)?;
        let result = change(&mut event);
        self.insert(id.to_owned(), event);
        Some(result)
    }

    /// The events with a notice that is not settled, the oldest first.
    pub fn open(&self) -> impl Iterator<Item = (&String, &AwsEvent)> {
        self.listed(&self.open)
    }

    /// Whether an event arrived a moment ago. If so, its notices are probably being sent, and more events may follow.
    pub fn has_recent(&self, now: Timestamp) -> bool {
        self.by_age.last().is_some_and(|(at, _)| now.since(*at) < RECENT)
    }

    /// Whether there is room for a new event.
    pub fn has_room(&self, now: Timestamp) -> bool {
        self.len() < EVENTS_MAX || self.first_to_leave(now).is_some()
    }

    /// The events that are too old to be redelivered.
    pub(crate) fn expired(&self, now: Timestamp) -> Vec<String> {
        self.by_age.iter().take_while(|(at, _)| now.since(*at) >= KEPT).map(|(_, id)| id.clone()).collect()
    }

    /// The oldest event that may make room for a new one.
    pub(crate) fn first_to_leave(&self, now: Timestamp) -> Option<&String> {
        self.listed(&self.by_age).find(|(_, event)| event.may_leave(now)).map(|(id, _)| id)
    }

    fn listed<'e>(
        &'e self,
        index: &'e BTreeSet<(Timestamp, String)>,
    ) -> impl Iterator<Item = (&'e String, &'e AwsEvent)> {
        index.iter().filter_map(|(_, id)| self.by_id.get_key_value(id))
    }
}

impl Deref for Events {
    type Target = BTreeMap<String, AwsEvent>;

    fn deref(&self) -> &Self::Target {
        &self.by_id
    }
}

impl From<BTreeMap<String, AwsEvent>> for Events {
    fn from(by_id: BTreeMap<String, AwsEvent>) -> Self {
        let mut events = Self::default();
        for (id, event) in by_id {
            events.insert(id, event);
        }
        events
    }
}

impl From<Events> for BTreeMap<String, AwsEvent> {
    fn from(events: Events) -> Self {
        events.by_id
    }
}
