//! Parses dates, times and timestamps in PostgreSQL's ISO output format.
//!
//! "Date/Time Types" in the manual and `datetime.c` (`EncodeDateTime`, `EncodeTimezone`) define the format:
//!
//! - The year has at least four digits, and the fraction has at most six.
//! - Types with a time zone add the UTC offset: hours, then minutes and seconds if they are not zero. East is positive.
//! - ` BC` comes last. PostgreSQL has no year 0, so 1 BC is the astronomical year 0.
//! - The infinities are `infinity` and `-infinity` (`EncodeSpecialTimestamp` in `timestamp.c`).
//!
//! PostgreSQL's timestamps end in the year 294276, a few decades after a 64-bit count of microseconds since 1970
//! overflows. [`PointInTime`] cannot represent those last decades, so they are out of range.

use super::ValueError;
use crate::time::Timestamp;
use crate::time::calendar::Date;

/// A `timestamp` or `timestamptz` value. Values sort as they do in PostgreSQL.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PointInTime {
    /// `-infinity`
    NegativeInfinity,
    /// Microseconds since 1970-01-01 00:00, in UTC for a `timestamptz` and in wall-clock time for a `timestamp`.
    UnixMicros(i64),
    /// `infinity`
    Infinity,
}

/// Parses a `timestamp without time zone`, such as `2019-03-24 20:52:59.123456`.
///
/// # Errors
/// Returns a [`ValueError`] if the text is not in ISO format or the microseconds do not fit in 64 bits.
pub fn parse_timestamp(text: &[u8]) -> Result<PointInTime, ValueError> {
    parse(text, "a timestamp without time zone in the ISO style", |_| Some(0))
}

/// Parses a `timestamp with time zone`, such as `2019-03-24 20:52:59.1+00`, and converts it to UTC.
///
/// # Errors
/// Returns a [`ValueError`] if the text is not in ISO format or the microseconds do not fit in 64 bits.
pub fn parse_timestamptz(text: &[u8]) -> Result<PointInTime, ValueError> {
    parse(text, "a timestamp with time zone in the ISO style", |scanner| scanner.offset_from_utc())
}

impl Timestamp {
    /// Parses an RFC 3339 timestamp, or returns `None` for invalid text.
    ///
    /// The format differs from PostgreSQL's ISO output only in the letters `T` and `Z`, so both use the same parser.
    #[must_use]
    pub fn from_rfc3339(text: &str) -> Option<Self> {
        let (date, time) = text.split_once(['T', 't', ' '])?;
        let time = match time.strip_suffix(['Z', 'z']) {
            Some(time) => format!("{time}+00"),
            None => time.to_owned(),
        };
        match parse_timestamptz(format!("{date} {time}").as_bytes()).ok()? {
            PointInTime::UnixMicros(micros) => Self::from_unix_micros(micros),
            _ => None,
        }
    }
}

fn parse(
    text: &[u8],
    expected: &'static str,
    offset_from_utc: impl FnOnce(&mut Scanner<'_>) -> Option<i64>,
) -> Result<PointInTime, ValueError> {
    match parse_civil(text, expected, |scanner| scanner.local_time(offset_from_utc))? {
        Civil::NegativeInfinity => Ok(PointInTime::NegativeInfinity),
        Civil::Infinity => Ok(PointInTime::Infinity),
        Civil::At(local) => local.unix_micros().map(PointInTime::UnixMicros).ok_or(ValueError::OutOfRange { expected }),
    }
}

/// A date or timestamp as calendar fields, or an infinity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Civil {
    /// `-infinity`
    NegativeInfinity,
    /// A finite value.
    At(LocalTime),
    /// `infinity`
    Infinity,
}

/// Parses a `timestamp without time zone` of any year.
///
/// # Errors
/// Returns [`ValueError::Malformed`] if the text is not in ISO format.
pub(crate) fn civil_timestamp(text: &[u8]) -> Result<Civil, ValueError> {
    parse_civil(text, "a timestamp without time zone in the ISO style", |scanner| scanner.local_time(|_| Some(0)))
}

/// Parses a `timestamp with time zone` of any year.
///
/// # Errors
/// Returns [`ValueError::Malformed`] if the text is not in ISO format.
pub(crate) fn civil_timestamptz(text: &[u8]) -> Result<Civil, ValueError> {
    parse_civil(text, "a timestamp with time zone in the ISO style", |scanner| {
        scanner.local_time(|scanner| scanner.offset_from_utc())
    })
}

/// Parses a `date`.
///
/// # Errors
/// Returns [`ValueError::Malformed`] if the text is not in ISO format.
pub(crate) fn civil_date(text: &[u8]) -> Result<Civil, ValueError> {
    parse_civil(text, "a date in the ISO style", |scanner| {
        let date = scanner.date()?;
        scanner.era(LocalTime { second: 0, microsecond: 0, offset_from_utc: 0, ..date })
    })
}

/// Parses a date with an optional time, UTC offset and era, as found in a column's DEFAULT.
pub(crate) fn civil_default(text: &[u8]) -> Result<Civil, ValueError> {
    parse_civil(text, "a date in the ISO style", |scanner| {
        let date = scanner.date()?;
        let (second, microsecond) = match scanner.rest.strip_prefix(b" ") {
            Some(time) if time.first().is_some_and(u8::is_ascii_digit) => {
                scanner.rest = time;
                scanner.time_of_day(23)?
            }
            _ => (0, 0),
        };
        let offset_from_utc = if matches!(scanner.rest, [b'+' | b'-', ..]) { scanner.offset_from_utc()? } else { 0 };
        scanner.era(LocalTime { second, microsecond, offset_from_utc, ..date })
    })
}

/// Parses a `time without time zone` into microseconds since midnight. 24:00 is valid.
///
/// # Errors
/// Returns [`ValueError::Malformed`] if the text is not in ISO format.
pub(crate) fn parse_time(text: &[u8]) -> Result<i64, ValueError> {
    time_of_day(text, "a time without time zone", |_| Some(0)).map(|(micros, _)| micros)
}

/// Parses a `time with time zone` into microseconds since midnight and seconds east of UTC.
///
/// # Errors
/// Returns [`ValueError::Malformed`] if the text is not in ISO format.
pub(crate) fn parse_timetz(text: &[u8]) -> Result<(i64, i64), ValueError> {
    time_of_day(text, "a time with time zone", |scanner| scanner.offset_from_utc())
}

fn time_of_day(
    text: &[u8],
    expected: &'static str,
    offset_from_utc: impl FnOnce(&mut Scanner<'_>) -> Option<i64>,
) -> Result<(i64, i64), ValueError> {
    const DAY: i64 = 86_400_000_000;
    let mut scanner = Scanner { rest: text };
    let time = scanner
        .time_of_day(24)
        .map(|(second, microsecond)| second * 1_000_000 + microsecond)
        .filter(|micros| *micros <= DAY)
        .and_then(|micros| Some((micros, offset_from_utc(&mut scanner)?)));
    let offset = text.len() - scanner.rest.len();
    time.filter(|_| scanner.rest.is_empty()).ok_or(ValueError::Malformed { expected, offset })
}

fn parse_civil(
    text: &[u8],
    expected: &'static str,
    scan: impl FnOnce(&mut Scanner<'_>) -> Option<LocalTime>,
) -> Result<Civil, ValueError> {
    match text {
        b"infinity" => return Ok(Civil::Infinity),
        b"-infinity" => return Ok(Civil::NegativeInfinity),
        _ => {}
    }
    let mut scanner = Scanner { rest: text };
    let local = scan(&mut scanner);
    let offset = text.len() - scanner.rest.len();
    let Some(local) = local.filter(|_| scanner.rest.is_empty()) else {
        return Err(ValueError::Malformed { expected, offset });
    };
    if !local.is_valid_date() {
        return Err(ValueError::Malformed { expected, offset: 0 });
    }
    Ok(Civil::At(local))
}

/// The fields of a parsed date or timestamp. Each field is within its own range, but the month may not have the day.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LocalTime {
    /// The astronomical year, in which 0 is 1 BC.
    pub(crate) year: i64,
    pub(crate) month: i64,
    pub(crate) day: i64,
    /// Seconds since midnight.
    pub(crate) second: i64,
    pub(crate) microsecond: i64,
    /// Seconds east of UTC.
    pub(crate) offset_from_utc: i64,
}

impl LocalTime {
    /// Returns whether the day exists in the month.
    pub(crate) const fn is_valid_date(&self) -> bool {
        let is_leap = self.year % 4 == 0 && (self.year % 100 != 0 || self.year % 400 == 0);
        let last = match self.month {
            2 if is_leap => 29,
            2 => 28,
            4 | 6 | 9 | 11 => 30,
            _ => 31,
        };
        self.day <= last
    }

    /// Returns the year, month and day.
    pub(crate) const fn date(&self) -> Date {
        Date { year: self.year, month: self.month, day: self.day }
    }

    /// Returns the days since 1970-01-01 in the proleptic Gregorian calendar, which PostgreSQL uses for all dates.
    pub(crate) const fn unix_days(&self) -> i64 {
        self.date().gregorian_days()
    }

    /// Returns the microseconds since 1970-01-01 00:00 UTC, or `None` on overflow. Only the last step can overflow,
    /// because a timestamp's year has at most six digits.
    fn unix_micros(&self) -> Option<i64> {
        let seconds = self.unix_days() * 86_400 + self.second - self.offset_from_utc;
        i64::try_from(i128::from(seconds) * 1_000_000 + i128::from(self.microsecond)).ok()
    }
}

/// A cursor over the unparsed text.
struct Scanner<'a> {
    rest: &'a [u8],
}

impl Scanner<'_> {
    fn local_time(&mut self, offset_from_utc: impl FnOnce(&mut Self) -> Option<i64>) -> Option<LocalTime> {
        let date = self.year_month_day(4..=6)?;
        let (second, microsecond) = self.after(b" ")?.time_of_day(23)?;
        let offset_from_utc = offset_from_utc(self)?;
        self.era(LocalTime { second, microsecond, offset_from_utc, ..date })
    }

    /// Parses a date. Its year may have seven digits, because `date` has a larger range than `timestamp`.
    fn date(&mut self) -> Option<LocalTime> {
        self.year_month_day(4..=7)
    }

    fn year_month_day(&mut self, year_digits: std::ops::RangeInclusive<usize>) -> Option<LocalTime> {
        let year = self.digits(year_digits)?;
        let month = self.after(b"-")?.two_digits(1..=12)?;
        let day = self.after(b"-")?.two_digits(1..=31)?;
        Some(LocalTime { year, month, day, second: 0, microsecond: 0, offset_from_utc: 0 })
    }

    /// Parses a time into seconds since midnight and the microseconds within that second.
    fn time_of_day(&mut self, last_hour: i64) -> Option<(i64, i64)> {
        let hour = self.two_digits(0..=last_hour)?;
        let minute = self.after(b":")?.two_digits(0..=59)?;
        let second = self.after(b":")?.two_digits(0..=59)?;
        Some((hour * 3600 + minute * 60 + second, self.fraction()?))
    }

    /// Parses the optional ` BC` suffix and converts the year to an astronomical year.
    fn era(&mut self, local: LocalTime) -> Option<LocalTime> {
        let is_bc = self.after(b" BC").is_some();
        let year = match (local.year, is_bc) {
            (0, _) => return None,
            (year, true) => 1 - year,
            (year, false) => year,
        };
        Some(LocalTime { year, ..local })
    }

    /// Parses optional fractional seconds into microseconds.
    fn fraction(&mut self) -> Option<i64> {
        if self.after(b".").is_none() {
            return Some(0);
        }
        let before = self.rest.len();
        let digits = self.digits(1..=6)?;
        let count = u32::try_from(before - self.rest.len()).ok()?;
        Some(digits * 10_i64.pow(6_u32.saturating_sub(count)))
    }

    /// Parses a UTC offset into seconds east of UTC.
    fn offset_from_utc(&mut self) -> Option<i64> {
        let sign = if self.after(b"+").is_some() { 1 } else { self.after(b"-").map(|_| -1)? };
        let mut offset = self.two_digits(0..=15)? * 3600;
        for seconds in [60, 1] {
            let Some(part) = self.after(b":") else { break };
            offset += part.two_digits(0..=59)? * seconds;
        }
        Some(sign * offset)
    }

    /// Consumes `literal`, or returns `None` if the text does not continue with it.
    fn after(&mut self, literal: &[u8]) -> Option<&mut Self> {
        self.rest = self.rest.strip_prefix(literal)?;
        Some(self)
    }

    fn two_digits(&mut self, bounds: std::ops::RangeInclusive<i64>) -> Option<i64> {
        let before = self.rest;
        let number = self.digits(2..=2).filter(|number| bounds.contains(number));
        if number.is_none() {
            self.rest = before;
        }
        number
    }

    /// Consumes a run of digits, or returns `None` if its length is not in `count`.
    fn digits(&mut self, count: std::ops::RangeInclusive<usize>) -> Option<i64> {
        let length = self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let (digits, rest) = self.rest.split_at_checked(length).filter(|_| count.contains(&length))?;
        self.rest = rest;
        Some(digits.iter().fold(0, |sum, digit| sum * 10 + i64::from(digit - b'0')))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_timestamp_as_unix_micros() {
        let cases = [
            ("1970-01-01 00:00:00", 0),
            ("1970-01-01 00:00:00.000001", 1),
            ("1969-12-31 23:59:59.9995", -500),
            ("2000-01-01 00:00:00", 946_684_800_000_000),
            ("2000-02-29 12:00:00", 951_825_600_000_000),
            ("2019-03-24 20:52:59.123456", 1_553_460_779_123_456),
            ("2019-03-24 20:52:59.1", 1_553_460_779_100_000),
            ("9999-12-31 23:59:59.999999", 253_402_300_799_999_999),
            ("10000-01-01 00:00:00", 253_402_300_800_000_000),
            ("0001-01-01 00:00:00", -62_135_596_800_000_000),
            ("0001-12-31 23:59:59 BC", -62_135_596_801_000_000),
            ("0001-02-29 00:00:00 BC", -62_162_121_600_000_000),
            ("0044-03-15 12:00:00.5 BC", -63_517_780_799_500_000),
            ("4714-11-24 00:00:00 BC", -210_866_803_200_000_000),
            ("294247-01-10 04:00:54.775807", i64::MAX),
        ];
        for (text, micros) in cases {
            assert_eq!(parse_timestamp(text.as_bytes()), Ok(PointInTime::UnixMicros(micros)), "{text}");
        }
    }

    #[test]
    fn converts_timestamptz_to_utc() {
        let cases = [
            ("2019-03-24 20:52:59+00", 1_553_460_779_000_000),
            ("2019-03-24 20:52:59.1+00", 1_553_460_779_100_000),
            ("2019-03-24 22:22:59+01:30", 1_553_460_779_000_000),
            ("2019-03-24 17:22:59-03:30", 1_553_460_779_000_000),
            ("1883-11-18 12:03:58-04:56:02", -2_717_650_800_000_000),
            ("0044-03-15 12:00:00.5+00 BC", -63_517_780_799_500_000),
            ("10000-01-01 00:00:00+00", 253_402_300_800_000_000),
        ];
        for (text, micros) in cases {
            assert_eq!(parse_timestamptz(text.as_bytes()), Ok(PointInTime::UnixMicros(micros)), "{text}");
        }
    }

    #[test]
    fn infinities_sort_outside_finite_values() {
        for parse in [parse_timestamp, parse_timestamptz] {
            assert_eq!(parse(b"infinity"), Ok(PointInTime::Infinity));
            assert_eq!(parse(b"-infinity"), Ok(PointInTime::NegativeInfinity));
        }
        assert!(PointInTime::NegativeInfinity < PointInTime::UnixMicros(i64::MIN));
        assert!(PointInTime::UnixMicros(i64::MAX) < PointInTime::Infinity);
    }

    #[test]
    fn rejects_timestamp_that_overflows_64_bits() {
        for text in ["294247-01-10 04:00:54.775808", "294276-12-31 23:59:59.999999", "999999-12-31 23:59:59"] {
            let result = parse_timestamp(text.as_bytes());
            assert!(matches!(result, Err(ValueError::OutOfRange { .. })), "{text}: {result:?}");
        }
    }

    #[test]
    fn rejects_malformed_timestamp_with_offset() {
        let cases = [
            ("", 0),
            ("now", 0),
            ("Infinity", 0),
            ("24/03/2019 20:52:59", 0),
            ("Sun Mar 24 20:52:59 2019", 0),
            ("219-03-24 20:52:59", 0),
            ("1234567-03-24 20:52:59", 0),
            ("2019-13-24 20:52:59", 5),
            ("2019-3-24 20:52:59", 5),
            ("2019-03-32 20:52:59", 8),
            ("2019-03-24T20:52:59", 10),
            ("2019-03-24", 10),
            ("2019-03-24 24:00:00", 11),
            ("2019-03-24 20:60:59", 14),
            ("2019-03-24 20:52", 16),
            ("2019-03-24 20:52:60", 17),
            ("2019-03-24 20:52:59.", 20),
            ("2019-03-24 20:52:59.1234567", 20),
            ("2019-03-24 20:52:59+00", 19),
            ("2019-03-24 20:52:59 AD", 19),
            ("2019-03-24 20:52:59 BC ", 22),
            ("1900-02-29 00:00:00", 0),
            ("2019-04-31 00:00:00", 0),
        ];
        for (text, offset) in cases {
            let expected = "a timestamp without time zone in the ISO style";
            assert_eq!(parse_timestamp(text.as_bytes()), Err(ValueError::Malformed { expected, offset }), "{text}");
        }
        for text in ["0000-01-01 00:00:00", "0000-01-01 00:00:00 BC"] {
            assert!(parse_timestamp(text.as_bytes()).is_err(), "{text}");
        }
    }

    #[test]
    fn timestamptz_requires_valid_utc_offset() {
        let cases = [
            ("2019-03-24 20:52:59", 19),
            ("2019-03-24 20:52:59Z", 19),
            ("2019-03-24 20:52:59 UTC", 19),
            ("2019-03-24 20:52:59+0", 20),
            ("2019-03-24 20:52:59+16", 20),
            ("2019-03-24 20:52:59+01:60", 23),
            ("2019-03-24 20:52:59+01:00:00:00", 28),
        ];
        for (text, offset) in cases {
            let expected = "a timestamp with time zone in the ISO style";
            assert_eq!(parse_timestamptz(text.as_bytes()), Err(ValueError::Malformed { expected, offset }), "{text}");
        }
    }

    #[test]
    fn day_count_matches_gregorian_calendar() {
        let mut expected = -62_135_596_800_000_000;
        for year in 1..=2400 {
            let is_leap = year % 400 == 0 || (year % 4 == 0 && year % 100 != 0);
            let february = if is_leap { 29 } else { 28 };
            let months = [31, february, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
            for (month, days) in (1..).zip(months) {
                for day in [1, days] {
                    let text = format!("{year:04}-{month:02}-{day:02} 00:00:00");
                    let micros = expected + (day - 1) * 86_400_000_000;
                    assert_eq!(parse_timestamp(text.as_bytes()), Ok(PointInTime::UnixMicros(micros)), "{text}");
                }
                expected += days * 86_400_000_000;
                let invalid = format!("{year:04}-{month:02}-{:02} 00:00:00", days + 1);
                assert!(parse_timestamp(invalid.as_bytes()).is_err(), "{invalid}");
            }
        }
    }

    #[test]
    fn rfc_3339_round_trips_for_every_day_of_400_years() {
        for day in 0..146_097 {
            let timestamp = Timestamp::from_postgres_micros(day * 86_400_000_000 + 45_296_000_000);
            let text = timestamp.to_rfc3339();
            assert_eq!(Timestamp::from_rfc3339(&text), Some(timestamp), "{text}");
        }
    }

    fn days(text: &str) -> Option<i64> {
        match civil_date(text.as_bytes()) {
            Ok(Civil::At(date)) => Some(date.unix_days()),
            _ => None,
        }
    }

    #[test]
    fn parses_dates_with_up_to_seven_year_digits() {
        let cases = [
            ("1970-01-01", Some(0)),
            ("0044-03-15 BC", Some(-735_160)),
            ("5874897-12-31", Some(2_145_042_905)),
            ("infinity", None),
            ("2019-02-29", None),
            ("2019-03-24 00:00:00", None),
            ("2019-03-24+00", None),
            ("12345678-01-01", None),
        ];
        for (text, expected) in cases {
            assert_eq!(days(text), expected, "{text}");
        }
        assert_eq!(civil_date(b"-infinity"), Ok(Civil::NegativeInfinity));
    }

    #[test]
    fn parses_time_and_timetz() {
        let malformed = |expected, offset| ValueError::Malformed { expected, offset };
        let cases = [
            ("00:00:00", Ok(0)),
            ("04:05:06.789", Ok(14_706_789_000)),
            ("24:00:00", Ok(86_400_000_000)),
            ("24:00:00.000001", Err(malformed("a time without time zone", 15))),
            ("04:05", Err(malformed("a time without time zone", 5))),
            ("04:05:06+00", Err(malformed("a time without time zone", 8))),
        ];
        for (text, expected) in cases {
            assert_eq!(parse_time(text.as_bytes()), expected, "{text}");
        }
        let cases = [
            ("04:05:06.5+09", Ok((14_706_500_000, 32_400))),
            ("12:00:00-05:45:30", Ok((43_200_000_000, -20_730))),
            ("12:00:00", Err(malformed("a time with time zone", 8))),
        ];
        for (text, expected) in cases {
            assert_eq!(parse_timetz(text.as_bytes()), expected, "{text}");
        }
    }
}
