//! Reads the [facts](walpost_core::fill) from which a fill is planned.

use walpost_core::codes;
use walpost_core::connect::postgres_text::Kind;
use walpost_core::fill::{Choice, Facts, Source, TableFacts, TimeColumn};
use walpost_core::problem::finding::Finding;
use walpost_core::router::Input;
use walpost_core::router::outbox::Outbox;
use walpost_core::time::Timestamp;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::inspect::table::table_shape;
use walpost_postgres::admin::inspect::{self, Publication};
use walpost_postgres::admin::repair::{self, Tally};
use walpost_postgres::client::identifier::quote_identifier;
use walpost_postgres::client::sql;
use walpost_postgres::snapshot::Time;
use walpost_postgres::snapshot::fill_scan::{FillScan, FillTable, tally_of};

use crate::config::Settings;
use crate::operations::history;
use crate::operations::rows::changes::Changes;
use crate::operations::rows::tables;

/// Returns the facts that the configuration alone determines.
pub(crate) fn configured(settings: &Settings) -> Facts {
    Facts {
        rows_are_kept: settings.rows_are_kept(),
        reads_messages: settings.reads(Input::Messages),
        lacks_checkpoint_store: !settings.checkpoint().is_beside_the_slot(),
        ..Facts::default()
    }
}

/// What is known about one outbox table.
#[derive(Debug)]
pub(crate) struct OutboxAnalysis {
    pub(crate) facts: TableFacts,
    /// Why the role cannot read its rows.
    pub(crate) access_error: Option<Finding>,
    pub(super) shape: inspect::Table,
    pub(super) gap: FillTable,
    pub(super) changes: Changes,
    pub(super) scan: Option<FillScan>,
    pub(super) choice: Option<Choice>,
}

impl OutboxAnalysis {
    /// Reads the catalog and the statistics, but no row. Returns `None` if the table does not exist.
    pub(crate) async fn read(
        sql: &sql::Session,
        settings: &Settings,
        outbox: &Outbox,
        publications: &[Publication],
        by: Option<&str>,
    ) -> Result<Option<Self>, PostgresError> {
        let name = &outbox.table;
        let Some((access, shape)) = repair::outbox(sql, name).await?.zip(table_shape(sql, name).await?) else {
            return Ok(None);
        };
        let mapping = outbox.router.mapping();
        let time = tables::time_column(settings, outbox, &shape, by).unwrap_or_default();
        let named = [by, settings.time_column(name), mapping.timestamp_column.as_deref()];
        let is_guessed = time.is_none() || !named.contains(&time);
        let columns = shape.columns.iter().map(|column| column.name.as_str());
        let timestamps: Vec<&str> = columns.filter(|name| tables::is_timestamp(&shape, name)).collect();
        let id = Some(mapping.id_column.as_str()).filter(|id| shape.kind_of(id).is_some());
        let integer_id = id.filter(|id| is_guessed && shape.kind_of(id).is_some_and(Kind::is_integer));
        let clock = tables::usual_time_column(&shape);

        let source = time.map_or(Time::Commit, |name| Time::Column(name.to_owned()));
        let mut gap =
            FillTable::new(tables::describe(outbox, &access, &shape, publications, source), Timestamp::default());
        gap.columns.id = id.map(str::to_owned);
        gap.columns.key = tables::key_path(outbox, &shape);
        gap.columns.zone = tables::zone_of(settings, &gap.table, &shape);
        gap.columns.clock = clock.map(str::to_owned);
        gap.columns.reference = integer_id.or(time).or(timestamps.first().copied()).map(str::to_owned);

        let changes = Changes::read(sql, settings, name).await?;
        let facts = TableFacts {
            name: name.to_string(),
            has_key: gap.columns.key.is_some(),
            time_column: time.and_then(|name| time_column(&shape, name, is_guessed)),
            timestamp_columns: timestamps.into_iter().map(quote_identifier).collect(),
            has_reference: gap.columns.reference.is_some(),
            has_clock: clock.is_some_and(|name| tables::is_insert_time(&shape, name)),
            serial: gap.find_serial(sql).await?,
            ..TableFacts::default()
        };
        let access_error = tables::access_error(sql, outbox, &access, codes::FILL_ROW_SECURITY).await?;
        Ok(Some(Self { facts, access_error, shape, gap, changes, scan: None, choice: None }))
    }

    /// Completes the facts with the statistics and the last scan.
    pub(crate) async fn update_facts(&mut self, sql: &sql::Session) -> Result<(), PostgresError> {
        let Self { facts, changes, gap, .. } = self;
        facts.inserts = if self.scan.is_some() { changes.inserts() } else { 0 };
        facts.has_seen_updates = changes.has_seen_updates();
        facts.deleted = changes.deleted(sql, &gap.table.name, gap.start.horizon.unwrap_or_default()).await?;
        FillScan { by_commit: facts.by_commit, by_column: facts.by_column, .. } = self.scan.clone().unwrap_or_default();
        let pruned_before = history::pruned_before(sql, &gap.table.name).await?.map(Timestamp::postgres_micros);
        for counts in [&mut facts.by_commit, &mut facts.by_column] {
            let has_settled_row = counts.oldest_xid.zip(gap.start.horizon).is_some_and(|(xid, horizon)| xid < horizon);
            let has_expired_row = counts.span.zip(pruned_before).is_some_and(|((first, _), cutoff)| first < cutoff);
            counts.has_survivors = has_settled_row && has_expired_row;
            counts.updated = changes.updated(counts.oldest_xid.unwrap_or(i64::MAX));
        }
        Ok(())
    }

    /// Returns the rows as the plan selects and orders them.
    pub(super) fn chosen(&self) -> Option<FillTable> {
        let Choice { source, sequence } = self.choice?;
        let mut gap = FillTable { sequence, ..self.gap.clone() };
        match source {
            Source::Commit => gap.table.time = Time::Commit,
            Source::Column => gap.earlier_keys.clone_from(&self.scan.as_ref()?.earlier_keys),
        }
        Some(gap)
    }

    /// Returns the count of the rows in the gap, if they could be read.
    pub(crate) fn tally(&self) -> Option<Tally> {
        self.scan.as_ref().and(self.choice).map(|choice| tally_of(self.facts.counts(choice.source)))
    }
}

fn time_column(shape: &inspect::Table, name: &str, is_guessed: bool) -> Option<TimeColumn> {
    let column = shape.description.column(name)?;
    Some(TimeColumn {
        name: name.to_owned(),
        is_guessed,
        is_insert_time: tables::is_insert_time(shape, name),
        is_optional: !column.not_null && column.default.is_none(),
    })
}
