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
pub mod fold;
pub mod iam;
pub mod mesh;
pub mod output;
pub mod plan_file;
pub mod profile;
pub mod prompt;
pub mod recording;
pub mod render;
pub mod replay;
pub mod signing;
pub mod terraform;
mod varint;
pub mod when;

pub use mesh_view::{expected, pace};

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use mesh_runtime::telemetry;

use crate::args::{Cli, habits};
use crate::exit::Exit;
use crate::output::Output;

/// As OpenTelemetry's own libraries read it: a run then begins its trace with the command.
const OTLP_ENDPOINT: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";

/// Carries out one command line; errors are printed.
pub fn run(cli: Cli) -> Exit {
    let output = Output::new(cli.json);
    let context = commands::Context { output, profile: cli.profile, timeout: cli.timeout.map(Duration::from_secs) };
    carry_out(&output, commands::dispatch(&context, cli.command))
}

/// Runs a command to its end on a new runtime, and prints its error.
pub fn carry_out(output: &Output, command: impl Future<Output = failure::Outcome>) -> Exit {
    let traced = std::env::var(OTLP_ENDPOINT).ok();
    let runtime = match &traced {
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
    let dispatched = runtime.block_on(async {
        let exported = traced.map(|endpoint| telemetry::init_spans(&endpoint, "meshctl"));
        if let Some(Err(error)) = &exported {
            output.note(&format!("{OTLP_ENDPOINT}: {error}"));
        }
        command.await
    });
    let exit = match dispatched {
        Ok(exit) => {
            if exit == Exit::Interrupted {
                output.failure_value(&failure::Failure::new(exit, exit.meaning()));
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
pub fn wrong_usage(error: &clap::Error, words: &[OsString]) -> ExitCode {
    let _ = error.print();
    if !error.use_stderr() {
        return Exit::Ok.into();
    }
    let said = error.to_string();
    let first = said.split("\n\n").next().unwrap_or(&said);
    let failure = failure::Failure::usage(first.trim_start_matches("error: ")).hint("--help shows how it is used");
    Output::new(habits::want_json(words)).failure_value(&failure);
    Exit::Usage.into()
}
