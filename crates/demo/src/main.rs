use std::process::ExitCode;

use clap::Parser;
use mesh_demo::args::Cli;
use meshctl::commands::Context;
use meshctl::output::Output;

fn main() -> ExitCode {
    let args: Vec<_> = std::env::args_os().collect();
    let cli = match Cli::try_parse_from(&args) {
        Ok(cli) => cli,
        Err(error) => return meshctl::print_usage_error(&error, &args),
    };
    let context = Context { output: Output::new(cli.json), profile: None, timeout: None };
    meshctl::execute(&context.output, mesh_demo::dispatch(&context, cli)).into()
}
