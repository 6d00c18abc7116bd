//! Writes rows to compressed JSON Lines files before they are removed.
//!
//! A file gets its name only after it was synced and read back, so every `.jsonl.gz` file is complete. The name holds
//! the format version, the number of rows and the start of the SHA-256 of the uncompressed content.
//!
//! With a key, the compressed bytes are [encrypted](encryption) before they reach the file, whose name ends in `.enc`.

mod encryption;
mod reader;
mod rows;

use std::fs::File;
use std::io::{self, BufRead, BufWriter, Write};
use std::path::{Path, PathBuf};

use encryption::Encryptor;
pub(crate) use encryption::OpenError;
use flate2::Compression;
use flate2::write::GzEncoder;
use reader::read;
pub(crate) use rows::Rows;
use sha2::{Digest as _, Sha256};
use tempfile::NamedTempFile;
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;
use walpost_events::Key;
use walpost_postgres::retention::Removed;

use crate::exit::CommandError;
use crate::operations::error::SetupError;

const FORMAT_VERSION: u32 = 1;

/// The files of one prune of one table.
#[derive(Debug)]
pub(super) struct Archive {
    directory: PathBuf,
    /// The start of each file name.
    table: String,
    /// The time of the prune.
    time: Timestamp,
    key: Option<Key>,
}

/// The destination of the compressed bytes.
enum Output {
    Plain(NamedTempFile),
    Encrypted(Box<Encryptor<NamedTempFile>>),
}

impl Output {
    fn finish(self) -> io::Result<NamedTempFile> {
        match self {
            Self::Plain(file) => Ok(file),
            Self::Encrypted(encryptor) => encryptor.finish(),
        }
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Plain(file) => file.write(bytes),
            Self::Encrypted(encryptor) => encryptor.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(file) => file.flush(),
            Self::Encrypted(encryptor) => encryptor.flush(),
        }
    }
}

/// The result of [`Archive::write`].
pub(super) struct Archived {
    pub(super) rows: u64,
    /// `None` if there were no rows.
    path: Option<PathBuf>,
}

/// The number and the checksum of some lines.
#[derive(Default)]
struct Summary {
    rows: u64,
    hash: Sha256,
}

impl Summary {
    fn add(&mut self, line: &[u8]) {
        self.rows += 1;
        self.hash.update(line);
        self.hash.update(b"\n");
    }

    fn finish(self) -> (u64, [u8; 32]) {
        (self.rows, self.hash.finalize().into())
    }
}

impl Archive {
    /// Checks that files can be created in the directory.
    pub(super) fn open(
        directory: &Path,
        table: &TableName,
        now: Timestamp,
        key: Option<&Key>,
    ) -> Result<Self, CommandError> {
        let table = name_of_table(table);
        let archive = Self { directory: directory.to_owned(), table, time: now, key: key.cloned() };
        tempfile::tempfile_in(directory).map_err(|error| archive.error(&error))?;
        Ok(archive)
    }

    /// Writes the rows to a new file, and makes it durable.
    pub(super) async fn write(&self, mut removed: Removed) -> Result<Archived, SetupError> {
        let failed = |error: io::Error| self.error(&error);
        let mut writer = BufWriter::new(self.create().map_err(failed)?);
        let mut written = Summary::default();
        while let Some(row) = removed.next().await? {
            // A `json` column keeps its line breaks, which can only be white space between tokens.
            let line = row.replace(['\n', '\r'], " ");
            written.add(line.as_bytes());
            writeln!(writer, "{line}").map_err(failed)?;
        }
        let rows = written.rows;
        let output = writer.into_inner().map_err(io::Error::from).and_then(GzEncoder::finish);
        let file = output.and_then(Output::finish).map_err(failed)?;
        let path = (rows > 0).then(|| self.keep(file, written.finish())).transpose().map_err(failed)?;
        Ok(Archived { rows, path })
    }

    /// Creates a temporary file.
    fn create(&self) -> io::Result<GzEncoder<Output>> {
        let file = tempfile::Builder::new().prefix(".walpost-").suffix(".tmp").tempfile_in(&self.directory)?;
        let output = match &self.key {
            Some(key) => Output::Encrypted(Box::new(Encryptor::new(file, key)?)),
            None => Output::Plain(file),
        };
        Ok(GzEncoder::new(output, Compression::fast()))
    }

    /// Verifies a temporary file, and gives it its name.
    fn keep(&self, file: NamedTempFile, (rows, checksum): (u64, [u8; 32])) -> io::Result<PathBuf> {
        file.as_file().sync_all()?;
        let mut stored = Summary::default();
        for line in read(file.reopen()?, self.key.as_slice()).map_err(io::Error::other)?.split(b'\n') {
            stored.add(&line?);
        }
        if stored.finish() != (rows, checksum) {
            return Err(io::Error::other("the file's row count or checksum differs from what was written"));
        }
        let suffix = if self.key.is_some() { ".enc" } else { "" };
        let content = name_of_content(rows, checksum, self.key.as_ref());
        let path = self.persist(file, &format!("{content}.v{FORMAT_VERSION}.jsonl.gz{suffix}"))?;
        File::open(&self.directory)?.sync_all()?;
        Ok(path)
    }

    /// Names a file. If another prune has taken the name, uses a later second, so that neither can remove the other's
    /// file.
    fn persist(&self, mut file: NamedTempFile, ending: &str) -> io::Result<PathBuf> {
        let mut time = self.time;
        loop {
            let path = self.directory.join(format!("{}-{}-{ending}", self.table, name_of_time(time)));
            match file.persist_noclobber(&path) {
                Ok(_) => return Ok(path),
                Err(taken) if taken.error.kind() == io::ErrorKind::AlreadyExists => file = taken.file,
                // Some network file systems have neither hard links nor a rename that refuses to replace a file.
                Err(unsupported) if !path.exists() => return Ok(unsupported.file.persist(&path).map(|_| path)?),
                Err(failed) => return Err(failed.error),
            }
            time = Timestamp::from_postgres_micros(time.postgres_micros() + 1_000_000);
        }
    }

    fn error(&self, error: &io::Error) -> CommandError {
        let what = format!("cannot write to the archive directory {}", self.directory.display());
        let hint = "make sure that it exists, is writable and has free space. No row was removed without being \
                    archived";
        CommandError::usage(Problem::new(codes::ARCHIVE_FAILED, what).cause(error).hint(hint))
    }
}

impl Archived {
    /// Removes the file. If that fails, the archive only holds the rows twice.
    pub(super) fn discard(self) {
        if let Some(path) = self.path {
            let _ = std::fs::remove_file(path);
        }
    }
}

/// Returns the first part of the names of a table's files.
pub(crate) fn name_of_table(table: &TableName) -> String {
    let safe = |name: &str| name.replace(|c: char| !c.is_alphanumeric() && c != '_', "_");
    format!("{}.{}", safe(&table.schema), safe(&table.table))
}

/// Returns the second part of the names of a prune's files. These texts sort like their times.
pub(crate) fn name_of_time(time: Timestamp) -> String {
    time.to_rfc3339().chars().filter(char::is_ascii_alphanumeric).take(15).chain(['Z']).collect()
}

/// Returns the last two parts of a file's name.
fn name_of_content(rows: u64, checksum: [u8; 32], key: Option<&Key>) -> String {
    // An unkeyed checksum would let anyone confirm a guess at the content.
    let checksum = key.map_or(checksum, |key| key.derive(&[b"walpost archive name", checksum.as_slice()].concat()));
    let checksum = u64::from_be_bytes(checksum.first_chunk().copied().unwrap_or_default());
    format!("{rows}-{checksum:016x}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keep(content: &[u8], lines: &[&str], key: Option<&Key>) -> (io::Result<PathBuf>, Vec<String>) {
        let directory = tempfile::tempdir().unwrap();
        let table = TableName { schema: "..".to_owned(), table: "out/box".to_owned() };
        let archive = Archive::open(directory.path(), &table, Timestamp::default(), key).unwrap();
        let mut encoder = archive.create().unwrap();
        encoder.write_all(content).unwrap();
        let mut written = Summary::default();
        lines.iter().for_each(|line| written.add(line.as_bytes()));
        let result = archive.keep(encoder.finish().unwrap().finish().unwrap(), written.finish());
        let entries = std::fs::read_dir(&directory).unwrap();
        (result, entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect())
    }

    #[test]
    fn names_a_verified_file_by_table_time_rows_and_checksum() {
        // printf '{}\n' | sha256sum
        assert_eq!(keep(b"{}\n", &["{}"], None).1, ["__.out_box-20000101T000000Z-1-ca3d163bab055381.v1.jsonl.gz"]);
    }

    #[test]
    fn never_replaces_a_file() {
        let directory = tempfile::tempdir().unwrap();
        let table = TableName { schema: "a".to_owned(), table: "b".to_owned() };
        let archive = Archive::open(directory.path(), &table, Timestamp::default(), None).unwrap();
        let [first, second] =
            [(); 2].map(|()| archive.persist(NamedTempFile::new_in(&directory).unwrap(), "x").unwrap());
        assert!(first.ends_with("a.b-20000101T000000Z-x") && first.exists(), "{first:?}");
        assert!(second.ends_with("a.b-20000101T000001Z-x") && second.exists(), "{second:?}");
    }

    #[test]
    fn rejects_a_file_that_differs_from_what_was_written() {
        let key = Key::parse("a", &"ab".repeat(32)).unwrap();
        for key in [None, Some(&key)] {
            for content in [&b"{}\n"[..], b"{}\n[]\n"] {
                let (result, files) = keep(content, &["{}", "{}"], key);
                assert!(result.is_err() && files.is_empty(), "{result:?} {files:?}");
            }
        }
    }
}
