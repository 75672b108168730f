//! Positions in a file.

use saphyr_parser::Span;

/// A line and a column, both from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SourceLocation {
    pub line: usize,
    pub column: usize,
}

impl SourceLocation {
    pub const START: Self = Self { line: 1, column: 1 };

    pub(crate) fn from_span(span: Span) -> Self {
        Self { line: span.start.line().max(1), column: span.start.col().saturating_add(1) }
    }
}
