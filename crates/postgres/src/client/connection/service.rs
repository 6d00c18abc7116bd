//! Reads a named group of parameters from libpq's connection service file.

use std::path::{Path, PathBuf};

use super::SettingsError;
use super::parameters::{Parameter, Values, known_keyword};

/// Returns the parameters of a service, from the user's file or else from the one in `PGSYSCONFDIR`.
pub(super) fn read(name: &str, lookup: &impl Fn(&str) -> Option<String>) -> Result<Values, SettingsError> {
    let failed = |reason| SettingsError::Service { name: name.to_owned(), reason };
    let file_in = |variable, file| lookup(variable).map(|directory| Path::new(&directory).join(file));
    let user_file = lookup("PGSERVICEFILE").map(PathBuf::from).or_else(|| file_in("HOME", ".pg_service.conf"));
    let system_file = file_in("PGSYSCONFDIR", "pg_service.conf");
    for path in [user_file, system_file].into_iter().flatten().filter(|path| path.is_file()) {
        let text = crate::client::text_file::read(&path)
            .map_err(|error| failed(format!("cannot read {}: {error}", path.display())))?;
        let mut lines = (1..).zip(text.lines().map(str::trim));
        let header = format!("[{name}]");
        if !lines.any(|(_, line)| line.starts_with(&header)) {
            continue;
        }
        let section = lines.take_while(|(_, line)| !line.starts_with('['));
        let mut values = Values::new();
        for (number, line) in section.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
            let pair = line.split_once('=').and_then(|(name, value)| Some((known_keyword(name).ok()?, value)));
            let (keyword, value) = pair
                .ok_or_else(|| failed(format!("line {number} of {} is not a known keyword=value", path.display())))?;
            values.entry(keyword).or_insert(Parameter { name: keyword.to_owned(), value: value.to_owned() });
        }
        return Ok(values);
    }
    Err(failed("it is not defined; add it to ~/.pg_service.conf, or set PGSERVICEFILE to its file".to_owned()))
}
