//! Converts `numeric` and `money` according to `decimal.handling.mode`.
//!
//! A `numeric` column with a declared scale produces decimals of that scale. Without one, each value carries its own
//! scale. NaN and the infinities have no decimal form, so in `precise` mode Debezium logs a warning and publishes null.
//! In `string` mode it publishes the Java enum names `NAN`, `POSITIVE_INFINITY` and `NEGATIVE_INFINITY`.
//!
//! Debezium reads PostgreSQL 15's negative scales from the type modifier as 11 unsigned bits, and so does walpost:
//! `numeric(5,-2)` becomes a decimal with scale 2046.
//!
//! The replication session sets `lc_monetary=C`, so `money` text has an optional minus sign, a dollar sign, commas and
//! two fractional digits. If the database's currency has a different number of fractional digits, the amount is
//! misread. Debezium has the same limit: it keeps the database's setting, then strips the first character and the
//! commas.

use bytes::Bytes;
use num_bigint::BigInt;

use crate::connect::java_text::{plain_text, unscaled_bytes};
use crate::connect::postgres_text::ValueError;
use crate::connect::{Decimal, DecimalHandling, Field, Schema, SchemaType, Value, logical};

const EXPECTED: &str = "a numeric";
const NOT_FINITE: ValueError = ValueError::Unrepresentable { expected: "a numeric that is not a number" };

/// The precision that pgjdbc reports for a `numeric` with no type modifier.
const UNBOUNDED: i32 = 131_089;

/// The conversion settings of a `numeric` column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Numeric {
    pub(super) mode: DecimalHandling,
    precision: i32,
    scale: i32,
}

impl Numeric {
    /// Extracts the precision and scale from the column's type modifier.
    pub(super) const fn new(mode: DecimalHandling, type_modifier: i32) -> Self {
        if type_modifier == -1 {
            return Self { mode, precision: UNBOUNDED, scale: 0 };
        }
        let modifier = type_modifier.wrapping_sub(4);
        Self { mode, precision: modifier >> 16, scale: modifier & 0xFFFF }
    }

    const fn is_variable(self) -> bool {
        (self.precision == 0 || self.precision == UNBOUNDED) && self.scale == 0
    }

    pub(super) fn schema(self) -> Schema {
        match self.mode {
            DecimalHandling::Double => Schema::of(SchemaType::Float64),
            DecimalHandling::String => Schema::of(SchemaType::String),
            DecimalHandling::Precise if self.is_variable() => variable_scale_schema(),
            DecimalHandling::Precise => {
                decimal_schema(self.scale).with_parameter("connect.decimal.precision", self.precision.to_string())
            }
        }
    }

    /// Converts a column value.
    pub(super) fn read(self, text: &Bytes) -> Result<Value, ValueError> {
        let (name, double) = match text.as_ref() {
            b"NaN" => ("NAN", f64::NAN),
            b"Infinity" => ("POSITIVE_INFINITY", f64::INFINITY),
            b"-Infinity" => ("NEGATIVE_INFINITY", f64::NEG_INFINITY),
            _ => return self.read_number(text),
        };
        match self.mode {
            DecimalHandling::Precise => Err(NOT_FINITE),
            DecimalHandling::String => Ok(Value::String(Bytes::from_static(name.as_bytes()))),
            DecimalHandling::Double => Ok(Value::Float64(double)),
        }
    }

    /// Converts an array element. pgjdbc does not support NaN or the infinities in arrays.
    pub(super) fn read_element(self, text: &Bytes) -> Result<Value, ValueError> {
        if matches!(text.as_ref(), b"NaN" | b"Infinity" | b"-Infinity") {
            Err(NOT_FINITE)
        } else {
            self.read_number(text)
        }
    }

    fn read_number(self, text: &Bytes) -> Result<Value, ValueError> {
        let digits = Digits::parse(text, EXPECTED)?;
        let has_declared_scale =
            self.precision == UNBOUNDED || usize::try_from(self.scale) == Ok(digits.fraction.len());
        match self.mode {
            DecimalHandling::String if has_declared_scale => Ok(Value::String(text.clone())),
            // Strip the zeros from the text, which avoids big-integer division for a number with thousands of them.
            DecimalHandling::Precise if self.is_variable() => {
                self.value(digits.without_trailing_zeros().decimal(EXPECTED)?)
            }
            _ => self.value(digits.decimal(EXPECTED)?),
        }
    }

    /// Rescales `number` to the declared scale and converts it.
    pub(super) fn value(self, number: Decimal) -> Result<Value, ValueError> {
        let scale = if self.precision == UNBOUNDED { number.scale.max(self.scale) } else { self.scale };
        let number = rescale(number, scale)
            .ok_or(ValueError::Unrepresentable { expected: "a numeric that exceeds the declared scale" })?;
        Ok(match self.mode {
            DecimalHandling::Precise if self.is_variable() => variable_scale(&without_trailing_zeros(number)),
            DecimalHandling::Precise => Value::Decimal(number),
            DecimalHandling::String => Value::String(Bytes::from(plain(&number))),
            DecimalHandling::Double => Value::Float64(double(&number)),
        })
    }
}

/// The conversion settings of a `money` column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Money {
    pub(super) mode: DecimalHandling,
    pub(super) fraction_digits: u8,
}

impl Money {
    pub(super) fn schema(self) -> Schema {
        match self.mode {
            DecimalHandling::Double => Schema::of(SchemaType::Float64),
            DecimalHandling::String => Schema::of(SchemaType::String),
            DecimalHandling::Precise => decimal_schema(i32::from(self.fraction_digits)),
        }
    }

    pub(super) fn read(self, text: &[u8]) -> Result<Value, ValueError> {
        let number = Digits::parse(&without_currency(text), "an amount of money")?.decimal("an amount of money")?;
        Ok(match self.mode {
            DecimalHandling::Precise => Value::Decimal(round(number, i32::from(self.fraction_digits))),
            DecimalHandling::String => Value::String(Bytes::from(plain(&number))),
            DecimalHandling::Double => Value::Float64(double(&number)),
        })
    }
}

/// Removes the dollar sign and the thousands separators.
fn without_currency(text: &[u8]) -> Vec<u8> {
    let (sign, amount) = text.strip_prefix(b"-").map_or((&b""[..], text), |amount| (&b"-"[..], amount));
    let amount = amount.strip_prefix(b"$").unwrap_or(amount);
    sign.iter().chain(amount).copied().filter(|byte| *byte != b',').collect()
}

fn decimal_schema(scale: i32) -> Schema {
    Schema::of(SchemaType::Bytes).named(logical::DECIMAL, 1).with_parameter("scale", scale.to_string())
}

fn variable_scale_schema() -> Schema {
    let field = |name: &str, kind| Field { name: name.into(), schema: Schema::of(kind).into() };
    let fields = vec![field("scale", SchemaType::Int32), field("value", SchemaType::Bytes)];
    Schema::of(SchemaType::Struct(fields))
        .named(logical::VARIABLE_SCALE_DECIMAL, 1)
        .documented("Variable scaled decimal")
}

fn variable_scale(number: &Decimal) -> Value {
    let value = Value::Bytes(Bytes::from(unscaled_bytes(number)));
    Value::Struct(vec![Value::Integer(i64::from(number.scale)), value])
}

/// The sign, integer digits and fractional digits of a number's text.
pub(super) struct Digits<'a> {
    is_negative: bool,
    whole: &'a [u8],
    fraction: &'a [u8],
}

impl<'a> Digits<'a> {
    /// Parses digits with an optional minus sign and an optional decimal point.
    pub(super) fn parse(text: &'a [u8], expected: &'static str) -> Result<Self, ValueError> {
        let unsigned = text.strip_prefix(b"-").unwrap_or(text);
        let count = unsigned.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let (whole, rest) = unsigned.split_at_checked(count).unwrap_or_default();
        let fraction = rest.strip_prefix(b".").unwrap_or(rest);
        let invalid_at = fraction.iter().position(|byte| !byte.is_ascii_digit());
        let remaining = if whole.is_empty() { unsigned.len() } else { fraction.len() - invalid_at.unwrap_or(0) };
        if whole.is_empty() || invalid_at.is_some() || (fraction.is_empty() && !rest.is_empty()) {
            return Err(ValueError::Malformed { expected, offset: text.len() - remaining });
        }
        Ok(Self { is_negative: unsigned.len() != text.len(), whole, fraction })
    }

    /// Removes trailing zeros from the fraction.
    fn without_trailing_zeros(self) -> Self {
        let zeros = self.fraction.iter().rev().take_while(|digit| **digit == b'0').count();
        Self { fraction: self.fraction.get(..self.fraction.len() - zeros).unwrap_or_default(), ..self }
    }

    /// Returns the number as a decimal whose scale is the number of fractional digits.
    pub(super) fn decimal(&self, expected: &'static str) -> Result<Decimal, ValueError> {
        let scale = i32::try_from(self.fraction.len()).map_err(|_| ValueError::OutOfRange { expected })?;
        let magnitude = if self.whole.len() + self.fraction.len() <= 18 {
            let digits = self.whole.iter().chain(self.fraction);
            BigInt::from(digits.fold(0_i64, |sum, digit| sum * 10 + i64::from(digit - b'0')))
        } else {
            let digits = [self.whole, self.fraction].concat();
            BigInt::parse_bytes(&digits, 10).ok_or(ValueError::OutOfRange { expected })?
        };
        Ok(Decimal { unscaled: if self.is_negative { -magnitude } else { magnitude }, scale })
    }
}

/// Returns the number at a different scale, or `None` if that would lose digits.
fn rescale(number: Decimal, scale: i32) -> Option<Decimal> {
    if scale >= number.scale {
        return Some(widen(number, scale));
    }
    let divisor = power_of_ten(number.scale - scale);
    let quotient = &number.unscaled / &divisor;
    (&quotient * divisor == number.unscaled).then_some(Decimal { unscaled: quotient, scale })
}

fn widen(number: Decimal, scale: i32) -> Decimal {
    if scale == number.scale {
        return number;
    }
    Decimal { unscaled: number.unscaled * power_of_ten(scale - number.scale), scale }
}

/// Rounds to `scale`, with ties away from zero (`RoundingMode.HALF_UP`).
fn round(number: Decimal, scale: i32) -> Decimal {
    if scale >= number.scale {
        return widen(number, scale);
    }
    let divisor = power_of_ten(number.scale - scale);
    let half = &divisor / 2;
    let shifted = if number.unscaled < BigInt::ZERO { number.unscaled - half } else { number.unscaled + half };
    Decimal { unscaled: shifted / divisor, scale }
}

/// Strips zeros like `BigDecimal.stripTrailingZeros`, but never makes the scale negative. It uses a single division,
/// because there may be thousands of zeros.
fn without_trailing_zeros(number: Decimal) -> Decimal {
    if number.unscaled == BigInt::ZERO {
        return Decimal { scale: 0, ..number };
    }
    let digits = number.unscaled.magnitude().to_string();
    let zeros = digits.bytes().rev().take_while(|digit| *digit == b'0').count();
    let scale = number.scale.saturating_sub(i32::try_from(zeros).unwrap_or(i32::MAX)).max(0);
    rescale(number.clone(), scale).unwrap_or(number)
}

fn power_of_ten(exponent: i32) -> BigInt {
    BigInt::from(10).pow(exponent.unsigned_abs())
}

fn plain(number: &Decimal) -> Vec<u8> {
    let mut out = Vec::new();
    plain_text(&mut out, number);
    out
}

/// Returns the nearest double.
fn double(number: &Decimal) -> f64 {
    std::str::from_utf8(&plain(number)).ok().and_then(|digits| digits.parse().ok()).unwrap_or(f64::NAN)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn rejects_malformed_numeric_with_offset() {
        let cases =
            [("", 0), ("-", 1), (".5", 0), ("1.", 2), ("1e5", 1), ("1.5e3", 3), ("--1", 1), ("1,5", 1), ("$1", 0)];
        for (text, offset) in cases {
            let error = Digits::parse(text.as_bytes(), EXPECTED).err();
            assert_eq!(error, Some(ValueError::Malformed { expected: EXPECTED, offset }), "{text}");
        }
    }

    #[test]
    fn strips_any_number_of_trailing_zeros() {
        let many = 10_000;
        let cases = [
            ("0".to_owned(), 3, "0".to_owned(), 0),
            ("1230".to_owned(), 3, "123".to_owned(), 2),
            ("1200".to_owned(), 1, "120".to_owned(), 0),
            ("-105".to_owned(), 2, "-105".to_owned(), 2),
            (format!("7{}", "0".repeat(many)), i32::try_from(many).unwrap(), "7".to_owned(), 0),
        ];
        for (unscaled, scale, kept, kept_scale) in cases {
            let number = |unscaled: &str, scale| Decimal { unscaled: unscaled.parse().unwrap(), scale };
            assert_eq!(without_trailing_zeros(number(&unscaled, scale)), number(&kept, kept_scale));
        }
    }

    #[test]
    fn rounds_money_half_away_from_zero() {
        for (cents, rounded) in [(49, 0), (50, 1), (149, 1), (150, 2), (-49, 0), (-50, -1), (-150, -2)] {
            let number = Decimal { unscaled: BigInt::from(cents), scale: 2 };
            assert_eq!(round(number, 0), Decimal { unscaled: BigInt::from(rounded), scale: 0 }, "{cents}");
        }
    }

    proptest! {
        #[test]
        fn decimals_round_trip(unscaled in any::<i128>(), scale in 0..60_i32) {
            let number = Decimal { unscaled: BigInt::from(unscaled), scale };
            let text = plain(&number);
            prop_assert_eq!(Digits::parse(&text, EXPECTED).and_then(|digits| digits.decimal(EXPECTED)), Ok(number));
        }

        #[test]
        fn text_and_decimal_zero_stripping_agree(unscaled in any::<i64>(), scale in 0..30_i32, zeros in 0..30_usize) {
            let mut text = plain(&Decimal { unscaled: BigInt::from(unscaled), scale });
            if scale > 0 {
                text.extend(std::iter::repeat_n(b'0', zeros));
            }
            let digits = Digits::parse(&text, EXPECTED).unwrap();
            let number = without_trailing_zeros(digits.decimal(EXPECTED).unwrap());
            prop_assert_eq!(digits.without_trailing_zeros().decimal(EXPECTED), Ok(number));
        }

        #[test]
        fn parsing_never_panics(text in proptest::collection::vec(
            prop_oneof![any::<u8>(), Just(b'1'), Just(b'.')],
            0..40,
        )) {
            let text = Bytes::from(text);
            for modifier in [-1, 3, 655_366, 329_730, i32::MIN, i32::MAX] {
                for mode in [DecimalHandling::Precise, DecimalHandling::String, DecimalHandling::Double] {
                    let _ = Numeric::new(mode, modifier).read(&text);
                }
            }
            let _ = Money { mode: DecimalHandling::Precise, fraction_digits: 2 }.read(&text);
        }
    }
}
