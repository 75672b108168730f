//! Every command in a code block of the documentation runs in a test, unless [`NOT_RUN`] lists it.
//!
//! By default a block runs here, verbatim and in order, with a demo of its own. A block that needs another state, such as a lost
//! quorum, is listed in [`RUN_ELSEWHERE`]: the test that creates this state reads the commands from the page.

#![allow(clippy::expect_used, clippy::panic, reason = "a helper that finds something else fails its test")]

use std::path::PathBuf;
use std::process::{Output, Stdio};
use std::time::Duration;

use mesh_suite::manual::{CommandBlock, blocks, repository};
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
/// Its code blocks are the output of `--help`.
const COMMAND_REFERENCE: &str = "docs/reference/commands.md";
const TIMEOUT: Duration = Duration::from_secs(240);
/// A command that continues until Ctrl-C gets it after this time.
const INTERRUPTED_AFTER: &str = "5";

/// In place of a heading: all `sh` blocks of the page.
const WHOLE_PAGE: &str = "";
/// Page, heading, and the file whose test runs the blocks below that heading.
const RUN_ELSEWHERE: &[(&str, &str, &str)] = &[
    ("docs/admin/certificates.md", "Renew the issuing CA", "tests/deploy/test_install.py"),
    ("docs/admin/certificates.md", "Replacing the root CA", "tests/deploy/test_install.py"),
    ("docs/admin/certificates.md", "Revoking a certificate or a key", "tests/suite/tests/all/cluster_lifecycle.rs"),
    ("docs/admin/deployment.md", "On ECS", "tests/moto/test_manual.py"),
    ("docs/admin/membership.md", "Membership", "tests/suite/tests/all/members.rs"),
    ("docs/admin/membership.md", "Replacing an agent", "tests/suite/tests/all/cluster_lifecycle.rs"),
    ("docs/admin/security.md", "A secret in a manifest", "tests/suite/tests/all/coordinators.rs"),
    ("docs/admin/security.md", "Two-person approval", "tests/suite/tests/all/coordinators.rs"),
    ("docs/admin/upgrade.md", "Rolling upgrade", "tests/deploy/test_install.py"),
    ("docs/guides/drills.md", "Drills", "tests/suite/tests/all/drills.rs"),
    ("docs/guides/migration.md", "Migrate to another region", "tests/suite/tests/all/migrations.rs"),
    ("docs/guides/notifications.md", "AWS Health", "tests/moto/test_events_setup.py"),
    ("docs/guides/safety-rules.md", "Override a rule", "tests/suite/tests/all/data_rules.rs"),
    ("docs/incident/emergency.md", "Emergency failover", "tests/suite/tests/all/emergency.rs"),
    ("docs/incident/no-writer.md", "No region may write", "tests/suite/tests/all/emergency.rs"),
    ("docs/incident/no-writer.md", "No region may write", "tests/suite/tests/all/restore.rs"),
    ("docs/reference/patroni.md", "Set-up", "tests/deploy/test_proxy.py"),
    ("docs/reference/postgresql.md", "Read lost writes", "crates/kinds/tests/postgres/retained_copies.rs"),
    ("docs/reference/rds.md", "Delete a former primary", "tests/moto/test_manual.py"),
    ("docs/start/aws.md", WHOLE_PAGE, "tests/deploy/test_install.py"),
    ("docs/start/install.md", WHOLE_PAGE, "tests/deploy/test_install.py"),
    ("docs/start/postgresql.md", WHOLE_PAGE, "tests/suite/tests/all/postgres.rs"),
    ("docs/tools/check.md", "Check buckets and tables", "tests/suite/tests/all/check.rs"),
    ("docs/tools/copy.md", "Copy data", "tests/suite/tests/all/copies.rs"),
    ("docs/tools/copy.md", "Cutover", "tests/suite/tests/all/copies.rs"),
    ("docs/tools/terraform.md", "After a reprotect", "tests/deploy/test_terraform.py"),
    ("docs/tools/terraform.md", "Check a plan in your pipeline", "tests/deploy/test_terraform.py"),
    ("docs/tools/terraform.md", "Run Terraform as a step", "tests/deploy/test_terraform.py"),
];

/// The beginning of each command that no test runs, and the reason. `make -n` checks the targets.
const NOT_RUN: &[(&str, &str)] = &[
    ("make test", "it runs this test"),
    ("make demo", "it builds all programs again; demos.rs runs its scenario"),
    ("make bench", "benchmarks need a release build and an idle machine"),
    ("tests/bench.sh ", "benchmarks need a release build and an idle machine"),
    ("cargo build --locked --release ", "it builds all programs again"),
    ("$EDITOR ", "it is interactive; the test writes the file instead"),
    ("sudo apt-get install polkitd", "it changes the machine"),
    (
        "sudo mesh/install.sh --postgresql",
        "it needs a booted systemd; tests/systemd-postgres.sh runs the script in `make soak`",
    ),
    ("docker build ", "its whole block needs a Docker daemon and ECR"),
    ("terraform init", "its whole block needs an AWS account; test_terraform.py tests the module with mocks"),
];

enum RunMode {
    /// These exit codes are right, too. Why.
    AllowExitCodes(&'static [i32], &'static str),
    UntilInterrupted,
    /// It runs with this at its end, too. Why.
    ExtraArgs(&'static str, &'static str),
}

/// What does not simply end with exit code 0. The first that a command begins with counts.
const SPECIAL: &[(&str, RunMode)] = &[
    ("meshctl doctor", RunMode::AllowExitCodes(&[1], "something is missing in a new mesh, and is named")),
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
    (
        "make simulate SEEDS=100 PLANTED",
        RunMode::ExtraArgs("SEEDS=1 PLANTED=0", "the search for planted bugs takes minutes"),
    ),
    ("make simulate SEEDS", RunMode::ExtraArgs("SEEDS=2", "a thousand seeds take minutes in a build for tests")),
];

/// A place to run the commands of one block: a home with a demo in it, and a directory with files.
struct Sandbox {
    home_dir: TempDir,
    exports: Vec<(String, String)>,
}

impl Sandbox {
    async fn of(block: &[String]) -> Self {
        let sandbox = Self { home_dir: tempfile::tempdir().expect("a directory"), exports: Vec::new() };
        std::os::unix::fs::symlink(repository().join("examples"), sandbox.home_dir.path().join("examples"))
            .expect("a link");
        std::os::unix::fs::symlink(repository().join("Makefile"), sandbox.home_dir.path().join("Makefile"))
            .expect("a link");
        std::os::unix::fs::symlink(mesh_suite::binaries(), sandbox.home_dir.path().join("release")).expect("a link");
        let has = |words: &str| block.iter().any(|command| command.contains(words));
        if !has("mesh-demo up")
            && block.iter().any(|command| command.starts_with("meshctl ") || command.starts_with("mesh-demo "))
        {
            sandbox.expect(if has("meshctl import") { "mesh-demo up --empty" } else { "mesh-demo up" }).await;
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
        // `make` builds nothing, and finds the programs of this build in `release`.
        shell.env("CARGO", "true").env("CARGO_TARGET_DIR", self.home_dir.path()).env_remove("MAKEFLAGS");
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
        if let Some(reason) = reason_not_run(command) {
            if command.starts_with("make ") {
                self.expect(&format!("{command} -n")).await;
            }
            return eprintln!("not run: `{command}`: {reason}");
        }
        if let Some((name, value)) = command.strip_prefix("export ").and_then(|export| export.split_once('=')) {
            let value = self.shell(&format!("printf %s {value}")).await.stdout;
            return self.exports.push((name.to_owned(), String::from_utf8(value).expect("a text")));
        }
        eprintln!("$ {command}");
        match SPECIAL.iter().find(|(start, _)| command.starts_with(start)).map(|(_, how)| how) {
            None => self.expect(command).await,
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

fn reason_not_run(command: &str) -> Option<&'static str> {
    NOT_RUN.iter().find(|(start, _)| command.starts_with(start)).map(|(_, reason)| *reason)
}

fn is_below(block: &CommandBlock, heading: &str) -> bool {
    if heading == WHOLE_PAGE { block.language == "sh" } else { block.heading == heading }
}

/// The blocks of the page that no other test runs.
fn remaining_blocks(page: &str) -> Vec<Vec<String>> {
    let mut blocks = blocks(page);
    blocks
        .retain(|block| !RUN_ELSEWHERE.iter().any(|(listed, heading, _)| *listed == page && is_below(block, heading)));
    blocks.iter().map(|block| block.lines.iter().map(|line| with_built_program(line)).collect()).collect()
}

fn with_built_program(command: &str) -> String {
    command.trim_start_matches("target/demo/").replace("cargo run --release -p mesh-sim --", "mesh-sim")
}

async fn assert_all_run(page: &str) {
    for block in remaining_blocks(page) {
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
    pages.retain(|page| page.as_str() != COMMAND_REFERENCE);
    assert!(!pages.is_empty(), "{section} has no pages");
    for page in &pages {
        assert_all_run(page).await;
    }
}

fn all_pages() -> Vec<String> {
    let mut pages = vec!["README.md".to_owned(), "CONTRIBUTING.md".to_owned()];
    let mut directories = vec!["docs".to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(repository().join(&directory)).expect("the documentation").flatten() {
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
fn every_command_block_has_a_test() {
    for page in all_pages().iter().filter(|page| !SECTIONS.iter().any(|section| page.starts_with(*section))) {
        let untested = remaining_blocks(page);
        assert!(untested.is_empty(), "{page} has commands that no test runs (mark output as `text`): {untested:?}");
    }
    for (page, heading, file) in RUN_ELSEWHERE {
        assert!(blocks(page).iter().any(|block| is_below(block, heading)), "{page} has no commands below `{heading}`");
        let source = std::fs::read_to_string(repository().join(file)).expect("the test's file");
        let reads_section = [page, heading].iter().all(|text| source.contains(&format!("{text}\"")));
        assert!(reads_section, "{file} does not read `{heading}` of {page}");
    }
}

#[test]
fn every_exception_names_a_documented_command() {
    let lines: Vec<String> = all_pages().iter().flat_map(|page| blocks(page)).flat_map(|block| block.lines).collect();
    for start in NOT_RUN.iter().map(|(start, _)| start).chain(SPECIAL.iter().map(|(start, _)| start)) {
        assert!(lines.iter().any(|line| line.starts_with(start)), "no command begins with `{start}`");
    }
}

/// Without its second line a table is shown as text; without its end a code block takes the rest of the page.
#[test]
fn tables_and_code_blocks_are_whole() {
    for page in all_pages() {
        let text = std::fs::read_to_string(repository().join(&page)).expect("the page");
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
