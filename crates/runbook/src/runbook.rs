//! A document with its commands: the input of the rules.

use std::collections::BTreeSet;

use crate::aws::AwsCommand;
use crate::document::{Document, PROGRAMS};
use crate::finding::{Finding, Rule};
use crate::kubectl::Kubectl;
use crate::session::{self, Call, Session, Value};
use crate::situation::{Situation, Situations};
use crate::words::{Phrases, Words, is_one_of, region_within};
use crate::{LineNote, records};

/// They run a command that is given in their arguments.
const REMOTE_SHELLS: Phrases = "docker|kubectl|podman|runuser|ssh|su";
/// They choose the cluster for the commands after them, besides `aws eks update-kubeconfig` and `kubectl config`.
const CONTEXT_SWITCHERS: Phrases = "az|eksctl|gcloud|kubectx|tsh";
/// More of a command is not needed to recognize it.
const EXCERPT_MAX: usize = 60;

pub struct Runbook<'a> {
    pub document: Document<'a>,
    pub session: Session,
    pub steps: Vec<Step>,
    pub situations: Situations,
}

/// A command, and what it means to AWS.
pub struct Step {
    pub number: usize,
    pub call: Call,
    pub aws: Option<AwsCommand>,
    /// What it does to DNS records.
    pub changes: Vec<records::RecordChange>,
}

impl Step {
    /// The name of the program, without its directory.
    pub fn program(&self) -> &str {
        self.call.words.first().and_then(Value::literal).and_then(|name| name.rsplit('/').next()).unwrap_or_default()
    }

    pub fn is(&self, service: &str, command: &str) -> bool {
        self.aws.as_ref().is_some_and(|aws| aws.is(service, command))
    }

    pub fn is_checked(&self) -> bool {
        is_one_of(self.program(), PROGRAMS)
    }

    pub fn kubectl(&self) -> Option<Kubectl<'_>> {
        (self.program() == "kubectl").then(|| Kubectl::parse(self.call.words.get(1..).unwrap_or_default()))
    }

    /// The arguments of this program, also if it runs in a container: `kubectl exec db -- psql …`.
    pub fn arguments_of(&self, program: &str) -> Option<&[Value]> {
        let words = &self.call.words;
        let is_remote = is_one_of(self.program(), "docker|kubectl|podman") && self.has("exec");
        let remote = || words.iter().position(|word| word.is(program)).filter(|_| is_remote);
        let at = if self.program() == program { 0 } else { remote()? };
        words.get(at + 1..).filter(|rest| !rest.iter().any(|word| word.is(program)))
    }

    /// Does it run one of these programs, here or through a remote shell?
    pub fn runs(&self, programs: Phrases) -> bool {
        let is_remote = is_one_of(self.program(), REMOTE_SHELLS) || self.is("ssm", "send-command");
        is_one_of(self.program(), programs) || (is_remote && self.has_token(programs))
    }

    /// Is one of these phrases in its arguments or its here-document, also within a quoted command or SQL statement?
    pub fn has_token(&self, phrases: Phrases) -> bool {
        let texts = self.call.words.iter().chain(&self.call.input).map(Value::raw);
        let is_gap = |character: char| !character.is_ascii_alphanumeric() && !matches!(character, '_' | '-');
        let tokens: Vec<&str> = texts.flat_map(|text| text.split(is_gap)).filter(|token| !token.is_empty()).collect();
        let text = format!(" {} ", tokens.join(" ").to_lowercase());
        phrases.split('|').any(|phrase| text.contains(&format!(" {phrase} ")))
    }

    /// Does it choose the cluster for later `kubectl` commands?
    pub fn chooses_cluster(&self) -> bool {
        let by_kubectl =
            self.program() == "kubectl" && (self.has("use-context") || self.has("set-context") || self.has("ctx"));
        self.is("eks", "update-kubeconfig") || by_kubectl || is_one_of(self.program(), CONTEXT_SWITCHERS)
    }

    /// Whether the command specifies its Kubernetes cluster.
    pub fn names_cluster(&self) -> bool {
        let flags = "--cluster|--context|--kube-context|--kubeconfig|--server|-s";
        self.call.has_kubeconfig || Kubectl::parse(&self.call.words).has(flags)
    }

    /// Is one of its words this one?
    pub fn has(&self, word: &str) -> bool {
        self.call.words.iter().any(|actual| actual.is(word))
    }

    /// The region that the AWS command goes to. `None`: not known, or another program.
    pub fn region(&self) -> Option<&str> {
        match self.aws.as_ref()?.option("region") {
            Some(actual) => actual.literal(),
            None => self.call.region.as_ref().and_then(|setting| setting.value.literal()),
        }
    }

    /// The value of `--name value` or `--name=value` of another program than `aws`.
    pub fn flag(&self, names: &[&str]) -> Option<&str> {
        let words = &self.call.words;
        words.iter().enumerate().find_map(|(number, word)| {
            let word = word.literal()?;
            if names.contains(&word) {
                return words.get(number + 1)?.literal();
            }
            names.iter().find_map(|name| word.strip_prefix(name)?.strip_prefix('='))
        })
    }

    /// Seconds, if it is `sleep`.
    pub fn sleep_seconds(&self) -> Option<u64> {
        let actual = self.call.words.get(1).filter(|_| self.program() == "sleep")?.literal()?;
        let (number, factor) = match actual.strip_suffix(['s', 'm', 'h', 'd']) {
            Some(number) if actual.ends_with('m') => (number, 60),
            Some(number) if actual.ends_with('h') => (number, 3600),
            Some(number) if actual.ends_with('d') => (number, 86_400),
            Some(number) => (number, 1),
            None => (actual, 1),
        };
        number.parse::<u64>().ok()?.checked_mul(factor)
    }

    /// Enough of the command to recognize it.
    pub fn display(&self) -> String {
        if let Some(aws) = &self.aws {
            return format!("aws {} {}", aws.service, aws.command).trim_end().to_owned();
        }
        let words: Vec<String> = self.call.words.iter().map(Value::display).collect();
        let line = words.join(" ").split_whitespace().collect::<Vec<_>>().join(" ");
        if line.chars().count() <= EXCERPT_MAX {
            return line;
        }
        line.chars().take(EXCERPT_MAX).chain(['…']).collect()
    }

    /// Also `problem` and the others begin with a small letter or a name, and end without a full stop.
    pub fn finding(&self, rule: Rule, problem: String, consequence: &str, suggestion: String) -> Finding {
        Finding {
            rule,
            level: rule.level(),
            line: self.call.line,
            command: self.display(),
            problem,
            consequence: consequence.to_owned(),
            suggestion,
        }
    }
}

impl<'a> Runbook<'a> {
    pub fn parse(document: Document<'a>) -> Self {
        let mut session = session::interpret(&document);
        let calls = std::mem::take(&mut session.calls).into_iter().enumerate();
        let steps = calls.map(|(number, call)| {
            let aws = AwsCommand::parse(&call.words);
            let changes = aws.as_ref().map(records::changes).unwrap_or_default();
            Step { number, call, aws, changes }
        });
        Self { steps: steps.collect(), situations: Situations::parse(&document), document, session }
    }

    pub fn situation(&self, step: &Step) -> Situation {
        self.situations.for_call(&self.document, &step.call)
    }

    /// The title of its section, and the paragraph or the comment before it.
    pub fn preceding_text(&self, step: &Step) -> Words {
        let Document { outline, prose, .. } = &self.document;
        let before = prose.partition_point(|paragraph| paragraph.line < step.call.line);
        let text = before.checked_sub(1).and_then(|last| prose.get(last)).map_or("", |paragraph| &paragraph.text);
        Words::from_text(&format!("{} {text}", outline.get(step.call.section).map_or("", |section| &section.title)))
    }

    /// The region of an AWS command or of a Kubernetes cluster. What another scenario has set does not count.
    pub fn region(&self, step: &Step) -> Option<String> {
        let outline = &self.document.outline;
        if let Some(aws) = &step.aws {
            let setting = step.call.region.as_ref().filter(|_| aws.option("region").is_none());
            let applies =
                setting.is_none_or(|setting| outline.applies_to(outline.section_at(setting.line), step.call.section));
            return step.region().filter(|_| applies).map(str::to_owned);
        }
        if step.chooses_cluster() {
            return step.call.words.iter().find_map(|word| region_within(word.raw()));
        }
        if step.names_cluster() {
            return region_within(step.flag(&["--cluster", "--context", "--kube-context"])?);
        }
        self.region(self.cluster_choice(step).filter(|_| matches!(step.program(), "helm" | "kubectl"))?)
    }

    /// The last step before this one that chose the Kubernetes cluster.
    pub fn cluster_choice<'s>(&'s self, step: &'s Step) -> Option<&'s Step> {
        self.possibly_before(step).find(|earlier| earlier.chooses_cluster())
    }

    /// The steps that may have been executed before this one, the nearest first. They excuse a step, but only those of
    /// `before` and `after` can make it a mistake.
    pub fn possibly_before<'s>(&'s self, step: &'s Step) -> impl Iterator<Item = &'s Step> {
        let steps = self.steps.get(..step.number).unwrap_or_default().iter().rev();
        steps.filter(|earlier| {
            self.document.outline.are_compatible(earlier.call.section, step.call.section)
                && earlier.call.can_precede(&step.call)
        })
    }

    fn are_consecutive(&self, earlier: &Step, later: &Step) -> bool {
        self.document.outline.are_consecutive(earlier.call.section, later.call.section)
            && earlier.call.can_precede(&later.call)
    }

    /// The steps before this one in its procedure, the nearest first.
    pub fn before<'s>(&'s self, step: &'s Step) -> impl Iterator<Item = &'s Step> {
        let steps = self.steps.get(..step.number).unwrap_or_default();
        steps.iter().rev().filter(|other| self.are_consecutive(other, step))
    }

    /// The steps after this one in its procedure.
    pub fn after<'s>(&'s self, step: &'s Step) -> impl Iterator<Item = &'s Step> {
        let steps = self.steps.get(step.number + 1..).unwrap_or_default();
        steps.iter().filter(|other| self.are_consecutive(step, other))
    }

    /// The line of a multi-line step that contains this text.
    pub fn line_of(&self, step: &Step, text: &str) -> usize {
        let mut lines = step.call.line..=step.call.last_line;
        let contains_text =
            |line: &usize| self.document.lines.get(line.saturating_sub(1)).is_some_and(|line| line.contains(text));
        lines.find(contains_text).unwrap_or(step.call.line)
    }

    pub fn unparsed(&self) -> Vec<LineNote> {
        let unparsed: BTreeSet<_> = self.session.unparsed.iter().collect();
        unparsed.into_iter().map(|(line, reason)| LineNote { line: *line, text: (*reason).to_owned() }).collect()
    }

    pub fn unchecked(&self) -> Vec<LineNote> {
        let unchecked = self.steps.iter().filter(|step| step.aws.as_ref().is_some_and(|aws| aws.is_unchecked));
        let remarks: BTreeSet<_> =
            unchecked.map(|step| LineNote { line: step.call.line, text: step.display() }).collect();
        remarks.into_iter().collect()
    }

    pub fn commands(&self) -> usize {
        let checked = self.steps.iter().filter(|step| step.is_checked());
        checked.map(|step| (step.call.line, step.display())).collect::<BTreeSet<_>>().len()
    }
}
