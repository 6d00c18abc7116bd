//! Catalog metadata that pgoutput does not send: NOT NULL, DEFAULT, and the definitions of types.
//!
//! For each column, pgoutput sends only the name, type OID and type modifier. Only the catalog knows whether the column
//! is nullable, what its default is, and whether an OID above 16384 is an enum (with which labels) or a domain (over
//! which type). The catalog is queried once for each Relation message.
//!
//! A Relation message describes the table at that point in the WAL, but a description reflects the time of the query.
//! It omits columns and types that were dropped in between, and is empty for a dropped table. Callers must therefore
//! expect any lookup to return nothing.

use crate::time::Timestamp;

/// The catalog metadata of a relation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Description {
    /// All columns in order, including unpublished ones.
    pub columns: Vec<ColumnDescription>,
    /// The types of the columns, and the types that those depend on.
    pub types: Vec<TypeDescription>,
    /// The database's time when a relay read it. A row that is scheduled for after that time may not be due yet.
    pub read_at: Option<Timestamp>,
}

/// A column of a [`Description`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ColumnDescription {
    /// Its name.
    pub name: String,
    /// The OID of its type.
    pub type_id: u32,
    /// The column's `atttypmod`, or -1 if it has none.
    pub type_modifier: i32,
    /// Whether the column itself is declared NOT NULL. Its domain may have a separate constraint.
    pub not_null: bool,
    /// The DEFAULT expression as `pg_get_expr` prints it, with all names outside `pg_catalog` qualified. The expression
    /// of a generated column does not count as a DEFAULT.
    pub default: Option<String>,
}

/// A column's type, or a type that it depends on as a domain base, array element, range or range subtype.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TypeDescription {
    /// Its OID.
    pub id: u32,
    /// Its schema.
    pub schema: String,
    /// Its name in the catalog, such as `_text` for an array.
    pub name: String,
    /// Its kind and definition.
    pub kind: TypeKind,
}

/// The kind of a type, and its definition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TypeKind {
    /// A base type, which the catalog does not describe further.
    Base,
    /// An enum.
    Enum {
        /// The labels in sort order.
        labels: Vec<String>,
    },
    /// A domain.
    Domain {
        /// The OID of the base type, which may itself be a domain.
        base: u32,
        /// The modifier of the base type, or -1 if it has none.
        type_modifier: i32,
        /// Whether the domain is declared NOT NULL.
        not_null: bool,
        /// The DEFAULT expression, in the same format as a column's.
        default: Option<String>,
    },
    /// An array.
    Array {
        /// The OID of the element type.
        element: u32,
    },
    /// A composite type.
    Composite,
    /// A range.
    Range,
    /// A multirange.
    Multirange,
    /// A pseudo-type, which a column cannot have.
    Pseudo,
}

impl Description {
    /// Returns the column with this name.
    #[must_use]
    pub fn column(&self, name: &str) -> Option<&ColumnDescription> {
        self.columns.iter().find(|column| column.name == name)
    }

    /// Returns the type with this OID.
    #[must_use]
    pub fn type_of(&self, id: u32) -> Option<&TypeDescription> {
        self.types.iter().find(|described| described.id == id)
    }

    /// Follows nested domains to the OID of the underlying type. Returns `id` for any other or unknown type.
    #[must_use]
    pub fn base_of(&self, id: u32) -> u32 {
        // The fold limits the number of steps, so even a cycle of domains terminates.
        self.types.iter().fold(id, |id, _| match self.type_of(id) {
            Some(TypeDescription { kind: TypeKind::Domain { base, .. }, .. }) => *base,
            _ => id,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn domain(id: u32, base: u32) -> TypeDescription {
        let kind = TypeKind::Domain { base, type_modifier: -1, not_null: false, default: None };
        TypeDescription { id, schema: "public".to_owned(), name: format!("d{id}"), kind }
    }

    #[test]
    fn base_of_follows_nested_domains() {
        let text = TypeDescription { kind: TypeKind::Base, ..domain(25, 0) };
        let types = vec![domain(3, 25), domain(2, 3), text, domain(1, 2), domain(7, 8), domain(8, 7), domain(9, 99)];
        let description = Description { types, ..Description::default() };
        for (id, base) in [(1, 25), (2, 25), (3, 25), (25, 25), (9, 99), (99, 99)] {
            assert_eq!(description.base_of(id), base, "{id}");
        }
        assert!([7, 8].contains(&description.base_of(7)), "a cycle terminates");
        assert_eq!(Description::default().base_of(1), 1);
    }

    #[test]
    fn column_lookup_is_case_sensitive() {
        let column = |name: &str, type_id| ColumnDescription {
            name: name.to_owned(),
            type_id,
            type_modifier: -1,
            not_null: true,
            default: None,
        };
        let description =
            Description { columns: vec![column("id", 1), column("Id", 2)], types: Vec::new(), read_at: None };
        for (name, type_id) in [("id", Some(1)), ("Id", Some(2)), ("ID", None), ("", None)] {
            assert_eq!(description.column(name).map(|column| column.type_id), type_id, "{name}");
        }
    }
}
