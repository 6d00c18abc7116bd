//! Reads a secret key from a file.

use std::io::ErrorKind;
use std::path::Path;

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_events::Key;

use super::environment::Environment;
use super::problems::unreadable_file;
use crate::input;

/// Reads a key, whose ID is the file's name without `.key`. The error never contains the key.
pub(crate) fn read(path: &Path, env: &dyn Environment) -> Result<Key, Problem> {
    // A name without a directory or an extension may be the key itself.
    let is_shown = path.to_string_lossy().contains(['/', '.']) || path.exists();
    let shown = if is_shown { input::shown(path) } else { "the file".to_owned() };
    // A binary or oversized file is no key either.
    let text = env
        .read(path)
        .or_else(|error| if error.kind() == ErrorKind::InvalidData { Ok(String::new()) } else { Err(error) });
    let text = text.map_err(|cause| unreadable_file(&shown, &cause))?;
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    Key::parse(name.strip_suffix(".key").unwrap_or(&name), &text)
        .map_err(|reason| Problem::new(codes::KEY_FILE_INVALID, format!("cannot use {shown}")).cause(reason))
}
