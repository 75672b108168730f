//! Accepts conventional forms: a positional service, `-f -`, `-o json`.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgMatches, Args, CommandFactory, FromArgMatches};
use mesh_core::model::ids::ServiceId;

use super::{Cli, help, suggest};

#[derive(Debug, Args)]
pub struct ServiceSelector {
    /// Only these services. Default: every service that the command applies to.
    #[arg(value_name = "SERVICE")]
    positional: Vec<ServiceId>,
    /// The same as an option; can be given several times.
    #[arg(long = "service", value_name = "SERVICE", hide = true)]
    from_option: Vec<ServiceId>,
}

impl ServiceSelector {
    pub fn all(&self) -> Vec<ServiceId> {
        let mut all: Vec<ServiceId> = self.positional.iter().chain(&self.from_option).cloned().collect();
        all.sort();
        all.dedup();
        all
    }
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub struct ManifestFile {
    /// The manifest (YAML, one service). `-` reads standard input.
    #[arg(value_name = "FILE")]
    path: Option<PathBuf>,
    /// The same as an option.
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,
}

impl ManifestFile {
    pub fn path(&self) -> &Path {
        self.path.as_deref().or(self.file.as_deref()).expect("the group requires one of the two")
    }
}

/// Reads the command line. The error is clap's: a mistake, or the help that was asked for.
pub fn parse(argv: impl IntoIterator<Item = OsString>) -> Result<Cli, clap::Error> {
    let argv: Vec<OsString> = argv.into_iter().collect();
    let arguments: Vec<&str> = argv.iter().skip(1).filter_map(|word| word.to_str()).collect();
    suggest::refuse_removed(&arguments)?;
    let matches = command().try_get_matches_from(&argv).map_err(|error| with_hint(error, &arguments))?;
    let mut cli = Cli::from_arg_matches(&matches)?;
    cli.json |= is_json(&matches);
    Ok(cli)
}

fn with_hint(error: clap::Error, arguments: &[&str]) -> clap::Error {
    if error.get(ContextKind::InvalidSubcommand) != Some(&ContextValue::String("demo".to_owned())) {
        return suggest::add_to(error, &command(), arguments);
    }
    let message = "the demo is a separate program, `mesh-demo`. In the source tree, run `make demo`, then \
                   `target/demo/mesh-demo up`\n";
    clap::Error::raw(ErrorKind::InvalidSubcommand, message)
}

/// The command line as it is parsed and completed.
pub fn command() -> clap::Command {
    help::with_command_groups(with_format(Cli::command()))
}

/// Whether an invalid command line asks for JSON.
pub fn requests_json(argv: &[OsString]) -> bool {
    let is_json_option = |pair: &[OsString]| matches!(pair, [option, value] if (option == "-o" || option == "--output") && value == "json");
    argv.iter().any(|word| matches!(word.to_str(), Some("--json" | "-ojson" | "-o=json" | "--output=json")))
        || argv.windows(2).any(is_json_option)
}

const FORMAT: &str = "format";

/// Adds `-o` to every command that does not declare it with further formats.
fn with_format(command: clap::Command) -> clap::Command {
    let command = command.mut_subcommands(with_format);
    if command.get_arguments().any(|argument| argument.get_short() == Some('o')) {
        return command;
    }
    let format = Arg::new(FORMAT).short('o').long("output").value_name("FORMAT").value_parser(["text", "json"]);
    command.arg(format.help("Output format").help_heading(help::GLOBAL_HEADING))
}

fn is_json(matches: &ArgMatches) -> bool {
    matches.try_get_raw(FORMAT).ok().flatten().is_some_and(|mut values| values.any(|value| value == "json"))
        || matches.subcommand().is_some_and(|(_, matches)| is_json(matches))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::Command;

    fn parse_line(line: &str) -> Cli {
        let argv = line.split(' ').map(OsString::from);
        parse(argv).unwrap_or_else(|error| panic!("{line}: {error}"))
    }

    #[test]
    fn the_command_line_has_no_argument_twice() {
        command().debug_assert();
    }

    #[test]
    fn conventional_argument_forms_are_accepted() {
        for line in [
            "meshctl status shop",
            "meshctl status -w",
            "meshctl run list -n 1",
            "meshctl run list shop",
            "meshctl validate shop.yaml",
            "meshctl validate -f -",
            "meshctl apply shop.yaml --yes",
            "meshctl failover shop --to us-west-2",
            "meshctl failover --to us-west-2 shop wiki",
            "meshctl failover shop --to us-west-2 --show-plan -v",
            "meshctl traffic init shop",
            "meshctl service reprotect --postgresql-only --in us-east-1 shop",
            "meshctl service reprotect shop",
            "meshctl switchover shop --to us-west-2",
            "meshctl failback shop --yes",
            "meshctl service delete shop --yes",
        ] {
            parse_line(line);
        }
    }

    #[test]
    fn the_service_can_be_named_with_and_without_the_option() {
        for line in ["meshctl failover shop wiki --to r", "meshctl failover --to r --service wiki --service shop wiki"]
        {
            let Command::Failover(args) = parse_line(line).command else { panic!("{line}") };
            let names: Vec<String> = args.target.services.all().iter().map(ToString::to_string).collect();
            assert_eq!(names, ["shop", "wiki"], "{line}");
        }
    }

    #[test]
    fn o_is_always_a_format() {
        for (line, json) in [
            ("meshctl status -o json", true),
            ("meshctl -o json status", true),
            ("meshctl admin cluster members -o json", true),
            ("meshctl status --json", true),
            ("meshctl status", false),
            ("meshctl import --service shop -o json", true),
            ("meshctl run show shop-g2 --output json", true),
            ("meshctl run show shop-g2 -o md", false),
            ("meshctl status -o text", false),
        ] {
            assert_eq!(parse_line(line).json, json, "{line}");
        }
        assert!(parse(["meshctl", "status", "-o", "yaml"].map(OsString::from)).is_err());
    }

    #[test]
    fn demo_is_refused_with_the_name_of_its_program() {
        for line in ["meshctl demo", "meshctl --json demo up --empty"] {
            let error = parse(line.split(' ').map(OsString::from)).expect_err(line);
            assert!(error.use_stderr() && error.to_string().contains("`mesh-demo`"), "{line}: {error}");
        }
        parse_line("meshctl status demo");
    }

    #[test]
    fn a_manifest_is_needed_and_only_one() {
        for line in ["meshctl validate", "meshctl validate a.yaml -f b.yaml"] {
            assert!(parse(line.split(' ').map(OsString::from)).is_err(), "{line}");
        }
    }
}
