//! The log of one order: its initial state, then each decision, synced before anything acts on it.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use mesh_core::model::time::Timestamp;
use mesh_core::state::Command;
use mesh_proto::v1;
use mesh_runtime::{blocking, files};
use prost::Message;

use super::DIRECTORY;
use crate::journal::frame::{self, Frame};

pub struct Decisions {
    path: PathBuf,
}

/// The content of a run's file.
pub struct Stored {
    pub begun: v1::EmergencyBegun,
    pub decisions: Vec<(Timestamp, Command)>,
}

impl Decisions {
    /// Opens the log, and returns the earlier decisions if this agent has worked on the run before. Blocking.
    pub fn open(data_dir: &Path, run: &str) -> Result<(Self, Option<Stored>), String> {
        let directory = data_dir.join(DIRECTORY);
        let path = directory.join(run);
        let say = |error: io::Error| format!("{}: {error}", path.display());
        files::private_dir(&directory).map_err(say)?;
        let bytes = match std::fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => return Err(say(error)),
        };
        let (records, whole) = whole_frames(&bytes);
        if whole < bytes.len() {
            // A crash tore the last record, so nothing has acted on it.
            let file = OpenOptions::new().write(true).open(&path).map_err(say)?;
            file.set_len(u64::try_from(whole).unwrap_or(u64::MAX)).and_then(|()| file.sync_all()).map_err(say)?;
        }
        let wrong = |error: String| format!("{}: {error}", path.display());
        let mut records = records.into_iter();
        let Some(first) = records.next() else { return Ok((Self { path }, None)) };
        let begun = v1::EmergencyBegun::decode(first).map_err(|error| wrong(error.to_string()))?;
        let decisions = records.map(|record| {
            let command = v1::LogCommand::decode(record).map_err(|error| wrong(error.to_string()))?;
            <(Timestamp, Command)>::try_from(command).map_err(|error| wrong(error.to_string()))
        });
        let stored = Stored { begun, decisions: decisions.collect::<Result<_, _>>()? };
        Ok((Self { path }, Some(stored)))
    }

    /// Returns when it is on disk.
    pub async fn begin(&self, begun: &v1::EmergencyBegun) -> Result<(), String> {
        self.append(begun.encode_to_vec()).await?;
        let directory = self.path.parent().map(Path::to_owned).unwrap_or_default();
        let synced = blocking::run(move || File::open(&directory).and_then(|directory| directory.sync_all())).await;
        synced.map_err(|error| error.to_string())?.map_err(|error| format!("{}: {error}", self.path.display()))
    }

    pub async fn decide(&self, at: Timestamp, command: &Command) -> Result<(), String> {
        self.append(mesh_proto::log_command(at, command).encode_to_vec()).await
    }

    async fn append(&self, body: Vec<u8>) -> Result<(), String> {
        let path = self.path.clone();
        let written = blocking::run(move || {
            let frame = frame::encode(&body).ok_or_else(|| io::Error::other("a record is too large"))?;
            let mut file = OpenOptions::new().create(true).append(true).open(path)?;
            file.write_all(&frame)?;
            file.sync_data()
        });
        let written = written.await.map_err(|error| error.to_string())?;
        written.map_err(|error| format!("{}: {error}", self.path.display()))
    }
}

/// The records before the first incomplete one, and the offset of that one.
fn whole_frames(bytes: &[u8]) -> (Vec<&[u8]>, usize) {
    let (mut records, mut rest) = (Vec::new(), bytes);
    while let Frame::Whole { body, rest: behind } = frame::decode(rest) {
        records.push(body);
        rest = behind;
    }
    (records, bytes.len().saturating_sub(rest.len()))
}

#[cfg(test)]
mod tests {
    use mesh_core::model::ids::RunId;

    use super::*;

    #[tokio::test]
    async fn what_was_decided_is_there_after_a_crash_and_a_torn_record_is_not() {
        let directory = tempfile::tempdir().expect("a directory");
        let (decisions, stored) = Decisions::open(directory.path(), "maip-g1001").expect("it opens");
        assert!(stored.is_none());
        decisions.begin(&v1::EmergencyBegun { at: 5, ..Default::default() }).await.expect("written");
        let command = Command::Retry { run: RunId::new("maip-g1001").expect("a name"), by: "ann".to_owned() };
        let at = Timestamp::from_millis(7);
        decisions.decide(at, &command).await.expect("written");
        let path = directory.path().join(DIRECTORY).join("maip-g1001");
        let mut torn = std::fs::read(&path).expect("a file");
        torn.extend_from_slice(&[1, 2, 3]);
        std::fs::write(&path, torn).expect("written");
        for _ in 0..2 {
            let (_, stored) = Decisions::open(directory.path(), "maip-g1001").expect("it opens");
            let stored = stored.expect("it was begun");
            assert_eq!((stored.begun.at, stored.decisions), (5, vec![(at, command.clone())]));
        }
    }
}
