//! Derives the records that an earlier release did not keep from those that it did. The conversions that need no
//! settings are in [`walpost_postgres::own_records::earlier`].

use walpost_core::codes;
use walpost_core::dlq::admin::State;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::lasting::{Lifetime, raise};
use walpost_core::severity::Severity;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::timelines::VisibleState;
use walpost_postgres::client::sql;
use walpost_postgres::objects::RelayTable;
use walpost_postgres::own_records::destination::Destination;
use walpost_postgres::own_records::horizon;

use super::error::SetupError;
use super::rows::{coverage, discarded};
use crate::config::Settings;
use crate::config::settings::DlqStoreKind;

/// Records the drops that are only in the DLQ. It is safe to repeat.
pub(crate) async fn record_drops(sql: &sql::Session, settings: &Settings) -> Result<(), SetupError> {
    discarded::record_drops(sql, settings, &[State::Dropped]).await
}

/// Like [`record_drops`], for a starting relay, which must neither read a DLQ topic twice nor fail.
pub(crate) async fn record_drops_in_table(sql: &sql::Session, settings: &Settings) {
    let record = async {
        let is_in_table = settings.dead_letter().store() == &DlqStoreKind::Postgres;
        if is_in_table && RelayTable::DeadLetter.is_usable(sql).await? && RelayTable::Dropped.is_usable(sql).await? {
            record_drops(sql, settings).await?;
        }
        Ok::<_, SetupError>(())
    };
    if let Err(error) = record.await {
        let warning = Problem::new(codes::REPLAY_DROPS_UNKNOWN, "cannot record the drops of an earlier release");
        let warning = warning.because(error);
        raise!(Finding::of(Severity::Warning, "walpost.dropped", warning), Lifetime::HOUR);
    }
}

/// Returns the previous destination of a relay that has stored none, if its periods name another type of sink.
pub(super) async fn destination(sql: &sql::Session, settings: &Settings) -> Result<Option<Destination>, PostgresError> {
    let periods = coverage::periods(sql, settings).await?;
    let sink = periods.iter().find_map(|period| coverage::sink_of(period, settings));
    Ok(sink.filter(|sink| *sink != settings.sink_type()).map(Destination::of_type))
}

/// A relay without a publisher's record has not counted its open dead letters in Kafka. But while it had any, it kept
/// other relays from pruning.
pub(super) async fn may_have_dead_letters_in_kafka(
    sql: &sql::Session,
    settings: &Settings,
) -> Result<bool, PostgresError> {
    let system = VisibleState::read(sql, settings.connection()).await?.server.system;
    let is_held = horizon::load(sql, settings.name(), system).await?.is_some_and(|horizon| !horizon.is_released);
    Ok(is_held && coverage::periods(sql, settings).await?.iter().any(|period| period.awaits_start.is_none()))
}
