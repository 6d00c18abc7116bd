//! `walpost import debezium`: converts a connector's configuration to a walpost.toml, and optionally imports the
//! connector's position.
//!
//! Every input option appears in the output, either as a key or in a comment that explains why it has none. Unknown
//! options are listed too. An unsupported option that changes what consumers receive becomes a line that walpost
//! rejects, so the file cannot be used without review. Passwords are never printed. The command changes nothing in
//! Kafka Connect, and in the database it writes only the checkpoint, on request.

mod offsets;
mod validation;

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

pub(crate) use offsets::Offsets;
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::subject::Subject;

use super::Outcome;
use crate::config::{self, Process, Settings};
use crate::debezium::import::convert;
use crate::exit::{CommandError, Exit};
use crate::{input, output};
use walpost_import::connector::Imported;
use walpost_import::given::InputFiles;
use walpost_import::snapshot::Purpose;
pub(crate) use walpost_import::version::Version;

/// A generous limit: a real configuration is a few kilobytes.
const MAX_FILE_BYTES: u64 = 16 << 20;

/// The arguments of `walpost import debezium`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Import {
    /// The configuration files of the connectors, and of the workers that supply their defaults.
    pub files: Vec<PathBuf>,
    /// The directory in which to write one file per connector. `None` writes to standard output.
    pub folder: Option<PathBuf>,
    /// The relay whose checkpoint receives the position. `None` uses the generated configuration.
    pub into: Option<Settings>,
    /// The Debezium version that runs the connectors, if their configuration does not reveal it.
    pub version: Option<Version>,
    /// The position to import as the checkpoint, if any.
    pub position: Option<Position>,
}

/// The source of an imported position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Position {
    /// The slot's confirmed position.
    Slot,
    /// The offset stored by Kafka Connect.
    Offsets(Offsets),
}

/// Imports connectors for a handover or for a first start.
///
/// # Errors
/// A file cannot be read or written, or the files contain no connector that can be imported.
pub(crate) async fn import(import: Import, purpose: Purpose) -> Outcome {
    let everything = read(&import.files)?;
    let mut imported = Vec::new();
    for connector in &everything.connectors {
        match convert(connector, &everything, import.version, purpose) {
            Ok(done) => imported.push(validation::with_errors_marked(done)),
            Err(reason) => {
                let what = format!("skipping connector {:?}", connector.name);
                let skipped = Problem::new(codes::IMPORT_CONNECTOR_SKIPPED, what).cause(reason);
                output::error_line(skipped.about(Subject::other(&connector.file)).to_line());
            }
        }
    }
    if imported.is_empty() {
        let hint = "pass the configuration of a PostgreSQL connector that uses the outbox event router";
        let problem = Problem::new(codes::IMPORT_NO_CONNECTOR, "there is nothing to import").hint(hint);
        return Err(CommandError::new(Exit::Configuration, problem));
    }
    if import.folder.is_none() && imported.len() > 1 {
        // A slot has only one consumer, so two connectors can never be merged into one relay.
        let count = imported.len();
        let what = format!("cannot write {count} configurations to standard output");
        let problem = Problem::new(codes::IMPORT_SEVERAL_CONNECTORS, what)
            .cause("each connector needs its own file")
            .hint("choose a directory with -o DIR");
        return Err(CommandError::usage(problem));
    }
    if import.into.is_some() && imported.len() > 1 {
        let what = "cannot import several connectors into one relay's configuration";
        let hint = "pass only the files of the connector that this relay replaces";
        let problem = Problem::new(codes::IMPORT_SEVERAL_CONNECTORS, what).hint(hint);
        return Err(CommandError::usage(problem));
    }
    match &import.folder {
        None if import.into.is_some() => {}
        Some(directory) => imported.iter().try_for_each(|imported| write(directory, imported))?,
        None => imported.iter().for_each(|imported| say!("{}", imported.toml.trim_end())),
    }
    if let Some(position) = &import.position {
        for imported in &imported {
            import_position(imported, import.into.clone(), position).await?;
        }
    }
    Ok(Exit::Success)
}

/// Stores the connector's position as the checkpoint of the relay that replaces it.
async fn import_position(imported: &Imported, into: Option<Settings>, position: &Position) -> Result<(), CommandError> {
    let settings = match into {
        Some(settings) => settings,
        None => generated_settings(imported)?,
    };
    crate::operations::setting_up::polled::require_wal(&settings, "importing a position")?;
    if !settings.backfills().is_empty() {
        let what = "cannot take over the connector's position";
        let cause = "a backfill would publish the connector's events again";
        let hint = "remove [outbox.backfill] from the configuration";
        let problem = Problem::new(codes::IMPORT_POSITION_REFUSED, what).cause(cause).hint(hint);
        return Err(CommandError::new(Exit::Configuration, problem));
    }
    match position {
        Position::Slot => offsets::import_slot_position(&settings).await,
        Position::Offsets(from) => {
            let owner = offsets::Owner { connector: &imported.name, prefix: &imported.prefix };
            offsets::import_offset(&settings, from, owner).await
        }
    }
}

/// Parses the configuration that was generated for a connector.
fn generated_settings(imported: &Imported) -> Result<Settings, CommandError> {
    let loaded = config::parse(&imported.without_undecided(), false, &Process).map_err(|errors| {
        let errors: Vec<String> = errors.iter().map(ToString::to_string).collect();
        let what = format!("cannot import the position of {} yet", imported.name);
        let problem = Problem::new(codes::IMPORT_POSITION_REFUSED, what).cause(errors.join("; "));
        CommandError::new(Exit::Configuration, problem)
    })?;
    Ok(loaded.settings)
}

fn read(files: &[PathBuf]) -> Result<InputFiles, CommandError> {
    let invalid = |what: String| Problem::new(codes::IMPORT_FILE_INVALID, what);
    let mut everything = InputFiles::default();
    for path in files {
        let name = input::shown(path);
        let refused = |problem: Problem| CommandError::new(Exit::Configuration, problem.about(Subject::other(&name)));
        let text = input::read_argument(path, MAX_FILE_BYTES)
            .map_err(|error| refused(invalid("cannot read the file".to_owned()).caused_by(&error)))?;
        everything.read(&name, &text).map_err(|reason| refused(invalid(reason)))?;
    }
    everything.resolve_containers().map_err(|reason| CommandError::new(Exit::Configuration, invalid(reason)))?;
    Ok(everything)
}

/// Writes the configuration to a new file in `directory`. Never overwrites a file.
fn write(directory: &Path, imported: &Imported) -> Result<(), CommandError> {
    let path = directory.join(file_name(&imported.label));
    let written = fs::create_dir_all(directory)
        .and_then(|()| File::create_new(&path))
        .and_then(|mut file| file.write_all(imported.toml.as_bytes()));
    written.map_err(|error| {
        let problem = Problem::new(codes::OUTPUT_FAILED, format!("cannot write {}", path.display()));
        CommandError::new(Exit::Configuration, problem.cause(error))
    })?;
    say!("{}", path.display());
    Ok(())
}

fn file_name(connector: &str) -> String {
    let is_plain = |ch: char| ch.is_ascii_alphanumeric() || matches!(ch, '-' | '_' | '.');
    let name: String = connector.chars().map(|ch| if is_plain(ch) { ch } else { '_' }).collect();
    format!("{}.toml", name.trim_start_matches('.'))
}
