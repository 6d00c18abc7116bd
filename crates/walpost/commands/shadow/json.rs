//! Compares values as JSON: white space, the order of members and the spelling of strings and numbers do not count.
//!
//! Numbers are compared by their digits, because a float would hide a relay that rounds them.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

/// Deeper values are compared as text.
const MAX_DEPTH: usize = 64;

#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) enum Json {
    Object(BTreeMap<String, Json>),
    Array(Vec<Json>),
    String(String),
    /// A number without trailing zeros, and the power of ten that it is multiplied by.
    Number(String, i64),
    /// `true`, `false`, `null`, or text that could not be taken apart.
    Other(String),
}

/// Where two documents first differ. A side is `None` if it lacks the member or the element.
pub(super) struct Mismatch<'a> {
    pub(super) path: String,
    pub(super) sides: [Option<&'a Json>; 2],
}

impl Json {
    /// Parses a value, without the members at these paths. A path passes through arrays.
    pub(super) fn parse(bytes: &[u8], ignored: &[Vec<String>]) -> Option<Self> {
        let mut json = Self::of(serde_json::from_slice(bytes).ok()?, 0);
        for path in ignored {
            json.remove(path);
        }
        Some(json)
    }

    fn of(raw: &RawValue, depth: usize) -> Self {
        let text = raw.get();
        let child = |raw| Self::of(raw, depth + 1);
        let parsed = match text.bytes().next() {
            _ if depth == MAX_DEPTH => None,
            Some(b'{') => serde_json::from_str::<BTreeMap<String, &RawValue>>(text)
                .ok()
                .map(|members| Self::Object(members.into_iter().map(|(name, raw)| (name, child(raw))).collect())),
            Some(b'[') => serde_json::from_str::<Vec<&RawValue>>(text)
                .ok()
                .map(|elements| Self::Array(elements.into_iter().map(child).collect())),
            Some(b'"') => serde_json::from_str(text).ok().map(Self::String),
            Some(b'-' | b'0'..=b'9') => Self::number(text),
            _ => None,
        };
        parsed.unwrap_or_else(|| Self::Other(text.to_owned()))
    }

    fn number(text: &str) -> Option<Self> {
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let digits = format!("{whole}{fraction}");
        let digits = digits.trim_start_matches(['-', '0']);
        let significant = digits.trim_end_matches('0');
        if significant.is_empty() {
            return Some(Self::Number("0".to_owned(), 0));
        }
        let shift = i64::try_from(digits.len() - significant.len()).ok()? - i64::try_from(fraction.len()).ok()?;
        let sign = if text.starts_with('-') { "-" } else { "" };
        Some(Self::Number(format!("{sign}{significant}"), exponent.parse::<i64>().ok()?.checked_add(shift)?))
    }

    fn remove(&mut self, path: &[String]) {
        match (self, path) {
            (Self::Object(members), [name]) => drop(members.remove(name)),
            (Self::Object(members), [name, rest @ ..]) => {
                if let Some(member) = members.get_mut(name) {
                    member.remove(rest);
                }
            }
            (Self::Array(elements), _) => {
                for element in elements {
                    element.remove(path);
                }
            }
            _ => {}
        }
    }

    /// Returns the first difference from another document.
    pub(super) fn mismatch<'a>(&'a self, other: &'a Self) -> Option<Mismatch<'a>> {
        mismatch("$".to_owned(), [Some(self), Some(other)])
    }

    /// Returns its type, as in "a string".
    pub(super) fn kind(&self) -> &'static str {
        match self {
            Self::Object(_) => "an object",
            Self::Array(_) => "an array",
            Self::String(_) => "a string",
            Self::Number(..) => "a number",
            Self::Other(text) if text == "null" => "null",
            Self::Other(_) => "another value",
        }
    }

    /// Returns the text of a scalar, or else its type.
    pub(super) fn text(&self) -> String {
        match self {
            Self::String(text) => serde_json::Value::from(text.as_str()).to_string(),
            Self::Number(digits, exponent) => decimal(digits, *exponent),
            Self::Other(text) => text.clone(),
            Self::Object(_) | Self::Array(_) => self.kind().to_owned(),
        }
    }
}

fn decimal(digits: &str, exponent: i64) -> String {
    const MAX_ZEROS: usize = 20;
    let places = usize::try_from(exponent.unsigned_abs()).unwrap_or(usize::MAX);
    let unsigned = digits.trim_start_matches('-');
    let sign = if unsigned == digits { "" } else { "-" };
    if places > unsigned.len() + MAX_ZEROS {
        format!("{digits}e{exponent}")
    } else if exponent >= 0 {
        format!("{digits}{}", "0".repeat(places))
    } else {
        let padded = format!("{}{unsigned}", "0".repeat((places + 1).saturating_sub(unsigned.len())));
        let (whole, fraction) = padded.split_at(padded.len() - places);
        format!("{sign}{whole}.{fraction}")
    }
}

fn mismatch(path: String, sides: [Option<&Json>; 2]) -> Option<Mismatch<'_>> {
    match sides {
        [ours, theirs] if ours == theirs => None,
        [Some(Json::Object(ours)), Some(Json::Object(theirs))] => {
            let mut names = ours.keys().chain(theirs.keys());
            names.find_map(|name| mismatch(format!("{path}.{name}"), [ours.get(name), theirs.get(name)]))
        }
        [Some(Json::Array(ours)), Some(Json::Array(theirs))] => {
            let mut indexes = 0..ours.len().max(theirs.len());
            indexes.find_map(|index| mismatch(format!("{path}[{index}]"), [ours.get(index), theirs.get(index)]))
        }
        _ => Some(Mismatch { path, sides }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn difference(ours: &str, theirs: &str) -> Option<String> {
        let ignored = [vec!["meta".to_owned(), "at".to_owned()]];
        let [ours, theirs] = [ours, theirs].map(|text| Json::parse(text.as_bytes(), &ignored).unwrap());
        let Mismatch { path, sides } = ours.mismatch(&theirs)?;
        Some(format!("{path} {}", sides.map(|side| side.map_or_else(|| "-".to_owned(), Json::text)).join(" ")))
    }

    #[test]
    fn only_the_meaning_counts() {
        for (ours, theirs, expected) in [
            (r#"{"a": 12.50, "b": "é", "c": -0.0}"#, r#"{"c":0,"b":"\u00e9","a":1.25E+1}"#, None),
            (r#"{"meta": [{"at": 1}]}"#, r#"{"meta": [{}]}"#, None),
            (r#"{"at": 1}"#, r#"{"at": 200}"#, Some("$.at 1 200")),
            (r#"{"a": 41}"#, r#"{"a": "41"}"#, Some(r#"$.a 41 "41""#)),
            (r#"{"a": null}"#, "{}", Some("$.a null -")),
            (
                "[0.1234567890123456789]",
                "[0.12345678901234568]",
                Some("$[0] 0.1234567890123456789 0.12345678901234568"),
            ),
            ("-0.005", "1e400", Some("$ -0.005 1e400")),
        ] {
            assert_eq!(difference(ours, theirs).as_deref(), expected, "{ours}");
        }
        assert_eq!(Json::parse(b"{", &[]), None);
    }
}
