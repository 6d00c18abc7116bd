//! The validated `[[outbox]]` sections.

use std::sync::Arc;

use walpost_core::router::outbox::{Outbox, Outboxes};
use walpost_core::router::time_zone::TimeZone;
use walpost_core::router::{Input, Router};
use walpost_core::table::TableName;
use walpost_events::Pipeline;
use walpost_events::redact::Redactor;
use walpost_events::redact::matches::Matches;
use walpost_postgres::snapshot::Selection;

use super::Settings;
use crate::registry::Registry;

/// An `[outbox.backfill]` section.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Backfill {
    pub(crate) table: TableName,
    pub(crate) selection: Selection,
}

/// Everything that one `[[outbox]]` section says.
#[derive(Debug, Clone)]
pub(super) struct OutboxSettings {
    pub(super) outbox: Outbox,
    pub(super) backfill: Option<Backfill>,
    pub(super) time_column: Option<String>,
    /// Whether it has `layout = "walpost"`.
    pub(super) has_walpost_layout: bool,
    /// Its contracts, redaction and encoding. A pipeline without steps is not attached to the router.
    pub(super) pipeline: Option<Arc<Pipeline<Registry>>>,
}

impl OutboxSettings {
    /// Returns the settings of a table that matches this pattern. The pattern keeps the pipeline for all of them.
    fn for_table(&self, table: &TableName) -> Self {
        let router = self.outbox.router.for_one_table();
        let outbox = Outbox { table: table.clone(), router };
        Self { outbox, has_walpost_layout: false, pipeline: None, ..self.clone() }
    }

    fn without_transforms(&self) -> Self {
        let Outbox { table, router } = self.outbox.clone();
        Self { outbox: Outbox { table, router: router.without_transform() }, pipeline: None, ..self.clone() }
    }
}

/// Two routers are equal if their options are equal.
impl PartialEq for OutboxSettings {
    fn eq(&self, other: &Self) -> bool {
        let Self { outbox: Outbox { table, router }, backfill, time_column, has_walpost_layout, pipeline } = self;
        let other_router = &other.outbox.router;
        *table == other.outbox.table
            && router.mapping() == other_router.mapping()
            && router.connector().options() == other_router.connector().options()
            && *backfill == other.backfill
            && *time_column == other.time_column
            && *has_walpost_layout == other.has_walpost_layout
            && *pipeline == other.pipeline
    }
}

/// The settings of each outbox, in file order.
#[derive(Debug, Clone)]
pub(super) struct OutboxList {
    settings: Arc<[OutboxSettings]>,
    /// Their outboxes, as the sessions share them.
    all: Outboxes,
    /// Those that name one table.
    tables: Outboxes,
}

impl OutboxList {
    pub(super) fn new(settings: Vec<OutboxSettings>) -> Self {
        let all: Outboxes = settings.iter().map(|settings| settings.outbox.clone()).collect();
        let tables = all.iter().filter(|outbox| outbox.input() == Input::Table).cloned().collect();
        Self { settings: settings.into(), all, tables }
    }

    /// Returns the routers, in file order.
    pub(super) fn routers(&self) -> impl Iterator<Item = &Router> {
        self.settings.iter().map(|settings| &settings.outbox.router)
    }

    fn of(&self, table: &TableName) -> Option<&OutboxSettings> {
        self.settings.iter().find(|settings| settings.outbox.table == *table)
    }
}

impl PartialEq for OutboxList {
    fn eq(&self, other: &Self) -> bool {
        self.settings == other.settings
    }
}

impl Eq for OutboxList {}

impl Settings {
    /// Returns the outboxes that name one table, in file order. No table appears twice.
    #[must_use]
    pub(crate) fn outboxes(&self) -> &Outboxes {
        &self.outboxes.tables
    }

    /// Returns all outboxes, including table patterns and message prefixes. There is at least one.
    #[must_use]
    pub(crate) fn all_outboxes(&self) -> &Outboxes {
        &self.outboxes.all
    }

    /// Returns these settings without some tables. At least one outbox must remain.
    pub(crate) fn without_tables(&self, tables: &[TableName]) -> Self {
        let remaining = self.outboxes.settings.iter().filter(|settings| !tables.contains(&settings.outbox.table));
        self.with_outboxes(remaining.cloned().collect())
    }

    /// Returns these settings for a command that reads only some tables, or none. [`all_outboxes`](Self::all_outboxes)
    /// stays as it is.
    pub(crate) fn reading_only(&self, is_read: impl Fn(&TableName) -> bool) -> Self {
        let mut settings = self.clone();
        settings.outboxes.tables = self.outboxes().iter().filter(|outbox| is_read(&outbox.table)).cloned().collect();
        settings
    }

    fn with_outboxes(&self, outboxes: Vec<OutboxSettings>) -> Self {
        Self { outboxes: OutboxList::new(outboxes), ..self.clone() }
    }

    /// Returns whether any outbox has this kind of input.
    pub(crate) fn reads(&self, input: Input) -> bool {
        self.all_outboxes().iter().any(|outbox| outbox.input() == input)
    }

    /// Lists the outboxes for people.
    pub(crate) fn outbox_names(&self) -> String {
        self.outbox_list().join(", ")
    }

    pub(crate) fn outbox_list(&self) -> Vec<String> {
        let name = |outbox: &Outbox| match outbox.input() {
            Input::Messages => format!("messages with the prefix {:?}", outbox.table.table),
            _ => outbox.table.to_string(),
        };
        self.all_outboxes().iter().map(name).collect()
    }

    pub(crate) fn backfills(&self) -> Vec<&Backfill> {
        self.outboxes.settings.iter().filter_map(|settings| settings.backfill.as_ref()).collect()
    }

    /// Returns whether an outbox has the layout of the table for polling.
    pub(crate) fn has_walpost_layout(&self, table: &TableName) -> bool {
        self.outboxes.of(table).is_some_and(|settings| settings.has_walpost_layout)
    }

    /// Returns an outbox's `time_column`.
    pub(crate) fn time_column(&self, table: &TableName) -> Option<&str> {
        self.outboxes.of(table)?.time_column.as_deref()
    }

    /// Returns the `time_zone` of a table's own outbox, or else of the pattern that it matches. PostgreSQL's
    /// `AT TIME ZONE` accepts the name.
    pub(crate) fn time_zone(&self, table: &TableName) -> Option<&str> {
        let own = self.all_outboxes().iter().find(|outbox| outbox.table == *table);
        let outbox = own.or_else(|| self.pattern_of(table))?;
        outbox.router.mapping().time_zone.as_ref().map(TimeZone::name)
    }

    /// Returns each configured outbox with its pipeline.
    pub(crate) fn pipelines(&self) -> impl Iterator<Item = (&Outbox, &Pipeline<Registry>)> {
        self.outboxes.settings.iter().filter_map(|settings| Some((&settings.outbox, settings.pipeline.as_deref()?)))
    }

    /// Returns the name of each outbox that has redaction rules, and their counters.
    pub(crate) fn redaction_matches(&self) -> Vec<(String, Matches)> {
        let mut matches = Vec::new();
        for (outbox, pipeline) in self.pipelines() {
            if let Some(redactor) = &pipeline.redactor {
                matches.push((outbox.table.to_string(), redactor.matches().clone()));
            }
        }
        matches
    }

    /// Returns the router and the redaction rules of a table, if it has any rules.
    pub(crate) fn redaction(&self, table: &TableName) -> Option<(&Router, &Redactor)> {
        let (outbox, pipeline) = self.pipeline_of(table)?;
        Some((&outbox.router, pipeline.redactor.as_ref()?))
    }

    /// Returns whether a table's payloads are encoded for a schema registry.
    pub(crate) fn is_encoded(&self, table: &TableName) -> bool {
        self.pipeline_of(table).is_some_and(|(_, pipeline)| pipeline.encoding.is_some())
    }

    fn pipeline_of(&self, table: &TableName) -> Option<(&Outbox, &Pipeline<Registry>)> {
        let by_pattern = || self.pipelines().find(|(outbox, _)| outbox.matches(&table.schema, &table.table));
        self.pipelines().find(|(outbox, _)| outbox.table == *table).or_else(by_pattern)
    }

    /// Returns the pattern that supplies this table's router, unless the table has its own outbox.
    pub(crate) fn pattern_of(&self, table: &TableName) -> Option<&Outbox> {
        let pattern = self.all_outboxes().iter().find(|outbox| outbox.matches(&table.schema, &table.table));
        pattern.filter(|_| self.outboxes().iter().all(|outbox| outbox.table != *table))
    }

    /// Returns these settings without contracts, redaction and encoding.
    pub(crate) fn without_transforms(&self) -> Self {
        self.with_outboxes(self.outboxes.settings.iter().map(OutboxSettings::without_transforms).collect())
    }

    /// Returns these settings with an outbox for each of these tables that matches a pattern.
    pub(crate) fn with_matching(&self, tables: &[TableName]) -> Self {
        let mut outboxes = self.outboxes.settings.to_vec();
        for table in tables {
            if let Some(pattern) = self.pattern_of(table).and_then(|pattern| self.outboxes.of(&pattern.table)) {
                outboxes.push(pattern.for_table(table));
            }
        }
        self.with_outboxes(outboxes)
    }
}
