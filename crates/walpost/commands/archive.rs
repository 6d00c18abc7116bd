//! `walpost archive read`: prints the rows of archive files.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use crate::config::{Process, key_file};
use crate::exit::{CommandError, Exit, Outcome};
use crate::operations::prune::archive::{OpenError, Rows};

/// Prints the JSON Lines of each file, and stops at the first error.
pub(crate) fn read(files: &[PathBuf], key_files: &[PathBuf]) -> Outcome {
    let usage = |message| CommandError::usage(message);
    let keys = key_files.iter().map(|path| key_file::read(path, &Process)).collect::<Result<Vec<_>, _>>();
    let keys = keys.map_err(usage)?;
    for path in files {
        let unreadable = |error: OpenError| usage(describe(path, &error));
        let mut rows = Rows::open(path, &keys).map_err(unreadable)?;
        for row in &mut rows {
            say!("{}", row.map_err(|error| unreadable(error.into()))?);
        }
        rows.verify().map_err(|mismatch| CommandError::because(Exit::Usage, mismatch))?;
    }
    Ok(Exit::Success)
}

pub(super) fn describe(path: &Path, error: &OpenError) -> String {
    // The errors of the cipher and the gzip decoder, unlike those of the file system.
    let is_damage = |kind| matches!(kind, ErrorKind::InvalidData | ErrorKind::InvalidInput | ErrorKind::UnexpectedEof);
    let problem = format!("cannot read the archive {}: {error}", path.display());
    match error {
        OpenError::Io(error) if is_damage(error.kind()) => format!(
            "[archive_damaged] the archive {} is truncated or altered, so the output is incomplete: {error}; restore \
             the file from a backup",
            path.display()
        ),
        OpenError::Io(_) | OpenError::NotAnArchive => {
            format!("[archive_unreadable] {problem}; pass a readable .jsonl.gz or .jsonl.gz.enc file")
        }
        OpenError::FormatNewer(_) => format!("[archive_format_newer] {problem}; read it with a newer walpost"),
        OpenError::KeyMissing(_) => format!("[archive_key_missing] {problem}; pass that key's file with --key-file"),
        OpenError::KeyWrong(_) => {
            format!("[archive_key_wrong] {problem}; pass the key that retention.archive_key_file held at that time")
        }
    }
}
