//! `walpost import debezium`: makes a walpost.toml of a connector's configuration, and on request takes over how far the connector got.
//!
//! Each option that was given appears in what comes out: as a key, or in a comment that says why there is none. What nobody knows is named too.
//! What cannot be had and changes what consumers get stands there as a line that walpost refuses, so that nobody runs the file unread.
//! Passwords are never printed. Nothing in Kafka Connect is touched, and in the database nothing but the checkpoint, on request.

mod offsets;

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

pub use offsets::Offsets;

use super::Outcome;
use crate::config::{self, Process, Settings};
use crate::debezium::import::connector::Imported;
use crate::debezium::import::given::Everything;
pub use crate::debezium::import::version::Version;
use crate::debezium::import::{connector, given};
use crate::exit::{CommandError, Exit};
use crate::input;

/// A configuration is some kilobytes.
const MAX_FILE_BYTES: u64 = 16 << 20;

/// What is imported, and where to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Import {
    /// Connectors, and workers whose defaults they have.
    pub files: Vec<PathBuf>,
    /// A folder for one file a connector; standard output without it.
    pub folder: Option<PathBuf>,
    /// The relay whose checkpoint the position becomes; without it that of the configuration that is made.
    pub into: Option<Settings>,
    /// Which Debezium runs the connectors, where the configuration does not tell.
    pub version: Option<Version>,
    /// What becomes the checkpoint, if anything does.
    pub position: Option<Position>,
}

/// Where to go on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Position {
    /// Where the slot is confirmed.
    Slot,
    /// Where Connect's stored offset is.
    Offsets(Offsets),
}

/// Imports connectors.
///
/// # Errors
/// A file cannot be read or written, or nothing in it can be imported.
pub async fn import(import: Import) -> Outcome {
    let everything = read(&import.files)?;
    let mut imported = Vec::new();
    for connector in &everything.connectors {
        match connector::import(connector, &everything, import.version) {
            Ok(done) => imported.push(done),
            Err(reason) => complain!(
                "[import_connector_skipped] {}: connector {:?} is not imported: {reason}",
                connector.file,
                connector.name
            ),
        }
    }
    if imported.is_empty() {
        let sentence = "[import_no_connector] there is nothing to import; name the configuration of a connector for PostgreSQL that has an outbox event router";
        return Err(CommandError::with_message(Exit::Configuration, sentence));
    }
    if import.folder.is_none() && imported.len() > 1 {
        // A slot has one reader, so that two connectors never become one relay.
        let count = imported.len();
        let sentence = format!(
            "[import_several_connectors] {count} connectors become {count} files, and standard output is one; name a folder for them: -o DIR"
        );
        return Err(CommandError::with_message(Exit::Usage, sentence));
    }
    if import.into.is_some() && imported.len() > 1 {
        let sentence = "[import_several_connectors] one configuration is one relay, and these are several connectors; name the files of the one that became it";
        return Err(CommandError::with_message(Exit::Usage, sentence));
    }
    match &import.folder {
        None if import.into.is_some() => {}
        Some(folder) => imported.iter().try_for_each(|imported| write(folder, imported))?,
        None => imported.iter().for_each(|imported| say!("{}", imported.toml.trim_end())),
    }
    if let Some(position) = &import.position {
        for imported in &imported {
            take_over(imported, import.into.clone(), position).await?;
        }
    }
    Ok(Exit::Success)
}

/// Makes how far the connector got the checkpoint of the relay that was made of it.
async fn take_over(imported: &Imported, into: Option<Settings>, position: &Position) -> Result<(), CommandError> {
    let settings = match into {
        Some(settings) => settings,
        None => made(imported)?,
    };
    match position {
        Position::Slot => offsets::take_slot(&settings).await,
        Position::Offsets(from) => {
            let owner = offsets::Owner { connector: &imported.name, prefix: &imported.prefix };
            offsets::take_offset(&settings, from, owner).await
        }
    }
}

/// The settings of what was made of a connector.
fn made(imported: &Imported) -> Result<Settings, CommandError> {
    let loaded = config::parse(&imported.without_undecided(), false, &Process).map_err(|faults| {
        let faults: Vec<String> = faults.iter().map(ToString::to_string).collect();
        let sentence = format!(
            "[import_position_refused] the position of {} cannot be taken over yet: {}",
            imported.name,
            faults.join("; ")
        );
        CommandError::with_message(Exit::Configuration, sentence)
    })?;
    Ok(loaded.settings)
}

fn read(files: &[PathBuf]) -> Result<Everything, CommandError> {
    let mut everything = Everything::default();
    for path in files {
        let name = input::shown(path);
        let refused = |reason: String| {
            CommandError::with_message(Exit::Configuration, format!("[import_file_invalid] {name}: {reason}"))
        };
        let bytes = input::read_argument(path, MAX_FILE_BYTES)
            .map_err(|error| refused(format!("it cannot be read: {error}")))?;
        given::decoded(bytes).and_then(|text| everything.read(&name, &text)).map_err(refused)?;
    }
    Ok(everything)
}

/// Writes a file that is not there yet.
fn write(folder: &Path, imported: &Imported) -> Result<(), CommandError> {
    let path = folder.join(file_name(&imported.name));
    let written = fs::create_dir_all(folder)
        .and_then(|()| File::create_new(&path))
        .and_then(|mut file| file.write_all(imported.toml.as_bytes()));
    written.map_err(|error| {
        CommandError::with_message(
            Exit::Configuration,
            format!("[output_failed] {} cannot be written: {error}", path.display()),
        )
    })?;
    say!("{}", path.display());
    Ok(())
}

fn file_name(connector: &str) -> String {
    let is_plain = |ch: char| ch.is_ascii_alphanumeric() || matches!(ch, '-' | '_' | '.');
    let name: String = connector.chars().map(|ch| if is_plain(ch) { ch } else { '_' }).collect();
    format!("{}.toml", name.trim_start_matches('.'))
}
