//! Runbooks that do not describe a failover: each procedure with its steps, its times to wait, and what a person says.

use std::collections::{BTreeMap, BTreeSet};

use super::chapters::{Chapters, Part};
use super::commands::{ACCOUNT, BY_HAND, Commands, Outcome};
use super::names::{self, Taken, of_text};
use super::prose::{Kind, Phrase, Prose};
use super::{Import, Procedure, Run, Said, Source, Step, Work, failover, shares, times, work};
use crate::document::Block;
use crate::runbook::Step as Call;

/// The longest text that a person will read before approving; a manifest takes 1024 bytes.
pub const APPROVAL_MAX: usize = 700;
const HOUR: u64 = 3600;
/// A procedure has at most 64 steps. One of them can be the account check.
const STEPS_MAX: usize = 63;
/// The maximum number of procedures in a manifest.
const PROCEDURES_MAX: usize = 16;

/// What stands in the document: words or a command.
enum Entry<'a> {
    Phrase(Phrase),
    Call(&'a Call),
}

#[derive(Default)]
struct Draft {
    steps: Vec<Step>,
    /// Under this heading the last entry stood.
    heading: usize,
    /// Seconds that have been waited since the cutover.
    waited: u64,
    /// How many times weights have been changed.
    shifts: usize,
}

pub fn fill(source: &Source<'_>, import: &mut Import) {
    let chapters = Chapters::from_prose(source.prose);
    let mut commands = Commands::from_source(source);
    let mut drafts: BTreeMap<usize, Draft> = BTreeMap::new();
    let mut left = Left::default();
    let weights = shares::Weights::from_prose(source.prose);
    for entry in entries(source, &chapters) {
        let line = match &entry {
            Entry::Phrase(phrase) => phrase.line,
            Entry::Call(step) => step.call.line,
        };
        let Part::Procedure(start) = chapters.part(line) else { continue };
        let draft = drafts.entry(start).or_default();
        draft.enter(source, line);
        commands.enter(start);
        match entry {
            Entry::Phrase(phrase) => draft.phrase(source, &phrase, &weights),
            Entry::Call(step) => {
                let made = commands.convert(step);
                let needs_account = match &made {
                    Outcome::Steps(steps) => steps.iter().any(|step| matches!(step.work, Work::Run(_))),
                    Outcome::Nothing(_) => step.is("sts", "get-caller-identity") && !step.call.place.is_detached,
                };
                let account = needs_account.then(|| commands.account(step)).flatten();
                match made {
                    Outcome::Nothing(why) if account.is_none() => left.extend(why.map(|why| (why, line))),
                    Outcome::Nothing(_) => draft.steps.extend(account),
                    Outcome::Steps(steps) => account.into_iter().chain(steps).for_each(|step| draft.push(step)),
                }
            }
        }
    }
    import.programs = std::mem::take(&mut commands.terraform.programs);
    let mut taken = Taken::default();
    for (start, draft) in drafts.into_iter().filter(|(_, draft)| !draft.steps.is_empty()) {
        for (number, steps) in in_parts(draft.steps).into_iter().enumerate() {
            let first = steps.first().and_then(|step| step.headings.first()).filter(|_| number > 0).cloned();
            let title = first.unwrap_or_else(|| chapters.title(start));
            let name = taken.take(&of_text(&title.text));
            import.procedures.push(Procedure { name, title, steps: named(source.prose, steps) });
        }
    }
    for more in import.procedures.split_off(import.procedures.len().min(PROCEDURES_MAX)) {
        import.left.push(Said::new(
            format!("\"{}\": a manifest cannot hold more procedures", more.title.text),
            more.title.line,
        ));
    }
    import.left.extend(left.said());
    let trouble = chapters.trouble().into_iter();
    import
        .left
        .extend(trouble.map(|said| Said::new(format!("\"{}\" is not part of the procedure", said.text), said.line)));
}

/// Reasons, each with all of its lines.
#[derive(Default)]
pub struct Left(BTreeMap<String, BTreeSet<usize>>);

impl Left {
    pub fn extend(&mut self, reason: Option<(String, usize)>) {
        if let Some((why, line)) = reason {
            self.0.entry(why).or_default().insert(line);
        }
    }

    pub fn said(self) -> impl Iterator<Item = Said> {
        self.0.into_iter().map(|(why, lines)| {
            let first = lines.first().copied().unwrap_or_default();
            let others: Vec<String> = lines.iter().skip(1).map(usize::to_string).collect();
            let also = if others.is_empty() { String::new() } else { format!(" (also {})", others.join(", ")) };
            Said::new(format!("{why}{also}"), first)
        })
    }
}

/// Words and commands in the order of the document.
fn entries<'a>(source: &Source<'a>, chapters: &Chapters<'_>) -> Vec<Entry<'a>> {
    let mut phrases = work::find(source.prose, chapters);
    phrases.extend(comments(source));
    phrases.sort_by_key(|phrase| phrase.line);
    let mut phrases = phrases.into_iter().peekable();
    let mut entries = Vec::new();
    for step in &source.runbook.steps {
        while let Some(phrase) = phrases.next_if(|phrase| phrase.line < step.call.line) {
            entries.push(Entry::Phrase(phrase));
        }
        entries.push(Entry::Call(step));
    }
    entries.extend(phrases.map(Entry::Phrase));
    entries
}

/// Code blocks that hold nothing but comments tell a person what to do; so does a comment that asks for an approval.
fn comments(source: &Source<'_>) -> Vec<Phrase> {
    let mut found = Vec::new();
    for block in &source.runbook.document.blocks {
        let task = |line: usize, text: String| Phrase { line, kind: Kind::Task, text, ..Phrase::default() };
        let lines = || block.lines.iter().zip(block.text.lines()).map(|(line, text)| (*line, text.trim()));
        let comments =
            lines().filter_map(|(line, text)| Some((line, text.strip_prefix('#')?.trim_start_matches('#').trim())));
        let comments: Vec<(usize, &str)> = comments.filter(|(_, text)| !text.is_empty()).collect();
        let is_silent = lines().all(|(_, text)| text.is_empty() || text.starts_with('#'));
        if let Some((first, _)) = comments.first().filter(|_| is_silent) {
            let mut instruction = String::new();
            comments.iter().for_each(|(_, text)| add(&mut instruction, text.trim_start_matches(['-', ' '])));
            found.push(task(*first, instruction));
            continue;
        }
        let asks = |text: &str| {
            let text = text.to_lowercase();
            text.starts_with("wait for approval") || text.contains("after approval")
        };
        found.extend(
            comments.into_iter().filter(|(_, text)| asks(text)).map(|(line, text)| task(line, text.to_owned())),
        );
        let is_work = |text: &str| work::begins_with_verb(text) && !text.to_lowercase().contains("approval");
        let alone = without_command(block).into_iter().filter(|(_, text)| is_work(text));
        found.extend(alone.map(|(line, text)| task(line, text)));
    }
    found
}

/// Comments with an empty line below them, where the document has no command for what they say. The first one of a block is its
/// title.
fn without_command(block: &Block) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    let mut open: Option<(usize, String)> = None;
    let mut is_begun = false;
    // The last line of a here-document, in which `#` can be anything.
    let mut here: Option<&str> = None;
    for (line, text) in block.lines.iter().zip(block.text.lines().map(str::trim)) {
        if let Some(end) = here {
            here = Some(end).filter(|end| text != *end);
        } else if let Some(comment) = text.strip_prefix('#') {
            let comment = comment.trim_start_matches(['#', '-', ' ']);
            let (_, instruction) = open.get_or_insert_with(|| (*line, String::new()));
            if !comment.is_empty() {
                add(instruction, comment);
            }
        } else if text.is_empty() {
            found.extend(open.take().filter(|_| is_begun));
        } else {
            (open, is_begun, here) = (None, true, here_document(text));
        }
    }
    found.extend(open.filter(|_| is_begun));
    found
}

/// `END` of `cat > file <<'END'`.
fn here_document(command: &str) -> Option<&str> {
    let rest = command.split_once("<<")?.1.trim_start_matches(['-', ' ', '\'', '"', '\\']);
    let end = rest.find(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_').unwrap_or(rest.len());
    rest.get(..end).filter(|name| name.starts_with(|letter: char| letter.is_ascii_alphabetic()))
}

impl Draft {
    /// A heading can say how long after the cutover its part begins.
    fn enter(&mut self, source: &Source<'_>, line: usize) {
        let above = source.prose.above(line);
        let Some(heading) = above.last().filter(|heading| heading.line != self.heading) else { return };
        self.heading = heading.line;
        let lower = heading.text.to_lowercase();
        if above.iter().any(|heading| is_cutover(&heading.text)) && self.waited > 0 && !lower.contains("after") {
            self.waited = 0;
        }
        let is_later = lower.contains("post-") || lower.contains(" after");
        let is_watch = names::without_asides(&lower).ends_with("monitoring");
        let Some(time) = times::any(&heading.text).filter(|_| is_later || is_watch) else { return };
        let mut rest = if is_later { time.saturating_sub(self.waited) } else { time };
        if rest > HOUR {
            rest = rest.div_ceil(HOUR) * HOUR;
        }
        if rest > 0 {
            self.wait(source, heading.line, rest);
        }
    }

    fn wait(&mut self, source: &Source<'_>, line: usize, seconds: u64) {
        self.waited += seconds;
        let name = format!("wait-{}", times::shown(seconds));
        let (headings, work) = (source.headings(line), Work::Wait(seconds));
        self.steps.push(Step {
            name,
            lines: (line, line),
            headings,
            notes: Vec::new(),
            region: None,
            after: None,
            work,
        });
    }

    fn phrase(&mut self, source: &Source<'_>, phrase: &Phrase, weights: &shares::Weights) {
        if let Some(seconds) = times::to_wait(&phrase.text) {
            self.wait(source, phrase.line, seconds);
        }
        let headings = source.headings(phrase.line);
        let lines = (phrase.line, phrase.line);
        let made = |name: String, work: Work| {
            let headings = headings.clone();
            Step { name, lines, headings, notes: Vec::new(), region: None, after: None, work }
        };
        self.shifts += 1;
        let save = if self.shifts == 1 { "SHIFT".to_owned() } else { format!("SHIFT_{}", self.shifts) };
        if let Some(run) = weights.run(&phrase.text, &save) {
            let mut step = made(of_text(&phrase.text), Work::Run(run));
            step.notes.push(phrase.text.clone());
            self.push(step);
            let words = ["aws", "route53", "wait", "resource-record-sets-changed", "--id", &format!("${save}")]
                .map(str::to_owned)
                .into();
            self.push(made("dns-in-sync".to_owned(), Work::Run(Run { words, is_repeatable: true, ..Run::default() })));
            return;
        }
        self.shifts -= 1;
        let instruction = shortened(&phrase.text);
        let text = match phrase.kind {
            // `Validation Checkpoint: …`
            Kind::Paragraph => instruction.split_once(": ").map_or(instruction, |(_, rest)| rest),
            Kind::Bullet | Kind::Number | Kind::Task => instruction,
        };
        self.push(made(String::new(), Work::Approve(text.to_owned())));
    }

    /// Adds a step, or lets the last one do its work, too.
    fn push(&mut self, step: Step) {
        // Between two commands that become one, nothing has to be checked again.
        if let [.., before, changed, look] = self.steps.as_mut_slice()
            && matches!(&look.work, Work::Run(run) if run.words.is_empty())
            && matches!(step.work, Work::Run(_))
            && before.work == look.work
            && joined(changed, &step)
        {
            self.steps.pop();
            return;
        }
        if !self.steps.last_mut().is_some_and(|last| joined(last, &step)) {
            self.steps.push(step);
        }
    }
}

fn shortened(text: &str) -> &str {
    let end = text.char_indices().map(|(at, _)| at).find(|at| *at > APPROVAL_MAX).unwrap_or(text.len());
    text.get(..end).unwrap_or_default()
}

fn is_cutover(title: &str) -> bool {
    let title = title.to_lowercase();
    title.contains("cutover") && !title.contains("post-cutover")
}

/// One yes for what stands together, and one `terraform apply` for several targets.
fn joined(last: &mut Step, next: &Step) -> bool {
    if last.headings != next.headings {
        return false;
    }
    let is_joined = match (&mut last.work, &next.work) {
        (Work::Approve(text), Work::Approve(more)) if text.len() + more.len() < APPROVAL_MAX => {
            // Commands below one comment have it once.
            let lead = more.split_once(": ").filter(|(lead, _)| text.contains(&format!("{lead}: ")));
            add(text, lead.map_or(more.as_str(), |(_, rest)| rest));
            true
        }
        (Work::Run(run), Work::Run(more)) => add_targets(run, more),
        _ => false,
    };
    if is_joined {
        last.lines.1 = last.lines.1.max(next.lines.1);
        let new: Vec<String> = next.notes.iter().filter(|note| !last.notes.contains(note)).cloned().collect();
        last.notes.extend(new);
        last.name.clear();
    }
    is_joined
}

/// Sentences in a row.
fn add(text: &mut String, more: &str) {
    text.truncate(text.trim_end_matches('.').len());
    text.push_str(match text.chars().last() {
        None => "",
        Some(':') => " ",
        Some(_) => "; ",
    });
    text.push_str(more);
}

fn add_targets(run: &mut Run, more: &Run) -> bool {
    let is_target = |word: &&String| word.starts_with("-target=");
    let same = |one: &[String], other: &[String]| {
        one.iter().filter(|word| !is_target(word)).eq(other.iter().filter(|word| !is_target(word)))
    };
    let both_apply = [&run.words, &more.words].iter().all(|words| words.iter().any(|word| word == "apply"));
    if !both_apply || !more.words.iter().any(|word| is_target(&word)) || !same(&run.words, &more.words) {
        return false;
    }
    run.words.extend(more.words.iter().filter(is_target).cloned());
    let new = more.check.iter().flatten().filter(is_target).cloned();
    run.check.iter_mut().for_each(|check| check.extend(new.clone()));
    true
}

/// A long procedure ends with a chapter, and the next one begins there. Outputs of the first are blanks in the second.
fn in_parts(steps: Vec<Step>) -> Vec<Vec<Step>> {
    let mut parts: Vec<Vec<Step>> = vec![Vec::new()];
    for chapter in steps.chunk_by(|one, other| one.headings.first() == other.headings.first()) {
        let has_room = |part: &&mut Vec<Step>| part.len() + chapter.len() <= STEPS_MAX;
        match parts.last_mut().filter(has_room) {
            Some(part) => part.extend_from_slice(chapter),
            None => parts.extend(chapter.chunks(STEPS_MAX).map(<[Step]>::to_vec)),
        }
    }
    parts.retain(|part| !part.is_empty());
    // A person starts each part alone, so each one checks the account.
    let mut account: Option<Step> = None;
    for part in &mut parts {
        let last = part.iter().rfind(|step| step.name == ACCOUNT).cloned();
        if let (Some(known), Some(first)) = (&account, part.first())
            && first.name != ACCOUNT
        {
            let step = Step { headings: first.headings.clone(), ..known.clone() };
            part.insert(0, step);
        }
        account = last.or(account);
    }
    let mut printed: Vec<String> = Vec::new();
    for part in &mut parts {
        let mut new: Vec<String> = Vec::new();
        for step in part {
            if let Work::Run(run) = &mut step.work {
                let open: Vec<String> = printed.iter().filter(|name| !new.contains(name)).cloned().collect();
                failover::without(run, &open);
                new.extend(run.save.clone());
            }
        }
        printed.extend(new);
    }
    parts
}

/// Each step gets a name of its own: its section says what it is for.
fn named(prose: &Prose, steps: Vec<Step>) -> Vec<Step> {
    let mut taken = Taken::default();
    let name = |mut step: Step| {
        if step.name.is_empty() || step.name == BY_HAND {
            let own = section(prose, &step.headings);
            let is_person = matches!(step.work, Work::Approve(_));
            step.name = if is_person && taken.has(&own) { of_text(&format!("confirm {own}")) } else { own };
        }
        step.name = taken.take(&step.name);
        step
    };
    steps.into_iter().map(name).collect()
}

/// `phase-2-testing`, if several sections are called `Testing`.
fn section(prose: &Prose, headings: &[Said]) -> String {
    let Some((own, outer)) = headings.split_last() else { return "confirm".to_owned() };
    let is_repeated = prose.headings.iter().filter(|heading| heading.text == own.text).count() > 1;
    let label = outer.iter().rev().find_map(|heading| names::labelled(&heading.text).0).filter(|_| is_repeated);
    of_text(&format!("{} {}", label.unwrap_or_default(), names::labelled(&own.text).1))
}
