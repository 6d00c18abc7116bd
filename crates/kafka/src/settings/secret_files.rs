//! Properties whose values come from files. Each new client reads them again, so that a rotation needs no restart.

use std::fs::File;
use std::io::Read as _;

use walpost_core::util::text_file::{decode, without_final_newline};

use super::Settings;

const MAX_BYTES: u64 = 1 << 20;

impl Settings {
    /// Makes each new client read the property's value from this file.
    #[must_use]
    pub fn with_secret_file(mut self, property: &str, path: &str) -> Self {
        self.secret_files.insert(property.to_owned(), path.to_owned());
        self
    }

    /// Returns the settings with the files' current contents.
    ///
    /// # Errors
    /// A file is unreadable or empty, as it may be during a rotation.
    pub(crate) fn with_current_secrets(&self) -> Result<Self, String> {
        let mut current = self.clone();
        for (property, path) in &self.secret_files {
            let value = read(path).map_err(|cause| format!("cannot read {property} from {path}: {cause}"))?;
            current.properties.insert(property.clone(), value);
        }
        Ok(current)
    }
}

/// Returns a file's text without its final line break.
pub(crate) fn read(path: &str) -> Result<String, String> {
    let mut bytes = Vec::new();
    let length = File::open(path).and_then(|file| file.take(MAX_BYTES + 1).read_to_end(&mut bytes));
    if length.map_err(|error| error.to_string())? as u64 > MAX_BYTES {
        return Err("the file is larger than 1 MiB".to_owned());
    }
    let text = decode(&bytes).map_err(|error| error.to_string())?;
    match without_final_newline(&text) {
        "" => Err("the file is empty".to_owned()),
        value => Ok(value.to_owned()),
    }
}
