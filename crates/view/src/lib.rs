//! The view model of the mesh: pure functions of the coordinators' responses.
//!
//! [`status`], [`run`] and [`report`] derive each fact and sentence once, the sentences as a [`document::Line`]. The
//! terminal, Markdown, HTML, JSON and the coordinators' [`page`] select from them and lay them out.

pub mod action;
pub mod audit;
pub mod document;
pub mod evaluation;
pub mod expected;
pub mod history;
pub mod json;
pub mod mark;
pub mod notifications;
pub mod pace;
pub mod page;
pub mod readiness;
pub mod report;
pub mod run;
pub mod status;
pub mod text;

use std::fmt::Display;

/// An answer that this version does not understand.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Unreadable(String);

impl Unreadable {
    pub fn new(error: impl Display) -> Self {
        Self(error.to_string())
    }
}

/// A message that every answer must have, checked.
pub fn present<W, C>(message: Option<W>, what: &str) -> Result<C, Unreadable>
where
    C: TryFrom<W>,
    C::Error: Display,
{
    let message = message.ok_or_else(|| Unreadable::new(format!("{what} is missing")))?;
    C::try_from(message).map_err(Unreadable::new)
}

/// Converts and checks each message of a list.
pub fn all<W, C>(messages: Vec<W>) -> Result<Vec<C>, Unreadable>
where
    C: TryFrom<W>,
    C::Error: Display,
{
    messages.into_iter().map(|message| C::try_from(message).map_err(Unreadable::new)).collect()
}
