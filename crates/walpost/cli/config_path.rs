//! Parses `--config`, and falls back on the packaged configuration if the working directory has none.

use std::ffi::OsStr;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::parser::ValueSource;
use clap::{Arg, Command, Error};

use crate::config::{self, PACKAGED_FILE, Process};

#[derive(Clone)]
pub(super) struct Parser;

impl TypedValueParser for Parser {
    type Value = PathBuf;

    fn parse_ref(&self, command: &Command, arg: Option<&Arg>, value: &OsStr) -> Result<PathBuf, Error> {
        PathBufValueParser::new().parse_ref(command, arg, value)
    }

    fn parse_ref_(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        value: &OsStr,
        source: ValueSource,
    ) -> Result<PathBuf, Error> {
        let path = self.parse_ref(command, arg, value)?;
        let uses_package = source == ValueSource::DefaultValue && is_absent(&path) && Path::new(PACKAGED_FILE).exists();
        Ok(if uses_package { PACKAGED_FILE.into() } else { path })
    }
}

/// Under `sudo -u walpost`, the working directory is often another user's, and cannot be searched.
fn is_absent(path: &Path) -> bool {
    let error = path.symlink_metadata().err().map(|error| error.kind());
    matches!(error, Some(ErrorKind::NotFound | ErrorKind::PermissionDenied))
        && !config::is_replaced_by_variables(path, &Process)
}
