//! Schemas, modeled on `org.apache.kafka.connect.data.Schema`.

use std::sync::Arc;

use super::Value;

/// The schema names of Debezium's and Connect's logical types.
pub mod logical {
    /// An arbitrary-precision number, as the bytes of its unscaled value.
    pub const DECIMAL: &str = "org.apache.kafka.connect.data.Decimal";
    /// Connect's date type: days since 1970.
    pub const CONNECT_DATE: &str = "org.apache.kafka.connect.data.Date";
    /// Connect's time type: milliseconds since midnight.
    pub const CONNECT_TIME: &str = "org.apache.kafka.connect.data.Time";
    /// Connect's timestamp type: milliseconds since 1970.
    pub const CONNECT_TIMESTAMP: &str = "org.apache.kafka.connect.data.Timestamp";
    /// JSON as text.
    pub const JSON: &str = "io.debezium.data.Json";
    /// XML as text.
    pub const XML: &str = "io.debezium.data.Xml";
    /// A UUID as text.
    pub const UUID: &str = "io.debezium.data.Uuid";
    /// An enum label. The `allowed` parameter lists all labels.
    pub const ENUM: &str = "io.debezium.data.Enum";
    /// A bit string in little-endian bytes. The `length` parameter is the maximum number of bits.
    pub const BITS: &str = "io.debezium.data.Bits";
    /// An `ltree` label path.
    pub const LTREE: &str = "io.debezium.data.Ltree";
    /// A `tsvector` document for full-text search.
    pub const TSVECTOR: &str = "io.debezium.data.Tsvector";
    /// Days since 1970.
    pub const DATE: &str = "io.debezium.time.Date";
    /// A date as text.
    pub const ISO_DATE: &str = "io.debezium.time.IsoDate";
    /// Milliseconds since midnight.
    pub const TIME: &str = "io.debezium.time.Time";
    /// Microseconds since midnight.
    pub const MICRO_TIME: &str = "io.debezium.time.MicroTime";
    /// Nanoseconds since midnight.
    pub const NANO_TIME: &str = "io.debezium.time.NanoTime";
    /// A time of day as text.
    pub const ISO_TIME: &str = "io.debezium.time.IsoTime";
    /// A time of day in UTC, as text.
    pub const ZONED_TIME: &str = "io.debezium.time.ZonedTime";
    /// Milliseconds since 1970.
    pub const TIMESTAMP: &str = "io.debezium.time.Timestamp";
    /// Microseconds since 1970.
    pub const MICRO_TIMESTAMP: &str = "io.debezium.time.MicroTimestamp";
    /// Nanoseconds since 1970.
    pub const NANO_TIMESTAMP: &str = "io.debezium.time.NanoTimestamp";
    /// A timestamp as text.
    pub const ISO_TIMESTAMP: &str = "io.debezium.time.IsoTimestamp";
    /// A timestamp in UTC, as text.
    pub const ZONED_TIMESTAMP: &str = "io.debezium.time.ZonedTimestamp";
    /// A duration in microseconds, counting a month as 30.4375 days.
    pub const MICRO_DURATION: &str = "io.debezium.time.MicroDuration";
    /// A duration as text.
    pub const INTERVAL: &str = "io.debezium.time.Interval";
    /// A decimal whose scale varies by value: a struct of `scale` and `value`.
    pub const VARIABLE_SCALE_DECIMAL: &str = "io.debezium.data.VariableScaleDecimal";
    /// A two-dimensional point: a struct of `x`, `y`, `wkb` and `srid`.
    pub const POINT: &str = "io.debezium.data.geometry.Point";
    /// A PostGIS `geometry`: a struct of `wkb` and `srid`.
    pub const GEOMETRY: &str = "io.debezium.data.geometry.Geometry";
    /// A PostGIS `geography`: a struct of `wkb` and `srid`.
    pub const GEOGRAPHY: &str = "io.debezium.data.geometry.Geography";
    /// A vector of doubles.
    pub const DOUBLE_VECTOR: &str = "io.debezium.data.DoubleVector";
    /// A vector of floats.
    pub const FLOAT_VECTOR: &str = "io.debezium.data.FloatVector";
    /// A vector that stores only its nonzero elements: a struct of `dimensions` and `vector`.
    pub const SPARSE_DOUBLE_VECTOR: &str = "io.debezium.data.SparseDoubleVector";
}

/// The type and metadata of a value.
#[derive(Debug, Clone, PartialEq)]
pub struct Schema {
    /// The type.
    pub kind: SchemaType,
    /// Whether the value may be null.
    pub is_optional: bool,
    /// The name of a logical type or of a struct.
    pub name: Option<Arc<str>>,
    /// The version of the named type.
    pub version: Option<i32>,
    /// A human-readable description.
    pub doc: Option<Arc<str>>,
    /// The parameters of a logical type, in serialization order.
    pub parameters: Vec<(Arc<str>, Arc<str>)>,
    /// The value that replaces null.
    pub default: Option<Value>,
}

/// The type of a schema.
#[derive(Debug, Clone, PartialEq)]
pub enum SchemaType {
    /// `int8`
    Int8,
    /// `int16`
    Int16,
    /// `int32`
    Int32,
    /// `int64`
    Int64,
    /// `float`
    Float32,
    /// `double`
    Float64,
    /// `boolean`
    Boolean,
    /// `string`
    String,
    /// `bytes`
    Bytes,
    /// `array` of items
    Array(Arc<Schema>),
    /// `map` of keys and values
    Map(Arc<Schema>, Arc<Schema>),
    /// `struct` of fields, in order
    Struct(Vec<Field>),
}

impl SchemaType {
    /// Returns the type's name as `JsonConverter` writes it.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Int8 => "int8",
            Self::Int16 => "int16",
            Self::Int32 => "int32",
            Self::Int64 => "int64",
            Self::Float32 => "float",
            Self::Float64 => "double",
            Self::Boolean => "boolean",
            Self::String => "string",
            Self::Bytes => "bytes",
            Self::Array(_) => "array",
            Self::Map(..) => "map",
            Self::Struct(_) => "struct",
        }
    }
}

/// A field of a struct.
#[derive(Debug, Clone, PartialEq)]
pub struct Field {
    /// The field's name.
    pub name: Arc<str>,
    /// The field's schema. Fields with equal schemas share it.
    pub schema: Arc<Schema>,
}

impl Schema {
    /// Returns a required schema of this type with no metadata.
    #[must_use]
    pub const fn of(kind: SchemaType) -> Self {
        Self { kind, is_optional: false, name: None, version: None, doc: None, parameters: Vec::new(), default: None }
    }

    /// Sets the name and version of the logical type.
    #[must_use]
    pub fn named(self, name: &str, version: i32) -> Self {
        Self { name: Some(Arc::from(name)), version: Some(version), ..self }
    }

    /// Makes the schema optional, so that it allows null.
    #[must_use]
    pub fn optional(self) -> Self {
        Self { is_optional: true, ..self }
    }

    /// Sets the description.
    #[must_use]
    pub fn documented(self, doc: &str) -> Self {
        Self { doc: Some(Arc::from(doc)), ..self }
    }

    /// Appends a parameter.
    #[must_use]
    pub fn with_parameter(mut self, name: &str, value: impl AsRef<str>) -> Self {
        self.parameters.push((Arc::from(name), Arc::from(value.as_ref())));
        self
    }

    /// Returns whether the schema has this logical type name.
    #[must_use]
    pub fn is_named(&self, name: &str) -> bool {
        self.name.as_deref() == Some(name)
    }

    /// Returns the value that replaces a missing value: the default if there is one, otherwise null.
    #[must_use]
    pub fn null(&self) -> Value {
        self.default.clone().unwrap_or(Value::Null)
    }
}
