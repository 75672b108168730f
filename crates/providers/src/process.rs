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
const SAID_MAX: usize = 512;
/// How long to keep reading a program's pipes after it has ended.
const LAST_WORDS: Duration = Duration::from_millis(20);

#[derive(Debug, thiserror::Error)]
pub(crate) enum Failed {
    #[error("{0}")]
    NotStarted(String),
    #[error("did not end within {0:?} and was killed")]
    Late(Duration),
    #[error("{0}")]
    Lost(std::io::Error),
}

pub(crate) struct Ended {
    status: ExitStatus,
    /// The beginning of the program's stderr, prefixed with a colon.
    pub said: String,
    pub printed: Printed,
}

/// The beginning of its standard output.
#[derive(Default)]
pub(crate) struct Printed {
    kept: Vec<u8>,
    /// The size of the whole output.
    pub bytes: usize,
}

impl Ended {
    pub fn code(&self) -> Option<i32> {
        self.status.code()
    }
}

impl Printed {
    fn has_room(&self, keep: usize) -> bool {
        self.kept.len() < keep
    }

    /// Without spaces around it.
    pub fn text(&self) -> String {
        let text = String::from_utf8_lossy(&self.kept);
        text.trim().chars().map(|c| if c.is_control() && c != '\n' && c != '\t' { ' ' } else { c }).collect()
    }
}

pub(crate) fn exit(code: Option<i32>) -> String {
    code.map_or_else(|| "was killed".to_owned(), |code| format!("ended with exit code {code}"))
}

/// Sets the environment that describes the job. The program must refuse a generation older than the last one that it
/// handled.
pub(crate) fn describe(command: &mut Command, job: &Job) {
    command.env("MESH_SERVICE", job.service.as_str()).env("MESH_REGION", job.region.as_str());
    command.env("MESH_GENERATION", job.token.generation.0.to_string()).env("MESH_RUN", job.run.as_str());
    command.env("MESH_KEY", &job.key).env("MESH_STEP", job.step.as_str());
}

/// Runs a command and keeps `keep` bytes of its output. Its child processes are killed however this future ends.
pub(crate) async fn run(mut command: Command, within: Duration, keep: usize) -> Result<Ended, Failed> {
    command.process_group(0).kill_on_drop(true).stderr(Stdio::piped());
    command.stdout(if keep > 0 { Stdio::piped() } else { Stdio::null() });
    let program = command.as_std().get_program().to_string_lossy().into_owned();
    let mut child = command.spawn().map_err(|error| Failed::NotStarted(format!("{program}: {error}")))?;
    let _group = Group(child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?)));
    // Held to the end: a supervisor ends the program when this is closed.
    let _input = child.stdin.take();
    timeout(within, ended(&mut child, keep)).await.map_err(|_| Failed::Late(within))?.map_err(Failed::Lost)
}

async fn ended(child: &mut Child, keep: usize) -> std::io::Result<Ended> {
    let (mut said, mut printed) = (Printed::default(), Printed::default());
    let (mut stderr, mut stdout) = (child.stderr.take(), child.stdout.take());
    let status = loop {
        tokio::select! {
            status = child.wait() => break status?,
            more = listen(&mut stderr, &mut said, SAID_MAX), if stderr.is_some() => if !more { stderr = None },
            more = listen(&mut stdout, &mut printed, keep), if stdout.is_some() => if !more { stdout = None },
        }
    };
    // A child process may keep a pipe open, so do not wait for the pipes to close.
    while said.has_room(SAID_MAX) && timeout(LAST_WORDS, listen(&mut stderr, &mut said, SAID_MAX)).await == Ok(true) {}
    while printed.has_room(keep) && timeout(LAST_WORDS, listen(&mut stdout, &mut printed, keep)).await == Ok(true) {}
    let text = said.text().replace(['\n', '\t'], " ");
    let said = if text.is_empty() { String::new() } else { format!(": {text}") };
    Ok(Ended { status, said, printed })
}

/// Reads from a pipe; returns false at its end. Everything is read, so that a full pipe never blocks the program, but
/// only the beginning is kept.
async fn listen<P: AsyncRead + Unpin>(pipe: &mut Option<P>, to: &mut Printed, keep: usize) -> bool {
    let mut some = [0; 4096];
    let Some(pipe) = pipe else { return false };
    let Ok(length) = pipe.read(&mut some).await else { return false };
    let room = keep.saturating_sub(to.kept.len()).min(length);
    to.kept.extend(some.iter().take(room));
    to.bytes = to.bytes.saturating_add(length);
    length > 0
}

struct Group(Option<Pid>);

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(leader) = self.0 {
            // The process group is usually empty by now.
            let _ = kill_process_group(leader, Signal::KILL);
        }
    }
}
