//! A listing of all resources of one kind may be denied, throttled or cut short. What it did not show is unknown, and
//! never absent (invariant UnknownIsNotEmpty).

use serde::{Deserialize, Serialize};

use super::Diagnostic;

/// The result of a listing, and why it may be incomplete. The parts are private, so that nobody takes an empty answer
/// for an empty world by accident.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceListing<C> {
    items: C,
    gap: Option<Diagnostic>,
}

/// Whether a given resource exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Existence<'a, T> {
    Present(T),
    /// Everything was seen, and it was not among it.
    Absent,
    /// Not everything was seen.
    Unknown(&'a Diagnostic),
}

impl<C> ResourceListing<C> {
    pub fn complete(items: C) -> Self {
        Self { items, gap: None }
    }

    pub fn partial(items: C, gap: Diagnostic) -> Self {
        Self { items, gap: Some(gap) }
    }

    pub fn new(items: C, gap: Option<Diagnostic>) -> Self {
        Self { items, gap }
    }

    /// What was seen. That something is missing in it proves nothing: see [`ResourceListing::gap`].
    pub fn items(&self) -> &C {
        &self.items
    }

    pub fn items_mut(&mut self) -> &mut C {
        &mut self.items
    }

    /// Why there may be more than was seen.
    pub fn gap(&self) -> Option<&Diagnostic> {
        self.gap.as_ref()
    }

    pub fn into_parts(self) -> (C, Option<Diagnostic>) {
        (self.items, self.gap)
    }
}

impl<T> ResourceListing<Vec<T>> {
    pub fn find(&self, predicate: impl Fn(&T) -> bool) -> Existence<'_, &T> {
        match (self.items.iter().find(|candidate| predicate(candidate)), &self.gap) {
            (Some(item), _) => Existence::Present(item),
            (None, Some(gap)) => Existence::Unknown(gap),
            (None, None) => Existence::Absent,
        }
    }
}

/// Nothing has been listed yet.
impl<C: Default> Default for ResourceListing<C> {
    fn default() -> Self {
        Self::partial(C::default(), Diagnostic::unknown("this list", "was not checked", "try again"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unlisted_item_is_absent_only_if_the_listing_is_complete() {
        let gap = Diagnostic::problem("rds", "denied", "allow it");
        let (complete, partial) =
            (ResourceListing::complete(vec![1, 2]), ResourceListing::partial(vec![1, 2], gap.clone()));
        assert_eq!(complete.find(|n| *n == 2), Existence::Present(&2));
        assert_eq!(complete.find(|n| *n == 3), Existence::Absent);
        assert_eq!(partial.find(|n| *n == 2), Existence::Present(&2));
        assert_eq!(partial.find(|n| *n == 3), Existence::Unknown(&gap));
        assert!(
            matches!(ResourceListing::<Vec<u8>>::default().find(|_| true), Existence::Unknown(_)),
            "nobody has looked"
        );
    }
}
