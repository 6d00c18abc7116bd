//! Writes rows to compressed JSON Lines files before they are removed.
//!
//! A file gets its name only after it was synced and read back, so every `.jsonl.gz` file is complete. The name holds
//! the format version, the number of rows and the start of the SHA-256 of the uncompressed content.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, BufWriter, Write as _};
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use sha2::{Digest as _, Sha256};
use tempfile::NamedTempFile;
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;
use walpost_postgres::retention::Removed;

use crate::backends::setup::SetupError;
use crate::exit::{CommandError, Exit};

const FORMAT_VERSION: u32 = 1;

/// The files of one prune of one table.
#[derive(Debug)]
pub(super) struct Archive {
    directory: PathBuf,
    /// The start of each file name: the table and the time of the prune.
    stem: String,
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
    pub(super) fn open(directory: &Path, table: &TableName, now: Timestamp) -> Result<Self, CommandError> {
        let safe = |name: &str| name.replace(|c: char| !c.is_alphanumeric() && c != '_', "_");
        let time = now.to_rfc3339().chars().filter(char::is_ascii_alphanumeric).take(15).collect::<String>();
        let stem = format!("{}.{}-{time}Z", safe(&table.schema), safe(&table.table));
        let archive = Self { directory: directory.to_owned(), stem };
        tempfile::tempfile_in(directory).map_err(|error| archive.error(&error))?;
        Ok(archive)
    }

    /// Writes the rows to a new file, and makes it durable.
    pub(super) async fn write(&self, mut removed: Removed) -> Result<Archived, SetupError> {
        let failed = |error: io::Error| self.error(&error);
        let file = tempfile::Builder::new().prefix(".walpost-").suffix(".tmp").tempfile_in(&self.directory);
        let mut writer = BufWriter::new(GzEncoder::new(file.map_err(failed)?, Compression::fast()));
        let mut written = Summary::default();
        while let Some(row) = removed.next().await? {
            // A `json` column keeps its line breaks, which can only be white space between tokens.
            let line = row.replace(['\n', '\r'], " ");
            written.add(line.as_bytes());
            writeln!(writer, "{line}").map_err(failed)?;
        }
        let rows = written.rows;
        let file = writer.into_inner().map_err(io::Error::from).and_then(GzEncoder::finish).map_err(failed)?;
        let path = (rows > 0).then(|| self.keep(file, written.finish())).transpose().map_err(failed)?;
        Ok(Archived { rows, path })
    }

    /// Verifies a temporary file, and gives it its name.
    fn keep(&self, file: NamedTempFile, (rows, checksum): (u64, [u8; 32])) -> io::Result<PathBuf> {
        file.as_file().sync_all()?;
        let mut read = Summary::default();
        for line in BufReader::new(GzDecoder::new(file.reopen()?)).split(b'\n') {
            read.add(&line?);
        }
        if read.finish() != (rows, checksum) {
            return Err(io::Error::other("the file's row count or checksum differs from what was written"));
        }
        let checksum = u64::from_be_bytes(checksum.first_chunk().copied().unwrap_or_default());
        let path = self.directory.join(format!("{}-{rows}-{checksum:016x}.v{FORMAT_VERSION}.jsonl.gz", self.stem));
        file.persist(&path)?;
        File::open(&self.directory)?.sync_all()?;
        Ok(path)
    }

    fn error(&self, error: &io::Error) -> CommandError {
        let message = format!(
            "[archive_failed] cannot write to the archive directory {}: {error}; make sure that it exists, is writable \
             and has free space. No row was removed without being archived",
            self.directory.display()
        );
        CommandError::with_message(Exit::Usage, message)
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

#[cfg(test)]
mod tests {
    use super::*;

    fn keep(content: &[u8], lines: &[&str]) -> (io::Result<PathBuf>, Vec<String>) {
        let directory = tempfile::tempdir().unwrap();
        let table = TableName { schema: "..".to_owned(), table: "out/box".to_owned() };
        let archive = Archive::open(directory.path(), &table, Timestamp::default()).unwrap();
        let mut encoder = GzEncoder::new(NamedTempFile::new_in(&directory).unwrap(), Compression::fast());
        encoder.write_all(content).unwrap();
        let mut written = Summary::default();
        lines.iter().for_each(|line| written.add(line.as_bytes()));
        let result = archive.keep(encoder.finish().unwrap(), written.finish());
        let entries = std::fs::read_dir(&directory).unwrap();
        (result, entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect())
    }

    #[test]
    fn names_a_verified_file_by_table_time_rows_and_checksum() {
        // printf '{}\n' | sha256sum
        assert_eq!(keep(b"{}\n", &["{}"]).1, ["__.out_box-20000101T000000Z-1-ca3d163bab055381.v1.jsonl.gz"]);
    }

    #[test]
    fn rejects_a_file_that_differs_from_what_was_written() {
        for content in [&b"{}\n"[..], b"{}\n[]\n"] {
            let (result, files) = keep(content, &["{}", "{}"]);
            assert!(result.is_err() && files.is_empty(), "{result:?} {files:?}");
        }
    }
}
