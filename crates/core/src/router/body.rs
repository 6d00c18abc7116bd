//! Builds a record's value: either the payload alone or an envelope of the payload and additional columns. A JSON
//! payload can be expanded into a struct.
//!
//! An envelope's schema name contains the row's route. Debezium caches one schema for all routes, or one for each
//! version, so the first row's route leaks into later records. walpost keeps a schema for each route and version.
//!
//! # JSON that fails Debezium's task
//!
//! No schema can be inferred for some documents: a top-level array, a number beyond 64 bits, or an array of objects
//! with different shapes. JSON converters publish such a document whole, and other converters publish its text.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::column::Column;
use super::connector::Connector;
use super::converted::ConvertedColumn;
use super::mapping::Mapping;
use crate::connect::column::ColumnType;
use crate::connect::convert::{ConvertError, Converter, Prepared};
use crate::connect::expand::Expanded;
use crate::connect::{Field, Schema, SchemaType, Value, expand};
use crate::diagnostics::row_error::RowError;
use crate::router::event::Event;

/// The name of the payload field in an envelope.
pub(super) const PAYLOAD_FIELD: &str = "payload";

/// Builds record values for the rows of one relation.
#[derive(Debug)]
pub(super) struct Body {
    payload: ConvertedColumn,
    converter: Converter,
    /// `route.tombstone.on.empty.payload`
    tombstone_on_empty: bool,
    /// The JSON expansion settings and the payload column's name, if expansion is enabled.
    expansion: Option<(expand::Settings, String)>,
    envelope: Option<Envelope>,
}

/// The layout of an envelope, and the data needed to name its schema.
#[derive(Debug)]
struct Envelope {
    /// The schemas of the payload and the additional fields.
    fields: Vec<Field>,
    connector: Connector,
    schema: String,
    table: String,
    cache: SchemaCache,
}

/// Prepared schemas by route and version. The cache is cleared when it is full, and oversized entries are not stored.
#[derive(Debug, Default)]
struct SchemaCache {
    schemas: BTreeMap<(Box<[u8]>, Option<i32>), Prepared>,
    /// The approximate memory that the entries use.
    bytes: usize,
}

impl SchemaCache {
    const MAX_BYTES: usize = 16 << 20;
    const MAX_ENTRY_BYTES: usize = 1 << 20;

    fn insert(&mut self, key: (Box<[u8]>, Option<i32>), fields: usize, prepared: &Prepared) {
        const ENTRY_OVERHEAD: usize = 512;
        // The route is stored twice: in the key and in the schema name.
        let bytes = ENTRY_OVERHEAD + 2 * key.0.len() + fields * size_of::<Field>() + prepared.length();
        if bytes > Self::MAX_ENTRY_BYTES {
            return;
        }
        if self.bytes + bytes > Self::MAX_BYTES {
            *self = Self::default();
        }
        self.bytes += bytes;
        self.schemas.insert(key, prepared.clone());
    }
}

/// A column that becomes a field of the envelope.
#[derive(Debug)]
pub(super) struct EnvelopeField {
    column: Column,
    column_type: ColumnType,
    alias: Arc<str>,
}

impl EnvelopeField {
    pub(super) fn new(column: Column, column_type: ColumnType, alias: Arc<str>) -> Self {
        Self { column, column_type, alias }
    }

    pub(super) fn schema(&self) -> Field {
        Field { name: Arc::clone(&self.alias), schema: Arc::clone(self.column_type.schema()) }
    }

    pub(super) fn value(&self, event: &Event<'_>) -> Result<Value, RowError> {
        self.column.value_or_default(&self.column_type, event)
    }
}

/// The parts of an envelope that come from columns other than the payload.
#[derive(Debug)]
pub(super) struct EnvelopeParts<'a> {
    /// The values of the envelope's fields, in order.
    pub(super) fields: Vec<Value>,
    /// The raw value of the route column.
    pub(super) route: &'a [u8],
    /// The version of the envelope's schema.
    pub(super) version: Option<i32>,
}

impl Body {
    /// Prepares the conversion. `names` is `(schema, table)`, and `fields` holds the additional fields if the value is
    /// an envelope.
    pub(super) fn new(
        mapping: &Mapping,
        connector: &Connector,
        names: (&str, &str),
        (column, column_type): (Column, ColumnType),
        fields: Option<Vec<Field>>,
    ) -> Result<Self, String> {
        let payload_field = Field { name: Arc::from(PAYLOAD_FIELD), schema: Arc::clone(column_type.schema()) };
        // With an envelope, the converter must accept the envelope and not the payload alone, which may be bytes.
        let payload_converter = if fields.is_some() { Converter::default() } else { connector.value.clone() };
        let envelope = fields.map(|additional| Envelope {
            fields: std::iter::once(payload_field).chain(additional).collect(),
            connector: connector.clone(),
            schema: names.0.to_owned(),
            table: names.1.to_owned(),
            cache: SchemaCache::default(),
        });
        if let Some(envelope) = &envelope {
            connector.value.prepare(Some(&envelope.schema_of(envelope.fields.clone(), b"", None)))?;
        }
        let payload = ConvertedColumn::new(column, column_type, &payload_converter).map_err(|(_, reason)| reason)?;
        Ok(Self {
            payload,
            converter: connector.value.clone(),
            tombstone_on_empty: mapping.empty_payload_is_tombstone,
            expansion: mapping.expansion().map(|settings| (settings, mapping.payload_column.clone())),
            envelope,
        })
    }

    /// Returns whether the value is the unexpanded payload alone, which [`plain`](Self::plain) builds.
    pub(super) fn is_plain(&self) -> bool {
        self.envelope.is_none() && self.expansion.is_none()
    }

    /// Converts the payload, without an envelope or JSON expansion.
    pub(super) fn plain(&self, event: &Event<'_>) -> Result<Option<Bytes>, RowError> {
        if !self.tombstone_on_empty {
            return self.payload.bytes(event);
        }
        if self.payload.is_passthrough() && self.payload.column().text(event)?.is_some_and(|text| !is_blank(text)) {
            return self.payload.bytes(event);
        }
        let value = self.payload.value(event)?;
        if is_empty(&value) { Ok(None) } else { self.payload.convert(&value) }
    }

    /// Builds a value that needs an envelope or JSON expansion.
    pub(super) fn structured(
        &mut self,
        event: &Event<'_>,
        parts: EnvelopeParts<'_>,
    ) -> Result<Option<Bytes>, RowError> {
        let value = self.payload.value(event)?;
        if self.tombstone_on_empty && is_empty(&value) {
            return Ok(None);
        }
        let expanded = self.expand(&value);
        let converted = match (&mut self.envelope, expanded) {
            (Some(envelope), expanded) => envelope.convert(&self.converter, value, expanded, parts),
            (None, Expanded::Unchanged) => return self.payload.convert(&value),
            (None, Expanded::Structure(schema, value)) => convert_uncached(&self.converter, Some(&schema), &value),
            (None, Expanded::Document(document)) if self.converter.writes_json() => {
                convert_uncached(&self.converter, None, &Value::Json(document))
            }
            (None, Expanded::Document(_)) => return self.payload.convert(&value),
        };
        converted.map_err(|error| self.payload.column().conversion_error(&error))
    }

    /// Expands a string payload. Other values are left unchanged, as is invalid UTF-8, which cannot be JSON.
    fn expand(&self, value: &Value) -> Expanded {
        let text = match value {
            Value::String(text) => std::str::from_utf8(text).ok(),
            _ => None,
        };
        match (&self.expansion, text) {
            (Some((settings, name)), Some(text)) => expand::expand(text, name, *settings),
            _ => Expanded::Unchanged,
        }
    }
}

impl Envelope {
    fn convert(
        &mut self,
        converter: &Converter,
        payload: Value,
        expanded: Expanded,
        parts: EnvelopeParts<'_>,
    ) -> Result<Option<Bytes>, ConvertError> {
        let (schema, payload) = match expanded {
            Expanded::Structure(schema, value) => (Some(schema), value),
            Expanded::Document(document) if converter.writes_json() => (None, Value::Json(document)),
            Expanded::Document(_) | Expanded::Unchanged => (None, payload),
        };
        let value = Value::Struct(std::iter::once(payload).chain(parts.fields).collect());
        match schema {
            // Each expanded document has its own schema, so it is not cached.
            Some(schema) => {
                let mut fields = self.fields.clone();
                if let Some(payload) = fields.first_mut() {
                    payload.schema = schema;
                }
                convert_uncached(converter, Some(&self.schema_of(fields, parts.route, parts.version)), &value)
            }
            None => self.write(converter, parts.route, parts.version, &value),
        }
    }

    fn write(
        &mut self,
        converter: &Converter,
        route: &[u8],
        version: Option<i32>,
        value: &Value,
    ) -> Result<Option<Bytes>, ConvertError> {
        let key = (Box::from(route), version);
        if let Some(cached) = self.cache.schemas.get(&key) {
            return cached.convert(value);
        }
        let schema = self.schema_of(self.fields.clone(), route, version);
        let prepared = converter.prepare(Some(&schema)).map_err(ConvertError::new)?;
        self.cache.insert(key, self.fields.len(), &prepared);
        prepared.convert(value)
    }

    fn schema_of(&self, fields: Vec<Field>, route: &[u8], version: Option<i32>) -> Arc<Schema> {
        let name = self.connector.envelope_name(&self.schema, &self.table, &String::from_utf8_lossy(route));
        Arc::new(Schema { name: Some(name.into()), version, ..Schema::of(SchemaType::Struct(fields)) })
    }
}

fn convert_uncached(
    converter: &Converter,
    schema: Option<&Arc<Schema>>,
    value: &Value,
) -> Result<Option<Bytes>, ConvertError> {
    converter.prepare(schema).map_err(ConvertError::new)?.convert(value)
}

/// Returns whether the payload is NULL or a string that Java's `toString().trim()` leaves empty. An empty `bytea` does
/// not count.
fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => is_blank(text),
        _ => false,
    }
}

/// Java trims characters up to U+0020.
pub(super) fn is_blank(text: &[u8]) -> bool {
    text.iter().all(|byte| *byte <= b' ')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connect::ConverterChoice;
    use crate::connect::convert::Side;

    #[test]
    fn schema_cache_is_bounded_by_size() {
        let json = Converter::new(&ConverterChoice::plain("JsonConverter"), Side::Value).unwrap();
        let prepared = |fields: usize| {
            let field =
                |at| Field { name: format!("column{at}").into(), schema: Schema::of(SchemaType::String).into() };
            let schema = Schema::of(SchemaType::Struct((0..fields).map(field).collect()));
            json.prepare(Some(&schema.into())).unwrap()
        };
        let mut cache = SchemaCache::default();
        let wide = prepared(1000);
        for number in 0..1000_u32 {
            cache.insert((Box::from(number.to_be_bytes()), None), 1000, &wide);
            assert!(cache.bytes <= SchemaCache::MAX_BYTES && cache.schemas.len() < 500, "{number}");
            assert!(cache.schemas.contains_key(&(Box::from(number.to_be_bytes()), None)), "{number}");
        }
        let kept = cache.schemas.len();
        cache.insert((vec![b'x'; SchemaCache::MAX_ENTRY_BYTES].into(), None), 1, &prepared(1));
        assert_eq!(cache.schemas.len(), kept, "a 1 MiB route is not cached");
    }
}
