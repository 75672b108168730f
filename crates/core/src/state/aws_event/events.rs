//! The events that the mesh remembers: up to [`EVENTS_MAX`]. Usually only a few have a notification that is still open.
//!
//! The leader checks for due notifications after every commit. Two indexes keep that from growing with the number of
//! events. They follow from the events, so they are neither stored nor hashed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{AwsEvent, EVENTS_MAX, RETENTION};
use crate::model::time::Timestamp;

/// Several times the usual delivery time of a notification.
const RECENT: Duration = Duration::from_secs(10);

/// Read it as a map by `communicationId`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "BTreeMap<String, AwsEvent>", into = "BTreeMap<String, AwsEvent>")]
pub struct AwsEvents {
    by_id: BTreeMap<String, AwsEvent>,
    /// Every event, the oldest first.
    by_age: BTreeSet<(Timestamp, String)>,
    /// Those of `by_age` with a notification that is not settled.
    open: BTreeSet<(Timestamp, String)>,
}

impl AwsEvents {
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
        let key = (event.at, id);
        self.by_age.remove(&key);
        self.open.remove(&key);
        Some(event)
    }

    /// Applies `change` to the event and returns its result, or `None` if there is no such event.
    pub(crate) fn update<T>(&mut self, id: &str, update: impl FnOnce(&mut AwsEvent) -> T) -> Option<T> {
        let mut event = self.remove(id)?;
        let result = update(&mut event);
        self.insert(id.to_owned(), event);
        Some(result)
    }

    /// The events with a notification that is not settled, the oldest first.
    pub fn open(&self) -> impl Iterator<Item = (&String, &AwsEvent)> {
        self.iter_index(&self.open)
    }

    /// Whether an event arrived a moment ago. If so, its notifications are probably being sent, and more events may follow.
    pub fn has_recent(&self, now: Timestamp) -> bool {
        self.by_age.last().is_some_and(|(at, _)| now.since(*at) < RECENT)
    }

    /// Whether there is room for a new event.
    pub fn has_capacity(&self, now: Timestamp) -> bool {
        self.len() < EVENTS_MAX || self.eviction_candidate(now).is_some()
    }

    /// The events that are too old to be redelivered.
    pub(crate) fn expired(&self, now: Timestamp) -> Vec<String> {
        self.by_age.iter().take_while(|(at, _)| now.since(*at) >= RETENTION).map(|(_, id)| id.clone()).collect()
    }

    /// The oldest event that may make room for a new one.
    pub(crate) fn eviction_candidate(&self, now: Timestamp) -> Option<&String> {
        self.iter_index(&self.by_age).find(|(_, event)| event.is_evictable(now)).map(|(id, _)| id)
    }

    fn iter_index<'e>(
        &'e self,
        index: &'e BTreeSet<(Timestamp, String)>,
    ) -> impl Iterator<Item = (&'e String, &'e AwsEvent)> {
        index.iter().filter_map(|(_, id)| self.by_id.get_key_value(id))
    }
}

impl Deref for AwsEvents {
    type Target = BTreeMap<String, AwsEvent>;

    fn deref(&self) -> &Self::Target {
        &self.by_id
    }
}

impl From<BTreeMap<String, AwsEvent>> for AwsEvents {
    fn from(by_id: BTreeMap<String, AwsEvent>) -> Self {
        let mut events = Self::default();
        for (id, event) in by_id {
            events.insert(id, event);
        }
        events
    }
}

impl From<AwsEvents> for BTreeMap<String, AwsEvent> {
    fn from(events: AwsEvents) -> Self {
        events.by_id
    }
}
