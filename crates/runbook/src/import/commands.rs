//! The commands of a runbook as steps, in their order.

use std::collections::{BTreeMap, BTreeSet};

use super::acts::{self, Act, Proof};
use super::chapters::Chapters;
use super::names::of_text;
use super::procedures::APPROVAL_MAX;
use super::spell::{self, Saved};
use super::terraform::Terraform;
use super::{Run, Source, Step as Made, Work, corrections};
use crate::finding::Rule;
use crate::runbook::Step;
use crate::session::{Gap, Piece, Value};

/// The name of a manual step, until its section gives it a name.
pub const BY_HAND: &str = "by-hand";
/// The step that makes sure that the agents use the account that the document means.
pub const ACCOUNT: &str = "aws-account";
/// The step that makes sure of the workspace before Terraform changes it.
pub const WORKSPACE: &str = "terraform-workspace";
/// The step at which a person says that Terraform's plan is right.
pub const PLAN: &str = "approve-plan";
/// The first note of an approval in place of a test that ends the script.
pub const OPEN_TEST: &str = "by hand: no step can make this test";
/// With these, `git` changes the files that Terraform applies.
const CHECKOUTS: [&str; 6] = ["checkout", "clone", "pull", "reset", "restore", "switch"];
/// With a number behind it, the name of an output has at most 32 letters.
const NAME_MAX: usize = 28;
/// They show or pick from what a command prints, for a person who reads it.
const VIEWERS: [&str; 14] =
    ["awk", "column", "cut", "egrep", "grep", "head", "jq", "less", "more", "sort", "tail", "tee", "tr", "wc"];
/// After `[ … ] ||`, the `exit` must be among this many commands.
const GROUP_MAX: usize = 4;
/// More of a line is not needed to recognize it.
const LINE_MAX: usize = 120;

pub struct Commands<'a> {
    source: &'a Source<'a>,
    /// Calls whose output a later step needs.
    needed: BTreeSet<usize>,
    /// Two figures that the document prints for a person to compare: of the target's call, the source's.
    compared: BTreeMap<usize, usize>,
    pub terraform: Terraform,
    saved: Saved,
    /// Of other procedures.
    others: BTreeMap<usize, Saved>,
    procedure: usize,
    /// The profiles whose account a step makes sure of, each with its procedure.
    accounts: BTreeSet<(usize, String)>,
    /// The region that the last command went to.
    region: Option<String>,
    /// The regions of the clusters that `kubectl` knows, by the names of their contexts. The current one has none.
    clusters: BTreeMap<String, String>,
    /// An option of several that was taken, by its block: the line of its heading.
    chosen: Option<(usize, usize)>,
}

/// What became of a command.
pub enum Outcome {
    Steps(Vec<Made>),
    /// Nothing, with a reason if a person could miss it.
    Nothing(Option<String>),
}

impl<'a> Commands<'a> {
    pub fn from_source(source: &'a Source<'a>) -> Self {
        let mut needed = needed(source);
        let compared = compared(source, &needed);
        needed.extend(compared.iter().flat_map(|(target, source)| [*target, *source]));
        // The head of a pipeline is what is converted.
        for step in source.runbook.steps.iter().rev() {
            if needed.contains(&step.number) {
                needed.extend(step.call.reads_from);
            }
        }
        Self {
            source,
            needed,
            compared,
            terraform: Terraform::default(),
            saved: Saved::new(),
            others: BTreeMap::new(),
            procedure: 0,
            accounts: BTreeSet::new(),
            region: None,
            clusters: BTreeMap::new(),
            chosen: None,
        }
    }

    /// Variables of one procedure are not those of another.
    pub fn enter(&mut self, procedure: usize) {
        if procedure != self.procedure {
            let saved = self.others.remove(&procedure).unwrap_or_default();
            self.others.insert(self.procedure, std::mem::replace(&mut self.saved, saved));
            self.procedure = procedure;
            self.region = None;
            self.clusters.clear();
            self.terraform.workspace = None;
        }
    }

    /// `kubectl` goes where the last `aws eks update-kubeconfig` said, whatever `AWS_REGION` is.
    pub fn record_cluster(&mut self, step: &Step) {
        let current = if step.is("eks", "update-kubeconfig") {
            let region = step.region().map(str::to_owned);
            let alias = step.aws.as_ref().and_then(|aws| aws.text("alias"));
            self.clusters.extend(alias.map(str::to_owned).zip(region.clone()));
            region
        } else if step.program() == "kubectl" && step.has("use-context") {
            step.call.words.last().and_then(|name| self.clusters.get(name.raw())).cloned()
        } else {
            return;
        };
        self.clusters.remove("");
        self.clusters.extend(current.map(|region| (String::new(), region)));
    }

    fn cluster_region(&self, step: &Step) -> Option<&str> {
        let context = step.flag(&["--context"]).unwrap_or_default();
        self.clusters.get(context).filter(|_| step.program() == "kubectl").map(String::as_str)
    }

    pub fn convert(&mut self, step: &Step) -> Outcome {
        if let Some(finding) = corrections::finding(self.source, step, Rule::SameState) {
            let region = finding
                .instead
                .split("-or-create ")
                .nth(1)
                .and_then(|rest| rest.split('`').next())
                .unwrap_or("its own");
            self.terraform.workspace = Some(Value::of_text(&spell::blank(&format!("workspace of {region}"))));
        }
        self.terraform.record(step);
        self.record_cluster(step);
        let place = step.call.place;
        let nothing = Outcome::Nothing(None);
        // Nobody calls the function.
        if place.is_detached {
            return nothing;
        }
        // The first command of the pipeline has been converted. Its last one can still decide whether the script ends.
        if step.call.reads_from.is_some_and(|head| head + 1 == step.number && self.is_plain_head(head)) {
            return self.unknown_gate(step).map_or(nothing, |made| Outcome::Steps(vec![made]));
        }
        let last = self.chain(step).last().map_or(step.number, |last| last.number);
        let act = acts::of_step(step);
        if place.is_captured
            && !self.needed.contains(&last)
            && !(step.aws.is_some() && matches!(act, Act::Change(_) | Act::Hand(_)))
        {
            let is_read = step.aws.is_some() || matches!(step.program(), "curl" | "kubectl" | "terraform");
            // The command in a loop's condition becomes the check of a step that waits.
            let is_unused = is_read && !place.is_in_loop && self.source.runbook.session.saves.contains_key(&last);
            return Outcome::Nothing(is_unused.then(|| "no step needs what it prints".to_owned()));
        }
        if let Some(line) = self.other_option(step) {
            return Outcome::Nothing(Some(format!("another way to do what line {line} does")));
        }
        if let Some(made) = self.gate(step).or_else(|| self.awaited_state(step)).or_else(|| self.unknown_gate(step)) {
            return Outcome::Steps(vec![made]);
        }
        if place.is_conditional && !matches!(act, Act::Nothing(_)) {
            return self.conditional(step);
        }
        // It only chooses what a person does then: as a step it would hold the run.
        if choice(self.source, step).is_some() && ending(self.source, step).is_none() {
            return nothing;
        }
        let exported = step.call.region.as_ref().and_then(|setting| setting.value.known());
        let region = step.region().or(self.cluster_region(step)).or(exported).map(str::to_owned);
        self.region = region.or(self.region.take());
        match act {
            Act::Nothing(why) => Outcome::Nothing(why.map(str::to_owned)),
            // The mesh watches the figure, unless a later command needs it now.
            Act::Watch if !self.needed.contains(&last) => Outcome::Nothing(
                (!super::watches::is_watched(step)).then(|| "it shows a figure without a limit to check".to_owned()),
            ),
            Act::Wait(_) if place.is_in_loop => nothing,
            Act::Wait(seconds) => Outcome::Steps(vec![self.made(step, "", Work::Wait(seconds))]),
            Act::Hand(why) => self.by_hand(step, why),
            Act::Look | Act::Watch | Act::Change(_) if place.is_in_loop => {
                self.by_hand(step, "it is in a loop whose end the document does not say")
            }
            Act::Look | Act::Watch => self.run(step, last, None),
            Act::Change(proof) => self.run(step, last, Some(proof)),
        }
    }

    /// A profile says which account a command is for, and agents have no profiles. So the first command of each profile in a
    /// procedure needs a step before it that holds the run in any other account.
    pub fn account(&mut self, step: &Step) -> Option<Made> {
        let profile = step.profile()?;
        let name = spell::word(profile, &self.saved).unwrap_or_else(|| profile.shown());
        let name = name.trim_matches('\'').to_owned();
        if !self.accounts.insert((self.procedure, name.clone())) {
            return None;
        }
        let words = ["aws", "sts", "get-caller-identity", "--query", "Account", "--output", "text"];
        let run = Run {
            check: Some(words.map(str::to_owned).into()),
            expect: Some(spell::blank(&format!("account id of {name}"))),
            ..Run::default()
        };
        let mut made = self.made(step, ACCOUNT, Work::Run(run));
        made.notes.push(format!("the document uses the profile {name} here, and agents have only their own account"));
        Some(made)
    }

    fn is_plain_head(&self, head: usize) -> bool {
        let mut head = self.source.runbook.steps.get(head);
        while let Some(before) = head.and_then(|step| step.call.reads_from) {
            head = self.source.runbook.steps.get(before);
        }
        head.is_some_and(|head| matches!(acts::of_step(head), Act::Look | Act::Change(_) | Act::Watch))
    }

    /// The step and those that read what it prints, one after the other.
    fn chain(&self, step: &Step) -> Vec<&'a Step> {
        let mut last = step.number;
        let rest = self.source.runbook.steps.get(step.number..).unwrap_or_default().iter();
        let chain = rest.take_while(|next| {
            let belongs = next.number == step.number || next.call.reads_from == Some(last);
            last = next.number;
            belongs
        });
        chain.collect()
    }

    /// Of `# Option A` and `# Option B` one is carried out. The line of the one that was, if this command is not in it.
    fn other_option(&mut self, step: &Step) -> Option<usize> {
        let lines = &self.source.runbook.document.lines;
        let text = |line: usize| lines.get(line - 1).copied().unwrap_or_default().trim();
        let mut above = (1..step.call.line).rev().map(|line| (line, text(line)));
        let label = above.by_ref().take_while(|(_, text)| !text.starts_with("```")).find(|(_, text)| {
            let text = text.trim_start_matches(['#', ' ']).to_lowercase();
            text.starts_with("option ") || text.starts_with("alternative")
        })?;
        // A purely informative comment ends the choice.
        let mut paragraph = (label.0 + 1..=step.call.line).map(text).take_while(|text| !text.is_empty());
        if !paragraph.any(|text| !text.starts_with('#')) {
            return None;
        }
        let block = above.find(|(_, text)| text.starts_with("```")).map_or(0, |(line, _)| line);
        match self.chosen {
            Some((chosen_block, line)) if chosen_block == block && line != label.0 => Some(line),
            _ => {
                self.chosen = Some((block, label.0));
                None
            }
        }
    }

    /// `if [ "$A" -ne "$B" ]; then exit 1; fi`: a step that fails unless they are equal.
    fn gate(&mut self, step: &Step) -> Option<Made> {
        let (left, operator, right) = gate(self.source, step)?;
        let words = [Value::of_text("test"), left.clone(), Value::of_text(operator), right.clone()];
        let words = spell::words(&words, &self.saved)?;
        let run = Run { words, is_repeatable: true, ..Run::default() };
        let name = format!("compare {} {}", shown(left, &self.saved), shown(right, &self.saved));
        let mut made = self.made(step, &of_text(&name), Work::Run(run));
        made.notes.push("the run is held unless this is true".to_owned());
        Some(made)
    }

    /// A test that ends the script, and that no step can make: a person does. Without it the commands behind it would run unchecked.
    fn unknown_gate(&self, step: &Step) -> Option<Made> {
        let line = first_line(self.source, step);
        // `$?` is the result of the step before it, which holds the run if it fails.
        if !is_guard(self.source, step) || self.is_for_failure(step) || line.contains("$?") {
            return None;
        }
        let start: String = line.chars().take(LINE_MAX).collect();
        let shown = if acts::is_secret(line) { String::new() } else { format!(": {start}") };
        let instruction = format!("The test in line {} does not end the procedure{shown}", step.call.line);
        let mut made = self.made(step, BY_HAND, Work::Approve(instruction));
        made.notes.push(OPEN_TEST.to_owned());
        Some(made)
    }

    /// Does its branch of an `if` end the script?
    fn is_for_failure(&self, step: &Step) -> bool {
        let own = step.call.place;
        let mut branches = after(self.source, step).take_while(|next| next.call.place.is_conditional);
        own.is_conditional
            && branches.any(|next| {
                let place = next.call.place;
                ends(next) && place.choice == own.choice && place.is_otherwise == own.is_otherwise
            })
    }

    fn conditional(&self, step: &Step) -> Outcome {
        if self.is_for_failure(step) {
            return Outcome::Nothing(Some("done only if a check fails: a step that fails holds the run".to_owned()));
        }
        self.by_hand(step, "it is done only under a condition")
    }

    fn by_hand(&self, step: &Step, why: &str) -> Outcome {
        let mut made = self.made(step, BY_HAND, Work::Approve(self.instruction(step)));
        made.notes.push(format!("by hand: {why}"));
        made.notes.extend(corrections::remarks(self.source, step, &[]));
        Outcome::Steps(vec![made])
    }

    /// `proof`: how a change is known to be done. `None`: it only reads.
    fn run(&mut self, step: &Step, last: usize, proof: Option<Proof>) -> Outcome {
        let looks = proof.is_none();
        let proof = proof.unwrap_or(Proof::Again);
        let chain = self.chain(step);
        let is_captured = step.call.place.is_captured;
        let corrected = corrections::correct(self.source, step);
        let proof = corrected.proof.unwrap_or(proof);
        let mut words = corrected.words;
        let mut notes = corrections::remarks(self.source, step, &corrected.rules);
        notes.extend(corrected.notes);
        if chain.len() > 1 && is_captured {
            match corrections::without_pipe(step, &chain) {
                Some(whole) => words = whole,
                None => return self.unknown_output(step, last),
            }
        } else if chain.iter().skip(1).any(|next| !VIEWERS.contains(&next.program())) {
            return self.by_hand(step, "its output goes to another command, and a step has no pipe");
        } else if let Some(whole) = corrections::without_pipe(step, &chain) {
            words = whole;
        }
        let (mut plan, mut workspace) = (None, None);
        if matches!(step.program(), "terraform" | "tofu") {
            let command = self.terraform.command(step);
            // The options of a plan file are those of its `plan`.
            if command.words.iter().any(acts::sets_secret) {
                return self.by_hand(step, "a secret must not appear in a manifest or in a run's record");
            }
            words = command.words;
            plan = command.plan;
            workspace = command.workspace;
        }
        // The command of a correction can say where it has to run.
        let place = words.iter().position(|word| word.is("--region"));
        let region = place.and_then(|at| words.get(at + 1)).and_then(Value::known).map(str::to_owned);
        if let (Some(at), Some(_)) = (place, &region) {
            words.drain(at..at + 2);
        }
        let Some(words) = spell::words(&words, &self.saved) else {
            return self.by_hand(step, "the shell works out a part of it, and a step has no shell");
        };
        let check = match &proof {
            Proof::Command(check) => spell::words(check, &self.saved),
            Proof::Again | Proof::Unknown => None,
        };
        let mut run = Run { words, check, is_repeatable: proof == Proof::Again, ..Run::default() };
        let mut printed = None;
        if is_captured && self.needed.contains(&last) {
            let name = self.save(step, last);
            if run.is_repeatable {
                run.save = Some(name);
            } else {
                printed = Some(self.printed(step, name));
            }
        } else if let Some(status) = expected_status(self.source, step) {
            run.words.extend(["-s", "-o", "/dev/null", "-w", "'%{http_code}'"].map(str::to_owned));
            run.words.retain(|word| word != "--fail");
            run.check = Some(std::mem::take(&mut run.words));
            run.expect = Some(status);
        } else if looks {
            run.check = Some(std::mem::take(&mut run.words));
        }
        let arrival = self.arrival(step, &mut run);
        let mut made = self.made(step, "", Work::Run(run));
        made.notes = notes;
        made.region = region.or(made.region);
        let mut steps = Vec::new();
        if let Some(plan) = plan {
            let shown = spell::words(&plan, &self.saved).unwrap_or_default().join(" ");
            let mut text = "You have read the plan, and it is right".to_owned();
            if text.len() + shown.len() < APPROVAL_MAX {
                text.push_str(&format!(": {shown}"));
            }
            let mut look = self.made(step, PLAN, Work::Approve(text));
            look.notes.push("a step has no plan file: Terraform plans again when it applies".to_owned());
            steps.push(look);
        }
        if let Some((show, name)) = workspace {
            let run = Run { check: spell::words(&show, &self.saved), expect: Some(name), ..Run::default() };
            let mut look = self.made(step, WORKSPACE, Work::Run(run));
            look.region.clone_from(&made.region);
            look.notes
                .push("added: the agents' configuration sets the workspace, and this shows that it does".to_owned());
            steps.push(look);
        }
        steps.push(made);
        steps.extend(printed);
        steps.extend(arrival);
        steps.extend(self.comparison(step, last));
        Outcome::Steps(steps)
    }

    /// A change of records has arrived when Route 53 says so, not when it has been accepted. The document may wait for that itself.
    fn arrival(&mut self, step: &Step, run: &mut Run) -> Option<Made> {
        let changes = |step: &&Step| step.is("route53", "change-resource-record-sets");
        let waits =
            |step: &Step| step.is("route53", "wait resource-record-sets-changed") || step.is("route53", "get-change");
        let after = self.source.runbook.steps.get(step.number + 1..).unwrap_or_default();
        if !changes(&step) || after.iter().take_while(|next| !changes(next)).any(waits) {
            return None;
        }
        if run.save.is_none() {
            if !run.words.iter().any(|word| word == "--query") {
                run.words.extend(["--query", "ChangeInfo.Id", "--output", "text"].map(str::to_owned));
            }
            run.save = Some(self.save_as(step.number, "CHANGE".to_owned()));
        }
        let id = format!("${}", run.save.as_deref().unwrap_or_default());
        let words = ["aws", "route53", "wait", "resource-record-sets-changed", "--id", &id].map(str::to_owned).into();
        let mut made = self.made(step, "dns-in-sync", Work::Run(Run { words, is_repeatable: true, ..Run::default() }));
        made.notes.push("added: until then some of Route 53's servers give the old answer".to_owned());
        Some(made)
    }

    /// `echo "$SOURCE_COUNT"; echo "$TARGET_COUNT"`: a step compares them.
    fn comparison(&self, step: &Step, last: usize) -> Option<Made> {
        let (one, other) = (self.saved.get(self.compared.get(&last)?)?, self.saved.get(&last)?);
        let words = ["test".to_owned(), format!("${one}"), "=".to_owned(), format!("${other}")].into();
        let name = of_text(&format!("compare {one} {other}"));
        let mut made = self.made(step, &name, Work::Run(Run { words, is_repeatable: true, ..Run::default() }));
        made.notes.push("added: the document only prints the two; the run is held if they differ".to_owned());
        Some(made)
    }

    /// `while [ "$(…)" != available ]; do sleep 10; done`
    fn awaited_state(&mut self, step: &Step) -> Option<Made> {
        let (call, expected) = awaited(self.source, step)?;
        let asked = self.source.runbook.steps.get(call).filter(|asked| asked.call.reads_from.is_none())?;
        let words = spell::words(&corrections::correct(self.source, asked).words, &self.saved)?;
        let run = Run { check: Some(words), expect: Some(expected), ..Run::default() };
        let mut made = self.made(asked, "", Work::Run(run));
        made.name = of_text(&format!("wait for {}", made.name));
        Some(made)
    }

    /// A command that may run only once cannot pass its output on: another command has to print the same value.
    fn printed(&self, step: &Step, name: String) -> Made {
        let words = vec![spell::blank(&format!("command that prints {name}"))];
        let run = Run { words, is_repeatable: true, save: Some(name), ..Run::default() };
        let mut made = self.made(step, "", Work::Run(run));
        made.notes.push("the step before may run only once, and so it cannot pass its output on".to_owned());
        made
    }

    /// A value that only a pipeline works out: a person says which command prints it.
    fn unknown_output(&mut self, step: &Step, last: usize) -> Outcome {
        let name = self.save(step, last);
        let words = vec![spell::blank(&format!("command that prints {name}, without a pipe"))];
        let run = Run { words, is_repeatable: true, save: Some(name), ..Run::default() };
        let mut made = self.made(step, "", Work::Run(run));
        let line = first_line(self.source, step);
        made.notes.push(format!("a step has no pipe, and the document has: {line}"));
        Outcome::Steps(vec![made])
    }

    /// The variable for what a call prints.
    fn save(&mut self, step: &Step, last: usize) -> String {
        let own = self.source.runbook.session.saves.get(&last).cloned();
        let derived = || {
            let words = step.aws.as_ref().map_or(step.program().to_owned(), |aws| aws.command.clone());
            words.replace([' ', '-'], "_").to_uppercase()
        };
        self.save_as(last, own.unwrap_or_else(derived))
    }

    fn save_as(&mut self, call: usize, name: String) -> String {
        let letters = |letter: char| if letter.is_ascii_alphanumeric() { letter.to_ascii_uppercase() } else { '_' };
        let name: String = name.chars().map(letters).take(NAME_MAX).collect();
        let is_taken = |name: &String| self.saved.iter().any(|(other, taken)| taken == name && *other != call);
        let numbered = (2..).map(|number| format!("{name}_{number}"));
        let unique = std::iter::once(name.clone()).chain(numbered).find(|name| !is_taken(name)).unwrap_or(name);
        self.saved.insert(call, unique.clone());
        unique
    }

    fn made(&self, step: &Step, name: &str, work: Work) -> Made {
        let name = if name.is_empty() { self.name(step) } else { name.to_owned() };
        Made {
            name,
            lines: (step.call.line, step.call.last_line),
            headings: self.source.headings(step.call.line),
            notes: Vec::new(),
            region: step.region().map(str::to_owned).or(self.region.clone()),
            after: None,
            work,
        }
    }

    /// From the comment above it; else from the command.
    fn name(&self, step: &Step) -> String {
        if let Some(comment) = self.comment(step) {
            return of_text(&comment);
        }
        if let Some(aws) = &step.aws {
            return of_text(&format!("{} {}", aws.service, aws.command));
        }
        let telling = |word: &&str| {
            word.starts_with(|letter: char| letter.is_ascii_alphabetic()) && !word.contains(['/', ':', '.'])
        };
        let count = if step.program() == "terraform" { 2 } else { 3 };
        let words = step.call.words.iter().map(Value::raw).filter(telling).take(count);
        of_text(&words.collect::<Vec<_>>().join(" "))
    }

    /// The first line of the comment directly above a command.
    fn comment(&self, step: &Step) -> Option<String> {
        self.comment_above(step, |line| line.starts_with('#')).filter(|text| !text.to_lowercase().contains("approval"))
    }

    fn comment_above(&self, step: &Step, belongs: impl Fn(&str) -> bool) -> Option<String> {
        let lines = &self.source.runbook.document.lines;
        let above = (1..step.call.line).rev().filter_map(|line| lines.get(line - 1)).map(|line| line.trim());
        let first = above.take_while(|line| belongs(line)).filter(|line| line.starts_with('#')).last()?;
        let text = first.trim_start_matches(['#', ' ']);
        (!text.is_empty()).then(|| text.to_owned())
    }

    /// What a person does: the document's own words, the command, and where it stands.
    fn instruction(&self, step: &Step) -> String {
        let what = self.comment_above(step, |line| !line.is_empty() && !line.starts_with("```"));
        let what = what.map(|what| what.trim_end_matches([':', '.']).to_owned());
        let lead = match (what, self.is_for_terraform(step)) {
            (Some(what), true) => format!("{what}, in the agents' Terraform directory: "),
            (Some(what), false) => format!("{what}: "),
            (None, true) => "In the agents' Terraform directory: ".to_owned(),
            (None, false) => String::new(),
        };
        format!("{lead}{} (line {})", without_secrets(step), step.call.line)
    }

    /// Does it fetch the files that Terraform applies later in the procedure? The agents have a copy of their own.
    fn is_for_terraform(&self, step: &Step) -> bool {
        if step.program() != "git" || !CHECKOUTS.iter().any(|verb| step.has(verb)) {
            return false;
        }
        let chapters = Chapters::from_prose(self.source.prose);
        let part = chapters.part(step.call.line);
        let after = self.source.runbook.steps.get(step.number + 1..).unwrap_or_default();
        let mut applied = after.iter().filter(|next| matches!(next.program(), "terraform" | "tofu"));
        applied.any(|next| chapters.part(next.call.line) == part)
    }
}

/// The command, or its first words if one of the others can be a secret.
fn without_secrets(step: &Step) -> String {
    let words: Vec<String> = step.call.words.iter().map(Value::shown).collect();
    match acts::secret(step) {
        Some(at) => words.get(..at.clamp(1, 3)).unwrap_or_default().join(" "),
        None => step.shown(),
    }
}

fn ends(step: &Step) -> bool {
    matches!(step.program(), "exit" | "return")
}

/// Pairs like `SOURCE_COUNT` and `TARGET_COUNT` that no command uses.
fn compared(source: &Source<'_>, needed: &BTreeSet<usize>) -> BTreeMap<usize, usize> {
    let saves = &source.runbook.session.saves;
    let counterpart = |name: &str| {
        let rest = name.strip_prefix("TARGET_").or(name.strip_prefix("NEW_"))?;
        let names = [format!("SOURCE_{rest}"), format!("OLD_{rest}")];
        saves.iter().find(|(call, name)| names.contains(name) && !needed.contains(call)).map(|(call, _)| *call)
    };
    let is_count = |name: &str| ["COUNT", "ITEMS", "ROWS", "OBJECTS", "SUM"].iter().any(|word| name.ends_with(word));
    let open = saves.iter().filter(|(call, name)| is_count(name) && !needed.contains(call));
    open.filter_map(|(call, name)| Some((*call, counterpart(name)?))).collect()
}

/// The line of the document on which a command begins.
fn first_line<'s>(source: &Source<'s>, step: &Step) -> &'s str {
    source.runbook.document.lines.get(step.call.line.saturating_sub(1)).copied().unwrap_or_default().trim()
}

/// The commands after this one, without those whose output is a part of another.
fn after<'s>(source: &Source<'s>, step: &Step) -> impl Iterator<Item = &'s Step> {
    let after = source.runbook.steps.get(step.number + 1..).unwrap_or_default();
    after.iter().filter(|next| !next.call.place.is_captured)
}

/// The `if` whose branches stand directly behind this command, which decides between them.
fn choice(source: &Source<'_>, step: &Step) -> Option<usize> {
    let (own, next) = (step.call.place, after(source, step).next()?.call.place);
    (own.decides && next.is_conditional && next.choice != own.choice).then_some(next.choice)
}

/// The `exit` in one of the branches that this command decides between.
fn ending<'s>(source: &Source<'s>, step: &Step) -> Option<&'s Step> {
    let choice = choice(source, step)?;
    let mut branches = after(source, step).take_while(|next| next.call.place.is_conditional);
    branches.find(|next| ends(next) && next.call.place.choice == choice)
}

fn is_test(step: &Step) -> bool {
    matches!(step.program(), "[" | "[[" | "((" | "test") && step.call.place.decides
}

/// Does the script end if this check succeeds, as with `if aws …; then exit 1; fi`? A step holds the run if it fails.
fn has_to_fail(source: &Source<'_>, step: &Step) -> bool {
    let line = first_line(source, step);
    let ends_it = || match ending(source, step) {
        Some(end) => end.call.place.is_otherwise == line.contains("if ! "),
        None => !line.contains("||") && ["&& exit", "&& return"].iter().any(|end| line.contains(end)),
    };
    step.call.place.decides && matches!(acts::of_step(step), Act::Look | Act::Watch) && ends_it()
}

/// Is it a test that can end the script, like `[ … ]` or the `grep` of `aws … | grep -q ALARM`?
fn is_guard(source: &Source<'_>, step: &Step) -> bool {
    let is_filter =
        step.call.place.decides && (step.call.reads_from.is_some() || matches!(step.program(), "awk" | "grep"));
    if !(is_test(step) || is_filter || has_to_fail(source, step)) || step.call.place.is_captured {
        return false;
    }
    if choice(source, step).is_some() {
        return ending(source, step).is_some();
    }
    // `[ … ] || exit 1`, or `[ … ] || { echo "…"; exit 1; }`
    let is_in_loop = step.call.place.is_in_loop;
    let group = after(source, step).take(GROUP_MAX);
    group.take_while(|next| !next.call.place.decides && next.call.place.is_in_loop == is_in_loop).any(ends)
}

/// Is the test one of several conditions: `[ … ] && [ … ]`, or that of an `elif`? Alone it does not say whether the script ends.
fn is_one_of_several(source: &Source<'_>, step: &Step) -> bool {
    let before = source.runbook.steps.get(..step.number).unwrap_or_default();
    let before = before.iter().rfind(|before| !before.call.place.is_captured);
    before.is_some_and(|before| {
        (is_test(before) && before.call.line == step.call.line)
            || choice(source, step).is_some_and(|choice| before.call.place.choice == choice)
    })
}

/// The two sides of a test that ends the script, and the operator under which it goes on.
fn gate<'s>(source: &Source<'s>, step: &'s Step) -> Option<(&'s Value, &'static str, &'s Value)> {
    let words = &step.call.words;
    let ([_, left, operator, right] | [_, left, operator, right, _]) = words.as_slice() else { return None };
    if !is_test(step) || step.call.place.is_conditional || is_one_of_several(source, step) {
        return None;
    }
    // The reader of the script leaves out the `!` before a command.
    if ["! [", "! test "].iter().any(|negated| first_line(source, step).contains(negated)) {
        return None;
    }
    let end = ending(source, step)?;
    let holds = match (operator.raw(), end.call.place.is_otherwise) {
        ("-ne", false) | ("-eq", true) => "-eq",
        ("-eq", false) | ("-ne", true) => "-ne",
        ("!=", false) | ("=" | "==", true) => "=",
        ("=" | "==", false) | ("!=", true) => "!=",
        ("-lt", false) | ("-ge", true) => "-ge",
        ("-gt", false) | ("-le", true) => "-le",
        ("-le", false) | ("-gt", true) => "-gt",
        ("-ge", false) | ("-lt", true) => "-lt",
        _ => return None,
    };
    let has_output = [left, right].iter().any(|side| !outputs(side).is_empty());
    has_output.then_some((left, holds, right))
}

/// The call that is asked again and again, and the answer that ends it.
fn awaited(source: &Source<'_>, step: &Step) -> Option<(usize, String)> {
    let [_, left, operator, right, ..] = step.call.words.as_slice() else { return None };
    let next = source.runbook.steps.get(step.number + 1)?;
    let is_loop = step.call.place.decides && next.call.place.is_in_loop && next.sleeps().is_some();
    if !is_loop || !matches!(operator.raw(), "=" | "==" | "!=") {
        return None;
    }
    let answer = |value: &Value| value.known().map(str::to_owned);
    match (outputs(left).as_slice(), outputs(right).as_slice()) {
        ([call], []) => Some((*call, answer(right)?)),
        ([], [call]) => Some((*call, answer(left)?)),
        _ => None,
    }
}

/// `# Should return 403` below a request that is to be refused.
fn expected_status(source: &Source<'_>, step: &Step) -> Option<String> {
    let below = source.runbook.document.lines.get(step.call.last_line..)?.iter().map(|line| line.trim());
    let mut below = below.take_while(|line| line.starts_with('#')).map(str::to_lowercase);
    let said = below.find(|line| step.program() == "curl" && (line.contains("return") || line.contains("expect")))?;
    let status = said.split(|letter: char| !letter.is_ascii_digit()).find(|number| number.len() == 3)?;
    (!status.starts_with('2')).then(|| status.to_owned())
}

fn outputs(value: &Value) -> Vec<usize> {
    let gap = |piece: Piece<'_>| match piece {
        Piece::Gap(Gap::Output(call)) => Some(*call),
        Piece::Gap(Gap::Blank(_) | Gap::Shell) | Piece::Text(_) => None,
    };
    let pieces = value.pieces().into_iter().chain(value.file.iter().flat_map(|file| file.pieces()));
    pieces.filter_map(gap).collect()
}

fn shown(value: &Value, saved: &Saved) -> String {
    spell::word(value, saved).unwrap_or_default()
}

/// Does only a shell work out a part of it?
fn is_open(step: &Step) -> bool {
    step.call.words.iter().flat_map(Value::pieces).any(|piece| piece == Piece::Gap(&Gap::Shell))
}

/// The calls whose output ends up in a step.
fn needed(source: &Source<'_>) -> BTreeSet<usize> {
    let mut needed = BTreeSet::new();
    for step in source.runbook.steps.iter().rev() {
        let is_step = match acts::of_step(step) {
            // A person does it, or nobody.
            Act::Look | Act::Change(_) if step.call.place.is_conditional => false,
            Act::Look | Act::Change(_) => {
                !is_open(step) && (!step.call.place.is_captured || needed.contains(&step.number))
            }
            Act::Watch => !is_open(step) && needed.contains(&step.number),
            Act::Nothing(_) | Act::Hand(_) | Act::Wait(_) => gate(source, step).is_some(),
        };
        if needed.contains(&step.number) {
            needed.extend(step.call.reads_from);
        }
        if is_step {
            needed.extend(step.call.words.iter().flat_map(outputs));
        }
    }
    needed
}
