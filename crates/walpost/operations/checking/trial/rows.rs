//! Routes sampled rows as the relay would.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep};
use walpost_core::diagnostics::route_error::RouteError;
use walpost_core::position::{Identity, NO_TIMELINE};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::protocol::pgoutput::{Cell, Relation};
use walpost_core::record::Record;
use walpost_core::router::Router;
use walpost_core::router::event::Event;
use walpost_core::router::json_field::Source;
use walpost_core::router::outbox::Outbox;
use walpost_postgres::admin::inspect::Table;
use walpost_postgres::sample::SampledRow;

use crate::config::settings::Sink;
use crate::operations::checking::schema_check::to_pgoutput_column;
use crate::wall_clock::wall_clock;

/// The time between two attempts to route a row whose schema is being fetched.
const SCHEMA_INTERVAL: Duration = Duration::from_millis(10);

/// The newest rows of an outbox.
pub(super) struct Sample<'a> {
    pub(super) outbox: &'a Outbox,
    pub(super) shape: &'a Table,
    pub(super) columns: Vec<&'a str>,
    /// How many of the first columns the router reads.
    pub(super) routed: usize,
    /// Which rows these are, for messages.
    pub(super) description: String,
    pub(super) rows: Vec<SampledRow>,
}

impl Sample<'_> {
    /// Returns each row's record. Waits for registered schemas until `deadline`.
    pub(super) async fn route(&self, router: &Router, deadline: Instant) -> Vec<Result<Record, RouteError>> {
        let description = &self.shape.description;
        let columns = self.columns.iter().take(self.routed).filter_map(|name| description.column(name));
        let relation = Relation {
            id: 0,
            namespace: &self.outbox.table.schema,
            name: &self.outbox.table.table,
            replica_identity: b'd',
            columns: columns.map(|column| to_pgoutput_column(column, description)).collect(),
        };
        let mut binding = router.bind(&relation, description);
        let identity = Identity { timeline: NO_TIMELINE, commit_lsn: Lsn::INVALID, ordinal: 0 };
        let commit_time = wall_clock();
        let frame = Bytes::new();
        let mut results = Vec::new();
        for row in &self.rows {
            let cells = row
                .iter()
                .take(self.routed)
                .map(|text| text.as_ref().map_or(Cell::Null, |text| Cell::Text(text.as_bytes())));
            let cells: Vec<Cell<'_>> = cells.collect();
            let event = Event { identity, commit_time, cells: &cells, frame: &frame };
            results.push(loop {
                match router.route(&mut binding, &event) {
                    Err(RouteError::Pending(pending)) if !pending.is_missing && Instant::now() < deadline => {
                        sleep(SCHEMA_INTERVAL).await;
                    }
                    result => break result,
                }
            });
        }
        results
    }

    /// Returns the number of rows that have a value.
    pub(super) fn count_values(&self, source: Source<'_>) -> usize {
        self.values(source.column().unwrap_or_default()).filter_map(|text| source.value(text.as_bytes())).count()
    }

    /// Returns the value of a column in one of the rows.
    pub(super) fn cell<'r>(&self, row: &'r SampledRow, column: &str) -> Option<&'r str> {
        let index = self.columns.iter().position(|name| *name == column)?;
        row.get(index)?.as_deref()
    }

    /// Returns the values of a column, without NULLs.
    pub(super) fn values(&self, column: &str) -> impl Iterator<Item = &str> {
        let index = self.columns.iter().position(|name| *name == column);
        self.rows.iter().filter_map(move |row| row.get(index?)?.as_deref())
    }
}

/// Returns the size of the largest record that the sink's client accepts.
pub(super) fn size_limit(sink: &Sink) -> Option<usize> {
    match sink {
        #[cfg(feature = "kafka")]
        Sink::Kafka(kafka) => walpost_kafka::check::max_record_bytes(kafka),
        _ => None,
    }
}
