//! Parses a converter's configuration: its class name and its options.
//!
//! Kafka Connect ignores options that a converter does not know. walpost rejects a name that is close to a known
//! option, because it is probably a typo. Any other unknown option only causes a warning, because it is usually left
//! over from a previous converter (for example, `schema.registry.url`).

use std::borrow::Cow;

use super::Side;
use super::json::JsonOptions;
use crate::connect::ConverterChoice;
use crate::util::nearest::nearest;
use crate::util::options::{OptionError, boolean, word};

/// A converter class with its options.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Class {
    /// `StringConverter`
    Text,
    /// `SimpleHeaderConverter`
    HeaderText,
    /// `JsonConverter`
    Json(JsonOptions),
    /// `ByteArrayConverter`
    Bytes,
    /// `BinaryDataConverter`, with the optional delegate that converts values other than bytes.
    BinaryData(Option<Box<Class>>),
    /// A converter for one primitive type.
    Primitive(Primitive),
}

/// A primitive type that has its own converter, which writes it in big-endian order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Primitive {
    Short,
    Integer,
    Long,
    Float,
    Double,
    Boolean,
}

/// The package and name of each supported class. `ByteBufferConverter` is the old name of `BinaryDataConverter`.
const CLASSES: &[(&str, &str, Class)] = &[
    ("org.apache.kafka.connect.storage", "StringConverter", Class::Text),
    ("org.apache.kafka.connect.json", "JsonConverter", Class::Json(JsonOptions::DEFAULT)),
    ("org.apache.kafka.connect.converters", "ByteArrayConverter", Class::Bytes),
    ("io.debezium.converters", "BinaryDataConverter", Class::BinaryData(None)),
    ("io.debezium.converters", "ByteBufferConverter", Class::BinaryData(None)),
    ("org.apache.kafka.connect.storage", "SimpleHeaderConverter", Class::HeaderText),
    ("org.apache.kafka.connect.converters", "ShortConverter", Class::Primitive(Primitive::Short)),
    ("org.apache.kafka.connect.converters", "IntegerConverter", Class::Primitive(Primitive::Integer)),
    ("org.apache.kafka.connect.converters", "LongConverter", Class::Primitive(Primitive::Long)),
    ("org.apache.kafka.connect.converters", "FloatConverter", Class::Primitive(Primitive::Float)),
    ("org.apache.kafka.connect.converters", "DoubleConverter", Class::Primitive(Primitive::Double)),
    ("org.apache.kafka.connect.converters", "BooleanConverter", Class::Primitive(Primitive::Boolean)),
];

const ENCODING: &str = "converter.encoding";
const SCHEMAS_ENABLE: &str = "schemas.enable";
const SCHEMAS_CACHE_SIZE: &str = "schemas.cache.size";
const DECIMAL_FORMAT: &str = "decimal.format";
const REPLACE_NULL: &str = "replace.null.with.default";
const DELEGATE: &str = "delegate.converter.type";
/// Kafka Connect sets this option on every converter.
const CONVERTER_TYPE: &str = "converter.type";

/// Parses a [`ConverterChoice`] and collects warnings.
#[derive(Debug, Default)]
pub(super) struct ChoiceParser {
    /// The option that names the class, such as `value.converter`. It is the prefix of the converter's other options.
    pub(super) option: String,
    /// Warnings about ignored options and outdated class names.
    pub(super) warnings: Vec<String>,
}

impl ChoiceParser {
    /// Parses a class name and its options.
    pub(super) fn class(&mut self, choice: &ConverterChoice, side: Side) -> Result<Class, OptionError> {
        let mut class = class_by_name(&choice.class, side).map_err(|reason| self.error(reason))?;
        if choice.class.ends_with("ByteBufferConverter") {
            self.warnings
                .push(format!("{}: \"{}\" has been renamed to BinaryDataConverter", self.option, choice.class));
        }
        if let Class::BinaryData(delegate) = &mut class {
            *delegate = self.delegate(choice)?;
        }
        for (name, value) in &choice.options {
            self.parse_option(&mut class, name, value)?;
        }
        Ok(class)
    }

    /// Parses the delegate, which converts values other than bytes. Kafka Connect bypasses the delegate for headers,
    /// but walpost uses it for them too.
    fn delegate(&mut self, choice: &ConverterChoice) -> Result<Option<Box<Class>>, OptionError> {
        let Some((_, class)) = choice.options.iter().find(|(name, _)| name == DELEGATE) else { return Ok(None) };
        let delegate_option = |(name, value): &(String, String)| {
            let name = name.strip_prefix(DELEGATE)?.strip_prefix('.')?;
            Some((name.to_owned(), value.clone()))
        };
        let delegate = ConverterChoice {
            class: class.trim().to_owned(),
            options: choice.options.iter().filter_map(delegate_option).collect(),
        };
        let outer = format!("{}.{DELEGATE}", self.option);
        let outer = std::mem::replace(&mut self.option, outer);
        let class = self.class(&delegate, Side::Value);
        self.option = outer;
        class.map(|class| Some(Box::new(class)))
    }

    fn parse_option(&mut self, class: &mut Class, name: &str, value: &str) -> Result<(), OptionError> {
        let result = match (&mut *class, name) {
            (_, CONVERTER_TYPE) => Ok(()),
            (Class::Text, ENCODING) => check_utf8(value),
            (Class::Json(options), SCHEMAS_ENABLE) => boolean(value).map(|to| options.has_schemas = to),
            (Class::Json(_), SCHEMAS_CACHE_SIZE) => check_integer(value),
            (Class::Json(options), DECIMAL_FORMAT) => {
                word(value, &[("BASE64", false), ("NUMERIC", true)]).map(|to| options.has_numeric_decimals = to)
            }
            (Class::Json(options), REPLACE_NULL) => boolean(value).map(|to| options.replaces_null = to),
            (Class::BinaryData(_), DELEGATE) => Ok(()),
            (Class::BinaryData(Some(_)), name) if is_delegate_option(name) => Ok(()),
            (class, _) => return self.unknown_option(class, name),
        };
        result.map_err(|reason| OptionError::new(format!("{}.{name}", self.option), reason))
    }

    fn unknown_option(&mut self, class: &Class, name: &str) -> Result<(), OptionError> {
        let option = format!("{}.{name}", self.option);
        match nearest(name, option_names(class).iter().copied()) {
            Some(known) => {
                let reason = format!("{} has no such option; did you mean \"{known}\"?", class.name());
                Err(OptionError::new(option, reason))
            }
            None => {
                self.warnings.push(format!("{option}: {} has no such option, so it is ignored", class.name()));
                Ok(())
            }
        }
    }

    fn error(&self, reason: String) -> OptionError {
        OptionError::new(Cow::Owned(self.option.clone()), reason)
    }
}

fn is_delegate_option(name: &str) -> bool {
    name.strip_prefix(DELEGATE).is_some_and(|rest| rest.starts_with('.'))
}

fn option_names(class: &Class) -> &'static [&'static str] {
    match class {
        Class::Text => &[ENCODING],
        Class::Json(_) => &[SCHEMAS_ENABLE, SCHEMAS_CACHE_SIZE, DECIMAL_FORMAT, REPLACE_NULL],
        Class::BinaryData(_) => &[DELEGATE],
        Class::HeaderText | Class::Bytes | Class::Primitive(_) => &[],
    }
}

impl Class {
    /// Returns the class name without its package.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Text => "StringConverter",
            Self::HeaderText => "SimpleHeaderConverter",
            Self::Json(_) => "JsonConverter",
            Self::Bytes => "ByteArrayConverter",
            Self::BinaryData(_) => "BinaryDataConverter",
            Self::Primitive(Primitive::Short) => "ShortConverter",
            Self::Primitive(Primitive::Integer) => "IntegerConverter",
            Self::Primitive(Primitive::Long) => "LongConverter",
            Self::Primitive(Primitive::Float) => "FloatConverter",
            Self::Primitive(Primitive::Double) => "DoubleConverter",
            Self::Primitive(Primitive::Boolean) => "BooleanConverter",
        }
    }
}

fn class_by_name(class_name: &str, side: Side) -> Result<Class, String> {
    let known = |(package, name, _): &&(&str, &str, Class)| {
        class_name == *name || class_name.strip_suffix(name).and_then(|rest| rest.strip_suffix('.')) == Some(*package)
    };
    match CLASSES.iter().find(known) {
        Some((_, _, Class::HeaderText)) if side != Side::Header => {
            Err("SimpleHeaderConverter only converts headers; use StringConverter, which is the closest match"
                .to_owned())
        }
        Some((_, _, class)) => Ok(class.clone()),
        None => Err(unknown_class(class_name, side)),
    }
}

fn unknown_class(class_name: &str, side: Side) -> String {
    let short = class_name.rsplit('.').next().unwrap_or(class_name);
    if class_name.starts_with("com.amazonaws.services.schemaregistry.") {
        return format!(
            "\"{class_name}\" needs AWS Glue's schema registry, which walpost does not support; let the application \
             store the encoded bytes in a bytea column, and choose ByteArrayConverter"
        );
    }
    let lowercase = short.to_lowercase();
    let needs_registry = ["avro", "protobuf", "jsonschema"].iter().any(|format| lowercase.contains(format));
    if needs_registry || lowercase.contains("cloudevents") {
        let remedy = match side {
            Side::Value if needs_registry => "remove it, and add [outbox.registry] with the schema registry's url",
            Side::Value => "remove it, and add [outbox.cloudevents] with mode = \"structured\"",
            _ => {
                "walpost encodes only values, with [outbox.registry] or [outbox.cloudevents], so choose \
                 StringConverter here, or store the encoded bytes in a bytea column and choose ByteArrayConverter"
            }
        };
        return format!("\"{class_name}\" is not a built-in converter; {remedy}");
    }
    match nearest(short, CLASSES.iter().map(|(_, name, _)| *name)) {
        Some(name) => {
            let package = CLASSES.iter().find(|(_, known, _)| *known == name).map_or("", |(package, _, _)| package);
            format!("unknown converter \"{class_name}\"; did you mean \"{package}.{name}\"?")
        }
        None => {
            let names: Vec<&str> = CLASSES.iter().map(|(_, name, _)| *name).collect();
            format!("unknown converter \"{class_name}\"; choose one of {}", names.join(", "))
        }
    }
}

/// Checks that `value` is one of Java's names for UTF-8.
fn check_utf8(value: &str) -> Result<(), String> {
    let is_utf8 = ["UTF-8", "UTF8", "unicode-1-1-utf-8"].iter().any(|name| name.eq_ignore_ascii_case(value.trim()));
    if is_utf8 { Ok(()) } else { Err(format!("\"{value}\" is not supported: text is always published as UTF-8")) }
}

fn check_integer(value: &str) -> Result<(), String> {
    value.trim().parse::<i32>().map(|_| ()).map_err(|_| format!("\"{value}\" is not an integer"))
}
