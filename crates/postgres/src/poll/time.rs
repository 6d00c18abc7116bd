//! Compares and writes time columns, which may hold local time.
//!
//! The sessions run in UTC, so a `timestamp` column without a configured zone needs no conversion.

use std::time::Duration;

use walpost_core::connect::postgres_text::Kind;
use walpost_core::router::outbox::Outbox;
use walpost_core::table::TableName;

use super::sql::after;
use crate::admin::inspect::Table;
use crate::catalog_sql::oid_of;
use crate::client::error::Error;
use crate::client::identifier::{quote_identifier, quote_literal};
use crate::client::sql::Session;

const INVALID_PARAMETER_VALUE: &str = "22023";

/// A column of type `timestamp` or `timestamptz`.
#[derive(Debug, Clone)]
pub(super) struct TimeColumn {
    /// The quoted name.
    name: String,
    /// The zone as a literal, if the column holds local time.
    zone: Option<String>,
}

impl TimeColumn {
    pub(super) fn new(name: &str, outbox: &Outbox, shape: Option<&Table>) -> Self {
        let is_local = shape.and_then(|shape| shape.kind_of(name)) == Some(Kind::Timestamp);
        let zone = outbox.router.mapping().time_zone.as_ref().filter(|_| is_local);
        Self { name: quote_identifier(name), zone: zone.map(|zone| quote_literal(zone.name())) }
    }

    /// Returns the column's text.
    pub(super) fn text(&self) -> String {
        format!("{}::text", self.name)
    }

    /// Returns the condition that the column is between two of its texts. The planner can skip partitions by it.
    pub(super) fn is_between(&self, first: &str, last: &str) -> String {
        format!("{} BETWEEN {} AND {}", self.name, quote_literal(first), quote_literal(last))
    }

    /// Returns the column as a `timestamptz`. PostgreSQL takes the later of two times that the clocks show alike.
    pub(super) fn instant(&self) -> String {
        match &self.zone {
            Some(zone) => format!("({} AT TIME ZONE {zone})", self.name),
            None => format!("{}::timestamptz", self.name),
        }
    }

    /// Converts a `timestamptz` to a value for the column.
    pub(super) fn value(&self, instant: &str) -> String {
        match &self.zone {
            Some(zone) => format!("(({instant}) AT TIME ZONE {zone})"),
            None => instant.to_owned(),
        }
    }

    /// Returns a value that is due after `delay`. If the clocks are set back meanwhile, it is late rather than early.
    pub(super) fn after(&self, delay: Duration) -> String {
        let value = self.value(&after(delay));
        match self.zone {
            Some(_) => {
                format!("greatest({value}, {} + interval '1 millisecond' * {})", self.value("now()"), delay.as_millis())
            }
            None => value,
        }
    }

    /// Returns the condition that the column is certainly before `instant`. It can use an index.
    pub(super) fn is_before(&self, instant: &str) -> String {
        let is_before = format!("{} < {}", self.name, self.value(instant));
        match self.zone {
            Some(_) => format!("({is_before} AND {} < {instant})", self.instant()),
            None => is_before,
        }
    }

    /// Returns the condition that the column's time has come by `clock`. It can use an index.
    ///
    /// After the clocks are set back, a row that matches `is_new` stays due, because its successors would otherwise
    /// overtake it. Retries and claims follow the clocks, or they would all expire at once during the repeated hour.
    pub(super) fn is_due(&self, clock: &str, is_new: &str) -> String {
        let has_come = format!("{} <= (SELECT {})", self.name, self.value(clock));
        match &self.zone {
            Some(zone) => format!("({} <= {} AND ({has_come} OR {is_new}))", self.name, latest_local_time(zone, clock)),
            None => has_come,
        }
    }
}

/// Returns a subquery for the latest time that the clocks of a zone have shown by `clock`. Both arguments are SQL.
///
/// Clocks are set back on a quarter hour, and by at most two hours.
#[must_use]
pub fn latest_local_time(zone: &str, clock: &str) -> String {
    format!(
        "(SELECT max(least(walpost_now, walpost_quarter - interval '1 microsecond') AT TIME ZONE {zone})
          FROM (SELECT {clock} AS walpost_now) AS clock,
              date_bin('15 minutes', walpost_now, timestamptz 'epoch') AS walpost_start,
              generate_series(walpost_start - interval '2 hours', walpost_start + interval '15 minutes',
                  interval '15 minutes') AS walpost_quarter)"
    )
}

/// Returns the default `TimeZone` of the database, and then those of the roles that may insert into a table.
///
/// The session must be stateless, because the start-up options of other sessions hide the server's default.
pub async fn default_time_zones(session: &Session, table: &TableName) -> Result<Vec<String>, Error> {
    let statement = format!(
        "SELECT reset_val FROM pg_settings WHERE name = 'TimeZone';
         SELECT DISTINCT ON (setrole) split_part(setting, '=', 2)
         FROM pg_db_role_setting, unnest(setconfig) AS setting
         WHERE setting ILIKE 'timezone=%'
             AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
             AND CASE WHEN setrole = 0 THEN true ELSE has_any_column_privilege(setrole, {}, 'INSERT') END
         ORDER BY setrole, setdatabase DESC",
        oid_of(table)
    );
    let rows = session.text_rows(&statement).await?;
    Ok(rows.iter().filter_map(|row| row.text(0)).map(str::to_owned).collect())
}

/// Returns whether the server's time zone database has this name.
pub async fn knows_time_zone(session: &Session, name: &str) -> Result<bool, Error> {
    match session.execute_batch(&format!("SELECT pg_catalog.now() AT TIME ZONE {}", quote_literal(name))).await {
        Err(error) if error.sqlstate() == Some(INVALID_PARAMETER_VALUE) => Ok(false),
        result => result.map(|()| true),
    }
}
