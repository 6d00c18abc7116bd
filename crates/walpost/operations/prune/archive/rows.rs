//! Reads the rows of an archive file, and compares them with the row count and the checksum in its name.

use std::fs::File;
use std::io::{self, BufRead, Read as _};
use std::path::Path;

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_events::Key;

use super::{OpenError, Summary, name_of_content, read};

/// A row is one value of PostgreSQL's type `text`, which cannot be larger. So no prune has written a longer line.
const MAX_LINE_BYTES: usize = 1 << 30;

/// Before it reads a longer line into memory, the reader makes sure that the line has an end within that limit.
const USUAL_LINE_BYTES: usize = 8 << 20;

/// Yields the JSON of each row.
pub(crate) struct Rows<'a> {
    path: &'a Path,
    keys: &'a [Key],
    reader: Box<dyn BufRead>,
    has_checked_lengths: bool,
    summary: Summary,
}

impl<'a> Rows<'a> {
    pub(crate) fn open(path: &'a Path, keys: &'a [Key]) -> Result<Self, OpenError> {
        let reader = Box::new(read(File::open(path)?, keys)?);
        Ok(Self { path, keys, reader, has_checked_lengths: false, summary: Summary::default() })
    }

    /// Returns the next line, which is empty at the end of the file.
    fn read_line(&mut self) -> io::Result<String> {
        let mut line = Vec::new();
        while self.reader.by_ref().take(USUAL_LINE_BYTES as u64).read_until(b'\n', &mut line)? == USUAL_LINE_BYTES
            && !line.ends_with(b"\n")
        {
            if line.len() > MAX_LINE_BYTES {
                return Err(line_too_long());
            }
            self.check_lengths()?;
            line.try_reserve_exact(USUAL_LINE_BYTES).map_err(|_| {
                io::Error::new(io::ErrorKind::OutOfMemory, "one of its rows needs more memory than is available")
            })?;
        }
        String::from_utf8(line).map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "a line is not UTF-8"))
    }

    /// Reads the file a second time, unless it is a pipe, and fails if any line is too long.
    fn check_lengths(&mut self) -> io::Result<()> {
        if self.has_checked_lengths || !self.path.is_file() {
            return Ok(());
        }
        self.has_checked_lengths = true;
        check_lengths(read(File::open(self.path)?, self.keys).map_err(io::Error::other)?, MAX_LINE_BYTES)
    }

    /// Fails if the name describes other rows than those that were read. A name without that part describes none.
    pub(crate) fn verify(self) -> Result<(), Problem> {
        let name = self.path.file_name().unwrap_or_default().to_string_lossy();
        let Some(named) = content_in(&name) else { return Ok(()) };
        let (rows, checksum) = self.summary.finish();
        let mut keys = self.keys.iter().map(Some).chain([None]);
        if keys.any(|key| name_of_content(rows, checksum, key) == named) {
            return Ok(());
        }
        // An encrypted file cannot be edited, and an unkeyed checksum would confirm a guess at its content.
        let actual = name_of_content(rows, checksum, self.keys.first().filter(|_| name.ends_with(".enc")));
        Err(Problem::new(codes::ARCHIVE_MISMATCH, format!("the archive {} has changed", self.path.display()))
            .cause(format!("its name has the row count and checksum {named}, but its content has {actual}"))
            .hint("restore the file. If you edited it, correct that part of its name"))
    }
}

impl Iterator for Rows<'_> {
    type Item = io::Result<String>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let mut line = match self.read_line() {
                Ok(line) if line.is_empty() => return None,
                Ok(line) => line,
                Err(error) => return Some(Err(error)),
            };
            // An editor may have added a byte order mark or blank lines. A line can be too large to copy.
            line.truncate(line.trim_end().len());
            line.drain(..line.len() - line.trim_start_matches('\u{feff}').trim_start().len());
            if !line.is_empty() {
                self.summary.add(line.as_bytes());
                return Some(Ok(line));
            }
        }
    }
}

/// Fails at the first line that has more than `limit` bytes before its line break. It keeps no line in memory.
fn check_lengths(mut lines: impl BufRead, limit: usize) -> io::Result<()> {
    loop {
        if lines.by_ref().take(limit as u64 + 2).skip_until(b'\n')? > limit + 1 {
            return Err(line_too_long());
        }
        if lines.fill_buf()?.is_empty() {
            return Ok(());
        }
    }
}

fn line_too_long() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "a line is longer than 1 GiB, which no row can be")
}

/// Returns `ROWS-CHECKSUM` of a name that starts with `TABLE-TIME-ROWS-CHECKSUM`.
fn content_in(name: &str) -> Option<&str> {
    let rest = name.splitn(3, '-').nth(2)?;
    let (rows, checksum) = rest.split_once('-').filter(|(rows, _)| rows.parse::<u64>().is_ok())?;
    let digits = checksum.chars().take_while(char::is_ascii_hexdigit).count();
    rest.get(..rows.len() + 1 + digits)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;

    #[test]
    fn a_line_without_an_end_is_refused() {
        assert!(check_lengths(&b"1234\n\n1234"[..], 4).is_ok());
        assert!(check_lengths(&b"1\n12345\n1"[..], 4).is_err());
        assert!(check_lengths(io::BufReader::new(io::repeat(b'x')), 100_000).is_err());
    }

    #[test]
    fn rows_of_any_size_are_read_whole() {
        let rows = [2, USUAL_LINE_BYTES - 1, USUAL_LINE_BYTES, 2 * USUAL_LINE_BYTES + 1].map(|size| "x".repeat(size));
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut encoder = GzEncoder::new(&file, Compression::none());
        encoder.write_all(format!("\u{feff}{}\r\n\n", rows.join("\n")).as_bytes()).unwrap();
        encoder.finish().unwrap();
        let read: Vec<String> = Rows::open(file.path(), &[]).unwrap().map(Result::unwrap).collect();
        assert!(read == rows, "{:?}", read.iter().map(String::len).collect::<Vec<_>>());
    }
}
