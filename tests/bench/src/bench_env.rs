//! Where a bench works: the programs, and a directory on a real file system.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use mesh_demo::child::Programs;

const TMPFS_MAGIC: i64 = 0x0102_1994;

pub struct BenchEnv {
    pub programs: Programs,
    /// The programs of another commit, for the benches that compare two builds.
    pub baseline: Option<Programs>,
    pub etcd: Option<PathBuf>,
    scratch: PathBuf,
}

impl BenchEnv {
    pub fn new(
        programs: &Path,
        baseline: Option<&Path>,
        double: Option<PathBuf>,
        scratch: &Path,
    ) -> anyhow::Result<Self> {
        // From this build, so that `programs` may hold those of an earlier commit.
        let demo = std::env::current_exe()?.with_file_name("mesh-demo");
        ensure!(demo.is_file(), "{} is missing: build the package mesh-demo", demo.display());
        let double = double.unwrap_or_else(|| programs.join("mesh-double"));
        let programs_in = |directory: &Path| {
            let find = |name: &str| {
                let path = directory.join(name);
                ensure!(path.is_file(), "{name} is not in {}", directory.display());
                Ok(path.canonicalize()?)
            };
            anyhow::Ok(Programs {
                demo: demo.clone(),
                meshctl: find("meshctl")?,
                coordinator: find("mesh-coordinator")?,
                agent: find("mesh-agent")?,
                double: double.clone(),
            })
        };
        let (programs, baseline) = (programs_in(programs)?, baseline.map(programs_in).transpose()?);
        std::fs::create_dir_all(scratch).with_context(|| format!("making {}", scratch.display()))?;
        let kind = rustix::fs::statfs(scratch)?.f_type;
        #[allow(clippy::useless_conversion, reason = "its width differs between platforms")]
        if i64::from(kind) == TMPFS_MAGIC {
            bail!("{} is in memory: an fsync there costs nothing", scratch.display());
        }
        Ok(Self { programs, baseline, etcd: which("etcd"), scratch: scratch.to_owned() })
    }

    /// The programs under test, then those of the baseline.
    pub fn builds(&self) -> impl Iterator<Item = &Programs> {
        std::iter::once(&self.programs).chain(&self.baseline)
    }

    pub fn dir(&self) -> anyhow::Result<tempfile::TempDir> {
        Ok(tempfile::Builder::new().prefix("mesh-bench-").tempdir_in(&self.scratch)?)
    }
}

pub fn which(name: &str) -> Option<PathBuf> {
    std::env::split_paths(&std::env::var_os("PATH")?).map(|dir| dir.join(name)).find(|path| path.is_file())
}

impl BenchEnv {
    /// `etcd Version: 3.4.23`, as it says itself.
    pub fn etcd_version(&self) -> String {
        let version_output =
            self.etcd.as_ref().and_then(|etcd| std::process::Command::new(etcd).arg("--version").output().ok());
        let text =
            version_output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default();
        let version = text.lines().next().and_then(|line| line.rsplit(' ').next()).unwrap_or("of unknown version");
        format!("etcd {version}")
    }
}
