//! The accepted spellings of durations, sizes, listen addresses and log levels.

use std::net::{Ipv4Addr, SocketAddr};

/// Parses a duration with units into milliseconds: `500ms`, `5s`, `1.5 h`, `1m30s`.
pub(crate) fn duration_millis(text: &str) -> Option<u64> {
    let mut rest = text.trim();
    let mut total: u64 = 0;
    loop {
        let (number, tail) = split_number(rest);
        let (unit, tail) = tail.split_at(tail.find(|ch: char| !ch.is_ascii_alphabetic()).unwrap_or(tail.len()));
        let factor = match unit.to_ascii_lowercase().as_str() {
            // Some tools read `M` as months.
            _ if unit == "M" => return None,
            "ms" | "msec" | "millis" | "millisecond" | "milliseconds" => 1,
            "s" | "sec" | "secs" | "second" | "seconds" => 1000,
            "m" | "min" | "mins" | "minute" | "minutes" => 60_000,
            "h" | "hr" | "hour" | "hours" => 3_600_000,
            "d" | "day" | "days" => 86_400_000,
            _ => return None,
        };
        total = total.checked_add(scaled(number, factor)?)?;
        rest = tail.trim_start();
        if rest.is_empty() {
            return Some(total);
        }
    }
}

/// Parses a size into bytes: `16777216`, `16MiB`, `16Mi`, `1.5 gb`.
///
/// A bare `k`, `M` or `G` is rejected, because it is a power of 1000 in Kubernetes and of 1024 in Docker and Java.
pub(super) fn size_bytes(text: &str) -> Option<u64> {
    let (number, unit) = split_number(text.trim());
    let factor = match unit.to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "kb" => 1_000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        "ki" | "kib" => 1 << 10,
        "mi" | "mib" => 1 << 20,
        "gi" | "gib" => 1 << 30,
        _ => return None,
    };
    scaled(number, factor)
}

/// Splits off a leading decimal number and the blanks after it.
fn split_number(text: &str) -> (&str, &str) {
    let (number, rest) = text.split_at(text.find(|ch: char| !ch.is_ascii_digit() && ch != '.').unwrap_or(text.len()));
    (number, rest.trim_start())
}

/// Multiplies a decimal number by `factor`, rounding down.
///
/// At most two decimals are allowed, because the dot in `1.000` may be a thousands separator.
fn scaled(number: &str, factor: u64) -> Option<u64> {
    let Some((whole, decimals)) = number.split_once('.') else {
        return number.parse::<u64>().ok()?.checked_mul(factor);
    };
    let divisor = match decimals.len() {
        1 if factor > 1 => 10,
        2 if factor > 1 => 100,
        _ => return None,
    };
    let fraction = decimals.parse::<u64>().ok()? * factor / divisor;
    whole.parse::<u64>().ok()?.checked_mul(factor)?.checked_add(fraction)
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
    fn durations_need_an_unambiguous_unit() {
        for (text, millis) in
            [("500ms", 500), (" 5 S ", 5000), ("1.5h", 5_400_000), ("1m30s", 90_000), ("2min", 120_000)]
        {
            assert_eq!(duration_millis(text), Some(millis), "{text}");
        }
        for text in ["", "5", "s", "5M", "-5s", "1,5s", "1.000s", "1.5ms", "1..s", "1m30", "5µs", "999999999999999999d"]
        {
            assert_eq!(duration_millis(text), None, "{text}");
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
