//! Converts dates, times and timestamps according to `time.precision.mode`.
//!
//! Consumers may depend on Java's behavior for extreme values, so walpost reproduces it:
//!
//! - Seconds saturate when converted to 64-bit microseconds (`TimeUnit.toMicros`), and adding the fraction then wraps.
//! - Day counts are truncated to 32 bits.
//! - Both infinities map to finite dates.
//! - Array elements go through `java.sql`, which uses the Julian calendar before 1582-10-15, drops the era, and
//!   truncates times to milliseconds.

use std::fmt;

use bytes::Bytes;

use crate::connect::postgres_text::{
    Civil, LocalTime, ValueError, civil_date, civil_timestamp, civil_timestamptz, parse_time, parse_timetz,
};
use crate::connect::{Schema, SchemaType, TimePrecision, Value, logical};
use crate::time::calendar::{Date, FIRST_GREGORIAN_DAY};

const NANOS_PER_SECOND: i64 = 1_000_000_000;
const NANOS_PER_DAY: i64 = 86_400 * NANOS_PER_SECOND;
const SECONDS_PER_DAY: i64 = 86_400;

/// The representation of a time or timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unit {
    Millis,
    Micros,
    Nanos,
    /// Milliseconds, with Connect's logical types.
    Connect,
    /// An ISO 8601 string.
    Iso,
}

impl Unit {
    /// Returns the unit for a `time` column with this many fractional digits.
    pub(super) const fn for_time(mode: TimePrecision, digits: i32) -> Self {
        match mode {
            TimePrecision::AdaptiveTimeMicroseconds => Self::Micros,
            _ => Self::for_timestamp(mode, digits),
        }
    }

    /// Returns the unit for a `timestamp` column with this many fractional digits.
    pub(super) const fn for_timestamp(mode: TimePrecision, digits: i32) -> Self {
        match mode {
            TimePrecision::Adaptive | TimePrecision::AdaptiveTimeMicroseconds if digits <= 3 => Self::Millis,
            TimePrecision::Adaptive | TimePrecision::AdaptiveTimeMicroseconds | TimePrecision::Microseconds => {
                Self::Micros
            }
            TimePrecision::Nanoseconds => Self::Nanos,
            TimePrecision::Connect => Self::Connect,
            TimePrecision::IsoString => Self::Iso,
        }
    }
}

pub(super) fn date_schema(mode: TimePrecision) -> Schema {
    match mode {
        TimePrecision::IsoString => Schema::of(SchemaType::String).named(logical::ISO_DATE, 1),
        TimePrecision::Connect => Schema::of(SchemaType::Int32).named(logical::CONNECT_DATE, 1),
        _ => Schema::of(SchemaType::Int32).named(logical::DATE, 1),
    }
}

pub(super) fn time_schema(unit: Unit) -> Schema {
    match unit {
        Unit::Millis => Schema::of(SchemaType::Int32).named(logical::TIME, 1),
        Unit::Micros => Schema::of(SchemaType::Int64).named(logical::MICRO_TIME, 1),
        Unit::Nanos => Schema::of(SchemaType::Int64).named(logical::NANO_TIME, 1),
        Unit::Connect => Schema::of(SchemaType::Int32).named(logical::CONNECT_TIME, 1),
        Unit::Iso => Schema::of(SchemaType::String).named(logical::ISO_TIME, 1),
    }
}

pub(super) fn timestamp_schema(unit: Unit) -> Schema {
    match unit {
        Unit::Millis => Schema::of(SchemaType::Int64).named(logical::TIMESTAMP, 1),
        Unit::Micros => Schema::of(SchemaType::Int64).named(logical::MICRO_TIMESTAMP, 1),
        Unit::Nanos => Schema::of(SchemaType::Int64).named(logical::NANO_TIMESTAMP, 1),
        Unit::Connect => Schema::of(SchemaType::Int64).named(logical::CONNECT_TIMESTAMP, 1),
        Unit::Iso => Schema::of(SchemaType::String).named(logical::ISO_TIMESTAMP, 1),
    }
}

/// A date and time with no time zone, like `java.time.LocalDateTime`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct DateTime {
    /// Days since 1970-01-01.
    pub(super) days: i64,
    /// Nanoseconds since midnight.
    pub(super) nanos: i64,
}

impl DateTime {
    /// Debezium's values for `infinity` and `-infinity`: the `PGStatement` constants, interpreted as microseconds.
    const INFINITY: Self = Self::from_unix_micros(9_223_372_036_825_200_000);
    const NEGATIVE_INFINITY: Self = Self::from_unix_micros(-9_223_372_036_832_400_000);
    /// `LocalDateTime.MAX` and `MIN`, which pgjdbc uses for the infinities in a DEFAULT.
    pub(super) const MAX: Self = Self { days: 365_241_780_471, nanos: NANOS_PER_DAY - 1 };
    pub(super) const MIN: Self = Self { days: -365_243_219_162, nanos: 0 };

    const fn from_unix_micros(micros: i64) -> Self {
        let micros_per_day = NANOS_PER_DAY / 1000;
        Self { days: micros.div_euclid(micros_per_day), nanos: micros.rem_euclid(micros_per_day) * 1000 }
    }

    /// Converts parsed fields to UTC.
    pub(super) const fn from_local(local: &LocalTime) -> Self {
        Self::from_day_and_time(local.unix_days(), local)
    }

    /// Combines `days` with the time of day in `local`, and converts the result to UTC.
    const fn from_day_and_time(days: i64, local: &LocalTime) -> Self {
        let second = local.second - local.offset_from_utc;
        Self {
            days: days + second.div_euclid(SECONDS_PER_DAY),
            nanos: second.rem_euclid(SECONDS_PER_DAY) * NANOS_PER_SECOND + local.microsecond * 1000,
        }
    }

    const fn unix_seconds(self) -> i64 {
        self.days * SECONDS_PER_DAY + self.nanos / NANOS_PER_SECOND
    }

    /// Returns the milliseconds since 1970, rounded down even before 1970, or `None` on overflow.
    fn unix_millis(self) -> Option<i64> {
        self.unix_seconds().checked_mul(1000)?.checked_add(self.nanos % NANOS_PER_SECOND / 1_000_000)
    }

    const fn unix_micros(self) -> i64 {
        self.unix_seconds().saturating_mul(1_000_000).wrapping_add(self.nanos % NANOS_PER_SECOND / 1000)
    }

    fn unix_nanos(self) -> Option<i64> {
        self.days.checked_mul(NANOS_PER_DAY)?.checked_add(self.nanos)
    }

    /// Returns the value in `unit`. Milliseconds and nanoseconds become null on overflow.
    pub(super) fn value(self, unit: Unit) -> Value {
        match unit {
            Unit::Millis | Unit::Connect => self.unix_millis().map_or(Value::Null, Value::Integer),
            Unit::Micros => Value::Integer(self.unix_micros()),
            Unit::Nanos => self.unix_nanos().map_or(Value::Null, Value::Integer),
            Unit::Iso => string(format!("{}T{}Z", IsoDate(self.days), IsoTime { nanos: self.nanos, digits: None })),
        }
    }

    /// Formats the value like `ZonedTimestamp`, with `digits` fractional digits. Zero means as many as needed.
    pub(super) fn zoned(self, digits: i32) -> Value {
        let digits = usize::try_from(digits).ok().filter(|digits| (1..=9).contains(digits));
        string(format!("{}T{}Z", IsoDate(self.days), IsoTime { nanos: self.nanos, digits }))
    }
}

pub(super) fn string(text: String) -> Value {
    Value::String(Bytes::from(text))
}

/// Converts days since 1970 to a date value. The integer form is truncated to 32 bits, as in Java.
pub(super) fn date_value(mode: TimePrecision, days: i64) -> Value {
    #[expect(clippy::cast_possible_truncation, reason = "consumers expect Debezium's truncated value")]
    let truncated = days as i32;
    match mode {
        TimePrecision::IsoString => string(format!("{}Z", IsoDate(days))),
        _ => Value::Integer(i64::from(truncated)),
    }
}

/// Converts nanoseconds since midnight to a time value. 24:00 is valid.
pub(super) fn time_value(unit: Unit, nanos: i64) -> Value {
    match unit {
        Unit::Millis | Unit::Connect => Value::Integer(nanos / 1_000_000),
        Unit::Micros => Value::Integer(nanos / 1000),
        Unit::Nanos => Value::Integer(nanos),
        Unit::Iso => string(format!("{}Z", IsoTime { nanos: nanos % NANOS_PER_DAY, digits: None })),
    }
}

/// Converts a `date`.
pub(super) fn date(mode: TimePrecision, text: &[u8]) -> Result<Value, ValueError> {
    let days = match civil_date(text)? {
        Civil::Infinity => gregorian_days(-5_877_611, 6, 21),
        Civil::NegativeInfinity => gregorian_days(-5_877_611, 6, 22),
        Civil::At(local) => local.unix_days(),
    };
    Ok(date_value(mode, days))
}

/// Converts a `time`.
pub(super) fn time(unit: Unit, text: &[u8]) -> Result<Value, ValueError> {
    parse_time(text).map(|micros| time_value(unit, micros * 1000))
}

/// Converts a `timetz` to UTC. Debezium fails on an offset with seconds, but the value is unambiguous, so walpost
/// accepts it.
pub(super) fn timetz(text: &[u8]) -> Result<Value, ValueError> {
    utc_nanos(text).map(|nanos| string(format!("{}Z", IsoTime { nanos, digits: None })))
}

fn utc_nanos(text: &[u8]) -> Result<i64, ValueError> {
    let (micros, offset) = parse_timetz(text)?;
    Ok((micros * 1000 - offset * NANOS_PER_SECOND).rem_euclid(NANOS_PER_DAY))
}

/// Converts a `timestamp`.
pub(super) fn timestamp(unit: Unit, text: &[u8]) -> Result<Value, ValueError> {
    Ok(match (civil_timestamp(text)?, unit) {
        (Civil::At(local), _) => DateTime::from_local(&local).value(unit),
        (infinity, _) => infinite(&infinity, unit),
    })
}

/// Returns whether a finite `timestamp` overflows 64 bits in this unit.
pub(super) fn overflows(unit: Unit, text: &[u8]) -> bool {
    let Ok(Civil::At(local)) = civil_timestamp(text) else { return false };
    let date_time = DateTime::from_local(&local);
    match unit {
        Unit::Nanos => date_time.unix_nanos().is_none(),
        Unit::Micros => {
            let micros =
                i128::from(date_time.days) * i128::from(NANOS_PER_DAY / 1000) + i128::from(date_time.nanos / 1000);
            i64::try_from(micros).is_err()
        }
        Unit::Millis | Unit::Connect | Unit::Iso => false,
    }
}

fn infinite(infinity: &Civil, unit: Unit) -> Value {
    match (infinity, unit) {
        (Civil::NegativeInfinity, Unit::Nanos) => Value::Integer(i64::MIN),
        (Civil::NegativeInfinity, _) => DateTime::NEGATIVE_INFINITY.value(unit),
        (_, Unit::Nanos) => Value::Integer(i64::MAX),
        _ => DateTime::INFINITY.value(unit),
    }
}

/// Converts a `timestamptz` with this many fractional digits.
pub(super) fn timestamptz(digits: i32, text: &Bytes) -> Result<Value, ValueError> {
    Ok(match civil_timestamptz(text)? {
        Civil::Infinity | Civil::NegativeInfinity => Value::String(text.clone()),
        Civil::At(local) => DateTime::from_local(&local).zoned(digits),
    })
}

/// Converts a `date` array element.
pub(super) fn date_element(mode: TimePrecision, text: &[u8]) -> Result<Value, ValueError> {
    let days = match civil_date(text)? {
        Civil::Infinity => gregorian_days(292_278_994, 8, 16),
        Civil::NegativeInfinity => gregorian_days(292_269_055, 12, 2),
        Civil::At(local) => reinterpret_as_gregorian(hybrid_days(&local))?,
    };
    Ok(date_value(mode, days))
}

/// Converts a `time` array element.
pub(super) fn time_element(unit: Unit, text: &[u8]) -> Result<Value, ValueError> {
    let millis = parse_time(text)? / 1000 % (SECONDS_PER_DAY * 1000);
    Ok(time_value(unit, millis * 1_000_000))
}

/// Converts a `timetz` array element.
pub(super) fn timetz_element(text: &[u8]) -> Result<Value, ValueError> {
    let nanos = utc_nanos(text)? / NANOS_PER_SECOND * NANOS_PER_SECOND;
    Ok(string(format!("{}Z", IsoTime { nanos, digits: None })))
}

/// Converts a `timestamp` array element.
pub(super) fn timestamp_element(unit: Unit, text: &[u8]) -> Result<Value, ValueError> {
    Ok(match civil_timestamp(text)? {
        Civil::At(local) => DateTime::from_day_and_time(hybrid_days(&local), &local).value(unit),
        infinity => infinite(&infinity, unit),
    })
}

/// Converts a `timestamptz` array element.
pub(super) fn timestamptz_element(digits: i32, text: &Bytes) -> Result<Value, ValueError> {
    Ok(match civil_timestamptz(text)? {
        Civil::Infinity => Value::String(text.clone()),
        Civil::NegativeInfinity => {
            DateTime { days: gregorian_days(292_269_055, 12, 2), nanos: 23 * 3600 * NANOS_PER_SECOND }.zoned(digits)
        }
        Civil::At(local) => {
            let date_time = DateTime::from_day_and_time(hybrid_days(&local), &local);
            DateTime { days: reinterpret_as_gregorian(date_time.days)?, ..date_time }.zoned(digits)
        }
    })
}

const fn gregorian_days(year: i64, month: i64, day: i64) -> i64 {
    Date { year, month, day }.gregorian_days()
}

const fn midnight(year: i64, month: i64, day: i64) -> LocalTime {
    LocalTime { year, month, day, second: 0, microsecond: 0, offset_from_utc: 0 }
}

/// Returns the days since 1970 as `GregorianCalendar` computes them, treating dates before 1582-10-15 as Julian.
const fn hybrid_days(date: &LocalTime) -> i64 {
    let days = date.unix_days();
    if days >= FIRST_GREGORIAN_DAY { days } else { date.date().julian_days() }
}

/// Takes the year, month and day that `GregorianCalendar` reports for `days`, drops the era, and returns the days since
/// 1970 of the Gregorian date with those fields. Fails for a leap day that does not exist in the resulting year, such
/// as one BC.
fn reinterpret_as_gregorian(days: i64) -> Result<i64, ValueError> {
    if days >= FIRST_GREGORIAN_DAY {
        return Ok(days);
    }
    let Date { year, month, day } = Date::julian(days);
    let date = midnight(if year > 0 { year } else { 1 - year }, month, day);
    date.is_valid_date()
        .then(|| date.unix_days())
        .ok_or(ValueError::Unrepresentable { expected: "an array with a BC leap day" })
}

/// Formats days since 1970 like `DateTimeFormatter.ISO_LOCAL_DATE`.
struct IsoDate(i64);

impl fmt::Display for IsoDate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Date { year, month, day } = Date::gregorian(self.0);
        let sign = match year {
            10_000.. => "+",
            0..10_000 => "",
            _ => "-",
        };
        write!(f, "{sign}{:04}-{month:02}-{day:02}", year.unsigned_abs())
    }
}

/// Formats nanoseconds since midnight like `DateTimeFormatter.ISO_LOCAL_TIME`, or with a fixed number of fractional
/// digits.
struct IsoTime {
    nanos: i64,
    digits: Option<usize>,
}

impl fmt::Display for IsoTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let second = self.nanos / NANOS_PER_SECOND;
        write!(f, "{:02}:{:02}:{:02}", second / 3600, second / 60 % 60, second % 60)?;
        let fraction = format!("{:09}", self.nanos % NANOS_PER_SECOND);
        let fraction = match self.digits {
            Some(digits) => fraction.get(..digits).unwrap_or(&fraction),
            None => fraction.trim_end_matches('0'),
        };
        if fraction.is_empty() { Ok(()) } else { write!(f, ".{fraction}") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn array_dates_are_julian_before_15_october_1582() {
        let cases = [
            (midnight(1582, 10, 15), -141_427, -141_427),
            (midnight(1582, 10, 4), -141_428, -141_438),
            (midnight(1582, 10, 10), -141_422, -141_422),
            (midnight(1500, 2, 28), -171_597, -171_606),
            (midnight(1, 1, 1), -719_164, -719_162),
            (midnight(-43, 3, 15), -735_162, -703_383),
        ];
        for (date, days, fields) in cases {
            let hybrid = hybrid_days(&date);
            assert_eq!((hybrid, reinterpret_as_gregorian(hybrid)), (days, Ok(fields)), "{date:?}");
        }
        assert!(reinterpret_as_gregorian(hybrid_days(&midnight(0, 2, 29))).is_err());
    }
}
