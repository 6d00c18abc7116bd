//! Writes the Avro types that contain no other values.

use apache_avro::Schema;
use apache_avro::schema::{DecimalSchema, FixedSchema, InnerDecimalSchema, UuidSchema};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use num_bigint::{BigInt, Sign};
use serde_json::value::RawValue;
use walpost_core::time::Timestamp;

use crate::json::{self, Kind};
use crate::registry::{lenient, write_count, write_long};

/// The most digits of a decimal, and its largest exponent. PostgreSQL's `numeric(p, s)` has the same limit.
const MAX_DIGITS: usize = 1000;

const MICROS_PER_DAY: i64 = 86_400_000_000;

/// Appends a value. The error says what the schema expects.
pub(super) fn write(schema: &Schema, value: &RawValue, is_default: bool, output: &mut Vec<u8>) -> Result<(), String> {
    try_write(schema, value, is_default, output).ok_or_else(|| expectation(schema, value))
}

fn expectation(schema: &Schema, value: &RawValue) -> String {
    match schema {
        Schema::Null => "null".to_owned(),
        Schema::Boolean => "a boolean".to_owned(),
        Schema::Int => "a 32-bit integer".to_owned(),
        Schema::Long => "a 64-bit integer".to_owned(),
        Schema::Float | Schema::Double => "a number within the range of its floating-point type".to_owned(),
        Schema::String if Kind::of(value) == Kind::String => "valid Unicode".to_owned(),
        Schema::String => "a string".to_owned(),
        Schema::Bytes => "a base64 string".to_owned(),
        Schema::Fixed(fixed) | Schema::Duration(fixed) => format!("a base64 string of {} bytes", fixed.size),
        Schema::Enum(symbols) => format!("a symbol of the enum {}", symbols.name),
        Schema::Uuid(_) => "a UUID".to_owned(),
        Schema::Decimal(DecimalSchema { precision, scale, .. }) => {
            format!("a decimal with precision {precision} and scale {scale}")
        }
        Schema::BigDecimal => "encodable, because walpost does not support big-decimal".to_owned(),
        Schema::Date => "a date such as \"2026-01-31\", or an integer".to_owned(),
        Schema::TimeMillis | Schema::TimeMicros => "a time such as \"09:30:00\", or an integer".to_owned(),
        Schema::TimestampMillis | Schema::TimestampMicros | Schema::TimestampNanos => {
            "a timestamp such as \"2026-01-31T09:30:00Z\", or an integer".to_owned()
        }
        _ => "a local timestamp such as \"2026-01-31T09:30:00\", or an integer".to_owned(),
    }
}

fn try_write(schema: &Schema, value: &RawValue, is_default: bool, output: &mut Vec<u8>) -> Option<()> {
    let text = value.get();
    match schema {
        Schema::Null if text == "null" => {}
        Schema::Null => return None,
        Schema::Boolean => {
            let boolean: bool = text.parse().ok()?;
            output.push(boolean.into());
        }
        Schema::Int => {
            let number = i32::try_from(integer(value)?).ok()?;
            write_long(number.into(), output);
        }
        Schema::Long => write_long(integer(value)?, output),
        Schema::Float => {
            let number = text.parse().ok().filter(|number: &f32| number.is_finite()).or(non_finite(text))?;
            output.extend(number.to_le_bytes());
        }
        Schema::Double => {
            let number =
                text.parse().ok().filter(|number: &f64| number.is_finite()).or(non_finite(text).map(f64::from))?;
            output.extend(number.to_le_bytes());
        }
        Schema::String => write_bytes(json::string(value)?.as_bytes(), output),
        Schema::Bytes => write_bytes(&binary(value, is_default)?, output),
        Schema::Fixed(fixed) | Schema::Duration(fixed) => write_fixed(fixed, &binary(value, is_default)?, output)?,
        Schema::Enum(schema) => {
            let symbol = json::string(value)?;
            let index = schema.symbols.iter().position(|known| *known == symbol)?;
            write_count(index, output);
        }
        Schema::Uuid(form) => write_uuid(form, value, is_default, output)?,
        Schema::Decimal(schema) => {
            let bytes = if is_default { binary(value, true)? } else { decimal(schema, value)? };
            match &schema.inner {
                InnerDecimalSchema::Bytes => write_bytes(&bytes, output),
                InnerDecimalSchema::Fixed(fixed) => write_fixed(fixed, &bytes, output)?,
            }
        }
        _ => write_long(time(schema, value)?, output),
    }
    Some(())
}

/// Reads the strings that PostgreSQL and Java write for numbers that JSON lacks.
fn non_finite(json: &str) -> Option<f32> {
    match json {
        r#""NaN""# => Some(f32::NAN),
        r#""Infinity""# => Some(f32::INFINITY),
        r#""-Infinity""# => Some(f32::NEG_INFINITY),
        _ => None,
    }
}

/// Decodes a string as base64. In a schema's default, each character stands for one byte instead.
fn binary(value: &RawValue, is_default: bool) -> Option<Vec<u8>> {
    let text = json::string(value)?;
    if is_default {
        return text.chars().map(|ch| u8::try_from(ch).ok()).collect();
    }
    STANDARD.decode(lenient::without_line_breaks(&text).as_deref().unwrap_or(&text)).ok()
}

fn write_uuid(form: &UuidSchema, value: &RawValue, is_default: bool, output: &mut Vec<u8>) -> Option<()> {
    let text = json::string(value)?;
    if matches!(form, UuidSchema::String) {
        if !is_default && uuid(&text).is_none() {
            return None;
        }
        write_bytes(text.as_bytes(), output);
        return Some(());
    }
    let bytes = if is_default { binary(value, true)? } else { uuid(&text)?.to_vec() };
    match form {
        UuidSchema::Fixed(fixed) => write_fixed(fixed, &bytes, output)?,
        _ => write_bytes(&bytes, output),
    }
    Some(())
}

pub(super) fn write_bytes(bytes: &[u8], output: &mut Vec<u8>) {
    write_count(bytes.len(), output);
    output.extend_from_slice(bytes);
}

fn write_fixed(schema: &FixedSchema, bytes: &[u8], output: &mut Vec<u8>) -> Option<()> {
    if bytes.len() != schema.size {
        return None;
    }
    output.extend_from_slice(bytes);
    Some(())
}

/// Returns a number that has no fraction, such as `5` or `5.0`.
fn integer(value: &RawValue) -> Option<i64> {
    if Kind::of(value) != Kind::Number {
        return None;
    }
    match value.get().parse() {
        Ok(number) => Some(number),
        Err(_) => unscaled(value.get(), 0)?.try_into().ok(),
    }
}

/// Returns the unscaled value in two's complement, big-endian.
fn decimal(schema: &DecimalSchema, value: &RawValue) -> Option<Vec<u8>> {
    // A decimal may be a JSON string or a JSON number.
    let text = json::string(value).unwrap_or(value.get().into());
    let number = unscaled(&text, schema.scale)?;
    let digits = number.magnitude().to_string().len();
    if digits > usize::from(schema.precision) {
        return None;
    }
    let bytes = number.to_signed_bytes_be();
    let InnerDecimalSchema::Fixed(fixed) = &schema.inner else { return Some(bytes) };
    let padding = fixed.size.checked_sub(bytes.len())?;
    if padding > MAX_DIGITS {
        return None;
    }
    let sign_byte = if number.sign() == Sign::Minus { 0xFF } else { 0 };
    Some([vec![sign_byte; padding], bytes].concat())
}

/// Multiplies a decimal number by 10^`scale`. Returns `None` unless the result is an integer.
fn unscaled(text: &str, scale: usize) -> Option<BigInt> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let magnitude = mantissa.strip_prefix('-').unwrap_or(mantissa);
    let (whole, fraction) = magnitude.split_once('.').unwrap_or((magnitude, ""));
    let digits = format!("{whole}{fraction}");
    let is_numeric = digits.bytes().all(|byte| byte.is_ascii_digit());
    if text.len() > MAX_DIGITS || whole.is_empty() || !is_numeric {
        return None;
    }
    let mut number: BigInt = digits.parse().ok()?;
    if mantissa.starts_with('-') {
        number = -number;
    }
    let exponent: i16 = exponent.parse().ok()?;
    let scale = i16::try_from(scale).ok()?;
    let fraction_digits = i32::try_from(fraction.len()).ok()?;
    let shift = i32::from(exponent) + i32::from(scale) - fraction_digits;
    if shift.unsigned_abs() as usize > MAX_DIGITS {
        return None;
    }
    let factor = BigInt::from(10).pow(shift.unsigned_abs());
    if shift >= 0 {
        return Some(number * factor);
    }
    let is_exact = &number % &factor == BigInt::ZERO;
    is_exact.then(|| number / factor)
}

fn uuid(text: &str) -> Option<[u8; 16]> {
    let group_lengths = text.split('-').map(str::len);
    // `from_str_radix` would accept a leading plus sign.
    if !group_lengths.eq([8, 4, 4, 4, 12]) || text.contains('+') {
        return None;
    }
    let number = u128::from_str_radix(&text.replace('-', ""), 16).ok()?;
    Some(number.to_be_bytes())
}

/// Returns a date, time or timestamp in the unit of its type. Finer digits are dropped.
fn time(schema: &Schema, value: &RawValue) -> Option<i64> {
    // The text that completes a value to RFC 3339, and the microseconds per unit. Zero stands for nanoseconds.
    let (before, after, unit) = match schema {
        Schema::Date => ("", "T00:00:00Z", MICROS_PER_DAY),
        Schema::TimeMillis => ("1970-01-01T", "Z", 1000),
        Schema::TimeMicros => ("1970-01-01T", "Z", 1),
        Schema::TimestampMillis => ("", "", 1000),
        Schema::TimestampMicros => ("", "", 1),
        Schema::TimestampNanos => ("", "", 0),
        Schema::LocalTimestampMillis => ("", "Z", 1000),
        Schema::LocalTimestampMicros => ("", "Z", 1),
        Schema::LocalTimestampNanos => ("", "Z", 0),
        _ => return None,
    };
    let Some(text) = json::string(value) else {
        let is_int = matches!(schema, Schema::Date | Schema::TimeMillis);
        return integer(value).filter(|number| !is_int || i32::try_from(*number).is_ok());
    };
    let text = lenient::with_seconds(&text).map_or(text, Into::into);
    // The parser reads at most six digits of a fraction, but Java and Go write nine.
    let fraction_at = text.find('.').map_or(text.len(), |dot| dot + 1);
    let (start, rest) = text.split_at(fraction_at);
    let fraction_digits = rest.bytes().take_while(u8::is_ascii_digit).count();
    let (fraction, zone) = rest.split_at(fraction_digits);
    let (micro_digits, nano_digits) = fraction.split_at(fraction_digits.min(6));
    let complete = [before, start, micro_digits, zone, after].concat();
    let micros = Timestamp::from_rfc3339(&complete)?.unix_micros();
    if unit != 0 {
        return Some(micros.div_euclid(unit));
    }
    // Pads or cuts to three digits.
    let nanos: i64 = format!("{nano_digits:0<3.3}").parse().ok()?;
    micros.checked_mul(1000)?.checked_add(nanos)
}
