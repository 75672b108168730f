//! `meshctl`, the operator's command line: a thin client of the coordinators.

#![cfg_attr(test, allow(clippy::wildcard_enum_match_arm, reason = "a test expects few variants"))]

pub mod args;
pub mod backup_file;
pub mod check;
pub mod commands;
pub mod doctor;
pub mod draft;
pub mod exit;
pub mod failure;
pub mod iam;
pub mod mesh;
pub mod output;
pub mod plan_file;
pub mod profile;
pub mod prompt;
pub mod recording;
pub mod render;
pub mod replay;
pub mod schedule;
pub mod signing;
pub mod terraform;
mod varint;
pub mod wrap;

pub use mesh_view::{estimate, timings};

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use mesh_runtime::telemetry;

use crate::args::{Cli, parser};
use crate::exit::Exit;
use crate::output::Output;

/// As OpenTelemetry's own libraries read it: a run then begins its trace with the command.
const OTLP_ENDPOINT: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";

/// Carries out one command line; errors are printed.
pub fn run(cli: Cli) -> Exit {
    let output = Output::new(cli.json);
    let context = commands::Context { output, profile: cli.profile, timeout: cli.timeout.map(Duration::from_secs) };
    execute(&output, commands::dispatch(&context, cli.command))
}

/// Runs a command to its end on a new runtime, and prints its error.
pub fn execute(output: &Output, command: impl Future<Output = failure::CommandResult>) -> Exit {
    let otlp_endpoint = std::env::var(OTLP_ENDPOINT).ok();
    let runtime = match &otlp_endpoint {
        None => tokio::runtime::Builder::new_current_thread().enable_all().build(),
        // The last spans are sent while this thread waits for them.
        Some(_) => tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build(),
    };
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => {
            output.failure(&failure::Failure::failed(format!("cannot start: {error}")));
            return Exit::Failed;
        }
    };
    let result = runtime.block_on(async {
        let exporter = otlp_endpoint.map(|endpoint| telemetry::init_spans(&endpoint, "meshctl"));
        if let Some(Err(error)) = &exporter {
            output.note(&format!("{OTLP_ENDPOINT}: {error}"));
        }
        command.await
    });
    let exit = match result {
        Ok(exit) => {
            if exit == Exit::Interrupted {
                output.failure_json(&failure::Failure::new(exit, exit.meaning()));
            }
            exit
        }
        Err(failure) => {
            output.failure(&failure);
            failure.exit
        }
    };
    // A task that still waits for a dead peer must not delay the prompt.
    runtime.shutdown_background();
    exit
}

/// Prints what is wrong with a command line, or the help that was asked for.
pub fn print_usage_error(error: &clap::Error, argv: &[OsString]) -> ExitCode {
    let _ = error.print();
    if !error.use_stderr() {
        return Exit::Ok.into();
    }
    let message = error.to_string();
    let first = message.split("\n\n").next().unwrap_or(&message);
    let failure = failure::Failure::usage(first.trim_start_matches("error: ")).hint("--help shows how it is used");
    Output::new(parser::requests_json(argv)).failure_json(&failure);
    Exit::Usage.into()
}
