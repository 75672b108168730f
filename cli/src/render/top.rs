//! The terminal dashboard: alerts first, then current activity, then everything else.

use mesh_core::alerts::{AlertCondition, WaitingStep};
use mesh_core::model::ids::ServiceId;
use mesh_core::model::time::Timestamp;
use mesh_core::state::Service;
use mesh_core::state::run::Run;
use mesh_view::indicator::{self, Indicator};
use mesh_view::notifications;
use mesh_view::status::{Headline, MeshStatus, ServiceView, indicators};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::Line;
use ratatui::widgets::{Paragraph, Widget};

use crate::output::TextStyle;
use crate::render::{live, status, text};
use crate::timings::StepTimings;
use crate::wrap::wrap_text;

/// Maximum number of alerts shown; `meshctl status` shows all.
const ALERTS_MAX: usize = 8;
const NOTIFICATIONS_MAX: usize = 5;
const KEYS: &str = "↑↓ select  Enter open  PgUp PgDn  a approve  p pause  f freeze  F all  q quit";
const KEYS_DETAIL: &str = "↑↓ scroll  Esc back  a approve  p pause  f freeze  F all  q quit";
const TOO_SMALL: &str = "Enlarge the terminal to read all of this.  Esc back";

pub struct Dashboard {
    pub view: MeshStatus,
    /// The runs in progress.
    pub active_runs: Vec<ActiveRun>,
    /// Why the data shown is out of date.
    pub stale_reason: Option<String>,
}

pub struct ActiveRun {
    pub run: Run,
    pub waits: Vec<WaitingStep>,
    pub timings: StepTimings,
}

/// The user's position in the display.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cursor {
    pub selected: usize,
    /// The chosen service alone.
    pub in_detail: bool,
    pub scroll: usize,
    /// The selection has just changed, and must be scrolled into view.
    pub selection_changed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RowStyle {
    Plain,
    Heading,
    Dim,
    Status(Indicator),
}

struct Row {
    text: String,
    row_style: RowStyle,
    /// The service that the person has chosen.
    is_selected: bool,
}

impl Row {
    fn new(text: impl Into<String>, row_style: RowStyle) -> Self {
        Self { text: text.into(), row_style, is_selected: false }
    }
}

/// The header and the key legend are fixed; the rest scrolls.
pub fn draw(dashboard: &Dashboard, cursor: Cursor, area: Rect, buffer: &mut Buffer) {
    let (width, height) = (usize::from(area.width), usize::from(area.height));
    let mut rows = header(dashboard, width);
    let body = if cursor.in_detail { detail_rows(dashboard, cursor, width) } else { body(dashboard, cursor, width) };
    let available = height.saturating_sub(rows.len() + 1);
    let first = first_row(&body, cursor, available);
    rows.extend(body.into_iter().skip(first).take(available));
    rows.resize_with(height.saturating_sub(1), || Row::new("", RowStyle::Plain));
    rows.push(Row::new(if cursor.in_detail { KEYS_DETAIL } else { KEYS }, RowStyle::Dim));
    Paragraph::new(rows.iter().map(line).collect::<Vec<_>>()).render(area, buffer);
}

/// Draws a prompt or a result below the header. Returns false if it does not fit on the screen.
pub fn draw_dialog(dashboard: &Dashboard, text: &str, keys: &str, area: Rect, buffer: &mut Buffer) -> bool {
    let (width, height) = (usize::from(area.width), usize::from(area.height));
    let mut rows = header(dashboard, width);
    rows.push(Row::new("", RowStyle::Plain));
    // Unlike `fold`, this also breaks a hash that is wider than the screen.
    let options = textwrap::Options::new(width.max(1)).subsequent_indent("    ");
    rows.extend(
        text.lines()
            .flat_map(|message| textwrap::wrap(message, &options))
            .map(|message| Row::new(message, RowStyle::Plain)),
    );
    let fits = rows.len() < height;
    rows.resize_with(height.saturating_sub(1), || Row::new("", RowStyle::Plain));
    rows.push(if fits {
        Row::new(keys, RowStyle::Dim)
    } else {
        Row::new(TOO_SMALL, RowStyle::Status(Indicator::Critical))
    });
    Paragraph::new(rows.iter().map(line).collect::<Vec<_>>()).render(area, buffer);
    fits
}

/// All of it as text, for scripts.
pub fn render_text(dashboard: &Dashboard, width: usize) -> String {
    let no_selection = Cursor { selected: usize::MAX, ..Cursor::default() };
    let rows = header(dashboard, width).into_iter().chain(body(dashboard, no_selection, width));
    rows.map(|row| format!("{}\n", row.text.trim_end())).collect()
}

/// The service that is chosen, by its place in the list.
pub fn selected(view: &MeshStatus, cursor: Cursor) -> Option<(&ServiceId, &Service)> {
    view.services.iter().nth(cursor.selected)
}

/// The first row that fits, so that the chosen one is seen.
fn first_row(rows: &[Row], cursor: Cursor, available: usize) -> usize {
    let last = rows.len().saturating_sub(available);
    let scroll = cursor.scroll.min(last);
    match rows.iter().position(|row| row.is_selected) {
        Some(at) if cursor.selection_changed && !cursor.in_detail => {
            at.saturating_add(1).saturating_sub(available).max(scroll)
        }
        Some(_) | None => scroll,
    }
}

fn header(dashboard: &Dashboard, width: usize) -> Vec<Row> {
    let view = &dashboard.view;
    let headline = Headline::new(view, dashboard.stale_reason.is_none(), &indicators(view));
    let message = format!("{} {}", headline.indicator.symbol(), headline.text);
    let right = format!("mesh {}  {}", view.mesh, clock(view.now));
    let gap = width.saturating_sub(message.chars().count() + right.chars().count()).max(2);
    let first = format!("{message}{}{right}", " ".repeat(gap));
    let second = match &dashboard.stale_reason {
        Some(stale_reason) => {
            Row::new(text::truncate(&format!("  {stale_reason}"), width), RowStyle::Status(Indicator::Critical))
        }
        None => Row::new(text::truncate(&format!("  {}", headline.notes.join(", ")), width), RowStyle::Dim),
    };
    vec![Row::new(first, RowStyle::Status(headline.indicator)), second]
}

fn body(dashboard: &Dashboard, cursor: Cursor, width: usize) -> Vec<Row> {
    let mut rows = Vec::new();
    let mut section = |heading: &str, section_rows: Vec<Row>| {
        if !section_rows.is_empty() {
            rows.push(Row::new("", RowStyle::Plain));
            rows.push(Row::new(heading, RowStyle::Heading));
            rows.extend(section_rows);
        }
    };
    let view = &dashboard.view;
    section(
        "What to do",
        view.alert_conditions.iter().take(ALERTS_MAX).flat_map(|condition| alert_rows(condition, width)).collect(),
    );
    section("Runs", dashboard.active_runs.iter().flat_map(|active| run(active, view.now, width)).collect());
    section("Services", services(view, cursor, width));
    section("Notifications", notification_rows(view, width));
    rows
}

/// Each command has its own line, so that it can be copied.
fn alert_rows(condition: &AlertCondition, width: usize) -> Vec<Row> {
    let message =
        wrap_text(&format!("{} {}: {}", Indicator::Critical.symbol(), condition.service, condition.text), width);
    let message = message.lines().map(|line| Row::new(line, RowStyle::Status(Indicator::Critical))).collect::<Vec<_>>();
    let remediations = condition
        .remediations
        .iter()
        .map(|remediation| Row::new(format!("    {}", remediation.command), RowStyle::Plain));
    message.into_iter().chain(remediations).collect()
}

fn run(active: &ActiveRun, now: Timestamp, width: usize) -> Vec<Row> {
    let style = TextStyle { width, ..TextStyle::PLAIN };
    let lines = live::frame(&active.run, &active.waits, &active.timings, now, style);
    let row_style =
        |nth: usize| if nth == 0 { RowStyle::Status(indicator::for_run(&active.run.state)) } else { RowStyle::Plain };
    lines.into_iter().enumerate().map(|(nth, line)| Row::new(line, row_style(nth))).collect()
}

fn services(view: &MeshStatus, cursor: Cursor, width: usize) -> Vec<Row> {
    let longest = view.services.keys().map(|id| id.as_str().chars().count()).max().unwrap_or_default();
    let row = |(nth, service_view): (usize, ServiceView<'_>)| {
        let indicator = service_view.indicator();
        let is_selected = nth == cursor.selected;
        let pointer = if is_selected { '>' } else { ' ' };
        let text = format!(
            "{pointer} {} {:<longest$}  {}",
            indicator.symbol(),
            service_view.id.as_str(),
            summary(service_view)
        );
        Row { text: text::truncate(&text, width), row_style: RowStyle::Status(indicator), is_selected }
    };
    view.service_views().enumerate().map(row).collect()
}

/// The active region first, each with its health; then the readiness.
fn summary(service_view: ServiceView<'_>) -> String {
    let health =
        |region| service_view.health(region).map_or("not observed", |health| indicator::for_health(health.health).1);
    let regions = std::iter::once(&service_view.service.active).chain(service_view.standbys());
    let regions: Vec<String> = regions.map(|region| format!("{region} {}", health(region))).collect();
    let readiness = service_view.readiness().map_or_else(|| "disabled".to_owned(), |status| status.state().to_string());
    let frozen = service_view.freeze().or(service_view.view.active_freeze(None)).map_or("", |_| ", frozen");
    format!("{}  {readiness}{frozen}", regions.join("  "))
}

fn notification_rows(view: &MeshStatus, width: usize) -> Vec<Row> {
    let lines = notifications::all(view, &|_| true);
    let row = |line: &notifications::Delivery| {
        let at = clock(line.at);
        let message =
            [at.as_str(), line.state.label(), line.service.as_str(), line.kind.name(), &line.channel].join("  ");
        let row_style = match line.state {
            notifications::DeliveryStatus::Sent | notifications::DeliveryStatus::Waiting => RowStyle::Dim,
            notifications::DeliveryStatus::Partial
            | notifications::DeliveryStatus::NotSent
            | notifications::DeliveryStatus::Unknown => RowStyle::Status(Indicator::Critical),
        };
        Row::new(text::truncate(&format!("  {message}"), width), row_style)
    };
    lines.iter().take(NOTIFICATIONS_MAX).map(row).collect()
}

/// One service in full, as `meshctl status` shows it.
fn detail_rows(dashboard: &Dashboard, cursor: Cursor, width: usize) -> Vec<Row> {
    let Some((_, service)) = selected(&dashboard.view, cursor) else { return Vec::new() };
    let style = TextStyle { width, ..TextStyle::PLAIN };
    let message = wrap_text(&status::service(&dashboard.view, service, style), width);
    std::iter::once("").chain(message.lines()).map(|line| Row::new(line, RowStyle::Plain)).collect()
}

/// `22:13:40Z`.
fn clock(at: Timestamp) -> String {
    let time = text::time(at);
    time.get(11..19).map_or_else(|| time.clone(), |clock| format!("{clock}Z"))
}

fn line(row: &Row) -> Line<'_> {
    let style = match row.row_style {
        RowStyle::Plain => Style::new(),
        RowStyle::Heading => Style::new().add_modifier(Modifier::BOLD),
        RowStyle::Dim => Style::new().add_modifier(Modifier::DIM),
        RowStyle::Status(indicator) => match indicator {
            Indicator::Critical => Style::new().fg(Color::Red).add_modifier(Modifier::BOLD),
            Indicator::InProgress => Style::new().fg(Color::Cyan),
            Indicator::Warning => Style::new().fg(Color::Yellow),
            Indicator::Unknown | Indicator::Pending => Style::new().add_modifier(Modifier::DIM),
            Indicator::Ok => Style::new().fg(Color::Green),
        },
    };
    let style = if row.is_selected { style.add_modifier(Modifier::REVERSED) } else { style };
    Line::styled(row.text.as_str(), style)
}
