//! Parses the options of Debezium's router into a mapping.

mod former;
mod known;

use former::FORMER;
pub use former::FormerName;
use known::KNOWN;

use super::mapping::Mapping;
use super::placement::Placement;
use crate::connect::expand;
pub use crate::connect::expand::{EmptyArrayBehavior, FieldNameAdjustment, NullBehavior};
use crate::util::nearest::nearest;
use crate::util::options;
use crate::util::options::{KnownOption, OptionError, Parsed};

impl Mapping {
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
    #[must_use]
    pub fn is_enveloped(&self) -> bool {
        self.placements.iter().any(Placement::is_envelope)
    }

    /// Returns the JSON expansion settings, if expansion is enabled.
    pub(super) fn expansion(&self) -> Option<expand::Settings> {
        self.expands_payload.then_some(expand::Settings {
            nulls: self.expanded_nulls,
            empty_arrays: self.expanded_empty_arrays,
            names: self.expanded_names,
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
        let unexpanded = !self.expands_payload;
        let ineffective = [
            (
                "table.field.event.type",
                self.unread_type_column != default.unread_type_column,
                "Debezium defines it but never reads it; list the column in \"table.fields.additional.placement\" \
                 instead",
            ),
            (
                "table.field.event.schema.version",
                self.schema_version_column.is_some() && !self.is_enveloped(),
                "it applies only to envelopes, and no column has the envelope placement",
            ),
            (
                "tracing.with.context.field.only",
                !self.traces_only_with_context,
                "walpost traces only rows that have a trace context",
            ),
            (
                "table.json.payload.null.behavior",
                unexpanded && self.expanded_nulls != default.expanded_nulls,
                NEEDS_EXPANSION,
            ),
            (
                "table.json.payload.empty.array.behavior",
                unexpanded && self.expanded_empty_arrays != default.expanded_empty_arrays,
                NEEDS_EXPANSION,
            ),
            (
                "field.name.adjustment.mode",
                unexpanded && self.expanded_names != default.expanded_names,
                NEEDS_EXPANSION,
            ),
        ];
        let ineffective = ineffective.iter().filter(|(_, applies, _)| *applies);
        ineffective.map(|(name, _, why)| format!("{name} has no effect: {why}")).collect()
    }
}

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
