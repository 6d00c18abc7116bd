//! Reads a relay's periods, ranges, publication entries and outbox records.

use tokio_postgres::Row;
use walpost_core::continuity::{Entries, Period, Records};

use super::{DELETES, ENTRIES, FORMAT_VERSION};
use crate::client::error::Error;
use crate::client::identifier::{SlotName, quote_literal};
use crate::client::server_time::ServerTime;
use crate::client::sql::{Session, field, lsn, table_name};
use crate::objects::RelayTable;
use crate::own_records::outbox_records::OutboxRecords;
use crate::own_records::{horizon, publisher};
use crate::retention::stored_ranges::stored_ranges;

const PERIODS: &str = "
SELECT outbox_schema, outbox_table, setup, since, since_xid, had_rows, is_backfilled, awaits_start
FROM walpost.coverage WHERE (relay, format_version) = ($1, $2)";

/// The tables with one relay's records. A table that the role cannot use has none, and is not written.
#[derive(Debug, Clone, Copy)]
pub struct RecordStore<'a> {
    /// The session for the queries.
    pub session: &'a Session,
    /// The relay's name.
    pub relay: &'a str,
    /// Its slot.
    pub slot: &'a SlotName,
}

/// The records as they were read.
#[derive(Debug, Clone)]
pub struct Stored {
    /// The records, without the horizon and the checkpoint.
    pub records: Records,
    /// Whether the relay has a row in `walpost.publisher`, without which no gap can be stored.
    pub keeps_gaps: bool,
    /// The SQL condition that they are still the same.
    pub(super) is_unchanged: String,
}

impl<'a> RecordStore<'a> {
    pub(super) fn outboxes(self) -> OutboxRecords<'a> {
        OutboxRecords { session: self.session, slot: self.slot }
    }

    /// Reads the records. Read the catalog afterwards, so that it is not older than they are.
    pub async fn read(self) -> Result<Stored, Error> {
        let Self { session, relay, slot } = self;
        let has_publisher = RelayTable::Publisher.is_usable(session).await?;
        let observed = match has_publisher {
            true => format!("(SELECT observed FROM walpost.publisher WHERE source = 'slot {slot}')"),
            false => "NULL::jsonb".to_owned(),
        };
        let version = self.version_sql(&observed).await?;
        let query = format!(
            "SELECT {version} AS version, observed IS NOT NULL AS has_row, {}, {}
             FROM (SELECT {observed} AS observed) AS publisher",
            ENTRIES.column(),
            DELETES.column()
        );
        // The version comes first, so that it reveals a write between the other reads.
        let (row, periods, ranges, outboxes) = tokio::try_join!(biased; session.query_one(&query, &[]), stored_periods(session, relay), stored_ranges(session, relay), self.outboxes().load())?;
        let records = Records {
            periods,
            ranges,
            outboxes,
            entries: ENTRIES.read(&row)?,
            deletes: DELETES.read(&row)?.unwrap_or_default(),
            ..Records::default()
        };
        let is_unchanged = format!("{version} = {}", field::<i64>(&row, "version")?);
        Ok(Stored { records, keeps_gaps: field(&row, "has_row")?, is_unchanged })
    }

    /// Returns whether nobody has changed the records since they were read.
    pub async fn is_current(self, stored: &Stored) -> Result<bool, Error> {
        self.session.query_value(&format!("SELECT {}", stored.is_unchanged), &[]).await
    }

    /// Returns the stored entries, without the other records.
    pub async fn entries(self) -> Result<Option<Entries>, Error> {
        ENTRIES.load(self.session, &publisher::slot_source(self.slot)).await
    }

    /// Returns whether a relay has started with the slot, or setup has stored the entries for it.
    pub async fn knows_slot(self) -> Result<bool, Error> {
        let query = format!(
            "SELECT EXISTS (SELECT FROM walpost.publisher
                            WHERE source = $1 AND (format_version > 0 OR jsonb_exists(observed, '{ENTRIES}')))"
        );
        Ok(RelayTable::Publisher.is_usable(self.session).await?
            && self.session.query_value(&query, &[&publisher::slot_source(self.slot)]).await?)
    }

    /// Reads the relay's horizon, whichever server it is from.
    pub async fn horizon(self) -> Result<Option<i64>, Error> {
        if !RelayTable::Horizon.is_usable(self.session).await? {
            return Ok(None);
        }
        let query = "SELECT max(settled_xid) FROM walpost.horizon WHERE (relay, format_version) = ($1, $2)";
        self.session.query_value(query, &[&self.relay, &horizon::FORMAT_VERSION]).await
    }

    /// Returns an expression that changes with everything but the relay's progress.
    async fn version_sql(self, observed: &str) -> Result<String, Error> {
        let relay = quote_literal(self.relay);
        let mut parts = vec![format!(
            "(SELECT jsonb_object_agg(key, value) FROM jsonb_each({observed})
              WHERE key = '{ENTRIES}' OR starts_with(key, 'outbox '))"
        )];
        if RelayTable::Coverage.is_usable(self.session).await? {
            parts.push(format!(
                "ARRAY(SELECT stored::text FROM walpost.coverage AS stored WHERE relay = {relay} ORDER BY 1)"
            ));
        }
        if RelayTable::CoverageRange.is_usable(self.session).await? {
            parts.push(format!("ARRAY(SELECT id FROM walpost.coverage_range WHERE relay = {relay} ORDER BY 1)"));
        }
        Ok(format!("hashtextextended(concat({}) COLLATE \"C\", 0)", parts.join(", ")))
    }
}

/// Returns a relay's periods, unless the role cannot use their table.
pub async fn stored_periods(session: &Session, relay: &str) -> Result<Option<Vec<Period>>, Error> {
    if !RelayTable::Coverage.is_usable(session).await? {
        return Ok(None);
    }
    let rows = session.query_prepared(PERIODS, &[&relay, &FORMAT_VERSION]).await?;
    rows.iter().map(period).collect::<Result<_, _>>().map(Some)
}

fn period(row: &Row) -> Result<Period, Error> {
    Ok(Period {
        table: table_name(row, "outbox_schema", "outbox_table")?,
        setup: field(row, "setup")?,
        since: field::<ServerTime>(row, "since")?.0,
        since_xid: field(row, "since_xid")?,
        had_rows: field(row, "had_rows")?,
        is_backfilled: field(row, "is_backfilled")?,
        awaits_start: lsn(row, "awaits_start")?,
    })
}
