//! Notifies people when the mesh's certificate authority expires soon, and when programs have not renewed their
//! certificates, once for each condition. Further overdue programs join the open episode without a new notification.

use std::collections::BTreeMap;
use std::time::Duration;

use super::replicas::{carriers, changed, open};
use super::{Outcome, conflict};
use crate::alerts::Kind;
use crate::alerts::notification::{self, Episode};
use crate::model::time::Timestamp;
use crate::state::{Command, Fleet};

/// How early people are warned: enough time to find the person who keeps the root key.
const SOON: Duration = Duration::from_secs(30 * 24 * 3600);

/// The subject of an episode about programs. An episode about the authority has an empty subject.
const NOT_RENEWED: &str = "not renewed";
/// The most programs that a notice names.
const NAMED_MAX: usize = 5;

/// The command that the leader proposes if its issuing authority expires at `authority` (zero if unknown). `overdue`
/// has the programs that should have renewed their certificates by now, like `agent use1-a`, with each one's expiry.
pub fn certificate_due(
    fleet: &Fleet,
    authority: Timestamp,
    overdue: &BTreeMap<String, Timestamp>,
    now: Timestamp,
) -> Option<Command> {
    let mut soonest: Vec<_> = overdue.iter().map(|(program, until)| (*until, program)).collect();
    soonest.sort();
    let mut programs: Vec<String> = soonest.iter().take(NAMED_MAX).map(|(_, program)| (*program).clone()).collect();
    if overdue.len() > NAMED_MAX {
        programs.push(format!("{} more", overdue.len().saturating_sub(NAMED_MAX)));
    }
    let of_authority = (authority > Timestamp::default() && authority.since(now) < SOON).then_some(authority);
    let until = soonest.first().map(|(until, _)| *until).or(of_authority);
    let due = match until {
        Some(_) => !is_noted(fleet, &programs) && !carriers(fleet, Kind::Certificate).is_empty(),
        None => !open(fleet, Kind::Certificate).is_empty(),
    };
    due.then_some(Command::NoteCertificate { until, programs })
}

impl Fleet {
    pub(super) fn note_certificate(&mut self, until: Option<Timestamp>, programs: &[String]) -> Outcome {
        let (now, noted) = (self.now, open(self, Kind::Certificate));
        let Some(until) = until else {
            if noted.is_empty() {
                return Err(conflict("there is no open notice about an expiring certificate"));
            }
            for id in &noted {
                let service = self.services.get_mut(id);
                if let Some(episode) = service.and_then(|service| service.episodes.get_mut(&Kind::Certificate)) {
                    episode.ended = Some(now);
                }
            }
            return changed(noted, "no certificate is about to expire any more".to_owned());
        };
        if is_noted(self, programs) {
            return Err(conflict("people were notified of the certificate already"));
        }
        let text = text(&self.mesh, until, programs);
        let carriers = carriers(self, Kind::Certificate);
        for (id, steps) in &carriers {
            let Some(service) = self.services.get_mut(id) else { continue };
            let (to, manifest) = (service.active.clone(), &service.manifest);
            let mut episode = Episode::new(Kind::Certificate, now, subject(programs), &to, &text, manifest);
            episode.told.retain(|step, _| steps.contains(step));
            notification::begin(service, Kind::Certificate, episode);
        }
        changed(carriers.into_keys().collect(), text)
    }
}

fn is_noted(fleet: &Fleet, programs: &[String]) -> bool {
    let mut episodes = fleet.services.values().filter_map(|service| service.episodes.get(&Kind::Certificate));
    episodes.any(|episode| episode.ended.is_none() && episode.is_about(subject(programs)))
}

fn subject(programs: &[String]) -> &'static str {
    if programs.is_empty() { "" } else { NOT_RENEWED }
}

fn text(mesh: &str, until: Timestamp, programs: &[String]) -> String {
    match programs.is_empty() {
        true => format!(
            "The authority that issues the certificates of mesh {mesh} expires at {until}. One day later the programs of the \
             mesh can no longer connect to each other, and no failover is possible."
        ),
        false => format!(
            "These programs of mesh {mesh} have not renewed their certificates: {}. The first certificate expires at {until}. \
             After that the program cannot connect to the others, which can prevent a failover. Its log says why it could \
             not renew.",
            programs.join(", ")
        ),
    }
}
