//! Resources that have a name in a region, and are ready some time after the call that creates them.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use crate::wire::request::Call;
use crate::world::World;

/// When something began, and when it is or was finished.
#[derive(Clone, Copy, Debug)]
pub struct Span {
    pub start_ms: u64,
    pub end_ms: u64,
}

impl Span {
    pub fn from_now(world: &World, duration_ms: u64) -> Self {
        Self { start_ms: world.now_ms, end_ms: world.now_ms.saturating_add(duration_ms) }
    }

    pub fn creation(world: &World) -> Self {
        Self::from_now(world, world.settings.creation_ms)
    }

    pub fn is_over(self, world: &World) -> bool {
        world.now_ms >= self.end_ms
    }

    pub fn status<'a>(self, world: &World, during: &'a str, after: &'a str) -> &'a str {
        if self.is_over(world) { after } else { during }
    }
}

#[derive(Debug)]
pub struct Store<T>(BTreeMap<(String, String), T>);

impl<T> Default for Store<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T> Store<T> {
    /// Returns false, and changes nothing, if the name is taken.
    pub fn add(&mut self, region: &str, name: &str, resource: T) -> bool {
        let Entry::Vacant(slot) = self.0.entry(key(region, name)) else { return false };
        slot.insert(resource);
        true
    }

    pub fn set(&mut self, region: &str, name: &str, resource: T) {
        self.0.insert(key(region, name), resource);
    }

    pub fn get(&self, region: &str, name: &str) -> Option<&T> {
        self.0.get(&key(region, name))
    }

    pub fn get_mut(&mut self, region: &str, name: &str) -> Option<&mut T> {
        self.0.get_mut(&key(region, name))
    }

    /// Sorted by name.
    pub fn all(&self, region: &str) -> impl Iterator<Item = (&str, &T)> {
        self.0
            .iter()
            .filter(move |((resource_region, _), _)| resource_region == region)
            .map(|((_, name), resource)| (name.as_str(), resource))
    }
}

/// The ARN of a resource in the service and the region of the call.
pub fn arn(world: &World, call: &Call, resource: &str) -> String {
    format!("arn:aws:{}:{}:{}:{resource}", call.service.name(), call.region, world.account)
}

fn key(region: &str, name: &str) -> (String, String) {
    (region.to_owned(), name.to_owned())
}
