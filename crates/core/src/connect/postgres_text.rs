//! Parses column values from PostgreSQL's text format. [`Kind`] classifies a column's type.
//!
//! A payload passes through byte for byte, but a timestamp, partition, key or header may have to become a number, a
//! boolean or raw bytes. Each parser accepts only the formats that the server emits under the replication session's
//! settings (`DateStyle=ISO`, `TimeZone=UTC`, either `bytea_output`), because lenient parsing could alter a value.
//!
//! The parsers never round, wrap or guess a format, and their errors never include the value.
//!
//! # Sources
//!
//! - `boolout`, `int4out` and `int8out` (`bool.c`, `int.c`, `int8.c`) emit `t` or `f`, and digits with an optional
//!   minus sign.
//! - "Binary Data Types" in the manual and `byteaout` define the two `bytea` formats. They are unambiguous: the escape
//!   format doubles every backslash, so it never starts with `\x`.
//!
//! The `datetime` module lists the sources for timestamps.

mod datetime;
mod kind;
pub mod oid;

pub(crate) use datetime::{
    Civil, LocalTime, civil_date, civil_default, civil_timestamp, civil_timestamptz, parse_time, parse_timetz,
};
pub use datetime::{PointInTime, parse_timestamp, parse_timestamptz};
pub use kind::Kind;

/// An error from parsing or converting a column value. It may include a byte offset, but never the value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ValueError {
    /// The text is not in PostgreSQL's output format for the type.
    #[error("the value is not {expected}: invalid text at byte {offset}")]
    Malformed {
        /// A description of the expected type.
        expected: &'static str,
        /// The byte offset at which parsing failed.
        offset: usize,
    },
    /// The value is valid, but the column's schema cannot represent it and does not allow null instead.
    #[error("the value is {expected}, which the column's schema cannot represent")]
    Unrepresentable {
        /// A description of the value.
        expected: &'static str,
    },
    /// The value is valid, but too large or too small for the target type.
    #[error("the value is {expected} outside the supported range")]
    OutOfRange {
        /// A description of the value's type.
        expected: &'static str,
    },
}

/// Parses a `boolean`.
///
/// # Errors
/// Returns [`ValueError::Malformed`] for any text other than `t` and `f`.
pub const fn parse_bool(text: &[u8]) -> Result<bool, ValueError> {
    match text {
        b"t" => Ok(true),
        b"f" => Ok(false),
        _ => Err(ValueError::Malformed { expected: "a boolean (t or f)", offset: 0 }),
    }
}

/// Parses an `integer` or a `smallint`.
///
/// # Errors
/// Returns a [`ValueError`] if the text is not a decimal integer that fits in 32 bits.
pub fn parse_i32(text: &[u8]) -> Result<i32, ValueError> {
    const EXPECTED: &str = "an integer";
    let wide = integer(text, EXPECTED)?;
    i32::try_from(wide).map_err(|_| ValueError::OutOfRange { expected: EXPECTED })
}

/// Parses a `bigint`, an `integer` or a `smallint`.
///
/// # Errors
/// Returns a [`ValueError`] if the text is not a decimal integer that fits in 64 bits.
pub fn parse_i64(text: &[u8]) -> Result<i64, ValueError> {
    integer(text, "a bigint")
}

/// Parses a decimal integer. It accumulates the negated value, because `i64::MIN` has no positive counterpart.
fn integer(text: &[u8], expected: &'static str) -> Result<i64, ValueError> {
    let (is_negative, digits) = text.strip_prefix(b"-").map_or((false, text), |digits| (true, digits));
    let sign_length = text.len() - digits.len();
    if digits.is_empty() {
        return Err(ValueError::Malformed { expected, offset: sign_length });
    }
    if let Some(invalid_at) = digits.iter().position(|byte| !byte.is_ascii_digit()) {
        return Err(ValueError::Malformed { expected, offset: sign_length + invalid_at });
    }
    digits
        .iter()
        .try_fold(0_i64, |sum, digit| sum.checked_mul(10)?.checked_sub(i64::from(digit - b'0')))
        .and_then(|negated| if is_negative { Some(negated) } else { negated.checked_neg() })
        .ok_or(ValueError::OutOfRange { expected })
}

/// Parses a `bytea` in either `bytea_output` format.
///
/// # Errors
/// Returns [`ValueError::Malformed`] if the text is in neither the hex nor the escape format.
pub fn parse_bytea(text: &[u8]) -> Result<Vec<u8>, ValueError> {
    match text.strip_prefix(br"\x") {
        Some(digits) => from_hex(digits).map_err(|invalid_at| malformed_bytea(invalid_at + 2)),
        None => from_escapes(text).map_err(malformed_bytea),
    }
}

const fn malformed_bytea(offset: usize) -> ValueError {
    ValueError::Malformed { expected: "a bytea", offset }
}

/// Decodes the hex format. The error is the offset of the first invalid digit pair.
fn from_hex(digits: &[u8]) -> Result<Vec<u8>, usize> {
    let (pairs, remainder) = digits.as_chunks::<2>();
    if !remainder.is_empty() {
        return Err(digits.len() - remainder.len());
    }
    let nibble = |digit: u8| match digit {
        b'0'..=b'9' => Some(digit - b'0'),
        b'a'..=b'f' => Some(digit - b'a' + 10),
        b'A'..=b'F' => Some(digit - b'A' + 10),
        _ => None,
    };
    let byte = |&[high, low]: &[u8; 2]| Some((nibble(high)? << 4) | nibble(low)?);
    pairs.iter().enumerate().map(|(index, pair)| byte(pair).ok_or(index * 2)).collect()
}

/// Decodes the escape format. The error is the offset of the backslash that starts an invalid escape.
fn from_escapes(text: &[u8]) -> Result<Vec<u8>, usize> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some((&first, tail)) = rest.split_first() {
        let byte;
        (rest, byte) = match (first, tail) {
            (b'\\', [b'\\', tail @ ..]) => (tail, b'\\'),
            (b'\\', [a @ b'0'..=b'3', b @ b'0'..=b'7', c @ b'0'..=b'7', tail @ ..]) => {
                (tail, ((a - b'0') << 6) | ((b - b'0') << 3) | (c - b'0'))
            }
            (b'\\', _) => return Err(text.len() - rest.len()),
            _ => (tail, first),
        };
        bytes.push(byte);
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn parses_only_t_and_f_as_booleans() {
        assert_eq!(parse_bool(b"t"), Ok(true));
        assert_eq!(parse_bool(b"f"), Ok(false));
        for text in ["", "true", "T", "1", "t ", " f", "\0"] {
            assert!(parse_bool(text.as_bytes()).is_err(), "{text:?}");
        }
    }

    type ParseResult<T> = Result<T, ValueError>;

    #[test]
    fn distinguishes_out_of_range_from_malformed_integers() {
        let malformed = |expected, offset| ValueError::Malformed { expected, offset };
        let out_of_range = |expected| ValueError::OutOfRange { expected };
        let cases: [(&str, ParseResult<i32>, ParseResult<i64>); 14] = [
            ("0", Ok(0), Ok(0)),
            ("-0", Ok(0), Ok(0)),
            ("007", Ok(7), Ok(7)),
            ("-2147483648", Ok(i32::MIN), Ok(i64::from(i32::MIN))),
            ("2147483647", Ok(i32::MAX), Ok(i64::from(i32::MAX))),
            ("2147483648", Err(out_of_range("an integer")), Ok(2_147_483_648)),
            ("9223372036854775807", Err(out_of_range("an integer")), Ok(i64::MAX)),
            ("-9223372036854775808", Err(out_of_range("an integer")), Ok(i64::MIN)),
            ("9223372036854775808", Err(out_of_range("an integer")), Err(out_of_range("a bigint"))),
            ("-99999999999999999999", Err(out_of_range("an integer")), Err(out_of_range("a bigint"))),
            ("", Err(malformed("an integer", 0)), Err(malformed("a bigint", 0))),
            ("-", Err(malformed("an integer", 1)), Err(malformed("a bigint", 1))),
            ("+1", Err(malformed("an integer", 0)), Err(malformed("a bigint", 0))),
            ("-1.5", Err(malformed("an integer", 2)), Err(malformed("a bigint", 2))),
        ];
        for (text, narrow, wide) in cases {
            assert_eq!((parse_i32(text.as_bytes()), parse_i64(text.as_bytes())), (narrow, wide), "{text:?}");
        }
    }

    #[test]
    fn parses_bytea_in_both_formats() {
        let cases: [(&str, &[u8]); 9] = [
            (r"\x", b""),
            ("", b""),
            (r"\xdeadBEEF00", b"\xDE\xAD\xBE\xEF\0"),
            (r"\x7b7d", b"{}"),
            ("{}", b"{}"),
            (r"\\x41", br"\x41"),
            (r"a\000b\377\\", b"a\0b\xFF\\"),
            (r"\1011", b"A1"),
            ("x41", b"x41"),
        ];
        for (text, bytes) in cases {
            assert_eq!(parse_bytea(text.as_bytes()).as_deref(), Ok(bytes), "{text:?}");
        }
    }

    #[test]
    fn rejects_malformed_bytea_with_offset() {
        let cases = [
            (r"\x4", 2),
            (r"\x414", 4),
            (r"\x4g", 2),
            (r"\x41 423", 4),
            (r"ab\", 2),
            (r"ab\4", 2),
            (r"\400", 0),
            (r"\18a", 0),
        ];
        for (text, offset) in cases {
            let expected = Err(ValueError::Malformed { expected: "a bytea", offset });
            assert_eq!(parse_bytea(text.as_bytes()), expected, "{text:?}");
        }
    }

    #[test]
    fn errors_do_not_include_the_value() {
        let error = parse_i64(b"12secret").unwrap_err();
        assert_eq!(error.to_string(), "the value is not a bigint: invalid text at byte 2");
        let error = parse_i32(b"4294967296").unwrap_err();
        assert_eq!(error.to_string(), "the value is an integer outside the supported range");
    }

    /// Encodes `bytes` in both formats, like `byteaout`.
    fn hex_and_escape_form(bytes: &[u8]) -> (String, String) {
        let hex = bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        let escape = |byte: &u8| match byte {
            b'\\' => r"\\".to_owned(),
            b' '..=b'~' => char::from(*byte).to_string(),
            _ => format!("\\{byte:03o}"),
        };
        (format!(r"\x{hex}"), bytes.iter().map(escape).collect())
    }

    proptest! {
        #[test]
        fn integers_round_trip(narrow in any::<i32>(), wide in any::<i64>()) {
            prop_assert_eq!(parse_i32(narrow.to_string().as_bytes()), Ok(narrow));
            prop_assert_eq!(parse_i64(wide.to_string().as_bytes()), Ok(wide));
        }

        #[test]
        fn bytea_round_trips(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let (hex, escape) = hex_and_escape_form(&bytes);
            prop_assert_eq!(parse_bytea(hex.as_bytes()), Ok(bytes.clone()));
            prop_assert_eq!(parse_bytea(escape.as_bytes()), Ok(bytes));
        }

        #[test]
        fn parsing_never_panics(text in proptest::collection::vec(prop_oneof![any::<u8>(), (b'0'..=b'9')], 0..40)) {
            let _ = (parse_bool(&text), parse_i32(&text), parse_i64(&text), parse_bytea(&text));
            let _ = (parse_timestamp(&text), parse_timestamptz(&text));
        }
    }
}
