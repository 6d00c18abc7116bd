//! Formats the times in templates.

use std::sync::Arc;

use jiff::Timestamp;
use jiff::fmt::strtime;
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::router::shape::{TimeFormat, TimeFormatter};

/// RFC 3339, without trailing zeros.
pub(super) const DEFAULT: &str = "%Y-%m-%dT%H:%M:%S%.fZ";

#[derive(Debug)]
struct Pattern(String);

impl TimeFormatter for Pattern {
    fn format(&self, unix_micros: i64) -> Option<String> {
        strtime::format(&self.0, Timestamp::from_microsecond(unix_micros).ok()?).ok()
    }
}

/// Returns the format with this pattern, or why it cannot format a time.
pub(super) fn compile(pattern: &str) -> Result<TimeFormat, String> {
    let example = format!("write it as for strftime, like {DEFAULT:?}");
    let text = strtime::format(pattern, Timestamp::UNIX_EPOCH)
        .map_err(|error| format!("the format is invalid: {error}; {example}"))?;
    if text == pattern {
        return Err(format!("the format has no field such as %Y, so every time would look the same; {example}"));
    }
    Ok(TimeFormat::new(pattern.to_owned(), Arc::new(Pattern(pattern.to_owned()))))
}

/// Returns a warning if the pattern has a field that means something else in Python or Ruby.
pub(super) fn surprise(pattern: &str) -> Option<Problem> {
    let fields = pattern.replace("%%", "");
    let (what, hint) = if fields.contains("%f") {
        ("%f drops trailing zeros here, unlike Python's", format!("write {:?}", pattern.replace("%f", "%6f")))
    } else if fields.contains("%Q") {
        ("%Q is the time zone here, and not Ruby's milliseconds", "write |millis in the placeholder".to_owned())
    } else {
        return None;
    };
    Some(Problem::new(codes::TIME_FORMAT_DIFFERS, what).hint(hint))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_of_other_languages_get_the_format_to_write() {
        assert_eq!(surprise("%S.%fZ").unwrap().hint.to_string(), "write \"%S.%6fZ\"");
        assert_eq!(Pattern("%S.%6f".to_owned()).format(500_000).unwrap(), "00.500000");
        assert!(surprise("%Q").is_some());
        assert!([DEFAULT, "%S.%6f", "%Y%%f"].into_iter().all(|pattern| surprise(pattern).is_none()));
    }

    #[test]
    fn cuts_fractions_off() {
        let whole = 1_804_580_130_000_000;
        for (pattern, micros, expected) in [
            (DEFAULT, 120_400, "2027-03-09T08:15:30.1204Z"),
            (DEFAULT, 0, "2027-03-09T08:15:30Z"),
            ("%Y-%m-%dT%H:%M:%S%.3fZ", 999_999, "2027-03-09T08:15:30.999Z"),
            ("%Y-%m-%dT%H:%M:%S%.3fZ", 0, "2027-03-09T08:15:30.000Z"),
            ("%Y-%m-%dT%H:%M:%S%.6f%:z", 120_400, "2027-03-09T08:15:30.120400+00:00"),
            ("%Y-%m-%d %H:%M:%S", 999_999, "2027-03-09 08:15:30"),
            ("%s%3f", 120_400, "1804580130120"),
        ] {
            assert_eq!(Pattern(pattern.to_owned()).format(whole + micros).unwrap(), expected);
        }
        assert_eq!(Pattern(DEFAULT.to_owned()).format(i64::MAX), None);
        for pattern in ["", "yyyy-MM-dd", "2006-01-02", "%Y-%", "%Y%J"] {
            assert!(compile(pattern).is_err(), "{pattern}");
        }
    }
}
