//! The commands of the manual, for the tests that run them. `documented.rs` lists which test runs which section.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use mesh_core::model::command_line;

use crate::ctl::meshctl_in;
use crate::harness::LONG_TIMEOUT;
use crate::{CommandOutput, Harness};

/// A code block with any other language, or with none, contains commands.
const DATA_LANGUAGES: [&str; 4] = ["rust", "text", "toml", "yaml"];
/// Exit codes of `meshctl`: refused in the present state, and no leader.
const RETRYABLE: [i32; 2] = [3, 5];
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

pub struct CommandBlock {
    /// The nearest heading above the block.
    pub heading: String,
    pub language: String,
    /// Without comments and empty lines.
    pub lines: Vec<String>,
}

pub fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").canonicalize().expect("the repository")
}

/// All commands below a heading, with the test's values in place of the example's.
///
/// Destructure the result: a command that is added to the page then fails the test until the test runs it.
pub fn commands<const N: usize>(page: &str, heading: &str, replacements: &[(&str, &str)]) -> [String; N] {
    let section = blocks(page).into_iter().filter(|block| block.heading == heading);
    let mut lines: Vec<String> = section.flat_map(|block| block.lines).collect();
    for (example, value) in replacements {
        assert!(lines.iter().any(|line| line.contains(example)), "{page}, {heading}: no command has `{example}`");
        lines.iter_mut().for_each(|line| *line = line.replace(example, value));
    }
    lines.try_into().unwrap_or_else(|lines| panic!("{page}, {heading}: the test runs {N} commands, not {lines:#?}"))
}

/// `page` is a path within the repository.
pub fn blocks(page: &str) -> Vec<CommandBlock> {
    let text = std::fs::read_to_string(repository().join(page)).unwrap_or_else(|error| panic!("{page}: {error}"));
    let (mut blocks, mut heading, mut rest) = (Vec::new(), "", text.lines().map(str::trim));
    while let Some(line) = rest.next() {
        if line.starts_with('#') {
            heading = line.trim_start_matches(['#', ' ']);
        } else if let Some(language) = line.strip_prefix("```") {
            let lines: Vec<String> = rest.by_ref().take_while(|line| *line != "```").filter_map(command).collect();
            if !DATA_LANGUAGES.contains(&language) || lines.iter().any(|line| line.starts_with("meshctl ")) {
                blocks.push(CommandBlock { heading: heading.to_owned(), language: language.to_owned(), lines });
            }
        }
    }
    blocks
}

/// The arguments of a `meshctl` command.
fn arguments(line: &str) -> Vec<String> {
    let rest = line.strip_prefix("meshctl ").unwrap_or_else(|| panic!("another program: {line}"));
    command_line::split(rest).unwrap_or_else(|reason| panic!("{line}: {reason}"))
}

impl Harness {
    /// Runs a `meshctl` command as the admin, in [`Self::working_dir`], and confirms its prompt.
    pub async fn run_line(&self, line: &str) -> CommandOutput {
        self.run_confirmed(&self.deployment.layout.profile(), line).await
    }

    pub async fn run_line_as(&self, person: &str, line: &str) -> CommandOutput {
        self.run_confirmed(&self.deployment.layout.profile_of(person), line).await
    }

    /// Repeats the command while it is refused or finds no leader.
    pub async fn until_accepted(&self, line: &str) {
        let deadline = Instant::now() + LONG_TIMEOUT;
        loop {
            let output = self.run_line(line).await;
            if output.code == 0 {
                return;
            }
            assert!(RETRYABLE.contains(&output.code) && Instant::now() < deadline, "`{line}`: {output:?}");
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// It contains `ann.key` and `bob.key`, as the manual assumes.
    pub fn working_dir(&self) -> PathBuf {
        self.deployment.layout.key("ann").with_file_name("")
    }

    async fn run_confirmed(&self, profile: &Path, line: &str) -> CommandOutput {
        let (words, directory) = (arguments(line), self.working_dir());
        let mut args: Vec<&str> = words.iter().map(String::as_str).collect();
        let output = meshctl_in(&directory, profile, &args).await;
        if output.code != 2 || !output.stderr.contains("--yes") {
            return output;
        }
        args.push("--yes");
        meshctl_in(&directory, profile, &args).await
    }
}

fn command(line: &str) -> Option<String> {
    let command = line.split(" # ").next()?.trim();
    (!command.is_empty() && !command.starts_with('#')).then(|| command.to_owned())
}
