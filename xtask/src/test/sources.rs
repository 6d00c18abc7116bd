//! Finds tests in source files, so that a filter needs only some programs compiled and some packages installed.
//!
//! The search may find too much, which only costs time, because the compiled program has the exact names. It must not
//! find too little, so each run compares it with those names.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result};

use crate::files;

/// A test function, or all tests of a file that defines them with a macro.
#[derive(Debug)]
pub(super) struct Declaration {
    /// The file's path, as a module path.
    pub(super) module: String,
    /// The identifiers of which the test's name may consist.
    words: BTreeSet<String>,
    pub(super) is_slow: bool,
}

impl Declaration {
    /// Returns whether the test's name may contain `filter`.
    pub(super) fn may_match(&self, filter: &str) -> bool {
        let parts: Vec<&str> = filter.split(':').collect();
        match parts.as_slice() {
            [first, middle @ .., last] => {
                self.words.iter().any(|word| word.starts_with(last))
                    && self.words.iter().any(|word| word.ends_with(first))
                    && middle.iter().all(|part| part.is_empty() || self.words.contains(*part))
            }
            _ => self.words.iter().any(|word| word.contains(filter)),
        }
    }
}

/// Returns the tests in the directory of a crate's root file.
pub(super) fn declarations(root: &Path) -> Result<Vec<Declaration>> {
    in_directory(root.parent().context("a crate's root file has no directory")?, "")
}

fn in_directory(directory: &Path, prefix: &str) -> Result<Vec<Declaration>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).with_context(|| format!("cannot list {}", directory.display()))? {
        let path = entry?.path();
        let module = format!("{prefix}{}", path.file_stem().unwrap_or_default().display());
        if path.is_dir() {
            found.extend(in_directory(&path, &format!("{module}::"))?);
        } else if path.is_file() && path.extension().is_some_and(|extension| extension == "rs") {
            found.extend(in_file(&module, &files::read(&path)?));
        }
    }
    Ok(found)
}

fn in_file(module: &str, text: &str) -> Vec<Declaration> {
    let mut modules: BTreeSet<String> = identifiers(module).map(str::to_owned).collect();
    let mut found = Vec::new();
    // The attributes since the last function.
    let mut is_test = false;
    let mut is_slow = false;
    for line in text.lines().map(str::trim) {
        if line.starts_with("#[") {
            is_test |= line.starts_with("#[test]") || line.starts_with("#[tokio::test");
            is_slow |= line.starts_with("#[ignore");
        }
        if line.ends_with('{') {
            modules.extend(name_after("mod ", line));
        }
        if is_test && let Some(name) = name_after("fn ", line) {
            let mut words = modules.clone();
            words.insert(name);
            // A macro takes the name from its arguments, which may be anywhere in the file.
            if line.contains('$') {
                words.extend(identifiers(text).map(str::to_owned));
                is_slow = true;
            }
            found.push(Declaration { module: module.to_owned(), words, is_slow });
            is_test = false;
            is_slow = false;
        }
    }
    found
}

fn identifiers(text: &str) -> impl Iterator<Item = &str> {
    text.split(|character: char| !character.is_alphanumeric() && character != '_').filter(|word| !word.is_empty())
}

fn name_after(keyword: &str, line: &str) -> Option<String> {
    let (_, rest) = line.split_once(keyword)?;
    identifiers(rest).next().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "mod other;\nmod tests {\nfn helper() {}\n#[tokio::test]\n#[ignore]\nasync fn resumes() {}\n}";

    #[test]
    fn every_part_of_a_name_matches() {
        let found = in_file("wal::session", FILE);
        assert!(found[0].is_slow);
        let name = "wal::session::tests::resumes";
        for start in 0..name.len() {
            for end in start..=name.len() {
                assert!(found[0].may_match(&name[start..end]), "{}", &name[start..end]);
            }
        }
    }

    #[test]
    fn other_identifiers_do_not_match() {
        for filter in ["helper", "other", "sess::", "::sumes", "wal::sess::tests", "poll::session"] {
            assert!(!in_file("wal::session", FILE).iter().any(|test| test.may_match(filter)), "{filter}");
        }
    }

    #[test]
    fn arguments_of_a_macro_match() {
        let found = in_file("quiet", "macro_rules! each {\n#[test]\nfn $sink() {}\n}\neach!(redis);");
        assert!(found[0].may_match("quiet::redis"));
    }
}
