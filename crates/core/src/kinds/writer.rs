//! What the planner asks of a database that has one writer. The database says what each step does; the planner says when, in
//! which region and for how long.

use std::time::Duration;

use crate::manifest::Manifest;
use crate::model::ids::Generation;
use crate::plan::Action;

/// A database of the manifest, or why it cannot be moved between these regions.
pub type Found<'m> = Result<Box<dyn Writer + 'm>, String>;

/// One database in a move: the source is in the active region, the target in another one.
pub trait Writer {
    /// The name of the database's resource in the manifest.
    fn name(&self) -> &str;

    /// Checks whether the target can take over. With `promoted_ok`, a manually promoted target is accepted.
    fn look(&self, promoted_ok: bool) -> Draft;

    /// Waits until the target is at most `lag_max` behind. Returns the target's name, and the action.
    fn await_lag(&self, lag_max: Duration) -> (String, Action);

    /// After these steps, one after the other, the source accepts no writes.
    fn fence(&self) -> Vec<Draft>;

    /// Waits until the target has every write of the fenced source.
    fn catch_up(&self) -> Draft;

    fn promote(&self) -> Draft;

    /// What the target needs after its promotion. Traffic does not wait for it.
    fn after_promotion(&self) -> Option<Draft>;

    /// Waits until `percent` of the source's clients use the target. None: this database does not show its clients.
    fn watch_clients(&self, percent: u32) -> Option<Draft>;

    /// Makes the target a replica of the source again.
    fn protect(&self, manifest: &Manifest, past: Past) -> Protection;

    /// The same on the target's own host, for `meshctl rejoin`. None: the mesh has no access to that host.
    fn rejoin(&self, manifest: &Manifest) -> Option<Rebuild>;
}

/// A step that has no place in a plan yet.
pub struct Draft {
    pub title: String,
    pub action: Action,
    pub undo: Option<Action>,
}

impl Draft {
    pub const fn new(title: String, action: Action) -> Self {
        Self { title, action, undo: None }
    }
}

/// What is known of the region that becomes a standby.
#[derive(Clone, Copy)]
pub struct Past {
    /// It had write authority once.
    pub has_written: bool,
    /// Distinguishes the data that is kept now from what was kept after earlier moves.
    pub left_at: Generation,
}

pub struct Protection {
    pub steps: Vec<Rebuild>,
    /// What is kept or replaced.
    pub warning: Option<String>,
}

/// A step that rebuilds a replica. Its region and its timeout do not follow from its role.
pub struct Rebuild {
    pub draft: Draft,
    /// It runs in the source's region, not in the target's.
    pub at_source: bool,
    /// The name of the action of this database that it waits for.
    pub after: Option<&'static str>,
    pub timeout: Duration,
    /// None: as many as for any other call.
    pub attempts_max: Option<u32>,
}
