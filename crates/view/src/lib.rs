//! The view model of the mesh: pure functions of the coordinators' responses.
//!
//! [`status`], [`run`] and [`report`] derive each fact and sentence once, the sentences as a [`document::Line`]. The
//! terminal, Markdown, HTML, JSON and the coordinators' [`page`] select from them and lay them out.

pub mod action;
pub mod audit;
pub mod document;
pub mod estimate;
pub mod evaluation;
pub mod history;
pub mod indicator;
pub mod json;
pub mod notifications;
pub mod page;
pub mod readiness;
pub mod report;
pub mod run;
pub mod status;
pub mod text;
pub mod timings;

use std::fmt::Display;

/// An answer that this version does not understand.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidResponse(String);

impl InvalidResponse {
    pub fn new(error: impl Display) -> Self {
        Self(error.to_string())
    }
}

/// A message that every answer must have, checked.
pub fn decode_required<W, C>(message: Option<W>, field: &str) -> Result<C, InvalidResponse>
where
    C: TryFrom<W>,
    C::Error: Display,
{
    let message = message.ok_or_else(|| InvalidResponse::new(format!("{field} is missing")))?;
    C::try_from(message).map_err(InvalidResponse::new)
}

/// Converts and checks each message of a list.
pub fn decode_all<W, C>(messages: Vec<W>) -> Result<Vec<C>, InvalidResponse>
where
    C: TryFrom<W>,
    C::Error: Display,
{
    messages.into_iter().map(|message| C::try_from(message).map_err(InvalidResponse::new)).collect()
}
