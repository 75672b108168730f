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

pub struct DecisionLog {
    path: PathBuf,
}

/// The content of a run's file.
pub struct StoredOrder {
    pub initial: v1::EmergencyStarted,
    pub decisions: Vec<(Timestamp, Command)>,
}

impl DecisionLog {
    /// Opens the log, and returns the earlier decisions if this agent has worked on the run before. Blocking.
    pub fn open(data_dir: &Path, run: &str) -> Result<(Self, Option<StoredOrder>), String> {
        let directory = data_dir.join(DIRECTORY);
        let path = directory.join(run);
        let io_error = |error: io::Error| format!("{}: {error}", path.display());
        files::private_dir(&directory).map_err(io_error)?;
        let bytes = match std::fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => return Err(io_error(error)),
        };
        let (records, valid_len) = complete_frames(&bytes);
        if valid_len < bytes.len() {
            // A crash tore the last record, so nothing has acted on it.
            let file = OpenOptions::new().write(true).open(&path).map_err(io_error)?;
            file.set_len(u64::try_from(valid_len).unwrap_or(u64::MAX))
                .and_then(|()| file.sync_all())
                .map_err(io_error)?;
        }
        let decode_error = |error: String| format!("{}: {error}", path.display());
        let mut records = records.into_iter();
        let Some(first) = records.next() else { return Ok((Self { path }, None)) };
        let initial = v1::EmergencyStarted::decode(first).map_err(|error| decode_error(error.to_string()))?;
        let decisions = records.map(|record| {
            let command = v1::LogCommand::decode(record).map_err(|error| decode_error(error.to_string()))?;
            <(Timestamp, Command)>::try_from(command).map_err(|error| decode_error(error.to_string()))
        });
        let stored = StoredOrder { initial, decisions: decisions.collect::<Result<_, _>>()? };
        Ok((Self { path }, Some(stored)))
    }

    /// Returns when it is on disk.
    pub async fn append_initial(&self, initial: &v1::EmergencyStarted) -> Result<(), String> {
        self.append(initial.encode_to_vec()).await?;
        let directory = self.path.parent().map(Path::to_owned).unwrap_or_default();
        let synced = blocking::run(move || File::open(&directory).and_then(|directory| directory.sync_all())).await;
        synced.map_err(|error| error.to_string())?.map_err(|error| format!("{}: {error}", self.path.display()))
    }

    pub async fn append_decision(&self, at: Timestamp, command: &Command) -> Result<(), String> {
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
fn complete_frames(bytes: &[u8]) -> (Vec<&[u8]>, usize) {
    let (mut records, mut rest) = (Vec::new(), bytes);
    while let Frame::Complete { body, rest: tail } = frame::decode(rest) {
        records.push(body);
        rest = tail;
    }
    (records, bytes.len().saturating_sub(rest.len()))
}

#[cfg(test)]
mod tests {
    use mesh_core::model::ids::RunId;

    use super::*;

    #[tokio::test]
    async fn decisions_survive_a_crash_and_a_torn_record_does_not() {
        let directory = tempfile::tempdir().expect("a directory");
        let (decisions, stored) = DecisionLog::open(directory.path(), "shop-g1001").expect("it opens");
        assert!(stored.is_none());
        decisions.append_initial(&v1::EmergencyStarted { at: 5, ..Default::default() }).await.expect("written");
        let command = Command::Retry { run: RunId::new("shop-g1001").expect("a name"), by: "ann".to_owned() };
        let at = Timestamp::from_millis(7);
        decisions.append_decision(at, &command).await.expect("written");
        let path = directory.path().join(DIRECTORY).join("shop-g1001");
        let mut torn = std::fs::read(&path).expect("a file");
        torn.extend_from_slice(&[1, 2, 3]);
        std::fs::write(&path, torn).expect("written");
        for _ in 0..2 {
            let (_, stored) = DecisionLog::open(directory.path(), "shop-g1001").expect("it opens");
            let stored = stored.expect("it was begun");
            assert_eq!((stored.initial.at, stored.decisions), (5, vec![(at, command.clone())]));
        }
    }
}
