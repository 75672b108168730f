//! Text without a format. A document is a list of [`Block`]s. Its writers ([`markdown`], [`html`], and the terminal's
//! in `meshctl`) escape and lay it out, and know nothing about runs or services.

use std::fmt;
use std::time::Duration;

use mesh_core::alerts::Remediation;
use mesh_core::model::time::Timestamp;

use crate::indicator::Indicator;
use crate::text;

pub mod html;
pub mod markdown;

/// Columns of the longest bar of a chart in plain text.
const CHART_COLUMNS: usize = 40;

/// Concatenates strings, spans, lines, and options of them to a [`Line`].
macro_rules! spans {
    ($($part:expr),+ $(,)?) => {
        $crate::document::Line([$(Into::<$crate::document::Line>::into($part).0),+].concat())
    };
}
pub(crate) use spans;

#[derive(Clone, Debug)]
pub enum Block {
    Heading(Line),
    Paragraph(Line),
    List(Vec<ListItem>),
    /// A narrow terminal omits the last `spare` columns.
    Table {
        header: &'static [&'static str],
        rows: Vec<Vec<Line>>,
        optional_columns: usize,
    },
    Chart {
        total: Duration,
        bars: Vec<Bar>,
    },
}

#[derive(Clone, Debug)]
pub struct ListItem {
    pub label: Option<&'static str>,
    pub line: Line,
    pub remediations: Vec<Remediation>,
}

#[derive(Clone, Debug)]
pub struct Bar {
    pub name: String,
    pub caption: String,
    pub indicator: Indicator,
    pub offset: Duration,
    pub length: Duration,
}

#[derive(Clone, Debug, Default)]
pub struct Line(pub Vec<Span>);

#[derive(Clone, Debug)]
pub enum Span {
    Text(String),
    /// External text, such as a person's reason. It must not even become a link.
    Quote(String),
    Code(String),
    Strong(String),
    Detail(String),
    State(Indicator, String),
    Time(Timestamp),
    /// `for 6.2 s`. The web page shows the start instead, so that it does not change as time passes.
    Since {
        start: Timestamp,
        now: Timestamp,
    },
    /// Changes at every refresh, so the web page omits it.
    Volatile(String),
}

/// A list under a heading; nothing if the list is empty.
pub fn section(heading: impl Into<Line>, entries: impl IntoIterator<Item = impl Into<ListItem>>) -> Vec<Block> {
    let entries: Vec<ListItem> = entries.into_iter().map(Into::into).collect();
    if entries.is_empty() { Vec::new() } else { vec![Block::Heading(heading.into()), Block::List(entries)] }
}

/// A chart for a fixed-width font.
pub fn chart(total: Duration, bars: &[Bar]) -> String {
    let widest = bars.iter().map(|bar| bar.name.len()).max().unwrap_or_default();
    let row = |bar: &Bar| {
        let (start, length) = bar.extent(total, CHART_COLUMNS, 1);
        let glyphs = " ".repeat(start) + &"█".repeat(length);
        text::printable(&format!("{:<widest$}  {glyphs:<CHART_COLUMNS$}  {}", bar.name, bar.caption)) + "\n"
    };
    bars.iter().map(row).collect()
}

impl Bar {
    /// Its start and length on an axis of `width` units that represents `total`.
    pub fn extent(&self, total: Duration, width: usize, length_min: usize) -> (usize, usize) {
        let scale = |at: Duration| at.min(total).as_millis() * width as u128 / total.as_millis().max(1);
        let position = |at| usize::try_from(scale(at)).unwrap_or(width);
        let start = position(self.offset).min(width.saturating_sub(length_min));
        (start, (position(self.offset + self.length) - start).max(length_min))
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text)
            | Self::Quote(text)
            | Self::Code(text)
            | Self::Strong(text)
            | Self::Detail(text)
            | Self::State(_, text)
            | Self::Volatile(text) => f.write_str(text),
            Self::Time(at) => f.write_str(&text::time(*at)),
            Self::Since { start, now } => write!(f, "for {}", text::duration(now.since(*start))),
        }
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|span| write!(f, "{span}"))
    }
}

impl From<Span> for Line {
    fn from(span: Span) -> Self {
        Self(vec![span])
    }
}

impl From<String> for Line {
    fn from(text: String) -> Self {
        Span::Text(text).into()
    }
}

impl From<&str> for Line {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl<T: Into<Line>> From<Option<T>> for Line {
    fn from(part: Option<T>) -> Self {
        part.map(Into::into).unwrap_or_default()
    }
}

impl From<Line> for ListItem {
    fn from(line: Line) -> Self {
        Self { label: None, line, remediations: Vec::new() }
    }
}
