//! Splits an array literal into its top-level elements.
//!
//! `array_out` (`arrayfuncs.c`) quotes an element that is empty, is the word NULL, or contains braces, quotes,
//! backslashes, whitespace or the type's delimiter. Inside the quotes, it escapes quotes and backslashes with a
//! backslash. If a lower bound is not 1, the literal starts with the bounds (`[0:1]=`). The parser skips them, because
//! Connect's arrays have no bounds.

use bytes::{Bytes, BytesMut};

use crate::connect::postgres_text::ValueError;

/// A top-level array element.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Element {
    Null,
    /// The unescaped text of a scalar.
    Text(Bytes),
    /// The literal of a nested array.
    Array(Bytes),
}

/// Splits an array literal. Elements without escapes are slices of `text`.
pub(super) fn elements(text: &Bytes, delimiter: u8) -> Result<Vec<Element>, ValueError> {
    let mut cursor = Cursor { text, at: 0, delimiter };
    let elements = cursor.elements();
    elements.ok_or(ValueError::Malformed { expected: "an array", offset: cursor.at.min(text.len()) })
}

struct Cursor<'a> {
    text: &'a Bytes,
    at: usize,
    delimiter: u8,
}

impl Cursor<'_> {
    fn elements(&mut self) -> Option<Vec<Element>> {
        self.skip_bounds()?;
        self.take(b'{')?;
        let mut elements = Vec::new();
        if self.take(b'}').is_none() {
            loop {
                elements.push(self.element()?);
                if self.take(self.delimiter).is_none() {
                    self.take(b'}')?;
                    break;
                }
            }
        }
        (self.at == self.text.len()).then_some(elements)
    }

    /// Skips the optional bounds prefix, such as `[1:2][0:3]=`.
    fn skip_bounds(&mut self) -> Option<()> {
        if self.peek() == Some(b'[') {
            let bounds = self.text.get(self.at..)?.iter().position(|byte| *byte == b'=')?;
            self.at += bounds + 1;
        }
        Some(())
    }

    fn element(&mut self) -> Option<Element> {
        match self.peek()? {
            b'{' => self.nested().map(Element::Array),
            b'"' => self.quoted().map(Element::Text),
            _ => self.unquoted(),
        }
    }

    fn unquoted(&mut self) -> Option<Element> {
        let start = self.at;
        while self.peek().is_some_and(|byte| byte != self.delimiter && !matches!(byte, b'{' | b'}' | b'"' | b'\\')) {
            self.at += 1;
        }
        match self.text.get(start..self.at)? {
            b"" => None,
            b"NULL" => Some(Element::Null),
            _ => Some(Element::Text(self.text.slice(start..self.at))),
        }
    }

    fn quoted(&mut self) -> Option<Bytes> {
        self.take(b'"')?;
        let start = self.at;
        let is_escaped = self.skip_to_quote()?;
        let end = self.at;
        self.take(b'"')?;
        let raw = self.text.slice(start..end);
        Some(if is_escaped { unescape(&raw) } else { raw })
    }

    /// Advances to the closing quote and returns whether it passed a backslash.
    fn skip_to_quote(&mut self) -> Option<bool> {
        let mut is_escaped = false;
        loop {
            match self.peek()? {
                b'"' => return Some(is_escaped),
                b'\\' => {
                    is_escaped = true;
                    self.at += 2;
                }
                _ => self.at += 1,
            }
        }
    }

    /// Consumes a nested array and returns its literal, including the braces.
    fn nested(&mut self) -> Option<Bytes> {
        let start = self.at;
        let mut depth = 0_usize;
        loop {
            match self.peek()? {
                b'"' => {
                    self.at += 1;
                    self.skip_to_quote()?;
                }
                b'{' => depth += 1,
                b'}' => depth -= 1,
                _ => {}
            }
            self.at += 1;
            if depth == 0 {
                return Some(self.text.slice(start..self.at));
            }
        }
    }

    fn peek(&self) -> Option<u8> {
        self.text.get(self.at).copied()
    }

    fn take(&mut self, byte: u8) -> Option<()> {
        (self.peek() == Some(byte)).then(|| self.at += 1)
    }
}

fn unescape(raw: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(raw.len());
    let mut bytes = raw.iter().copied();
    while let Some(byte) = bytes.next() {
        out.extend(if byte == b'\\' { bytes.next() } else { Some(byte) });
    }
    out.freeze()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Formats an element like `array_out`.
    fn array_out(element: Option<&str>) -> String {
        let Some(text) = element else { return "NULL".to_owned() };
        let is_plain = !text.is_empty()
            && !text.eq_ignore_ascii_case("null")
            && !text.contains(|ch: char| "{}\"\\,".contains(ch) || ch.is_ascii_whitespace() || ch == '\u{b}');
        if is_plain { text.to_owned() } else { format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\"")) }
    }

    fn element(text: Option<&str>) -> Element {
        text.map_or(Element::Null, |text| Element::Text(Bytes::copy_from_slice(text.as_bytes())))
    }

    #[test]
    fn splits_top_level_elements() {
        let nested = |text: &'static str| Element::Array(Bytes::from_static(text.as_bytes()));
        let cases = [
            ("{}", vec![]),
            (
                "{1,NULL,\"NULL\",null}",
                vec![element(Some("1")), Element::Null, element(Some("NULL")), element(Some("null"))],
            ),
            ("[-1:0]={a,b}", vec![element(Some("a")), element(Some("b"))]),
            ("[1:1][0:1]={{1,2}}", vec![nested("{1,2}")]),
            (r#"{{"}{",a},{{b},{"\"}"}}}"#, vec![nested(r#"{"}{",a}"#), nested(r#"{{b},{"\"}"}}"#)]),
        ];
        for (text, expected) in cases {
            assert_eq!(elements(&Bytes::from_static(text.as_bytes()), b','), Ok(expected), "{text}");
        }
    }

    #[test]
    fn rejects_malformed_array_with_offset() {
        let cases = [
            ("", 0),
            ("1", 0),
            ("{", 1),
            ("{1", 2),
            ("{1,}", 3),
            ("{,1}", 1),
            ("{1}x", 3),
            ("{\"a", 3),
            ("{\"a\\", 5),
            ("{{1}", 4),
            ("{1{2}}", 2),
            ("[0:1]", 0),
        ];
        for (text, offset) in cases {
            let expected = Err(ValueError::Malformed { expected: "an array", offset: offset.min(text.len()) });
            assert_eq!(elements(&Bytes::from_static(text.as_bytes()), b','), expected, "{text}");
        }
    }

    #[test]
    fn elements_without_escapes_are_not_copied() {
        let text = Bytes::from_static(b"{abc,\"d,e\"}");
        for element in elements(&text, b',').unwrap() {
            let Element::Text(element) = element else { panic!("{element:?}") };
            assert!(text.as_ptr_range().contains(&element.as_ptr()));
        }
    }

    proptest! {
        #[test]
        fn arrays_round_trip(
            list in proptest::collection::vec(proptest::option::of(r#"[a{}"\\, NUL]{0,6}"#), 0..8)
        ) {
            let literals: Vec<_> = list.iter().map(|item| array_out(item.as_deref())).collect();
            let expected: Vec<_> = list.iter().map(|item| element(item.as_deref())).collect();
            prop_assert_eq!(elements(&Bytes::from(format!("{{{}}}", literals.join(","))), b','), Ok(expected));
        }

        #[test]
        fn parsing_never_panics(text in proptest::collection::vec(
            prop_oneof![any::<u8>(), Just(b'{'), Just(b'}'), Just(b'"'), Just(b',')],
            0..40,
        )) {
            let _ = elements(&Bytes::from(text), b',');
        }
    }
}
