//! Who was notified of what through which channel, and with what result.

use mesh_core::alerts::Kind;
use mesh_core::alerts::notification::{self, Noted, Telling};
use mesh_core::model::ids::{ServiceId, StepId};
use mesh_core::model::time::Timestamp;
use mesh_core::state::Service;
use serde::Serialize;
use serde_json::{Value, json};

use crate::status::View;

/// One notification through one channel.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Line {
    pub at: Timestamp,
    pub service: ServiceId,
    pub kind: Kind,
    pub subject: String,
    pub channel: String,
    pub state: State,
    /// Who sent it, or why it was not sent.
    pub detail: String,
    /// It was sent, and says that it may be a repeat.
    pub marked: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    Waiting,
    Sent,
    /// A mail server refused some of the receivers.
    Partly,
    NotSent,
    /// It may have arrived, and is not repeated.
    Unknown,
}

impl State {
    pub const fn shown(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Sent => "sent",
            Self::Partly => "PARTLY",
            Self::NotSent => "NOT SENT",
            Self::Unknown => "UNKNOWN",
        }
    }
}

/// The notifications of the wanted services, newest first.
pub fn all(view: &View, wanted: &dyn Fn(&ServiceId) -> bool) -> Vec<Line> {
    let services = view.services.iter().filter(|(id, _)| wanted(id));
    let mut all: Vec<Line> = services.flat_map(|(_, service)| lines(service, |_| true)).collect();
    all.extend(of_aws(view, wanted));
    all.extend(without_mesh(view).filter(|line| wanted(&line.service)));
    all.sort_by(|a, b| b.at.cmp(&a.at).then_with(|| a.channel.cmp(&b.channel)));
    all
}

/// Notifications that may not have arrived.
pub fn unknown(lines: &[Line]) -> usize {
    lines.iter().filter(|line| line.state == State::Unknown).count()
}

/// Notifications that said that they may be repeats.
pub fn marked(lines: &[Line]) -> usize {
    lines.iter().filter(|line| line.marked).count()
}

/// The shape of `alert list --json`.
pub fn json(lines: &[Line]) -> Value {
    json!({ "notices": lines, "unknown": unknown(lines), "marked": marked(lines) })
}

/// The notifications of one service, without AWS Health events.
pub fn lines(service: &Service, wanted: impl Fn(Kind) -> bool) -> Vec<Line> {
    let episodes = service.episodes.iter().filter(|(kind, _)| wanted(**kind));
    let noted = episodes.map(|(kind, episode)| Noted { service, kind: *kind, event: None, episode });
    noted.flat_map(of_episode).collect()
}

/// The lines of one episode. The end of an alert is not listed as a separate notification.
fn of_episode(noted: Noted<'_>) -> Vec<Line> {
    let told = noted.episode.told.iter().filter(|(step, _)| !notification::is_end(step));
    told.map(|(step, telling)| line(&noted, step, telling)).collect()
}

fn line(noted: &Noted<'_>, step: &StepId, telling: &Telling) -> Line {
    let manifest = &noted.service.manifest;
    let channel = notification::sent_as(manifest, step).map_or_else(|| step.to_string(), |notice| notice.label());
    let (state, mut detail) = result(telling);
    let marked = matches!(telling, Telling::Published { .. }) && noted.is_marked(step);
    if marked {
        detail.push_str("; marked as a possible repeat");
    }
    if let Some(person) = &noted.episode.acknowledged {
        detail.push_str(&format!("; {person} acknowledged it"));
    }
    let (at, service, subject) = (noted.episode.at, manifest.service.clone(), noted.subject());
    Line { at, service, kind: noted.kind, subject, channel, state, detail, marked }
}

fn result(telling: &Telling) -> (State, String) {
    match telling {
        Telling::Due => (State::Waiting, "no agent has it yet".to_owned()),
        Telling::Asked { agent, .. } => (State::Waiting, format!("{agent} sends it")),
        Telling::Published { agent, rejected, .. } if rejected.is_empty() => (State::Sent, format!("by {agent}")),
        Telling::Published { agent, rejected, .. } => {
            (State::Partly, format!("by {agent}; the mail server refused {}", rejected.join(", ")))
        }
        Telling::Refused { reason } => (State::NotSent, reason.clone()),
        Telling::Failed { reason } => (State::Unknown, reason.clone()),
    }
}

/// The notifications of AWS Health events that go to the wanted services' channels.
fn of_aws<'v>(view: &'v View, wanted: &'v dyn Fn(&ServiceId) -> bool) -> impl Iterator<Item = Line> + 'v {
    view.aws_events.iter().flat_map(move |(id, event)| {
        let notes = event.notes.iter().filter(|(service, _)| wanted(service));
        let noted = notes.filter_map(|(service, episode)| {
            let service = view.services.get(service)?;
            Some(Noted { service, kind: Kind::Health, event: Some((id.as_str(), event)), episode })
        });
        noted.flat_map(of_episode).collect::<Vec<_>>()
    })
}

/// Events of AWS Health that an agent notified people of itself, each under the first service.
fn without_mesh(view: &View) -> impl Iterator<Item = Line> + '_ {
    let service = view.services.keys().next();
    view.aws_events.iter().filter_map(move |(_, event)| {
        let (sent_by, service) = (event.sent_by.as_ref()?, service?.clone());
        // The channels that it missed have lines of their own.
        let channel = if sent_by.missed.is_empty() && !sent_by.missed_all { "all" } else { "others" };
        let agent = &sent_by.agent;
        let detail = format!("by {agent} itself, while there was no quorum; its log has each channel's result");
        let (at, subject, channel) = (event.at, event.facts.subject(), channel.to_owned());
        Some(Line { at, service, kind: Kind::Health, subject, channel, state: State::Sent, detail, marked: false })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mail_that_one_receiver_did_not_get_is_not_shown_as_sent() {
        let sent = |rejected: Vec<String>| {
            let agent = "west-a".parse().expect("a name");
            result(&Telling::Published { agent, topic: "mail (email)".to_owned(), rejected })
        };
        assert_eq!(sent(Vec::new()), (State::Sent, "by west-a".to_owned()));
        let (state, detail) = sent(vec!["bob@example.com".to_owned()]);
        assert_eq!(state, State::Partly);
        assert!(detail.contains("refused bob@example.com"), "{detail}");
    }
}
