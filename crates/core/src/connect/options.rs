//! The Debezium connector options and Connect converter options that control how values are serialized.

use crate::util::options;
use crate::util::options::{KnownOption, OptionError, Parsed, boolean, word};

/// Options that control the serialization of keys, values and headers. Each field has its Debezium or Kafka Connect
/// name, with `_` in place of `.`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    /// `key.converter` and its options.
    pub key_converter: ConverterChoice,
    /// `value.converter` and its options.
    pub value_converter: ConverterChoice,
    /// `header.converter` and its options.
    pub header_converter: ConverterChoice,
    /// `topic.prefix`: the connector's logical name, which prefixes schema names.
    pub topic_prefix: Option<String>,
    /// `topic.delimiter`: the separator between the prefix, schema and table in schema names.
    pub topic_delimiter: String,
    /// `extended.headers.enabled`: whether to add four headers that identify the connector.
    pub extended_headers_enabled: bool,
    /// `decimal.handling.mode`
    pub decimal_handling_mode: DecimalHandling,
    /// `time.precision.mode`
    pub time_precision_mode: TimePrecision,
    /// `binary.handling.mode`
    pub binary_handling_mode: BinaryHandling,
    /// `hstore.handling.mode`
    pub hstore_handling_mode: HstoreHandling,
    /// `interval.handling.mode`
    pub interval_handling_mode: IntervalHandling,
    /// `money.fraction.digits`
    pub money_fraction_digits: u8,
    /// `include.unknown_option_message.datatypes`
    pub include_unknown_datatypes: bool,
    /// `schema.name.adjustment.mode`
    pub schema_name_adjustment_mode: SchemaNameAdjustment,
}

/// A converter class and its options. Option names omit the prefix, such as `key.converter.`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConverterChoice {
    /// The class name, with or without its package.
    pub class: String,
    /// The options, in the order given.
    pub options: Vec<(String, String)>,
}

impl ConverterChoice {
    /// Returns a converter choice with no options.
    #[must_use]
    pub fn plain(class: &str) -> Self {
        Self { class: class.to_owned(), options: Vec::new() }
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            key_converter: ConverterChoice::plain("StringConverter"),
            value_converter: ConverterChoice::plain("StringConverter"),
            header_converter: ConverterChoice::plain("SimpleHeaderConverter"),
            topic_prefix: None,
            topic_delimiter: ".".to_owned(),
            extended_headers_enabled: false,
            decimal_handling_mode: DecimalHandling::Precise,
            time_precision_mode: TimePrecision::Adaptive,
            binary_handling_mode: BinaryHandling::Bytes,
            hstore_handling_mode: HstoreHandling::Json,
            interval_handling_mode: IntervalHandling::Numeric,
            money_fraction_digits: 2,
            include_unknown_datatypes: false,
            schema_name_adjustment_mode: SchemaNameAdjustment::None,
        }
    }
}

/// How `numeric` and `money` values are represented.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DecimalHandling {
    /// Exact decimals.
    Precise,
    /// Floating-point numbers, which may lose precision.
    Double,
    /// Decimal strings.
    String,
}

/// How `date`, `time` and `timestamp` values without a time zone are represented.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimePrecision {
    /// Days for dates. Milliseconds or microseconds for times and timestamps, depending on the column's precision.
    Adaptive,
    /// Like `Adaptive`, but times always use microseconds.
    AdaptiveTimeMicroseconds,
    /// Connect's logical types, with millisecond precision.
    Connect,
    /// ISO 8601 strings.
    IsoString,
    /// Microseconds.
    Microseconds,
    /// Nanoseconds.
    Nanoseconds,
}

/// How `bytea` values are represented.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BinaryHandling {
    /// Raw bytes.
    Bytes,
    /// A Base64 string.
    Base64,
    /// A URL-safe Base64 string.
    Base64UrlSafe,
    /// A hexadecimal string.
    Hex,
}

/// How `hstore` values are represented.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HstoreHandling {
    /// A JSON string.
    Json,
    /// A map.
    Map,
}

/// How `interval` values are represented.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IntervalHandling {
    /// Microseconds, counting a month as 30.4375 days.
    Numeric,
    /// An ISO 8601 string.
    String,
}

/// How schema names are adjusted to be valid in Avro.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SchemaNameAdjustment {
    /// No adjustment.
    None,
    /// Characters that Avro does not allow become underscores.
    Avro,
    /// Characters that Avro does not allow become Unicode escapes.
    AvroUnicode,
}

impl Options {
    /// Returns all options except the converter-specific ones.
    #[must_use]
    pub fn known() -> &'static [KnownOption<Self>] {
        KNOWN
    }

    /// Parses options from name-value pairs. Omitted options keep their defaults.
    ///
    /// # Errors
    /// Returns one error for each invalid name or value. [`Converter::new`](crate::connect::convert::Converter::new)
    /// checks separately that each converter exists and accepts its options.
    pub fn from_pairs<'a>(
        pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Parsed<Self>, Vec<OptionError>> {
        let (options, _, errors) = options::read(pairs, Self::set);
        if errors.is_empty() { Ok(Parsed { options, warnings: Vec::new() }) } else { Err(errors) }
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        if let Some(option) = KNOWN.iter().find(|option| option.name == name) {
            return (option.set)(self, value);
        }
        let converters = [
            ("key.converter.", &mut self.key_converter),
            ("value.converter.", &mut self.value_converter),
            ("header.converter.", &mut self.header_converter),
        ];
        for (prefix, converter) in converters {
            if let Some(converter_option) = name.strip_prefix(prefix) {
                converter.options.push((converter_option.to_owned(), value.to_owned()));
                return Ok(());
            }
        }
        Err(unknown_option_message(name))
    }
}

fn unknown_option_message(name: &str) -> String {
    match crate::util::nearest::nearest(name, KNOWN.iter().map(|option| option.name)) {
        Some(known) => format!("unknown connector or converter option; did you mean \"{known}\"?"),
        None => "unknown connector or converter option".to_owned(),
    }
}

/// The supported options, with their documentation and setters.
static KNOWN: &[KnownOption<Options>] = &[
    KnownOption {
        name: "key.converter",
        kind: "class",
        default: Some("StringConverter"),
        doc: "The converter that serializes the key: `StringConverter`, `JsonConverter`, `ByteArrayConverter`, \
              `BinaryDataConverter`, or one of Kafka's single-type converters such as `LongConverter`. The package \
              name is optional. Converter options use this key as a prefix: `key.converter.schemas.enable`.",
        set: |options, value| class(value).map(|to| options.key_converter.class = to),
    },
    KnownOption {
        name: "value.converter",
        kind: "class",
        default: Some("StringConverter"),
        doc: "The converter that serializes the value. It accepts the same classes as `key.converter`. With \
              `StringConverter`, a text, `json`, `jsonb` or `bytea` payload passes through byte for byte.",
        set: |options, value| class(value).map(|to| options.value_converter.class = to),
    },
    KnownOption {
        name: "header.converter",
        kind: "class",
        default: Some("SimpleHeaderConverter"),
        doc: "The converter that serializes headers: `SimpleHeaderConverter`, or any class that `key.converter` \
              accepts.",
        set: |options, value| class(value).map(|to| options.header_converter.class = to),
    },
    KnownOption {
        name: "topic.prefix",
        kind: "string",
        default: None,
        doc: "The connector's logical name. It appears only at the start of schema names and in one extended header. \
              It does not affect topic names.",
        set: |options, value| {
            let value = value.trim();
            if value.is_empty() {
                return Err("the prefix must not be empty".to_owned());
            }
            options.topic_prefix = Some(value.to_owned());
            Ok(())
        },
    },
    KnownOption {
        name: "topic.delimiter",
        kind: "string",
        default: Some("."),
        doc: "The separator between the prefix, schema and table in schema names. It does not affect topic names.",
        set: |options, value| {
            let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
            let value = value.trim();
            if value.is_empty() || !value.bytes().all(is_legal) {
                return Err(format!("\"{value}\" must consist of ASCII letters, digits, \".\", \"_\" and \"-\""));
            }
            options.topic_delimiter = value.to_owned();
            Ok(())
        },
    },
    KnownOption {
        name: "extended.headers.enabled",
        kind: "boolean",
        default: Some("false"),
        doc: "Whether each record starts with four headers that identify the connector: \
              `__debezium.context.connectorLogicalName` (the `topic.prefix`), `.taskId`, `.connectorName` and \
              `.runId`, which changes each time the process starts. Debezium sends them by default.",
        set: |options, value| boolean(value).map(|to| options.extended_headers_enabled = to),
    },
    KnownOption {
        name: "decimal.handling.mode",
        kind: "precise | double | string",
        default: Some("precise"),
        doc: "How to represent `numeric` and `money`: as exact decimals, floating-point numbers (which may lose \
              precision) or strings.",
        set: |options, value| word(value, DECIMALS).map(|to| options.decimal_handling_mode = to),
    },
    KnownOption {
        name: "time.precision.mode",
        kind: "adaptive | adaptive_time_microseconds | connect | isostring | microseconds | nanoseconds",
        default: Some("adaptive"),
        doc: "How to represent `date`, `time` and `timestamp`: as numbers in a unit that fits the column's precision, \
              Connect's millisecond types, microseconds, nanoseconds or ISO 8601 strings.",
        set: |options, value| word(value, PRECISIONS).map(|to| options.time_precision_mode = to),
    },
    KnownOption {
        name: "binary.handling.mode",
        kind: "bytes | base64 | base64-url-safe | hex",
        default: Some("bytes"),
        doc: "How to represent `bytea`: as raw bytes, or as a Base64, URL-safe Base64 or hexadecimal string.",
        set: |options, value| word(value, BINARIES).map(|to| options.binary_handling_mode = to),
    },
    KnownOption {
        name: "hstore.handling.mode",
        kind: "json | map",
        default: Some("json"),
        doc: "How to represent `hstore`: as a JSON string or a map.",
        set: |options, value| word(value, HSTORES).map(|to| options.hstore_handling_mode = to),
    },
    KnownOption {
        name: "interval.handling.mode",
        kind: "numeric | string",
        default: Some("numeric"),
        doc: "How to represent `interval`: as microseconds, counting a month as 30.4375 days, or as an ISO 8601 \
              string.",
        set: |options, value| word(value, INTERVALS).map(|to| options.interval_handling_mode = to),
    },
    KnownOption {
        name: "money.fraction.digits",
        kind: "number",
        default: Some("2"),
        doc: "The number of digits after the decimal point in `money` values.",
        set: |options, value| {
            let digits = value.trim().parse().map_err(|_| format!("\"{value}\" is not an integer from 0 to 255"))?;
            options.money_fraction_digits = digits;
            Ok(())
        },
    },
    KnownOption {
        name: "include.unknown.datatypes",
        kind: "boolean",
        default: Some("false"),
        doc: "Whether to publish columns of types that Debezium does not support as the bytes of their text. If false, \
              walpost publishes them as strings. Debezium omits them, and its router then fails on the missing field.",
        set: |options, value| boolean(value).map(|to| options.include_unknown_datatypes = to),
    },
    KnownOption {
        name: "schema.name.adjustment.mode",
        kind: "none | avro | avro_unicode",
        default: Some("none"),
        doc: "How to adjust schema names so that they are valid in Avro.",
        set: |options, value| word(value, ADJUSTMENTS).map(|to| options.schema_name_adjustment_mode = to),
    },
];

const DECIMALS: &[(&str, DecimalHandling)] =
    &[("precise", DecimalHandling::Precise), ("double", DecimalHandling::Double), ("string", DecimalHandling::String)];
const PRECISIONS: &[(&str, TimePrecision)] = &[
    ("adaptive", TimePrecision::Adaptive),
    ("adaptive_time_microseconds", TimePrecision::AdaptiveTimeMicroseconds),
    ("connect", TimePrecision::Connect),
    ("isostring", TimePrecision::IsoString),
    ("microseconds", TimePrecision::Microseconds),
    ("nanoseconds", TimePrecision::Nanoseconds),
];
const BINARIES: &[(&str, BinaryHandling)] = &[
    ("bytes", BinaryHandling::Bytes),
    ("base64", BinaryHandling::Base64),
    ("base64-url-safe", BinaryHandling::Base64UrlSafe),
    ("hex", BinaryHandling::Hex),
];
const HSTORES: &[(&str, HstoreHandling)] = &[("json", HstoreHandling::Json), ("map", HstoreHandling::Map)];
const INTERVALS: &[(&str, IntervalHandling)] =
    &[("numeric", IntervalHandling::Numeric), ("string", IntervalHandling::String)];
const ADJUSTMENTS: &[(&str, SchemaNameAdjustment)] = &[
    ("none", SchemaNameAdjustment::None),
    ("avro", SchemaNameAdjustment::Avro),
    ("avro_unicode", SchemaNameAdjustment::AvroUnicode),
];

fn class(value: &str) -> Result<String, String> {
    let value = value.trim();
    if value.is_empty() { Err("the class name must not be empty".to_owned()) } else { Ok(value.to_owned()) }
}
