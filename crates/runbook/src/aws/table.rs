//! The commands of the AWS command line and their options. `tests/aws_commands.py` makes the table and describes its format.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::Meant;

const COMMANDS: &str = include_str!("commands.txt");
/// What `@page` stands for. The command line pages by itself; the services' own options for it are accepted, too.
const PAGE: [&str; 7] =
    ["max-items", "max-records", "max-results", "marker", "next-token", "page-size", "starting-token"];

/// An option, or a value that has no name and is known by its place.
#[derive(Clone, Copy, Debug)]
pub struct Named {
    pub name: &'static str,
    pub kind: Kind,
    pub is_required: bool,
    pub is_place: bool,
    /// A switch that also exists as `--no-NAME`.
    pub is_negatable: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    One,
    Many,
    Optional,
    Switch,
    Binary,
}

pub enum Known {
    Options(Vec<Named>),
    /// There is such a command. Its options are not in the table.
    NameOnly,
    /// The service has no such command.
    Nothing {
        meant: Meant,
    },
    NoService,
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
pub fn find(service: &str, command: &str) -> Known {
    let Some(commands) = SERVICES.get(service) else { return Known::NoService };
    let Some(row) = commands.get(command.replace(' ', ".").as_str()) else {
        let names: Vec<&str> = commands.keys().copied().collect();
        return Known::Nothing { meant: Meant::of(&command.replace(' ', "."), &names) };
    };
    let row = row.strip_prefix("as ").and_then(|other| commands.get(other)).unwrap_or(row);
    if *row == "..." { Known::NameOnly } else { Known::Options(options(row)) }
}

fn options(row: &'static str) -> Vec<Named> {
    let mut named: Vec<Named> =
        row.split(' ').filter(|mark| !mark.is_empty() && *mark != "@page").map(option).collect();
    if row.ends_with("@page") {
        named.extend(PAGE.map(|name| Named {
            name,
            kind: Kind::One,
            is_required: false,
            is_place: false,
            is_negatable: false,
        }));
    }
    named
}

fn option(mark: &'static str) -> Named {
    let bare = mark.trim_start_matches(['*', '=']).trim_end_matches(['+', '?', '/', '^', '%']);
    let kind = match mark.chars().last() {
        Some('+') => Kind::Many,
        Some('?') => Kind::Optional,
        Some('/' | '^') => Kind::Switch,
        Some('%') => Kind::Binary,
        _ => Kind::One,
    };
    Named {
        name: bare,
        kind,
        is_required: mark.starts_with('*'),
        is_place: mark.starts_with('='),
        is_negatable: mark.ends_with('/'),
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
                    Known::Options(named) => {
                        assert!(named.iter().all(|one| !one.name.is_empty()), "{service} {command}")
                    }
                    Known::NameOnly => assert_eq!(*row, "..."),
                    Known::Nothing { .. } | Known::NoService => panic!("{service} {command}"),
                }
            }
        }
        assert!(count > 2000, "{count}");
    }
}
