//! The ways in which an encoder lets a payload spell the same field. A redaction rule must match all of them.

use std::collections::{BTreeMap, BTreeSet};

/// The spellings of a whole schema. They do not depend on the position, so a rule can only match too much.
#[derive(Debug, Default)]
pub(crate) struct Spellings {
    /// Each name of a field, with all names of that field.
    fields: BTreeMap<String, BTreeSet<String>>,
    /// The same for the branches of Avro's unions. A value may be wrapped in an object with one such member.
    branches: BTreeMap<String, BTreeSet<String>>,
    /// Whether the schema has a Protobuf map in which `"01"` is the key 1.
    pub(crate) has_integer_keys: bool,
}

impl Spellings {
    pub(crate) fn add_field(&mut self, names: &[String]) {
        add(&mut self.fields, names);
    }

    pub(crate) fn add_branch(&mut self, names: &[String]) {
        add(&mut self.branches, names);
    }

    /// Returns whether a member of a payload is the one that a rule names.
    pub(crate) fn is_same(&self, wanted: &str, name: &str) -> bool {
        if self.has_integer_keys && wanted.parse::<i128>().is_ok_and(|number| name.parse() == Ok(number)) {
            return true;
        }
        let lists = [&self.fields, &self.branches];
        wanted == name || lists.iter().any(|list| list.get(wanted).is_some_and(|names| names.contains(name)))
    }

    pub(crate) fn is_branch(&self, name: &str) -> bool {
        self.branches.contains_key(name)
    }

    pub(crate) fn is_field(&self, name: &str) -> bool {
        self.fields.contains_key(name)
    }
}

fn add(list: &mut BTreeMap<String, BTreeSet<String>>, names: &[String]) {
    for name in names {
        list.entry(name.clone()).or_default().extend(names.iter().cloned());
    }
}

/// Compares two names without regard to case and separators.
pub(crate) fn is_same_word(one: &str, other: &str) -> bool {
    fn letters(name: &str) -> impl Iterator<Item = char> {
        name.chars().filter(|character| character.is_alphanumeric()).flat_map(char::to_lowercase)
    }
    letters(one).eq(letters(other))
}
