//! Reads the value of a placeholder from a row.

use std::borrow::Cow;

use bytes::Bytes;
use serde_json::value::RawValue;

use super::TimeFormat;
use crate::codes;
use crate::connect::column::interval_micros;
use crate::connect::postgres_text::{Kind, PointInTime, oid, parse_bytea, parse_timestamp, parse_timestamptz};
use crate::diagnostics::row_error::RowError;
use crate::router::column::Column;
use crate::router::event::Event;
use crate::router::json_field::JsonField;
use crate::router::time_zone::TimeZone;
use crate::util::json_object;

/// How the text of a column becomes a JSON value.
#[derive(Debug)]
pub(in crate::router) enum Form {
    Text,
    Number,
    Boolean,
    Time(TimeFormat, Option<TimeZone>),
    /// A time as a number of units since 1970, with the microseconds in each unit.
    Epoch(i64, Option<TimeZone>),
    /// An interval as a number of units, with the microseconds in each unit.
    Interval(i64),
    /// JSON that the server has validated.
    Json,
    /// A payload that nothing has validated.
    Payload,
    /// A value inside the column. It keeps its JSON type.
    Field(JsonField),
}

impl Form {
    /// Returns the form of a column other than the payload.
    pub(in crate::router) fn of(kind: Kind, time_format: Option<&TimeFormat>, zone: Option<&TimeZone>) -> Self {
        match (kind, time_format) {
            (Kind::Boolean, _) => Self::Boolean,
            (Kind::Int2 | Kind::Int4 | Kind::Int8 | Kind::Other(oid::NUMERIC | oid::FLOAT4 | oid::FLOAT8), _) => {
                Self::Number
            }
            (Kind::Json | Kind::Jsonb, _) => Self::Json,
            (Kind::Timestamp | Kind::Timestamptz, Some(format)) => Self::Time(format.clone(), zone.cloned()),
            _ => Self::Text,
        }
    }
}

/// A value that is not NULL.
pub(super) enum Value<'a> {
    /// Any bytes, which need quotes and escapes.
    Text(Cow<'a, [u8]>),
    /// A valid JSON text.
    Json(Cow<'a, [u8]>),
}

/// A placeholder that is bound to a column.
#[derive(Debug)]
pub(in crate::router) struct ShapedCell {
    pub(in crate::router) column: Column,
    pub(in crate::router) form: Form,
    pub(in crate::router) is_text: bool,
    pub(in crate::router) is_optional: bool,
    /// Implies [`is_text`](Self::is_text).
    pub(in crate::router) is_lower: bool,
}

impl ShapedCell {
    /// Returns the row's value without a copy. The cell must be [text](Self::is_text).
    pub(super) fn bytes(&self, event: &Event<'_>) -> Result<Option<Bytes>, RowError> {
        Ok(self.read(event)?.map(|(Value::Text(text) | Value::Json(text))| match text {
            Cow::Borrowed(text) => event.bytes_of(text),
            Cow::Owned(text) => text.into(),
        }))
    }

    /// Returns the row's value, or `None` for NULL.
    pub(super) fn read<'a>(&self, event: &Event<'a>) -> Result<Option<Value<'a>>, RowError> {
        Ok(match self.value(event)? {
            Some(Value::Text(text)) if self.is_lower => Some(Value::Text(text.to_ascii_lowercase().into())),
            value => value,
        })
    }

    fn value<'a>(&self, event: &Event<'a>) -> Result<Option<Value<'a>>, RowError> {
        let Some(text) = self.column.text(event)? else { return Ok(None) };
        let infinite = || self.column.error(codes::VALUE_UNREADABLE, "is infinite, so it is no number");
        let json: Cow<'a, [u8]> = match &self.form {
            Form::Text => return Ok(Some(Value::Text(text.into()))),
            Form::Time(format, zone) => return self.time(format, zone.as_ref(), event),
            Form::Epoch(unit, zone) => {
                let micros = self.unix_micros(zone.as_ref(), event)?.ok_or_else(infinite)?;
                micros.div_euclid(*unit).to_string().into_bytes().into()
            }
            Form::Interval(unit) => {
                let micros = self.column.parse(event, interval_micros)?.flatten().ok_or_else(infinite)?;
                micros.div_euclid(i128::from(*unit)).to_string().into_bytes().into()
            }
            Form::Field(field) => return self.field(field, text),
            // JSON has no number for NaN and Infinity. PostgreSQL's `to_json` writes a string too.
            Form::Number if !text.last().is_some_and(u8::is_ascii_digit) => return Ok(Some(Value::Text(text.into()))),
            Form::Number | Form::Json => text.into(),
            Form::Boolean => self.column.route(event)?.unwrap_or_default().into(),
            Form::Payload => self.payload(text, event)?,
        };
        Ok(Some(if self.is_text { Value::Text(json) } else { Value::Json(json) }))
    }

    fn payload<'a>(&self, text: &'a [u8], event: &Event<'a>) -> Result<Cow<'a, [u8]>, RowError> {
        let payload: Cow<'a, [u8]> = match self.column.kind {
            Kind::Bytea => self.column.parse(event, parse_bytea)?.unwrap_or_default().into(),
            _ => text.into(),
        };
        // The parser's message is dropped, because it may quote the payload.
        if !self.is_text && serde_json::from_slice::<&RawValue>(&payload).is_err() {
            return Err(self
                .column
                .error(codes::PAYLOAD_NOT_JSON, "is not valid JSON, so it cannot be a part of the body"));
        }
        Ok(payload)
    }

    fn field<'a>(&self, field: &JsonField, document: &'a [u8]) -> Result<Option<Value<'a>>, RowError> {
        let invalid = || {
            let name = &field.name;
            self.column.error(codes::JSON_FIELD_INVALID, &format!("is not valid JSON, so it has no field \"{name}\""))
        };
        let json = field.read_json(document).map_err(|_| invalid())?;
        let Some(json) = json.filter(|json| json != "null") else { return Ok(None) };
        if !self.is_text {
            return Ok(Some(Value::Json(json.into_bytes().into())));
        }
        let text = json_object::value_of(&json).map_err(|_| invalid())?;
        Ok(text.map(|text| Value::Text(text.into_owned().into())))
    }

    fn time<'a>(
        &self,
        format: &TimeFormat,
        zone: Option<&TimeZone>,
        event: &Event<'a>,
    ) -> Result<Option<Value<'a>>, RowError> {
        let text = self.unix_micros(zone, event)?.and_then(|micros| format.formatter.format(micros));
        let problem = "is infinite or later than 9999-12-30, so time_format cannot write it";
        let text = text.ok_or_else(|| self.column.error(codes::VALUE_UNREADABLE, problem))?;
        Ok(Some(Value::Text(text.into_bytes().into())))
    }

    /// Returns the row's time, unless it is infinite.
    fn unix_micros(&self, zone: Option<&TimeZone>, event: &Event<'_>) -> Result<Option<i64>, RowError> {
        let is_local = self.column.kind == Kind::Timestamp;
        let point = self.column.parse(event, if is_local { parse_timestamp } else { parse_timestamptz })?;
        Ok(match (point, zone) {
            (Some(PointInTime::UnixMicros(local)), Some(zone)) if is_local => Some(zone.latest_unix_micros(local)),
            (Some(PointInTime::UnixMicros(micros)), _) => Some(micros),
            _ => None,
        })
    }
}
