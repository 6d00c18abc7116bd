//! The router options that control JSON expansion.

/// What becomes of nulls in an expanded payload.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum NullBehavior {
    /// They are left out.
    #[default]
    Ignore,
    /// They are kept, as optional bytes.
    OptionalBytes,
}

/// What becomes of empty arrays in an expanded payload.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum EmptyArrayBehavior {
    /// They are left out.
    #[default]
    Ignore,
    /// They are kept, as arrays of optional strings.
    OptionalString,
}

/// How the names in an expanded payload are adjusted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum FieldNameAdjustment {
    /// Not at all.
    #[default]
    None,
    /// What Avro does not allow becomes an underscore.
    Avro,
    /// What Avro does not allow becomes its Unicode number.
    AvroUnicode,
}
