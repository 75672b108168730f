use std::process::ExitCode;

use clap::Parser;
use mesh_demo::args::Cli;
use meshctl::commands::Context;
use meshctl::output::Output;

fn main() -> ExitCode {
    let words: Vec<_> = std::env::args_os().collect();
    let cli = match Cli::try_parse_from(&words) {
        Ok(cli) => cli,
        Err(error) => return meshctl::wrong_usage(&error, &words),
    };
    let context = Context { output: Output::new(cli.json), profile: None, timeout: None };
    meshctl::carry_out(&context.output, mesh_demo::dispatch(&context, cli)).into()
}
