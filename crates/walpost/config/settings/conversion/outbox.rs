//! Validates the `[[outbox]]` sections.

use std::sync::Arc;

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::router::Mapping;
use walpost_core::router::outbox::Outbox;
use walpost_core::router::time_zone::TimeZone;
use walpost_core::router::{Input, Router};
use walpost_core::table::TableName;
use walpost_postgres::snapshot::Selection;

use super::super::{Backfill, OutboxList, OutboxSettings, adapters};
use super::dead_letter::has_kafka_dlq;
use super::events::{Context, Keys};
use super::shape::Shaped;
use super::{Conversion, pairs};
use crate::config::field::Field;
use crate::config::problems::{conflict, missing_key, no_effect, unknown_key};
use crate::config::raw::events::Steps;
use crate::config::raw::poll::{Layout, Mode};
use crate::config::raw::{self, Keep};
use crate::config::value::Property;
use crate::config::value::{Properties, Text};
use crate::config::{table_name, time_zone};
use walpost_import::options::DECIDE_PREFIX;

type Key = Field<Option<Text>>;

impl Conversion<'_> {
    pub(super) fn outboxes(&mut self, file: &raw::File, keys: &Keys) -> Option<OutboxList> {
        if file.outboxes.is_empty() {
            if !self.findings.has_error_for("outbox") {
                let reason = missing_key("no outbox table is configured")
                    .hint("add an [[outbox]] section with table = \"public.outbox\"");
                self.findings.error("outbox", None, reason);
            }
            return None;
        }
        let mut seen = Vec::new();
        let mut sections = Vec::new();
        // Each section is validated even after an error, so that all errors are reported at once.
        for (section, steps) in file.outboxes.iter().zip(&file.steps) {
            let source = self.input(section, &mut seen);
            sections.push(self.outbox(file, keys, section, steps, source));
        }
        let settings: Vec<OutboxSettings> = sections.into_iter().collect::<Option<_>>()?;
        let outboxes: Vec<Outbox> = settings.iter().map(|settings| settings.outbox.clone()).collect();
        self.check_rules_of_patterns(file, &outboxes);
        Some(OutboxList::new(settings))
    }

    /// `source` is the outbox's name and the kind of its input, unless those are invalid.
    fn outbox(
        &mut self,
        file: &raw::File,
        keys: &Keys,
        section: &raw::Outbox,
        steps: &Steps,
        source: Option<(TableName, Input)>,
    ) -> Option<OutboxSettings> {
        let default_layout = if file.source.mode.value == Mode::Poll { Layout::Walpost } else { Layout::Debezium };
        let layout = section.layout.value.unwrap_or(default_layout);
        let input = source.as_ref().map_or(Input::Table, |(_, input)| *input);
        if input == Input::Messages && file.dead_letter.keep.value == Keep::Reference {
            let reason = conflict("a message has no row that a dead letter could reference")
                .hint("set keep = \"row\" under [dead_letter]");
            self.error(&section.message_prefix, reason);
        }
        let requires_reference = self.requires_reference(file, steps, input);
        let router = self.router(file, section, source.as_ref(), layout, requires_reference);
        let selection = self.backfill(&section.backfill, input);
        let time_column = self.column(&section.time_column);

        let mut router = router?;
        let context = Context { file, keys, router: &router, time_column: time_column.as_deref() };
        let pipeline = Arc::new(self.pipeline(steps, context));
        self.check_keyless(section, &router);
        self.check_encoded_body(section, steps);
        if let Some(redactor) = &pipeline.redactor {
            self.check_redacted_fields(section, &router, redactor);
        }
        if !pipeline.is_empty() {
            router = router.with_transform(pipeline.clone());
        }

        let (table, _) = source?;
        Some(OutboxSettings {
            backfill: selection.map(|selection| Backfill { table: table.clone(), selection }),
            outbox: Outbox { table, router },
            time_column,
            has_walpost_layout: layout == Layout::Walpost,
            pipeline: Some(pipeline),
        })
    }

    /// Returns whether an outbox is redacted and has its dead letters in Kafka, where no whole row may go.
    fn requires_reference(&mut self, file: &raw::File, steps: &Steps, input: Input) -> bool {
        let Some(rule) = steps.redact.first().filter(|_| has_kafka_dlq(file)) else { return false };
        if file.dead_letter.keep.value != Keep::Reference {
            let remedy = match input {
                Input::Messages => "store = \"postgres\" or on_bad_row = \"stop\"",
                _ => "keep = \"reference\"",
            };
            let reason = conflict("a dead letter in Kafka holds the whole row, including what this rule redacts")
                .hint(format!("set {remedy} under [dead_letter]"));
            self.findings.error(&rule.action.key, rule.place, reason);
        }
        true
    }

    /// Sets the column of the trace context, and warns about the keys that have no effect without one.
    fn tracing(&mut self, section: &raw::Outbox, properties: &[Property], mapping: &mut Mapping) {
        mapping.trace_column = self.column(&section.trace_column);
        mapping.trace_baggage = section.trace_baggage.value;
        if mapping.trace_column.is_some() {
            return;
        }
        if mapping.trace_baggage {
            let reason =
                no_effect("the baggage comes from trace_column, which is not set").hint("set it, or remove this key");
            self.findings.warn(&section.trace_baggage.key, section.trace_baggage.place, reason);
        }
        if let Some(option) = properties.iter().find(|option| option.name == "tracing.span.context.field") {
            let reason = no_effect("this option has no effect")
                .hint(format!("set trace_column = {:?} in [[outbox]]", option.value));
            self.findings.warn(format!("{}.{:?}", section.router.key, option.name), option.place, reason);
        }
    }

    fn router(
        &mut self,
        file: &raw::File,
        section: &raw::Outbox,
        source: Option<&(TableName, Input)>,
        layout: Layout,
        requires_reference: bool,
    ) -> Option<Router> {
        let properties = &section.connect.value.0;
        let validation = adapters::connector(pairs(properties), &self.env.run_id());
        let connector = self.record(validation, &section.connect, properties);
        let usual_type = if layout == Layout::Walpost { "event_type" } else { "type" };
        let type_column = self.column(&section.type_column).unwrap_or_else(|| usual_type.to_owned());
        let properties = &self.router_options(section, layout, &type_column);
        // Validate the router even if its connector is invalid, so that all errors are reported at once.
        let validation = adapters::router(pairs(properties), connector.clone().unwrap_or_default());
        let router = self.record(validation, &section.router, properties).filter(|_| connector.is_some());
        let mut mapping = router.as_ref().map(|router| router.mapping().clone()).unwrap_or_default();
        if let Some((table, input)) = source {
            mapping.input = *input;
            mapping.table = (*input != Input::Pattern).then(|| table.clone());
        }
        mapping.requires_reference = requires_reference;
        mapping.option_keys = super::router_options::option_keys(section);
        let has_ids = file.sink.r#type.value.is_some_and(|sink| !["kafka", "stdout", "null"].contains(&sink.word()));
        mapping.id_is_unique = section.id_is_unique.value && has_ids;
        let default_headers = (layout == Layout::Walpost).then(|| "headers".to_owned());
        mapping.headers_column = self.column(&section.headers_column).or(default_headers);
        self.tracing(section, properties, &mut mapping);
        mapping.json_fields = self.json_fields(section);
        mapping.is_keyless = !section.has_key.value;
        mapping.enqueue_function = self.enqueue_function(&section.enqueue_function);
        mapping.time_zone = self.time_zone(&section.time_zone);
        if file.source.mode.value == Mode::Poll {
            mapping.due_column = file.poll.due_column.value.as_ref().map(|name| name.value.clone());
        } else {
            let configured = pairs(&file.poll.columns.value.0).find(|(key, _)| *key == "next_attempt_at");
            mapping.wal_schedule_column = Some(configured.map_or("next_attempt_at", |(_, name)| name).to_owned());
            mapping.names_schedule_column = configured.is_some();
        }
        mapping.refuses_early_updates =
            section.updates_before_commit.value.map(|guard| guard == raw::poll::Guard::Refuse);
        mapping.ignored_columns = section.ignored_columns.value.clone().map(|names| names.0).unwrap_or_default();
        mapping.schema_header = self.column(&section.schema_header);
        if mapping.schema_header.as_deref() == Some("id") {
            self.error(&section.schema_header, conflict("the header \"id\" holds the event ID").hint("choose another"));
        }
        let [regex, replacement] = self.options(&section.regex_router, [("regex", true), ("replacement", true)]);
        mapping.regex_router = regex.zip(replacement);
        mapping.type_column = type_column;
        mapping.route_mapping = self.route_mapping(section);
        let router = router?;
        self.check_type_header(section, &router);
        let Shaped { shape, constant_headers } = self.shape(section, &router, &mapping);
        mapping.shape = shape;
        mapping.constant_headers = constant_headers;
        let is_kafka = file.sink.r#type.value.is_some_and(|sink| sink.word() == "kafka");
        let routes_by_type = router.mapping().route_column == mapping.type_column;
        let key_has_several_topics = routes_by_type || mapping.shape.topic.is_some();
        mapping.orders_across_topics = section.order_across_topics.value.unwrap_or(key_has_several_topics && !is_kafka);
        let mut values = file.destinations.iter().flat_map(|options| &options.values);
        mapping.has_type_header = values.any(|(_, property)| walpost_sink::uses_type(&property.name, &property.value));
        mapping.filters = self.filters(file, section, &mapping);
        match Router::of_connector(mapping, router.connector().clone()) {
            Ok(router) => Some(router),
            // Debezium's options are valid by now, so only the regex router can be wrong.
            Err(errors) => {
                for error in errors {
                    self.error(&section.regex_router, error.to_string());
                }
                None
            }
        }
    }

    fn enqueue_function(&mut self, key: &Key) -> Option<String> {
        let name = &key.value.as_ref()?.value;
        let is_plain = name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'));
        if !is_plain || !name.starts_with("enqueue") || name.len() > table_name::MAX_NAME_BYTES {
            self.error(key, "use a name that starts with enqueue, and has at most 63 lower-case letters, digits or _");
        }
        Some(name.clone())
    }

    fn time_zone(&mut self, key: &Key) -> Option<TimeZone> {
        let name = &key.value.as_ref()?.value;
        let zone = time_zone::find(name);
        if zone.is_none() {
            let reason = Problem::new(codes::TIME_ZONE_UNKNOWN, format!("{name:?} is not a time zone"))
                .hint("use an IANA name such as \"Europe/Berlin\" or \"UTC\"");
            self.error(key, reason);
        }
        zone
    }

    /// Returns the outbox's name and the kind of its input.
    fn input(&mut self, section: &raw::Outbox, seen: &mut Vec<TableName>) -> Option<(TableName, Input)> {
        let keys = [
            (&section.table, Input::Table),
            (&section.table_pattern, Input::Pattern),
            (&section.message_prefix, Input::Messages),
        ];
        let mut given = keys.iter().filter_map(|(key, input)| Some((*key, &key.value.as_ref()?.value, *input)));
        let Some((key, text, input)) = given.next() else {
            if !keys.iter().any(|(key, _)| self.findings.has_error_for(&key.key)) {
                let reason = missing_key("the table name is missing").hint("set it, as in table = \"public.outbox\"");
                self.findings.error(&section.table.key, section.place, reason);
            }
            return None;
        };
        if let Some((other, ..)) = given.next() {
            let reason = conflict("set only one of table, table_pattern and message_prefix in an [[outbox]]");
            self.error(other, reason);
        }
        let name = self.outbox_name(key, text, input).map_err(|reason| self.error(key, reason)).ok()?;
        if seen.contains(&name) {
            let reason = Problem::new(
                codes::CONFIG_DUPLICATE,
                format!("{name} is configured twice, but a table can have only one router"),
            )
            .hint("remove one [[outbox]] section");
            self.error(key, reason);
            return None;
        }
        seen.push(name.clone());
        Some((name, input))
    }

    fn outbox_name(&mut self, key: &Key, text: &str, input: Input) -> Result<TableName, String> {
        let parsed = match input {
            Input::Messages if text.is_empty() || text.contains('\0') => {
                return Err("the prefix is empty or has a zero byte; use a word such as \"outbox\"".to_owned());
            }
            Input::Messages => return Ok(Outbox::name_for_messages(text)),
            Input::Pattern if !text.contains('*') || text.contains(".*.") => {
                return Err("a pattern uses * for any text, as in \"tenant_*.outbox\", and is not a regex".to_owned());
            }
            Input::Pattern => table_name::parse_pattern(text)?,
            _ => table_name::parse(text)?,
        };
        if !parsed.has_schema {
            let reason = Problem::new(
                codes::CONFIG_SCHEMA_ASSUMED,
                format!("the table name has no schema, so walpost assumes {}", parsed.name),
            )
            .hint("add the schema to the name");
            self.warn(key, reason);
        }
        Ok(parsed.name)
    }

    fn backfill(&mut self, section: &Field<Properties<true>>, input: Input) -> Option<Selection> {
        let [order_by, condition] = self.options(section, [("order_by", true), ("where", false)]);
        let order_by: Vec<String> = order_by?.split(',').map(|column| column.trim().to_owned()).collect();
        if order_by.iter().any(String::is_empty) {
            self.error(section, "order_by has an empty column name; set it, as in order_by = \"created_at\"");
        }
        if input != Input::Table {
            self.error(section, conflict("a backfill needs an outbox with `table`").hint("remove this section"));
        }
        Some(Selection::new(order_by, condition.filter(|condition| !condition.trim().is_empty())))
    }

    /// Returns the values of a section whose keys are fixed. Each name comes with whether it is required.
    pub(super) fn options<const I: bool, const N: usize>(
        &mut self,
        section: &Field<Properties<I>>,
        names: [(&str, bool); N],
    ) -> [Option<String>; N] {
        let properties = &section.value.0;
        for property in properties.iter().filter(|property| names.iter().all(|(name, _)| *name != property.name)) {
            let valid = names.map(|(name, _)| name).join(", ");
            let reason = match property.name.strip_prefix(DECIDE_PREFIX) {
                Some(option) => adapters::undecided(option),
                None => unknown_key("unknown key").hint(format!("the valid keys are {valid}")),
            };
            self.findings.error(format!("{}.{}", section.key, property.name), property.place, reason);
        }
        names.map(|(name, is_required)| {
            let value = properties.iter().find(|property| property.name == name);
            if value.is_none() && is_required && section.is_set() && !self.findings.has_error_under(&section.key) {
                self.error(section, missing_key(format!("the key {name} is missing")).hint("add it to this section"));
            }
            value.map(|property| property.value.clone())
        })
    }

    /// Returns the name of a column or header, if the key is set.
    pub(super) fn column(&mut self, key: &Key) -> Option<String> {
        let name = &key.value.as_ref()?.value;
        if name.is_empty() || name.contains('\0') {
            self.error(key, "the name is empty or has a zero byte; correct it, or remove the key");
        }
        Some(name.clone())
    }
}
