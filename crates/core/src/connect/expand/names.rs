//! `field.name.adjustment.mode`: turns member names into valid Avro names.

use std::fmt::Write;

use crate::connect::expand::FieldNameAdjustment;

/// Returns the adjusted name, or `None` if it needs no change. Java works on UTF-16 code units, so a character outside
/// the Basic Multilingual Plane is replaced twice.
pub(super) fn adjusted(name: &str, adjustment: FieldNameAdjustment) -> Option<String> {
    let is_allowed: fn(char) -> bool = match adjustment {
        FieldNameAdjustment::None => return None,
        FieldNameAdjustment::Avro => |char| char.is_ascii_alphanumeric() || char == '_',
        FieldNameAdjustment::AvroUnicode => |char| char.is_ascii_alphanumeric(),
    };
    let begins_with_digit = name.starts_with(|first: char| first.is_ascii_digit());
    if !begins_with_digit && name.chars().all(is_allowed) {
        return None;
    }
    let mut out = String::with_capacity(name.len() + 1);
    for (index, char) in name.chars().enumerate() {
        let is_first_digit = index == 0 && begins_with_digit;
        match adjustment {
            _ if is_allowed(char) && !is_first_digit => out.push(char),
            FieldNameAdjustment::AvroUnicode => unicode(&mut out, char),
            _ => {
                char.encode_utf16(&mut [0; 2]).iter().for_each(|_| out.push('_'));
                if is_first_digit {
                    out.push(char);
                }
            }
        }
    }
    Some(out)
}

/// Writes each UTF-16 code unit as `_u` and its unpadded hexadecimal value, with `00` before values up to `0xFF`.
fn unicode(out: &mut String, char: char) {
    for unit in char.encode_utf16(&mut [0; 2]) {
        let zeros = if *unit <= 0xFF { "00" } else { "" };
        let result = write!(out, "_u{zeros}{unit:x}");
        debug_assert!(result.is_ok(), "writing to a string does not fail");
    }
}

#[cfg(test)]
mod tests {
    use super::adjusted;
    use crate::connect::expand::FieldNameAdjustment::{Avro, AvroUnicode, None as Unadjusted};

    #[test]
    fn adjusts_names_like_debezium() {
        let cases = [
            ("ok_1", "ok_1", "ok_u005f1"),
            ("a.b", "a_b", "a_u002eb"),
            ("$x", "_x", "_u0024x"),
            ("1k", "_1k", "_u0031k"),
            ("sp ace", "sp_ace", "sp_u0020ace"),
            ("\t", "_", "_u009"),
            ("é", "_", "_u00e9"),
            ("ő", "_", "_u151"),
            ("€", "_", "_u20ac"),
            ("😀", "__", "_ud83d_ude00"),
            ("", "", ""),
        ];
        for (name, avro, avro_unicode) in cases {
            assert_eq!(adjusted(name, Unadjusted), None);
            assert_eq!(adjusted(name, Avro).as_deref().unwrap_or(name), avro);
            assert_eq!(adjusted(name, AvroUnicode).as_deref().unwrap_or(name), avro_unicode);
        }
    }
}
