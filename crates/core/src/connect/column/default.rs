//! Derives a schema's default value from a column's DEFAULT expression.
//!
//! Debezium does not evaluate the expression. It uses the first quoted literal, or the whole expression if nothing is
//! quoted. If the expression starts like a function call, it uses a placeholder: zero, the empty string or the epoch.
//! Consumers may depend on the resulting quirks, so walpost reproduces them: `'it''s'` becomes `it`, and
//! `(now() AT TIME ZONE 'utc')::text` becomes `utc`.
//!
//! Unparseable expressions, structs, domains and types that [`value`] does not list have no default.
//!
//! Sources: `PostgresDefaultValueConverter`, and pgjdbc's `TimestampUtils` for dates.

use std::str::FromStr;

use bytes::Bytes;

use super::bits;
use super::interval::Interval;
use super::numeric::Digits;
use super::reader::ValueReader;
use super::temporal::{self, DateTime};
use crate::connect::postgres_text::{Civil, civil_default, oid, parse_time};
use crate::connect::{Decimal, Value};
use crate::table::description::{TypeDescription, TypeKind};

/// The part of a DEFAULT expression that Debezium uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Extracted<'a> {
    /// A function call, whose result is unknown.
    Call,
    Literal(&'a str),
}

/// Returns the default that Debezium derives from `expression`, if any. `described` is the catalog entry of the
/// column's type.
pub(super) fn value(
    expression: &str,
    reader: &ValueReader,
    type_id: u32,
    described: Option<&TypeDescription>,
) -> Option<Value> {
    if let Some(TypeDescription { name, kind: TypeKind::Enum { .. }, .. }) = described {
        return label(name, expression).map(text);
    }
    let expression = if is_trimmed(type_id) { trimmed(expression) } else { expression };
    let extracted = extract(expression)?;
    let default = match (type_id, reader) {
        (oid::TEXT | oid::VARCHAR | oid::BPCHAR | oid::XML, _) => text(extracted.or("")),
        (oid::JSON | oid::JSONB, _) => text(extracted.or("{}")),
        (oid::UUID, _) => text(&uuid(extracted.or("0-0-0-0-0"))?),
        (oid::BOOL, _) => {
            let is_true = extracted.or("false").eq_ignore_ascii_case("true");
            Value::Boolean(is_true)
        }
        (oid::INT2, _) => integer::<i16>(extracted)?,
        (oid::INT4, _) => integer::<i32>(extracted)?,
        (oid::INT8, _) => integer::<i64>(extracted)?,
        (oid::FLOAT4, _) => Value::Float32(float(extracted)?),
        (oid::FLOAT8, _) => Value::Float64(float(extracted)?),
        (oid::NUMERIC, ValueReader::Numeric(numeric)) => {
            let number = decimal(extracted.or("0.0"))?;
            numeric.value(number).ok()?
        }
        (oid::BIT, ValueReader::Bits(length)) => bit_string(*length, extracted.or("00"))?,
        (oid::VARBIT, ValueReader::Bits(length)) => bits_of(*length, extracted.or("0"))?,
        (oid::DATE, ValueReader::Date(mode)) => temporal::date_value(*mode, date_time(extracted)?.days),
        (oid::TIME, ValueReader::Time(unit)) => temporal::time_value(*unit, time(extracted)?),
        (oid::TIMESTAMP, ValueReader::Timestamp(unit)) => date_time(extracted)?.value(*unit),
        (oid::TIMESTAMPTZ, ValueReader::Timestamptz(digits)) => zoned(date_time(extracted)?, *digits)?,
        (oid::INTERVAL, ValueReader::Interval(mode)) => interval(extracted)?.value(*mode),
        _ => return None,
    };
    match default {
        // Connect cannot compare structs (KAFKA-12694), so Debezium omits struct defaults.
        Value::Struct(_) | Value::Null => None,
        default => Some(default),
    }
}

impl<'a> Extracted<'a> {
    /// Returns the literal, or the placeholder for a function call.
    fn or(self, placeholder: &'a str) -> &'a str {
        match self {
            Self::Call => placeholder,
            Self::Literal(literal) => literal,
        }
    }
}

fn text(literal: &str) -> Value {
    Value::String(Bytes::copy_from_slice(literal.as_bytes()))
}

/// Returns whether Debezium trims the expression for this type (`TRIM_DATA_TYPES`).
const fn is_trimmed(type_id: u32) -> bool {
    !matches!(type_id, oid::TEXT | oid::VARCHAR | oid::BPCHAR | oid::XML | oid::JSON | oid::JSONB)
}

/// Trims like Java's `String.trim`.
fn trimmed(text: &str) -> &str {
    text.trim_matches(|ch| ch <= ' ')
}

fn extract(expression: &str) -> Option<Extracted<'_>> {
    if is_call(expression) || is_current_time(expression) {
        return Some(Extracted::Call);
    }
    if expression.contains('\'') {
        return first_literal(expression).map(Extracted::Literal);
    }
    (!expression.starts_with("NULL::")).then_some(Extracted::Literal(expression))
}

/// Returns whether the expression matches Debezium's pattern `^[(]?[A-Za-z0-9_.]+\((?:.+(?:, ?.+)*)?\)`.
fn is_call(expression: &str) -> bool {
    let expression = expression.strip_prefix('(').unwrap_or(expression);
    let is_in_name = |ch: char| ch.is_ascii_alphanumeric() || matches!(ch, '_' | '.');
    let after_name = expression.trim_start_matches(is_in_name);
    let has_name = after_name.len() < expression.len();
    let Some(arguments) = after_name.strip_prefix('(') else { return false };
    has_name && first_line(arguments).contains(')')
}

fn is_current_time(expression: &str) -> bool {
    ["current_timestamp", "current_time", "current_date", "localtime", "localtimestamp"]
        .iter()
        .any(|word| expression.eq_ignore_ascii_case(word))
}

/// Returns the first capture of Debezium's pattern `'(.*?)'`.
fn first_literal(expression: &str) -> Option<&str> {
    let mut rest = expression;
    while let Some((_, after_quote)) = rest.split_once('\'') {
        if let Some((literal, _)) = first_line(after_quote).split_once('\'') {
            return Some(literal);
        }
        rest = after_quote;
    }
    None
}

/// Returns the text before the first line terminator, which `.` does not match in a Java regex.
fn first_line(text: &str) -> &str {
    text.split(['\n', '\r', '\u{85}', '\u{2028}', '\u{2029}']).next().unwrap_or(text)
}

/// Returns the quoted enum label that precedes a cast to the enum's type. Doubled quotes in the label stay doubled.
fn label<'a>(type_name: &str, expression: &'a str) -> Option<&'a str> {
    let (quoted, cast) = expression.rsplit_once("::")?;
    let (own_schema, own_name) = type_parts(type_name)?;
    let (schema, name) = type_parts(cast)?;
    let may_be_own_schema = own_schema == schema || own_schema.is_none() || schema.is_none();
    if own_name != name || !may_be_own_schema {
        return None;
    }
    quoted.strip_prefix('\'')?.strip_suffix('\'')
}

/// Splits a type name into its unquoted schema and name.
fn type_parts(text: &str) -> Option<(Option<String>, String)> {
    let mut parts = Vec::new();
    let mut part = String::new();
    let mut is_quoted = false;
    let mut chars = text.chars().peekable();
    while let Some(ch) = chars.next() {
        match ch {
            '"' if is_quoted && chars.next_if_eq(&'"').is_some() => part.push('"'),
            '"' => is_quoted = !is_quoted,
            '.' if !is_quoted => parts.push(std::mem::take(&mut part)),
            _ => part.push(ch),
        }
    }
    parts.push(part);
    let mut parts = parts.into_iter().filter(|part| !part.is_empty());
    let first = parts.next()?;
    match parts.next() {
        Some(name) => Some((Some(first), name)),
        None => Some((None, first)),
    }
}

/// Normalizes a UUID like `UUID.fromString` followed by `toString`: five hexadecimal numbers, each truncated to its
/// width.
fn uuid(text: &str) -> Option<String> {
    const WIDTHS: [usize; 5] = [8, 4, 4, 4, 12];
    let parts: Vec<&str> = text.split('-').collect();
    if parts.len() != WIDTHS.len() {
        return None;
    }
    let mut groups = Vec::new();
    for (part, width) in parts.into_iter().zip(WIDTHS) {
        let number = u64::from_str_radix(part, 16).ok()?;
        let mask = (1 << (4 * width)) - 1;
        groups.push(format!("{:0width$x}", number & mask));
    }
    Some(groups.join("-"))
}

fn integer<T: FromStr + Into<i64>>(extracted: Extracted<'_>) -> Option<Value> {
    let number: T = extracted.or("0").parse().ok()?;
    Some(Value::Integer(number.into()))
}

/// Parses a floating-point number in a form that both Java and PostgreSQL use.
fn float<T: FromStr>(extracted: Extracted<'_>) -> Option<T> {
    let literal = extracted.or("0.0");
    let unsigned = literal.trim_start_matches(['+', '-']);
    let is_non_finite = matches!(unsigned, "NaN" | "Infinity");
    let is_number = literal.bytes().all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte));
    if !is_non_finite && !is_number {
        return None;
    }
    literal.parse().ok()
}

/// Parses a decimal with an optional exponent, which a floating-point literal may have.
fn decimal(literal: &str) -> Option<Decimal> {
    const MAX_EXPONENT: i32 = 1000;
    let (digits, exponent) = literal.split_once(['e', 'E']).unwrap_or((literal, "0"));
    let exponent: i32 = exponent.parse().ok()?;
    if !(-MAX_EXPONENT..=MAX_EXPONENT).contains(&exponent) {
        return None;
    }
    let digits = Digits::parse(digits.as_bytes(), "a numeric").ok()?;
    let number = digits.decimal("a numeric").ok()?;
    Some(Decimal { scale: number.scale - exponent, ..number })
}

/// Converts a `bit` default. A single bit is treated as a boolean, even if the column is longer.
fn bit_string(length: i32, literal: &str) -> Option<Value> {
    let [bit] = literal.as_bytes() else { return bits_of(length, literal) };
    let is_set = *bit == b'1';
    if length > 1 {
        let byte = u8::from(is_set);
        return Some(Value::Bytes(Bytes::from(vec![byte])));
    }
    Some(Value::Boolean(is_set))
}

/// Converts a bit string. In a multi-bit column every character other than `1` counts as 0, even in `(5)::bit(3)`.
fn bits_of(length: i32, literal: &str) -> Option<Value> {
    if length <= 1 {
        return bits::read(length, literal.as_bytes()).ok();
    }
    let to_bit = |ch| if ch == '1' { b'1' } else { b'0' };
    let bits: Vec<u8> = literal.chars().map(to_bit).collect();
    bits::read(length, &bits).ok()
}

fn date_time(extracted: Extracted<'_>) -> Option<DateTime> {
    let Extracted::Literal(literal) = extracted else { return Some(DateTime { days: 0, nanos: 0 }) };
    Some(match civil_default(literal.as_bytes()).ok()? {
        Civil::NegativeInfinity => DateTime::MIN,
        Civil::Infinity => DateTime::MAX,
        Civil::At(local) => DateTime::from_local(&local),
    })
}

/// Formats a `timestamptz` default. The infinities have no zoned form, so they give no default.
fn zoned(date_time: DateTime, digits: i32) -> Option<Value> {
    let is_finite = date_time != DateTime::MIN && date_time != DateTime::MAX;
    is_finite.then(|| date_time.zoned(digits))
}

/// Returns nanoseconds since midnight. 24:00 becomes the last nanosecond of the day (`LocalTime.MAX`).
fn time(extracted: Extracted<'_>) -> Option<i64> {
    const LAST: i64 = 86_399_999_999_999;
    let Extracted::Literal(literal) = extracted else { return Some(0) };
    let micros = parse_time(literal.as_bytes()).ok()?;
    Some(LAST.min(micros * 1000))
}

fn interval(extracted: Extracted<'_>) -> Option<Interval> {
    let Extracted::Literal(literal) = extracted else { return Some(Interval::default()) };
    Interval::parse(literal.as_bytes()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extracts_first_single_line_literal() {
        let cases = [
            ("5", Some(Extracted::Literal("5"))),
            ("'a'::text", Some(Extracted::Literal("a"))),
            ("'it''s'::text", Some(Extracted::Literal("it"))),
            ("('a'::text || 'b'::text)", Some(Extracted::Literal("a"))),
            ("'a\nb'::text", None),
            ("'a\nb'::text || 'c'::text", Some(Extracted::Literal("::text || "))),
            ("NULL::numeric", None),
            ("nextval('s'::regclass)", Some(Extracted::Call)),
            ("(now() AT TIME ZONE 'utc'::text)", Some(Extracted::Call)),
            ("((now() AT TIME ZONE 'utc'::text))::text", Some(Extracted::Literal("utc"))),
            ("CURRENT_TIMESTAMP", Some(Extracted::Call)),
            ("CURRENT_TIMESTAMP(3)", Some(Extracted::Call)),
            ("CURRENT_USER", Some(Extracted::Literal("CURRENT_USER"))),
            ("s.f(\n1)", Some(Extracted::Literal("s.f(\n1)"))),
            ("\"S\".f(1)", Some(Extracted::Literal("\"S\".f(1)"))),
        ];
        for (expression, expected) in cases {
            assert_eq!(extract(expression), expected, "{expression}");
        }
    }

    #[test]
    fn enum_label_requires_cast_to_its_type() {
        let cases = [
            ("mood", "'ok'::mood", Some("ok")),
            ("mood", "'ok'::c.mood", Some("ok")),
            ("Mood X", "'p'::\"Sch 2\".\"Mood X\"", Some("p")),
            ("Q\"x", "'p'::\"Q\"\"x\"", None),
            ("mood", "'it''s'::mood", Some("it''s")),
            ("mood", "('ok'::text)::mood", None),
            ("mood", "'ok'::text", None),
            ("mood", "'ok'", None),
            ("mood", "f()", None),
        ];
        for (name, expression, expected) in cases {
            assert_eq!(label(name, expression), expected, "{expression}");
        }
    }
}
