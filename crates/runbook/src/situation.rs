//! The situation that a command is written for, as far as titles, text and comments state it.

use crate::document::{Document, FAILBACKS, SectionKind};
use crate::session::Call;
use crate::words::{Phrases, Words, is_one_of, is_region};

const FAILOVERS: Phrases = "failover|fail over|failing over|disaster|emergency|unplanned|evacuate|evacuation";
const PROCEDURES: Phrases = "dr|incident|outage|procedure|recovery|runbook|scenario|step|steps";
/// In a title: the old region works.
const PLANNED: Phrases = "planned|controlled|graceful|drill|drills|game day|rehearsal|exercise|test|testing|simulate|simulation|maintenance|\
    prerequisites|preparation|prepare|setup|set up|in advance|before an|before the outage|cleanup|clean up|after the incident|\
    after the outage|after recovery|post incident|post recovery|restore primary|restore the primary|rebuild|routine";
const RECOVERED: Phrases = "is back|comes back|has recovered|is recovered|recovers|returns to service|is restored|\
    has been restored|again|is reachable|still reachable|is healthy|are healthy|is available|still available|is up|is over";
/// The sentence mentions an outage without describing the present.
const HYPOTHETICAL: Phrases = "simulate|simulates|simulated|simulating|drill|pretend|protect|protects|survive|survives|\
    tolerate|tolerates|withstand|prepare|prepares|do not use|not for|does not cover|unless";
/// Words that can occur between a region and its state.
const FILLERS: Phrases = "is|has|been|goes|went|gone|becomes|does|region|primary|aws|a|an|completely|entirely|fully|totally|\
    really|truly|complete|full|total|wide|regional|major|suffers|suffered|experiences|experiencing|having|confirmed|currently";
const LOST: Phrases = "down|lost|dead|offline|unavailable|unreachable|inaccessible|unresponsive|outage|failure|loss|fails|\
    failed|not answer|not answering|not respond|not responding|not reachable|not available|no longer answers|\
    no longer responds|cannot be reached|can not be reached";
const LOSS_OF: Phrases = "outage of|outage in|loss of|failure of|lose|losing|lost";
const PRIMARY: Phrases = "primary|active|source|main";
const STANDBY: Phrases = "secondary|standby|dr|passive|backup|replica|target|failover|recovery";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Situation {
    Unknown,
    /// The old region works: a planned move, a drill, a failback.
    Planned,
    /// `region` is `None` if only the primary database may be lost, or if the document does not name the region.
    Outage {
        line: usize,
        region: Option<String>,
    },
}

/// What a document states about outages.
pub struct Situations {
    /// The region that serves before a failover.
    pub primary: Option<String>,
    statements: Vec<Statement>,
}

struct Statement {
    line: usize,
    section: usize,
    claim: Claim,
    /// It is a title, or says when to use the document. Any other sentence may mention an outage in passing.
    is_directive: bool,
}

enum Claim {
    Lost(Subject),
    /// `When us-east-1 is back, …`
    Recovered,
}

enum Subject {
    Region(String),
    PrimaryRegion,
    PrimaryDatabase,
}

impl Situations {
    pub fn parse(document: &Document<'_>) -> Self {
        let mut statements = Vec::new();
        for paragraph in &document.prose {
            let (line, section) = (paragraph.line, document.outline.section_at(paragraph.line));
            let is_title = document.outline.get(section).is_some_and(|section| section.title == paragraph.text);
            let sentences = paragraph.text.split_inclusive(['.', ';', '?']).filter(|text| !text.ends_with('?'));
            statements.extend(sentences.map(Words::unnumbered).filter_map(|words| {
                let is_directive = is_title || words.has("use|run|follow|trigger|scenario");
                Some(Statement { line, section, claim: claim(&words)?, is_directive })
            }));
        }
        let sentences = document.lines.iter().flat_map(|line| line.split(". "));
        Self { primary: sentences.map(Words::from_text).find_map(|words| primary(&words)), statements }
    }

    pub fn for_call(&self, document: &Document<'_>, call: &Call) -> Situation {
        let outline = &document.outline;
        let branches =
            call.branches.iter().filter_map(|branch| document.lines.get(branch.line.checked_sub(1)?).copied());
        let titles = outline.path(call.section).map(|section| section.title.as_str());
        let titles: Vec<Words> =
            titles.chain(branches).chain(call.functions.iter().map(String::as_str)).map(Words::from_text).collect();
        if titles.iter().rev().take_while(|title| lost_subject(title).is_none() || title.has(PLANNED)).any(is_planned) {
            return Situation::Planned;
        }
        // An introduction lists all incidents of the document. A scenario that is no failover has its own.
        let scenario =
            outline.path(call.section).rev().find(|section| section.kind == SectionKind::Scenario && section.level > 1);
        let scenario = scenario.filter(|section| !Words::from_text(&section.title).has(FAILOVERS));
        let is_procedure = titles.iter().any(|title| title.has(FAILOVERS) || title.has(PROCEDURES));
        let is_failover = outline.path(call.section).any(|section| {
            let title = Words::from_text(&section.title);
            title.has("failover|fail over") || (section.level > 1 && title.starts_with("step|steps|procedure"))
        });
        let mut outage = None;
        for statement in
            self.statements.iter().rev().filter(|statement| statement.line <= call.call_site.max(call.line))
        {
            let source = outline.get(statement.section);
            let is_enclosing = outline.contains(statement.section, call.section);
            let is_outer = scenario.zip(source).is_some_and(|(scenario, source)| {
                let is_within = outline.path(statement.section).any(|section| std::ptr::eq(section, scenario));
                let is_outer_title = is_enclosing && lost_subject(&Words::from_text(&source.title)).is_some();
                !is_within && !is_outer_title
            });
            // A list of alerts, for example, names an outage, and is no evidence about the chapter on backups.
            let is_related = is_failover || statement.section == call.section || (is_enclosing && is_procedure);
            let is_incidental = !statement.is_directive && !is_related;
            if is_outer || is_incidental || !outline.applies_to(statement.section, call.section) {
                continue;
            }
            let region = match &statement.claim {
                Claim::Recovered if is_enclosing && outage.is_none() => return Situation::Planned,
                Claim::Recovered => continue,
                Claim::Lost(Subject::Region(region)) => Some(region.clone()),
                Claim::Lost(Subject::PrimaryRegion) => self.primary.clone(),
                Claim::Lost(Subject::PrimaryDatabase) => None,
            };
            if region.is_some() {
                return Situation::Outage { line: statement.line, region };
            }
            outage.get_or_insert(statement.line);
        }
        outage.map_or(Situation::Unknown, |line| Situation::Outage { line, region: None })
    }
}

fn is_planned(title: &Words) -> bool {
    let is_both = title.has("unplanned") || (title.has(FAILBACKS) && title.has(FAILOVERS));
    !is_both && (title.has(PLANNED) || title.has(FAILBACKS) || title.has(RECOVERED))
}

fn claim(sentence: &Words) -> Option<Claim> {
    if let Some(subject) = lost_subject(sentence) {
        return (!sentence.has(HYPOTHETICAL)).then_some(Claim::Lost(subject));
    }
    let names_region = sentence.has("region|primary|outage") || sentence.all().iter().any(|word| is_region(word));
    let is_later = sentence.starts_with("when|once|after|as soon as") && !sentence.has("see");
    (is_later && names_region && sentence.has(RECOVERED) && !sentence.has(STANDBY)).then_some(Claim::Recovered)
}

fn lost_subject(sentence: &Words) -> Option<Subject> {
    let words = sentence.all();
    let is_lost = |at: usize| {
        let fillers = words.iter().skip(at + 1).take_while(|word| is_one_of(word, FILLERS)).count();
        let state = at + 1 + fillers;
        let is_stated = sentence.has_at(state, LOST) && !sentence.has_at(state + 1, "over|back");
        let articles = words.iter().take(at).rev().take_while(|word| is_one_of(word, "the|a|entire|whole|aws|primary"));
        let first = at - articles.count();
        let follows = |back: usize, phrases| first.checked_sub(back).is_some_and(|at| sentence.has_at(at, phrases));
        // In `the database in us-east-1 is down`, the region works.
        let is_location = follows(1, "in|of") || follows(1, STANDBY);
        (is_stated && !is_location) || (follows(2, LOSS_OF) && follows(1, "in|of")) || follows(1, "lose|losing")
    };
    let find = |is_subject: &dyn Fn(&str) -> bool| {
        words.iter().enumerate().find(|(at, word)| is_subject(word) && is_lost(*at)).map(|(_, word)| word.clone())
    };
    find(&is_region)
        .map(Subject::Region)
        .or_else(|| find(&|word| is_one_of(word, "region|regional")).map(|_| Subject::PrimaryRegion))
        .or_else(|| find(&|word| is_one_of(word, "primary|writer")).map(|_| Subject::PrimaryDatabase))
        .or_else(|| sentence.has("unplanned|emergency failover|in an outage").then_some(Subject::PrimaryDatabase))
}

/// Of `Primary (us-east-1)`, `us-east-1 (primary)`, `runs in us-east-1` and `from us-east-1 to us-west-2`.
fn primary(sentence: &Words) -> Option<String> {
    let words = sentence.all();
    let first = words.iter().position(|word| is_region(word))?;
    if sentence.has(FAILBACKS) || sentence.has("new primary") {
        return None;
    }
    let is_role = |word: &&String| is_one_of(word, PRIMARY) || is_one_of(word, STANDBY);
    let is_filler = |word: &&String| is_one_of(word, "region|is|in|the|aws|runs|cluster|database");
    let roles_lead = words.iter().take(first).rev().find(|word| !is_filler(word)).is_some_and(|word| is_role(&word));
    let is_primary = |at: usize| {
        let role = if roles_lead {
            words.iter().take(at).rev().find(|word| !is_filler(word))
        } else {
            words.iter().skip(at + 1).find(|word| !is_filler(word))
        };
        let follows = |back: usize, phrases| at.checked_sub(back).is_some_and(|at| sentence.has_at(at, phrases));
        role.is_some_and(|role| is_one_of(role, PRIMARY))
            || (follows(2, "runs in|run in|lives in") && !roles_lead)
            || (follows(1, "from") && sentence.has_at(at + 1, "to"))
    };
    words.iter().enumerate().find(|(at, word)| is_region(word) && is_primary(*at)).map(|(_, word)| word.clone())
}
