//! "Did you mean" for old and mistyped commands and flags.

use clap::Command;
use clap::error::{ContextKind, ErrorKind};

/// The commands of earlier builds, and their replacements.
pub const RENAMED_COMMANDS: &[(&str, &str)] = &[
    ("abort", "run abort"),
    ("ack", "service reset-cooldown"),
    ("agents", "admin cluster"),
    ("agents replace", "admin cluster replace-agent"),
    ("agents retire", "admin cluster retire-agent"),
    ("approval", "admin key sign"),
    ("approve", "run approve"),
    ("arm", "service enable"),
    ("audit", "admin audit"),
    ("check", "tools check"),
    ("completions", "generate completions"),
    ("coordinator", "admin cluster"),
    ("coordinator found", "admin cluster init"),
    ("coordinator status", "admin cluster members"),
    ("coordinator transfer", "admin cluster transfer-leader"),
    ("copy", "tools copy"),
    ("disarm", "service disable"),
    ("drills", "run list --drills"),
    ("events", "generate aws-health"),
    ("history", "run list"),
    ("iam", "generate iam"),
    ("keys", "admin key"),
    ("lint-runbook", "tools lint-runbook"),
    ("migrate plan", "migrate start SERVICE --dry-run"),
    ("migrate status", "status SERVICE --migration"),
    ("notices", "alert list"),
    ("notices ack", "alert ack"),
    ("notices test", "alert test"),
    ("pause", "run pause"),
    ("pki", "admin pki"),
    ("pki deny", "admin pki revoke"),
    ("plan", "failover --show-plan"),
    ("protect", "service reprotect"),
    ("reconcile", "run resolve"),
    ("record", "simulate record"),
    ("rejoin", "service reprotect --in REGION --postgresql-only"),
    ("remove", "service delete"),
    ("replay", "simulate replay"),
    ("report", "run show"),
    ("resume", "run resume"),
    ("retry", "run retry"),
    ("rollout", "traffic rollout"),
    ("rollout abort", "run abort"),
    ("rollout pause", "run pause"),
    ("rollout resume", "run resume"),
    ("rollout status", "status SERVICE --rollout"),
    ("run", "run start SERVICE PROCEDURE"),
    ("schema", "generate schema"),
    ("service", "status SERVICE"),
    ("shift", "traffic shift"),
    ("simulate", "simulate scenario"),
    ("terraform", "tools terraform"),
    ("traffic private-checks", "generate health-checks"),
    ("traffic setup", "traffic init"),
    ("watch", "run watch RUN"),
    ("watch", "status -w"),
    ("why-not", "why SERVICE"),
];

const RENAMED_FLAGS: &[(&str, &str)] = &[
    ("despite-freeze", "override-freeze"),
    ("despite-problems", "force"),
    ("as-i-am", "no-assume-role"),
    ("give-up", "abandon"),
    ("rehearse", "preflight"),
    ("format", "output"),
    ("out", "file"),
    ("save", "save-plan"),
];

/// The options with a value that may precede a subcommand.
const GLOBAL_WITH_VALUE: [&str; 4] = ["--profile", "--timeout", "--output", "-o"];
/// Allows one wrong or swapped letter in a word of three.
const SIMILARITY_MIN: f32 = 0.65;

/// Refuses the former ways to control a rollout or a drill. clap would read `pause` as the name of a service.
pub(super) fn refuse_removed(arguments: &[&str]) -> Result<(), clap::Error> {
    let has_end = arguments.iter().any(|word| word.split('=').next() == Some("--end"));
    let new = match positional(arguments).as_slice() {
        ["traffic", "rollout", "pause", ..] => "run pause SERVICE",
        ["traffic", "rollout", "resume", ..] => "run resume SERVICE",
        ["traffic", "rollout", "abort", ..] => "run abort SERVICE --reason TEXT",
        ["drill", ..] if has_end => "run abort SERVICE --reason TEXT",
        _ => return Ok(()),
    };
    let message = format!("rollouts and drills are controlled like other runs\n  did you mean `meshctl {new}`?\n");
    Err(clap::Error::raw(ErrorKind::InvalidSubcommand, message))
}

/// Replaces clap's tips with a suggestion, if there is one. `arguments` excludes the program's name.
pub(super) fn add_to(error: clap::Error, root: &Command, arguments: &[&str]) -> clap::Error {
    let words = positional(arguments);
    let (command, path) = resolve(root, &words);
    let kind = error.kind();
    let is_unknown = matches!(kind, ErrorKind::InvalidSubcommand | ErrorKind::UnknownArgument);
    let invalid = error.get(ContextKind::InvalidArg).map(ToString::to_string).unwrap_or_default();
    let mut suggestions = Vec::new();
    if is_unknown {
        suggestions.extend(suggest_flag(&error, command, &invalid));
        if suggestions.is_empty() && command.has_subcommands() {
            suggestions.extend(suggest_commands(root, &words).iter().map(|new| format!("meshctl {new}")));
        }
    } else if kind == ErrorKind::InvalidValue && invalid.starts_with("--output") && has_flag(command, "file") {
        suggestions.push("--file FILE".to_owned());
    }
    if suggestions.is_empty() {
        return error;
    }
    let text = error.to_string();
    let problem = text.split("\n\n").next().unwrap_or_default().trim_start_matches("error: ");
    let help: Vec<&str> = ["meshctl"].into_iter().chain(path).chain(["--help"]).collect();
    let (suggestions, help) = (suggestions.join("` or `"), help.join(" "));
    clap::Error::raw(kind, format!("{problem}\n  did you mean `{suggestions}`?\n\nSee `{help}`.\n"))
}

/// The arguments without flags, and without the values of global options.
pub fn positional<'w>(arguments: &[&'w str]) -> Vec<&'w str> {
    let previous = [""].into_iter().chain(arguments.iter().copied());
    let pairs = arguments.iter().copied().zip(previous);
    let positionals = pairs.filter(|(word, previous)| !word.starts_with('-') && !GLOBAL_WITH_VALUE.contains(previous));
    positionals.map(|(word, _)| word).collect()
}

/// The deepest subcommand that the first words name, and those words.
pub fn resolve<'c>(root: &'c Command, words: &[&str]) -> (&'c Command, Vec<&'c str>) {
    let (mut command, mut path) = (root, Vec::new());
    for word in words {
        let Some(subcommand) = command.find_subcommand(word) else { break };
        path.push(subcommand.get_name());
        command = subcommand;
    }
    (command, path)
}

fn suggest_flag(error: &clap::Error, command: &Command, invalid: &str) -> Option<String> {
    let name = invalid.strip_prefix("--")?;
    let renamed = RENAMED_FLAGS.iter().find(|(old, new)| *old == name && has_flag(command, new));
    renamed.map(|(_, new)| format!("--{new}")).or_else(|| error.get(ContextKind::SuggestedArg).map(ToString::to_string))
}

fn has_flag(command: &Command, name: &str) -> bool {
    command.get_arguments().any(|argument| argument.get_long() == Some(name))
}

fn suggest_commands(root: &Command, words: &[&str]) -> Vec<String> {
    let (group, path) = resolve(root, words);
    let mut lengths = (path.len() + 1..=words.len()).rev();
    if let Some(suggestions) = lengths.find_map(|length| replacements(root, words, length)) {
        return suggestions;
    }
    let similar = words.get(path.len()).and_then(|word| most_similar(group, &path.join(" "), word));
    // Some groups were commands themselves, so the unknown word may be their former argument.
    similar.into_iter().chain(replacements(root, words, path.len()).unwrap_or_default()).collect()
}

/// The replacements of the first `length` words, with the subcommands that follow them.
fn replacements(root: &Command, words: &[&str], length: usize) -> Option<Vec<String>> {
    let (typed, rest) = words.split_at_checked(length)?;
    let complete = |new: &str| {
        let new: Vec<&str> = new.split(' ').collect();
        let (_, subcommands) = resolve(resolve(root, &new).0, rest);
        [new, subcommands].concat().join(" ")
    };
    let renamed = RENAMED_COMMANDS.iter().filter(|(old, _)| *old == typed.join(" "));
    let suggestions: Vec<String> = renamed.map(|(_, new)| complete(new)).collect();
    (!suggestions.is_empty()).then_some(suggestions)
}

/// Searches the subcommands of `group`, the old names of commands in it, and the next level, in this order.
fn most_similar(group: &Command, path: &str, word: &str) -> Option<String> {
    let children = group.get_subcommands().map(|child| (child.get_name(), format!("{path} {child}")));
    let renamed = RENAMED_COMMANDS.iter().filter(|(_, new)| new.starts_with(path));
    let renamed = renamed.filter_map(|(old, new)| Some((old.rsplit(' ').next()?, (*new).to_owned())));
    let nested = group.get_subcommands().flat_map(|child| {
        child.get_subcommands().map(move |nested| (nested.get_name(), format!("{path} {child} {nested}")))
    });
    let candidates: Vec<(&str, String)> = children.chain(renamed).chain(nested).collect();
    let names: Vec<&str> = candidates.iter().map(|(name, _)| *name).collect();
    let best = similar::get_close_matches(word, &names, 1, SIMILARITY_MIN).pop()?;
    candidates.iter().find(|(name, _)| *name == best).map(|(_, command)| command.trim_start().to_owned())
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::RENAMED_COMMANDS;
    use crate::args::parser;

    fn parse_error(line: &str) -> String {
        let words = ["meshctl"].into_iter().chain(line.split(' ')).map(OsString::from);
        parser::parse(words).expect_err(line).to_string()
    }

    #[test]
    fn an_old_command_is_refused_with_a_replacement_that_exists() {
        for (old, new) in RENAMED_COMMANDS {
            let text = parse_error(&format!("{old} shop"));
            assert!(text.contains("did you mean") && text.contains(&format!("`meshctl {new}`")), "{old}: {text}");
            let help = parse_error(&format!("{} --help", new.to_lowercase()));
            assert!(!help.starts_with("error"), "{new}: {help}");
        }
    }

    #[test]
    fn a_typo_or_an_old_flag_gets_a_suggestion() {
        for (line, suggestion) in [
            ("failovr --to us-west-2", "meshctl failover"),
            ("--profile ann.toml aprove shop-g7", "meshctl run approve"),
            ("reprotect shop", "meshctl service reprotect"),
            ("run retyr shop-g7", "meshctl run retry"),
            ("keys enroll ann.pub", "meshctl admin key enroll"),
            ("admin pki deny bob", "meshctl admin pki revoke"),
            ("simulate -f shop.yaml", "meshctl simulate scenario"),
            ("traffic rollout pause shop", "meshctl run pause SERVICE"),
            ("traffic rollout abort shop --reason errors", "meshctl run abort SERVICE --reason TEXT"),
            ("drill shop --end release", "meshctl run abort SERVICE --reason TEXT"),
            ("failover --dryrun", "--dry-run"),
            ("failover --despite-freeze outage", "--override-freeze"),
            ("service enable shop --despite-problems", "--force"),
            ("run show shop-g7 --format html", "--output"),
            ("run show shop-g7 -o report.html", "--file FILE"),
            ("admin audit export -o audit.bin", "--file FILE"),
        ] {
            let text = parse_error(line);
            assert!(text.contains(&format!("did you mean `{suggestion}`")), "{line}: {text}");
        }
    }
}
