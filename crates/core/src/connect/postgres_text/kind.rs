//! Classifies a column's type by its OID alone, without a catalog lookup.
//!
//! The kind selects the parser for a value. An unrecognized type keeps its OID.

use std::fmt;

use super::oid;

/// A column's type, as determined from the type's OID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Kind {
    /// `boolean`
    Boolean,
    /// `smallint`
    Int2,
    /// `integer`
    Int4,
    /// `bigint`
    Int8,
    /// `text`, `character varying`, `character(n)`, `name`, `"char"`, `xml`, `inet`, `cidr` and `macaddr`. PostgreSQL's
    /// text output is the value.
    Text,
    /// `uuid`
    Uuid,
    /// `json`: the text as it was inserted.
    Json,
    /// `jsonb`: the server's normalized text.
    Jsonb,
    /// `bytea`
    Bytea,
    /// `timestamp without time zone`
    Timestamp,
    /// `timestamp with time zone`
    Timestamptz,
    /// Any other type, with its OID. The OIDs of extension types (citext, hstore, …), enums and domains differ between
    /// databases. A domain is replaced by its base type if the catalog can be read.
    Other(u32),
}

impl Kind {
    /// Returns the kind of the type with this OID.
    #[must_use]
    pub const fn of(type_id: u32) -> Self {
        match type_id {
            oid::BOOL => Self::Boolean,
            oid::INT2 => Self::Int2,
            oid::INT4 => Self::Int4,
            oid::INT8 => Self::Int8,
            oid::TEXT | oid::VARCHAR | oid::BPCHAR | oid::NAME | oid::CHAR => Self::Text,
            oid::XML | oid::INET | oid::CIDR | oid::MACADDR => Self::Text,
            oid::UUID => Self::Uuid,
            oid::JSON => Self::Json,
            oid::JSONB => Self::Jsonb,
            oid::BYTEA => Self::Bytea,
            oid::TIMESTAMP => Self::Timestamp,
            oid::TIMESTAMPTZ => Self::Timestamptz,
            other => Self::Other(other),
        }
    }

    /// Returns whether the text format is used as the value. That is true for text, UUID and JSON types. It is also
    /// true for every type that is not built in, because Debezium treats enums and citext as text.
    #[must_use]
    pub const fn is_textual(self) -> bool {
        match self {
            Self::Text | Self::Uuid | Self::Json | Self::Jsonb => true,
            Self::Other(type_id) => type_id >= FIRST_NORMAL_OID,
            Self::Boolean
            | Self::Int2
            | Self::Int4
            | Self::Int8
            | Self::Bytea
            | Self::Timestamp
            | Self::Timestamptz => false,
        }
    }

    /// Returns whether this is an integer type.
    #[must_use]
    pub const fn is_integer(self) -> bool {
        matches!(self, Self::Int2 | Self::Int4 | Self::Int8)
    }
}

/// The lowest OID that a user-defined type can have (`FirstNormalObjectId` in `transam.h`).
const FIRST_NORMAL_OID: u32 = 16384;

impl fmt::Display for Kind {
    /// Writes the type's SQL name.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Boolean => "boolean",
            Self::Int2 => "smallint",
            Self::Int4 => "integer",
            Self::Int8 => "bigint",
            Self::Text => "text",
            Self::Uuid => "uuid",
            Self::Json => "json",
            Self::Jsonb => "jsonb",
            Self::Bytea => "bytea",
            Self::Timestamp => "timestamp without time zone",
            Self::Timestamptz => "timestamp with time zone",
            Self::Other(type_id) => return write!(f, "the type with OID {type_id}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_defined_types_are_textual() {
        for (type_id, is_textual) in [(16383, false), (16384, true), (u32::MAX, true), (1700, false), (869, true)] {
            assert_eq!(Kind::of(type_id).is_textual(), is_textual, "{type_id}");
        }
    }

    #[test]
    fn maps_oids_to_kinds() {
        let cases = [
            (16, Kind::Boolean, "boolean"),
            (17, Kind::Bytea, "bytea"),
            (18, Kind::Text, "text"),
            (19, Kind::Text, "text"),
            (20, Kind::Int8, "bigint"),
            (21, Kind::Int2, "smallint"),
            (23, Kind::Int4, "integer"),
            (25, Kind::Text, "text"),
            (114, Kind::Json, "json"),
            (1042, Kind::Text, "text"),
            (1043, Kind::Text, "text"),
            (1114, Kind::Timestamp, "timestamp without time zone"),
            (1184, Kind::Timestamptz, "timestamp with time zone"),
            (2950, Kind::Uuid, "uuid"),
            (3802, Kind::Jsonb, "jsonb"),
            (1700, Kind::Other(1700), "the type with OID 1700"),
            (0, Kind::Other(0), "the type with OID 0"),
        ];
        for (type_id, kind, name) in cases {
            assert_eq!((Kind::of(type_id), Kind::of(type_id).to_string().as_str()), (kind, name));
        }
    }
}
