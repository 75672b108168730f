//! `simulate record`: writes the leader's view of a service, one line per second.

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use mesh_core::health::signal::Signal;
use mesh_core::model::time::Timestamp;
use mesh_core::state::Service;
use mesh_proto::v1;
use mesh_runtime::files::MODE_PRIVATE;

use super::Context;
use crate::args::replay::RecordArgs;
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::mesh::Mesh;
use crate::recording::{AgentLastSeen, FORMAT, RecordedState, Sample};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub async fn record(context: &Context, args: &RecordArgs) -> CommandResult {
    let mesh = context.mesh()?;
    let mut out = RecordingWriter::open(args)?;
    let started_at = Instant::now();
    let (mut sample_count, mut last_error) = (0_u64, String::new());
    loop {
        let polled_at = Instant::now();
        match take_sample(&mesh, args).await {
            Ok(sample) => {
                out.write(sample)?;
                sample_count += 1;
                last_error.clear();
            }
            // Keep recording after a gap, and report the error once.
            Err(failure) if sample_count > 0 => {
                let message = failure.to_string();
                if message != last_error {
                    context.output.note(&format!("not recorded: {message}"));
                }
                last_error = message;
            }
            Err(failure) => return Err(failure),
        }
        let ended = args.duration.is_some_and(|duration| started_at.elapsed() >= duration);
        let interrupted = tokio::select! {
            _ = tokio::signal::ctrl_c() => true,
            () = tokio::time::sleep(POLL_INTERVAL.saturating_sub(polled_at.elapsed())) => false,
        };
        if ended || interrupted {
            context.output.note(&format!("{sample_count} samples of {} in {}", args.service, args.out.display()));
            return Ok(Exit::Ok);
        }
    }
}

async fn take_sample(mesh: &Mesh, args: &RecordArgs) -> Result<Sample, Failure> {
    let status = mesh.status(false).await?;
    let evaluation = mesh.evaluation(&args.service, None).await?;
    let service_status = status.services.into_iter().find(|service| service.service == args.service.as_str());
    let entity = service_status.and_then(|service| service.entity);
    let entity = entity.ok_or_else(|| Failure::refused(format!("there is no service {}", args.service)))?;
    let service = Service::try_from(entity).map_err(Failure::invalid_response)?;
    let freeze = status.freeze.map(TryInto::try_into).transpose().map_err(Failure::invalid_response)?;
    let signals = status.signals.into_iter().filter(|signal| signal.service == args.service.as_str());
    let signals: Result<Vec<Signal>, _> = signals.map(Signal::try_from).collect();
    let agents: Result<Vec<AgentLastSeen>, Failure> = status.agents.into_iter().map(decode_agent).collect();
    Ok(Sample {
        format: FORMAT.to_owned(),
        at: Timestamp::from_millis(status.now).max(evaluation.at),
        state: Some(RecordedState::from_service(&service, freeze)),
        agents: agents?,
        signals: signals.map_err(Failure::invalid_response)?,
        evaluation,
    })
}

fn decode_agent(agent: v1::AgentStatus) -> Result<AgentLastSeen, Failure> {
    let name = |error: mesh_core::model::ids::NameError| Failure::invalid_response(error);
    Ok(AgentLastSeen {
        agent: mesh_core::model::ids::AgentId::new(agent.agent).map_err(name)?,
        region: mesh_core::model::ids::RegionId::new(agent.region).map_err(name)?,
        ms_ago: agent.last_seen_ms_ago,
    })
}

/// Manifests are in it, so it is readable for its owner only.
struct RecordingWriter {
    path: PathBuf,
    file: File,
    bytes_written: u64,
    bytes_max: u64,
    last_state: Option<RecordedState>,
}

impl RecordingWriter {
    fn open(args: &RecordArgs) -> Result<Self, Failure> {
        let file = OpenOptions::new().create(true).append(true).mode(MODE_PRIVATE).open(&args.out);
        let file = file.map_err(|error| Failure::file(&args.out, "write", &error))?;
        let bytes_written = file.metadata().map_err(|error| Failure::file(&args.out, "read", &error))?.len();
        let bytes_max = args.megabytes.saturating_mul(1_000_000);
        Ok(Self { path: args.out.clone(), file, bytes_written, bytes_max, last_state: None })
    }

    fn write(&mut self, mut sample: Sample) -> Result<(), Failure> {
        if self.bytes_written >= self.bytes_max {
            self.rotate()?;
        }
        if sample.state == self.last_state {
            sample.state = None;
        } else {
            self.last_state.clone_from(&sample.state);
        }
        let line = serde_json::to_string(&sample);
        let line = line.map_err(|error| Failure::failed(format!("cannot write JSON: {error}")))? + "\n";
        self.file.write_all(line.as_bytes()).map_err(|error| Failure::file(&self.path, "write", &error))?;
        self.bytes_written = self.bytes_written.saturating_add(line.len() as u64);
        Ok(())
    }

    fn rotate(&mut self) -> Result<(), Failure> {
        let write_error = |path: &Path, error: std::io::Error| Failure::file(path, "write", &error);
        let mut rotated_path = self.path.clone().into_os_string();
        rotated_path.push(".1");
        std::fs::rename(&self.path, &rotated_path).map_err(|error| write_error(&self.path, error))?;
        let file = OpenOptions::new().write(true).create(true).truncate(true).mode(MODE_PRIVATE).open(&self.path);
        self.file = file.map_err(|error| write_error(&self.path, error))?;
        (self.bytes_written, self.last_state) = (0, None);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_recording_is_readable_for_its_owner_only() {
        let dir = tempfile::tempdir().expect("a directory");
        let out = dir.path().join("shop.recording");
        let args =
            RecordArgs { service: "shop".parse().expect("a name"), out: out.clone(), duration: None, megabytes: 1 };
        let mode = || std::fs::metadata(&out).expect("the file").permissions().mode() & 0o777;
        let mut writer = RecordingWriter::open(&args).expect("a new file");
        assert_eq!(mode(), MODE_PRIVATE);
        writer.rotate().expect("the next file");
        assert_eq!(mode(), MODE_PRIVATE);
    }
}
