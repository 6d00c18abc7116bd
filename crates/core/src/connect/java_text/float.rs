//! Formats floating-point numbers like `Double.toString` and `Float.toString` in JDK 19 and later.
//!
//! Java uses the fewest digits that round-trip, but at least two, and picks the candidate closest to the value. JDK 18
//! and earlier print extra digits for some numbers, so the output also differs between Java versions.
//!
//! Magnitudes from 10^-3 up to 10^7 use plain notation (`123.45`). Others use scientific notation (`1.2345E10`).

/// Appends `value` like `Double.toString`.
pub(crate) fn double_text(out: &mut Vec<u8>, value: f64) {
    match non_finite_name(value) {
        Some(name) => out.extend_from_slice(name),
        None => append_java_notation(out, &shortest(value, |text| text.parse() == Ok(value))),
    }
}

/// Appends `value` like `Float.toString`.
pub(crate) fn float_text(out: &mut Vec<u8>, value: f32) {
    match non_finite_name(f64::from(value)) {
        Some(name) => out.extend_from_slice(name),
        None => append_java_notation(out, &shortest(value, |text| text.parse() == Ok(value))),
    }
}

const fn non_finite_name(value: f64) -> Option<&'static [u8]> {
    match value {
        f64::INFINITY => Some(b"Infinity"),
        f64::NEG_INFINITY => Some(b"-Infinity"),
        _ if value.is_nan() => Some(b"NaN"),
        _ => None,
    }
}

/// Returns Java's digits for `value` in Rust's scientific notation (`-1.25e-7`).
///
/// Rust finds the same number of digits, with two differences: Java breaks ties towards the even digit, and it uses at
/// least two digits (`4.9E-324`, although `5E-324` round-trips).
fn shortest(value: impl std::fmt::LowerExp, round_trips: impl Fn(&str) -> bool) -> String {
    let text = format!("{value:e}");
    let precision =
        text.split_once('e').and_then(|(mantissa, _)| mantissa.split_once('.')).map_or(1, |(_, digits)| digits.len());
    let nearest = format!("{value:.precision$e}");
    if round_trips(&nearest) { nearest } else { text }
}

/// Appends a number that is given in Rust's scientific notation, using Java's notation.
fn append_java_notation(out: &mut Vec<u8>, scientific: &str) {
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((scientific, "0"));
    let mantissa = mantissa.strip_prefix('-').inspect(|_| out.push(b'-')).unwrap_or(mantissa);
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let or_zero = |digits: &str| if digits.is_empty() { "0".to_owned() } else { digits.to_owned() };
    match exponent {
        0..=6 => {
            let digits = format!("{fraction:0<width$}", width = usize::try_from(exponent).unwrap_or(0));
            let (before, after) = digits.split_at(usize::try_from(exponent).unwrap_or(0));
            let after = or_zero(after);
            extend(out, &[whole, before, ".", &after]);
        }
        -3..0 => {
            let zeros = "0".repeat(usize::try_from(-exponent - 1).unwrap_or(0));
            extend(out, &["0.", &zeros, whole, if fraction == "0" { "" } else { fraction }]);
        }
        _ => extend(out, &[whole, ".", fraction, "E", &exponent.to_string()]),
    }
}

fn extend(out: &mut Vec<u8>, parts: &[&str]) {
    for part in parts {
        out.extend_from_slice(part.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::{double_text, float_text};

    fn double(value: f64) -> String {
        let mut out = Vec::new();
        double_text(&mut out, value);
        String::from_utf8(out).unwrap()
    }

    fn float(value: f32) -> String {
        let mut out = Vec::new();
        float_text(&mut out, value);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn formats_doubles_like_java() {
        let cases = [
            (0.0, "0.0"),
            (-0.0, "-0.0"),
            (1.0, "1.0"),
            (-1.5, "-1.5"),
            (0.1, "0.1"),
            (100.0, "100.0"),
            (120.0, "120.0"),
            (123.456, "123.456"),
            (1234567.0, "1234567.0"),
            (1234567.5, "1234567.5"),
            (9_999_999.0, "9999999.0"),
            (1e6, "1000000.0"),
            (1e7, "1.0E7"),
            (12_345_678.0, "1.2345678E7"),
            (123_456_789.125, "1.23456789125E8"),
            (0.001, "0.001"),
            (0.002, "0.002"),
            (0.012, "0.012"),
            (0.0012, "0.0012"),
            (0.001_234_5, "0.0012345"),
            (0.000_999_9, "9.999E-4"),
            (0.0001, "1.0E-4"),
            (1e15, "1.0E15"),
            (1e23, "1.0E23"),
            (2e23, "2.0E23"),
            (f64::INFINITY, "Infinity"),
            (f64::NEG_INFINITY, "-Infinity"),
            (f64::NAN, "NaN"),
            (4.9e-324, "4.9E-324"),
            (1e-323, "9.9E-324"),
            ((-25.0_f64).exp2(), "2.9802322387695312E-8"),
            (f64::MAX, "1.7976931348623157E308"),
            (f64::MIN_POSITIVE, "2.2250738585072014E-308"),
            (1_234_567_890.123_456_7, "1.2345678901234567E9"),
            (9_007_199_254_740_993.0, "9.007199254740992E15"),
        ];
        for (value, expected) in cases {
            assert_eq!(double(value), expected);
        }
    }

    #[test]
    fn formats_floats_like_java() {
        let cases = [
            (0.1, "0.1"),
            (1.5, "1.5"),
            (-0.0, "-0.0"),
            (3.4028235e38, "3.4028235E38"),
            (1.4e-45, "1.4E-45"),
            (1e10, "1.0E10"),
            (16_777_216.0, "1.6777216E7"),
            (170_546.0 + 0.125, "170546.12"),
            (357_359.0 + 0.625, "357359.62"),
            (f32::NAN, "NaN"),
            (f32::NEG_INFINITY, "-Infinity"),
        ];
        for (value, expected) in cases {
            assert_eq!(float(value), expected);
        }
    }
}
