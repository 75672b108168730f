//! Programs on the agent's host: in a process group of their own, for a bounded time, with a bounded output.

use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use mesh_core::plan::job::Job;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::{Child, Command};
use tokio::time::timeout;

pub(crate) const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// Maximum length kept of a program's stderr.
const STDERR_MAX: usize = 512;
/// How long to keep reading a program's pipes after it has ended.
const PIPE_DRAIN_TIMEOUT: Duration = Duration::from_millis(20);

#[derive(Debug, thiserror::Error)]
pub(crate) enum ProcessError {
    #[error("{0}")]
    NotStarted(String),
    #[error("did not end within {0:?} and was killed")]
    TimedOut(Duration),
    #[error("{0}")]
    Io(std::io::Error),
}

pub(crate) struct ProcessOutput {
    status: ExitStatus,
    /// The beginning of the program's stderr, prefixed with a colon.
    pub stderr: String,
    pub stdout: CapturedOutput,
}

/// The beginning of its standard output.
#[derive(Default)]
pub(crate) struct CapturedOutput {
    prefix: Vec<u8>,
    /// The size of the whole output.
    pub bytes: usize,
}

impl ProcessOutput {
    pub fn code(&self) -> Option<i32> {
        self.status.code()
    }
}

impl CapturedOutput {
    fn has_capacity(&self, capture_max: usize) -> bool {
        self.prefix.len() < capture_max
    }

    /// Without spaces around it.
    pub fn text(&self) -> String {
        let text = String::from_utf8_lossy(&self.prefix);
        text.trim().chars().map(|c| if c.is_control() && c != '\n' && c != '\t' { ' ' } else { c }).collect()
    }
}

pub(crate) fn describe_exit(code: Option<i32>) -> String {
    code.map_or_else(|| "was killed".to_owned(), |code| format!("ended with exit code {code}"))
}

/// Sets the environment that describes the job. The program must refuse a generation older than the last one that it
/// handled.
pub(crate) fn set_job_environment(command: &mut Command, job: &Job) {
    command.env("MESH_SERVICE", job.service.as_str()).env("MESH_REGION", job.region.as_str());
    command.env("MESH_GENERATION", job.token.generation.0.to_string()).env("MESH_RUN", job.run.as_str());
    command.env("MESH_KEY", &job.key).env("MESH_STEP", job.step.as_str());
}

/// Runs a command and keeps `keep` bytes of its output. Its child processes are killed however this future ends.
pub(crate) async fn run(
    mut command: Command,
    time_limit: Duration,
    capture_max: usize,
) -> Result<ProcessOutput, ProcessError> {
    command.process_group(0).kill_on_drop(true).stderr(Stdio::piped());
    command.stdout(if capture_max > 0 { Stdio::piped() } else { Stdio::null() });
    let program = command.as_std().get_program().to_string_lossy().into_owned();
    let mut child = command.spawn().map_err(|error| ProcessError::NotStarted(format!("{program}: {error}")))?;
    let _group = ProcessGroup(child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?)));
    // Held to the end: a supervisor ends the program when this is closed.
    let _input = child.stdin.take();
    timeout(time_limit, wait_with_output(&mut child, capture_max))
        .await
        .map_err(|_| ProcessError::TimedOut(time_limit))?
        .map_err(ProcessError::Io)
}

async fn wait_with_output(child: &mut Child, capture_max: usize) -> std::io::Result<ProcessOutput> {
    let (mut captured_stderr, mut captured_stdout) = (CapturedOutput::default(), CapturedOutput::default());
    let (mut stderr, mut stdout) = (child.stderr.take(), child.stdout.take());
    let status = loop {
        tokio::select! {
            status = child.wait() => break status?,
            more = read_pipe(&mut stderr, &mut captured_stderr, STDERR_MAX), if stderr.is_some() => if !more { stderr = None },
            more = read_pipe(&mut stdout, &mut captured_stdout, capture_max), if stdout.is_some() => if !more { stdout = None },
        }
    };
    // A child process may keep a pipe open, so do not wait for the pipes to close.
    while captured_stderr.has_capacity(STDERR_MAX)
        && timeout(PIPE_DRAIN_TIMEOUT, read_pipe(&mut stderr, &mut captured_stderr, STDERR_MAX)).await == Ok(true)
    {}
    while captured_stdout.has_capacity(capture_max)
        && timeout(PIPE_DRAIN_TIMEOUT, read_pipe(&mut stdout, &mut captured_stdout, capture_max)).await == Ok(true)
    {
    }
    let text = captured_stderr.text().replace(['\n', '\t'], " ");
    let captured_stderr = if text.is_empty() { String::new() } else { format!(": {text}") };
    Ok(ProcessOutput { status, stderr: captured_stderr, stdout: captured_stdout })
}

/// Reads from a pipe; returns false at its end. Everything is read, so that a full pipe never blocks the program, but
/// only the beginning is kept.
async fn read_pipe<P: AsyncRead + Unpin>(
    pipe: &mut Option<P>,
    output: &mut CapturedOutput,
    capture_max: usize,
) -> bool {
    let mut buffer = [0; 4096];
    let Some(pipe) = pipe else { return false };
    let Ok(length) = pipe.read(&mut buffer).await else { return false };
    let remaining = capture_max.saturating_sub(output.prefix.len()).min(length);
    output.prefix.extend(buffer.iter().take(remaining));
    output.bytes = output.bytes.saturating_add(length);
    length > 0
}

struct ProcessGroup(Option<Pid>);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(leader) = self.0 {
            // The process group is usually empty by now.
            let _ = kill_process_group(leader, Signal::KILL);
        }
    }
}
