//! Validates the raw values and converts them to [`Settings`]. Every check runs even if an earlier one failed, so that
//! one run reports all errors.
//!
//! The larger sections have their own modules. This module has the shared helpers and the small sections.

mod checkpoint;
mod dead_letter;
mod destination;
mod events;
mod filters;
mod iam;
mod json_fields;
mod named_headers;
mod outbox;
mod poll;
mod protection;
mod registry;
mod retention;
mod router_options;
mod shape;
mod source;
mod templates;

use crate::config::description::StoredKeys;
use std::time::Duration;
use walpost_core::codes::Code;

pub(crate) use source::password_of;

use super::adapters::{Issue, Validation};
use super::{Http, HttpToken, KafkaSettings, Log, Retry, Settings, Sink, adapters, files};
use crate::config::characters;
use crate::config::environment::Environment;
use crate::config::field::Field;
use crate::config::finding::Findings;
use crate::config::problems::{conflict, missing_key, out_of_range};
use crate::config::raw;
use crate::config::table_name::MAX_NAME_BYTES;
use crate::config::value::{Millis, Property, Text};
use crate::config::{Omitted, Purpose, log_filter, spelling};
use crate::destinations::SinkType;
use walpost_core::codes;
use walpost_core::problem::Reason;
use walpost_core::util::topic_name;

/// The upper bound for durations: one year.
const MAX_MILLIS: u64 = 366 * 24 * 3600 * 1000;

/// Validates and converts the file. Returns `None` only after recording at least one error.
pub(in crate::config) fn from_file(
    file: &raw::File,
    purpose: Purpose,
    omitted: &Omitted,
    env: &dyn Environment,
    findings: &mut Findings,
) -> Option<Settings> {
    let mut conversion = Conversion { purpose, omitted, env, findings };
    let slot = conversion.slot(&file.source.slot);
    let name = conversion.name(&file.relay.name, &file.source.slot.value.value);
    let source = conversion.source(&file.source, slot, name.as_deref());
    let keys = conversion.keys(file);
    let outboxes = conversion.outboxes(file, &keys);
    let limits = conversion.limits(&file.limits);
    let topic_limits = conversion.topic_limits(&file.limits);
    let guard = conversion.guard(file);
    conversion.on_slot_lost(file);
    let mut sink = conversion.sink(file);
    if let (Some(Sink::Destination(destination)), Some(outboxes)) = (&mut sink, &outboxes) {
        conversion.name_headers(file, outboxes, destination);
    }
    let retention = conversion.retention(file, keys.archive);
    let dead_letter = conversion.dead_letter(file, sink.as_ref());
    let checkpoint = conversion.checkpoint(file, sink.as_ref(), name.as_deref());
    conversion.reject_postgres_dlq_with_transactions(file);
    let retry = conversion.retry(file);
    let reconcile = conversion.reconcile(file);
    let mut poll = conversion.poll(file, limits.zip(retry).zip(dead_letter.as_ref()).map(|((a, b), c)| (a, b, c)));
    if let (Some(poll), Some(Sink::Destination(destination))) = (&mut poll, &sink) {
        poll::extend_claims(poll, destination);
    }
    let is_polling = file.source.mode.value == raw::poll::Mode::Poll;
    let stop_timeout = conversion.millis(&file.stop.timeout_ms, 0, MAX_MILLIS);
    let http = conversion.http(&file.http);
    let log = conversion.log(&file.log);
    let accepted_warnings = conversion.accepted_warnings(&file.relay);
    let settings = Settings {
        name: name?,
        source: source?,
        outboxes: outboxes?,
        is_polling,
        accepted_warnings,
        stored_keys: StoredKeys::default(),
        description: None,
        poll: poll?,
        checkpoint: checkpoint?,
        sink: sink?,
        omitted: omitted.clone(),
        dead_letter: dead_letter?,
        retention: retention?,
        limits: limits?,
        topic_limits,
        guard: guard?,
        retry: retry?,
        reconcile: reconcile?,
        stop_timeout: stop_timeout?,
        http: http?,
        log: log?,
    };
    conversion.reject_unusable_topic_limits(file, &settings);
    if is_polling {
        conversion.reject_changing_columns(file, settings.all_outboxes(), &settings.poll);
    }
    Some(settings)
}

/// The context shared by all checks. A check that records an error returns `None`.
struct Conversion<'a> {
    purpose: Purpose,
    omitted: &'a Omitted,
    env: &'a dyn Environment,
    findings: &'a mut Findings,
}

impl Conversion<'_> {
    fn accepted_warnings(&mut self, relay: &raw::Relay) -> Vec<Code> {
        const LEAKS: [Code; 3] =
            [codes::CONFIG_SECRET_EXPOSED, codes::REDACTION_INCOMPLETE, codes::REDACTION_UNMATCHED];
        let key = &relay.accepted_warnings;
        let mut accepted = Vec::new();
        for name in key.value.iter().flat_map(|names| &names.0) {
            match codes::find(name).map(|entry| entry.code) {
                Some(code) if LEAKS.contains(&code) => {
                    self.error(
                        key,
                        conflict(format!("{name} warns of a leak, which cannot be accepted")).hint("fix its cause"),
                    );
                }
                Some(code) => accepted.push(code),
                None => {
                    let hint = "write the code as a warning prints it in brackets, such as \"topic_min_insync_one\"";
                    self.error(key, out_of_range(format!("{name:?} is not a code")).hint(hint));
                }
            }
        }
        accepted
    }

    fn error<T>(&mut self, field: &Field<T>, reason: impl Into<Reason>) {
        self.findings.error(&field.key, field.place, reason);
    }

    fn warn<T>(&mut self, field: &Field<T>, reason: impl Into<Reason>) {
        self.findings.warn(&field.key, field.place, reason);
    }

    fn name(&mut self, field: &Field<Option<Text>>, slot: &str) -> Option<String> {
        let Some(name) = &field.value else { return Some(slot.to_owned()) };
        let name = &name.value;
        if topic_name::broken_rule(name).is_none() {
            return Some(name.clone());
        }
        let reason =
            format!("{name:?} is not a valid relay name; use 1 to {MAX_NAME_BYTES} letters, digits, `.`, `_` or `-`");
        self.error(field, reason);
        None
    }

    fn sink(&mut self, file: &raw::File) -> Option<Sink> {
        let sink = &file.sink;
        let destination = self.destination(file);
        match sink.r#type.value {
            // The invalid or misspelled key has already been reported.
            None if self.findings.has_error_for(&sink.r#type.key) || self.findings.has_error_for("sink") => None,
            None => {
                let reason = missing_key("the sink type is missing")
                    .hint("set type = \"kafka\" under [sink], or another type from `walpost man --read destinations`");
                self.findings.error(&sink.r#type.key, sink.place, reason);
                None
            }
            Some(SinkType::Kafka) => {
                let kafka = self.kafka(sink, &file.limits).and_then(|kafka| self.topic_creation(kafka, file));
                kafka.map(|kafka| adapters::with_redating(kafka, !sink.keep_timestamps.value)).map(Sink::Kafka)
            }
            Some(kind) if sink.kafka.is_set() || sink.topic_creation.is_set() => {
                let reason = conflict(format!("this section does not apply to the {:?} sink", kind.word()))
                    .hint("remove it, or set type = \"kafka\"");
                self.error(if sink.kafka.is_set() { &sink.kafka } else { &sink.topic_creation }, reason);
                None
            }
            Some(SinkType::Stdout) => Some(Sink::Stdout),
            Some(SinkType::Null) => Some(Sink::Null),
            Some(SinkType::Other(_)) => destination.map(Sink::Destination),
        }
    }

    fn kafka(&mut self, sink: &raw::Sink, limits: &raw::Limits) -> Option<KafkaSettings> {
        let properties = &sink.kafka.value.0;
        let count = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        let (records, bytes) = (count(limits.in_flight_records.value), count(limits.in_flight_bytes.value.0));
        let mut validation = adapters::kafka(pairs(properties), records, bytes);
        // A property whose reference cannot be expanded is left out, and must not also be reported as missing.
        if let Err(errors) = &mut validation
            && self.findings.has_error_under(&format!("{}.\"sasl.oauthbearer.", sink.kafka.key))
        {
            errors.retain(|issue| !issue.key.as_ref().is_some_and(|name| name.starts_with("sasl.")));
        }
        let place = sink.kafka.place.or(sink.r#type.place);
        files::check_kafka_tls(&sink.kafka, self.env, self.findings);
        let settings = self.record(validation, &Field { value: (), key: sink.kafka.key.clone(), place }, properties);
        settings.map(|settings| super::rotation::apply_to_kafka(properties, settings))
    }

    fn topic_creation(&mut self, kafka: KafkaSettings, file: &raw::File) -> Option<KafkaSettings> {
        let field = &file.sink.topic_creation;
        if !field.is_set() {
            return Some(kafka);
        }
        let reserved = [&file.checkpoint.topic, &file.dead_letter.topic].map(|topic| topic.value.value.clone());
        self.record(adapters::topic_creation(kafka, pairs(&field.value.0), reserved.into()), field, &field.value.0)
    }

    fn topic(&mut self, field: &Field<Text>) -> Option<String> {
        let name = &field.value.value;
        let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
        if (1..=249).contains(&name.len()) && name != "." && name != ".." && name.bytes().all(is_legal) {
            return Some(name.clone());
        }
        let reason = format!("{name:?} is not a valid topic name; {}", topic_name::REMEDY);
        self.error(field, reason);
        None
    }

    fn retry(&mut self, file: &raw::File) -> Option<Retry> {
        let retry = &file.retry;
        let limits = self.retry_limits(file);
        let initial = self.millis(&retry.initial_ms, 1, MAX_MILLIS);
        let max = self.millis(&retry.max_ms, 1, MAX_MILLIS);
        let (initial, max) = (initial?, max?);
        if self.findings.has_error_for(&retry.initial_ms.key) || self.findings.has_error_for(&retry.max_ms.key) {
            return None;
        }
        if initial > max {
            let (initial, max) = (retry.initial_ms.value.0, retry.max_ms.value.0);
            let field = if retry.max_ms.is_set() { &retry.max_ms } else { &retry.initial_ms };
            self.error(
                field,
                conflict(format!("retry.initial_ms ({initial} ms) exceeds retry.max_ms ({max} ms)"))
                    .hint("lower initial_ms or raise max_ms"),
            );
            return None;
        }
        Some(Retry { initial, max, limits })
    }

    fn http(&mut self, http: &raw::Http) -> Option<Http> {
        let stalled_after = self.millis(&http.stalled_after_ms, 1000, MAX_MILLIS);
        let listen = match http.listen.value.value.trim() {
            text if text.is_empty() || text.eq_ignore_ascii_case("off") => Some(None),
            text => match spelling::listen_address(text) {
                Some(address) => Some(Some(address)),
                None => {
                    self.error(
                        &http.listen,
                        format!(
                            "{text:?} is not an IP address with a port; use \"127.0.0.1:9464\", \"[::1]:9464\", \
                             \":9464\" for all interfaces, or \"off\""
                        ),
                    );
                    None
                }
            },
        };
        let token = self.http_token(&http.token);
        let is_forwarded_from_loopback = http.forwarded_from_loopback.value;
        Some(Http { listen: listen?, stalled_after: stalled_after?, token: token?, is_forwarded_from_loopback })
    }

    fn http_token(&mut self, field: &Field<Option<Text>>) -> Option<Option<HttpToken>> {
        let token = field.value.as_ref().map(|text| HttpToken::new(&text.value));
        token.transpose().map_err(|reason| self.error(field, reason)).ok()
    }

    fn log(&mut self, log: &raw::Log) -> Option<Log> {
        let variable = self.env.variable(log_filter::VARIABLE).filter(|filter| !filter.is_empty());
        let variable = variable.as_deref().map(spelling::log_filter);
        let level = spelling::log_filter(&log.level.value.value);
        if let Some(Err(reason)) = variable.as_deref().map(log_filter::check) {
            self.findings.error(log_filter::VARIABLE, None, reason);
            return None;
        }
        if let Err(reason) = log_filter::check(&level) {
            self.error(&log.level, reason);
            return None;
        }
        let filter = variable.unwrap_or(level);
        Some(Log { format: log.format.value, style: log.style.value, filter, has_event_keys: log.event_keys.value })
    }

    fn millis(&mut self, field: &Field<Millis>, min: u64, max: u64) -> Option<Duration> {
        let Millis(millis) = field.value;
        if (min..=max).contains(&millis) {
            return Some(field.value.into());
        }
        self.error(
            field,
            out_of_range(format!("{millis} is out of range")).hint(format!("use {min} to {max} milliseconds")),
        );
        None
    }

    /// Like [`millis`](Self::millis), for a key without a default.
    fn optional_millis(&mut self, field: &Field<Option<Millis>>, min: u64) -> Option<Duration> {
        let field = Field { value: field.value?, key: field.key.clone(), place: field.place };
        self.millis(&field, min, MAX_MILLIS)
    }

    fn at_least_one(&mut self, field: &Field<u64>) -> Option<u64> {
        if field.value == 0 {
            self.error(field, out_of_range("the value must be at least 1"));
            return None;
        }
        Some(field.value)
    }

    /// Records the errors and warnings from an adapter and returns its settings. Each finding points at its option if
    /// the file sets that option, and at the section otherwise.
    fn record<T, F>(&mut self, validation: Validation<T>, section: &Field<F>, properties: &[Property]) -> Option<T> {
        let locate = |issue: &Issue| {
            let Some(name) = &issue.key else { return (section.key.clone(), section.place) };
            let property = properties.iter().find(|property| property.name == *name);
            (format!("{}.\"{name}\"", section.key), property.map_or(section.place, |property| property.place))
        };
        match validation {
            Ok((settings, warnings)) => {
                for issue in warnings {
                    let (key, place) = locate(&issue);
                    self.findings.warn(key, place, issue.reason);
                }
                Some(settings)
            }
            Err(errors) => {
                for issue in errors {
                    let (key, place) = locate(&issue);
                    let property = properties.iter().find(|property| Some(&property.name) == issue.key.as_ref());
                    let mut problem = issue.reason.or_code(codes::CONFIG_INVALID_VALUE);
                    if let Some(padding) = property.and_then(|property| characters::surroundings(&property.value)) {
                        problem = problem.also(format!("note that the value {padding}"));
                    }
                    self.findings.error(key, place, problem);
                }
                None
            }
        }
    }
}

fn pairs(properties: &[Property]) -> impl Iterator<Item = (&str, &str)> {
    properties.iter().map(|property| (property.name.as_str(), property.value.as_str()))
}
