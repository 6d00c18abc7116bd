//! A recorded case: its SQL statements, its router configuration and its expected records.
//!
//! `tests/fixtures/conformance/README.md` explains the fields. Unknown fields are rejected, because they may state an
//! expectation that nothing checks.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::Deserialize;
use walpost_import::options::{self, Support};
use walpost_testkit::consumer::{Header, Received};

use super::Outcome;
use super::not_yet::{Difference, difference_of};

/// The one unprefixed topic, the case that it was recorded for, and another case whose record ended up in that
/// recording.
const SHARED: (&str, &str, &str) = ("plain", "route-regex-nomatch", "route-regex");

/// The default number of partitions of a topic.
pub(super) const PARTITIONS: i32 = 3;

/// Returns the value of `{p}` for the case at this index of a batch. It is unique among the worker's running cases.
///
/// It has only letters and digits, so it needs no quoting in SQL or JSON, and name adjustment leaves it unchanged. It
/// is never a prefix of another case's value, even in another test run.
fn batch_prefix(worker: usize, index: usize, partitions: i32) -> String {
    format!("{}p{partitions}c{index:03}", worker_prefix(worker))
}

/// Returns the common start of all prefixes of a worker.
pub(super) fn worker_prefix(worker: usize) -> String {
    format!("parity{}s{worker:02}", std::process::id())
}

/// SQL that needs PostgreSQL 15: a `numeric` whose scale is negative or exceeds its precision, row filters, column
/// lists, schema publications, and the text output of a non-ASCII `"char"`.
const SINCE_15: [&str; 6] =
    ["numeric(10,-2)", "numeric(2,5)", "outbox where (", "outbox (id,", "tables in schema", "c \"char\""];

/// The connector option that lists the outboxes.
const INCLUDED: &str = "table.include.list";

/// The router options that select a column, and walpost's own key for each.
const OWN_KEYS: [(&str, &str); 4] = [
    ("table.field.event.id", "id_column"),
    ("table.field.event.key", "key_column"),
    ("table.field.event.payload", "payload_column"),
    ("route.by.field", "route_column"),
];

/// Options by name.
pub(super) type Options = BTreeMap<String, String>;

/// One line of a JSONL file.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Case {
    pub(super) name: String,
    /// The original line.
    #[serde(skip)]
    line: String,
    /// The value of `{p}`.
    #[serde(skip)]
    pub(super) prefix: String,
    pub(super) router: Options,
    connector: Options,
    key_converter: String,
    value_converter: String,
    header_converter: Option<String>,
    pub(super) table: String,
    pub(super) publication: String,
    publication_for: Option<String>,
    pub(super) ddl: Vec<String>,
    pub(super) dml: Vec<String>,
    partitions: Option<i32>,
    debezium_records: Vec<Expected>,
    debezium_died: Option<String>,
    ours: Option<String>,
    ours_expected: Option<Ours>,
    loose: Option<String>,
}

/// The expected behavior of walpost where Debezium fails or publishes invalid data.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Ours {
    records: Vec<Expected>,
    #[serde(default)]
    pub(super) dead_letters: Vec<DeadLetter>,
    /// The IDs of the rows that wait behind a dead letter.
    #[serde(default)]
    pub(super) parked: Vec<String>,
    pub(super) refuses_start: Option<Vec<String>>,
    pub(super) stops: Option<Vec<String>>,
    /// A note for readers. The absence of `timestamp_ms` has the same meaning.
    #[serde(rename = "timestamp")]
    _timestamp: Option<String>,
}

/// A row that cannot be published.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DeadLetter {
    pub(super) id: String,
    pub(super) reason_names: String,
}

/// A record that must arrive.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Expected {
    pub(super) topic: String,
    /// `None` accepts any partition.
    pub(super) partition: Option<i32>,
    key: Option<Bytes>,
    value: Option<Bytes>,
    headers: Vec<(String, Option<Bytes>)>,
    /// `None` expects the commit time.
    pub(super) timestamp_ms: Option<i64>,
}

/// Text, or Base64 for bytes that are not UTF-8.
#[derive(Clone, Debug, Deserialize)]
#[serde(untagged)]
enum Bytes {
    Text(String),
    Encoded { base64: String },
}

impl Bytes {
    fn decode(&self) -> Vec<u8> {
        match self {
            Self::Text(text) => text.clone().into_bytes(),
            Self::Encoded { base64 } => BASE64_STANDARD.decode(base64).expect("the recorder wrote base64"),
        }
    }
}

impl Expected {
    pub(super) fn key(&self) -> Option<Vec<u8>> {
        self.key.as_ref().map(Bytes::decode)
    }

    pub(super) fn value(&self) -> Option<Vec<u8>> {
        self.value.as_ref().map(Bytes::decode)
    }

    pub(super) fn headers(&self) -> Vec<Header> {
        self.headers.iter().map(|(name, value)| (name.clone(), value.as_ref().map(Bytes::decode))).collect()
    }

    /// Converts the expectation to a received record, so that both are displayed alike.
    pub(super) fn as_received(&self) -> Received {
        Received {
            topic: self.topic.clone(),
            partition: self.partition.unwrap_or(-1),
            offset: -1,
            key: self.key(),
            value: self.value(),
            headers: self.headers(),
            timestamp_ms: self.timestamp_ms,
        }
    }
}

impl Case {
    /// Reads all cases in file order, and gives each a unique prefix.
    pub(super) fn read_all() -> Outcome<Vec<Self>> {
        static READS: AtomicUsize = AtomicUsize::new(0);
        let lines = lines()?;
        let read = READS.fetch_add(1, Ordering::Relaxed);
        let prefix = |index: usize| format!("parity{}r{read}c{index:05}", std::process::id());
        let cases = lines.iter().enumerate().map(|(index, line)| Self::parse(line, prefix(index)));
        let mut cases = cases.collect::<Outcome<Vec<_>>>()?;
        reassign_shared_records(&mut cases);
        Ok(cases)
    }

    /// Whether one of the case's statements contains the record's id.
    fn writes(&self, record: &Expected) -> bool {
        let record = record.as_received();
        record.id().is_some_and(|id| self.dml.iter().any(|statement| statement.contains(&literal(id))))
    }

    fn parse(line: &str, prefix: String) -> Outcome<Self> {
        let mut case: Self = serde_json::from_str(&line.replace("{p}", &prefix))
            .map_err(|error| format!("{error} in the case {line}"))?;
        if case.ours_expected.is_none() && (case.debezium_died.is_some() || case.ours.is_some()) {
            return Err(format!("the case {} lacks ours_expected", case.name).into());
        }
        (case.prefix, case.line) = (prefix, line.to_owned());
        if let Some(difference) = difference_of(&case.name) {
            case.expect(difference);
        }
        case.expect_own_keys();
        Ok(case)
    }

    /// A refusal names a router option only if the file has it, and otherwise walpost's own key for that column.
    fn expect_own_keys(&mut self) {
        let Some(words) = self.ours_expected.as_mut().and_then(|ours| ours.refuses_start.as_mut()) else { return };
        for (option, key) in OWN_KEYS {
            if self.router.contains_key(option) {
                continue;
            }
            for word in words.iter_mut() {
                *word = word.replace(option, key);
            }
        }
    }

    /// Replaces the recorded expectation with what walpost is known to do instead.
    fn expect(&mut self, difference: Difference) {
        let is_key_update = |record: &Expected| record.headers.iter().any(|(name, _)| name == "__debezium.oldkey");
        let mut records = self.expected().to_vec();
        let (mut refuses_start, mut stops) = (None, None);
        match difference {
            Difference::ValuesDiffer => return,
            Difference::RefusesStart(values) => {
                records.clear();
                refuses_start = Some(values.iter().map(|&value| value.to_owned()).collect());
            }
            Difference::OmitsRecord(id) => records.retain(|record| record.as_received().id() != Some(id)),
            Difference::OmitsKeyUpdates => records.retain(|record| !is_key_update(record)),
            Difference::StopsAtKeyUpdate => {
                records.truncate(records.iter().position(is_key_update).unwrap());
                stops = Some(vec!["table.op.invalid.behavior".to_owned()]);
            }
        }
        assert!(records.len() < self.expected().len(), "{difference:?} changes nothing in {}", self.name);
        self.ours_expected = Some(Ours { records, refuses_start, stops, ..Ours::default() });
    }

    /// Returns the records that must arrive.
    pub(super) fn expected(&self) -> &[Expected] {
        self.ours_expected.as_ref().map_or(&self.debezium_records, |ours| &ours.records)
    }

    pub(super) fn ours(&self) -> Option<&Ours> {
        self.ours_expected.as_ref()
    }

    /// Whether the members of JSON objects may come in any order.
    pub(super) fn is_loose(&self) -> bool {
        self.loose.is_some()
    }

    /// Whether the case alters a default or an enum. These come from the catalog and not from the WAL, so the bytes of
    /// earlier rows depend on when the relay reads the catalog.
    pub(super) fn alters_catalog_details(&self) -> bool {
        let alters = |statement: &String| {
            ["set default", "drop default", "add value"].iter().any(|words| statement.to_lowercase().contains(words))
        };
        self.dml.iter().any(alters)
    }

    /// Returns the publication's `FOR` clause. A case may omit the keywords before its tables.
    pub(super) fn published(&self) -> String {
        let clause = self.publication_for.as_deref().unwrap_or(&self.table).trim();
        match clause.split_whitespace().next().unwrap_or_default().to_lowercase().as_str() {
            "for" => clause.to_owned(),
            "table" | "tables" | "all" => format!("FOR {clause}"),
            _ => format!("FOR TABLE {clause}"),
        }
    }

    /// Whether a server with this `server_version_num` supports the case's tables and publications.
    pub(super) fn is_possible_on(&self, version: i32) -> bool {
        let published = self.publication_for.iter();
        let has = |text: &str| self.ddl.iter().chain(published.clone()).any(|sql| sql.contains(text));
        version >= 150_000 || !SINCE_15.iter().any(|text| has(text))
    }

    /// Whether the case can share a relay with others.
    ///
    /// It cannot if it publishes more than its own table or uses unprefixed topics. It also cannot if it would disturb
    /// the others: by stopping the relay, by altering a table that a restarted relay needs, by having rows from before
    /// the slot, or by causing retries.
    pub(super) fn can_share_relay(&self) -> bool {
        let is_own = |record: &Expected| record.topic.starts_with(&self.prefix);
        self.publication_for.is_none()
            && !self.dml.iter().any(|statement| statement.starts_with("alter table"))
            && !self.ddl.iter().any(|statement| statement.starts_with("insert"))
            && !(self.has_bad_rows() && self.broker_may_reject())
            && self.router.get("table.op.invalid.behavior").is_none_or(|to| !to.eq_ignore_ascii_case("fatal"))
            && self.expected().iter().chain(&self.debezium_records).all(is_own)
    }

    /// Whether the case expects a dead letter.
    pub(super) fn has_bad_rows(&self) -> bool {
        self.ours_expected.as_ref().is_some_and(|ours| !ours.dead_letters.is_empty())
    }

    /// Whether the rows set a timestamp or partition that the broker may reject. Other in-flight rows are then resent.
    fn broker_may_reject(&self) -> bool {
        let placement = self.router.get("table.fields.additional.placement");
        self.router.contains_key("table.field.event.timestamp")
            || placement.is_some_and(|list| list.contains(":partition"))
    }

    /// Returns the same case with the prefix for its index in a batch.
    pub(super) fn with_batch_prefix(&self, worker: usize, index: usize) -> Outcome<Self> {
        Self::parse(&self.line, batch_prefix(worker, index, self.partitions.unwrap_or(PARTITIONS)))
    }

    /// Returns the number of partitions of a topic.
    pub(super) fn partitions(&self, topic: &str) -> i32 {
        self.partitions.filter(|_| topic.ends_with(".order")).unwrap_or(PARTITIONS)
    }

    /// Returns the tables to configure as outboxes: the connector's include list, or else the tables published by name.
    pub(super) fn outboxes(&self) -> Vec<&str> {
        let is_name =
            |text: &&str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.'));
        let lists = [self.connector.get(INCLUDED), self.publication_for.as_ref()];
        let names = |list: &'_ String| list.split(',').map(str::trim).all(|name| is_name(&name));
        let list = lists.into_iter().flatten().find(|list| names(list)).unwrap_or(&self.table);
        list.split(',').map(str::trim).collect()
    }

    /// Returns the Connect and connector options, except those that `walpost import` replaces or omits.
    pub(super) fn connect(&self) -> Options {
        let own = [("topic.prefix", self.prefix.as_str()), ("extended.headers.enabled", "false")];
        let own = own.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let key = converter("key.converter", &self.key_converter);
        let value = converter("value.converter", &self.value_converter);
        let header =
            self.header_converter.iter().flat_map(|specification| converter("header.converter", specification));
        own.into_iter()
            .chain(key)
            .chain(value)
            .chain(header)
            .chain(self.connector.clone())
            .filter(|(name, _)| is_option(name))
            .collect()
    }
}

/// Returns the lines of all case files.
fn lines() -> Outcome<Vec<String>> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/conformance");
    let entries = fs::read_dir(&directory)?.map(|entry| Ok(entry?.path())).collect::<Outcome<Vec<PathBuf>>>()?;
    let mut files: Vec<_> =
        entries.into_iter().filter(|path| path.extension().is_some_and(|end| end == "jsonl")).collect();
    files.sort();
    let texts = files.iter().map(fs::read_to_string).collect::<Result<Vec<_>, _>>()?;
    Ok(texts.iter().flat_map(|text| text.lines()).map(str::to_owned).collect())
}

/// Whether a connector option is passed on to walpost.
fn is_option(name: &str) -> bool {
    let entry = options::find(options::CONNECTOR, name);
    name != INCLUDED && !entry.is_some_and(|entry| matches!(entry.fate, Support::Needless | Support::Better))
}

/// Returns an id as an SQL literal.
pub(super) fn literal(id: &str) -> String {
    format!("'{id}'")
}

/// Moves each record of the [`SHARED`] topic to the expectation of the case that wrote it.
fn reassign_shared_records(cases: &mut [Case]) {
    let (topic, reader, writer) = SHARED;
    let mut strays = Vec::new();
    for case in cases.iter_mut().filter(|case| case.name == reader) {
        let records = std::mem::take(&mut case.debezium_records).into_iter();
        let (foreign, own) = records.partition(|record| record.topic == topic && !case.writes(record));
        (strays, case.debezium_records) = (foreign, own);
    }
    for case in cases.iter_mut().filter(|case| case.name == writer) {
        assert!(
            !strays.is_empty() && strays.iter().all(|stray| case.writes(stray)),
            "{strays:?} were not written by {writer}"
        );
        case.debezium_records.append(&mut strays);
    }
    assert!(strays.is_empty(), "no case wrote {strays:?}");
}

/// Splits a specification such as `JsonConverter schemas.enable=false` into its options.
fn converter(option: &str, specification: &str) -> Vec<(String, String)> {
    let mut words = specification.split_whitespace();
    let class = (option.to_owned(), words.next().unwrap_or_default().to_owned());
    let pairs = words.filter_map(|word| word.split_once('='));
    let options = pairs.map(|(name, value)| (format!("{option}.{name}"), value.to_owned()));
    std::iter::once(class).chain(options).collect()
}
