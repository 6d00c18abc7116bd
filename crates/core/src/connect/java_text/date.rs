//! Formats a `java.util.Date` as a JVM in the UTC time zone does.
//!
//! Connect uses its JVM's time zone. walpost's output does not depend on the host's time zone.

use crate::time::calendar::{Date, FIRST_GREGORIAN_DAY};

const MILLIS_PER_DAY: i64 = 86_400_000;

/// Appends a date like `Date.toString`: `Sat Feb 03 04:05:06 UTC 2024`. As in Java, years BC have no sign or era, and
/// dates before 15 October 1582 use the Julian calendar.
pub(crate) fn date_text(out: &mut Vec<u8>, millis: i64) {
    const WEEKDAYS: [&str; 7] = ["Thu", "Fri", "Sat", "Sun", "Mon", "Tue", "Wed"];
    const MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
    let days = millis.div_euclid(MILLIS_PER_DAY);
    let date = if days < FIRST_GREGORIAN_DAY { Date::julian(days) } else { Date::gregorian(days) };
    let pick = |names: &[&'static str], index: i64| {
        usize::try_from(index).ok().and_then(|index| names.get(index).copied()).unwrap_or_default()
    };
    let weekday = pick(&WEEKDAYS, days.rem_euclid(7));
    let month = pick(&MONTHS, date.month - 1);
    let year = if date.year > 0 { date.year } else { 1 - date.year };
    let [hour, minute, second, _] = time_of_day(millis);
    let text = format!("{weekday} {month} {:02} {hour:02}:{minute:02}:{second:02} UTC {year}", date.day);
    out.extend_from_slice(text.as_bytes());
}

/// Appends a date like Connect's `Values.convertToString`. It writes only the time before 2 January 1970 (which covers
/// every Connect `Time`), only the date at midnight, and both otherwise.
pub(crate) fn iso_text(out: &mut Vec<u8>, millis: i64) {
    let Date { year, month, day } = Date::gregorian(millis.div_euclid(MILLIS_PER_DAY));
    let [hour, minute, second, milli] = time_of_day(millis);
    let date = format!("{year:04}-{month:02}-{day:02}");
    let time = format!("{hour:02}:{minute:02}:{second:02}.{milli:03}Z");
    out.extend_from_slice(
        match () {
            () if millis < MILLIS_PER_DAY => time,
            () if millis % MILLIS_PER_DAY == 0 => date,
            () => format!("{date}T{time}"),
        }
        .as_bytes(),
    );
}

fn time_of_day(millis: i64) -> [i64; 4] {
    let millis = millis.rem_euclid(MILLIS_PER_DAY);
    [millis / 3_600_000, millis / 60_000 % 60, millis / 1000 % 60, millis % 1000]
}

#[cfg(test)]
mod tests {
    use super::{date_text, iso_text};

    /// The expected strings are a JVM's output.
    #[test]
    fn formats_dates_like_java() {
        let cases = [
            (0, "Thu Jan 01 00:00:00 UTC 1970", "00:00:00.000Z"),
            (1_706_933_106_789, "Sat Feb 03 04:05:06 UTC 2024", "2024-02-03T04:05:06.789Z"),
            (1_706_918_400_000, "Sat Feb 03 00:00:00 UTC 2024", "2024-02-03"),
            (86_399_999, "Thu Jan 01 23:59:59 UTC 1970", "23:59:59.999Z"),
            (86_400_000, "Fri Jan 02 00:00:00 UTC 1970", "1970-01-02"),
            (951_782_400_000, "Tue Feb 29 00:00:00 UTC 2000", "2000-02-29"),
            (951_868_799_999, "Tue Feb 29 23:59:59 UTC 2000", "2000-02-29T23:59:59.999Z"),
            (253_402_300_800_000, "Sat Jan 01 00:00:00 UTC 10000", "10000-01-01"),
            (9_224_318_015_999_999, "Sun Dec 31 23:59:59 UTC 294276", "294276-12-31T23:59:59.999Z"),
            (-1, "Wed Dec 31 23:59:59 UTC 1969", "23:59:59.999Z"),
            (-2_208_988_800_000, "Mon Jan 01 00:00:00 UTC 1900", "00:00:00.000Z"),
            (-12_219_292_800_000, "Fri Oct 15 00:00:00 UTC 1582", "00:00:00.000Z"),
            (-12_219_292_800_001, "Thu Oct 04 23:59:59 UTC 1582", "23:59:59.999Z"),
            (-13_000_000_000_000, "Sat Jan 08 00:53:20 UTC 1558", "00:53:20.000Z"),
            (-62_135_596_800_000, "Mon Jan 03 00:00:00 UTC 1", "00:00:00.000Z"),
            (-62_135_769_600_001, "Fri Dec 31 23:59:59 UTC 1", "23:59:59.999Z"),
            (-77_000_000_000_000, "Fri Dec 25 07:06:40 UTC 472", "07:06:40.000Z"),
            (-210_866_803_200_001, "Sun Dec 31 23:59:59 UTC 4714", "23:59:59.999Z"),
        ];
        for (millis, date, iso) in cases {
            let mut out = (Vec::new(), Vec::new());
            date_text(&mut out.0, millis);
            iso_text(&mut out.1, millis);
            assert_eq!(String::from_utf8(out.0).unwrap(), date, "{millis}");
            assert_eq!(String::from_utf8(out.1).unwrap(), iso, "{millis}");
        }
    }

    #[test]
    fn formats_extreme_dates_without_overflow() {
        for millis in [i64::MIN, i64::MAX] {
            let mut out = Vec::new();
            date_text(&mut out, millis);
            iso_text(&mut out, millis);
            assert!(out.ends_with(b"Z"), "{millis}");
        }
    }
}
