//! A document with its commands, as the rules look at it.

use std::collections::BTreeSet;

use crate::aws::Aws;
use crate::document::{self, Document};
use crate::finding::{Finding, Rule};
use crate::session::{self, Call, Session, Value};
use crate::{Remark, records};

const PROGRAMS: [&str; 4] = ["aws", "curl", "kubectl", "terraform"];
/// More of a command is not needed to recognize it.
const SHOWN_MAX: usize = 60;

pub struct Runbook<'a> {
    pub document: Document<'a>,
    pub session: Session,
    pub steps: Vec<Step>,
}

/// A command, and what it means to AWS.
pub struct Step {
    pub number: usize,
    pub call: Call,
    pub aws: Option<Aws>,
    /// What it does to DNS records.
    pub changes: Vec<records::Change>,
}

impl Step {
    /// The name of the program, without its directory.
    pub fn program(&self) -> &str {
        self.call.words.first().and_then(Value::known).and_then(|name| name.rsplit('/').next()).unwrap_or_default()
    }

    pub fn is(&self, service: &str, command: &str) -> bool {
        self.aws.as_ref().is_some_and(|aws| aws.is(service, command))
    }

    /// Is one of its words this one?
    pub fn has(&self, word: &str) -> bool {
        self.call.words.iter().any(|given| given.is(word))
    }

    /// The region that the AWS command goes to. `None`: not known, or another program.
    pub fn region(&self) -> Option<&str> {
        match self.aws.as_ref()?.option("region") {
            Some(given) => given.known(),
            None => self.call.region.as_ref().and_then(|setting| setting.value.known()),
        }
    }

    /// The value of `--name value` or `--name=value` of another program than `aws`.
    pub fn flag(&self, names: &[&str]) -> Option<&str> {
        let words = &self.call.words;
        words.iter().enumerate().find_map(|(number, word)| {
            let word = word.known()?;
            if names.contains(&word) {
                return words.get(number + 1)?.known();
            }
            names.iter().find_map(|name| word.strip_prefix(name)?.strip_prefix('='))
        })
    }

    /// Seconds, if it is `sleep`.
    pub fn sleeps(&self) -> Option<u64> {
        let given = self.call.words.get(1).filter(|_| self.program() == "sleep")?.known()?;
        let (number, factor) = match given.strip_suffix(['s', 'm', 'h', 'd']) {
            Some(number) if given.ends_with('m') => (number, 60),
            Some(number) if given.ends_with('h') => (number, 3600),
            Some(number) if given.ends_with('d') => (number, 86_400),
            Some(number) => (number, 1),
            None => (given, 1),
        };
        number.parse::<u64>().ok()?.checked_mul(factor)
    }

    /// Enough of the command to recognize it.
    pub fn shown(&self) -> String {
        if let Some(aws) = &self.aws {
            return format!("aws {} {}", aws.service, aws.command).trim_end().to_owned();
        }
        let words: Vec<String> = self.call.words.iter().map(Value::shown).collect();
        let line = words.join(" ").split_whitespace().collect::<Vec<_>>().join(" ");
        if line.chars().count() <= SHOWN_MAX {
            return line;
        }
        line.chars().take(SHOWN_MAX).chain(['…']).collect()
    }

    /// Also `problem` and the others begin with a small letter or a name, and end without a full stop.
    pub fn finding(&self, rule: Rule, problem: String, consequence: &str, instead: String) -> Finding {
        Finding {
            rule,
            level: rule.level(),
            line: self.call.line,
            command: self.shown(),
            problem,
            consequence: consequence.to_owned(),
            instead,
        }
    }
}

impl<'a> Runbook<'a> {
    pub fn read(text: &'a str) -> Self {
        let document = document::read(text);
        let mut session = session::follow(&document);
        let calls = std::mem::take(&mut session.calls).into_iter().enumerate();
        let steps = calls.map(|(number, call)| {
            let aws = Aws::read(&call.words);
            let changes = aws.as_ref().map(records::changes).unwrap_or_default();
            Step { number, call, aws, changes }
        });
        Self { steps: steps.collect(), document, session }
    }

    /// Are both given in one go, and neither in a function that nobody calls?
    pub fn belong_together(&self, one: &Step, other: &Step) -> bool {
        let section = |step: &Step| self.document.sections.get(step.call.section);
        let sections = section(one).zip(section(other));
        !one.call.place.is_detached
            && !other.call.place.is_detached
            && sections.is_some_and(|(one, other)| one.belongs_with(other))
    }

    /// The steps before this one in its procedure, the nearest first.
    pub fn before<'s>(&'s self, step: &'s Step) -> impl Iterator<Item = &'s Step> {
        let steps = self.steps.get(..step.number).unwrap_or_default();
        steps.iter().rev().filter(|other| self.belong_together(other, step))
    }

    /// The steps after this one in its procedure.
    pub fn after<'s>(&'s self, step: &'s Step) -> impl Iterator<Item = &'s Step> {
        let steps = self.steps.get(step.number + 1..).unwrap_or_default();
        steps.iter().filter(|other| self.belong_together(other, step))
    }

    /// The line of a step on which this text stands: it may have many.
    pub fn line_of(&self, step: &Step, text: &str) -> usize {
        let mut lines = step.call.line..=step.call.last_line;
        let holds =
            |line: &usize| self.document.lines.get(line.saturating_sub(1)).is_some_and(|line| line.contains(text));
        lines.find(holds).unwrap_or(step.call.line)
    }

    pub fn unread(&self) -> Vec<Remark> {
        let unread: BTreeSet<_> = self.session.unread.iter().collect();
        unread.into_iter().map(|(line, why)| Remark { line: *line, text: (*why).to_owned() }).collect()
    }

    pub fn unchecked(&self) -> Vec<Remark> {
        let unchecked = self.steps.iter().filter(|step| step.aws.as_ref().is_some_and(|aws| aws.is_unchecked));
        let remarks: BTreeSet<_> = unchecked.map(|step| Remark { line: step.call.line, text: step.shown() }).collect();
        remarks.into_iter().collect()
    }

    pub fn commands(&self) -> usize {
        let known = self.steps.iter().filter(|step| PROGRAMS.contains(&step.program()));
        known.map(|step| (step.call.line, step.shown())).collect::<BTreeSet<_>>().len()
    }
}
