//! `walpost archive read`: prints the rows of archive files.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use walpost_core::codes;
use walpost_core::problem::Problem;

use crate::config::{Process, key_file};
use crate::exit::{CommandError, Exit, Outcome};
use crate::operations::prune::archive::{OpenError, Rows};

/// Prints the JSON Lines of each file, and stops at the first error.
pub(crate) fn read(files: &[PathBuf], key_files: &[PathBuf]) -> Outcome {
    let keys = key_files.iter().map(|path| key_file::read(path, &Process)).collect::<Result<Vec<_>, _>>();
    let keys = keys.map_err(CommandError::usage)?;
    for path in files {
        let unreadable = |error: OpenError| CommandError::usage(describe(path, &error));
        let mut rows = Rows::open(path, &keys).map_err(unreadable)?;
        for row in &mut rows {
            say!("{}", row.map_err(|error| unreadable(error.into()))?);
        }
        rows.verify().map_err(CommandError::usage)?;
    }
    Ok(Exit::Success)
}

pub(super) fn describe(path: &Path, error: &OpenError) -> Problem {
    // The errors of the cipher and the gzip decoder, unlike those of the file system.
    let is_damage = |kind| matches!(kind, ErrorKind::InvalidData | ErrorKind::InvalidInput | ErrorKind::UnexpectedEof);
    let (code, hint) = match error {
        OpenError::Io(error) if is_damage(error.kind()) => {
            let what = format!("the archive {} is truncated or altered, so the output is incomplete", path.display());
            return Problem::new(codes::ARCHIVE_DAMAGED, what).cause(error).hint("restore the file from a backup");
        }
        OpenError::Io(_) | OpenError::NotAnArchive => {
            (codes::ARCHIVE_UNREADABLE, "pass a readable .jsonl.gz or .jsonl.gz.enc file")
        }
        OpenError::FormatNewer(_) => (codes::ARCHIVE_FORMAT_NEWER, "read it with a newer walpost"),
        OpenError::KeyMissing(_) => (codes::ARCHIVE_KEY_MISSING, "pass that key's file with --key-file"),
        OpenError::KeyWrong(_) => {
            (codes::ARCHIVE_KEY_WRONG, "pass the key that retention.archive_key_file held at that time")
        }
    };
    Problem::new(code, format!("cannot read the archive {}", path.display())).cause(error).hint(hint)
}
