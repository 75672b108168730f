//! A program that must not outlive the agent which started it: another agent may run the same step then.

use std::ffi::OsString;
use std::io::Read;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitCode, Stdio};

use rustix::process::{Signal, getpgrp, kill_process_group};

/// The shell's exit code for a program that could not be started.
const EXIT_NOT_STARTED: u8 = 127;
/// The shell's base exit code for a program that a signal ended.
const EXIT_SIGNAL: i32 = 128;

/// Ends with the program's exit code. The agent leads no process of this group, so that all of it can be killed at once.
pub fn run(command: &[OsString]) -> ExitCode {
    let Some((program, arguments)) = command.split_first() else { return ExitCode::from(EXIT_NOT_STARTED) };
    let mut child = match Command::new(program).args(arguments).stdin(Stdio::null()).spawn() {
        Ok(child) => child,
        Err(error) => {
            eprintln!("{}: {error}", program.display());
            return ExitCode::from(EXIT_NOT_STARTED);
        }
    };
    std::thread::spawn(|| {
        // Nothing is ever written to it: it is closed when the agent has ended.
        let _ = std::io::stdin().read(&mut [0]);
        let _ = kill_process_group(getpgrp(), Signal::KILL);
    });
    let status = match child.wait() {
        Ok(status) => status,
        Err(error) => {
            eprintln!("{}: {error}", program.display());
            return ExitCode::FAILURE;
        }
    };
    let code = status.code().or_else(|| Some(EXIT_SIGNAL + status.signal()?)).unwrap_or(1);
    ExitCode::from(u8::try_from(code).unwrap_or(u8::MAX))
}
