//! The validated `[[outbox]]` sections.

use std::sync::Arc;

use walpost_core::router::internal::TimeZone;
use walpost_core::router::outbox::{Outbox, Outboxes};
use walpost_core::router::{Input, Router};
use walpost_core::table::TableName;
use walpost_events::Pipeline;
use walpost_events::internal::Matches;
use walpost_events::redact::Redactor;
use walpost_postgres::snapshot::Selection;

use super::Settings;
use crate::registry::Registry;

/// The pipeline of each configured outbox, by its name. A pipeline without steps is not attached to its router.
type Pipelines = Vec<(TableName, Arc<Pipeline<Registry>>)>;

/// An `[outbox.backfill]` section.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Backfill {
    pub(crate) table: TableName,
    pub(crate) selection: Selection,
}

#[derive(Debug, Clone)]
pub(super) struct OutboxSettings {
    all: Outboxes,
    /// The outboxes that name one table.
    tables: Outboxes,
    backfills: Vec<Backfill>,
    time_columns: Vec<(TableName, String)>,
    /// The tables with `layout = "walpost"`.
    walpost_layouts: Vec<TableName>,
    pipelines: Pipelines,
}

impl OutboxSettings {
    pub(super) fn new(
        all: Vec<Outbox>,
        backfills: Vec<Backfill>,
        time_columns: Vec<(TableName, String)>,
        walpost_layouts: Vec<TableName>,
        pipelines: Pipelines,
    ) -> Self {
        let tables = all.iter().filter(|outbox| outbox.input() == Input::Table).cloned().collect();
        Self { all: all.into(), tables, backfills, time_columns, walpost_layouts, pipelines }
    }
}

/// Two routers are equal if their options are equal.
impl PartialEq for OutboxSettings {
    fn eq(&self, other: &Self) -> bool {
        let parts = |Outbox { table, router }: &Outbox| {
            (table.clone(), router.options().clone(), router.connector().options().clone(), router.extensions().clone())
        };
        self.all.iter().map(parts).eq(other.all.iter().map(parts))
            && (&self.backfills, &self.time_columns) == (&other.backfills, &other.time_columns)
            && self.pipelines == other.pipelines
    }
}

impl Eq for OutboxSettings {}

impl Settings {
    /// Returns the outboxes that name one table, in file order. No table appears twice.
    #[must_use]
    pub fn outboxes(&self) -> &Outboxes {
        &self.outboxes.tables
    }

    /// Returns all outboxes, including table patterns and message prefixes. There is at least one.
    #[must_use]
    pub fn all_outboxes(&self) -> &Outboxes {
        &self.outboxes.all
    }

    /// Returns these settings without some tables. At least one outbox must remain.
    pub(crate) fn without_tables(&self, tables: &[TableName]) -> Self {
        let OutboxSettings { all, mut backfills, time_columns, walpost_layouts, pipelines, .. } = self.outboxes.clone();
        let all = all.iter().filter(|outbox| !tables.contains(&outbox.table)).cloned().collect();
        backfills.retain(|backfill| !tables.contains(&backfill.table));
        Self { outboxes: OutboxSettings::new(all, backfills, time_columns, walpost_layouts, pipelines), ..self.clone() }
    }

    /// Returns whether any outbox has this kind of input.
    pub(crate) fn reads(&self, input: Input) -> bool {
        self.all_outboxes().iter().any(|outbox| outbox.input() == input)
    }

    /// Lists the outboxes for people.
    pub(crate) fn outbox_names(&self) -> String {
        let name = |outbox: &Outbox| match outbox.input() {
            Input::Messages => format!("messages with the prefix {:?}", outbox.table.table),
            _ => outbox.table.to_string(),
        };
        self.all_outboxes().iter().map(name).collect::<Vec<_>>().join(", ")
    }

    pub(crate) fn backfills(&self) -> &[Backfill] {
        &self.outboxes.backfills
    }

    /// Returns whether an outbox has the layout of the table for polling.
    pub(crate) fn has_walpost_layout(&self, table: &TableName) -> bool {
        self.outboxes.walpost_layouts.contains(table)
    }

    /// Returns an outbox's `time_column`.
    pub(crate) fn time_column(&self, table: &TableName) -> Option<&str> {
        self.outboxes.time_columns.iter().find(|(name, _)| name == table).map(|(_, column)| column.as_str())
    }

    /// Returns the `time_zone` of a table's own outbox, or else of the pattern that it matches. PostgreSQL's
    /// `AT TIME ZONE` accepts the name.
    pub(crate) fn time_zone(&self, table: &TableName) -> Option<&str> {
        let own = self.all_outboxes().iter().find(|outbox| outbox.table == *table);
        let outbox = own.or_else(|| self.pattern_of(table))?;
        outbox.router.extensions().time_zone.as_ref().map(TimeZone::name)
    }

    /// Returns each configured outbox with its pipeline.
    pub(crate) fn pipelines(&self) -> impl Iterator<Item = (&Outbox, &Pipeline<Registry>)> {
        self.outboxes.pipelines.iter().filter_map(|(name, pipeline)| {
            Some((self.all_outboxes().iter().find(|outbox| outbox.table == *name)?, &**pipeline))
        })
    }

    /// Returns the name of each outbox that has redaction rules, and their counters.
    pub(crate) fn redaction_matches(&self) -> Vec<(String, Matches)> {
        let pipelines = self.outboxes.pipelines.iter();
        pipelines
            .filter_map(|(name, pipeline)| Some((name.to_string(), pipeline.redactor.as_ref()?.matches().clone())))
            .collect()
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
        let OutboxSettings { all, backfills, time_columns, walpost_layouts, .. } = self.outboxes.clone();
        let plain = |Outbox { table, router }: Outbox| Outbox { table, router: router.without_transform() };
        let all = all.iter().cloned().map(plain).collect();
        Self {
            outboxes: OutboxSettings::new(all, backfills, time_columns, walpost_layouts, Vec::new()),
            ..self.clone()
        }
    }

    /// Returns these settings with an outbox for each of these tables that matches a pattern.
    pub(crate) fn with_matching(&self, tables: &[TableName]) -> Self {
        let OutboxSettings { all, backfills, mut time_columns, walpost_layouts, pipelines, .. } = self.outboxes.clone();
        let mut all = all.to_vec();
        for (table, pattern) in tables.iter().filter_map(|table| Some((table, self.pattern_of(table)?))) {
            let mut extensions = pattern.router.extensions().clone();
            extensions.input = Input::Table;
            // Only a changed regex router can be rejected.
            let router = pattern.router.clone().with_extensions(extensions);
            all.extend(router.map(|router| Outbox { table: table.clone(), router }));
            time_columns.extend(self.time_column(&pattern.table).map(|column| (table.clone(), column.to_owned())));
        }
        Self { outboxes: OutboxSettings::new(all, backfills, time_columns, walpost_layouts, pipelines), ..self.clone() }
    }
}
