//! Every `meshctl`, `mesh-demo` and `make` command in the code blocks of the documentation runs, as it stands there and in its order. Each
//! block has a demo of its own, in which the block's files exist.

#![allow(clippy::expect_used, clippy::panic, reason = "a helper that finds something else fails its test")]

use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::time::Duration;

use clap::Parser;
use meshctl::args::Cli;
use tempfile::TempDir;

/// The pages, each run by the test of its name.
const PAGES: &[&str] = &[
    "README.md",
    "docs/cli.md",
    "docs/manifest.md",
    "docs/operations.md",
    "docs/simulation.md",
    "docs/what-if.md",
    "docs/benchmarks.md",
    "docs/traffic.md",
    "docs/notifications.md",
    "docs/runbooks.md",
    "docs/drills.md",
    "docs/web.md",
    "docs/copy.md",
    "docs/migrate.md",
    "docs/check.md",
];
/// It sets up hosts: `tests/deploy/test_install.py` runs it.
const INSTALL: &str = "docs/install.md";
const WITHIN: Duration = Duration::from_secs(240);
/// A command that goes on until Ctrl-C gets it after this time.
const INTERRUPTED_AFTER: &str = "5";

enum How {
    /// It is only parsed. Why it cannot run here.
    Parsed(&'static str),
    /// These exit codes are right, too. Why.
    OrEnds(&'static [i32], &'static str),
    UntilInterrupted,
    /// It runs with this at its end, too. Why.
    With(&'static str, &'static str),
}

/// What does not simply end with exit code 0. The first that a command begins with counts.
const SPECIAL: &[(&str, How)] = &[
    ("meshctl doctor", How::OrEnds(&[1], "something is missing in a new mesh, and is named")),
    ("meshctl drill maip --rehearse", How::OrEnds(&[], "it changes nothing")),
    ("meshctl drill maip", How::Parsed("drills.rs moves a service out and home")),
    ("meshctl validate", How::OrEnds(&[1], "a draft has blanks that only a person can fill")),
    ("meshctl tools lint-runbook", How::OrEnds(&[1], "the example has mistakes")),
    ("meshctl simulate record", How::UntilInterrupted),
    ("meshctl simulate scenario -f examples/postgres.yaml --list-scenarios", How::OrEnds(&[], "it plays nothing")),
    ("meshctl simulate scenario", How::With("--runs 50", "ten thousand runs take minutes in a build for tests")),
    ("meshctl admin cluster init", How::OrEnds(&[3], "the demo has founded its mesh")),
    ("meshctl admin pki renew --dir DIR", How::Parsed("DIR stands for where you keep ca.key")),
    ("meshctl admin pki issue --dir DIR", How::Parsed("DIR stands for where you keep ca.key")),
    ("meshctl admin pki init --dir new-pki", How::Parsed("tests/deploy/test_install.py has the hosts for it")),
    ("meshctl admin pki issue --dir new-pki", How::Parsed("tests/deploy/test_install.py has the hosts for it")),
    ("meshctl admin audit erase", How::Parsed("the indexes stand for those that `admin audit list` shows")),
    ("meshctl admin audit redact", How::Parsed("the indexes stand for those that `admin audit list` shows")),
    ("meshctl admin audit verify audit.redacted", How::Parsed("nothing was redacted")),
    ("meshctl admin pki revoke", How::Parsed("whoever is denied stays denied")),
    ("meshctl admin key revoke ann-2026", How::Parsed("the key stands for the one that was lost")),
    ("meshctl service enable maip --writer", How::Parsed("the demo was not restored")),
    ("meshctl admin key sign --subject \"name-writer", How::Parsed("two people have the keys")),
    ("meshctl emergency", How::Parsed("no agent carries an order out while a leader answers")),
    ("meshctl admin cluster retire-agent", How::Parsed("the demo's agents live, and one that lives is not retired")),
    ("meshctl admin cluster add 4", How::Parsed("the demo has no fourth host")),
    ("meshctl admin cluster promote 4", How::Parsed("the demo has no fourth host")),
    ("meshctl admin cluster transfer-leader 4", How::Parsed("the demo has no fourth host")),
    ("meshctl admin cluster remove 2", How::Parsed("a group of three does not lose one before it has a fourth")),
    ("meshctl admin cluster remove 3", How::Parsed("a group of three does not lose one before it has a fourth")),
    (
        "meshctl admin key sign --subject \"override-rule RULE",
        How::Parsed("RULE and HASH stand for what a refusal names"),
    ),
    (
        "meshctl generate aws-health us-east-1 us-west-2 --table mesh-aws-health --apply",
        How::Parsed("it changes an AWS account"),
    ),
    ("meshctl tools copy", How::Parsed("copies.rs copies between two regions")),
    ("meshctl admin key sign --subject \"erase", How::Parsed("two people have the keys")),
    ("meshctl migrate", How::Parsed("migrations.rs moves two services")),
    ("meshctl status serverless-app --migration", How::Parsed("migrations.rs moves two services")),
    ("meshctl tools check", How::Parsed("check.rs looks at buckets and tables")),
    ("meshctl tools terraform", How::Parsed("cli/tests/all/terraform.rs applies a configuration")),
    ("meshctl failover maip --to us-west-2 --plan", How::Parsed("the demo has no safety rule to set aside")),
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
    let known = ["meshctl ", "mesh-demo ", "make ", "export "].iter().any(|start| line.starts_with(start));
    known.then(|| line.split("  #").next().unwrap_or(line).split(" # ").next().unwrap_or(line).trim().to_owned())
}

/// A place to run the commands of one block: a home with a demo in it, and a directory with files.
struct Desk {
    home: TempDir,
    exports: Vec<(String, String)>,
}

impl Desk {
    async fn of(block: &[String]) -> Self {
        let desk = Self { home: tempfile::tempdir().expect("a directory"), exports: Vec::new() };
        std::os::unix::fs::symlink(root().join("examples"), desk.home.path().join("examples")).expect("a link");
        let has = |words: &str| block.iter().any(|command| command.contains(words));
        if !has("mesh-demo up") && block.iter().any(|command| command.starts_with("mesh")) {
            let new = has("meshctl import") || block.iter().any(|command| manages_keys(command));
            desk.expect(if new { "mesh-demo up --empty" } else { "mesh-demo up" }).await;
        }
        if !has("meshctl import") {
            desk.fill("maip.yaml", "maip");
        }
        desk
    }

    fn demo(&self) -> PathBuf {
        self.home.path().join(".local/state/mesh-demo")
    }

    /// Writes the manifest that fits the demo, under the name of this service.
    fn fill(&self, file: &str, service: &str) {
        let Ok(manifest) = std::fs::read_to_string(self.demo().join("maip.yaml")) else { return };
        let manifest = manifest.replace("service: maip\n", &format!("service: {service}\n"));
        std::fs::write(self.home.path().join(file), manifest).expect("a file");
    }

    async fn shell(&self, command: &str) -> Output {
        let path = format!("{}:{}", mesh_suite::binaries().display(), std::env::var("PATH").unwrap_or_default());
        let mut shell = tokio::process::Command::new("bash");
        shell.args(["-c", command]).current_dir(self.home.path()).env("HOME", self.home.path()).env("PATH", path);
        shell.env_remove("XDG_STATE_HOME").env("NO_COLOR", "1").env("MESH_PROFILE", self.demo().join("profile.toml"));
        let ended = shell.envs(self.exports.iter().cloned()).stdin(Stdio::null()).kill_on_drop(true).output();
        let ended = tokio::time::timeout(WITHIN, ended).await.unwrap_or_else(|_| panic!("`{command}` did not end"));
        ended.expect("bash runs")
    }

    /// What asks is answered with yes.
    async fn answered(&self, command: &str) -> Output {
        let ended = self.shell(command).await;
        let asks = ended.status.code() == Some(2) && String::from_utf8_lossy(&ended.stderr).contains("--yes");
        if asks { self.shell(&format!("{command} --yes")).await } else { ended }
    }

    async fn expect(&self, command: &str) {
        self.expect_code(command, &[]).await;
    }

    async fn expect_code(&self, command: &str, others: &[i32]) {
        let ended = self.answered(command).await;
        let code = ended.status.code().unwrap_or(-1);
        let (out, err) = (String::from_utf8_lossy(&ended.stdout), String::from_utf8_lossy(&ended.stderr));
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
            Some(How::Parsed(why)) => eprintln!("not run: `{command}`: {why}"),
            Some(How::OrEnds(codes, why)) => {
                eprintln!("`{command}` may end with {codes:?}: {why}");
                self.expect_code(command, codes).await;
            }
            Some(How::With(more, why)) => {
                eprintln!("`{command}` runs with {more}: {why}");
                self.expect(&format!("{command} {more}")).await;
            }
            Some(How::UntilInterrupted) => {
                self.expect_code(&format!("timeout -s INT {INTERRUPTED_AFTER} {command}"), &[124, 130]).await;
            }
        }
        // A person fills the blanks at which `validate` points.
        if let Some(file) = command.strip_prefix("meshctl validate ") {
            let file = file.trim_start_matches("-f ");
            self.fill(file, file.trim_end_matches(".yaml"));
        }
    }
}

impl Drop for Desk {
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
            // A variable's name stands for its value.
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
    matches!(how, Some(How::Parsed(_)))
}

async fn all_run(page: &str) {
    let text = std::fs::read_to_string(root().join(page)).expect("the page");
    for block in blocks(&text) {
        if block.iter().all(|command| is_only_parsed(command)) {
            block.iter().for_each(|command| parse(command));
            continue;
        }
        let mut desk = Desk::of(&block).await;
        for command in &block {
            desk.run(command).await;
        }
        desk.expect("mesh-demo down").await;
    }
}

#[tokio::test]
async fn the_commands_of_the_readme_run() {
    all_run("README.md").await;
}

#[tokio::test]
async fn the_commands_of_the_page_about_meshctl_run() {
    all_run("docs/cli.md").await;
}

#[tokio::test]
async fn the_commands_of_the_page_about_manifests_run() {
    all_run("docs/manifest.md").await;
}

#[tokio::test]
async fn the_commands_of_the_page_about_operations_run() {
    all_run("docs/operations.md").await;
}

#[tokio::test]
async fn the_commands_of_the_page_about_traffic_run() {
    all_run("docs/traffic.md").await;
}

#[tokio::test]
async fn the_commands_of_the_page_about_notifications_run() {
    all_run("docs/notifications.md").await;
}

#[tokio::test]
async fn the_commands_of_the_page_about_simulation_run() {
    all_run("docs/simulation.md").await;
}

#[tokio::test]
async fn the_commands_of_the_page_about_simulated_outages_run() {
    all_run("docs/what-if.md").await;
}

#[tokio::test]
async fn the_commands_of_the_page_about_benchmarks_run() {
    all_run("docs/benchmarks.md").await;
}

#[tokio::test]
async fn the_commands_of_the_page_about_runbooks_run() {
    all_run("docs/runbooks.md").await;
}

#[tokio::test]
async fn the_commands_of_the_page_about_drills_run() {
    all_run("docs/drills.md").await;
}

#[tokio::test]
async fn the_commands_of_the_page_about_the_web_page_run() {
    all_run("docs/web.md").await;
}

#[tokio::test]
async fn the_commands_of_the_page_about_copies_run() {
    all_run("docs/copy.md").await;
}

#[tokio::test]
async fn the_commands_of_the_page_about_migrations_run() {
    all_run("docs/migrate.md").await;
}

#[tokio::test]
async fn the_commands_of_the_page_about_checks_run() {
    all_run("docs/check.md").await;
}

fn all_pages() -> Vec<String> {
    let mut pages = vec!["README.md".to_owned(), "CONTRIBUTING.md".to_owned()];
    let docs = std::fs::read_dir(root().join("docs")).expect("the documentation");
    pages.extend(docs.filter_map(|entry| Some(format!("docs/{}", entry.ok()?.file_name().into_string().ok()?))));
    pages.retain(|page| page.ends_with(".md"));
    pages
}

#[test]
fn every_page_with_commands_is_run_here() {
    for page in all_pages().iter().filter(|page| page.as_str() != INSTALL && !PAGES.contains(&page.as_str())) {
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
            let is_rule = next.starts_with('|') && next.chars().all(|one| "|-: ".contains(one));
            assert!(!begins_table || is_rule, "{page}: a table has no line below its heads: {line}");
            before = line;
        }
        assert!(!in_block, "{page}: a code block has no end");
    }
}
