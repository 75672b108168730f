//! Which parts of a document are carried out in one go, and which are only informative.

use std::collections::BTreeSet;

use super::prose::{Heading, Prose};
use super::{Said, names};

/// Under such a heading mostly nothing is to be done.
const TELLING: [&str; 32] = [
    "architecture",
    "audience",
    "background",
    "contact",
    "cost",
    "criteria",
    "document history",
    "escalation",
    "estimate",
    "expected output",
    "glossary",
    "introduction",
    "key url",
    "metrics to track",
    "notes",
    "objective",
    "on-call",
    "overview",
    "purpose",
    "reference",
    "requirements",
    "resources",
    "scope",
    "state files",
    "scripts repository",
    "summary",
    "target accounts",
    "timeline",
    "timing",
    "when to",
    "table of contents",
    "related",
];
/// Read only when something went wrong.
const TROUBLE: [&str; 6] = ["troubleshoot", "common error", "common issue", "known issue", "faq", "appendix"];
const BACK: [&str; 7] = ["rollback", "roll back", "failback", "fail back", "revert", "move back", "way back"];
/// If several chapters have such a title, each is a separate procedure.
const OWN: &str = "procedure";

/// Where a line belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The procedure that begins with this heading; 0: the whole document.
    Procedure(usize),
    /// It is read when something went wrong.
    Trouble(usize),
}

pub struct Chapters<'a> {
    prose: &'a Prose,
    /// The level of the headings that divide the document.
    level: usize,
    are_own: bool,
}

impl<'a> Chapters<'a> {
    pub fn from_prose(prose: &'a Prose) -> Self {
        let count = |level: usize| prose.headings.iter().filter(|heading| heading.level == level).count();
        let level = (2..=4).find(|level| count(*level) > 1).unwrap_or(2);
        let is_own = |heading: &&Heading| {
            let title = heading.text.to_lowercase();
            heading.level == level && title.contains(OWN) && !has(&title, &BACK)
        };
        Self { prose, level, are_own: prose.headings.iter().filter(is_own).count() > 1 }
    }

    pub fn part(&self, line: usize) -> Part {
        let above = self.prose.above(line);
        let titles = || above.iter().map(|heading| (heading, heading.text.to_lowercase()));
        if let Some((heading, _)) = titles().find(|(_, title)| has(title, &TROUBLE)) {
            return Part::Trouble(heading.line);
        }
        // The title of the document is not one of its parts.
        let own = titles().filter(|(heading, _)| heading.level > 1);
        if let Some((heading, _)) = own.clone().find(|(heading, title)| has(title, &BACK) && heading.level < 7) {
            return Part::Procedure(heading.line);
        }
        let chapter = own.map(|(heading, _)| heading).find(|heading| heading.level == self.level);
        Part::Procedure(chapter.filter(|_| self.are_own).map_or(0, |heading| heading.line))
    }

    /// Where this number changes, a person opens another shell.
    pub fn shell(&self, line: usize) -> usize {
        match self.part(line) {
            Part::Procedure(start) | Part::Trouble(start) if self.are_own => start,
            Part::Procedure(_) | Part::Trouble(_) => 0,
        }
    }

    /// Whether the text there is only informative. An item with a checkbox still has to be done.
    pub fn is_telling(&self, line: usize) -> bool {
        let above = self.prose.above(line);
        let titles = above.iter().filter(|heading| heading.level > 1).map(|heading| heading.text.to_lowercase());
        titles.into_iter().any(|title| has(&title, &TELLING) && !title.contains(OWN))
    }

    /// Does it lead back to where the service was?
    pub fn is_way_back(&self, line: usize) -> bool {
        let above = self.prose.above(line);
        above.iter().any(|heading| heading.level < 7 && has(&heading.text.to_lowercase(), &BACK))
    }

    /// The title of a procedure.
    pub fn title(&self, start: usize) -> Said {
        let heading = self.prose.headings.iter().find(|heading| heading.line == start || start == 0);
        heading.map(|heading| Said::new(names::labelled(&heading.text).1, heading.line)).unwrap_or_default()
    }

    /// The troubleshooting sections, each once.
    pub fn trouble(&self) -> BTreeSet<Said> {
        let headings =
            self.prose.headings.iter().filter(|heading| self.part(heading.line) == Part::Trouble(heading.line));
        headings.map(|heading| Said::new(heading.text.clone(), heading.line)).collect()
    }
}

fn has(title: &str, words: &[&str]) -> bool {
    words.iter().any(|word| title.contains(word))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::import::prose;

    #[test]
    fn phases_are_one_procedure_and_procedures_are_several() {
        let parts = |text: &str, lines: [usize; 4]| {
            let prose = prose::read(text);
            let chapters = Chapters::from_prose(&prose);
            lines.map(|line| chapters.part(line))
        };
        let phases = "# Move\n## Phase 1: A\na\n## Phase 2: B\nb\n## Overview\nc\n### Rollback plan\nd\n";
        assert_eq!(
            parts(phases, [3, 5, 7, 9]),
            [Part::Procedure(0), Part::Procedure(0), Part::Procedure(0), Part::Procedure(8)]
        );
        let prose = prose::read(phases);
        assert!(Chapters::from_prose(&prose).is_telling(7) && !Chapters::from_prose(&prose).is_telling(5));
        let several = "# Deploy\n## DEV procedure\na\n## PROD procedure\nb\n## Common issues\nc\n## Rollback\nd\n";
        let expected = [Part::Procedure(2), Part::Procedure(4), Part::Trouble(6), Part::Procedure(8)];
        assert_eq!(parts(several, [3, 5, 7, 9]), expected);
    }
}
