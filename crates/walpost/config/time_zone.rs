//! Looks up time zones in the system's IANA database, or in a bundled copy if the system has none.

use std::sync::Arc;

use jiff::{SignedDuration, Timestamp, tz};
use walpost_core::router::time_zone::{TimeZone, ZoneRules};

/// PostgreSQL reads these names as abbreviations with a fixed offset, although their zones have summer time.
const ABBREVIATED: [(&str, &str); 4] =
    [("CET", "Europe/Brussels"), ("MET", "Europe/Brussels"), ("EET", "Europe/Athens"), ("WET", "Europe/Lisbon")];

/// Files in the database's directory that stand for another zone on each host.
const HOST_SPECIFIC: [&str; 2] = ["localtime", "posixrules"];

#[derive(Debug)]
struct Rules(tz::TimeZone);

impl Rules {
    fn convert(&self, local_micros: i64) -> Result<[i64; 2], jiff::Error> {
        let as_if_utc = Timestamp::from_microsecond(local_micros)?;
        let local = tz::TimeZone::UTC.to_datetime(as_if_utc);
        let first = self.0.to_ambiguous_timestamp(local).compatible()?;
        let last = self.0.to_ambiguous_timestamp(local).later()?;
        Ok([first.as_microsecond(), last.as_microsecond()])
    }
}

impl ZoneRules for Rules {
    fn unix_micros(&self, local_micros: i64) -> [i64; 2] {
        // The library ends at the year 9999.
        self.convert(local_micros).unwrap_or([local_micros; 2])
    }
}

/// Returns the zone with this IANA name, in any case.
pub(crate) fn find(name: &str) -> Option<TimeZone> {
    if HOST_SPECIFIC.iter().any(|file| file.eq_ignore_ascii_case(name)) {
        return None;
    }
    let zone = tz::TimeZone::get(unabbreviated(name)).ok()?;
    let name = zone.iana_name()?.to_owned();
    let rules = Arc::new(Rules(zone));
    Some(TimeZone::new(name, rules))
}

fn unabbreviated(name: &str) -> &str {
    for (short, long) in ABBREVIATED {
        if short.eq_ignore_ascii_case(name) {
            return long;
        }
    }
    name
}

/// Returns whether a value of PostgreSQL's `TimeZone` setting equals UTC throughout the coming year.
pub(crate) fn is_utc(setting: &str) -> bool {
    let zone = tz::TimeZone::get(setting).or_else(|_| tz::TimeZone::posix(setting));
    let Ok(zone) = zone else { return false };
    let now = Timestamp::now();
    (0..12).all(|month| {
        let time = now + SignedDuration::from_hours(month * 30 * 24);
        zone.to_offset(time) == tz::Offset::UTC
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn micros(time: &str) -> i64 {
        format!("{time}Z").parse::<Timestamp>().unwrap().as_microsecond()
    }

    #[test]
    fn converts_local_times_across_both_changes_of_the_clocks() {
        let berlin = find("europe/berlin").unwrap();
        for (local, seen_at, expected) in [
            ("2026-01-10T12:00:00", "2026-01-10T11:00:00", "2026-01-10T11:00:00"),
            ("2026-07-10T12:00:00", "2026-01-10T11:00:00", "2026-07-10T10:00:00"),
            // The clocks skip this time.
            ("2026-03-29T02:30:00", "2026-03-29T00:00:00", "2026-03-29T01:30:00"),
            // The clocks show this time twice.
            ("2026-10-25T02:30:00", "2026-10-25T00:30:01", "2026-10-25T00:30:00"),
            ("2026-10-25T02:30:00", "2026-10-25T01:29:59", "2026-10-25T01:30:00"),
        ] {
            let seen_at = walpost_core::time::Timestamp::from_unix_micros(micros(seen_at)).unwrap();
            assert_eq!(berlin.unix_micros(micros(local), seen_at), micros(expected), "{local}");
        }
        assert_eq!(berlin.unix_micros(i64::MAX, walpost_core::time::Timestamp::default()), i64::MAX);
    }

    #[test]
    fn accepts_only_names_that_postgres_reads_alike() {
        assert_eq!(find("CET").unwrap().name(), "Europe/Brussels");
        assert_eq!(find("utc").unwrap().name(), "UTC");
        for name in ["", "Berlin", "+02:00", "UTC+2", "CEST", "localtime", "Etc/Unknown"] {
            assert_eq!(find(name), None, "{name}");
        }
    }

    #[test]
    fn zone_with_summer_time_is_not_utc() {
        assert!(["UTC", "Etc/UTC", "GMT", "UTC0", "Atlantic/Reykjavik"].into_iter().all(is_utc));
        assert!(!["Europe/London", "Asia/Kolkata", "<+02>-02", "unknown"].into_iter().any(is_utc));
    }
}
