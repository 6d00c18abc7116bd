//! Time values that callers pass to core: a monotonic [`Moment`] for deadlines, and a [`Timestamp`] for times that
//! PostgreSQL reports.

pub(crate) mod calendar;

use std::time::Duration;

use calendar::Date;

/// A point on the caller's monotonic clock. The origin is arbitrary but fixed for the life of the process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(Duration);

impl Moment {
    /// Returns the moment that is `elapsed` after the origin.
    #[must_use]
    pub const fn since_origin(elapsed: Duration) -> Self {
        Self(elapsed)
    }

    /// Returns the time since the origin.
    #[must_use]
    pub const fn elapsed(self) -> Duration {
        self.0
    }

    /// Returns the moment that is `wait` after this one.
    #[must_use]
    pub const fn after(self, wait: Duration) -> Self {
        Self(self.0.saturating_add(wait))
    }

    /// Returns the time since `earlier`, or zero if `earlier` is later than this moment.
    #[must_use]
    pub const fn since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

/// Microseconds between the Unix epoch and PostgreSQL's (2000-01-01 00:00 UTC).
const POSTGRES_EPOCH_MICROS: i64 = 946_684_800_000_000;

/// A time on the server's clock, in microseconds since 2000-01-01 00:00 UTC (PostgreSQL's `TimestampTz`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(i64);

impl Timestamp {
    /// Creates a timestamp from microseconds since 2000-01-01 00:00 UTC.
    #[must_use]
    pub const fn from_postgres_micros(micros: i64) -> Self {
        Self(micros)
    }

    /// Creates a timestamp from microseconds since 1970-01-01 00:00 UTC. Returns `None` if the time is too early to
    /// represent.
    #[must_use]
    pub const fn from_unix_micros(micros: i64) -> Option<Self> {
        match micros.checked_sub(POSTGRES_EPOCH_MICROS) {
            Some(micros) => Some(Self(micros)),
            None => None,
        }
    }

    /// Returns the microseconds since 2000-01-01 00:00 UTC.
    #[must_use]
    pub const fn postgres_micros(self) -> i64 {
        self.0
    }

    /// Returns the microseconds since 1970-01-01 00:00 UTC.
    #[must_use]
    pub const fn unix_micros(self) -> i64 {
        self.0.saturating_add(POSTGRES_EPOCH_MICROS)
    }

    /// Returns the milliseconds since 1970-01-01 00:00 UTC, truncated towards zero as in Debezium.
    #[must_use]
    pub const fn unix_millis(self) -> i64 {
        self.unix_micros() / 1000
    }

    /// Returns the time since `earlier`, or `None` if `earlier` is later than this timestamp.
    #[must_use]
    pub fn since(self, earlier: Self) -> Option<Duration> {
        u64::try_from(self.0.checked_sub(earlier.0)?).ok().map(Duration::from_micros)
    }

    /// Returns the time that is `duration` earlier, or the earliest time if that is out of range.
    #[must_use]
    pub fn before(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(i64::try_from(duration.as_micros()).unwrap_or(i64::MAX)))
    }

    /// Formats the timestamp as RFC 3339 in UTC with six fractional digits: `2026-11-30T07:53:26.000001Z`. Years
    /// outside 0 to 9999 get a sign, as in ISO 8601. PostgreSQL has such years, which `jiff` cannot represent.
    #[must_use]
    pub fn to_rfc3339(self) -> String {
        const DAY: i64 = 86_400_000_000;
        let micros = self.unix_micros();
        let Date { year, month, day } = Date::gregorian(micros.div_euclid(DAY));
        let micros_of_day = micros.rem_euclid(DAY);
        let (seconds, fraction) = (micros_of_day / 1_000_000, micros_of_day % 1_000_000);
        let (hour, minute, second) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
        let year = if (0..=9999).contains(&year) { format!("{year:04}") } else { format!("{year:+05}") };
        format!("{year}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{fraction:06}Z")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_as_rfc_3339() {
        for (unix_micros, expected) in [
            (0, "1970-01-01T00:00:00.000000Z"),
            (-1, "1969-12-31T23:59:59.999999Z"),
            (951_782_400_000_000, "2000-02-29T00:00:00.000000Z"),
            (951_868_799_000_001, "2000-02-29T23:59:59.000001Z"),
            (951_868_800_000_000, "2000-03-01T00:00:00.000000Z"),
            (4_107_542_400_000_000, "2100-03-01T00:00:00.000000Z"),
            (1_796_025_206_123_000, "2026-11-30T07:53:26.123000Z"),
            (-62_167_219_200_000_000, "0000-01-01T00:00:00.000000Z"),
            (-62_167_219_200_000_001, "-0001-12-31T23:59:59.999999Z"),
            (253_402_300_800_000_000, "+10000-01-01T00:00:00.000000Z"),
        ] {
            let time = Timestamp::from_postgres_micros(unix_micros - POSTGRES_EPOCH_MICROS);
            assert_eq!(time.to_rfc3339(), expected);
        }
    }
}
