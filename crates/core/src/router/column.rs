//! A column that the router reads, and how its cell is parsed for each role.

use std::sync::Arc;

use crate::codes::{self, Code};
use crate::connect::Value;
use crate::connect::column::ColumnType;
use crate::connect::convert::ConvertError;
use crate::connect::postgres_text::{
    Kind, PointInTime, ValueError, parse_bool, parse_i32, parse_i64, parse_timestamp, parse_timestamptz,
};
use crate::diagnostics::row_error::RowError;
use crate::problem::Problem;
use crate::protocol::pgoutput::Cell;
use crate::router::event::Event;
use crate::router::time_zone::TimeZone;

/// Kafka and Connect use this value to mean "no timestamp" (`RecordBatch.NO_TIMESTAMP`).
const NO_TIMESTAMP: i64 = -1;

/// A column of a relation that the router reads.
#[derive(Debug, Clone)]
pub(super) struct Column {
    pub(super) index: usize,
    pub(super) name: Arc<str>,
    /// The qualified table name, quoted as in SQL.
    pub(super) table: Arc<str>,
    /// The column's type. For a domain, this is the base type.
    pub(super) kind: Kind,
}

impl Column {
    /// Returns the text that the server sent, or `None` for NULL.
    pub(super) fn text<'a>(&self, event: &Event<'a>) -> Result<Option<&'a [u8]>, RowError> {
        match event.cells.get(self.index) {
            Some(Cell::Text(text)) => Ok(Some(text)),
            Some(Cell::Null) => Ok(None),
            Some(Cell::Unchanged) => Err(self
                .error(codes::VALUE_MISSING, "arrived as an unchanged TOASTed value, which an INSERT cannot contain")),
            Some(Cell::Binary(_)) => Err(self.error(codes::VALUE_MISSING, "arrived in binary format instead of text")),
            None => Err(self.error(codes::VALUE_MISSING, "is missing from the row")),
        }
    }

    /// Returns the text that selects the topic, or `None` for NULL.
    pub(super) fn route<'a>(&self, event: &Event<'a>) -> Result<Option<&'a [u8]>, RowError> {
        self.parse(event, |text| match self.kind {
            Kind::Boolean => parse_bool(text).map(|is_true| if is_true { b"true".as_slice() } else { b"false" }),
            _ => Ok(text),
        })
    }

    /// Returns the record timestamp in milliseconds, or `None` for NULL and for Kafka's "no timestamp" value.
    pub(super) fn timestamp_ms(&self, zone: Option<&TimeZone>, event: &Event<'_>) -> Result<Option<i64>, RowError> {
        let in_zone = |point| match (point, zone) {
            (PointInTime::UnixMicros(local), Some(zone)) => {
                PointInTime::UnixMicros(zone.unix_micros(local, event.commit_time))
            }
            _ => point,
        };
        let point = self.parse(event, |text| match self.kind {
            Kind::Timestamp => parse_timestamp(text).map(in_zone).map(millis_of),
            Kind::Timestamptz => parse_timestamptz(text).map(millis_of),
            _ => parse_i64(text).map(Some),
        })?;
        match point {
            None | Some(Some(NO_TIMESTAMP)) => Ok(None),
            Some(Some(millis)) if millis >= 0 => Ok(Some(millis)),
            Some(Some(_)) => {
                Err(self.error(codes::RECORD_TIMESTAMP_NEGATIVE, "is before 1970, so it cannot be a record timestamp"))
            }
            Some(None) => {
                Err(self.error(codes::RECORD_TIMESTAMP_INFINITE, "is infinite, so it cannot be a record timestamp"))
            }
        }
    }

    /// Returns the partition number, or `None` for NULL.
    pub(super) fn partition(&self, event: &Event<'_>) -> Result<Option<i32>, RowError> {
        match self.integer(event)? {
            Some(number) if number < 0 => {
                Err(self.error(codes::RECORD_PARTITION_NEGATIVE, "is negative, so it cannot be a partition number"))
            }
            number => Ok(number),
        }
    }

    /// Returns a 32-bit integer, or `None` for NULL.
    pub(super) fn integer(&self, event: &Event<'_>) -> Result<Option<i32>, RowError> {
        self.parse(event, parse_i32)
    }

    /// Parses the cell's text unless it is NULL.
    pub(super) fn parse<'a, T>(
        &self,
        event: &Event<'a>,
        parse: impl FnOnce(&'a [u8]) -> Result<T, ValueError>,
    ) -> Result<Option<T>, RowError> {
        let Some(text) = self.text(event)? else { return Ok(None) };
        parse(text).map(Some).map_err(|error| self.parse_error(&error))
    }

    /// Parses `text`. A value that the Connect type cannot represent becomes null, which the DEFAULT then replaces.
    pub(super) fn value(&self, column_type: &ColumnType, text: &[u8], event: &Event<'_>) -> Result<Value, RowError> {
        match column_type.read(&event.bytes_of(text)) {
            Ok(Value::Null) => Ok(column_type.schema().null()),
            Ok(value) => Ok(value),
            Err(error) => Err(self.parse_error(&error)),
        }
    }

    /// Returns the row's value. With a converter, the column's DEFAULT replaces NULL, as in Connect's `Struct.get`.
    pub(super) fn value_or_default(&self, column_type: &ColumnType, event: &Event<'_>) -> Result<Value, RowError> {
        match self.text(event)? {
            Some(text) => self.value(column_type, text, event),
            None => Ok(column_type.null()),
        }
    }

    pub(super) fn conversion_error(&self, error: &ConvertError) -> RowError {
        self.subject_of(Problem::new(codes::VALUE_UNCONVERTIBLE, "cannot be converted").cause(error))
    }

    fn parse_error(&self, error: &ValueError) -> RowError {
        self.subject_of(Problem::new(codes::VALUE_UNREADABLE, "cannot be parsed").cause(error))
    }

    /// Builds an error about this column. `predicate` is the text that follows the column's name.
    #[cold]
    pub(super) fn error(&self, code: Code, predicate: &str) -> RowError {
        self.subject_of(Problem::new(code, predicate))
    }

    /// Puts the column's name in front of a problem whose statement has no subject yet.
    #[cold]
    pub(super) fn subject_of(&self, problem: Problem) -> RowError {
        RowError::new(Problem {
            what: format!("column \"{}\" of {} {}", self.name, self.table, problem.what),
            ..problem
        })
    }
}

/// Returns milliseconds since the Unix epoch, rounded toward zero as in Debezium, or `None` for an infinite value.
fn millis_of(point: PointInTime) -> Option<i64> {
    match point {
        PointInTime::UnixMicros(micros) => Some(micros / 1000),
        PointInTime::NegativeInfinity | PointInTime::Infinity => None,
    }
}
