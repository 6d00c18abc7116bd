//! Reads YAML into JSON values.
//!
//! Scalars keep their text, because Connect's options are strings and `007` must not become `7`. The tree is built
//! from parser events so that nesting and alias expansion can be limited.

use std::collections::BTreeMap;

use saphyr_parser::{Event, Parser, ScalarStyle, StrInput};
use serde_json::{Map, Value};

const MAX_DEPTH: usize = 64;
/// How much text all aliases of a file may add.
const MAX_ALIAS_BYTES: usize = 1 << 20;

/// Parses all documents in `text`.
///
/// # Errors
/// The text is not YAML, or exceeds a limit.
pub(crate) fn parse(text: &str) -> Result<Vec<Value>, String> {
    let mut loader = Loader { parser: Parser::new_from_str(text), anchors: BTreeMap::new(), alias_bytes: 0, line: 1 };
    loader.documents().map_err(|cause| {
        let hint = if text.contains("{{") { "; if this is a template, render it first (helm template)" } else { "" };
        format!("invalid YAML at line {}: {cause}{hint}", loader.line)
    })
}

struct Loader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    /// The anchored nodes, as JSON text. Reading that text back also bounds the depth that aliases can add.
    anchors: BTreeMap<usize, String>,
    alias_bytes: usize,
    line: usize,
}

impl<'a> Loader<'a> {
    fn documents(&mut self) -> Result<Vec<Value>, String> {
        let mut documents = Vec::new();
        loop {
            match self.event()? {
                Event::StreamEnd => return Ok(documents),
                Event::StreamStart | Event::DocumentStart(_) | Event::DocumentEnd | Event::Nothing => {}
                event => documents.push(self.node(event, 0)?),
            }
        }
    }

    fn event(&mut self) -> Result<Event<'a>, String> {
        match self.parser.next_event() {
            Some(Ok((event, span))) => {
                self.line = span.start.line();
                Ok(event)
            }
            Some(Err(error)) => {
                self.line = error.marker().line();
                Err(error.info().to_owned())
            }
            None => Ok(Event::StreamEnd),
        }
    }

    fn node(&mut self, event: Event<'a>, depth: usize) -> Result<Value, String> {
        let (value, anchor) = match event {
            _ if depth > MAX_DEPTH => return Err(format!("the document is nested more than {MAX_DEPTH} levels deep")),
            Event::Scalar(text, ScalarStyle::Plain, anchor, _) if matches!(&*text, "" | "~" | "null") => {
                (Value::Null, anchor)
            }
            Event::Scalar(text, _, anchor, _) => (Value::String(text.into_owned()), anchor),
            Event::SequenceStart(anchor, _) => (self.sequence(depth + 1)?, anchor),
            Event::MappingStart(anchor, _) => (self.mapping(depth + 1)?, anchor),
            Event::Alias(anchor) => return self.alias(anchor),
            _ => return Err("a value is missing".to_owned()),
        };
        if anchor != 0 {
            self.anchors.insert(anchor, value.to_string());
        }
        Ok(value)
    }

    fn alias(&mut self, anchor: usize) -> Result<Value, String> {
        let text = self.anchors.get(&anchor).ok_or("an alias refers to the node that contains it")?;
        self.alias_bytes += text.len();
        if self.alias_bytes > MAX_ALIAS_BYTES {
            return Err(format!("aliases expand to more than {MAX_ALIAS_BYTES} bytes"));
        }
        serde_json::from_str(text).map_err(|error| error.to_string())
    }

    fn sequence(&mut self, depth: usize) -> Result<Value, String> {
        let mut items = Vec::new();
        loop {
            match self.event()? {
                Event::SequenceEnd => return Ok(Value::Array(items)),
                event => items.push(self.node(event, depth)?),
            }
        }
    }

    fn mapping(&mut self, depth: usize) -> Result<Value, String> {
        let mut members = Map::new();
        loop {
            let key = match self.event()? {
                Event::MappingEnd => return Ok(Value::Object(members)),
                event => self.node(event, depth)?,
            };
            let Value::String(key) = key else { return Err("a key is not a string".to_owned()) };
            let event = self.event()?;
            match self.node(event, depth)? {
                merged if key == "<<" => merge(&mut members, merged),
                value => {
                    members.insert(key, value);
                }
            }
        }
    }
}

/// Applies a merge key. Keys of the mapping itself, and of earlier merged mappings, take precedence.
fn merge(members: &mut Map<String, Value>, merged: Value) {
    match merged {
        Value::Array(items) => items.into_iter().for_each(|item| merge(members, item)),
        Value::Object(defaults) => {
            for (key, value) in defaults {
                members.entry(key).or_insert(value);
            }
        }
        _ => {}
    }
}
