//! The Debezium connector and Kafka Connect worker settings that determine a record's bytes.

use std::sync::Arc;

use crate::connect::convert::{Converter, Prepared, Side};
use crate::connect::{Options, Schema, SchemaNameAdjustment, SchemaType, Value};
use crate::record::Header;
use crate::util::options::OptionError;
use crate::util::topic_name;

/// The validated settings of the Debezium connector that walpost emulates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Connector {
    pub(super) options: Options,
    pub(super) key: Converter,
    pub(super) value: Converter,
    pub(super) header: Converter,
    /// The `__debezium.context.*` headers. Empty unless `extended.headers.enabled` is set.
    pub(super) context: Vec<Header>,
    /// Whether a column's DEFAULT replaces an explicit NULL, as in Debezium.
    pub(super) replaces_null: bool,
}

impl Default for Connector {
    /// Returns a connector that has no topic prefix and passes text through unchanged.
    fn default() -> Self {
        Self::new(Options::default(), "").expect("the defaults are valid")
    }
}

impl Connector {
    /// Validates the options and builds the converters. `run_id` is a UUID for this process, published in the
    /// `__debezium.context.runId` header.
    ///
    /// # Errors
    /// Returns all invalid options at once.
    pub fn new(options: Options, run_id: &str) -> Result<Self, Vec<OptionError>> {
        let mut errors = Vec::new();
        let mut converter = |choice, side| Converter::new(choice, side).map_err(|error| errors.push(error)).ok();
        let key = converter(&options.key_converter, Side::Key);
        let value = converter(&options.value_converter, Side::Value);
        let header = converter(&options.header_converter, Side::Header);
        let context = match &header {
            Some(header) if options.extended_headers_enabled => context_headers(&options, header, run_id),
            _ => Ok(Vec::new()),
        };
        let context = context.map_err(|error| errors.push(error)).ok();
        match (key, value, header, context) {
            (Some(key), Some(value), Some(header), Some(context)) if errors.is_empty() => {
                // A converter that differs from the default was named in the configuration, which turns on Debezium's
                // NULL handling. See `with_explicit_converter`.
                let defaults = Options::default();
                let replaces_null = options.key_converter != defaults.key_converter
                    || options.value_converter != defaults.value_converter
                    || options.header_converter != defaults.header_converter;
                Ok(Self { options, key, value, header, context, replaces_null })
            }
            _ => Err(errors),
        }
    }

    /// Records that the configuration names a converter, even if it names the default one.
    ///
    /// With a converter, a column's DEFAULT replaces an explicit NULL, as in Debezium. Without one, NULL stays NULL.
    #[must_use]
    pub fn with_explicit_converter(self) -> Self {
        Self { replaces_null: true, ..self }
    }

    /// Returns whether any converter writes schemas into records.
    pub(super) fn writes_schemas(&self) -> bool {
        [&self.key, &self.value, &self.header].into_iter().any(Converter::writes_schemas)
    }

    /// Returns the connector's options.
    #[must_use]
    pub fn options(&self) -> &Options {
        &self.options
    }

    /// Returns a warning for each converter option that has no effect.
    pub fn warnings(&self) -> impl Iterator<Item = &str> {
        [&self.key, &self.value, &self.header].into_iter().flat_map(Converter::warnings).map(String::as_str)
    }

    /// Returns the schema name of an envelope (`EventRouterDelegate.getSchemaName`).
    ///
    /// The name is the table's schema name, `<prefix>.<schema>.<table>.Value`, with the route inserted before the last
    /// part. The table's part is first sanitized as a topic name and then adjusted for Avro. The route is left
    /// unchanged.
    pub(super) fn envelope_name(&self, schema: &str, table: &str, route: &str) -> String {
        let prefix = self.options.topic_prefix.as_deref().unwrap_or_default();
        let delimiter = &self.options.topic_delimiter;
        let topic = sanitized(&format!("{prefix}{delimiter}{schema}{delimiter}{table}"));
        let table_name = adjusted(&format!("{topic}.Value"), self.options.schema_name_adjustment_mode);
        match table_name.rsplit_once('.') {
            Some((before, last)) => format!("{before}.{route}.{last}"),
            None => format!("{route}.{table_name}"),
        }
    }
}

/// Builds the four headers that Debezium 3.6 writes before all others, in this order (`CommonConnectorConfig`,
/// `ExtendedHeaders`).
fn context_headers(options: &Options, converter: &Converter, run_id: &str) -> Result<Vec<Header>, OptionError> {
    let error = |reason: String| OptionError::new("extended.headers.enabled", reason);
    let Some(prefix) = &options.topic_prefix else {
        return Err(error("the context headers include \"topic.prefix\", which is not set; set it too".to_owned()));
    };
    let text: Prepared = converter.prepare(Some(&Arc::new(Schema::of(SchemaType::String)))).map_err(|reason| {
        error(format!("header.converter cannot write the context headers, which are text: {reason}"))
    })?;
    let parts = [
        ("connectorLogicalName", prefix.as_str()),
        ("taskId", "0"),
        ("connectorName", "postgresql"),
        ("runId", run_id),
    ];
    let header = |(name, value): (&str, &str)| {
        let value = text.convert(&Value::String(value.to_owned().into())).map_err(|cause| error(cause.to_string()))?;
        Ok(Header { name: format!("__debezium.context.{name}").into(), value })
    };
    parts.into_iter().map(header).collect()
}

/// Returns a legal topic name: replaces each illegal UTF-16 code unit with an underscore, and truncates to the maximum
/// length (`AbstractTopicNamingStrategy.sanitizedTopicName`).
fn sanitized(topic: &str) -> String {
    let units = topic.chars().flat_map(|character| match topic_name::is_legal_character(character) {
        true => std::iter::repeat_n(character, 1),
        false => std::iter::repeat_n('_', character.len_utf16()),
    });
    units.take(topic_name::MAX_LENGTH).collect()
}

/// Returns a valid Avro name. Like Java, it works on UTF-16 code units (`SchemaNameAdjuster.validFullname`).
fn adjusted(name: &str, mode: SchemaNameAdjustment) -> String {
    let is_unicode = match mode {
        SchemaNameAdjustment::None => return name.to_owned(),
        SchemaNameAdjustment::Avro => false,
        SchemaNameAdjustment::AvroUnicode => true,
    };
    let mut adjusted = String::with_capacity(name.len());
    for (index, character) in name.chars().enumerate() {
        let is_valid_start = character.is_ascii_alphabetic() || (character == '_' && !is_unicode);
        if is_valid_start || (index > 0 && (character == '.' || character.is_ascii_digit())) {
            adjusted.push(character);
            continue;
        }
        for unit in character.encode_utf16(&mut [0; 2]) {
            adjusted.push_str(&if is_unicode { unicode_replacement(*unit) } else { "_".to_owned() });
        }
        // Keep a leading digit, so that names which differ only in that digit stay distinct.
        if character.is_ascii_digit() && !is_unicode {
            adjusted.push(character);
        }
    }
    adjusted
}

/// Escapes one code unit. Debezium prepends two zeros to both one-digit and two-digit codes
/// (`UnicodeReplacementFunction`).
fn unicode_replacement(unit: u16) -> String {
    let padding = if unit <= 0xFF { "00" } else { "" };
    format!("_u{padding}{unit:x}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adjusts_names_for_avro_like_debezium() {
        let cases = [
            ("dbz.public.outbox.Value", "dbz.public.outbox.Value", "dbz.public.outbox.Value"),
            (
                "dbz-1.Sales Order.out_box.Value",
                "dbz_1.Sales_Order.out_box.Value",
                "dbz_u002d1.Sales_u0020Order.out_u005fbox.Value",
            ),
            ("1st.x", "_1st.x", "_u0031st.x"),
            ("é.日", "_._", "_u00e9._u65e5"),
            ("a😀", "a__", "a_ud83d_ude00"),
            ("\u{7}", "_", "_u007"),
        ];
        for (name, avro, unicode) in cases {
            assert_eq!(adjusted(name, SchemaNameAdjustment::None), name);
            assert_eq!(adjusted(name, SchemaNameAdjustment::Avro), avro, "{name}");
            assert_eq!(adjusted(name, SchemaNameAdjustment::AvroUnicode), unicode, "{name}");
        }
    }

    #[test]
    fn envelope_name_has_prefix_table_and_route() {
        let options = Options { topic_prefix: Some("dbz".to_owned()), ..Options::default() };
        let connector = Connector::new(options, "").unwrap();
        assert_eq!(connector.envelope_name("ob", "d", "Order"), "dbz.ob.d.Order.Value");
        assert_eq!(connector.envelope_name("ob", "d.e", "a.b"), "dbz.ob.d.e.a.b.Value");
        assert_eq!(connector.envelope_name("Sales", "Out Box é😀", "or der"), "dbz.Sales.Out_Box____.or der.Value");
        assert_eq!(connector.envelope_name("s", &"t".repeat(300), "r").len(), 249 + ".r.Value".len());
    }

    #[test]
    fn context_headers_require_topic_prefix() {
        let options = Options { extended_headers_enabled: true, ..Options::default() };
        let errors = Connector::new(options.clone(), "run").unwrap_err();
        assert!(errors[0].to_string().contains("topic.prefix"), "{errors:?}");
        let options = Options { topic_prefix: Some("dbz".to_owned()), ..options };
        let connector = Connector::new(options, "run").unwrap();
        let headers: Vec<_> =
            connector.context.iter().map(|header| (&*header.name, header.value.as_deref().unwrap())).collect();
        let expected: [(&str, &[u8]); 4] = [
            ("__debezium.context.connectorLogicalName", b"dbz"),
            ("__debezium.context.taskId", b"0"),
            ("__debezium.context.connectorName", b"postgresql"),
            ("__debezium.context.runId", b"run"),
        ];
        assert_eq!(headers, expected);
    }
}
