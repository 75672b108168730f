//! The commands that a text advises, as a person would copy them.

use crate::orders::SERVICE;

/// These change nothing, or need files that a sequence does not have.
const LEFT_OUT: [&str; 16] = [
    "status",
    "service",
    "watch",
    "why",
    "why-not",
    "report",
    "history",
    "doctor",
    "drills",
    "plan",
    "explain",
    "top",
    "ui",
    "apply",
    "emergency",
    "approval",
];
/// Those that [`super::Action::Meshctl`] replaces itself.
const KNOWN_PLACEHOLDERS: [&str; 3] = ["RUN", "ACTIVE", "STANDBY"];

/// The arguments of each command that changes something, once, in the order of the text.
pub fn commands(text: &str) -> Vec<String> {
    let mut found = Vec::new();
    for rest in text.split("meshctl ").skip(1) {
        let command = rest.split(['`', '\n']).next().and_then(|line| line.split("  ").next()).unwrap_or_default();
        if let Some(command) = filled(command).filter(|command| !found.contains(command)) {
            found.push(command);
        }
    }
    found
}

fn filled(command: &str) -> Option<String> {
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
    let is_blank = |word: &&str| word.chars().all(|it| it.is_ascii_uppercase()) && !KNOWN_PLACEHOLDERS.contains(word);
    let only_reads = match words.as_slice() {
        [] | ["reconcile"] | ["notices"] | ["notices", SERVICE] => true,
        [verb, ..] => LEFT_OUT.contains(verb) || words.contains(&"--dry-run"),
    };
    (!only_reads && !words.iter().any(is_blank)).then(|| words.join(" "))
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_complete_commands_that_change_something_are_advice() {
        let text = "see `meshctl report orders-g2`, then `meshctl retry orders-g2`\n  \
                    meshctl abort RUN --reason \"no way\"   undoes it\n`meshctl approve orders-g2 --skip STEP`";
        assert_eq!(super::commands(text), ["retry orders-g2", "abort RUN --reason advised"]);
    }
}
