//! Writes the Avro types that contain no other values.

use apache_avro::Schema;
use apache_avro::schema::{DecimalSchema, FixedSchema, InnerDecimalSchema, UuidSchema};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use num_bigint::{BigInt, Sign};
use serde_json::value::RawValue;
use walpost_core::time::Timestamp;

use crate::json::{self, Kind};
use crate::registry::{write_count, write_long};

/// The most digits of a decimal, and its largest exponent. PostgreSQL's `numeric(p, s)` has the same limit.
const MAX_DIGITS: usize = 1000;

const MICROS_PER_DAY: i64 = 86_400_000_000;

/// Appends a value. The error says what the schema expects.
pub(super) fn write(schema: &Schema, value: &RawValue, is_default: bool, output: &mut Vec<u8>) -> Result<(), String> {
    try_write(schema, value, is_default, output).ok_or_else(|| match schema {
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
    })
}

fn try_write(schema: &Schema, value: &RawValue, is_default: bool, output: &mut Vec<u8>) -> Option<()> {
    let text = value.get();
    let bytes = || {
        let text = json::string(value)?;
        // In a default, each character stands for one byte.
        if is_default { text.chars().map(|ch| u8::try_from(ch).ok()).collect() } else { STANDARD.decode(&*text).ok() }
    };
    match schema {
        Schema::Null => (text == "null").then_some(())?,
        Schema::Boolean => output.push(text.parse::<bool>().ok()?.into()),
        Schema::Int => write_long(i32::try_from(integer(value)?).ok()?.into(), output),
        Schema::Long => write_long(integer(value)?, output),
        Schema::Float => output.extend(text.parse::<f32>().ok().filter(|number| number.is_finite())?.to_le_bytes()),
        Schema::Double => output.extend(text.parse::<f64>().ok().filter(|number| number.is_finite())?.to_le_bytes()),
        Schema::String => write_bytes(json::string(value)?.as_bytes(), output),
        Schema::Bytes => write_bytes(&bytes()?, output),
        Schema::Fixed(fixed) | Schema::Duration(fixed) => write_fixed(fixed, &bytes()?, output)?,
        Schema::Enum(schema) => {
            let symbol = json::string(value)?;
            write_count(schema.symbols.iter().position(|known| *known == symbol)?, output);
        }
        Schema::Uuid(UuidSchema::String) => {
            write_bytes(json::string(value).filter(|text| is_default || uuid(text).is_some())?.as_bytes(), output);
        }
        Schema::Uuid(form) => {
            let bytes = if is_default { bytes()? } else { uuid(&json::string(value)?)?.to_vec() };
            match form {
                UuidSchema::Fixed(fixed) => write_fixed(fixed, &bytes, output)?,
                _ => write_bytes(&bytes, output),
            }
        }
        Schema::Decimal(schema) => {
            let bytes = if is_default { bytes()? } else { decimal(schema, value)? };
            match &schema.inner {
                InnerDecimalSchema::Bytes => write_bytes(&bytes, output),
                InnerDecimalSchema::Fixed(fixed) => write_fixed(fixed, &bytes, output)?,
            }
        }
        _ => write_long(time(schema, value)?, output),
    }
    Some(())
}

pub(super) fn write_bytes(bytes: &[u8], output: &mut Vec<u8>) {
    write_count(bytes.len(), output);
    output.extend_from_slice(bytes);
}

fn write_fixed(schema: &FixedSchema, bytes: &[u8], output: &mut Vec<u8>) -> Option<()> {
    (bytes.len() == schema.size).then(|| output.extend_from_slice(bytes))
}

/// Returns a number that has no fraction, such as `5` or `5.0`.
fn integer(value: &RawValue) -> Option<i64> {
    let text = Some(value.get()).filter(|_| Kind::of(value) == Kind::Number)?;
    text.parse().ok().or_else(|| unscaled(text, 0)?.try_into().ok())
}

/// Returns the unscaled value in two's complement, big-endian.
fn decimal(schema: &DecimalSchema, value: &RawValue) -> Option<Vec<u8>> {
    let number = unscaled(&json::string(value).unwrap_or(value.get().into()), schema.scale)?;
    if number.magnitude().to_string().len() > usize::from(schema.precision) {
        return None;
    }
    let bytes = number.to_signed_bytes_be();
    let InnerDecimalSchema::Fixed(fixed) = &schema.inner else { return Some(bytes) };
    let sign = if number.sign() == Sign::Minus { 0xFF } else { 0 };
    let padding = fixed.size.checked_sub(bytes.len()).filter(|padding| *padding <= MAX_DIGITS)?;
    Some([vec![sign; padding], bytes].concat())
}

/// Multiplies a decimal number by 10^`scale`. Returns `None` unless the result is an integer.
fn unscaled(text: &str, scale: usize) -> Option<BigInt> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (sign, mantissa) = mantissa.strip_prefix('-').map_or(("", mantissa), |rest| ("-", rest));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    if text.len() > MAX_DIGITS || whole.is_empty() || !whole.bytes().chain(fraction.bytes()).all(|b| b.is_ascii_digit())
    {
        return None;
    }
    let number: BigInt = format!("{sign}{whole}{fraction}").parse().ok()?;
    let shift = i64::from(exponent.parse::<i16>().ok()?) + i64::from(i16::try_from(scale).ok()?)
        - i64::try_from(fraction.len()).ok()?;
    let factor = BigInt::from(10).pow(u32::try_from(shift.abs()).ok().filter(|digits| *digits as usize <= MAX_DIGITS)?);
    if shift >= 0 { Some(number * factor) } else { (&number % &factor == BigInt::ZERO).then(|| number / factor) }
}

fn uuid(text: &str) -> Option<[u8; 16]> {
    let has_form = text.split('-').map(str::len).eq([8, 4, 4, 4, 12]) && !text.contains('+');
    u128::from_str_radix(&Some(text).filter(|_| has_form)?.replace('-', ""), 16).ok().map(u128::to_be_bytes)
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
    // The parser reads at most six digits of a fraction, but Java and Go write nine.
    let (start, rest) = text.split_at(text.find('.').map_or(text.len(), |dot| dot + 1));
    let (fraction, zone) = rest.split_at(rest.bytes().take_while(u8::is_ascii_digit).count());
    let (coarse, fine) = fraction.split_at(fraction.len().min(6));
    let micros = Timestamp::from_rfc3339(&[before, start, coarse, zone, after].concat())?.unix_micros();
    if unit == 0 {
        micros.checked_mul(1000)?.checked_add(format!("{fine:0<3.3}").parse().ok()?)
    } else {
        Some(micros.div_euclid(unit))
    }
}
