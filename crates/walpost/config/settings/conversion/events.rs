//! Validates the sections that define an outbox's pipeline, and the key files.

use std::path::Path;

use walpost_core::codes;
use walpost_core::diagnostics::label::EventLabel;
use walpost_core::problem::Problem;
use walpost_core::problem::subject::Subject;
use walpost_core::router::json_field::Source;
use walpost_core::router::outbox::Outbox;
use walpost_core::router::{Input, Router, Target};
use walpost_events::cloudevents::CloudEvents;
use walpost_events::contract::{Contracts, Validation};
use walpost_events::redact::{self, Redactor};
use walpost_events::{Key, Pipeline};

use super::Conversion;
use crate::config::field::Field;
use crate::config::finding::Place;
use crate::config::problems::{conflict, missing_key};
use crate::config::raw::File;
use crate::config::raw::events::{self as raw, Action, ContentMode, OnMissingContract, Steps};
use crate::config::value::Text;
use crate::config::{contract_files, key_file};
use crate::registry::Registry;

/// The keys that the configuration names.
pub(super) struct Keys {
    encryption: Option<Key>,
    hash: Option<Key>,
    pub(super) archive: Option<Key>,
}

/// What a pipeline depends on besides its own sections.
pub(super) struct Context<'a> {
    pub(super) file: &'a File,
    pub(super) keys: &'a Keys,
    pub(super) router: &'a Router,
    pub(super) time_column: Option<&'a str>,
}

impl Conversion<'_> {
    pub(super) fn keys(&mut self, file: &File) -> Keys {
        let raw::Redaction { encryption_key_file, hash_key_file, .. } = &file.redaction;
        let [encryption, hash, archive] =
            [encryption_key_file, hash_key_file, &file.retention.archive_key_file].map(|field| self.key(field));
        // Hashing a chosen text would otherwise reveal a derived encryption key.
        if encryption.iter().chain(&archive).any(|key| hash.as_ref().is_some_and(|hash| hash.is_same_secret(key))) {
            let reason =
                conflict("the hash key is also an encryption key").hint("create another with: openssl rand -base64 32");
            self.error(hash_key_file, reason);
        }
        Keys { encryption, hash, archive }
    }

    fn key(&mut self, field: &Field<Option<Text>>) -> Option<Key> {
        let path = Path::new(&field.value.as_ref().filter(|_| self.purpose.routes_rows())?.value);
        if self.env.is_readable_by_all(path) {
            let file = path.display();
            self.warn(
                field,
                Problem::new(codes::CONFIG_SECRET_EXPOSED, format!("{file} is world-readable"))
                    .hint(format!("run `chmod 600 {file}`")),
            );
        }
        key_file::read(path, self.env).map_err(|reason| self.error(field, reason)).ok()
    }

    /// Returns an outbox's pipeline. A step whose section has an error is left out, and the error is recorded.
    pub(super) fn pipeline(&mut self, steps: &Steps, context: Context<'_>) -> Pipeline<Registry> {
        let mut pipeline = Pipeline::new(context.router.mapping().type_column.clone());
        let contract = steps.contract.as_ref().filter(|_| self.purpose.routes_rows());
        pipeline.validation = contract.and_then(|section| self.validation(section, context.router));
        pipeline.redactor =
            (!steps.redact.is_empty()).then(|| self.redactor(&steps.redact, &context, pipeline.validation.as_ref()));
        pipeline.encoding = steps.registry.as_ref().and_then(|section| self.encoding(section));
        if let Some(section) = steps.registry.as_ref().filter(|_| context.router.wraps_json()) {
            let reason = conflict("JsonConverter would quote or wrap the payload before it is encoded")
                .hint("remove \"value.converter\" from [outbox.connect]");
            self.error(&section.url, reason);
        }
        if let Some(section) = &steps.cloudevents {
            let is_structured = section.mode.value == ContentMode::Structured;
            if is_structured && steps.registry.is_some() {
                let reason = conflict("a registry's deserializers cannot read a value inside a structured CloudEvent")
                    .hint("set mode = \"binary\"");
                self.error(&section.mode, reason);
            }
            let mapping = context.router.mapping();
            let constants = mapping.constant_headers.iter().map(|(name, _)| name);
            for name in constants.chain(mapping.shape.headers.iter().map(|(name, _)| name)) {
                if ["ce_specversion", "ce_id", "ce_source", "ce_type", "ce_time"].contains(&name.as_str()) {
                    let reason =
                        conflict(format!("walpost sets {name} itself")).hint("remove it from the outbox's headers");
                    self.error(&section.mode, reason);
                }
            }
            if is_structured && let Some(name) = mapping.shape.position_headers().find(|name| name.starts_with("ce_")) {
                let reason =
                    conflict(format!("{name} would put the position into the value, which a replay cannot do"))
                        .hint("give the header a name without ce_, or set mode = \"binary\"");
                self.error(&section.mode, reason);
            }
            let source =
                section.source.value.as_ref().map_or_else(|| default_source(context), |text| text.value.clone());
            let step = CloudEvents::new(&source, is_structured);
            pipeline.cloudevents = step.map_err(|reason| self.error(&section.source, reason)).ok();
        }
        pipeline
    }

    /// Returns the value of a required key, or records an error at its section.
    pub(super) fn required<'f, T>(&mut self, field: &'f Field<Option<T>>, section: Option<Place>) -> Option<&'f T> {
        if field.value.is_none() && !self.findings.has_error_for(&field.key) {
            self.findings.error(&field.key, section, missing_key("the key is missing").hint("add it to this section"));
        }
        field.value.as_ref()
    }

    fn validation(&mut self, section: &raw::Contract, router: &Router) -> Option<Validation> {
        let directory = Path::new(&self.required(&section.directory, section.place)?.value);
        let files = contract_files::read(directory).map_err(|reason| self.error(&section.directory, reason)).ok()?;
        let contracts = Contracts::compile(&files).map_err(|problems| {
            for problem in problems {
                let path = directory.join(&problem.file).display().to_string();
                self.error(&section.directory, problem.problem.clone().about(Subject::other(path)));
            }
        });
        let mut validation = Validation::new(contracts.ok()?);
        let column = self.column(&section.version_column);
        if let Some(column) = column.or_else(|| router.mapping().schema_version_column.clone()) {
            (validation.version_column, validation.requires_version) = (column, section.version_column.is_set());
        }
        validation.allows_missing_schema = section.on_missing_schema.value == OnMissingContract::Publish;
        Some(validation)
    }

    fn redactor(&mut self, rules: &[raw::Redact], context: &Context<'_>, validation: Option<&Validation>) -> Redactor {
        let (mut paths, mut headers) = (Vec::new(), Vec::new());
        for rule in rules {
            let action = self.action(rule, context);
            match (&rule.path.value, &rule.header.value) {
                (Some(path), None) => {
                    let path = path.value.parse().map_err(|reason: String| self.error(&rule.path, reason));
                    if let Some(problem) = path.as_ref().ok().and_then(|path| unknown_path(path, validation?)) {
                        self.warn(&rule.path, Problem::new(codes::REDACTION_UNMATCHED, problem).hint("check the path"));
                    }
                    paths.extend(path.ok().zip(action));
                }
                (None, Some(_)) => headers.extend(self.redacted_header(&rule.header, context.router).zip(action)),
                (Some(_), Some(_)) => {
                    self.error(&rule.header, conflict("a rule has either path or header").hint("write two rules"));
                }
                (None, None) if self.findings.has_error_for(&rule.header.key) => {}
                (None, None) => drop(self.required(&rule.path, rule.place)),
            }
        }
        if let Some(rule) = rules.iter().find(|rule| rule.path.is_set()) {
            self.check_envelope(rule, context);
        }
        Redactor::new(paths, headers)
    }

    /// Warns about the columns that are published beside the payload, unless they identify the event.
    fn check_envelope(&mut self, rule: &raw::Redact, Context { router, time_column, .. }: &Context<'_>) {
        let mapping = router.mapping();
        let times = Vec::from_iter(time_column.iter().copied().chain(mapping.timestamp_column.as_deref()));
        let known = [
            &mapping.id_column,
            &mapping.key_column,
            &mapping.route_column,
            &mapping.payload_column,
            &router.mapping().type_column,
        ];
        let placements = mapping.placements.iter();
        let enveloped = placements.filter(|placed| matches!(placed.target, Target::Envelope(_)));
        let mut columns = Vec::from_iter(enveloped.map(|placed| placed.column.as_str()));
        for name in router.mapping().shape.body_names() {
            // A JSON field of the payload is redacted with it.
            if router.source(name).column() != Some(&mapping.payload_column) && !times.contains(&name) {
                columns.push(name);
            }
        }
        for column in columns {
            if known.iter().all(|known| *known != column) && !EventLabel::shows(column) {
                let reason = Problem::new(
                    codes::REDACTION_INCOMPLETE,
                    format!("paths search only the payload, so the column {column:?} goes into the envelope as it is"),
                )
                .hint("if it can hold personal data, publish it as a header with its own rule");
                self.warn(&rule.path, reason);
            }
        }
    }

    /// Warns if a table has its own outbox, which lacks a rule of a pattern that the table matches.
    pub(super) fn check_rules_of_patterns(&mut self, file: &File, outboxes: &[Outbox]) {
        let targets = |steps: &Steps| -> Vec<String> {
            let texts = steps.redact.iter().filter_map(|rule| rule.path.value.as_ref().or(rule.header.value.as_ref()));
            texts.map(|text| text.value.clone()).collect()
        };
        for (index, own) in outboxes.iter().enumerate().filter(|(_, outbox)| outbox.input() == Input::Table) {
            let pattern = outboxes.iter().position(|other| other.matches(&own.table.schema, &own.table.table));
            let Some(pattern) = pattern else { continue };
            let own_targets = targets(&file.steps[index]);
            let mut missing = targets(&file.steps[pattern]);
            missing.retain(|target| !own_targets.contains(target));
            if !missing.is_empty() {
                let reason = Problem::new(
                    codes::REDACTION_INCOMPLETE,
                    format!(
                        "this table does not inherit the rules of the pattern {}, so {} is published without redaction",
                        outboxes[pattern].table,
                        missing.join(", ")
                    ),
                )
                .hint("repeat those rules here");
                self.warn(&file.outboxes[index].table, reason);
            }
        }
    }

    fn action(&mut self, rule: &raw::Redact, Context { file, keys, .. }: &Context<'_>) -> Option<redact::Action> {
        let (key, field, action): (_, _, fn(Key) -> _) = match self.required(&rule.action, rule.place)? {
            Action::Drop => return Some(redact::Action::Drop),
            Action::Mask => return Some(redact::Action::Mask),
            Action::Hash => (&keys.hash, &file.redaction.hash_key_file, redact::Action::Hash),
            Action::Encrypt => (&keys.encryption, &file.redaction.encryption_key_file, redact::Action::Encrypt),
        };
        if !field.is_set() {
            self.error(&rule.action, missing_key("this action needs a key").hint(format!("set {}", field.key)));
        }
        // Without its key, a rule must still hide the value from `dlq show`.
        Some(key.clone().map_or(redact::Action::Mask, action))
    }

    /// Rejects a header whose value is also published or logged elsewhere, and warns about one that no row can have.
    fn redacted_header(&mut self, field: &Field<Option<Text>>, router: &Router) -> Option<String> {
        let (name, options) = (self.column(field)?, router.mapping());
        let identifying = [&options.id_column, &options.key_column, &options.route_column];
        let placements = &options.placements;
        let shape = &router.mapping().shape;
        let is_header =
            |target: &Target| matches!(target, Target::Header(header) if header.eq_ignore_ascii_case(&name));
        let mut sources =
            Vec::from_iter(placements.iter().find(|placed| is_header(&placed.target)).map(|placed| &placed.column));
        if let Some((_, template)) = shape.headers.iter().find(|(header, _)| header.eq_ignore_ascii_case(&name)) {
            sources.extend(template.placeholders().map(|placeholder| &placeholder.name));
        }
        let mut published = shape.names();
        published.extend(placements.iter().map(|placed| placed.column.as_str()));
        let is_identifying = sources
            .iter()
            .any(|column| EventLabel::shows(column) || identifying.iter().any(|other| overlap(router, other, column)));
        // Another copy of the header's column would not be redacted.
        let is_copied = |column: &&String| {
            let copies = published.iter().filter(|other| overlap(router, other, column));
            copies.count() > sources.iter().filter(|source| *source == column).count()
        };
        let is_of_trace = ["traceparent", "tracestate", "baggage"].iter().any(|own| own.eq_ignore_ascii_case(&name));
        let trace_column = router.mapping().trace_column.as_ref().filter(|_| is_of_trace);
        let headers_column = router.mapping().headers_column.as_ref();
        let copied = sources.iter().copied().chain(headers_column).chain(trace_column).find(is_copied);
        let is_member = |column: &&String| match router.source(column) {
            Source::Json(field) => headers_column == Some(&field.column),
            _ => false,
        };
        let is_filtered = |column: &str| options.filters.iter().any(|filter| filter.name == column);
        if is_identifying || EventLabel::shows(&name) || name.eq_ignore_ascii_case("id") {
            let reason = conflict(format!(
                "the header {name:?} cannot be redacted, because its value identifies the event in records and logs"
            ))
            .hint("keep personal data out of it");
            self.error(field, reason);
        } else if let Some(column) = sources.iter().find(|column| is_in_body(router, column)) {
            let reason = conflict(format!("{column:?} supplies this header, and is a part of the payload"))
                .hint("remove the header, and redact that path");
            self.error(field, reason);
        } else if let Some(column) = sources.iter().copied().find(is_member) {
            let reason = conflict(format!(
                "{column:?} supplies this header, and headers_column publishes the same member without redaction"
            ))
            .hint("remove this header, and write the rule for the member's own name");
            self.error(field, reason);
        } else if let Some(column) = sources.iter().find(|column| is_filtered(column)) {
            let reason =
                conflict(format!("{column:?} supplies this header, and the database stores the values of its filter"))
                    .hint("filter by a column that is not redacted");
            self.error(field, reason);
        } else if let Some(column) = copied {
            let reason = conflict(format!(
                "the column {column:?} supplies this header, and is also published without redaction"
            ))
            .hint("remove it from the topic, the key, the body, the other headers or the placements");
            self.error(field, reason);
        } else if sources.is_empty()
            && trace_column.is_none()
            && router.mapping().headers_column.is_none()
            && !name.starts_with("trace")
        {
            self.warn(field, format!("no column is published as the header {name:?}; check the name"));
        }
        Some(name)
    }
}

/// Returns whether two names stand for one value, or one contains the other.
fn overlap(router: &Router, one: &str, other: &str) -> bool {
    match (router.source(one), router.source(other)) {
        (Source::Json(one), Source::Json(other)) => {
            one.column == other.column && (one.steps.starts_with(&other.steps) || other.steps.starts_with(&one.steps))
        }
        (Source::Column(one), other) => other.column() == Some(one),
        // `check_redacted_fields` knows which members of the headers' column the rules hide.
        (Source::Json(_), Source::Column(other)) if router.mapping().headers_column.as_deref() == Some(other) => false,
        (one, other) => one.column().is_some() && one.column() == other.column(),
    }
}

fn is_in_body(router: &Router, name: &str) -> bool {
    overlap(router, name, &router.mapping().payload_column)
}

/// Returns why a path matches nothing that the contracts describe.
fn unknown_path(path: &redact::Path, validation: &Validation) -> Option<String> {
    if let Some(name) = path.names().find(|name| !validation.has_field(name)) {
        return Some(format!("no contract has a field named {name:?}"));
    }
    (!validation.has_path(path)).then(|| format!("no contract has a value at {path}"))
}

fn default_source(Context { file, router, .. }: Context<'_>) -> String {
    let relay = file.relay.name.value.as_ref().unwrap_or(&file.source.slot.value);
    match &router.connector().options().topic_prefix {
        Some(prefix) => format!("/debezium/postgresql/{prefix}"),
        None => format!("/walpost/{}", relay.value),
    }
}
