//! Wall-clock helpers. Commit timestamps come from the same system clock.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use crate::servers::wait_until;

/// Returns the current Unix time in milliseconds.
pub(crate) fn now_ms() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_millis()).unwrap_or(i64::MAX)
}

/// Sleeps for `time`. Use it only where the delay itself is the injected fault.
pub(crate) fn sleep_for(time: Duration) {
    let since = Instant::now();
    // This wait never times out.
    let _ = wait_until("time to pass", time + Duration::from_secs(60), || since.elapsed() >= time);
}

/// Parses a UTC timestamp such as `2026-01-31T12:00:00.123456Z` into Unix milliseconds.
pub(crate) fn unix_ms(text: &str) -> Option<i64> {
    let (date, time) = text.strip_suffix('Z')?.split_once('T')?;
    let number = |text: Option<&str>| text?.parse::<i64>().ok();
    let mut date = date.split('-');
    let (year, month, day) = (number(date.next())?, number(date.next())?, number(date.next())?);
    let mut time = time.split([':', '.']);
    let (hour, minute, second) = (number(time.next())?, number(time.next())?, number(time.next())?);
    let fraction: String = time.next().unwrap_or("0").chars().chain("000".chars()).take(3).collect();
    // Howard Hinnant's days_from_civil: years start in March, so that the leap day comes last.
    let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    let days = 365 * year + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day - 719_469;
    let seconds = ((days * 24 + hour) * 60 + minute) * 60 + second;
    Some(seconds * 1_000 + fraction.parse::<i64>().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_utc_timestamps() {
        for (text, expected) in [
            ("1970-01-01T00:00:00Z", Some(0)),
            ("2000-02-29T00:00:00.5Z", Some(951_782_400_500)),
            ("2026-11-30T08:30:48.235787Z", Some(1_796_027_448_235)),
            ("2026-11-30 08:30:48", None),
            ("yesterday", None),
        ] {
            assert_eq!(unix_ms(text), expected, "{text}");
        }
    }
}
