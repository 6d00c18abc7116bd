//! Finds and reads the archive files of an outbox.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use std::{fs, io};

use serde::de::IgnoredAny;
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::time::Timestamp;
use walpost_events::Key;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql;
use walpost_postgres::snapshot::Time;
use walpost_postgres::snapshot::stored::{Order, StoredRow};

use super::plan::Plan;
use crate::commands::archive::describe;
use crate::commands::counted;
use crate::config::{Process, Settings, key_file};
use crate::exit::CommandError;
use crate::hint::quoted;
use crate::operations::error::SetupError;
use crate::operations::prune::archive::{OpenError, Rows, name_of_table, name_of_time};
use crate::output;

/// The size of the lines that one statement converts.
const BATCH_BYTES: usize = 1 << 20;

/// A file is not opened if it was written this long before the period.
const MARGIN: Duration = Duration::from_hours(24);

/// The files of a directory, in the order in which they were written.
pub(super) struct Archives {
    files: Vec<ArchiveFile>,
    keys: Vec<Key>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ArchiveFile {
    /// The first two parts of its name.
    table: String,
    pruned_at: String,
    modified: SystemTime,
    path: PathBuf,
}

impl Archives {
    pub(super) fn list(directory: &str, settings: &Settings, key_files: &[PathBuf]) -> Result<Self, CommandError> {
        let keys = key_files.iter().map(|path| key_file::read(path, &Process)).collect::<Result<Vec<_>, _>>();
        let mut keys = keys.map_err(CommandError::usage)?;
        keys.extend(settings.archive_key().cloned());
        let files = files_in(directory).map_err(|error| {
            let failure = Problem::new(codes::ARCHIVE_UNREADABLE, format!("cannot read the directory {directory}"));
            CommandError::usage(failure.cause(error.to_string()).hint("correct --archive"))
        })?;
        let tables: Vec<String> = settings.outboxes().iter().map(|outbox| name_of_table(&outbox.table)).collect();
        let (mut files, others): (Vec<_>, Vec<_>) = files.into_iter().partition(|file| tables.contains(&file.table));
        let hint = "a file's name must start with the current name of its table, and subdirectories are not read";
        if files.is_empty() {
            let what = format!("{directory} has no archive of {}", settings.outbox_names());
            return Err(CommandError::usage(Problem::new(codes::ARCHIVE_MISMATCH, what).hint(hint)));
        }
        if let Some(other) = others.first() {
            let what = format!("ignoring {}, such as {}", counted(others.len() as u64, "file"), other.path.display());
            output::warning(&Problem::new(codes::REPLAY_INCOMPLETE, what).hint(hint));
        }
        if let Some(file) = files.iter().find(|file| tables.iter().filter(|table| **table == file.table).count() > 1) {
            return Err(mismatch(&file.path, "its name fits several outboxes", "use a configuration with one of them"));
        }
        files.sort();
        Ok(Self { files, keys })
    }

    /// Passes each selected row of an outbox to `add`.
    pub(super) async fn read(
        &self,
        sql: &sql::Session,
        plan: &Plan,
        since: Timestamp,
        mut add: impl AsyncFnMut(&StoredRow) -> Result<(), SetupError>,
    ) -> Result<(), SetupError> {
        let table = name_of_table(&plan.outbox.table);
        let earliest = name_of_time(since.before(MARGIN));
        let is_old = |file: &ArchiveFile| file.pruned_at.len() == earliest.len() && file.pruned_at < earliest;
        let mut lines_read = 0;
        for ArchiveFile { path, .. } in self.files.iter().filter(|file| file.table == table && !is_old(file)) {
            let unreadable = |error: OpenError| CommandError::usage(describe(path, &error));
            let mut lines = Rows::open(path, &self.keys).map_err(unreadable)?;
            loop {
                let batch = next_batch(&mut lines).map_err(|error| unreadable(error.into()))?;
                if batch.is_empty() {
                    break;
                }
                check_columns(path, &batch, plan)?;
                let rows = plan.query.of_archive(sql, &batch, lines_read).await;
                for row in rows.map_err(|error| conversion_error(path, error))? {
                    add(&row).await?;
                }
                lines_read += i64::try_from(batch.len()).unwrap_or_default();
            }
            lines.verify().map_err(CommandError::usage)?;
        }
        Ok(())
    }
}

fn files_in(directory: &str) -> io::Result<Vec<ArchiveFile>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        // A running or killed prune has a hidden temporary file.
        if name.starts_with('.') {
            continue;
        }
        let is_archive = name.ends_with(".jsonl.gz") || name.ends_with(".jsonl.gz.enc");
        let mut parts = name.split('-').filter(|_| is_archive).map(str::to_owned);
        files.push(ArchiveFile {
            table: parts.next().unwrap_or_default(),
            pruned_at: parts.next().unwrap_or_default(),

            modified: entry.metadata()?.modified()?,
            path: entry.path(),
        });
    }
    Ok(files)
}

fn next_batch(lines: &mut impl Iterator<Item = io::Result<String>>) -> io::Result<Vec<String>> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    while bytes < BATCH_BYTES
        && let Some(line) = lines.next().transpose()?
    {
        bytes += line.len();
        batch.push(line);
    }
    Ok(batch)
}

/// The server would read a renamed column as NULL, which turns a payload into a tombstone.
fn check_columns(path: &Path, lines: &[String], plan: &Plan) -> Result<(), CommandError> {
    let mut needed = plan.outbox.router.required_columns();
    needed.extend(plan.query.order.first().and_then(Order::column));
    if let Time::Column(name) = &plan.query.table.time {
        needed.push(name);
    }
    for line in lines {
        let Ok(members) = serde_json::from_str::<BTreeMap<String, IgnoredAny>>(line) else {
            return Err(mismatch(path, "a line is not a JSON object", "restore the file from a backup"));
        };
        if let Some(missing) = needed.iter().find(|name| !members.contains_key(**name)) {
            let hint = "replay with a configuration that does not read that column, or add it to a copy of the file";
            return Err(mismatch(path, &format!("a row has no column \"{missing}\""), hint));
        }
    }
    Ok(())
}

/// The server's message would quote the value, which redaction may be meant to hide.
fn conversion_error(path: &Path, error: PostgresError) -> SetupError {
    let Some(state) = error.sqlstate().filter(|state| state.starts_with("22") || state.starts_with("23")) else {
        return error.into();
    };
    let cause = format!("a value does not fit the current type of its column (SQLSTATE {state})");
    let file = quoted(&path.to_string_lossy());
    mismatch(path, &cause, Hint::new("to see the rows, run: ").shell(format!("walpost archive read {file}"))).into()
}

fn mismatch(path: &Path, cause: &str, hint: impl Into<Hint>) -> CommandError {
    let failure = Problem::new(codes::ARCHIVE_MISMATCH, format!("cannot replay {}", path.display()));
    CommandError::usage(failure.cause(cause).hint(hint))
}
