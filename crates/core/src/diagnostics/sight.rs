//! A listing of all resources of one kind may be denied, throttled or cut short. What it did not show is unknown, and
//! never absent (invariant UnknownIsNotEmpty).

use serde::{Deserialize, Serialize};

use super::Finding;

/// The result of a listing, and why it may be incomplete. The parts are private, so that nobody takes an empty answer
/// for an empty world by accident.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sight<C> {
    seen: C,
    gap: Option<Finding>,
}

/// Whether a given resource exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Known<'a, T> {
    Present(T),
    /// Everything was seen, and it was not among it.
    Absent,
    /// Not everything was seen.
    Unknown(&'a Finding),
}

impl<C> Sight<C> {
    pub fn whole(seen: C) -> Self {
        Self { seen, gap: None }
    }

    pub fn partial(seen: C, gap: Finding) -> Self {
        Self { seen, gap: Some(gap) }
    }

    pub fn new(seen: C, gap: Option<Finding>) -> Self {
        Self { seen, gap }
    }

    /// What was seen. That something is missing in it proves nothing: see [`Sight::gap`].
    pub fn seen(&self) -> &C {
        &self.seen
    }

    pub fn seen_mut(&mut self) -> &mut C {
        &mut self.seen
    }

    /// Why there may be more than was seen.
    pub fn gap(&self) -> Option<&Finding> {
        self.gap.as_ref()
    }

    pub fn into_parts(self) -> (C, Option<Finding>) {
        (self.seen, self.gap)
    }
}

impl<T> Sight<Vec<T>> {
    pub fn find(&self, is_it: impl Fn(&T) -> bool) -> Known<'_, &T> {
        match (self.seen.iter().find(|thing| is_it(thing)), &self.gap) {
            (Some(found), _) => Known::Present(found),
            (None, Some(gap)) => Known::Unknown(gap),
            (None, None) => Known::Absent,
        }
    }
}

/// Nothing has been listed yet.
impl<C: Default> Default for Sight<C> {
    fn default() -> Self {
        Self::partial(C::default(), Finding::unknown("this list", "was not checked", "ask again"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_not_seen_is_absent_only_if_everything_was_seen() {
        let gap = Finding::problem("rds", "denied", "allow it");
        let (whole, partial) = (Sight::whole(vec![1, 2]), Sight::partial(vec![1, 2], gap.clone()));
        assert_eq!(whole.find(|n| *n == 2), Known::Present(&2));
        assert_eq!(whole.find(|n| *n == 3), Known::Absent);
        assert_eq!(partial.find(|n| *n == 2), Known::Present(&2));
        assert_eq!(partial.find(|n| *n == 3), Known::Unknown(&gap));
        assert!(matches!(Sight::<Vec<u8>>::default().find(|_| true), Known::Unknown(_)), "nobody has looked");
    }
}
