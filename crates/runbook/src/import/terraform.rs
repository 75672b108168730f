//! Terraform in a step: no directory, workspace or plan file is left over from an earlier command.

use std::collections::BTreeMap;

use super::names::{Taken, of_text};
use super::{acts, spell};
use crate::runbook::Step;
use crate::session::Value;

/// What the commands before have set.
#[derive(Default)]
pub struct Terraform {
    directory: Option<Value>,
    /// The section and the target of the last `cd`.
    entered: Option<(usize, Value)>,
    pub workspace: Option<Value>,
    /// The options of the `plan` that wrote a file.
    plans: BTreeMap<String, Vec<Value>>,
    pub programs: Vec<Program>,
}

pub struct Command {
    pub words: Vec<Value>,
    /// What changes the resources of a workspace: the command that shows which one it is, and its name.
    pub workspace: Option<(Vec<Value>, String)>,
    /// It applies a plan that a person has reviewed: the command that shows it.
    pub plan: Option<Vec<Value>>,
}

/// A program of the agents' configuration, with the variables that the document sets for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Program {
    pub name: String,
    pub environment: Vec<(String, String)>,
}

impl Terraform {
    /// Takes note of `cd`, `workspace select` and `plan -out`.
    pub fn record(&mut self, step: &Step) {
        let words = &step.call.words;
        if step.program() == "cd" {
            self.entered = words.get(1).cloned().map(|directory| (step.call.section, directory));
        } else if step.program() == "terraform" && step.has("workspace") {
            let named = words.iter().skip(3).find(|word| !word.raw().starts_with('-'));
            self.workspace = named.filter(|_| step.has("select") || step.has("new")).cloned().or(self.workspace.take());
        } else if step.program() == "terraform" && step.has("plan") {
            let named = words.iter().enumerate().find_map(|(number, word)| {
                let file = word.raw().trim_start_matches('-').strip_prefix("out")?;
                file.strip_prefix('=').map(str::to_owned).or(words.get(number + 1).map(|word| word.raw().to_owned()))
            });
            self.plans.extend(named.map(|file| (file, options(words, &["out", "detailed-exitcode", "input", "lock"]))));
        }
    }

    pub fn command(&mut self, step: &Step) -> Command {
        // A directory that was entered for something else, in another section, is not Terraform's.
        let is_near = |section: usize| section == step.call.section || self.directory.is_none();
        if let Some((_, directory)) = self.entered.take_if(|(section, _)| is_near(*section)) {
            self.directory = Some(directory);
        }
        let words = &step.call.words;
        let verb = words.get(1).map(Value::raw).unwrap_or_default();
        let text = |text: &str| Value::of_text(text);
        let changes = matches!(verb, "apply" | "destroy");
        let planned = words.iter().skip(2).find_map(|word| self.plans.get(word.raw())).filter(|_| verb == "apply");
        let given = match planned {
            Some(options) => options.clone(),
            None => options(words, &["auto-approve", "out", "input", "lock"]),
        };
        let asks = matches!(verb, "apply" | "destroy" | "plan" | "init" | "refresh");
        let is_planned = planned.is_some();
        let program = self.program(step, &given, asks && verb != "init");
        let mut all = vec![text(&program), self.directory(), text(verb)];
        // `output -raw NAME`, `state show -no-color ADDRESS`: Terraform takes no options behind a name.
        let plain = words.iter().skip(2).filter(|word| !asks && !word.raw().starts_with('-'));
        let mut subcommand: Vec<Value> = plain.cloned().collect();
        let names = subcommand.split_off(subcommand.len().min(usize::from(verb == "state")));
        all.extend(subcommand);
        all.extend(asks.then(|| text("-input=false")));
        all.extend(changes.then(|| text("-auto-approve")));
        // A read-only step can be ended early, and would leave the state locked.
        all.extend((verb == "plan").then(|| text("-lock=false")));
        let plan = is_planned.then(|| {
            let mut plan = self.variables(&program);
            plan.extend([text(step.program()), self.directory(), text("plan"), text("-lock=false")]);
            plan.extend(given.iter().cloned());
            plan
        });
        all.extend(given);
        all.extend(names);
        let workspace = self.workspace.as_ref().filter(|_| changes).map(|name| {
            (vec![text(&program), self.directory(), text("workspace"), text("show")], known_or_blank(name))
        });
        Command { words: all, workspace, plan }
    }

    /// A step has no variables of a shell: the agents' configuration gives them to a program, which has a name for each set.
    fn program(&mut self, step: &Step, given: &[Value], takes_inputs: bool) -> String {
        let is_given = |name: &str| {
            given.iter().any(|word| word.raw().trim_start_matches('-').starts_with(&format!("var={name}=")))
        };
        let workspace =
            self.workspace.iter().filter(|_| !step.has("init")).map(|value| ("TF_WORKSPACE".to_owned(), value));
        let inputs = step.call.inputs.iter().filter(|(name, _)| takes_inputs && !is_given(name));
        let inputs = inputs.map(|(name, value)| (format!("TF_VAR_{name}"), value));
        let text = |(name, value): (String, &Value)| {
            // The person who sets the agents up knows it. The draft must not.
            if acts::is_secret(&name) {
                let blank = spell::blank(&format!("value of {name}"));
                return (name, blank);
            }
            (name, known_or_blank(value))
        };
        let environment: Vec<(String, String)> = workspace.chain(inputs).map(text).collect();
        let Some((variable, value)) = environment.first() else { return "terraform".to_owned() };
        // The name gets into the manifest, and the value of a variable can be a secret.
        let named = if variable == "TF_WORKSPACE" { value.as_str() } else { "vars" };
        let has_all = |program: &&Program| environment.iter().all(|wanted| program.environment.contains(wanted));
        if let Some(known) = self.programs.iter().find(has_all) {
            return known.name.clone();
        }
        let mut taken = Taken::default();
        self.programs.iter().for_each(|program| drop(taken.take(&program.name)));
        let name = taken.take(&of_text(&format!("terraform {named}")));
        self.programs.push(Program { name: name.clone(), environment });
        name
    }

    /// What a person's shell needs to do the same as a program of the agents. Secrets are the person's own.
    fn variables(&self, program: &str) -> Vec<Value> {
        let environment =
            self.programs.iter().filter(|known| known.name == program).flat_map(|known| &known.environment);
        let open = environment.filter(|(name, _)| !acts::is_secret(name));
        open.map(|(name, value)| Value::of_text(&format!("{name}={value}"))).collect()
    }

    fn directory(&self) -> Value {
        let given = self.directory.as_ref().and_then(Value::known).unwrap_or_default();
        let is_whole = given.starts_with('/') && !given.starts_with("/path/to/");
        let name = given.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
        let whole = match name {
            _ if is_whole => given.to_owned(),
            "" | "." | ".." => "<directory of the Terraform configuration>".to_owned(),
            name => format!("<directory of {name}>"),
        };
        Value::of_text(&format!("-chdir={whole}"))
    }
}

fn known_or_blank(value: &Value) -> String {
    let known = value.known().map(str::to_owned);
    known.unwrap_or_else(|| spell::blank(value.raw().trim_matches(['<', '>', '\u{fffc}'])))
}

/// The options of a command, each as one word, without these.
fn options(words: &[Value], without: &[&str]) -> Vec<Value> {
    let mut options = Vec::new();
    let mut words = words.iter().skip(2).peekable();
    while let Some(word) = words.next() {
        let Some(bare) = word.raw().strip_prefix('-') else { continue };
        let name = bare.trim_start_matches('-').split('=').next().unwrap_or_default();
        let takes_next =
            matches!(name, "var" | "var-file" | "target" | "out" | "backend-config" | "replace") && !bare.contains('=');
        let value = if takes_next { words.next() } else { None };
        if without.contains(&name) {
            continue;
        }
        let mut whole = word.clone();
        if let Some(value) = value {
            whole.push("=");
            whole.push_value(value);
        }
        options.push(whole);
    }
    options
}
