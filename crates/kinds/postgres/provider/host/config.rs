//! A server's configuration, read from its files, since the server may be stopped.

use std::fs;
use std::path::{Path, PathBuf};

use super::files;

pub(crate) const AUTO_CONF: &str = "postgresql.auto.conf";
pub(crate) const STANDBY_SIGNAL: &str = "standby.signal";
/// More files than any configuration includes. This bound ends a cycle.
const FILES_MAX: usize = 256;
/// The settings that end a recovery early, with their defaults.
const RECOVERY_TARGETS: [(&str, &str); 6] = [
    ("recovery_target", ""),
    ("recovery_target_lsn", ""),
    ("recovery_target_name", ""),
    ("recovery_target_time", ""),
    ("recovery_target_xid", ""),
    ("recovery_target_timeline", "latest"),
];

/// The command line of the server's last start, from `postmaster.opts`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct StartOptions {
    /// The value of `-D`, which may contain only the configuration.
    pub directory: PathBuf,
    others: Vec<String>,
}

impl StartOptions {
    pub(crate) fn read(data_directory: &Path) -> Self {
        Self::parse(&fs::read_to_string(data_directory.join("postmaster.opts")).unwrap_or_default(), data_directory)
    }

    fn parse(line: &str, data_directory: &Path) -> Self {
        let mut options = Self { directory: data_directory.to_owned(), others: Vec::new() };
        let quoted = line.trim_end().split_once(" \"").and_then(|(_, rest)| rest.strip_suffix('"'));
        let mut arguments = quoted.into_iter().flat_map(|quoted| quoted.split("\" \""));
        while let Some(argument) = arguments.next() {
            let Some(attached) = argument.strip_prefix("-D") else {
                options.others.push(argument.to_owned());
                continue;
            };
            let path = Path::new(if attached.is_empty() { arguments.next().unwrap_or_default() } else { attached });
            // A directory that was copied still names the original.
            if path.is_absolute() && path.join("postgresql.conf").exists() && !path.join("PG_VERSION").exists() {
                options.directory = path.to_owned();
            }
        }
        options
    }

    /// For `pg_ctl -o`, which passes them through a shell.
    pub(crate) fn quoted(&self) -> String {
        self.others.iter().map(|argument| format!("'{}' ", argument.replace('\'', r"'\''"))).collect()
    }

    pub(crate) fn config_file(&self) -> PathBuf {
        let settings = self.others.iter().filter_map(|argument| argument.split_once('='));
        let mut files = settings.filter(|(name, _)| name.replace('-', "_").ends_with("config_file"));
        self.directory.join(files.next_back().map_or("postgresql.conf", |(_, path)| path))
    }
}

#[derive(Default)]
pub(crate) struct ServerConfig {
    /// Names and values, in the order in which PostgreSQL reads them.
    settings: Vec<(String, String)>,
    /// The files and directories that were read.
    sources: Vec<PathBuf>,
}

impl ServerConfig {
    pub(crate) fn read(data_directory: &Path) -> Self {
        let mut config = Self::default();
        config.include(&StartOptions::read(data_directory).config_file());
        config.include(&data_directory.join(AUTO_CONF));
        config
    }

    fn include(&mut self, path: &Path) {
        if self.sources.len() >= FILES_MAX {
            return;
        }
        self.sources.push(path.to_owned());
        let mut entries: Vec<PathBuf> =
            fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
        entries.sort();
        entries
            .iter()
            .filter(|file| file.extension().is_some_and(|it| it == "conf"))
            .for_each(|file| self.include(file));
        for (name, value) in String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).lines().filter_map(parse_line)
        {
            match name.starts_with("include") {
                true => self.include(&path.with_file_name(value)),
                false => self.settings.push((name, value)),
            }
        }
    }

    /// The last value that is not empty. The fence overrides some with an empty one.
    pub(crate) fn value(&self, name: &str) -> Option<&str> {
        self.settings.iter().rfind(|(other, value)| other == name && !value.is_empty()).map(|(_, value)| value.as_str())
    }

    /// The name under which the server has replicated before.
    pub(crate) fn application_name(&self) -> Option<&str> {
        let (_, rest) = self.value("primary_conninfo")?.rsplit_once("application_name=")?;
        rest.strip_prefix('\'').map_or_else(|| rest.split([' ', '&']).next(), |quoted| quoted.split('\'').next())
    }

    /// Included files, certificates, keys and authentication rules.
    pub(crate) fn referenced_paths(&self, data_directory: &Path) -> Vec<PathBuf> {
        let paths = self.settings.iter().filter(|(name, _)| name.ends_with("file") || name == "ssl_crl_dir");
        paths.map(|(_, path)| data_directory.join(path)).chain(self.sources.iter().cloned()).collect()
    }
}

/// `name = 'value' # comment`. The equals sign and the quotes are optional.
fn parse_line(line: &str) -> Option<(String, String)> {
    let (name, rest) = line.trim_start().split_once(['=', ' ', '\t']).filter(|(name, _)| !name.starts_with('#'))?;
    let (name, rest) = (name.to_ascii_lowercase(), rest.trim_start_matches(['=', ' ', '\t']));
    let Some(quoted) = rest.strip_prefix('\'') else {
        return Some((name, rest.split(['#', ' ', '\t']).next()?.to_owned()));
    };
    let (mut value, mut characters) = (String::new(), quoted.chars().peekable());
    loop {
        match characters.next()? {
            '\\' => value.push(characters.next()?),
            '\'' if characters.next_if_eq(&'\'').is_none() => return Some((name, value)),
            character => value.push(character),
        }
    }
}

/// Edits `postgresql.auto.conf`: removes the settings whose name and value match, and appends `added`.
pub(crate) fn edit(
    directory: &Path,
    is_removed: impl Fn(&str, &str) -> bool,
    added: &[(&str, &str)],
) -> Result<(), String> {
    let path = directory.join(AUTO_CONF);
    let old = match fs::read_to_string(&path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(files::describe(&path, &error)),
        result => result.unwrap_or_default(),
    };
    let kept = old.lines().filter(|line| !parse_line(line).is_some_and(|(name, value)| is_removed(&name, &value)));
    let added =
        added.iter().map(|(name, value)| format!("{name} = '{}'\n", value.replace('\\', r"\\").replace('\'', "''")));
    files::replace(&path, kept.map(|line| format!("{line}\n")).chain(added).collect::<String>())
}

/// A primary ignores the target that a point-in-time restore has left. As a standby it would stop there, or promote itself.
pub(crate) fn clear_recovery_target(directory: &Path) -> Result<(), String> {
    let config = ServerConfig::read(directory);
    let mut defaults = RECOVERY_TARGETS.to_vec();
    defaults.retain(|(name, default)| config.value(name).is_some_and(|value| value != *default));
    if defaults.is_empty() {
        return Ok(());
    }
    edit(directory, |name, _| defaults.iter().any(|(other, _)| *other == name), &defaults)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_target_of_an_earlier_restore_is_overridden_once() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path();
        fs::write(path.join("postgresql.conf"), "recovery_target_time = '2020-01-01'").expect("a file");
        fs::write(path.join(AUTO_CONF), "recovery_target_timeline = 'current'").expect("a file");
        clear_recovery_target(path).expect("written");
        clear_recovery_target(path).expect("written");
        let written = fs::read_to_string(path.join(AUTO_CONF)).expect("a file");
        assert_eq!(written, "recovery_target_timeline = 'latest'\nrecovery_target_time = ''\n");
    }

    #[test]
    fn a_restart_keeps_the_options_but_not_a_relative_directory() {
        let line = r#"/usr/bin/postgres "-D" "data" "-c" "config_file=/etc/it's/main.conf""#;
        let options = StartOptions::parse(line, Path::new("/srv/data"));
        assert_eq!(
            (options.directory.as_path(), options.config_file()),
            (Path::new("/srv/data"), "/etc/it's/main.conf".into())
        );
        assert_eq!(options.quoted(), r"'-c' 'config_file=/etc/it'\''s/main.conf' ");
    }

    #[test]
    fn settings_are_found_in_included_directories_and_behind_an_empty_override() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path();
        fs::create_dir(path.join("conf.d")).expect("a directory");
        fs::write(path.join("postgresql.conf"), "include_dir 'conf.d'\n#primary_slot_name = 'no'").expect("a file");
        fs::write(path.join("conf.d/a.conf"), "Primary_Slot_Name=west # ours\nssl_key_file = 'tls/key'")
            .expect("a file");
        let conninfo = [("primary_conninfo", "application_name='we st' port=1"), ("primary_conninfo", "")];
        edit(path, |_, _| false, &conninfo).expect("written");
        let config = ServerConfig::read(path);
        assert_eq!((config.value("primary_slot_name"), config.application_name()), (Some("west"), Some("we st")));
        assert!(config.referenced_paths(path).contains(&path.join("tls/key")));
    }
}
