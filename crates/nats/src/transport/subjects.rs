//! Chooses the subject of a record.

use percent_encoding::{AsciiSet, CONTROLS, percent_encode};
use walpost_core::record::Record;
use walpost_core::util::options::OptionError;
use walpost_sink::{Placeholder, SendError, Template, Values};

/// With these, a type would be a wildcard, a system subject, or the end of the subject. A topic has none of them.
const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'*').add(b'>').add(b'$').add(b'%');

/// The server closes the connection after a longer line than `max_control_line`, by default 4,096 bytes.
const MAX_BYTES: usize = 1024;

const DEFAULT: &str = "{topic}";

pub(super) struct Subjects {
    template: Template,
    pub(super) is_topic: bool,
}

impl Subjects {
    pub(super) fn new(values: &Values) -> Result<Self, OptionError> {
        let text = values.text("subject").unwrap_or(DEFAULT);
        if !is_subject(text) || percent_encode(text.as_bytes(), ESCAPED).to_string() != text {
            let reason = "write words with one dot between them, in ASCII, and without spaces, *, >, $ or %";
            return Err(OptionError::new("subject", reason));
        }
        let placeholders = [Placeholder::Topic, Placeholder::Type, Placeholder::Partition];
        Ok(Self { template: Template::parse("subject", text, &placeholders, values)?, is_topic: text == DEFAULT })
    }

    pub(super) fn has_type(&self) -> bool {
        self.template.has(Placeholder::Type)
    }

    pub(super) fn of(&self, record: &Record) -> Result<String, SendError> {
        let subject = self.template.fill(record, |value| Ok(percent_encode(value, ESCAPED).into()))?;
        if subject.len() > MAX_BYTES {
            return Err(SendError::unfit(&format!("its subject has more than {MAX_BYTES} bytes")));
        }
        if !is_subject(&subject) {
            let problem = format!("its subject {subject} starts or ends with a dot, or has two in a row");
            return Err(SendError::unfit(&problem));
        }
        Ok(subject)
    }

    /// Returns a filter for each partition of a topic. In the topic, `{` stands for an unknown rest.
    pub(super) fn all(&self, topic: &str) -> Vec<String> {
        self.template.all_for_topic(topic).into_iter().map(with_wildcard).collect()
    }

    /// Returns a filter for all subjects of a topic.
    pub(super) fn filter(&self, topic: &str) -> String {
        with_wildcard(self.template.for_topic(topic))
    }
}

pub(super) fn is_subject(text: &str) -> bool {
    !text.split('.').any(str::is_empty)
}

/// Replaces the tokens from the first placeholder on.
fn with_wildcard(subject: String) -> String {
    let Some((known, _)) = subject.split_once('{') else { return subject };
    known.rsplit_once('.').map_or(">".to_owned(), |(tokens, _)| format!("{tokens}.>"))
}
