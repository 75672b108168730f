//! `aws SERVICE OPERATION --option value` without an installed AWS command line, for the commands of manifests.
//!
//! The options, the output and the exit codes are those of the AWS command line, version 2. Anything unsupported is
//! refused when a step is checked, by [`refusal`]. docs/steps.md lists it.

use std::io::Write;

use arguments::{Command, Files};
use aws_config::{Region, SdkConfig};
use mesh_core::words;

use crate::aws::plain::Plain;

mod arguments;
mod pages;
mod print;
mod query;
mod send;
mod shorthand;
mod value;
mod wait;

/// Added to the error of a change whose answer was lost.
pub(crate) const MAY_HAVE_RUN: &str = "it may have been carried out, and was not sent again";

/// Why a command ended without a result.
#[derive(Debug, PartialEq, Eq)]
enum Failed {
    /// The arguments are wrong, or not supported.
    Usage(String),
    /// There is no region, or no credentials.
    Configuration(String),
    /// AWS refused.
    Service(String),
    /// S3 refused, and says in which region the bucket is.
    Bucket {
        region: String,
        reason: String,
    },
    Other(String),
}

impl Failed {
    /// The same exit codes as the AWS command line.
    fn exit_code(&self) -> u8 {
        match self {
            Self::Usage(_) => 252,
            Self::Configuration(_) => 253,
            Self::Service(_) | Self::Bucket { .. } => 254,
            Self::Other(_) => 255,
        }
    }

    fn may_have_run(mut self) -> Self {
        let (Self::Usage(reason)
        | Self::Configuration(reason)
        | Self::Service(reason)
        | Self::Bucket { reason, .. }
        | Self::Other(reason)) = &mut self;
        *reason = format!("{reason}: {MAY_HAVE_RUN}");
        self
    }

    fn reason(&self) -> &str {
        match self {
            Self::Usage(reason)
            | Self::Configuration(reason)
            | Self::Service(reason)
            | Self::Bucket { reason, .. }
            | Self::Other(reason) => reason,
        }
    }
}

/// Why `aws` with these arguments cannot run here. They may have `${NAME}` for the output of an earlier step.
pub fn refusal(arguments: &[String]) -> Option<String> {
    // A digit is a safe placeholder: it is valid as text, as a number and as JSON.
    let filled: Result<Vec<_>, _> = arguments.iter().map(|word| words::fill(word, |_| Some("0".to_owned()))).collect();
    let reason = Command::read(&filled.ok()?, Files::Unread).err()?;
    Some(format!("{}; an installed AWS command line may have it: set `path` in `[programs.aws]`", reason.reason()))
}

/// Carries the command out. Returns its exit code.
pub async fn run(arguments: &[String]) -> u8 {
    match carried_out(arguments).await {
        Ok(printed) => {
            // A write error only means that the reader has closed the pipe.
            let _ = std::io::stdout().lock().write_all(printed.as_bytes());
            0
        }
        Err(failed) => {
            eprintln!("\n{}", failed.reason());
            failed.exit_code()
        }
    }
}

async fn carried_out(arguments: &[String]) -> Result<String, Failed> {
    let command = Command::read(arguments, Files::Read)?;
    let config = config(&command).await?;
    let asked = config.region().map(ToString::to_string);
    match answered(command, &config).await {
        Err(Failed::Bucket { region, .. }) if asked.as_ref() != Some(&region) => {
            let there = config.to_builder().region(Region::new(region)).build();
            answered(Command::read(arguments, Files::Read)?, &there).await
        }
        ended => ended,
    }
}

async fn answered(command: Command, config: &SdkConfig) -> Result<String, Failed> {
    let plain = Plain::for_service(config, command.service);
    if let Some(waiter) = command.waiter {
        return waiter.wait(&plain, &command.input).await.map(|()| String::new());
    }
    let mut answer = match command.pages {
        Some(pages) => pages.read(&plain, command.operation.name, command.input).await?,
        None => send::send(&plain, command.operation.name, &command.input).await?.body,
    };
    if let Some((file, member)) = command.saves_to {
        value::save(&mut answer, member, &file)?;
    }
    match &command.query {
        Some(query) => print::write(&query.search(&answer)?, command.output),
        None if answer == serde_json::json!({}) => Ok(String::new()),
        None => print::write(&answer, command.output),
    }
}

async fn config(command: &Command) -> Result<SdkConfig, Failed> {
    let region = command.region.clone().or_else(|| std::env::var("AWS_REGION").ok());
    let region = region.or_else(|| std::env::var("AWS_DEFAULT_REGION").ok()).filter(|region| !region.is_empty());
    let region = region.ok_or_else(|| {
        Failed::Configuration("You must specify a region: `--region`, or the variable AWS_REGION.".to_owned())
    })?;
    Ok(crate::aws::config::for_command(region, command.endpoint.clone()).await)
}
