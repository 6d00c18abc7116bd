//! The name of a table, and its description in the catalog.

pub mod description;
pub mod name_lookup;

use std::fmt;

/// The schema and name of a table as stored in the catalog: unquoted, with case preserved.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TableName {
    /// The schema.
    pub schema: String,
    /// The table's name within the schema.
    pub table: String,
}

impl fmt::Display for TableName {
    /// Formats the qualified name, and quotes each part that is not a plain lowercase identifier.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", Quoted(&self.schema), Quoted(&self.table))
    }
}

/// Formats an SQL identifier, quoted if necessary.
struct Quoted<'a>(&'a str);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let has_plain_start = self.0.starts_with(|first: char| first.is_ascii_lowercase() || first == '_');
        let has_plain_characters = self.0.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_');
        if has_plain_start && has_plain_characters {
            f.write_str(self.0)
        } else {
            write!(f, "\"{}\"", self.0.replace('"', "\"\""))
        }
    }
}
