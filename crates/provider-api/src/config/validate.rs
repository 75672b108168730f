//! The rules of the configuration that its types cannot express.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;

use super::{HookConfig, PostgresConfig, ProgramConfig, ProgramRisk, ZoneConfig};
use crate::allow;

/// Hooks of one agent, and words of one command.
const HOOKS_MAX: usize = 32;
const WORDS_MAX: usize = 64;
const TIMEOUT_MS: std::ops::RangeInclusive<u64> = 100..=50_000;
/// Programs of one agent, patterns of one program, and its variables.
const PROGRAMS_MAX: usize = 32;
const PATTERNS_MAX: usize = 64;
/// The line of a program's table that permits wildcards.
pub const WILDCARD_RISK: &str = r#"accepted_risks = ["wildcard-can-select-server-or-program"]"#;
/// Servers of one zone that are tried.
pub const UPDATE_SERVERS_MAX: usize = 8;
/// Name servers of one zone.
pub const NAME_SERVERS_MAX: usize = 16;

/// Validates `[postgresql]`, and returns the key of the first problem with its reason.
pub fn postgresql(config: &PostgresConfig) -> Option<(&'static str, String)> {
    let PostgresConfig { bin_dir, data_directories, units, pgbouncer_files } = config;
    for (key, paths) in [
        ("bin_dir", bin_dir.as_slice()),
        ("data_directories", data_directories.as_slice()),
        ("pgbouncer_files", pgbouncer_files.as_slice()),
    ] {
        if let Some(path) = paths.iter().find(|path| !path.is_absolute()) {
            return Some((key, format!("{} must be an absolute path", path.display())));
        }
    }
    if bin_dir.is_none() && !data_directories.is_empty() {
        return Some(("data_directories", "data_directories needs bin_dir".to_owned()));
    }
    if let Some(directory) = units.keys().find(|directory| !data_directories.contains(directory)) {
        return Some(("units", format!("{} has a unit, but is not in data_directories", directory.display())));
    }
    // systemctl would expand a pattern, and stop every unit that matches.
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || ":-_.@\\".contains(c);
    let invalid = units.values().find(|unit| unit.is_empty() || !unit.chars().all(is_allowed))?;
    Some(("units", format!("{invalid:?} must be the name of one unit, like postgresql@15-main")))
}

/// Validates the hooks' configuration, and returns the first problem.
pub fn hooks(hooks: &BTreeMap<String, HookConfig>) -> Option<String> {
    if hooks.len() > HOOKS_MAX {
        return Some(format!("at most {HOOKS_MAX} hooks"));
    }
    hooks.iter().find_map(|(name, hook)| {
        if !TIMEOUT_MS.contains(&hook.timeout) {
            let (min, max) = (TIMEOUT_MS.start(), TIMEOUT_MS.end());
            return Some(format!("{name}: timeout must be {min} to {max} milliseconds"));
        }
        let commands = [("fence", &hook.fence), ("unfence", &hook.unfence), ("check", &hook.check)];
        let is_invalid = |words: &Vec<String>| {
            !words.first().is_some_and(|program| Path::new(program).is_absolute()) || words.len() > WORDS_MAX
        };
        let (key, _) = commands.into_iter().find(|(_, words)| is_invalid(words))?;
        Some(format!(
            "{name}: {key} must be a program, by its absolute path, and its arguments: at most {WORDS_MAX} words"
        ))
    })
}

/// Validates the programs' configuration, and returns the first problem.
pub fn programs(programs: &BTreeMap<String, ProgramConfig>) -> Option<String> {
    if programs.len() > PROGRAMS_MAX {
        return Some(format!("at most {PROGRAMS_MAX} programs"));
    }
    programs.iter().find_map(|(name, program)| {
        if program.path.as_ref().is_some_and(|path| !path.is_absolute()) {
            return Some(format!("{name}: path must be the absolute path of a program"));
        }
        if program.allow.len() > PATTERNS_MAX || program.environment.len() > PATTERNS_MAX {
            return Some(format!("{name}: at most {PATTERNS_MAX} patterns and variables"));
        }
        if program.allow.is_empty() != program.allow_any_arguments {
            return Some(format!("{name}: set either `allow` or `allow_any_arguments = true` (docs/guides/steps.md)"));
        }
        if program.allow.iter().any(allow::Pattern::has_wildcard)
            && !program.accepted_risks.contains(&ProgramRisk::WildcardCanSelectServerOrProgram)
        {
            return Some(format!(
                "{name}: a `*` in `allow` could let a manifest select a server, a file or a program. Write each value in \
                 full, or check every `*` and add `{WILDCARD_RISK}` (docs/guides/steps.md#allow-a-program)"
            ));
        }
        let reserved = program.environment.keys().find(|name| name.starts_with("MESH_") || name.contains('='));
        reserved.map(|variable| format!("{name}: {variable} cannot be set here"))
    })
}

/// Validates the configured zones, and returns the first problem.
pub fn zones(zones: &BTreeMap<String, ZoneConfig>) -> Option<String> {
    let is_invalid = |config: &ZoneConfig| !(1..=UPDATE_SERVERS_MAX).contains(&config.servers.len());
    let (zone, _) = zones.iter().find(|(_, config)| is_invalid(config))?;
    Some(format!("zone {zone} must name 1 to {UPDATE_SERVERS_MAX} `servers`"))
}

/// Validates the configured zones, and returns the first problem.
pub fn name_servers(zones: &BTreeMap<String, BTreeMap<String, SocketAddr>>) -> Option<String> {
    let (zone, _) = zones.iter().find(|(_, servers)| !(1..=NAME_SERVERS_MAX).contains(&servers.len()))?;
    Some(format!("zone {zone} must name 1 to {NAME_SERVERS_MAX} name servers"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_that_could_not_be_run_is_refused() {
        let command = vec!["/bin/true".to_owned()];
        let hook = HookConfig { fence: command.clone(), unfence: command.clone(), check: command, timeout: 5_000 };
        let good = BTreeMap::from([("gate".to_owned(), hook)]);
        assert_eq!(super::hooks(&good), None);
        let change = |change: &dyn Fn(&mut HookConfig)| {
            let mut hooks = good.clone();
            hooks.values_mut().for_each(change);
            super::hooks(&hooks)
        };
        assert!(change(&|hook| hook.fence.clear()).is_some_and(|reason| reason.contains("fence")));
        assert!(change(&|hook| hook.check = vec!["true".to_owned()]).is_some_and(|reason| reason.contains("check")));
        assert!(change(&|hook| hook.timeout = 0).is_some_and(|reason| reason.contains("timeout")));
        assert!(change(&|hook| hook.unfence = vec!["/x".to_owned(); WORDS_MAX + 1]).is_some());
    }
}
