//! The accepted spellings of durations, sizes, listen addresses and log levels.

use std::net::{Ipv4Addr, SocketAddr};

use bytesize::ByteSize;
use jiff::SpanRelativeTo;
use jiff::fmt::friendly::SpanParser;

/// Parses a duration with units into milliseconds: `500ms`, `5s`, `1.5 h`, `1m30s`.
pub(crate) fn duration_millis(text: &str) -> Option<u64> {
    // Some tools read `M` as months.
    let may_be_months = text.split(|character: char| !character.is_ascii_alphabetic()).any(|unit| unit == "M");
    // `--since 10:00:00` is more likely a time of day than an age.
    let may_be_time_of_day = text.contains(':');
    if may_be_months || may_be_time_of_day || may_have_thousands_separator(text) {
        return None;
    }
    let span = SpanParser::new().parse_span(text.trim().to_ascii_lowercase()).ok()?;
    let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    let is_whole_millis = duration.subsec_nanos() % 1_000_000 == 0;
    if !is_whole_millis {
        return None;
    }
    u64::try_from(duration.as_millis()).ok()
}

/// Parses a size into bytes: `16777216`, `16MiB`, `16Mi`, `1.5 gb`.
pub(super) fn size_bytes(text: &str) -> Option<u64> {
    let text = text.trim();
    if let Ok(bytes) = text.parse() {
        return Some(bytes);
    }
    // A bare `k`, `M` or `G` is a power of 1000 in Kubernetes, and of 1024 in Docker and Java.
    let has_clear_unit = text.ends_with(['b', 'B', 'i', 'I']);
    if !has_clear_unit || may_have_thousands_separator(text) {
        return None;
    }
    let ByteSize(bytes) = text.parse().ok()?;
    // The parser saturates instead of reporting an overflow.
    (bytes < u64::MAX).then_some(bytes)
}

/// Returns whether a number such as `1,000` or `1.000` could mean either one or a thousand.
fn may_have_thousands_separator(text: &str) -> bool {
    let decimals = text.split_once('.').map_or("", |(_, decimals)| decimals);
    text.contains(',') || decimals.bytes().take_while(u8::is_ascii_digit).count() > 2
}

/// Parses `IP:PORT`, `localhost:PORT`, or `:PORT` and `*:PORT` for all IPv4 interfaces. No name is resolved.
pub(super) fn listen_address(text: &str) -> Option<SocketAddr> {
    let (host, port) = text.rsplit_once(':')?;
    let ip = match host {
        "" | "*" => Ipv4Addr::UNSPECIFIED,
        _ if host.eq_ignore_ascii_case("localhost") => Ipv4Addr::LOCALHOST,
        _ => return text.parse().ok(),
    };
    Some(SocketAddr::new(ip.into(), port.parse().ok()?))
}

/// Rewrites a log filter so that the level names of other logging libraries, and blanks after commas, are accepted.
pub(super) fn log_filter(text: &str) -> String {
    let directives = text.split(',').map(str::trim).map(|directive| {
        let (target, level) = directive.split_at(directive.rfind('=').map_or(0, |at| at + 1));
        let level = match level.to_ascii_lowercase().as_str() {
            "warning" => "warn",
            "err" | "fatal" | "critical" => "error",
            "information" => "info",
            _ => level,
        };
        format!("{target}{level}")
    });
    directives.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documented_durations_keep_their_values() {
        for (text, millis) in [
            ("0s", 0),
            ("500ms", 500),
            ("500MS", 500),
            ("5s", 5_000),
            (" 5 S ", 5_000),
            ("90s", 90_000),
            ("1m30s", 90_000),
            ("1m 30s", 90_000),
            ("5m", 300_000),
            ("2min", 120_000),
            ("2h", 7_200_000),
            ("1.5H", 5_400_000),
            ("48h", 172_800_000),
            ("1d12h", 129_600_000),
            ("7D", 604_800_000),
            ("7 days", 604_800_000),
            ("9150d", 790_560_000_000),
        ] {
            assert_eq!(duration_millis(text), Some(millis), "{text}");
        }
    }

    #[test]
    fn durations_need_an_unambiguous_unit() {
        let malformed = ["", "5", "s", "-5s", "5s ago", "1..s", "1m30", "999999999999999999d", "2026-01-31"];
        let ambiguous = ["5M", "1mo", "1y", "1,5s", "1.000s", "10:00:00"];
        let too_precise = ["1.5ms", "5µs"];
        for text in [&malformed[..], &ambiguous, &too_precise].concat() {
            assert_eq!(duration_millis(text), None, "{text}");
        }
    }

    #[test]
    fn documented_size_units_keep_their_values_in_any_case() {
        for (unit, bytes) in [
            ("B", 1),
            ("kB", 1_000),
            ("MB", 1_000_000),
            ("GB", 1_000_000_000),
            ("KiB", 1 << 10),
            ("MiB", 1 << 20),
            ("GiB", 1 << 30),
            ("Ki", 1 << 10),
            ("Mi", 1 << 20),
            ("Gi", 1 << 30),
        ] {
            for text in [format!("3{unit}"), format!("3 {}", unit.to_lowercase()), format!("3{}", unit.to_uppercase())]
            {
                assert_eq!(size_bytes(&text), Some(3 * bytes), "{text}");
            }
        }
        for text in ["3k", "3M", "3G", "1.5", "1,5MB"] {
            assert_eq!(size_bytes(text), None, "{text}");
        }
    }

    #[test]
    fn listen_addresses_may_omit_the_host_or_name_localhost() {
        for (text, address) in [
            (":9464", Some("0.0.0.0:9464")),
            ("localhost:9464", Some("127.0.0.1:9464")),
            ("[::1]:9464", Some("[::1]:9464")),
            ("9464", None),
            (":99999", None),
            ("relay.internal:9464", None),
        ] {
            assert_eq!(listen_address(text), address.map(|address| address.parse().unwrap()), "{text}");
        }
    }

    #[test]
    fn log_levels_of_other_libraries_are_translated() {
        assert_eq!(log_filter("WARNING"), "warn");
        assert_eq!(log_filter("info, walpost_kafka=warning"), "info,walpost_kafka=warn");
        assert_eq!(log_filter("walpost[span{relay=a}]=debug"), "walpost[span{relay=a}]=debug");
    }
}
