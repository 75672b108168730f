//! Custom steps: what the document does that no step of the mesh's own plan does.

use std::collections::BTreeSet;

use mesh_runbook::import::{Import, Program, Run, Said, Step, Work};

use super::{Pair, at, lines, waited};
use crate::draft::text;

/// A longer command continues on the next line.
const WIDTH: usize = 110;

/// Drafts the custom steps of a failover.
pub fn steps(import: &Import, pair: &Pair) -> String {
    if import.steps.is_empty() {
        return String::new();
    }
    let note = format!(
        "What the mesh has no step for. {} {{source}} is the region that is left, {{target}} the other one. Names in the commands may be \
         those of one direction: a step that does not find them holds the run.",
        programs(import.steps.iter())
    );
    let mut out = text::comment(0, &note);
    out.push_str(&environments(&import.programs));
    out.push_str("steps:\n");
    for step in &import.steps {
        out.push_str(&one(&either_way(step, pair), 2, pair));
    }
    out
}

/// Replaces region names with `{source}` and `{target}`, because a failover can go in either direction.
fn either_way(step: &Step, pair: &Pair) -> Step {
    let mut step = step.clone();
    let roles = [(&pair.primary, "source"), (&pair.standby, "target")];
    if let Some((_, role)) = roles.iter().find(|(region, _)| step.region.as_ref() == Some(*region)) {
        step.region = Some((*role).to_owned());
    }
    if let Work::Run(run) = &mut step.work {
        let words = run.words.iter_mut().chain(run.check.iter_mut().flatten());
        words.for_each(|word| {
            roles.iter().for_each(|(region, role)| *word = word.replace(region.as_str(), &format!("{{{role}}}")))
        });
    }
    step
}

pub fn procedures(import: &Import, pair: &Pair) -> String {
    if import.procedures.is_empty() {
        return String::new();
    }
    let all = import.procedures.iter().flat_map(|procedure| &procedure.steps);
    let note = format!("Each is one run: `meshctl run SERVICE PROCEDURE`. {}", programs(all));
    let mut out = text::comment(0, &note);
    out.push_str(&environments(&import.programs));
    out.push_str("procedures:\n");
    for procedure in &import.procedures {
        out.push_str(&format!("  {}:{}\n", text::scalar(&procedure.name), at(procedure.title.line)));
        out.push_str(&format!("    description: {}\n    steps:\n", text::quoted(&procedure.title.text)));
        let mut before: &[Said] = &[];
        for step in &procedure.steps {
            for heading in step.headings.iter().filter(|now| !before.contains(now) && now.line != procedure.title.line)
            {
                out.push_str(&text::comment(6, &format!("{} (line {})", heading.text, heading.line)));
            }
            before = &step.headings;
            out.push_str(&one(step, 6, pair));
        }
    }
    out
}

/// A sentence that names the programs that the agents must be allowed to run.
fn programs<'a>(steps: impl Iterator<Item = &'a Step>) -> String {
    let first = |step: &'a Step| match &step.work {
        Work::Run(run) => run.words.first().or(run.check.iter().flatten().next()).filter(|word| !word.starts_with('<')),
        Work::Wait(_) | Work::Approve(_) => None,
    };
    let names: BTreeSet<&str> = steps.filter_map(first).map(String::as_str).collect();
    if names.is_empty() {
        return String::new();
    }
    let names: Vec<&str> = names.into_iter().collect();
    format!("The agents' configuration has to allow these programs: {} (docs/steps.md).", names.join(", "))
}

/// The variables that the document sets for a program, as the agents' configuration has them.
fn environments(programs: &[Program]) -> String {
    let mut out = String::new();
    for Program { name, environment } in programs {
        let variables: Vec<String> =
            environment.iter().map(|(name, value)| format!("{name} = {}", text::quoted(value))).collect();
        out.push_str(&format!("#   [programs.{name}]\n#   path = \"/usr/local/bin/terraform\"\n"));
        out.push_str(&format!("#   environment = {{ {} }}\n", variables.join(", ").replace('\n', " ")));
    }
    out
}

fn one(step: &Step, indent: usize, pair: &Pair) -> String {
    let pad = " ".repeat(indent);
    let mut out: String = step.notes.iter().map(|note| text::comment(indent, &sentence(note))).collect();
    out.push_str(&format!("{pad}- name: {} # {}\n", text::scalar(&step.name), lines(step.lines)));
    let mut key = |name: &str, value: &str| out.push_str(&format!("{pad}  {name}: {value}\n"));
    if let Some(after) = step.after {
        key("after", after);
    }
    match &step.work {
        Work::Wait(seconds) => key("wait", &waited(*seconds)),
        Work::Approve(said) => key("approve", &folded(said, indent + 4, true)),
        Work::Run(run) => {
            key("region", step.region.as_ref().unwrap_or(&pair.primary));
            commands(run, indent, &mut key);
        }
    }
    out
}

fn sentence(note: &str) -> String {
    let mut letters = note.chars();
    let first: String = letters.next().into_iter().flat_map(char::to_uppercase).collect();
    let end = if note.ends_with(['.', ')', '}', '\'']) { "" } else { "." };
    format!("{first}{}{end}", letters.as_str())
}

fn commands(run: &Run, indent: usize, key: &mut dyn FnMut(&str, &str)) {
    let line = |words: &[String]| folded(&words.join(" "), indent + 4, false);
    if !run.words.is_empty() {
        key("run", &line(&run.words));
    }
    if let Some(save) = &run.save {
        key("save", save);
    }
    if let Some(check) = &run.check {
        key("check", &line(check));
    } else if !run.is_repeatable {
        key("check", &text::blank("command that exits with 0 once this is done"));
    }
    if let Some(expect) = &run.expect {
        key("expect", &text::quoted(expect));
    }
    if run.is_repeatable && run.check.is_none() {
        key("repeatable", "true");
    }
    if let Some(timeout) = timeout(run) {
        key("timeout", timeout);
    }
}

/// A timeout for commands that take longer than a step's default of five minutes.
fn timeout(run: &Run) -> Option<&'static str> {
    let words = || run.words.iter().chain(run.check.iter().flatten()).map(String::as_str);
    let has = |given: &[&str]| words().any(|word| given.contains(&word));
    // An agent's account and Terraform's workspace do not change while a step waits.
    let is_fixed = has(&["get-caller-identity", "workspace"]);
    let awaits_state = run.words.is_empty() && run.expect.is_some() && !is_fixed;
    let begins = |program: &str| words().next().is_some_and(|word| word.starts_with(program));
    if begins("aws") && has(&["sync"]) {
        Some("24h")
    } else if begins("terraform") && has(&["apply", "destroy"]) {
        Some("2h")
    } else if begins("aws") && has(&["wait"]) || awaits_state {
        Some("1h")
    } else if begins("kubectl") && has(&["drain", "rollout"]) {
        Some("30m")
    } else {
        None
    }
}

/// Formats a text so that YAML reads it unchanged, on one line or several.
fn folded(given: &str, indent: usize, is_prose: bool) -> String {
    let is_blank = given.starts_with('<') && given.ends_with('>');
    if is_blank || (is_prose && given.chars().count() + indent <= WIDTH) {
        return text::quoted(given);
    }
    let is_plain = given.starts_with(|letter: char| letter.is_ascii_alphabetic())
        && !given.contains(": ")
        && !given.contains(" #")
        && !given.ends_with(':')
        && !given.contains(char::is_control);
    if is_plain && given.chars().count() + indent <= WIDTH {
        return given.to_owned();
    }
    let pad = " ".repeat(indent);
    let mut out = ">-".to_owned();
    for line in wrapped(given, WIDTH.saturating_sub(indent)) {
        out.push_str(&format!("\n{pad}{line}"));
    }
    out
}

/// Breaks lines only at single spaces, which YAML restores, and never within a blank.
fn wrapped(given: &str, width: usize) -> Vec<String> {
    let clean: String = given.chars().map(|letter| if letter.is_control() { ' ' } else { letter }).collect();
    let mut lines = Vec::new();
    let mut line = String::new();
    let mut parts = clean.split(' ').peekable();
    while let Some(part) = parts.next() {
        line.push_str(part);
        let Some(next) = parts.peek() else { break };
        let rest = line.rfind('<').and_then(|open| line.get(open + 1..)).unwrap_or_default();
        let is_in_blank = rest.starts_with(char::is_alphabetic) && !rest.contains('>');
        let may_break = !part.is_empty() && !next.is_empty() && !is_in_blank;
        if may_break && line.chars().count() + 1 + next.chars().count() > width {
            lines.push(std::mem::take(&mut line));
        } else {
            line.push(' ');
        }
    }
    lines.push(line);
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_command_is_the_same_once_yaml_has_read_it() {
        let given =
            format!("aws s3 cp  a b {} 'two  spaces' <what a person fills in> end", "word ".repeat(40).trim_end());
        let lines = wrapped(&given, 60);
        assert_eq!(lines.join(" "), given);
        assert!(
            lines.len() > 3 && lines.iter().all(|line| !line.starts_with(' ') && !line.ends_with(' ')),
            "{lines:?}"
        );
        assert!(lines.iter().any(|line| line.contains("<what a person fills in>")), "{lines:?}");
    }
}
