//! Parses lenient JSON, with comments, trailing commas, unquoted `${VARIABLE}` values, or several documents.

use std::iter::Peekable;
use std::str::Chars;

use serde_json::{Deserializer, Value};

/// Parses all documents in `text`. Returns `None` if the text does not start like JSON after any comments.
pub(crate) fn parse(text: &str) -> Option<Result<Vec<Value>, String>> {
    let strict = to_strict(text);
    strict.trim_start().starts_with(['{', '[']).then(|| {
        let documents: Result<_, _> = Deserializer::from_str(&strict).into_iter().collect();
        documents.map_err(|error| {
            let hint = if text.contains("{{") { "; if this is a template, render it first" } else { "" };
            format!("invalid JSON: {error}{hint}")
        })
    })
}

/// Parses the first document in `text` and ignores the rest.
pub(crate) fn parse_first(text: &str) -> Result<Value, String> {
    let first = Deserializer::from_str(&to_strict(text)).into_iter().next().unwrap_or(Ok(Value::Null));
    first.map_err(|error| format!("the JSON inside this file is invalid: {error} of the JSON text"))
}

/// Removes what strict JSON forbids. Line breaks stay, so that errors name the right line.
fn to_strict(text: &str) -> String {
    let mut strict = String::with_capacity(text.len());
    let mut chars = text.chars().peekable();
    while let Some(ch) = chars.next() {
        match (ch, chars.peek()) {
            ('"', _) => copy_string(&mut chars, &mut strict),
            ('#', _) | ('/', Some('/')) => while chars.next_if(|ch| *ch != '\n').is_some() {},
            ('/', Some('*')) => {
                chars.next();
                while let Some(ch) = chars.next() {
                    if ch == '\n' {
                        strict.push(ch);
                    } else if ch == '*' && chars.next_if_eq(&'/').is_some() {
                        break;
                    }
                }
            }
            ('$', Some('{')) => {
                strict.push_str("\"$");
                strict.extend(chars.by_ref().take_while(|ch| *ch != '}'));
                strict.push_str("}\"");
            }
            ('}' | ']', _) => {
                let end = strict.trim_end().len();
                if strict.trim_end().ends_with(',') {
                    strict.replace_range(end - 1..end, " ");
                }
                strict.push(ch);
            }
            // Text copied from a web page is often indented with no-break spaces.
            ('\u{a0}', _) => strict.push(' '),
            _ => strict.push(ch),
        }
    }
    strict
}

/// Copies a string whose opening quote was just read.
fn copy_string(chars: &mut Peekable<Chars<'_>>, strict: &mut String) {
    strict.push('"');
    while let Some(ch) = chars.next() {
        strict.push(ch);
        match ch {
            '\\' => strict.extend(chars.next()),
            '"' => return,
            _ => {}
        }
    }
}
