//! `simulate replay`: a recording through a changed policy, and each decision that differs.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;

use mesh_core::alerts::Kind;
use mesh_core::alerts::notification::{Episode, Episodes};
use mesh_core::controller::evaluation::{self, Conclusion, JudgementRecord};
use mesh_core::health::{self, Evidence, Verdict};
use mesh_core::manifest::Manifest;

use super::{Context, manifest};
use crate::args::replay::Replay;
use crate::exit::Exit;
use crate::failure::{Failure, Outcome};
use crate::recording::{Eyes, FORMAT, LINE_BYTES_MAX, Moment, State};
use crate::render::replay as render;
use crate::replay::Replayed;

pub fn replay(context: &Context, args: &Replay) -> Outcome {
    let changed = args.file.as_deref().map(manifest::load).transpose()?.map(|(manifest, _)| manifest);
    let file = File::open(&args.recording).map_err(|error| Failure::file(&args.recording, "read", &error))?;
    let replayed = run(BufReader::new(file), &args.recording, changed.as_ref())?;
    context.output.either(&render::json(&replayed), || render::text(&replayed, context.output.paint))?;
    Ok(Exit::Ok)
}

fn run(mut lines: impl BufRead, path: &Path, changed: Option<&Manifest>) -> Result<Replayed, Failure> {
    let (mut replayed, mut eyes, mut state): (_, _, Option<State>) = (Replayed::default(), Eyes::default(), None);
    let (mut number, mut notes) = (0, Notes::default());
    while let Some(mut moment) = next(&mut lines, path, &mut number)? {
        if let Some(news) = moment.state.take() {
            notes.hear(state.as_ref(), &news);
            state = Some(news);
        }
        let Some(known) = &state else {
            return Err(Failure::refused(format!("{}: its first line has no state", path.display())));
        };
        let new = changed.unwrap_or(&known.manifest);
        if new.service != known.manifest.service {
            let text = format!(
                "{} is a recording of {}, but the manifest is for {}",
                path.display(),
                known.manifest.service,
                new.service
            );
            return Err(Failure::refused(text));
        }
        if replayed.moments == 0 {
            replayed.from = moment.at;
        }
        if let Some(run) = &known.run {
            let text = format!("run {run} began in the recording: it affects all later observations");
            replayed.ends = Some(text);
            break;
        }
        let evidence = eyes.evidence(&moment);
        note_unseen(&mut replayed, new, &evidence);
        let old = judged(known, &known.manifest, &evidence, &mut notes.recorded);
        let new = judged(known, new, &evidence, &mut notes.changed);
        replayed.note(&moment, old, new);
        if replayed.acts_changed.is_some() && replayed.acts.is_some() {
            replayed.ends = Some("both policies have acted: what comes after was not recorded".to_owned());
            break;
        }
    }
    if replayed.moments == 0 {
        return Err(Failure::refused(format!("{} has no moment before a run", path.display())));
    }
    Ok(replayed)
}

/// The notices that each policy has sent so far, one per outage.
#[derive(Default)]
struct Notes {
    recorded: Episodes,
    changed: Episodes,
}

impl Notes {
    /// Notices from before the recording began count for both policies.
    fn hear(&mut self, before: Option<&State>, news: &State) {
        if before.is_none() {
            *self = Self { recorded: news.episodes.clone(), changed: news.episodes.clone() };
        }
    }
}

fn judged(state: &State, manifest: &Manifest, evidence: &Evidence, episodes: &mut Episodes) -> JudgementRecord {
    let fleet = state.fleet(manifest, episodes.clone());
    let verdicts = fleet.services.get(&manifest.service).map(|service| health::assess(service, evidence));
    let verdicts = verdicts.unwrap_or_default();
    let judged = JudgementRecord::from(&evaluation::judge(&fleet, &manifest.service, &verdicts, evidence));
    let well = verdicts.get(&state.active).is_some_and(|active| active.verdict == Verdict::Healthy);
    if let Some(episode) = episodes.get_mut(&Kind::ShouldMove).filter(|episode| well && episode.ended.is_none()) {
        episode.ended = Some(evidence.now);
    }
    if let Conclusion::Notify { to, text } = &judged.conclusion {
        episodes.insert(Kind::ShouldMove, Episode::new(Kind::ShouldMove, evidence.now, "", to, text, manifest));
    }
    judged
}

fn note_unseen(replayed: &mut Replayed, manifest: &Manifest, evidence: &Evidence) {
    let sights = evidence.of_service(&manifest.service);
    let unseen = manifest.checks.iter().filter(|check| sights.iter().all(|it| it.signal.subject != check.name));
    let unseen: Vec<String> = unseen.map(|check| check.name.clone()).collect();
    if replayed.moments == 0 {
        replayed.unseen = unseen;
    } else {
        replayed.unseen.retain(|check| unseen.contains(check));
    }
}

fn next(lines: &mut impl BufRead, path: &Path, number: &mut usize) -> Result<Option<Moment>, Failure> {
    let mut line = String::new();
    *number += 1;
    let read = lines.take(LINE_BYTES_MAX as u64).read_line(&mut line);
    if read.map_err(|error| Failure::file(path, "read", &error))? == 0 {
        return Ok(None);
    }
    let wrong = |what: String| Failure::refused(format!("{}, line {number}: {what}", path.display()));
    let moment: Moment = serde_json::from_str(&line).map_err(|error| {
        wrong(format!("not a valid line of a recording: {error}")).hint("`meshctl simulate record` writes recordings")
    })?;
    if moment.format != FORMAT {
        return Err(wrong(format!("its format is {:?}, not {FORMAT:?}", moment.format)));
    }
    Ok(Some(moment))
}
