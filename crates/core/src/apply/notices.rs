//! Episodes: when they begin and end, and who publishes their notifications.

use super::{Change, Outcome, conflict, invalid, not_found, precondition};
use crate::alerts::notification::{self, Episode, Telling};
use crate::alerts::{self, Kind};
use crate::manifest::AutomaticMode;
use crate::model::ids::{AgentId, IntentSeq, RegionId, RunId, ServiceId, StepId};
use crate::model::text::{quoted, words};
use crate::model::time::Timestamp;
use crate::plan::Plan;
use crate::state::run::{BY_MESH, Cause, RunState};
use crate::state::{Entity, Fleet, Refusal, Service, alert};

impl Fleet {
    /// Starts and ends the episodes that follow from the state, after every change. Returns true if any started or
    /// ended.
    pub(super) fn follow_episodes(&mut self, id: &ServiceId) -> bool {
        let now = self.now;
        let Some(service) = self.services.get(id) else { return false };
        let items = alerts::derived(self, service, now);
        let (runs, observed) = (self.moving(service).is_some(), !service.armed);
        let Some(service) = self.services.get_mut(id) else { return false };
        let mut changed = notification::follow(service, &items, now);
        // A run that moves the service ends the episodes that called for it, and `Began` ends with that run. A service
        // that is only observed is not monitored for these conditions.
        let over = [
            (Kind::Blocked, runs),
            (Kind::ShouldMove, runs),
            (Kind::Down, runs || observed),
            (Kind::Overdue, observed),
            (Kind::Unprotected, observed),
            (Kind::Began, !runs),
        ];
        for (kind, over) in over {
            let episode = service.episodes.get_mut(&kind).filter(|episode| over && episode.ended.is_none());
            if let Some(episode) = episode {
                episode.ended = Some(now);
                changed = true;
            }
        }
        changed
    }

    pub(super) fn note_automatic(&mut self, id: &ServiceId, to: &RegionId, text: &str) -> Outcome {
        let now = self.now;
        let service = self.noting(id)?;
        let kind = match service.manifest.policy.automatic {
            AutomaticMode::Notify => Kind::ShouldMove,
            AutomaticMode::Fence | AutomaticMode::Full => Kind::Blocked,
            AutomaticMode::Off if service.armed => Kind::Down,
            AutomaticMode::Off => return Err(precondition(format!("{id} is not armed, so the mesh does not move it"))),
        };
        let text = match kind == Kind::Blocked {
            true => format!("{} is down, and {id} is not moved: {text}", service.active),
            false => text.to_owned(),
        };
        if service.episodes.get(&kind).is_some_and(|episode| episode.lasts(now)) {
            return Err(conflict(format!("people were already notified of this about {id}")));
        }
        // The recovery notice has not been sent yet, and is no longer true.
        if service.episodes.get(&Kind::Recovered).is_some_and(Episode::is_unheard) {
            service.episodes.remove(&Kind::Recovered);
        }
        notification::begin(service, kind, Episode::new(kind, now, "", to, &text, &service.manifest));
        Ok(changed(id, text))
    }

    /// Ends an episode that a leader had committed, because the leader no longer sees the condition.
    pub(super) fn end_episode(&mut self, id: &ServiceId, kind: Kind) -> Outcome {
        let now = self.now;
        if kind.is_derived() {
            return Err(invalid("an episode of this kind ends automatically"));
        }
        let service = self.noting(id)?;
        let episode = service.episodes.get_mut(&kind).filter(|episode| episode.ended.is_none());
        let Some(episode) = episode else { return Err(conflict(format!("{id}: {} is over already", kind.name()))) };
        episode.ended = Some(now);
        if kind == Kind::Unprotected {
            return Ok(changed(id, super::protection::protected_again(service, now)));
        }
        if kind == Kind::Outage {
            return Ok(changed(id, service.note_outage_over(now)));
        }
        if Kind::OF_VERDICT.contains(&kind) {
            return Ok(changed(id, recovered(service, kind, now)));
        }
        Ok(changed(id, format!("{id}: {} is over", kind.name())))
    }

    /// A person acknowledges all open episodes of the service, which stops their reminders.
    pub(super) fn acknowledge_notices(&mut self, id: &ServiceId, by: &str) -> Outcome {
        let service = self.noting(id)?;
        let open = service.episodes.iter_mut().filter(|(kind, episode)| {
            kind.needs_a_person() && episode.ended.is_none() && episode.acknowledged.is_none()
        });
        let mut kinds = Vec::new();
        for (kind, episode) in open {
            episode.acknowledged = Some(person(by).to_owned());
            kinds.push(kind.name());
        }
        if kinds.is_empty() {
            return Err(precondition(format!("there are no reminders about {id}")));
        }
        Ok(changed(id, format!("{} acknowledged the notices about {id}: {}", person(by), kinds.join(", "))))
    }

    /// Announces the start of a run that moves the service. An automatic run is a page. SNS topics are not notified of
    /// other runs: a person who started a run knows about it, and a step of the run publishes its end there.
    pub(super) fn note_began(&mut self, run: &RunId, plan: &Plan, by: &str, automatic: bool) {
        let now = self.now;
        let Some(service) = self.services.get_mut(&plan.service) else { return };
        let text = match automatic {
            true => format!(
                "{} is down, and the mesh moves {} to {} automatically: run {run}.",
                plan.from, plan.service, plan.to
            ),
            false => format!("{} moves {} from {} to {}: run {run}.", person(by), plan.service, plan.from, plan.to),
        };
        let mut episode = Episode::new(Kind::Began, now, run.as_str(), &plan.to, &text, &service.manifest);
        if automatic {
            episode = episode.for_every_receiver(&service.manifest, true);
        } else {
            episode.without_topics(&service.manifest);
        }
        if !automatic && (episode.told.is_empty() || !plan.kind.moves()) {
            return;
        }
        notification::begin(service, Kind::Began, episode);
    }

    /// How a run that moves a service ended.
    pub(super) fn note_ended(&mut self, run: &RunId) {
        let now = self.now;
        let Some(run) = self.runs.get(run).filter(|run| run.plan.kind.moves()) else { return };
        let Some(service) = self.services.get_mut(&run.plan.service) else { return };
        let Plan { service: id, from, to, .. } = &run.plan;
        let (kind, text) = match run.state {
            RunState::Running if run.has_moved() => (Kind::Moved, format!("{id} was moved from {from} to {to}.")),
            RunState::Done => (Kind::Moved, format!("{id} was moved from {from} to {to}.")),
            RunState::Compensated => {
                let reason = run.unwind.as_ref().map(|unwind| format!(" Reason: {}.", quoted(&unwind.reason)));
                let reason = reason.unwrap_or_default();
                (Kind::RolledBack, format!("{id} was not moved to {to}: every reversible step was undone.{reason}"))
            }
            RunState::Running | RunState::Unwinding | RunState::Held { .. } | RunState::Refused { .. } => return,
        };
        let warning = service.stranded_rollout_warning(run);
        let text = warning.as_ref().map_or_else(|| text.clone(), |warning| format!("{text} {warning}"));
        let mut episode = Episode::event(kind, now, run.id.as_str(), to, &text, &service.manifest);
        if warning.is_some() || run.unwind.as_ref().is_some_and(|unwind| unwind.by == BY_MESH) {
            episode = episode.for_every_receiver(&service.manifest, true);
        } else if kind == Kind::Moved || !matches!(run.cause, Cause::Automatic { .. }) {
            // A step of the run publishes the result there, or the run was manual and never announced there.
            episode.without_topics(&service.manifest);
        }
        if episode.told.is_empty() {
            return;
        }
        notification::begin(service, kind, episode);
    }

    /// Sends a test notice through every channel of a service.
    pub(super) fn test_notices(&mut self, id: &ServiceId, by: &str) -> Outcome {
        let now = self.now;
        let service = self.noting(id)?;
        if service.manifest.notices.is_empty() {
            return Err(precondition(format!("the manifest of {id} has no `notices`: nobody would be notified")));
        }
        let text = format!("A test by {}: this channel works. Nothing is wrong with {id}.", person(by));
        let to = service.active.clone();
        let mut episode = Episode::new(Kind::Test, now, by, &to, &text, &service.manifest);
        episode.ended = Some(now);
        notification::begin(service, Kind::Test, episode);
        Ok(changed(id, format!("{by} sends a test notice about {id} through each channel")))
    }

    pub(super) fn ask_notice(
        &mut self,
        id: &ServiceId,
        (kind, event, step): (Kind, Option<&str>, &StepId),
        of: Timestamp,
        topic: &str,
        agent: &AgentId,
    ) -> Outcome {
        let now = self.now;
        if !self.agents.contains_key(agent) {
            return Err(not_found(format!("no agent {agent}")));
        }
        let service = self.noting(id)?;
        let Some(notice) = notification::sent_as(&service.manifest, step) else {
            return Err(invalid(format!("{id} has no notice {step}")));
        };
        if !alert::may_go_to(notice, topic) {
            return Err(invalid(format!("{id} has no topic {topic}")));
        }
        let (seq, manifest) = (IntentSeq(service.intent.0.saturating_add(1)), service.manifest.clone());
        let asked = self.change_episode(id, kind, event, |episode| {
            let episode = Some(episode).filter(|episode| episode.at == of)?;
            let telling = episode.due(kind, (step, topic), agent, &manifest, now)?;
            let first_at = match telling {
                Telling::Asked { at, first_at, .. } => Some(first_at.unwrap_or(*at)),
                Telling::Due | Telling::Published { .. } | Telling::Refused { .. } | Telling::Failed { .. } => None,
            };
            *telling = Telling::Asked { agent: agent.clone(), seq, topic: topic.to_owned(), at: now, first_at };
            Some(())
        });
        asked.flatten().ok_or_else(|| conflict(format!("{step} of {id} is not due")))?;
        self.noting(id)?.intent = seq;
        Ok(of_event(changed(id, format!("{agent} is asked to publish a notice about {id} to {topic}")), event))
    }

    pub(super) fn close_notice(&mut self, id: &ServiceId, number: IntentSeq, outcome: &Telling) -> Outcome {
        let now = self.now;
        let service = self.services.get(id).ok_or_else(|| not_found(format!("no service {id}")))?;
        let asked = notification::asked(self, id, number).and_then(|(noted, step, telling)| match telling {
            Telling::Asked { topic, agent, .. } => {
                let event = noted.event.map(|(event, _)| event.to_owned());
                Some((noted.kind, event, step.clone(), topic.clone(), agent.clone()))
            }
            Telling::Due | Telling::Published { .. } | Telling::Refused { .. } | Telling::Failed { .. } => None,
        });
        let Some((kind, event, step, asked, by)) = asked else {
            return Err(conflict(format!("no agent has a notice about {id} under number {number}")));
        };
        let text = match outcome {
            Telling::Published { agent, topic, .. } => format!("{agent} has published a notice about {id} to {topic}"),
            Telling::Refused { reason } => format!("a notice about {id} was refused by {asked}: {reason}"),
            Telling::Failed { reason } => format!("a notice about {id} failed: {reason}"),
            Telling::Due | Telling::Asked { .. } => return Err(invalid("this is not a valid outcome of a notice")),
        };
        let by_topic = notification::sent_as(&service.manifest, &step).is_none_or(|notice| notice.topics().is_some());
        self.change_episode(id, kind, event.as_deref(), |episode| {
            let outcome = if let Telling::Failed { reason } = outcome
                && event.is_some()
                && episode.repeat_with_mark(&step, &asked)
            {
                Telling::Refused { reason: reason.clone() }
            } else {
                outcome.clone()
            };
            if matches!(outcome, Telling::Refused { .. }) {
                episode.note_refusal(&step, by, by_topic.then_some(asked), now);
            }
            episode.told.insert(step, outcome);
        });
        Ok(of_event(changed(id, text), event.as_deref()))
    }

    /// Applies `change` to the episode and returns its result, or `None` if there is no such episode.
    fn change_episode<T>(
        &mut self,
        id: &ServiceId,
        kind: Kind,
        event: Option<&str>,
        change: impl FnOnce(&mut Episode) -> T,
    ) -> Option<T> {
        match event {
            Some(event) => self.events.change(event, |event| event.notes.get_mut(id).map(change))?,
            None => self.services.get_mut(id)?.episodes.get_mut(&kind).map(change),
        }
    }

    pub(super) fn noting(&mut self, id: &ServiceId) -> Result<&mut Service, Refusal> {
        self.services.get_mut(id).ok_or_else(|| not_found(format!("no service {id}: see `meshctl status`")))
    }
}

/// The region that was down is healthy, and the service has not moved. If people were notified of the outage, they are
/// notified of the recovery.
fn recovered(service: &mut Service, kind: Kind, now: Timestamp) -> String {
    let (id, active) = (&service.manifest.service, service.active.clone());
    let Some(over) = service.episodes.get(&kind) else { return format!("{id} is healthy again in {active}") };
    let lasted = words(now.since(over.at));
    let text = format!("{active} is healthy again, {lasted} after people were notified. {id} was not moved.");
    if !over.is_unheard() {
        let mut again = Episode::new(Kind::Recovered, now, "", &active, &text, &service.manifest);
        again.ended = Some(now);
        notification::begin(service, Kind::Recovered, again);
    }
    text
}

pub(super) fn changed(id: &ServiceId, text: String) -> Change {
    Change { reply: crate::state::Reply::Ok, touched: vec![Entity::Service(id.clone())], text }
}

/// The name in `spiffe://MESH/region/REGION/ROLE/NAME`.
fn person(by: &str) -> &str {
    by.rsplit('/').next().unwrap_or(by)
}

fn of_event(mut change: Change, event: Option<&str>) -> Change {
    change.touched.extend(event.map(|event| Entity::AwsEvent(event.to_owned())));
    change
}
