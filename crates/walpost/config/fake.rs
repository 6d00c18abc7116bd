//! An in-memory [`Environment`] for tests.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use super::environment::Environment;

#[derive(Debug, Clone, Default)]
pub(crate) struct Fake {
    variables: BTreeMap<String, String>,
    files: BTreeMap<PathBuf, String>,
    public: Vec<PathBuf>,
}

impl Fake {
    pub(crate) fn with_variable(mut self, name: &str, value: &str) -> Self {
        self.variables.insert(name.to_owned(), value.to_owned());
        self
    }

    pub(crate) fn with_file(mut self, path: &str, text: &str) -> Self {
        self.files.insert(PathBuf::from(path), text.to_owned());
        self
    }

    /// Adds a world-readable file.
    #[cfg(feature = "kafka")]
    pub(crate) fn with_public_file(mut self, path: &str, text: &str) -> Self {
        self.public.push(PathBuf::from(path));
        self.with_file(path, text)
    }
}

impl Environment for Fake {
    fn variable(&self, name: &str) -> Option<String> {
        self.variables.get(name).cloned()
    }

    fn variable_names(&self) -> Vec<String> {
        self.variables.keys().cloned().collect()
    }

    fn read(&self, path: &Path) -> io::Result<String> {
        self.files.get(path).cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn is_readable_by_all(&self, path: &Path) -> bool {
        self.public.iter().any(|public| public == path)
    }

    fn run_id(&self) -> String {
        "00000000-0000-4000-8000-000000000000".to_owned()
    }
}
