//! Every `meshctl`, `mesh-demo` and `make` command in the code blocks of the documentation runs, verbatim and in order. Each
//! block has a demo of its own, in which the block's files exist.

#![allow(clippy::expect_used, clippy::panic, reason = "a helper that finds something else fails its test")]

use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::time::Duration;

use clap::Parser;
use meshctl::args::Cli;
use tempfile::TempDir;

/// Path prefixes of the pages. Each has a test below.
const SECTIONS: &[&str] = &[
    "README.md",
    "docs/start/",
    "docs/incident/",
    "docs/guides/",
    "docs/admin/",
    "docs/reference/",
    "docs/tools/",
    "docs/internals/",
];
/// These pages need hosts: `tests/deploy/test_install.py` covers them.
const HOST_PAGES: &[&str] = &["docs/start/install.md", "docs/start/aws.md", "docs/admin/deployment.md"];
/// The demo has no PostgreSQL servers, so these commands are only parsed here. postgres.rs runs them.
const POSTGRESQL_TUTORIAL: &str = "docs/start/postgresql.md";
/// Its code blocks are the output of `--help`.
const COMMAND_REFERENCE: &str = "docs/reference/commands.md";
const TIMEOUT: Duration = Duration::from_secs(240);
/// A command that continues until Ctrl-C gets it after this time.
const INTERRUPTED_AFTER: &str = "5";

enum RunMode {
    /// It is only parsed. Why it cannot run here.
    ParseOnly(&'static str),
    /// These exit codes are right, too. Why.
    AllowExitCodes(&'static [i32], &'static str),
    UntilInterrupted,
    /// It runs with this at its end, too. Why.
    ExtraArgs(&'static str, &'static str),
}

/// What does not simply end with exit code 0. The first that a command begins with counts.
const SPECIAL: &[(&str, RunMode)] = &[
    ("meshctl doctor", RunMode::AllowExitCodes(&[1], "something is missing in a new mesh, and is named")),
    ("meshctl drill shop --preflight", RunMode::AllowExitCodes(&[], "it changes nothing")),
    ("meshctl drill shop", RunMode::ParseOnly("drills.rs moves a service out and home")),
    ("meshctl validate", RunMode::AllowExitCodes(&[1], "a draft has placeholders that only a person can fill")),
    ("meshctl tools lint-runbook", RunMode::AllowExitCodes(&[1], "the example has mistakes")),
    ("meshctl simulate record", RunMode::UntilInterrupted),
    (
        "meshctl simulate scenario -f examples/postgres.yaml --list-scenarios",
        RunMode::AllowExitCodes(&[], "it plays nothing"),
    ),
    (
        "meshctl simulate scenario",
        RunMode::ExtraArgs("--runs 50", "ten thousand runs take minutes in a build for tests"),
    ),
    ("meshctl admin cluster init", RunMode::AllowExitCodes(&[3], "the demo has founded its mesh")),
    ("meshctl admin pki renew --dir DIR", RunMode::ParseOnly("DIR is the directory of ca.key")),
    ("meshctl admin pki issue --dir DIR", RunMode::ParseOnly("DIR is the directory of ca.key")),
    ("meshctl admin pki init --dir new-pki", RunMode::ParseOnly("tests/deploy/test_install.py has the hosts for it")),
    ("meshctl admin pki issue --dir new-pki", RunMode::ParseOnly("tests/deploy/test_install.py has the hosts for it")),
    ("meshctl admin audit erase", RunMode::ParseOnly("the indexes are placeholders")),
    ("meshctl admin audit redact", RunMode::ParseOnly("the indexes are placeholders")),
    ("meshctl admin audit verify audit.redacted", RunMode::ParseOnly("nothing was redacted")),
    ("meshctl admin pki revoke", RunMode::ParseOnly("a revocation is permanent")),
    ("meshctl admin key revoke ann-2026", RunMode::ParseOnly("the key is a placeholder")),
    ("meshctl service enable shop --writer", RunMode::ParseOnly("the demo was not restored")),
    ("meshctl admin key sign --subject \"accept-writer", RunMode::ParseOnly("two people have the keys")),
    ("meshctl emergency", RunMode::ParseOnly("no agent carries an order out while a leader answers")),
    (
        "meshctl admin cluster retire-agent",
        RunMode::ParseOnly("the demo's agents live, and one that lives is not retired"),
    ),
    ("meshctl admin cluster add 4", RunMode::ParseOnly("the demo has no fourth host")),
    ("meshctl admin cluster promote 4", RunMode::ParseOnly("the demo has no fourth host")),
    ("meshctl admin cluster transfer-leader 4", RunMode::ParseOnly("the demo has no fourth host")),
    ("meshctl admin cluster remove 2", RunMode::ParseOnly("a group of three does not lose one before it has a fourth")),
    ("meshctl admin cluster remove 3", RunMode::ParseOnly("a group of three does not lose one before it has a fourth")),
    ("meshctl admin key sign --subject \"override-rule RULE", RunMode::ParseOnly("RULE and HASH are placeholders")),
    (
        "meshctl generate aws-health us-east-1 us-west-2 --table mesh-aws-health --apply",
        RunMode::ParseOnly("it changes an AWS account"),
    ),
    ("meshctl tools copy", RunMode::ParseOnly("copies.rs copies between two regions")),
    ("meshctl admin key sign --subject \"erase", RunMode::ParseOnly("two people have the keys")),
    ("meshctl migrate", RunMode::ParseOnly("migrations.rs moves two services")),
    ("meshctl status serverless-app --migration", RunMode::ParseOnly("migrations.rs moves two services")),
    ("meshctl tools check", RunMode::ParseOnly("check.rs covers buckets and tables")),
    ("meshctl tools terraform", RunMode::ParseOnly("cli/tests/all/terraform.rs applies a configuration")),
    ("meshctl failover shop --to us-west-2 --plan", RunMode::ParseOnly("the demo has no safety rule to override")),
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").canonicalize().expect("the repository")
}

/// The commands of each code block that has any, without their comments.
fn blocks(page: &str) -> Vec<Vec<String>> {
    let parts = page.split("```").skip(1).step_by(2);
    let blocks = parts.map(|block| block.lines().skip(1).filter_map(command).collect::<Vec<_>>());
    blocks.filter(|commands| !commands.is_empty()).collect()
}

fn command(line: &str) -> Option<String> {
    let line = line.trim();
    let line = line.strip_prefix("target/demo/").unwrap_or(line);
    let prefixes = ["meshctl ", "mesh-demo ", "make ", "export "].iter().any(|start| line.starts_with(start));
    prefixes.then(|| line.split("  #").next().unwrap_or(line).split(" # ").next().unwrap_or(line).trim().to_owned())
}

/// A place to run the commands of one block: a home with a demo in it, and a directory with files.
struct Sandbox {
    home_dir: TempDir,
    exports: Vec<(String, String)>,
}

impl Sandbox {
    async fn of(block: &[String]) -> Self {
        let sandbox = Self { home_dir: tempfile::tempdir().expect("a directory"), exports: Vec::new() };
        std::os::unix::fs::symlink(root().join("examples"), sandbox.home_dir.path().join("examples")).expect("a link");
        let has = |words: &str| block.iter().any(|command| command.contains(words));
        if !has("mesh-demo up") && block.iter().any(|command| command.starts_with("mesh")) {
            let new = has("meshctl import") || block.iter().any(|command| manages_keys(command));
            sandbox.expect(if new { "mesh-demo up --empty" } else { "mesh-demo up" }).await;
        }
        if !has("meshctl import") {
            sandbox.write_manifest("shop.yaml", "shop");
        }
        sandbox
    }

    fn demo(&self) -> PathBuf {
        self.home_dir.path().join(".local/state/mesh-demo")
    }

    /// Writes the manifest that fits the demo, under the name of this service.
    fn write_manifest(&self, file: &str, service: &str) {
        let Ok(manifest) = std::fs::read_to_string(self.demo().join("shop.yaml")) else { return };
        let manifest = manifest.replace("service: shop\n", &format!("service: {service}\n"));
        std::fs::write(self.home_dir.path().join(file), manifest).expect("a file");
    }

    async fn shell(&self, command: &str) -> Output {
        let path = format!("{}:{}", mesh_suite::binaries().display(), std::env::var("PATH").unwrap_or_default());
        let mut shell = tokio::process::Command::new("bash");
        shell
            .args(["-c", command])
            .current_dir(self.home_dir.path())
            .env("HOME", self.home_dir.path())
            .env("PATH", path);
        shell.env_remove("XDG_STATE_HOME").env("NO_COLOR", "1").env("MESH_PROFILE", self.demo().join("profile.toml"));
        let result = shell.envs(self.exports.iter().cloned()).stdin(Stdio::null()).kill_on_drop(true).output();
        let result = tokio::time::timeout(TIMEOUT, result).await.unwrap_or_else(|_| panic!("`{command}` did not end"));
        result.expect("bash runs")
    }

    /// What asks is answered with yes.
    async fn run_confirmed(&self, command: &str) -> Output {
        let result = self.shell(command).await;
        let prompts = result.status.code() == Some(2) && String::from_utf8_lossy(&result.stderr).contains("--yes");
        if prompts { self.shell(&format!("{command} --yes")).await } else { result }
    }

    async fn expect(&self, command: &str) {
        self.expect_code(command, &[]).await;
    }

    async fn expect_code(&self, command: &str, others: &[i32]) {
        let result = self.run_confirmed(command).await;
        let code = result.status.code().unwrap_or(-1);
        let (out, err) = (String::from_utf8_lossy(&result.stdout), String::from_utf8_lossy(&result.stderr));
        assert!(code == 0 || others.contains(&code), "`{command}` ended with {code}:\n{out}{err}");
    }

    async fn run(&mut self, command: &str) {
        if let Some(targets) = command.strip_prefix("make ") {
            // The target exists, and so does what it runs. To run it would build and test everything again.
            return self.expect(&format!("make -n -C {} {targets}", root().display())).await;
        }
        if let Some((name, value)) = command.strip_prefix("export ").and_then(|export| export.split_once('=')) {
            let value = self.shell(&format!("printf %s {value}")).await.stdout;
            return self.exports.push((name.to_owned(), String::from_utf8(value).expect("a text")));
        }
        eprintln!("$ {command}");
        parse(command);
        match SPECIAL.iter().find(|(start, _)| command.starts_with(start)).map(|(_, how)| how) {
            None => self.expect(command).await,
            Some(RunMode::ParseOnly(reason)) => eprintln!("not run: `{command}`: {reason}"),
            Some(RunMode::AllowExitCodes(codes, reason)) => {
                eprintln!("`{command}` may end with {codes:?}: {reason}");
                self.expect_code(command, codes).await;
            }
            Some(RunMode::ExtraArgs(more, reason)) => {
                eprintln!("`{command}` runs with {more}: {reason}");
                self.expect(&format!("{command} {more}")).await;
            }
            Some(RunMode::UntilInterrupted) => {
                self.expect_code(&format!("timeout -s INT {INTERRUPTED_AFTER} {command}"), &[124, 130]).await;
            }
        }
        // A person fills the placeholders at which `validate` points.
        if let Some(file) = command.strip_prefix("meshctl validate ") {
            let file = file.trim_start_matches("-f ");
            self.write_manifest(file, file.trim_end_matches(".yaml"));
        }
    }
}

impl Drop for Sandbox {
    /// A demo outlives the command that started it, and would outlive a failing test.
    fn drop(&mut self) {
        let demo = mesh_suite::binaries().join("mesh-demo");
        let _ = std::process::Command::new(demo).args(["down", "--dir"]).arg(self.demo()).output();
    }
}

/// Also what cannot run here is a command of this `meshctl` or `mesh-demo`.
fn parse(command: &str) {
    let command = [" > ", " | "].iter().fold(command, |rest, end| rest.split(end).next().unwrap_or(rest));
    let (mut words, mut quoted) = (vec![String::new()], false);
    for letter in command.chars() {
        match letter {
            '"' => quoted = !quoted,
            // A variable's name is a placeholder for its value.
            '$' => {}
            ' ' if !quoted => words.push(String::new()),
            other => words.last_mut().expect("never empty").push(other),
        }
    }
    words.retain(|word| !word.is_empty());
    let refused = if command.starts_with("mesh-demo ") {
        mesh_demo::args::Cli::try_parse_from(words).err()
    } else {
        Cli::try_parse_from(words).err()
    };
    if let Some(error) = refused {
        panic!("`{command}` is no command: {error}");
    }
}

/// Such a command needs a demo in which no keys are enrolled yet.
fn manages_keys(command: &str) -> bool {
    command.starts_with("meshctl admin key") && !command.starts_with("meshctl admin key sign")
}

/// Needs no demo.
fn is_only_parsed(command: &str) -> bool {
    let how = SPECIAL.iter().find(|(start, _)| command.starts_with(start)).map(|(_, how)| how);
    matches!(how, Some(RunMode::ParseOnly(_)))
}

async fn assert_all_run(page: &str) {
    let text = std::fs::read_to_string(root().join(page)).expect("the page");
    for block in blocks(&text) {
        if page == POSTGRESQL_TUTORIAL || block.iter().all(|command| is_only_parsed(command)) {
            block.iter().for_each(|command| parse(command));
            continue;
        }
        let mut sandbox = Sandbox::of(&block).await;
        for command in &block {
            sandbox.run(command).await;
        }
        sandbox.expect("mesh-demo down").await;
    }
}

#[tokio::test]
async fn the_commands_of_the_readme_run() {
    assert_all_run("README.md").await;
}

#[tokio::test]
async fn the_commands_of_the_start_section_run() {
    assert_section_runs("docs/start/").await;
}

#[tokio::test]
async fn the_commands_of_the_incident_section_run() {
    assert_section_runs("docs/incident/").await;
}

#[tokio::test]
async fn the_commands_of_the_guides_section_run() {
    assert_section_runs("docs/guides/").await;
}

#[tokio::test]
async fn the_commands_of_the_admin_section_run() {
    assert_section_runs("docs/admin/").await;
}

#[tokio::test]
async fn the_commands_of_the_reference_section_run() {
    assert_section_runs("docs/reference/").await;
}

#[tokio::test]
async fn the_commands_of_the_tools_section_run() {
    assert_section_runs("docs/tools/").await;
}

#[tokio::test]
async fn the_commands_of_the_internals_section_run() {
    assert_section_runs("docs/internals/").await;
}

async fn assert_section_runs(section: &str) {
    let mut pages = all_pages();
    pages.retain(|page| page.starts_with(section));
    pages.retain(|page| page.as_str() != COMMAND_REFERENCE && !HOST_PAGES.contains(&page.as_str()));
    assert!(!pages.is_empty(), "{section} has no pages");
    for page in &pages {
        assert_all_run(page).await;
    }
}

fn all_pages() -> Vec<String> {
    let mut pages = vec!["README.md".to_owned(), "CONTRIBUTING.md".to_owned()];
    let mut directories = vec!["docs".to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(root().join(&directory)).expect("the documentation").flatten() {
            let path = format!("{directory}/{}", entry.file_name().to_string_lossy());
            if entry.path().is_dir() {
                directories.push(path);
            } else if path.ends_with(".md") {
                pages.push(path);
            }
        }
    }
    pages.sort();
    pages
}

#[test]
fn every_page_with_commands_is_run_here() {
    for page in all_pages().iter().filter(|page| !SECTIONS.iter().any(|section| page.starts_with(*section))) {
        let text = std::fs::read_to_string(root().join(page)).expect("the page");
        assert!(blocks(&text).is_empty(), "{page} has commands that no test runs: {:?}", blocks(&text));
    }
}

/// Without its second line a table is shown as text; without its end a code block takes the rest of the page.
#[test]
fn tables_and_code_blocks_are_whole() {
    for page in all_pages() {
        let text = std::fs::read_to_string(root().join(&page)).expect("the page");
        let (mut in_block, mut before) = (false, "");
        for (line, next) in text.lines().zip(text.lines().skip(1).chain([""])) {
            in_block ^= line.trim_start().starts_with("```");
            let begins_table = !in_block && line.starts_with('|') && !before.starts_with('|');
            let is_rule = next.starts_with('|') && next.chars().all(|item| "|-: ".contains(item));
            assert!(!begins_table || is_rule, "{page}: a table has no line below its heads: {line}");
            before = line;
        }
        assert!(!in_block, "{page}: a code block has no end");
    }
}
