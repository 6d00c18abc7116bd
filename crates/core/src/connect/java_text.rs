//! Formats numbers, dates, bytes and strings exactly as Java and its libraries do.
//!
//! The column readers and the converters share these formats. Nothing in this module depends on a schema.

mod base64;
mod date;
mod decimal;
mod float;
mod json;

pub(crate) use base64::{base64, base64_url};
pub(crate) use date::{date_text, iso_text};
pub(crate) use decimal::{decimal_text, plain_text, unscaled_bytes};
pub(crate) use float::{double_text, float_text};
pub(crate) use json::{json_chars, json_string};

/// Appends an integer in decimal.
pub(crate) fn integer(out: &mut Vec<u8>, value: i64) {
    const MAX_LENGTH: usize = "-9223372036854775808".len();
    let mut digits = [0; MAX_LENGTH];
    let mut rest = value.unsigned_abs();
    let mut length = 0;
    for digit in digits.iter_mut().rev() {
        *digit = b'0' + u8::try_from(rest % 10).unwrap_or(0);
        rest /= 10;
        length += 1;
        if rest == 0 {
            break;
        }
    }
    if value < 0 {
        out.push(b'-');
    }
    out.extend_from_slice(digits.get(MAX_LENGTH - length..).unwrap_or_default());
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::integer;

    fn digits(value: i64) -> String {
        let mut out = Vec::new();
        integer(&mut out, value);
        String::from_utf8(out).unwrap()
    }

    proptest! {
        #[test]
        fn formats_any_integer(value in any::<i64>()) {
            prop_assert_eq!(digits(value), value.to_string());
        }
    }

    #[test]
    fn formats_boundary_integers() {
        for value in [0, 9, 10, -1, i64::MIN, i64::MAX] {
            assert_eq!(digits(value), value.to_string());
        }
    }
}
