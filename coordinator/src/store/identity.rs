//! The identity file, which names the node and the group that a data directory belongs to.
//!
//! The file is written when a node is allowed to vote under its id. From then on, a missing log means that the log was
//! lost. A data directory without this file belongs to a node that has never voted or has lost everything.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::str::FromStr;

use super::StoreError;
use super::snapshot::sync_dir;

const FILE: &str = "identity";
const GROUP_BYTES: usize = 16;

/// Names one group of coordinators, from its bootstrap on. A mesh that is bootstrapped again, or restored from a
/// backup, has another one, so members of the old group are recognised.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct GroupId([u8; GROUP_BYTES]);

impl GroupId {
    pub fn random() -> Self {
        Self(rand::random())
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl TryFrom<&[u8]> for GroupId {
    type Error = StoreError;

    fn try_from(bytes: &[u8]) -> Result<Self, StoreError> {
        let invalid = |_| StoreError::Identity(format!("the identity of a group has {GROUP_BYTES} bytes"));
        bytes.try_into().map(Self).map_err(invalid)
    }
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl FromStr for GroupId {
    type Err = StoreError;

    fn from_str(text: &str) -> Result<Self, StoreError> {
        let invalid = || StoreError::Identity(format!("{text:?} is not the identity of a group"));
        let bytes = hex::decode(text).map_err(|_| invalid())?;
        Self::try_from(bytes.as_slice()).map_err(|_| invalid())
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskIdentity {
    pub mesh: String,
    pub node: u64,
}

/// The group that this data directory was admitted to, if any; fails if the directory belongs to a node other than
/// `expected`.
pub fn read(data_dir: &Path, expected: &DiskIdentity) -> Result<Option<GroupId>, StoreError> {
    let path = data_dir.join(FILE);
    let text = match fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(StoreError::io("read", &path, source)),
    };
    match text.trim_end().strip_prefix(&render(expected)) {
        Some(group) => group.parse().map(Some),
        None => Err(StoreError::Identity(format!(
            "{} contains {:?}: this data directory is not that of node {} of mesh {:?}",
            path.display(),
            text.trim_end(),
            expected.node,
            expected.mesh,
        ))),
    }
}

/// Writes the identity file. It is durable when this returns.
pub fn write(data_dir: &Path, identity: &DiskIdentity, group: GroupId) -> Result<(), StoreError> {
    write_file(&data_dir.join(FILE), format!("{}{group}\n", render(identity)).as_bytes())
}

/// Writes a small file atomically. It is durable when this returns.
pub fn write_file(path: &Path, contents: &[u8]) -> Result<(), StoreError> {
    let put = || {
        let part = path.with_extension("part");
        let mut file = File::create(&part)?;
        file.write_all(contents)?;
        file.sync_all()?;
        fs::rename(&part, path)?;
        path.parent().map_or(Ok(()), sync_dir)
    };
    put().map_err(|source| StoreError::io("write", path, source))
}

fn render(identity: &DiskIdentity) -> String {
    format!("mesh {} node {} group ", identity.mesh, identity.node)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_belongs_to_one_node_of_one_group() {
        let dir = tempfile::tempdir().expect("a directory");
        let own = DiskIdentity { mesh: "demo".to_owned(), node: 1 };
        assert_eq!(read(dir.path(), &own).expect("an empty directory"), None);
        let group = GroupId::random();
        write(dir.path(), &own, group).expect("written");
        assert_eq!(read(dir.path(), &own).expect("its own"), Some(group));
        let other = DiskIdentity { node: 11, ..own };
        assert!(read(dir.path(), &other).is_err(), "another node's disk");
        assert_ne!(group, GroupId::random());
    }
}
