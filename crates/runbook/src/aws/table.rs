//! The commands of the AWS command line and their options. `tests/aws_commands.py` makes the table and describes its format.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::Suggestion;

const COMMANDS: &str = include_str!("commands.txt");
/// What `@page` stands for. The command line pages automatically; the services' own options for it are accepted, too.
const PAGINATION_OPTIONS: [&str; 7] =
    ["max-items", "max-records", "max-results", "marker", "next-token", "page-size", "starting-token"];

/// An option or a positional argument.
#[derive(Clone, Copy, Debug)]
pub struct OptionSpec {
    pub name: &'static str,
    pub kind: OptionKind,
    pub is_required: bool,
    pub is_positional: bool,
    /// A switch that also exists as `--no-NAME`.
    pub is_negatable: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OptionKind {
    One,
    Many,
    Optional,
    Switch,
    Binary,
}

pub enum CommandLookup {
    Options(Vec<OptionSpec>),
    /// There is such a command. Its options are not in the table.
    NameOnly,
    /// The service has no such command.
    UnknownCommand {
        suggestion: Suggestion,
    },
    UnknownService,
}

type Services = BTreeMap<&'static str, BTreeMap<&'static str, &'static str>>;

/// By service and command: the rest of the line.
static SERVICES: LazyLock<Services> = LazyLock::new(|| {
    let mut services = Services::new();
    for line in COMMANDS.lines().filter(|line| !line.starts_with('#')) {
        let Some((service, rest)) = line.split_once(' ') else { continue };
        let commands = services.entry(service).or_default();
        match rest.strip_prefix("... ") {
            Some(names) => commands.extend(names.split(' ').map(|name| (name, "..."))),
            None => {
                let (command, options) = rest.split_once(' ').unwrap_or((rest, ""));
                commands.insert(command, options);
            }
        }
    }
    services
});

/// Does another word belong to the name of the command: `wait db-instance-available`?
pub fn has_subcommands(service: &str, command: &str) -> bool {
    let start = format!("{command}.");
    SERVICES.get(service).is_some_and(|commands| commands.keys().any(|name| name.starts_with(&start)))
}

/// `command` has a space between its words.
pub fn find(service: &str, command: &str) -> CommandLookup {
    let Some(commands) = SERVICES.get(service) else { return CommandLookup::UnknownService };
    let Some(row) = commands.get(command.replace(' ', ".").as_str()) else {
        let names: Vec<&str> = commands.keys().copied().collect();
        return CommandLookup::UnknownCommand { suggestion: Suggestion::for_name(&command.replace(' ', "."), &names) };
    };
    let row = row.strip_prefix("as ").and_then(|other| commands.get(other)).unwrap_or(row);
    if *row == "..." { CommandLookup::NameOnly } else { CommandLookup::Options(options(row)) }
}

fn options(row: &'static str) -> Vec<OptionSpec> {
    let mut specs: Vec<OptionSpec> =
        row.split(' ').filter(|token| !token.is_empty() && *token != "@page").map(option).collect();
    if row.ends_with("@page") {
        specs.extend(PAGINATION_OPTIONS.map(|name| OptionSpec {
            name,
            kind: OptionKind::One,
            is_required: false,
            is_positional: false,
            is_negatable: false,
        }));
    }
    specs
}

fn option(token: &'static str) -> OptionSpec {
    let bare = token.trim_start_matches(['*', '=']).trim_end_matches(['+', '?', '/', '^', '%']);
    let kind = match token.chars().last() {
        Some('+') => OptionKind::Many,
        Some('?') => OptionKind::Optional,
        Some('/' | '^') => OptionKind::Switch,
        Some('%') => OptionKind::Binary,
        _ => OptionKind::One,
    };
    OptionSpec {
        name: bare,
        kind,
        is_required: token.starts_with('*'),
        is_positional: token.starts_with('='),
        is_negatable: token.ends_with('/'),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_row_is_readable_and_leads_to_options() {
        let mut count = 0;
        for (service, commands) in SERVICES.iter() {
            for (command, row) in commands {
                count += 1;
                match find(service, &command.replace('.', " ")) {
                    CommandLookup::Options(specs) => {
                        assert!(specs.iter().all(|spec| !spec.name.is_empty()), "{service} {command}")
                    }
                    CommandLookup::NameOnly => assert_eq!(*row, "..."),
                    CommandLookup::UnknownCommand { .. } | CommandLookup::UnknownService => {
                        panic!("{service} {command}")
                    }
                }
            }
        }
        assert!(count > 2000, "{count}");
    }
}
