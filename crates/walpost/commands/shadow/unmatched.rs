//! Explains why no record of the other relay matches an event.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use walpost_kafka::Consumed;

use crate::compare;

/// How many records are kept, and how many of those may be older than the comparison.
const RECORDS: usize = 500;
const OLDER_RECORDS: usize = 10;
/// How many headers of a record are kept, and how many names a note lists.
const HEADERS: usize = 32;

/// The headers of the other relay's first records.
#[derive(Default)]
pub(super) struct Samples(Vec<Sample>);

struct Sample {
    topic: Arc<str>,
    is_after_start: bool,
    headers: BTreeMap<String, String>,
}

/// What walpost expected.
pub(super) struct Expectation<'a> {
    pub(super) id_header: &'a str,
    /// The topic of each event ID.
    pub(super) events: BTreeMap<&'a str, &'a str>,
    pub(super) missing_topics: Vec<&'a str>,
}

impl Samples {
    pub(super) fn add(&mut self, topic: &Arc<str>, record: &Consumed<'_>, is_after_start: bool) {
        if self.0.len() >= if is_after_start { RECORDS } else { OLDER_RECORDS } {
            return;
        }
        let text = |(name, value): &compare::Header<'_>| {
            (compare::label(name.as_bytes()), compare::label(value.unwrap_or_default()))
        };
        let headers = record.headers.iter().take(HEADERS).map(text).collect();
        self.0.push(Sample { topic: Arc::clone(topic), is_after_start, headers });
    }

    /// Returns the most specific cause that the records show, and the next step.
    pub(super) fn explain(&self, expectation: &Expectation<'_>) -> String {
        let cause = self.misplaced_id(expectation).unwrap_or_else(|| self.absent_id(expectation));
        format!("no record matches an event: {cause}")
    }

    /// Says how records without the ID header were paired, and names a header that would be more exact.
    pub(super) fn explain_pairing(&self, expectation: &Expectation<'_>) -> String {
        let id_header = expectation.id_header;
        let note = format!(
            "records without the header {id_header:?} were paired by their topic, key and value, so where those repeat, \
             a missing event can go unnoticed or look reordered"
        );
        match self.misplaced_id(expectation) {
            Some(cause) => format!("{note}; it seems that {cause}"),
            None => note,
        }
    }

    /// Looks for an event's ID on another topic, in another header, or in other quotes.
    fn misplaced_id(&self, Expectation { id_header, events, .. }: &Expectation<'_>) -> Option<String> {
        let unquoted: BTreeMap<&str, (&str, &str)> =
            events.iter().map(|(id, topic)| (id.trim_matches('"'), (*id, *topic))).collect();
        // A header such as a version can equal a serial ID by chance, so the header with the most IDs wins.
        let mut by_header: BTreeMap<&str, BTreeMap<&str, &str>> = BTreeMap::new();
        for sample in &self.0 {
            for (name, value) in &sample.headers {
                if !value.is_empty() && unquoted.contains_key(value.trim_matches('"')) {
                    by_header.entry(name).or_default().insert(value, &sample.topic);
                }
            }
        }
        let (name, values) = by_header.iter().max_by_key(|(name, values)| (values.len(), *name == id_header))?;
        let (value, topic) = values.first_key_value()?;
        let (own_id, own_topic) = unquoted.get(value.trim_matches('"'))?;
        Some(if name != id_header {
            format!(
                "the other relay writes the event ID to the header {name:?}; add --id-header {}",
                name.escape_debug()
            )
        } else if topic != own_topic {
            format!("the other relay publishes to {topic}, and walpost to {own_topic}; correct outbox.topic")
        } else {
            format!(
                "the other relay writes the ID {value:?}, and walpost {own_id:?}; correct header.converter under \
                 [outbox.connect]"
            )
        })
    }

    fn absent_id(&self, Expectation { id_header, events, missing_topics }: &Expectation<'_>) -> String {
        if let Some(topic) = missing_topics.first() {
            return format!("the topic {topic} does not exist; check outbox.topic and bootstrap.servers");
        }
        let has_header = |sample: &Sample| sample.headers.contains_key(*id_header);
        if self.0.iter().any(|sample| sample.is_after_start) && !self.0.iter().any(has_header) {
            let names: BTreeSet<&String> = self.0.iter().flat_map(|sample| sample.headers.keys()).collect();
            let names: Vec<&String> = names.into_iter().take(HEADERS).collect();
            return format!(
                "the other relay's records have no header {id_header:?}, and no key or value of an event; check \
                 key_column and [outbox.body], or name the one of their headers {names:?} that has the event ID in \
                 --id-header"
            );
        }
        let mut new_records = self.0.iter().filter(|sample| sample.is_after_start);
        match new_records.find_map(|sample| sample.headers.get(*id_header)).zip(events.keys().next()) {
            Some((theirs, ours)) => format!(
                "the other relay writes IDs such as {theirs:?}, and walpost such as {ours:?}; correct \
                 id_column, or raise --wait if the other relay lags"
            ),
            None => "the topics have no new records; check that the other relay runs and uses these topics, and that \
                     its clock agrees with the database's, or raise --wait"
                .to_owned(),
        }
    }
}
