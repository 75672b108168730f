//! The pages of a coordinator, as HTML without anything from elsewhere. `maud` escapes whatever is put into them.
//!
//! A page is complete as delivered. Its script only replaces `<main>` with a newer one, shows when no update arrives,
//! and copies commands. `<main>` holds nothing that changes only because time passes, so that an idle mesh causes no
//! updates.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
pub use maud::Markup;
use maud::{DOCTYPE, PreEscaped, html};
use mesh_core::model::time::Timestamp;
use sha2::{Digest, Sha256};

pub mod actions;
mod dag;
pub mod lists;
mod map;
pub mod overview;
pub mod run;
pub mod service;
pub mod sign_in;

use crate::document::{Line, Span};
use crate::indicator;
use crate::text::person;

const STYLE: &str = include_str!("page/style.css");
const SCRIPT: &str = include_str!("page/script.js");
const SIGNING_SCRIPT: &str = include_str!("page/sign.js");

/// The data for the frame around every page.
#[derive(Clone, Debug)]
pub struct PageContext {
    pub mesh: String,
    /// `ann (viewer)`.
    pub viewer: String,
    /// `coordinator 1 in us-east-1`.
    pub answered_by: String,
    pub now: Timestamp,
    pub freshness: Freshness,
    pub permissions: actions::Permissions,
}

/// How reliable the data shown is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// A majority of the coordinators has confirmed it just now.
    Confirmed,
    /// No majority answers: the state of this coordinator alone.
    NoQuorum {
        /// When a majority last confirmed the signals. None: not since this coordinator started.
        confirmed_at: Option<Timestamp>,
        reason: String,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tab {
    Overview,
    Runs,
    Notifications,
    Audit,
}

impl Tab {
    const ALL: [Self; 4] = [Self::Overview, Self::Runs, Self::Notifications, Self::Audit];

    const fn link(self) -> (&'static str, &'static str) {
        match self {
            Self::Overview => ("/", "Now"),
            Self::Runs => ("/runs", "Runs"),
            Self::Notifications => ("/notifications", "Notifications"),
            Self::Audit => ("/audit", "Audit"),
        }
    }
}

/// The `Content-Security-Policy` of every page: nothing runs, and nothing is loaded, but what the page itself holds.
pub fn content_security_policy() -> String {
    let hash = |text: &str| STANDARD.encode(Sha256::digest(text.as_bytes()));
    format!(
        "default-src 'none'; style-src 'sha256-{}'; script-src 'sha256-{}' 'sha256-{}'; connect-src 'self'; form-action \
         'self'; base-uri 'none'; frame-ancestors 'none'",
        hash(STYLE),
        hash(SCRIPT),
        hash(SIGNING_SCRIPT)
    )
}

/// A page for somebody who is signed in. `main` comes from [`content`].
pub fn render(context: &PageContext, title: &str, tab: Tab, main: &str) -> String {
    let body = html! {
        header {
            a.mesh href="/" { "mesh " b { (context.mesh) } }
            nav {
                @for (candidate, (link, name)) in Tab::ALL.map(|candidate| (candidate, candidate.link())) {
                    a href=(link) aria-current=[(candidate == tab).then_some("page")] { (name) }
                }
            }
        }
        p #lost hidden {}
        main { (PreEscaped(main)) }
        footer {
            p { "As of " span #now { (format_time(context.now, context.now)) } " from " (context.answered_by) "." }
            @if context.permissions.may_approve() { a href="/key" { "This browser's approval key" } }
            form method="post" action="/leave" { "Signed in as " (context.viewer) ". " button { "Sign out" } }
        }
    };
    document(&format!("{title} · mesh {}", context.mesh), true, &body)
}

fn document(title: &str, is_live: bool, body: &Markup) -> String {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (title) }
                style { (PreEscaped(STYLE)) }
                @if is_live { noscript { meta http-equiv="refresh" content="10"; } }
            }
            body {
                (body)
                @if is_live { script { (PreEscaped(SCRIPT)) } }
            }
        }
    };
    page.into_string()
}

/// The part of the page that the script replaces on each refresh.
pub fn content(context: &PageContext, body: &Markup) -> String {
    html! { (quorum_warning(context)) (body) }.into_string()
}

fn quorum_warning(context: &PageContext) -> Markup {
    let Freshness::NoQuorum { confirmed_at, reason } = &context.freshness else { return html! {} };
    html! {
        section.alone {
            h2 { (indicator::Indicator::Unknown.icon()) "No quorum: this is the last known state" }
            p {
                @match confirmed_at {
                    Some(at) => {
                        "The signals are from " b { (format_time(*at, context.now)) } ", "
                        (age(*at, context.now)) " ago. "
                    },
                    None => { "No signals are available: no majority has answered since this coordinator started. " },
                }
                "Without a majority of its coordinators the mesh changes nothing, and traffic stays as it is."
            }
            p.quiet { (reason) }
            (command("See which coordinators are missing", "meshctl doctor"))
        }
    }
}

/// A command on a line of its own, to be copied.
pub(crate) fn command(description: &str, command: &str) -> Markup {
    html! { div.command { p { (description) ":" } pre { code { (command) } } } }
}

/// Renders a message of the mesh. Text between backticks is shown as a command.
pub(crate) fn inline_code(text: &str) -> Markup {
    html! {
        @for (nth, part) in text.split('`').enumerate() {
            @if nth % 2 == 1 { code { (part) } } @else { (part) }
        }
    }
}

fn line(line: &Line, now: Timestamp) -> Markup {
    html! {
        @for part in &line.0 {
            @match part {
                Span::Text(text) => (inline_code(text)),
                Span::Quote(text) => (text),
                Span::Code(text) => { code { (text) } },
                Span::Strong(text) => { b { (text) } },
                Span::Detail(text) => { small { (text) } },
                Span::State(indicator, text) => (indicator.label(text)),
                Span::Time(at) => (format_time(*at, now)),
                Span::Since { start, .. } => { "since " (format_time(*start, now)) },
                Span::Volatile(_) => {},
            }
        }
    }
}

/// `03:12:05 UTC`; with the date if it is not today.
pub fn format_time(at: Timestamp, now: Timestamp) -> String {
    let (at, now) = (at.to_string(), now.to_string());
    match (at.split_once(' '), now.split_once(' ')) {
        (Some((day, time)), Some((today, _))) if day == today => format!("{} UTC", time.trim_end_matches('Z')),
        _ => format!("{} UTC", at.trim_end_matches('Z')),
    }
}

/// `4 min`: coarse, so that it seldom changes.
pub(crate) fn age(at: Timestamp, now: Timestamp) -> String {
    let seconds = now.since(at).as_secs();
    match seconds {
        0..60 => format!("{seconds} s"),
        60..7200 => format!("{} min", seconds / 60),
        7200..172_800 => format!("{} h", seconds / 3600),
        _ => format!("{} days", seconds / 86_400),
    }
}

/// `shop-g2` links to its page.
pub(crate) fn run_link(run: &str) -> Markup {
    html! { a href={ "/runs/" (run) } { (run) } }
}

pub(crate) fn service_link(service: &str) -> Markup {
    html! { a href={ "/services/" (service) } { (service) } }
}

/// The note below a truncated list.
pub(crate) fn omitted(omitted: usize, command: &str) -> Markup {
    html! { @if omitted > 0 { p.quiet { (omitted) " more are not shown. " code { (command) } " lists all." } } }
}

fn capitalize(word: &str) -> String {
    let mut letters = word.chars();
    letters.next().map(|first| first.to_uppercase().chain(letters).collect()).unwrap_or_default()
}
