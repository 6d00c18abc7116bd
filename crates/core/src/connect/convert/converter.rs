//! The converter API: configure a [`Converter`], prepare it once for a schema, then convert many values.

use std::sync::Arc;

use bytes::Bytes;

use super::choice::{ChoiceParser, Class, Primitive};
use super::header_text::header_text;
use super::json::JsonOptions;
use super::text::text;
use crate::connect::column::TextForm;
use crate::connect::{ConverterChoice, Schema, SchemaType, Value, logical};
use crate::util::options::OptionError;

/// The part of a record that a converter writes. Each part has its own option prefix and default.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// The record key.
    Key,
    /// The record value.
    Value,
    /// A record header.
    Header,
}

impl Side {
    /// Returns the name of the option that selects the converter.
    #[must_use]
    pub const fn option(self) -> &'static str {
        match self {
            Self::Key => "key.converter",
            Self::Value => "value.converter",
            Self::Header => "header.converter",
        }
    }
}

/// A configured converter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Converter {
    class: Class,
    warnings: Vec<String>,
}

/// A converter that is prepared for one schema.
#[derive(Debug, Clone)]
pub struct Prepared {
    schema: Option<Arc<Schema>>,
    form: Form,
}

/// The output format.
#[derive(Debug, Clone)]
enum Form {
    Text,
    HeaderText,
    /// JSON, with the prefix that precedes every value.
    Json(JsonOptions, Bytes),
    /// Raw bytes, with the delegate's format if the schema is a decimal. A decimal has a bytes schema, but Java holds
    /// it as a number, so it goes to the delegate. A null decimal is still treated as null bytes.
    Bytes(Option<Box<Form>>),
    Primitive(Primitive),
}

/// The converter cannot serialize a value. The message never includes the value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConvertError(String);

impl ConvertError {
    pub(crate) fn new(reason: impl Into<String>) -> Self {
        Self(reason.into())
    }
}

impl Default for Converter {
    /// Returns a `StringConverter`.
    fn default() -> Self {
        Self { class: Class::Text, warnings: Vec::new() }
    }
}

impl Converter {
    /// Creates a converter from its class name and options.
    ///
    /// # Errors
    /// Fails if the class is unknown, an option name looks like a typo, or an option value is invalid.
    pub fn new(choice: &ConverterChoice, side: Side) -> Result<Self, OptionError> {
        let mut parser = ChoiceParser { option: side.option().to_owned(), warnings: Vec::new() };
        let class = parser.class(choice, side)?;
        Ok(Self { class, warnings: parser.warnings })
    }

    /// Returns warnings about ignored options and outdated class names.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Returns whether the output includes schemas, and therefore schema names.
    #[must_use]
    pub fn writes_schemas(&self) -> bool {
        self.class.json().is_some_and(|options| options.has_schemas)
    }

    /// Returns whether the output is JSON, which can embed a document that has no schema.
    #[must_use]
    pub fn writes_json(&self) -> bool {
        self.class.json().is_some()
    }

    /// Prepares the converter for a schema. Pass `None` for values without one ([`Value::Json`]).
    ///
    /// # Errors
    /// Fails if the converter does not support the schema. The message does not name the column, so the caller must.
    pub fn prepare(&self, schema: Option<&Arc<Schema>>) -> Result<Prepared, String> {
        let form = form(&self.class, schema.map(Arc::as_ref))?;
        Ok(Prepared { schema: schema.cloned(), form })
    }
}

impl Class {
    /// Returns the JSON options if this class or its delegate is `JsonConverter`.
    fn json(&self) -> Option<&JsonOptions> {
        match self {
            Self::Json(options) => Some(options),
            Self::BinaryData(Some(delegate)) => delegate.json(),
            Self::Text | Self::HeaderText | Self::Bytes | Self::BinaryData(None) | Self::Primitive(_) => None,
        }
    }
}

fn form(class: &Class, schema: Option<&Schema>) -> Result<Form, String> {
    let is_bytes = schema.is_some_and(|schema| matches!(schema.kind, SchemaType::Bytes));
    let is_decimal = schema.is_some_and(|schema| schema.is_named(logical::DECIMAL));
    match class {
        Class::Text => Ok(Form::Text),
        Class::HeaderText => Ok(Form::HeaderText),
        Class::Json(options) => {
            let prefix =
                options.prefix(schema).map_err(|error| format!("JsonConverter cannot write the schema: {error}"))?;
            Ok(Form::Json(*options, Bytes::from(prefix)))
        }
        Class::BinaryData(Some(delegate)) if is_bytes && is_decimal => {
            form(delegate, schema).map(|delegate| Form::Bytes(Some(Box::new(delegate))))
        }
        Class::Bytes | Class::BinaryData(_) if is_bytes => Ok(Form::Bytes(None)),
        Class::BinaryData(Some(delegate)) => form(delegate, schema),
        Class::Bytes => Err(format!(
            "the type is {}, but ByteArrayConverter only accepts bytes; choose StringConverter or JsonConverter, or \
             BinaryDataConverter with a delegate.converter.type",
            describe_type(schema)
        )),
        Class::BinaryData(None) => Err(format!(
            "the type is {}, but BinaryDataConverter only accepts bytes; set delegate.converter.type to a converter \
             for other types, such as org.apache.kafka.connect.storage.StringConverter",
            describe_type(schema)
        )),
        Class::Primitive(primitive) if schema.is_some_and(|schema| primitive.accepts(schema)) => {
            Ok(Form::Primitive(*primitive))
        }
        Class::Primitive(_) => Err(format!(
            "the type is {}, which {} does not accept; choose StringConverter or JsonConverter",
            describe_type(schema),
            class.name()
        )),
    }
}

fn describe_type(schema: Option<&Schema>) -> String {
    match schema {
        Some(Schema { kind, name: Some(name), .. }) => format!("{} ({name})", kind.name()),
        Some(Schema { kind, .. }) => kind.name().to_owned(),
        None => "a JSON document".to_owned(),
    }
}

impl Primitive {
    /// Returns whether the converter accepts `schema`. Java casts the value to one exact class, so it rejects Connect's
    /// date and time types, which it holds as `java.util.Date`.
    fn accepts(self, schema: &Schema) -> bool {
        let is_date = [logical::CONNECT_DATE, logical::CONNECT_TIME, logical::CONNECT_TIMESTAMP]
            .iter()
            .any(|name| schema.is_named(name));
        !is_date
            && matches!(
                (self, &schema.kind),
                (Self::Short, SchemaType::Int16)
                    | (Self::Integer, SchemaType::Int32)
                    | (Self::Long, SchemaType::Int64)
                    | (Self::Float, SchemaType::Float32)
                    | (Self::Double, SchemaType::Float64)
                    | (Self::Boolean, SchemaType::Boolean)
            )
    }

    fn bytes(self, value: &Value) -> Result<Option<Bytes>, ConvertError> {
        let out_of_range = |_| ConvertError::new("the value is out of range for its type".to_owned());
        Ok(Some(match (self, value) {
            (_, Value::Null) => return Ok(None),
            (Self::Short, Value::Integer(value)) => {
                big_endian(&i16::try_from(*value).map_err(out_of_range)?.to_be_bytes())
            }
            (Self::Integer, Value::Integer(value)) => {
                big_endian(&i32::try_from(*value).map_err(out_of_range)?.to_be_bytes())
            }
            (Self::Long, Value::Integer(value)) => big_endian(&value.to_be_bytes()),
            (Self::Float, Value::Float32(value)) if value.is_nan() => big_endian(&0x7FC0_0000_u32.to_be_bytes()),
            (Self::Float, Value::Float32(value)) => big_endian(&value.to_be_bytes()),
            (Self::Double, Value::Float64(value)) if value.is_nan() => {
                big_endian(&0x7FF8_0000_0000_0000_u64.to_be_bytes())
            }
            (Self::Double, Value::Float64(value)) => big_endian(&value.to_be_bytes()),
            (Self::Boolean, Value::Boolean(value)) => big_endian(&[u8::from(*value)]),
            _ => return Err(schema_mismatch()),
        }))
    }
}

fn big_endian(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

fn schema_mismatch() -> ConvertError {
    ConvertError::new("the value does not match its schema".to_owned())
}

impl Prepared {
    /// Returns whether the output for non-NULL text of this form is the text itself, so the caller can skip parsing it.
    #[must_use]
    pub fn passes(&self, form: TextForm) -> bool {
        match (&self.form, form) {
            (_, TextForm::Other) | (Form::Bytes(_) | Form::Primitive(_), _) => false,
            (Form::Text | Form::HeaderText, TextForm::Verbatim | TextForm::Digits) => true,
            (Form::Json(options, _), TextForm::Digits) => !options.has_schemas,
            (Form::Json(..), TextForm::Verbatim) => false,
        }
    }

    /// Returns the number of bytes that the cached, serialized schema occupies.
    pub(crate) fn length(&self) -> usize {
        match &self.form {
            Form::Json(_, prefix) => prefix.len(),
            Form::Text | Form::HeaderText | Form::Bytes(_) | Form::Primitive(_) => 0,
        }
    }

    /// Serializes a value. Returns `None` for a Kafka null.
    ///
    /// A null value becomes a Kafka null, except with `JsonConverter`, which writes the schema's default or a JSON
    /// `null`. Use [`Schema::null`] to replace a column's NULL with its default before conversion.
    ///
    /// # Errors
    /// Fails if the converter cannot serialize the value.
    pub fn convert(&self, value: &Value) -> Result<Option<Bytes>, ConvertError> {
        write(&self.form, self.schema.as_deref(), value)
    }
}

fn write(form: &Form, schema: Option<&Schema>, value: &Value) -> Result<Option<Bytes>, ConvertError> {
    match (form, value) {
        (Form::Text, _) => Ok(text(schema, value)),
        (Form::HeaderText, _) => Ok(header_text(schema, value)),
        (Form::Json(options, prefix), _) => json(*options, prefix, schema, value),
        (Form::Bytes(_), Value::Null) => Ok(None),
        (Form::Bytes(_), Value::Bytes(bytes)) => Ok(Some(bytes.clone())),
        (Form::Bytes(Some(delegate)), _) => write(delegate, schema, value),
        (Form::Bytes(None), Value::Decimal(_)) => Err(ConvertError::new(
            "the value is a decimal, but the converter only accepts bytes; choose JsonConverter or StringConverter, or \
             set delegate.converter.type for BinaryDataConverter",
        )),
        (Form::Bytes(None), _) => Err(schema_mismatch()),
        (Form::Primitive(primitive), _) => primitive.bytes(value),
    }
}

fn json(
    options: JsonOptions,
    prefix: &Bytes,
    schema: Option<&Schema>,
    value: &Value,
) -> Result<Option<Bytes>, ConvertError> {
    let suffix = options.suffix();
    let length = match value {
        Value::String(text) | Value::Bytes(text) | Value::Json(text) => text.len(),
        _ => 0,
    };
    let mut out = Vec::with_capacity(prefix.len() + length + 2 + suffix.len());
    out.extend_from_slice(prefix);
    match (schema, value) {
        (None, Value::Null) => return Ok(None),
        (None, Value::Json(document)) if prefix.is_empty() => return Ok(Some(document.clone())),
        (None, Value::Json(document)) => out.extend_from_slice(document),
        (None, _) => return Err(schema_mismatch()),
        (Some(schema), value) => options.value(&mut out, schema, value)?,
    }
    out.extend_from_slice(suffix);
    Ok(Some(Bytes::from(out)))
}
