//! The list of the objects that were copied, sorted by key, a line each. It grows with the bucket, so it is read and written a part
//! at a time: each pass reads the last pass's list and writes the next one.

use std::fs::File;
use std::io::{BufRead as _, BufReader, BufWriter, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

use crate::error::CopyError;
use crate::plan::object::CopyRecord;
use crate::state_dir::private_file_options;

const INDEX_FILE: &str = "copied.jsonl";
const NEXT_INDEX_FILE: &str = "copied.writing";
const PAGE: usize = 1000;

pub(super) struct Reader {
    path: PathBuf,
    lines: Option<std::io::Lines<BufReader<File>>>,
    after: String,
}

pub(super) struct Writer {
    dir: PathBuf,
    path: PathBuf,
    file: BufWriter<File>,
    bytes: u64,
}

impl Reader {
    /// The lines after this key.
    pub fn open(dir: &Path, after: &str) -> Result<Self, CopyError> {
        let path = dir.join(INDEX_FILE);
        let lines = match File::open(&path) {
            Ok(file) => Some(BufReader::new(file).lines()),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
            Err(error) => return Err(CopyError::file("read", &path)(error)),
        };
        Ok(Self { path, lines, after: after.to_owned() })
    }

    /// The next ones, and whether there are no more.
    pub fn page(&mut self) -> Result<(Vec<(String, CopyRecord)>, bool), CopyError> {
        let mut page = Vec::new();
        let Some(lines) = &mut self.lines else { return Ok((page, true)) };
        for line in lines.by_ref() {
            let line = line.map_err(CopyError::file("read", &self.path))?;
            let (key, copied): (String, CopyRecord) =
                serde_json::from_str(&line).map_err(|error| CopyError::file("read", &self.path)(error.into()))?;
            if key > self.after {
                page.push((key, copied));
            }
            if page.len() >= PAGE {
                return Ok((page, false));
            }
        }
        Ok((page, true))
    }
}

impl Writer {
    /// Whether a list of this length exists and can be continued. A run that was killed may have finished it already.
    pub fn can_resume(dir: &Path, bytes: u64) -> bool {
        std::fs::metadata(dir.join(NEXT_INDEX_FILE)).is_ok_and(|file| file.len() >= bytes)
    }

    /// Continues the list at this length. Anything after it was written by a run that was killed.
    pub fn open(dir: &Path, bytes: u64) -> Result<Self, CopyError> {
        let path = dir.join(NEXT_INDEX_FILE);
        let open = || {
            let mut file = private_file_options().truncate(false).open(&path)?;
            file.set_len(bytes)?;
            file.seek(SeekFrom::Start(bytes))?;
            Ok(file)
        };
        let file = open().map_err(CopyError::file("write", &path))?;
        Ok(Self { dir: dir.to_owned(), path, file: BufWriter::new(file), bytes })
    }

    pub fn add(&mut self, key: &str, copied: &CopyRecord) -> Result<(), CopyError> {
        let write_error = CopyError::file("write", &self.path);
        let mut line = serde_json::to_vec(&(key, copied)).map_err(|error| write_error(error.into()))?;
        line.push(b'\n');
        self.file.write_all(&line).map_err(write_error)?;
        self.bytes += u64::try_from(line.len()).unwrap_or(u64::MAX);
        Ok(())
    }

    /// Returns how long the list is, once it is on disk.
    pub fn sync(&mut self) -> Result<u64, CopyError> {
        let synced = self.file.flush().and_then(|()| self.file.get_ref().sync_data());
        synced.map_err(CopyError::file("write", &self.path)).map(|()| self.bytes)
    }

    /// The list is whole, and takes the place of the last one.
    pub fn finish(mut self) -> Result<(), CopyError> {
        self.sync()?;
        let replace = || {
            std::fs::rename(&self.path, self.dir.join(INDEX_FILE))?;
            File::open(&self.dir)?.sync_all()
        };
        replace().map_err(CopyError::file("write", &self.path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copied(source: &str) -> CopyRecord {
        CopyRecord { source: source.to_owned(), size: 1, modified_ms: 1, target: source.to_uppercase() }
    }

    #[test]
    fn a_killed_run_leaves_the_last_list_and_what_it_had_synced_of_the_next() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut first = Writer::open(dir.path(), 0).expect("it can be made");
        first.add("a", &copied("1")).expect("written");
        first.add("b\n", &copied("2")).expect("written");
        first.finish().expect("finished");

        let mut killed = Writer::open(dir.path(), 0).expect("it can be made");
        killed.add("a", &copied("3")).expect("written");
        let synced = killed.sync().expect("on disk");
        killed.add("b\n", &copied("lost")).expect("written");
        drop(killed);
        assert!(Writer::can_resume(dir.path(), synced));
        let mut list = Reader::open(dir.path(), "a").expect("it is there");
        assert_eq!(list.page().expect("readable"), (vec![("b\n".to_owned(), copied("2"))], true));

        let mut resumed = Writer::open(dir.path(), synced).expect("it can go on");
        resumed.add("b\n", &copied("4")).expect("written");
        resumed.finish().expect("finished");
        assert!(!Writer::can_resume(dir.path(), synced), "nothing is left to go on with");
        let mut list = Reader::open(dir.path(), "").expect("it is there");
        let complete = vec![("a".to_owned(), copied("3")), ("b\n".to_owned(), copied("4"))];
        assert_eq!(list.page().expect("readable"), (complete, true));
    }
}
