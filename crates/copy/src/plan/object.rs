//! What becomes of one key of a bucket, given what the source has, what the target has, and what this copy has written.

use serde::{Deserialize, Serialize};

/// As a listing shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    pub etag: String,
    pub size: u64,
    pub modified_ms: u64,
    pub storage_class: String,
}

/// A line of the copy's own record: which object it copied, and what that became.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Copied {
    pub source: String,
    pub size: u64,
    /// Of the source's object. The same content may be written again with other metadata.
    pub modified_ms: u64,
    pub target: String,
}

impl Copied {
    /// `target` is the ETag that the object got there.
    pub fn new(source: &Object, target: String) -> Self {
        Self { source: source.etag.clone(), size: source.size, modified_ms: source.modified_ms, target }
    }

    fn is_current(&self, source: &Object) -> bool {
        *self == Self::new(source, self.target.clone())
    }
}

/// What the target must hold for a write to happen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Held {
    Nothing,
    /// The object with this ETag.
    Object(String),
}

/// What is noted of a key before its action is carried out. If the run is killed then, the note shows which object in
/// the target is the copy's own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Begun {
    /// The ETag of what the target held.
    held: Option<String>,
    /// The size of the object that was to replace it. Its ETag is not known before.
    size: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Deed {
    /// The target has what it should have, or the copy does not handle this key.
    Leave,
    /// The target has the same object already: it is noted as copied.
    Adopt(Copied),
    Copy {
        over: Held,
    },
    /// It was copied, and is no longer in the source.
    Delete {
        etag: String,
    },
    /// It was deleted in both.
    Forget,
    /// The target holds what this copy has not written.
    Conflict(Conflict),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conflict {
    /// It was there before the copy.
    Foreign,
    /// Copied, and then changed by somebody else.
    Changed,
    /// Copied, and then deleted by somebody else.
    Deleted,
}

/// All that is known of one key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Known {
    pub source: Option<Object>,
    pub target: Option<Object>,
    pub copied: Option<Copied>,
}

impl Held {
    /// What the list says of the key after a copy that did not happen. The target holds the same as before.
    pub fn unchanged(&self, copied: Option<Copied>) -> Option<Copied> {
        let Self::Object(etag) = self else { return None };
        let unlisted = || Copied { source: String::new(), size: 0, modified_ms: 0, target: etag.clone() };
        Some(copied.filter(|copied| copied.target == *etag).unwrap_or_else(unlisted))
    }
}

impl Known {
    /// None: the action changes neither the target nor what the list says of the key.
    pub fn begun(&self, deed: &Deed) -> Option<Begun> {
        let held = |etag: &String| Begun { held: Some(etag.clone()), size: None };
        let size = self.source.as_ref().map(|source| source.size);
        match deed {
            Deed::Copy { over: Held::Nothing } => Some(Begun { held: None, size }),
            Deed::Copy { over: Held::Object(etag) } => Some(Begun { size, ..held(etag) }),
            Deed::Adopt(copied) => Some(held(&copied.target)),
            Deed::Delete { etag } => Some(held(etag)),
            Deed::Forget => Some(Begun::default()),
            Deed::Leave | Deed::Conflict(_) => None,
        }
    }

    /// `begun`: what a run that was killed had begun with this key, and when.
    pub fn deed(&self, begun: Option<(&Begun, u64)>) -> Deed {
        let is_ours = |target: &Object| self.copied.as_ref().is_some_and(|copied| copied.target == target.etag);
        match (&self.source, &self.target) {
            (Some(source), target) => self.bring(source, target.as_ref(), begun),
            (None, Some(target)) if is_ours(target) || is_unnoted(target, begun) => {
                Deed::Delete { etag: target.etag.clone() }
            }
            (None, Some(_)) if self.copied.is_some() => Deed::Conflict(Conflict::Changed),
            (None, None) if self.copied.is_some() => Deed::Forget,
            (None, _) => Deed::Leave,
        }
    }

    fn bring(&self, source: &Object, target: Option<&Object>, begun: Option<(&Begun, u64)>) -> Deed {
        match (target, &self.copied) {
            (None, None) => Deed::Copy { over: Held::Nothing },
            // The killed run has deleted it, and the source has it again.
            (None, Some(_)) if begun.is_some() => Deed::Copy { over: Held::Nothing },
            (None, Some(_)) => Deed::Conflict(Conflict::Deleted),
            (Some(target), Some(copied)) if copied.target == target.etag => match copied.is_current(source) {
                true => Deed::Leave,
                false => Deed::Copy { over: Held::Object(target.etag.clone()) },
            },
            (Some(target), _) if is_same(source, target) => Deed::Adopt(Copied::new(source, target.etag.clone())),
            (Some(target), _) if is_unnoted(target, begun) => Deed::Copy { over: Held::Object(target.etag.clone()) },
            (Some(_), Some(_)) => Deed::Conflict(Conflict::Changed),
            (Some(_), None) => Deed::Conflict(Conflict::Foreign),
        }
    }
}

/// Equal ETags are equal contents. Different ones say nothing: those of encrypted objects and of objects in parts are
/// not a hash of the content.
pub fn is_same(one: &Object, other: &Object) -> bool {
    one.etag == other.etag && one.size == other.size
}

/// Is the object the one that the killed run found, or the one that it was copying, and not somebody else's?
fn is_unnoted(target: &Object, begun: Option<(&Begun, u64)>) -> bool {
    let Some((begun, since_ms)) = begun else { return false };
    let is_new = begun.size == Some(target.size) && target.modified_ms >= since_ms;
    is_new || begun.held.as_ref() == Some(&target.etag)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(etag: &str, modified_ms: u64) -> Option<Object> {
        Some(Object { etag: etag.to_owned(), size: 5, modified_ms, storage_class: "STANDARD".to_owned() })
    }

    fn copied(source: &str, target: &str) -> Option<Copied> {
        Some(Copied { source: source.to_owned(), size: 5, modified_ms: 1, target: target.to_owned() })
    }

    fn over(etag: &str) -> Deed {
        Deed::Copy { over: Held::Object(etag.to_owned()) }
    }

    fn delete(etag: &str) -> Deed {
        Deed::Delete { etag: etag.to_owned() }
    }

    #[test]
    fn nothing_is_overwritten_or_deleted_that_this_copy_has_not_written() {
        let conflict = Deed::Conflict;
        let adopted = Deed::Adopt(copied("a", "a").expect("it is one"));
        let rows = [
            (object("a", 1), None, None, Deed::Copy { over: Held::Nothing }),
            (object("a", 1), object("a", 0), None, adopted),
            (object("a", 1), object("x", 9), None, conflict(Conflict::Foreign)),
            (object("a", 1), object("A", 2), copied("a", "A"), Deed::Leave),
            (object("b", 3), object("A", 2), copied("a", "A"), over("A")),
            (object("a", 3), object("A", 2), copied("a", "A"), over("A")),
            (object("a", 1), object("x", 9), copied("a", "A"), conflict(Conflict::Changed)),
            (object("a", 1), None, copied("a", "A"), conflict(Conflict::Deleted)),
            (None, object("A", 2), copied("a", "A"), delete("A")),
            (None, object("x", 9), copied("a", "A"), conflict(Conflict::Changed)),
            (None, None, copied("a", "A"), Deed::Forget),
            (None, object("x", 9), None, Deed::Leave),
        ];
        for (source, target, copied, deed) in rows {
            let known = Known { source, target, copied };
            assert_eq!(known.deed(None), deed, "{known:?}");
        }
    }

    #[test]
    fn what_a_killed_run_may_have_written_is_written_again() {
        let begun = |held: Option<&str>, size| Begun { held: held.map(str::to_owned), size };
        let (new, changed) = (begun(None, Some(5)), begun(Some("A"), Some(5)));
        let first = Known { source: object("b", 1), target: object("B", 150), copied: None };
        assert_eq!(first.deed(Some((&new, 100))), over("B"));
        let foreign = Deed::Conflict(Conflict::Foreign);
        let before = Known { target: object("B", 50), ..first.clone() };
        assert_eq!(before.deed(Some((&new, 100))), foreign, "it was there before that run");
        assert_eq!(first.deed(Some((&begun(None, Some(6)), 100))), foreign, "another object was on its way");
        let untouched = Known { target: object("A", 50), ..first };
        assert_eq!(untouched.deed(Some((&changed, 100))), over("A"), "what it was to replace is still there");
        let gone = Known { source: None, target: object("B", 150), copied: copied("a", "A") };
        assert_eq!(gone.deed(Some((&changed, 100))), delete("B"));
        assert_eq!(Known { copied: None, ..gone }.deed(Some((&new, 100))), delete("B"), "it came and went");
        let again = Known { source: object("c", 200), target: None, copied: copied("a", "A") };
        let copy = Deed::Copy { over: Held::Nothing };
        assert_eq!(again.deed(Some((&begun(Some("A"), None), 100))), copy, "it was deleted, and is there again");
    }
}
