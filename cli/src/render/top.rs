//! The coordinators' web page for a terminal: first the items that need a person, then current activity, then
//! everything else.

use mesh_core::alerts::{Item, Wait};
use mesh_core::model::ids::ServiceId;
use mesh_core::model::time::Timestamp;
use mesh_core::state::Service;
use mesh_core::state::run::Run;
use mesh_view::mark::{self, Mark};
use mesh_view::notifications;
use mesh_view::status::{Headline, ServiceView, View, marks};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::Line;
use ratatui::widgets::{Paragraph, Widget};

use crate::fold::fold;
use crate::output::Paint;
use crate::pace::Pace;
use crate::render::{live, status, text};

/// Maximum number of items shown that need a person; `meshctl status` shows all.
const ITEMS_MAX: usize = 8;
const NOTICES_MAX: usize = 5;
const KEYS: &str = "↑↓ choose  Enter open  PgUp PgDn  a approve  p pause  f freeze  F all  q end";
const KEYS_INSIDE: &str = "↑↓ scroll  Esc back  a approve  p pause  f freeze  F all  q end";
const TOO_SMALL: &str = "Enlarge the terminal to read all of this.  Esc back";

pub struct Shown {
    pub view: View,
    /// The runs in progress.
    pub going: Vec<Going>,
    /// Why the data shown is out of date.
    pub lost: Option<String>,
}

pub struct Going {
    pub run: Run,
    pub waits: Vec<Wait>,
    pub pace: Pace,
}

/// The user's position in the display.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Place {
    pub chosen: usize,
    /// The chosen service alone.
    pub inside: bool,
    pub scrolled: usize,
    /// The person has just chosen a service, and wants to see it.
    pub moved: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Tone {
    Plain,
    Heading,
    Faint,
    Of(Mark),
}

struct Row {
    text: String,
    tone: Tone,
    /// The service that the person has chosen.
    is_chosen: bool,
}

impl Row {
    fn new(text: impl Into<String>, tone: Tone) -> Self {
        Self { text: text.into(), tone, is_chosen: false }
    }
}

/// Head and keys stay, the rest scrolls.
pub fn draw(shown: &Shown, place: Place, area: Rect, buffer: &mut Buffer) {
    let (width, height) = (usize::from(area.width), usize::from(area.height));
    let mut rows = head(shown, width);
    let body = if place.inside { inside(shown, place, width) } else { body(shown, place, width) };
    let room = height.saturating_sub(rows.len() + 1);
    let first = first_row(&body, place, room);
    rows.extend(body.into_iter().skip(first).take(room));
    rows.resize_with(height.saturating_sub(1), || Row::new("", Tone::Plain));
    rows.push(Row::new(if place.inside { KEYS_INSIDE } else { KEYS }, Tone::Faint));
    Paragraph::new(rows.iter().map(line).collect::<Vec<_>>()).render(area, buffer);
}

/// A question or a result in place of everything but the head. Returns false if the screen is too small for all of it.
pub fn draw_dialog(shown: &Shown, text: &str, keys: &str, area: Rect, buffer: &mut Buffer) -> bool {
    let (width, height) = (usize::from(area.width), usize::from(area.height));
    let mut rows = head(shown, width);
    rows.push(Row::new("", Tone::Plain));
    // Unlike `fold`, this also breaks a hash that is wider than the screen.
    let options = textwrap::Options::new(width.max(1)).subsequent_indent("    ");
    rows.extend(text.lines().flat_map(|said| textwrap::wrap(said, &options)).map(|said| Row::new(said, Tone::Plain)));
    let fits = rows.len() < height;
    rows.resize_with(height.saturating_sub(1), || Row::new("", Tone::Plain));
    rows.push(if fits { Row::new(keys, Tone::Faint) } else { Row::new(TOO_SMALL, Tone::Of(Mark::Bad)) });
    Paragraph::new(rows.iter().map(line).collect::<Vec<_>>()).render(area, buffer);
    fits
}

/// All of it as text, for scripts.
pub fn whole(shown: &Shown, width: usize) -> String {
    let nowhere = Place { chosen: usize::MAX, ..Place::default() };
    let rows = head(shown, width).into_iter().chain(body(shown, nowhere, width));
    rows.map(|row| format!("{}\n", row.text.trim_end())).collect()
}

/// The service that is chosen, by its place in the list.
pub fn chosen(view: &View, place: Place) -> Option<(&ServiceId, &Service)> {
    view.services.iter().nth(place.chosen)
}

/// The first row that fits, so that the chosen one is seen.
fn first_row(rows: &[Row], place: Place, room: usize) -> usize {
    let last = rows.len().saturating_sub(room);
    let scrolled = place.scrolled.min(last);
    match rows.iter().position(|row| row.is_chosen) {
        Some(at) if place.moved && !place.inside => at.saturating_add(1).saturating_sub(room).max(scrolled),
        Some(_) | None => scrolled,
    }
}

fn head(shown: &Shown, width: usize) -> Vec<Row> {
    let view = &shown.view;
    let headline = Headline::new(view, shown.lost.is_none(), &marks(view));
    let said = format!("{} {}", headline.mark.shape(), headline.text);
    let right = format!("mesh {}  {}", view.mesh, clock(view.now));
    let gap = width.saturating_sub(said.chars().count() + right.chars().count()).max(2);
    let first = format!("{said}{}{right}", " ".repeat(gap));
    let second = match &shown.lost {
        Some(lost) => Row::new(text::clip(&format!("  {lost}"), width), Tone::Of(Mark::Bad)),
        None => Row::new(text::clip(&format!("  {}", headline.notes.join(", ")), width), Tone::Faint),
    };
    vec![Row::new(first, Tone::Of(headline.mark)), second]
}

fn body(shown: &Shown, place: Place, width: usize) -> Vec<Row> {
    let mut rows = Vec::new();
    let mut section = |heading: &str, of_section: Vec<Row>| {
        if !of_section.is_empty() {
            rows.push(Row::new("", Tone::Plain));
            rows.push(Row::new(heading, Tone::Heading));
            rows.extend(of_section);
        }
    };
    let view = &shown.view;
    section("What to do", view.attention.iter().take(ITEMS_MAX).flat_map(|item| needed(item, width)).collect());
    section("Runs", shown.going.iter().flat_map(|going| run(going, view.now, width)).collect());
    section("Services", services(view, place, width));
    section("Notifications", notification_rows(view, width));
    rows
}

/// Commands stand alone in their line, so that they can be copied.
fn needed(item: &Item, width: usize) -> Vec<Row> {
    let said = fold(&format!("{} {}: {}", Mark::Bad.shape(), item.service, item.text), width);
    let said = said.lines().map(|line| Row::new(line, Tone::Of(Mark::Bad))).collect::<Vec<_>>();
    let remedies = item.remedies.iter().map(|remedy| Row::new(format!("    {}", remedy.command), Tone::Plain));
    said.into_iter().chain(remedies).collect()
}

fn run(going: &Going, now: Timestamp, width: usize) -> Vec<Row> {
    let paint = Paint { width, ..Paint::PLAIN };
    let lines = live::frame(&going.run, &going.waits, &going.pace, now, paint);
    let tone = |nth: usize| if nth == 0 { Tone::Of(mark::of_run(&going.run.state)) } else { Tone::Plain };
    lines.into_iter().enumerate().map(|(nth, line)| Row::new(line, tone(nth))).collect()
}

fn services(view: &View, place: Place, width: usize) -> Vec<Row> {
    let longest = view.services.keys().map(|id| id.as_str().chars().count()).max().unwrap_or_default();
    let row = |(nth, it): (usize, ServiceView<'_>)| {
        let mark = it.mark();
        let is_chosen = nth == place.chosen;
        let cursor = if is_chosen { '>' } else { ' ' };
        let text = format!("{cursor} {} {:<longest$}  {}", mark.shape(), it.id.as_str(), summary(it));
        Row { text: text::clip(&text, width), tone: Tone::Of(mark), is_chosen }
    };
    view.service_views().enumerate().map(row).collect()
}

/// The active region first, each with its health; then the readiness.
fn summary(it: ServiceView<'_>) -> String {
    let health = |region| it.health(region).map_or("not observed", |health| mark::of_verdict(health.verdict).1);
    let regions = std::iter::once(&it.service.active).chain(it.standbys());
    let regions: Vec<String> = regions.map(|region| format!("{region} {}", health(region))).collect();
    let readiness = it.readiness().map_or_else(|| "only observed".to_owned(), |it| it.state().to_string());
    let frozen = it.freeze().or(it.view.freeze_in_force(None)).map_or("", |_| ", frozen");
    format!("{}  {readiness}{frozen}", regions.join("  "))
}

fn notification_rows(view: &View, width: usize) -> Vec<Row> {
    let lines = notifications::all(view, &|_| true);
    let row = |line: &notifications::Line| {
        let at = clock(line.at);
        let said = [at.as_str(), line.state.shown(), line.service.as_str(), line.kind.name(), &line.channel].join("  ");
        let tone = match line.state {
            notifications::State::Sent | notifications::State::Waiting => Tone::Faint,
            notifications::State::Partly | notifications::State::NotSent | notifications::State::Unknown => {
                Tone::Of(Mark::Bad)
            }
        };
        Row::new(text::clip(&format!("  {said}"), width), tone)
    };
    lines.iter().take(NOTICES_MAX).map(row).collect()
}

/// One service in full, as `meshctl status` shows it.
fn inside(shown: &Shown, place: Place, width: usize) -> Vec<Row> {
    let Some((_, service)) = chosen(&shown.view, place) else { return Vec::new() };
    let paint = Paint { width, ..Paint::PLAIN };
    let said = fold(&status::service(&shown.view, service, paint), width);
    std::iter::once("").chain(said.lines()).map(|line| Row::new(line, Tone::Plain)).collect()
}

/// `22:13:40Z`.
fn clock(at: Timestamp) -> String {
    let time = text::time(at);
    time.get(11..19).map_or_else(|| time.clone(), |clock| format!("{clock}Z"))
}

fn line(row: &Row) -> Line<'_> {
    let style = match row.tone {
        Tone::Plain => Style::new(),
        Tone::Heading => Style::new().add_modifier(Modifier::BOLD),
        Tone::Faint => Style::new().add_modifier(Modifier::DIM),
        Tone::Of(mark) => match mark {
            Mark::Bad => Style::new().fg(Color::Red).add_modifier(Modifier::BOLD),
            Mark::Busy => Style::new().fg(Color::Cyan),
            Mark::Watch => Style::new().fg(Color::Yellow),
            Mark::Unknown | Mark::Later => Style::new().add_modifier(Modifier::DIM),
            Mark::Good => Style::new().fg(Color::Green),
        },
    };
    let style = if row.is_chosen { style.add_modifier(Modifier::REVERSED) } else { style };
    Line::styled(row.text.as_str(), style)
}
