//! Which parts of a document are executed together.
//!
//! Headings form a tree. Two sibling sections are consecutive steps, unless a title marks one of them as a scenario or as a
//! complete procedure. A label such as `Scenario 2:`, in the text or in a comment, counts as a heading of the lowest level.

use crate::words::{Phrases, Words};

/// Markdown has six levels of headings.
pub const LABEL_LEVEL: usize = 7;
pub const COMMENT_LEVEL: usize = 8;

/// Phrases for a failback or a rollback.
pub const FAILBACKS: Phrases = "failback|fail back|failing back|move back|switch back|rollback|rollbacks|roll back|rolling back|\
    revert|reverting|undo|return to primary|return to the primary|back to primary|back to the primary";
const STEPS: Phrases = "step|phase|stage";
/// They come before or after the procedure beside them.
const PRE_POST_STEPS: Phrases =
    "pre|post|before|after|prerequisites|preparation|prepare|verify|verification|validate|validation";
/// A title that begins with one of these is an action or an introduction, whatever incident it names.
const NO_SCENARIO: Phrases = "verify|confirm|check|assess|declare|detect|isolate|notify|announce|when to use|when to run|\
    when to fail over|when to failover|when to invoke";
const APPENDICES: Phrases = "scenario|appendix|common error|common errors|common issue|common issues|example|examples|faq|\
    known issue|known issues|troubleshoot|troubleshooting|reference|cheat sheet|useful commands|cleanup|clean up";
const INCIDENTS: Phrases = "outage|outages|failure|failures|fails|loss|lost|is down|goes down|region down|unavailable|\
    unreachable|degraded|degradation|corruption|corrupted|accidental|spike|spikes|surge|peak|sale|overload|high load|\
    high traffic|high latency|high cpu|attack|ddos|ransomware|breach|compromised|incident|drill|drills|game day|rehearsal|\
    maintenance|routine|planned|unplanned|emergency|daily|weekly|monthly|quarterly";
const CONDITIONS: Phrases = "if|when|in case|case|use case|situation|issue|problem|alert|alarm";
const ALTERNATIVES: Phrases = "option|method|alternative|approach|variant";
const PROCEDURES: Phrases = "procedure|procedures|runbook|playbook|region failover|regional failover|full failover|\
    manual failover|automatic failover|automated failover";
/// The first words of a section that says when it applies.
const TRIGGERS: Phrases = "use this when|use this if|use this procedure when|use when|run this when|run this if";

#[derive(Debug)]
pub struct Outline {
    /// The first holds the text before any heading, and is the root.
    sections: Vec<Section>,
    /// From which line on each section is the innermost one.
    spans: Vec<(usize, usize)>,
}

#[derive(Debug, Default)]
pub struct Section {
    pub title: String,
    /// From 1; 0 is the root.
    pub level: usize,
    pub kind: SectionKind,
    /// The sections around this one, outermost first, and then itself.
    path: Vec<usize>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SectionKind {
    #[default]
    Plain,
    /// Continues its siblings, also a procedure.
    Step,
    /// Complete in itself, or one of several alternatives.
    Procedure,
    /// Applies in a situation of its own.
    Scenario,
}

impl Outline {
    pub fn new() -> Self {
        Self { sections: vec![Section { path: vec![0], ..Section::default() }], spans: vec![(0, 0)] }
    }

    pub fn record_heading(&mut self, line: usize, level: usize, title: &str) {
        let parent = self.innermost_above(level);
        let words = Words::unnumbered(title);
        let is_failback =
            self.path(parent).any(|section| section.level > 1 && Words::from_text(&section.title).has(FAILBACKS));
        let kind = kind_of(&words, level, is_failback);
        let mut path = Vec::new();
        if let Some(parent) = self.sections.get_mut(parent) {
            path.clone_from(&parent.path);
            if parent.kind == SectionKind::Plain && words.starts_with("step 1") {
                parent.kind = SectionKind::Procedure;
            }
        }
        path.push(self.sections.len());
        self.spans.push((line, self.sections.len()));
        self.sections.push(Section { title: title.to_owned(), level, kind, path });
    }

    /// A line of text, or a comment at `COMMENT_LEVEL`.
    pub fn record_text(&mut self, line: usize, level: usize, text: &str) {
        let words = Words::unnumbered(text);
        let is_bold = text.starts_with("**") && text.trim_end_matches(':').ends_with("**");
        let is_numbered = words.all().get(1).is_some_and(|word| word.len() == 1 || word.parse::<u8>().is_ok());
        let is_short = text.split(':').next().is_some_and(|label| Words::unnumbered(label).all().len() <= 2);
        let is_label = (is_numbered && (words.starts_with("scenario|case") || words.starts_with(ALTERNATIVES)))
            || (is_short && words.starts_with(FAILBACKS));
        let current = self.section_at(line);
        let ends_label = words.starts_with(STEPS) && self.get(current).is_some_and(|open| open.level == level);
        if is_label
            || (is_bold && matches!(kind_of(&words, level, false), SectionKind::Scenario | SectionKind::Procedure))
        {
            self.record_heading(line, level, text);
        } else if ends_label && is_bold && self.get(current).is_some_and(|open| open.kind == SectionKind::Procedure) {
            self.close(line, level);
        } else if let Some(section) = self.sections.get_mut(current).filter(|_| words.starts_with(TRIGGERS))
            && matches!(section.kind, SectionKind::Plain | SectionKind::Procedure)
            && (2..LABEL_LEVEL).contains(&section.level)
            && level == LABEL_LEVEL
            && !Words::unnumbered(&section.title).starts_with("overview|purpose|scope|summary|introduction|when to")
        {
            section.kind = SectionKind::Scenario;
        }
    }

    /// Ends the open sections of this level and below.
    pub fn close(&mut self, line: usize, level: usize) {
        self.spans.push((line, self.innermost_above(level)));
    }

    pub fn section_at(&self, line: usize) -> usize {
        let after = self.spans.partition_point(|(first, _)| *first <= line);
        self.spans.get(after.saturating_sub(1)).map_or(0, |(_, section)| *section)
    }

    pub fn get(&self, section: usize) -> Option<&Section> {
        self.sections.get(section)
    }

    /// The sections around this one, outermost first, and then itself.
    pub fn path(&self, section: usize) -> impl DoubleEndedIterator<Item = &Section> {
        self.path_indexes(section).iter().filter_map(|number| self.get(*number))
    }

    pub fn contains(&self, outer: usize, inner: usize) -> bool {
        self.path_indexes(inner).contains(&outer)
    }

    /// Is one section certainly executed with the other?
    pub fn are_consecutive(&self, left: usize, right: usize) -> bool {
        let (left, right) = self.below_common_parent(left, right);
        // A chapter that contains a procedure counts as one.
        let kind = |path: &[usize]| {
            let mut kinds = path.iter().filter_map(|number| self.get(*number)).map(|section| section.kind);
            let first = kinds.next()?;
            Some(if first == SectionKind::Plain && kinds.any(|kind| kind == SectionKind::Procedure) {
                SectionKind::Procedure
            } else {
                first
            })
        };
        let are_apart = matches!(
            (kind(left), kind(right)),
            (Some(SectionKind::Procedure), Some(SectionKind::Procedure | SectionKind::Plain))
                | (Some(SectionKind::Plain), Some(SectionKind::Procedure))
        );
        !are_apart && !self.has_scenario(left) && !self.has_scenario(right)
    }

    /// Can both be executed in the same incident?
    pub fn are_compatible(&self, left: usize, right: usize) -> bool {
        let (left, right) = self.below_common_parent(left, right);
        !self.has_scenario(left) || !self.has_scenario(right)
    }

    /// Does the text of `source` also apply to `reader`? That of a scenario applies only within it.
    pub fn applies_to(&self, source: usize, reader: usize) -> bool {
        !self.has_scenario(self.below_common_parent(source, reader).0)
    }

    fn path_indexes(&self, section: usize) -> &[usize] {
        self.get(section).map_or(&[], |section| &section.path)
    }

    fn below_common_parent(&self, left: usize, right: usize) -> (&[usize], &[usize]) {
        let (left, right) = (self.path_indexes(left), self.path_indexes(right));
        let common = left.iter().zip(right).take_while(|(left, right)| left == right).count();
        (left.get(common..).unwrap_or_default(), right.get(common..).unwrap_or_default())
    }

    fn has_scenario(&self, path: &[usize]) -> bool {
        path.iter().filter_map(|number| self.get(*number)).any(|section| section.kind == SectionKind::Scenario)
    }

    fn innermost_above(&self, level: usize) -> usize {
        let mut open = self.path_indexes(self.section_at(usize::MAX)).iter().rev().copied();
        open.find(|number| self.get(*number).is_some_and(|section| section.level < level)).unwrap_or(0)
    }
}

/// `is_failback`: the section is already part of a failback or a rollback.
fn kind_of(title: &Words, level: usize, is_failback: bool) -> SectionKind {
    let is_only = |phrases| title.all().len() == 1 && title.starts_with(phrases);
    if title.has(FAILBACKS) && !is_failback {
        SectionKind::Scenario
    } else if title.starts_with(STEPS) {
        SectionKind::Step
    } else if level == 1 {
        // A second document in the same file.
        SectionKind::Scenario
    } else if title.starts_with(ALTERNATIVES) {
        SectionKind::Procedure
    } else if is_only("scenario") || title.starts_with(NO_SCENARIO) {
        if title.starts_with(PRE_POST_STEPS) { SectionKind::Step } else { SectionKind::Plain }
    } else if title.has(APPENDICES) || title.has(INCIDENTS) || title.starts_with(CONDITIONS) {
        SectionKind::Scenario
    } else if title.starts_with(PRE_POST_STEPS) {
        SectionKind::Step
    } else if title.has(PROCEDURES) || is_only("failover") {
        SectionKind::Procedure
    } else {
        SectionKind::Plain
    }
}
