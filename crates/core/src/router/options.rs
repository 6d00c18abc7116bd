//! Parses and validates the router's options.

mod former;

use former::FORMER;
pub use former::FormerName;

use super::known::KNOWN;
use super::placement::Placement;
use crate::connect::expand;
pub use crate::connect::expand::{EmptyArrayBehavior, FieldNameAdjustment, NullBehavior};
use crate::util::nearest::nearest;
use crate::util::options;
use crate::util::options::{KnownOption, OptionError, Parsed};

/// The router's options. Each field has Debezium's option name with `_` for `.`; [`Options::known`] documents them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    /// `table.op.invalid.behavior`: how to react when an outbox row is updated.
    pub table_op_invalid_behavior: InvalidOperation,
    /// `table.field.event.id`: the column for the `id` header.
    pub table_field_event_id: String,
    /// `table.field.event.key`: the column that becomes the key.
    pub table_field_event_key: String,
    /// `table.field.event.type`: defined by Debezium but never read.
    pub table_field_event_type: String,
    /// `table.field.event.payload`: the column that becomes the value.
    pub table_field_event_payload: String,
    /// `table.field.event.timestamp`: the column that becomes the timestamp. Defaults to the commit time.
    pub table_field_event_timestamp: Option<String>,
    /// `table.fields.additional.placement`: additional columns and where they go, in order.
    pub table_fields_additional_placement: Vec<Placement>,
    /// `table.field.additional.missing`: what to do when an additional column does not exist.
    pub table_field_additional_missing: Missing,
    /// `table.field.event.schema.version`: the column that holds the version of the envelope's schema.
    pub table_field_event_schema_version: Option<String>,
    /// `table.expand.json.payload`: whether a JSON payload is parsed into a struct.
    pub table_expand_json_payload: bool,
    /// `table.json.payload.null.behavior`: how to treat nulls in an expanded payload.
    pub table_json_payload_null_behavior: NullBehavior,
    /// `table.json.payload.empty.array.behavior`: how to treat empty arrays in an expanded payload.
    pub table_json_payload_empty_array_behavior: EmptyArrayBehavior,
    /// `field.name.adjustment.mode`: how names are adjusted in an expanded payload.
    pub field_name_adjustment_mode: FieldNameAdjustment,
    /// `route.by.field`: the column that selects the topic.
    pub route_by_field: String,
    /// `route.topic.regex`: the Java regular expression that the route column's value must match.
    pub route_topic_regex: String,
    /// `route.topic.replacement`: the Java replacement string that turns a match into the topic name.
    pub route_topic_replacement: String,
    /// `route.tombstone.on.empty.payload`: whether an empty payload becomes a tombstone.
    pub route_tombstone_on_empty_payload: bool,
    /// `tracing.span.context.field`: the column that holds the trace context.
    pub tracing_span_context_field: String,
    /// `tracing.operation.name`: the name of the span.
    pub tracing_operation_name: String,
    /// `tracing.with.context.field.only`: whether only rows with a context are traced.
    pub tracing_with_context_field_only: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            table_op_invalid_behavior: InvalidOperation::Warn,
            table_field_event_id: "id".to_owned(),
            table_field_event_key: "aggregateid".to_owned(),
            table_field_event_type: "type".to_owned(),
            table_field_event_payload: "payload".to_owned(),
            table_field_event_timestamp: None,
            table_fields_additional_placement: Vec::new(),
            table_field_additional_missing: Missing::Error,
            table_field_event_schema_version: None,
            table_expand_json_payload: false,
            table_json_payload_null_behavior: NullBehavior::Ignore,
            table_json_payload_empty_array_behavior: EmptyArrayBehavior::Ignore,
            field_name_adjustment_mode: FieldNameAdjustment::None,
            route_by_field: "aggregatetype".to_owned(),
            route_topic_regex: super::topic::DEFAULT_REGEX.to_owned(),
            route_topic_replacement: "outbox.event.${routedByValue}".to_owned(),
            route_tombstone_on_empty_payload: false,
            tracing_span_context_field: "tracingspancontext".to_owned(),
            tracing_operation_name: "debezium-read".to_owned(),
            tracing_with_context_field_only: true,
        }
    }
}

/// How to react when an outbox row is updated. Updates are never published, and deletes are always ignored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum InvalidOperation {
    /// Log a warning.
    #[default]
    Warn,
    /// Log an error.
    Error,
    /// Stop the relay.
    Fatal,
}

/// What to do when an additional column does not exist.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Missing {
    /// Fail the row.
    #[default]
    Error,
    /// Publish the record without the column.
    Ignore,
}

const MISSING: &str = "table.field.additional.missing";

impl Options {
    /// Returns every option of Debezium's router, in the order of its documentation.
    #[must_use]
    pub fn known() -> &'static [KnownOption<Self>] {
        KNOWN
    }

    /// Returns the deprecated option names that are still accepted.
    #[must_use]
    pub fn former() -> &'static [FormerName] {
        FORMER
    }

    /// Parses name-value pairs as Debezium does. Omitted options keep their defaults.
    ///
    /// # Errors
    /// Returns all invalid names and values at once. [`Router::new`](super::Router::new) checks whether the options are
    /// valid in combination.
    pub fn from_pairs<'a>(
        pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Parsed<Self>, Vec<OptionError>> {
        let (options, seen, mut errors) = options::read(pairs, Self::set);
        errors.extend(former::conflicts(&seen));
        if !errors.is_empty() {
            return Err(errors);
        }
        let mut warnings = options.no_effect_warnings();
        warnings.extend(seen.iter().filter_map(|name| former::find(name)).map(FormerName::warning));
        Ok(Parsed { options, warnings })
    }

    /// Returns whether the value is an envelope, which is the case if any column has the `envelope` placement.
    pub(super) fn is_enveloped(&self) -> bool {
        self.table_fields_additional_placement.iter().any(Placement::is_envelope)
    }

    /// Returns the JSON expansion settings, if expansion is enabled.
    pub(super) fn expansion(&self) -> Option<expand::Settings> {
        self.table_expand_json_payload.then_some(expand::Settings {
            nulls: self.table_json_payload_null_behavior,
            empty_arrays: self.table_json_payload_empty_array_behavior,
            names: self.field_name_adjustment_mode,
        })
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        if let Some(former) = former::find(name) {
            return self.set(former.now, &former.value(value)?);
        }
        match KNOWN.iter().find(|option| option.name == name) {
            Some(option) => (option.set)(self, value),
            None => Err(unknown_option_message(name)),
        }
    }

    /// Returns a warning for each non-default option that has no effect, given the other options.
    fn no_effect_warnings(&self) -> Vec<String> {
        let default = Self::default();
        let unexpanded = !self.table_expand_json_payload;
        let ineffective = [
            (
                "table.field.event.type",
                self.table_field_event_type != default.table_field_event_type,
                "Debezium defines it but never reads it; list the column in \"table.fields.additional.placement\" \
                 instead",
            ),
            (
                "table.field.event.schema.version",
                self.table_field_event_schema_version.is_some() && !self.is_enveloped(),
                "it applies only to envelopes, and no column has the envelope placement",
            ),
            (
                "tracing.span.context.field",
                self.tracing_span_context_field != default.tracing_span_context_field,
                NO_TRACES,
            ),
            ("tracing.operation.name", self.tracing_operation_name != default.tracing_operation_name, NO_TRACES),
            ("tracing.with.context.field.only", !self.tracing_with_context_field_only, NO_TRACES),
            (
                "table.json.payload.null.behavior",
                unexpanded && self.table_json_payload_null_behavior != default.table_json_payload_null_behavior,
                NEEDS_EXPANSION,
            ),
            (
                "table.json.payload.empty.array.behavior",
                unexpanded
                    && self.table_json_payload_empty_array_behavior != default.table_json_payload_empty_array_behavior,
                NEEDS_EXPANSION,
            ),
            (
                "field.name.adjustment.mode",
                unexpanded && self.field_name_adjustment_mode != default.field_name_adjustment_mode,
                NEEDS_EXPANSION,
            ),
        ];
        let ineffective = ineffective.iter().filter(|(_, applies, _)| *applies);
        ineffective.map(|(name, _, why)| format!("{name} has no effect: {why}")).collect()
    }
}

/// Debezium also creates no spans unless OpenTelemetry is on its class path.
const NO_TRACES: &str =
    "walpost creates no spans; place the column in a header, so that consumers can continue the trace";

const NEEDS_EXPANSION: &str = "it applies only when \"table.expand.json.payload\" is true";

fn unknown_option_message(name: &str) -> String {
    let known = KNOWN.iter().map(|option| option.name);
    let names = || known.clone().chain(FORMER.iter().map(|former| former.name));
    if let Some(known) = names().find(|known| name.strip_suffix(known).is_some_and(|prefix| prefix.ends_with('.'))) {
        return format!("router options take no connector prefix; write \"{known}\"");
    }
    match nearest(name, known.clone()) {
        Some(known) => format!("the outbox router has no such option; did you mean \"{known}\"?"),
        None => "the outbox router has no such option".to_owned(),
    }
}

#[cfg(test)]
mod tests;
