//! Properties whose values come from files. Each new client reads them again, so that a rotation needs no restart.

use std::fs::File;

use walpost_core::util::text_file::{decode, read_limited, without_final_newline};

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
    let bytes = File::open(path).and_then(|file| read_limited(file, MAX_BYTES)).map_err(|error| error.to_string())?;
    let text = decode(&bytes).map_err(|error| error.to_string())?;
    match without_final_newline(&text) {
        "" => Err("the file is empty".to_owned()),
        value => Ok(value.to_owned()),
    }
}
