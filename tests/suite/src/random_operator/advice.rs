//! The commands that a text advises, as a person would copy them.

use crate::orders::SERVICE;

/// These change nothing, or need files that a sequence does not have.
const IGNORED_COMMANDS: [&str; 13] = [
    "status",
    "why",
    "run watch",
    "run show",
    "run list",
    "alert list",
    "doctor",
    "explain",
    "top",
    "ui",
    "apply",
    "emergency",
    "admin key sign",
];
const READ_ONLY_FLAGS: [&str; 3] = ["--dry-run", "--show-plan", "--save-plan"];
/// Those that [`super::Action::Meshctl`] replaces itself.
const KNOWN_PLACEHOLDERS: [&str; 3] = ["RUN", "ACTIVE", "STANDBY"];

/// The arguments of each command that changes something, once, in the order of the text.
pub fn commands(text: &str) -> Vec<String> {
    let mut commands = Vec::new();
    for rest in text.split("meshctl ").skip(1) {
        let command = rest.split(['`', '\n']).next().and_then(|line| line.split("  ").next()).unwrap_or_default();
        if let Some(command) = fill_placeholders(command).filter(|command| !commands.contains(command)) {
            commands.push(command);
        }
    }
    commands
}

/// The command's name, with its subcommand if it has one.
pub fn verb(arguments: &str) -> String {
    let is_group = ["run ", "service ", "traffic ", "alert "].iter().any(|group| arguments.starts_with(group));
    arguments.split(' ').take(if is_group { 2 } else { 1 }).collect::<Vec<_>>().join(" ")
}

fn fill_placeholders(command: &str) -> Option<String> {
    // Every second part is in quotes: a reason or a note.
    let parts = command.split('"').enumerate().map(|(nth, part)| if nth % 2 == 0 { part } else { "TEXT" });
    let command = parts.collect::<String>().replace("--writer REGION", "--writer ACTIVE");
    let fill = |word| match word {
        "SERVICE" => SERVICE,
        "REGION" => "STANDBY",
        "TEXT" | "REASON" | "WHY" | "…" => "advised",
        word => word,
    };
    let words: Vec<&str> = command.split_whitespace().map(fill).collect();
    let is_blank =
        |word: &&str| word.chars().all(|item| item.is_ascii_uppercase()) && !KNOWN_PLACEHOLDERS.contains(word);
    let line = words.join(" ");
    let only_reads = matches!(line.as_str(), "" | "run resolve")
        || IGNORED_COMMANDS.iter().any(|verb| line.starts_with(verb))
        || words.iter().any(|word| READ_ONLY_FLAGS.contains(word));
    (!only_reads && !words.iter().any(is_blank)).then_some(line)
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_complete_commands_that_change_something_are_advice() {
        let text = "see `meshctl run show orders-g2`, then `meshctl run retry orders-g2`\n  \
                    meshctl run abort RUN --reason \"no way\"   undoes it\n`meshctl run approve orders-g2 --skip STEP`";
        assert_eq!(super::commands(text), ["run retry orders-g2", "run abort RUN --reason advised"]);
    }
}
