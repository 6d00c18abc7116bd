//! Reads walpost's headers from a record of any Kafka client.

use std::str::FromStr;

use crate::Error;

const NAMES: [&str; 6] = ["id", "event_type", "schema_version", "correlation_id", "causation_id", "sequence"];

/// The headers of one event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    id: String,
    event_type: Option<String>,
    schema_version: Option<i32>,
    correlation_id: Option<String>,
    causation_id: Option<String>,
    /// Parsed on request, because the name is only a convention, and an application may use it for something else.
    sequence_header: Option<Vec<u8>>,
    pub(crate) position: Option<Position>,
}

/// A message's place among the events of its aggregate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) aggregate_type: String,
    pub(crate) aggregate_id: String,
    pub(crate) sequence: i64,
}

impl Message {
    /// Reads a record's headers. Only `id` is required, and it need not be a UUID.
    ///
    /// If a name occurs twice, the first header counts. The quotes that a JSON header converter adds are removed,
    /// unless the value contains escapes.
    ///
    /// ```
    /// let headers = [("id", Some("42")), ("event_type", Some("OrderPlaced")), ("causation_id", None)];
    /// let message = walpost_inbox::Message::from_headers(headers)?;
    /// assert_eq!((message.id(), message.event_type()), ("42", Some("OrderPlaced")));
    /// # Ok::<(), walpost_inbox::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Fails if `id` is missing or empty, `schema_version` is not an integer, or one of walpost's headers is not text.
    pub fn from_headers<N: AsRef<str>, V: AsRef<[u8]>>(
        headers: impl IntoIterator<Item = (N, Option<V>)>,
    ) -> Result<Self, Error> {
        let mut found = NAMES.map(|_| None);
        for (name, value) in headers {
            if let Some(index) = NAMES.iter().position(|known| *known == name.as_ref()) {
                found[index].get_or_insert(value);
            }
        }
        let [id, event_type, schema_version, correlation_id, causation_id, sequence] = found.map(Option::flatten);
        let read =
            |name, value: Option<V>| value.map(|value| text(name, value.as_ref()).map(str::to_owned)).transpose();
        let id = read("id", id)?.filter(|id| !id.is_empty());
        Ok(Self {
            id: id.ok_or_else(|| Error::invalid("the `id` header is missing, null or empty; check the producer"))?,
            event_type: read("event_type", event_type)?,
            schema_version: schema_version.map(|value| integer("schema_version", value.as_ref())).transpose()?,
            correlation_id: read("correlation_id", correlation_id)?,
            causation_id: read("causation_id", causation_id)?,
            sequence_header: sequence.map(|value| value.as_ref().to_vec()),
            position: None,
        })
    }

    /// Turns on the sequence check for this message, with the number in its `sequence` header. The record's topic and
    /// key usually identify the aggregate.
    ///
    /// # Errors
    ///
    /// Fails if the header is missing or not an integer, or an argument is not text.
    pub fn in_sequence(mut self, aggregate_type: &str, aggregate_id: impl AsRef<[u8]>) -> Result<Self, Error> {
        let header = self.sequence_header.as_deref().ok_or_else(|| {
            Error::invalid(format_args!(
                "message {:?} has no `sequence` header; add it to the event's headers",
                self.id
            ))
        })?;
        self.position = Some(Position {
            aggregate_type: text("aggregate_type", aggregate_type.as_bytes())?.to_owned(),
            aggregate_id: text("aggregate_id", aggregate_id.as_ref())?.to_owned(),
            sequence: integer("sequence", header)?,
        });
        Ok(self)
    }

    /// Returns the message ID, which is the same in every duplicate.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the `event_type` header.
    #[must_use]
    pub fn event_type(&self) -> Option<&str> {
        self.event_type.as_deref()
    }

    /// Returns the `schema_version` header.
    #[must_use]
    pub fn schema_version(&self) -> Option<i32> {
        self.schema_version
    }

    /// Returns the `correlation_id` header.
    #[must_use]
    pub fn correlation_id(&self) -> Option<&str> {
        self.correlation_id.as_deref()
    }

    /// Returns the `causation_id` header.
    #[must_use]
    pub fn causation_id(&self) -> Option<&str> {
        self.causation_id.as_deref()
    }
}

/// Decodes a value as text that PostgreSQL can store. Removes JSON quotes by the same rule as `inbox.sql`.
fn text<'a>(name: &str, value: &'a [u8]) -> Result<&'a str, Error> {
    let text = str::from_utf8(value).ok().filter(|text| !text.contains('\0')).ok_or_else(|| {
        Error::invalid(format_args!("`{name}` is not UTF-8 text, or contains a NUL byte; publish it as text"))
    })?;
    let unquoted = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    Ok(unquoted.filter(|inner| !inner.contains(['"', '\\'])).unwrap_or(text))
}

fn integer<T: FromStr>(name: &str, value: &[u8]) -> Result<T, Error> {
    let text = text(name, value)?;
    text.parse().map_err(|_| {
        let (start, bits): (String, _) = (text.chars().take(40).collect(), size_of::<T>() * 8);
        Error::invalid(format_args!("the `{name}` header is {start:?}; it must be a {bits}-bit integer"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ErrorKind;

    fn read(headers: &[(&str, Option<&[u8]>)]) -> Result<Message, Error> {
        Message::from_headers(headers.iter().copied())
    }

    #[track_caller]
    fn assert_invalid(result: Result<Message, Error>, name: &str) {
        let error = result.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidInput);
        assert!(error.to_string().contains(&format!("`{name}`")), "{error}");
    }

    #[test]
    fn reads_the_first_header_of_each_name() {
        let message = read(&[
            ("trace", Some(b"\xff")),
            ("id", Some(b"a")),
            ("event_type", Some(b"Placed")),
            ("schema_version", Some(b"2")),
            ("correlation_id", Some(b"c")),
            ("causation_id", None),
            ("causation_id", Some(b"later")),
            ("event_type", Some(b"later")),
        ])
        .unwrap();
        assert_eq!((message.id(), message.event_type(), message.schema_version()), ("a", Some("Placed"), Some(2)));
        assert_eq!((message.correlation_id(), message.causation_id()), (Some("c"), None));
    }

    #[test]
    fn removes_only_simple_json_quotes() {
        for (header, id) in [(r#""a""#, "a"), (r#""a"#, r#""a"#), ("\"", "\""), (r#""a\"b""#, r#""a\"b""#)] {
            assert_eq!(read(&[("id", Some(header.as_bytes()))]).unwrap().id(), id);
        }
    }

    #[test]
    fn rejects_malformed_headers() {
        assert_invalid(read(&[]), "id");
        for id in [None, Some(&b""[..]), Some(b"\"\""), Some(b"\xff"), Some(b"a\0")] {
            assert_invalid(read(&[("id", id)]), "id");
        }
        for version in ["", "v1", "1.0", "2147483648"] {
            assert_invalid(read(&[("id", Some(b"a")), ("schema_version", Some(version.as_bytes()))]), "schema_version");
        }
    }

    #[test]
    fn reads_the_sequence_only_on_request() {
        let with = |sequence| read(&[("id", Some(b"a")), ("sequence", sequence)]).unwrap();
        assert_eq!(with(Some(b"7")).position, None);
        assert_eq!(with(Some(b"7")).in_sequence("order", "1").unwrap().position.unwrap().sequence, 7);
        assert_invalid(with(Some(b"seventh")).in_sequence("order", "1"), "sequence");
        assert_invalid(with(None).in_sequence("order", "1"), "sequence");
        assert_invalid(with(Some(b"7")).in_sequence("order", b"\xff"), "aggregate_id");
    }
}
