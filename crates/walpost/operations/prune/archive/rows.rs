//! Reads the rows of an archive file, and compares them with the row count and the checksum in its name.

use std::fs::File;
use std::io::{self, BufRead, Lines};
use std::path::Path;

use walpost_core::internal::{Diagnostic, codes};
use walpost_events::Key;

use super::{OpenError, Summary, name_of_content, read};

/// Yields the JSON of each row.
pub(crate) struct Rows<'a> {
    path: &'a Path,
    keys: &'a [Key],
    lines: Lines<Box<dyn BufRead>>,
    summary: Summary,
}

impl<'a> Rows<'a> {
    pub(crate) fn open(path: &'a Path, keys: &'a [Key]) -> Result<Self, OpenError> {
        let reader: Box<dyn BufRead> = Box::new(read(File::open(path)?, keys)?);
        Ok(Self { path, keys, lines: reader.lines(), summary: Summary::default() })
    }

    /// Fails if the name describes other rows than those that were read. A name without that part describes none.
    pub(crate) fn verify(self) -> Result<(), Diagnostic> {
        let name = self.path.file_name().unwrap_or_default().to_string_lossy();
        let Some(named) = content_in(&name) else { return Ok(()) };
        let (rows, checksum) = self.summary.finish();
        let mut keys = self.keys.iter().map(Some).chain([None]);
        if keys.any(|key| name_of_content(rows, checksum, key) == named) {
            return Ok(());
        }
        // An encrypted file cannot be edited, and an unkeyed checksum would confirm a guess at its content.
        let actual = name_of_content(rows, checksum, self.keys.first().filter(|_| name.ends_with(".enc")));
        Err(Diagnostic::new(codes::ARCHIVE_MISMATCH, format!("the archive {} has changed", self.path.display()))
            .cause(format!("its name has the row count and checksum {named}, but its content has {actual}"))
            .hint("restore the file. If you edited it, correct that part of its name"))
    }
}

impl Iterator for Rows<'_> {
    type Item = io::Result<String>;

    fn next(&mut self) -> Option<Self::Item> {
        for line in &mut self.lines {
            let Ok(line) = line else { return Some(line) };
            // An editor may have added a byte order mark or blank lines.
            let json = line.trim_start_matches('\u{feff}').trim();
            if !json.is_empty() {
                self.summary.add(json.as_bytes());
                return Some(Ok(json.to_owned()));
            }
        }
        None
    }
}

/// Returns `ROWS-CHECKSUM` of a name that starts with `TABLE-TIME-ROWS-CHECKSUM`.
fn content_in(name: &str) -> Option<&str> {
    let rest = name.splitn(3, '-').nth(2)?;
    let (rows, checksum) = rest.split_once('-').filter(|(rows, _)| rows.parse::<u64>().is_ok())?;
    let digits = checksum.chars().take_while(char::is_ascii_hexdigit).count();
    rest.get(..rows.len() + 1 + digits)
}
