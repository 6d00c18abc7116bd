//! The one syntax that joins text and columns, as in `orders.v{version}`.
//!
//! A topic, a key, a header and a string of the body are all [`Template`]s. A template has no expression, clock or
//! condition, so a row gives the same bytes whenever it is routed.

use std::fmt;

use crate::codes;
use crate::problem::Problem;

/// Text and placeholders, in order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Template {
    /// No two texts are adjacent, and none is empty.
    pub parts: Vec<Part>,
}

/// A part of a [`Template`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Part {
    /// This text.
    Text(String),
    /// A row's value.
    Column(Placeholder),
    /// The name of the table's schema. Only a topic has it.
    Schema,
    /// `{position()}`: the commit LSN and the event's place in its transaction. Only a header has it.
    Position,
    /// `{transaction()}`: the commit LSN. Only a header has it.
    Transaction,
}

/// A `{name}` with its modifiers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Placeholder {
    /// The name of a column or a JSON field.
    pub name: String,
    /// `|text`: whether the value becomes a string.
    pub is_text: bool,
    /// `|optional`: whether NULL leaves the value out.
    pub is_optional: bool,
    /// The modifier that changes the value.
    pub conversion: Option<Conversion>,
}

/// A modifier that changes a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Conversion {
    /// `|lower`: the text in lower case. Only A to Z change.
    Lower,
    /// `|millis`: a time as the whole milliseconds since 1970, or an interval in milliseconds.
    Millis,
    /// `|seconds`: the same in seconds.
    Seconds,
}

impl Template {
    /// Parses a template, in whose text each brace is doubled.
    ///
    /// # Errors
    /// A brace has no partner, or a placeholder is invalid.
    pub fn parse(source: &str) -> Result<Self, Problem> {
        let template = Self::parse_header(source)?;
        if template.has_position() {
            return Err(invalid("only a header can have {position()} or {transaction()}")
                .cause("a row that is read from its table has no position, but must get the same topic, key and value")
                .hint("move it to [outbox.headers]"));
        }
        Ok(template)
    }

    /// Like [`parse`](Self::parse), but also accepts `{position()}` and `{transaction()}`.
    ///
    /// # Errors
    /// A brace has no partner, or a placeholder is invalid.
    pub fn parse_header(source: &str) -> Result<Self, Problem> {
        let mut template = Self::default();
        let mut rest = source;
        while let Some(at) = rest.find(['{', '}']) {
            let (text, from_brace) = rest.split_at(at);
            template.push_text(text);
            if from_brace.starts_with("{{") || from_brace.starts_with("}}") {
                template.push_text(&from_brace[..1]);
                rest = &from_brace[2..];
                continue;
            }
            let closed = from_brace.strip_prefix('{').and_then(|open| open.split_once('}'));
            let Some((inner, after)) = closed.filter(|(inner, _)| !inner.contains('{')) else {
                let hint = "write a placeholder like {order_id}, or {{ and }} for a literal brace";
                return Err(invalid("a brace has no partner").hint(hint));
            };
            template.parts.push(match inner.trim() {
                "position()" => Part::Position,
                "transaction()" => Part::Transaction,
                _ => Part::Column(Placeholder::parse(inner)?),
            });
            rest = after;
        }
        template.push_text(rest);
        Ok(template)
    }

    fn push_text(&mut self, text: &str) {
        match self.parts.last_mut() {
            Some(Part::Text(last)) => last.push_str(text),
            _ if text.is_empty() => {}
            _ => self.parts.push(Part::Text(text.to_owned())),
        }
    }

    /// Returns the text, if there is no placeholder.
    #[must_use]
    pub fn constant(&self) -> Option<&str> {
        match &self.parts[..] {
            [] => Some(""),
            [Part::Text(text)] => Some(text),
            _ => None,
        }
    }

    /// Returns the placeholders, in order.
    pub fn placeholders(&self) -> impl Iterator<Item = &Placeholder> {
        self.parts.iter().filter_map(|part| match part {
            Part::Column(placeholder) => Some(placeholder),
            Part::Text(_) | Part::Schema | Part::Position | Part::Transaction => None,
        })
    }

    /// Returns whether a part comes from the event's position in the WAL.
    #[must_use]
    pub fn has_position(&self) -> bool {
        self.parts.iter().any(|part| matches!(part, Part::Position | Part::Transaction))
    }

    /// Returns the names of the placeholders, once for each use.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.placeholders().map(|placeholder| placeholder.name.as_str())
    }
}

/// Writes the template so that [`Template::parse_header`] reads it again.
impl fmt::Display for Template {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for part in &self.parts {
            match part {
                Part::Text(text) => f.write_str(&text.replace('{', "{{").replace('}', "}}"))?,
                Part::Schema => f.write_str("{schema}")?,
                Part::Position => f.write_str("{position()}")?,
                Part::Transaction => f.write_str("{transaction()}")?,
                Part::Column(Placeholder { name, is_text, is_optional, conversion }) => {
                    let conversion = match conversion {
                        None => "",
                        Some(Conversion::Lower) => "|lower",
                        Some(Conversion::Millis) => "|millis",
                        Some(Conversion::Seconds) => "|seconds",
                    };
                    let text = if *is_text { "|text" } else { "" };
                    let optional = if *is_optional { "|optional" } else { "" };
                    write!(f, "{{{name}{conversion}{text}{optional}}}")?;
                }
            }
        }
        Ok(())
    }
}

impl Placeholder {
    /// Returns a placeholder without modifiers.
    #[must_use]
    pub fn of(name: &str) -> Self {
        Self { name: name.to_owned(), ..Self::default() }
    }

    fn parse(inner: &str) -> Result<Self, Problem> {
        let mut words = inner.split('|').map(str::trim);
        let name = words.next().unwrap_or_default();
        if name.is_empty() || name.contains('\0') {
            return Err(invalid("the placeholder names no column").hint("write it like {order_id}, or {{}} for braces"));
        }
        if matches!(name, "position()" | "transaction()") {
            return Err(invalid(format!("{name} takes no modifier")).hint(format!("write {{{name}}}")));
        }
        if name.ends_with("()") {
            return Err(invalid(format!("{name:?} is not a column"))
                .cause("there is no clock and no random value, because a retry must get the same bytes")
                .hint("use the row's own time or ID, or {position()} in a header"));
        }
        let mut placeholder = Self::of(name);
        for modifier in words {
            match modifier {
                "text" => placeholder.is_text = true,
                "optional" => placeholder.is_optional = true,
                "lower" => placeholder.convert(Conversion::Lower)?,
                "millis" => placeholder.convert(Conversion::Millis)?,
                "seconds" => placeholder.convert(Conversion::Seconds)?,
                _ => {
                    let hint = "use |text, |optional, |lower, |millis or |seconds";
                    return Err(invalid(format!("{modifier:?} is not a modifier")).hint(hint));
                }
            }
        }
        Ok(placeholder)
    }

    fn convert(&mut self, conversion: Conversion) -> Result<(), Problem> {
        match self.conversion.replace(conversion) {
            None => Ok(()),
            Some(_) => Err(invalid("a placeholder takes only one of |lower, |millis and |seconds")),
        }
    }
}

fn invalid(what: impl Into<String>) -> Problem {
    Problem::new(codes::PLACEHOLDER_INVALID, what)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_and_placeholders_alternate_and_braces_are_doubled() {
        let text = |text: &str| Part::Text(text.to_owned());
        let time = Placeholder { is_text: true, conversion: Some(Conversion::Millis), ..Placeholder::of("made At") };
        let parts = vec![text("é{"), Part::Column(time), Part::Column(Placeholder::of("b")), text("}|")];
        let template = Template::parse("é{{{made At | text|millis}{b}}}|").unwrap();
        assert_eq!(template.parts, parts);
        assert_eq!(Template::parse(&template.to_string()), Ok(template));
        assert_eq!(Template::parse("{{id}}").unwrap().constant(), Some("{id}"));
        assert_eq!(Template::parse("").unwrap().constant(), Some(""));
    }

    #[test]
    fn only_a_header_has_a_position() {
        let text = "{transaction()}/{position()}/{position}";
        let template = Template::parse_header(text).unwrap();
        assert_eq!(template.to_string(), text);
        assert_eq!(Vec::from_iter(template.names()), ["position"]);
        assert_eq!(Template::parse(text).unwrap_err().code, codes::PLACEHOLDER_INVALID);
        assert_eq!(Template::parse_header("{position()|text}").unwrap_err().code, codes::PLACEHOLDER_INVALID);
    }

    #[test]
    fn anything_else_is_refused() {
        for text in ["{id", "id}", "{}", "{a{b}}", "{id|upper}", "{id|}", "{now()}", "{t|millis|seconds}", "{a}}"] {
            assert_eq!(Template::parse(text).unwrap_err().code, codes::PLACEHOLDER_INVALID, "{text}");
        }
    }
}
