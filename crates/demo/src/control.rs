//! The control protocol between commands such as `mesh-demo kill` and the demo's host process: one line of JSON each
//! way, over a socket in the demo's directory.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::ErrorKind;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

use meshctl::failure::Failure;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::timeout;

const SOCKET: &str = "control";
const LINE_BYTES_MAX: u64 = 64 * 1024;
/// Ending a demo waits for its processes, up to 5 s each set.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Request {
    State,
    Kill {
        region: String,
        /// Leave the region's coordinator and agents alive.
        aws_only: bool,
        /// Refuse connections instead of dropping packets.
        refuse: bool,
    },
    Revive {
        region: String,
    },
    Partition {
        first: String,
        second: String,
    },
    Heal,
    Shutdown,
}

/// The demo's state after the request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DemoState {
    /// The processes, and whether each runs.
    pub processes: BTreeMap<String, bool>,
    pub dead: BTreeSet<String>,
    /// Pairs of regions that do not reach each other.
    pub partitioned: BTreeSet<(String, String)>,
}

/// Why a request was refused, and what to do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    pub message: String,
    pub hint: Option<String>,
}

pub type Response = Result<DemoState, Refusal>;

impl From<Refusal> for Failure {
    fn from(Refusal { message, hint }: Refusal) -> Self {
        Self { hint, ..Self::refused(message) }
    }
}

impl From<Failure> for Refusal {
    fn from(failure: Failure) -> Self {
        Self { message: failure.to_string(), hint: failure.hint }
    }
}

/// The path of a socket may have 107 bytes, that of a directory any number: so the socket is named via the open
/// directory.
struct SocketPath {
    _dir: File,
    socket: PathBuf,
}

impl SocketPath {
    fn open(dir: &Path) -> std::io::Result<Self> {
        let file = File::open(dir)?;
        let socket = PathBuf::from(format!("/proc/self/fd/{}/{SOCKET}", file.as_raw_fd()));
        Ok(Self { _dir: file, socket })
    }
}

pub fn listen(dir: &Path) -> std::io::Result<UnixListener> {
    let socket_path = SocketPath::open(dir)?;
    let _ = std::fs::remove_file(&socket_path.socket);
    UnixListener::bind(&socket_path.socket)
}

/// None if no demo runs there, or it ends just now.
pub async fn send(dir: &Path, request: &Request) -> Result<Option<Response>, Failure> {
    let Ok(socket_path) = SocketPath::open(dir) else { return Ok(None) };
    let Ok(mut stream) = UnixStream::connect(&socket_path.socket).await else { return Ok(None) };
    let lost = |reason: String| Failure::failed(format!("the demo in {} did not answer: {reason}", dir.display()));
    let exchange = async {
        write(&mut stream, request).await?;
        read(&mut stream).await
    };
    let response =
        timeout(RESPONSE_TIMEOUT, exchange).await.map_err(|_| lost(format!("no answer in {RESPONSE_TIMEOUT:?}")))?;
    match response {
        Err(error) if matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe) => Ok(None),
        response => response.map(Some).map_err(|error| lost(error.to_string())),
    }
}

pub async fn write(stream: &mut UnixStream, value: &impl Serialize) -> std::io::Result<()> {
    let mut line = serde_json::to_string(value)?;
    line.push('\n');
    stream.write_all(line.as_bytes()).await
}

pub async fn read<T: DeserializeOwned>(stream: &mut UnixStream) -> std::io::Result<T> {
    let mut line = String::new();
    if BufReader::new(stream.take(LINE_BYTES_MAX)).read_line(&mut line).await? == 0 {
        return Err(ErrorKind::ConnectionReset.into());
    }
    Ok(serde_json::from_str(&line)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_demo_is_reachable_in_a_directory_with_a_long_name_and_its_absence_differs_from_its_refusal() {
        let dir = tempfile::tempdir().expect("a directory");
        let dir = dir.path().join("d".repeat(150));
        assert_eq!(send(&dir, &Request::State).await, Ok(None), "no such directory");
        std::fs::create_dir(&dir).expect("a directory");
        assert_eq!(send(&dir, &Request::State).await, Ok(None), "nobody listens");
        let listener = listen(&dir).expect("a socket");
        let refusal = Refusal { message: "no".to_owned(), hint: None };
        let answers: Vec<Response> = vec![Ok(DemoState::default()), Err(refusal)];
        let queued = answers.clone();
        tokio::spawn(async move {
            for response in queued {
                let (mut stream, _) = listener.accept().await.expect("a caller");
                assert_eq!(read::<Request>(&mut stream).await.expect("a request"), Request::Heal);
                write(&mut stream, &response).await.expect("answered");
            }
        });
        for response in answers {
            assert_eq!(send(&dir, &Request::Heal).await, Ok(Some(response)));
        }
        let ending = listen(&dir).expect("a socket");
        let request = send(&dir, &Request::Shutdown);
        let result = async { drop(ending.accept().await) };
        assert_eq!(tokio::join!(request, result).0, Ok(None), "it ends before it answers");
    }
}
