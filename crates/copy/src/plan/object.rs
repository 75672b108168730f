//! Decides the action for one key of a bucket, from the source object, the target object and the copy's own record.

use serde::{Deserialize, Serialize};

/// As a listing shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    pub etag: String,
    pub size: u64,
    pub modified_ms: u64,
    pub storage_class: String,
}

/// An index entry: the source object that was copied, and the resulting target object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyRecord {
    pub source: String,
    pub size: u64,
    /// Of the source's object. The same content may be written again with other metadata.
    pub modified_ms: u64,
    pub target: String,
}

impl CopyRecord {
    /// `target` is the ETag that the object got there.
    pub fn new(source: &Object, target: String) -> Self {
        Self { source: source.etag.clone(), size: source.size, modified_ms: source.modified_ms, target }
    }

    fn is_current(&self, source: &Object) -> bool {
        *self == Self::new(source, self.target.clone())
    }
}

/// The precondition of a write to the target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Precondition {
    Absent,
    /// The object with this ETag.
    Object(String),
}

/// Recorded for a key before its action is executed. After a crash, it shows which object in the target is the copy's
/// own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingAction {
    /// The ETag of what the target held.
    existing_etag: Option<String>,
    /// The size of the object that was to replace it. Its ETag is not known before.
    size: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CopyAction {
    /// The target has what it should have, or the copy does not handle this key.
    Skip,
    /// The target has the same object already: it is recorded as copied.
    Adopt(CopyRecord),
    Copy {
        precondition: Precondition,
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
    /// Copied, and then changed by another writer.
    Changed,
    /// Copied, and then deleted by another writer.
    Deleted,
}

/// All that is known of one key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyState {
    pub source: Option<Object>,
    pub target: Option<Object>,
    pub copied: Option<CopyRecord>,
}

impl Precondition {
    /// The key's index entry after a copy that did not happen. The target is unchanged.
    pub fn unchanged_record(&self, copied: Option<CopyRecord>) -> Option<CopyRecord> {
        let Self::Object(etag) = self else { return None };
        let unlisted = || CopyRecord { source: String::new(), size: 0, modified_ms: 0, target: etag.clone() };
        Some(copied.filter(|copied| copied.target == *etag).unwrap_or_else(unlisted))
    }
}

impl KeyState {
    /// None: the action changes neither the target nor the key's index entry.
    pub fn pending(&self, action: &CopyAction) -> Option<PendingAction> {
        let existing = |etag: &String| PendingAction { existing_etag: Some(etag.clone()), size: None };
        let size = self.source.as_ref().map(|source| source.size);
        match action {
            CopyAction::Copy { precondition: Precondition::Absent } => {
                Some(PendingAction { existing_etag: None, size })
            }
            CopyAction::Copy { precondition: Precondition::Object(etag) } => {
                Some(PendingAction { size, ..existing(etag) })
            }
            CopyAction::Adopt(copied) => Some(existing(&copied.target)),
            CopyAction::Delete { etag } => Some(existing(etag)),
            CopyAction::Forget => Some(PendingAction::default()),
            CopyAction::Skip | CopyAction::Conflict(_) => None,
        }
    }

    /// `pending`: the action that a killed run had started on this key, and when.
    pub fn action(&self, pending: Option<(&PendingAction, u64)>) -> CopyAction {
        let is_ours = |target: &Object| self.copied.as_ref().is_some_and(|copied| copied.target == target.etag);
        match (&self.source, &self.target) {
            (Some(source), target) => self.action_for_source(source, target.as_ref(), pending),
            (None, Some(target)) if is_ours(target) || is_unrecorded(target, pending) => {
                CopyAction::Delete { etag: target.etag.clone() }
            }
            (None, Some(_)) if self.copied.is_some() => CopyAction::Conflict(Conflict::Changed),
            (None, None) if self.copied.is_some() => CopyAction::Forget,
            (None, _) => CopyAction::Skip,
        }
    }

    fn action_for_source(
        &self,
        source: &Object,
        target: Option<&Object>,
        pending: Option<(&PendingAction, u64)>,
    ) -> CopyAction {
        match (target, &self.copied) {
            (None, None) => CopyAction::Copy { precondition: Precondition::Absent },
            // The killed run has deleted it, and the source has it again.
            (None, Some(_)) if pending.is_some() => CopyAction::Copy { precondition: Precondition::Absent },
            (None, Some(_)) => CopyAction::Conflict(Conflict::Deleted),
            (Some(target), Some(copied)) if copied.target == target.etag => match copied.is_current(source) {
                true => CopyAction::Skip,
                false => CopyAction::Copy { precondition: Precondition::Object(target.etag.clone()) },
            },
            (Some(target), _) if is_same(source, target) => {
                CopyAction::Adopt(CopyRecord::new(source, target.etag.clone()))
            }
            (Some(target), _) if is_unrecorded(target, pending) => {
                CopyAction::Copy { precondition: Precondition::Object(target.etag.clone()) }
            }
            (Some(_), Some(_)) => CopyAction::Conflict(Conflict::Changed),
            (Some(_), None) => CopyAction::Conflict(Conflict::Foreign),
        }
    }
}

/// Equal ETags mean equal contents. Different ones prove nothing: those of encrypted and multipart objects are not a
/// hash of the content.
pub fn is_same(left: &Object, right: &Object) -> bool {
    left.etag == right.etag && left.size == right.size
}

/// Is the object the one that the killed run found, or the one that it was copying, and not somebody else's?
fn is_unrecorded(target: &Object, pending: Option<(&PendingAction, u64)>) -> bool {
    let Some((pending, since_ms)) = pending else { return false };
    let is_new = pending.size == Some(target.size) && target.modified_ms >= since_ms;
    is_new || pending.existing_etag.as_ref() == Some(&target.etag)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(etag: &str, modified_ms: u64) -> Option<Object> {
        Some(Object { etag: etag.to_owned(), size: 5, modified_ms, storage_class: "STANDARD".to_owned() })
    }

    fn copied(source: &str, target: &str) -> Option<CopyRecord> {
        Some(CopyRecord { source: source.to_owned(), size: 5, modified_ms: 1, target: target.to_owned() })
    }

    fn overwrite(etag: &str) -> CopyAction {
        CopyAction::Copy { precondition: Precondition::Object(etag.to_owned()) }
    }

    fn delete(etag: &str) -> CopyAction {
        CopyAction::Delete { etag: etag.to_owned() }
    }

    #[test]
    fn nothing_is_overwritten_or_deleted_that_this_copy_has_not_written() {
        let conflict = CopyAction::Conflict;
        let adopted = CopyAction::Adopt(copied("a", "a").expect("it is one"));
        let rows = [
            (object("a", 1), None, None, CopyAction::Copy { precondition: Precondition::Absent }),
            (object("a", 1), object("a", 0), None, adopted),
            (object("a", 1), object("x", 9), None, conflict(Conflict::Foreign)),
            (object("a", 1), object("A", 2), copied("a", "A"), CopyAction::Skip),
            (object("b", 3), object("A", 2), copied("a", "A"), overwrite("A")),
            (object("a", 3), object("A", 2), copied("a", "A"), overwrite("A")),
            (object("a", 1), object("x", 9), copied("a", "A"), conflict(Conflict::Changed)),
            (object("a", 1), None, copied("a", "A"), conflict(Conflict::Deleted)),
            (None, object("A", 2), copied("a", "A"), delete("A")),
            (None, object("x", 9), copied("a", "A"), conflict(Conflict::Changed)),
            (None, None, copied("a", "A"), CopyAction::Forget),
            (None, object("x", 9), None, CopyAction::Skip),
        ];
        for (source, target, copied, action) in rows {
            let state = KeyState { source, target, copied };
            assert_eq!(state.action(None), action, "{state:?}");
        }
    }

    #[test]
    fn what_a_killed_run_may_have_written_is_written_again() {
        let pending = |existing: Option<&str>, size| PendingAction { existing_etag: existing.map(str::to_owned), size };
        let (new, changed) = (pending(None, Some(5)), pending(Some("A"), Some(5)));
        let first = KeyState { source: object("b", 1), target: object("B", 150), copied: None };
        assert_eq!(first.action(Some((&new, 100))), overwrite("B"));
        let foreign = CopyAction::Conflict(Conflict::Foreign);
        let before = KeyState { target: object("B", 50), ..first.clone() };
        assert_eq!(before.action(Some((&new, 100))), foreign, "it was there before that run");
        assert_eq!(first.action(Some((&pending(None, Some(6)), 100))), foreign, "another object was on its way");
        let untouched = KeyState { target: object("A", 50), ..first };
        assert_eq!(untouched.action(Some((&changed, 100))), overwrite("A"), "what it was to replace is still there");
        let deleted = KeyState { source: None, target: object("B", 150), copied: copied("a", "A") };
        assert_eq!(deleted.action(Some((&changed, 100))), delete("B"));
        assert_eq!(KeyState { copied: None, ..deleted }.action(Some((&new, 100))), delete("B"), "it came and went");
        let again = KeyState { source: object("c", 200), target: None, copied: copied("a", "A") };
        let copy = CopyAction::Copy { precondition: Precondition::Absent };
        assert_eq!(again.action(Some((&pending(Some("A"), None), 100))), copy, "it was deleted, and is there again");
    }
}
