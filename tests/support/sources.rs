//! Reads the product's source files and its table of codes.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// The codes in `docs/codes.md`.
pub(crate) fn documented() -> BTreeSet<&'static str> {
    let rows = include_str!("../../docs/codes.md").lines().filter_map(|line| line.strip_prefix("| `"));
    rows.filter_map(|row| row.split('`').next()).collect()
}

/// The Rust and SQL files under a directory, each without its unit tests.
fn add_sources(directory: &Path, sources: &mut Vec<(PathBuf, String)>) {
    for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        let name = path.file_stem().unwrap().to_string_lossy();
        if name.ends_with("tests") || name == "simulation" {
            continue;
        }
        if path.is_dir() {
            add_sources(&path, sources);
        } else if path.extension().is_some_and(|extension| extension == "rs" || extension == "sql") {
            let text = fs::read_to_string(&path).unwrap();
            let product = text
                .replace("\npub(crate) mod tests {", "\nmod tests {")
                .split("\nmod tests {")
                .next()
                .unwrap()
                .to_owned();
            sources.push((path, product));
        }
    }
}

pub(crate) fn sources(directories: &[&str]) -> Vec<(PathBuf, String)> {
    let mut sources = Vec::new();
    for directory in directories {
        add_sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join(directory), &mut sources);
    }
    sources
}
