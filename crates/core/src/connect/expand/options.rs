//! The router options that control JSON expansion.

/// How an expanded payload handles nulls.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum NullBehavior {
    /// Omit nulls.
    #[default]
    Ignore,
    /// Keep nulls as optional bytes.
    OptionalBytes,
}

/// How an expanded payload handles empty arrays.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum EmptyArrayBehavior {
    /// Omit empty arrays.
    #[default]
    Ignore,
    /// Keep empty arrays as arrays of optional strings.
    OptionalString,
}

/// How field names in an expanded payload are adjusted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum FieldNameAdjustment {
    /// Keep names unchanged.
    #[default]
    None,
    /// Replace each character that Avro does not allow with an underscore.
    Avro,
    /// Replace each character that Avro does not allow with a Unicode escape, such as `_u002e`.
    AvroUnicode,
}
