//! Keeps a relay that changes its mode or its sink from forgetting what it has left behind.

use walpost_postgres::admin::inspect::table::table_shape;
use walpost_postgres::objects::RelayTable;

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::router::outbox::Outbox;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::inspect::{self};
use walpost_postgres::admin::repair;
use walpost_postgres::client::identifier::SlotName;
use walpost_postgres::client::sql;
use walpost_postgres::dlq::orphaned;
use walpost_postgres::own_records::publisher::{self, Publisher};
use walpost_postgres::poll::{PolledTable, join};
use walpost_postgres::retention::other_relays;

use super::change::{self, Change, Review};
use super::profile::Profile;
use super::publisher::{current, previous, readable_topic, source};
use crate::backends::dlq::drop_owner;
use crate::config::Settings;
use crate::operations::earlier;
use crate::operations::error::SetupError;
use crate::operations::history::Audit;
use crate::operations::recovering::backfill;
use crate::operations::rows::{coverage, discarded, tables};
use crate::operations::setting_up::polled::Polled;

/// Finds what the first start would abandon, and warns if the relay already publishes this way. `has_left_kafka` is
/// whether the sink was Kafka and is not any more.
pub(super) async fn review(
    sql: &sql::Session,
    settings: &Settings,
    has_left_kafka: bool,
) -> Result<Review, PostgresError> {
    let mut review = Review::default();
    review.unconfirmed.extend(abandoned_topic(sql, settings, has_left_kafka).await?);
    for outbox in settings.outboxes().iter() {
        let Some(table) = polled_table(sql, settings, outbox).await? else { continue };
        let previous = predecessor(sql, settings, &table).await?;
        if settings.is_polling() {
            left_by_wal_mode(sql, settings, &table, previous.as_ref(), &mut review).await?;
        } else {
            review.unconfirmed.extend(left_by_poll_mode(sql, settings, &table, previous.as_ref()).await?);
        }
    }
    Ok(review)
}

/// Records how this instance publishes.
pub(super) async fn adopt(
    sql: &sql::Session,
    settings: &Settings,
    walsender: Option<u32>,
) -> Result<(), PostgresError> {
    current(settings).store(sql, walsender).await
}

/// Returns the profiles of the other relays in WAL mode.
pub(crate) async fn other_profiles(sql: &sql::Session, settings: &Settings) -> Result<Vec<String>, PostgresError> {
    publisher::other_profiles(sql, &source(settings)).await
}

/// Returns whether the instance that reads the slot keeps its record up to date. Another program has none.
pub(crate) async fn is_recorded(sql: &sql::Session, settings: &Settings) -> Result<bool, PostgresError> {
    Ok(current(settings).running(sql).await?.is_some())
}

/// Compares a standby with the instance that is reading its slot.
pub(crate) async fn active_instance(sql: &sql::Session, settings: &Settings) -> Result<Option<Finding>, PostgresError> {
    let running = current(settings).running(sql).await?;
    Ok(running.and_then(|running| Profile::of(settings).compare(&running.profile)))
}

/// Returns the profiles of the instances that are publishing from this slot or table.
pub(super) async fn running_profiles(sql: &sql::Session, settings: &Settings) -> Result<Vec<String>, PostgresError> {
    let Some(polled) = Polled::of(settings) else {
        return Ok(Vec::from_iter(current(settings).running(sql).await?.map(|running| running.profile)));
    };
    match polled_table(sql, settings, polled.outbox).await? {
        Some(table) if join::records_settings(sql).await? => {
            Ok(join::profiles(sql, &table).await?.into_iter().map(|running| running.profile).collect())
        }
        _ => Ok(Vec::new()),
    }
}

/// Returns whether a relay in WAL mode takes this outbox over from a poller. The switch has its own refusal, if that has
/// left unsent rows.
pub(crate) async fn follows_poller(
    sql: &sql::Session,
    settings: &Settings,
    outbox: &Outbox,
) -> Result<bool, PostgresError> {
    let Some(table) = polled_table(sql, settings, outbox).await? else { return Ok(false) };
    match previous(sql, settings).await? {
        Some(previous) => Ok(previous.slot().is_none()),
        None => Ok(table.was_polled(sql).await? && !other_relays::has_live_pollers(sql, &outbox.table).await?),
    }
}

/// Records the number of open dead letters in Kafka, because a relay with another sink cannot read it there.
pub(crate) async fn record_dead_letters(
    sql: &sql::Session,
    settings: &Settings,
    count: u64,
) -> Result<(), PostgresError> {
    let current = current(settings);
    if current.dlq_topic.is_none() {
        return Ok(());
    }
    current.store_open_dead_letters(sql, count).await
}

/// Like [`previous`]. The first poller of a table also succeeds a stopped relay with another name, because the name
/// defaults to the slot, which poll mode has no use for.
async fn predecessor(
    sql: &sql::Session,
    settings: &Settings,
    table: &PolledTable,
) -> Result<Option<Publisher>, PostgresError> {
    match previous(sql, settings).await? {
        None if settings.is_polling() && !table.was_polled(sql).await? => {
            Publisher::stopped(sql, &table.outbox().table.to_string()).await
        }
        previous => Ok(previous),
    }
}

pub(super) async fn abandoned_topic(
    sql: &sql::Session,
    settings: &Settings,
    has_left_kafka: bool,
) -> Result<Option<Change>, PostgresError> {
    let left = match &previous(sql, settings).await? {
        Some(Publisher { dlq_topic: Some(topic), open_dead_letters: count @ 1.., .. })
            if readable_topic(settings) != Some(topic) =>
        {
            format!("has open dead letters in the Kafka topic {topic:?} ({count})")
        }
        None if has_left_kafka && earlier::may_have_dead_letters_in_kafka(sql, settings).await? => {
            "may have open dead letters in Kafka".to_owned()
        }
        _ => return Ok(None),
    };
    let message = format!(
        "the relay {left}. With this configuration, they would never be published, and later events would overtake them"
    );
    let hint = "replay or drop them with the previous configuration";
    let finding = Finding::error(codes::SINK_CHANGE_UNCONFIRMED, "dead_letter", message, hint);
    Ok(Some(Change::new(change::name("dead-letters", &left), finding, "to abandon them")))
}

async fn left_by_wal_mode(
    sql: &sql::Session,
    settings: &Settings,
    table: &PolledTable,
    previous: Option<&Publisher>,
    review: &mut Review,
) -> Result<(), PostgresError> {
    let name = &table.outbox().table;
    let is_first = is_first_poll(sql, table, previous).await?;
    let mut left = Vec::new();
    // Later, the check for an unused slot reports it.
    if is_first && let Some(slot) = old_slot(sql, settings, table.outbox(), previous).await? {
        left.push(format!("the slot \"{slot}\", which retains WAL until it is dropped"));
    }
    if let Some(access) = repair::outbox(sql, name).await?
        && other_relays::open_event_ids(sql, name, access.id).await?.is_some_and(|ids| !ids.is_empty())
        && let count @ 1.. =
            orphaned::open_dead_letters(sql, previous.map_or(settings.name(), |previous| &previous.relay)).await?
    {
        left.push(format!("open dead letters in walpost.dead_letter ({count})"));
    }
    if left.is_empty() {
        return Ok(());
    }
    let left = format!("WAL mode has left {}", left.join(", and "));
    if !is_first {
        let message = format!("{left}, which poll mode ignores");
        let hint = "once the poller has sent their rows, delete them";
        review.warnings.push(Finding::warning(codes::MODE_CHANGED, "source.mode", message, hint));
        return Ok(());
    }
    let unsent = table.count_pending(sql).await?;
    let cause = format!(
        "{left}. It marks no row as sent, so poll mode would publish all pending rows of {name} ({unsent}), even those \
         that were published before"
    );
    review.unconfirmed.push(change_of_mode(&cause, &left));
    Ok(())
}

async fn left_by_poll_mode(
    sql: &sql::Session,
    settings: &Settings,
    table: &PolledTable,
    previous: Option<&Publisher>,
) -> Result<Option<Change>, PostgresError> {
    let name = &table.outbox().table;
    let is_first = match previous {
        Some(previous) => previous.slot().is_none(),
        None => {
            let is_new = coverage::periods(sql, settings).await?.iter().any(|period| period.awaits_start.is_some());
            is_new && table.was_polled(sql).await? && !other_relays::has_live_pollers(sql, name).await?
        }
    };
    if !is_first {
        return Ok(None);
    }
    if let scheduled @ 1.. = table.count_scheduled(sql).await? {
        let cause = format!(
            "rows of {name} are scheduled for later ({scheduled}). WAL mode cannot wait for them, and would make them \
             dead letters that park their keys"
        );
        return Ok(Some(change_of_mode(&cause, &name.to_string())));
    }
    if backfill::is_configured(settings, name) && backfill::may_be_pending(sql, settings).await? {
        return Ok(None);
    }
    let periods = coverage::periods(sql, settings).await?;
    let left = table.count_left(sql, periods.iter().find(|period| period.table == *name)).await?;
    let cause = format!(
        "poll mode has left unsent rows in {name} ({left}). Without a backfill, WAL mode would never publish them, and \
         later events would overtake them"
    );
    Ok((left > 0).then(|| change_of_mode(&cause, &name.to_string())))
}

fn change_of_mode(cause: &str, identity: &str) -> Change {
    let hint = "follow the steps in `walpost man --read polling#switching-modes`";
    let finding = Finding::error(codes::MODE_CHANGE_UNCONFIRMED, "source.mode", cause, hint);
    Change::new(change::name("mode", identity), finding, "to switch without them")
}

async fn is_first_poll(
    sql: &sql::Session,
    table: &PolledTable,
    previous: Option<&Publisher>,
) -> Result<bool, PostgresError> {
    match previous {
        Some(previous) => {
            Ok(previous.slot().is_some() && !other_relays::has_live_pollers(sql, &table.outbox().table).await?)
        }
        None => Ok(!table.was_polled(sql).await?),
    }
}

/// Returns the slot through which this relay streamed the table, if it still exists.
async fn old_slot(
    sql: &sql::Session,
    settings: &Settings,
    outbox: &Outbox,
    previous: Option<&Publisher>,
) -> Result<Option<SlotName>, PostgresError> {
    let periods = coverage::periods(sql, settings).await?;
    let configured = settings.slot();
    let slot = match (previous, periods.iter().find(|period| period.table == outbox.table)) {
        (Some(previous), _) => previous.slot(),
        (None, Some(period)) => coverage::slot_of(period),
        (None, None) => {
            let is_own = periods.is_empty() && orphaned::names(sql, settings.name(), configured).await?.is_empty();
            (is_own && other_relays::is_in_a_publication(sql, &outbox.table).await?).then(|| configured.clone())
        }
    };
    let Some(slot) = slot else { return Ok(None) };
    let database = inspect::slot_state(sql, &slot).await?.and_then(|state| state.database);
    Ok((database.as_deref() == Some(settings.connection().database())).then_some(slot))
}

/// Until the first start in poll mode, copies the drops of a WAL relay with another name. Returns whether that start is
/// still to come.
pub(crate) async fn inherit_drops(
    sql: &sql::Session,
    settings: &Settings,
    table: &PolledTable,
) -> Result<bool, PostgresError> {
    let previous = predecessor(sql, settings, table).await?;
    let is_first = is_first_poll(sql, table, previous.as_ref()).await?;
    if let Some(previous) = previous.filter(|previous| is_first && previous.relay != settings.name()) {
        drop_owner(settings).inherit(sql, &previous.relay).await?;
    }
    Ok(is_first)
}

/// At the first start in poll mode, marks the rows that were dropped or erased in WAL mode as sent, because a poller reads
/// only the status. Their records stay.
pub(crate) async fn apply_discards(
    sql: &sql::Session,
    polled: Polled<'_>,
    table: &PolledTable,
) -> Result<(), SetupError> {
    let Polled { settings, outbox, .. } = polled;
    if !inherit_drops(sql, settings, table).await? {
        return Ok(());
    }
    earlier::record_drops_in_table(sql, settings).await;
    let readable = tables::open(sql, settings, outbox, &[], None).await?;
    let Some(condition) = discarded::condition(sql, settings, outbox, &readable.table, &readable.shape).await? else {
        return Ok(());
    };
    if let rows @ 1.. = table.mark_sent(sql, &condition).await? {
        tracing::info!(
            code = "discarded_rows_marked",
            rows,
            "marked the rows that were dropped or erased in WAL mode as sent"
        );
        let audit = Audit::new(settings, None, &[]);
        let subject = format!("{}, dropped and erased rows marked as sent", outbox.table);
        audit.add_to_today(audit.start("switch to poll mode", &subject), rows).await;
    }
    Ok(())
}

/// Returns the outbox as a poller sees it, if it is set up for polling.
pub(crate) async fn polled_table(
    sql: &sql::Session,
    settings: &Settings,
    outbox: &Outbox,
) -> Result<Option<PolledTable>, PostgresError> {
    if !RelayTable::Leases.is_usable(sql).await? {
        return Ok(None);
    }
    let Some(shape) = table_shape(sql, &outbox.table).await? else { return Ok(None) };
    let columns = settings.poll().for_table(&shape).columns;
    let needed = [&columns.id, &columns.status, &columns.attempt_count, &columns.next_attempt_at];
    let is_set_up = needed.iter().all(|name| shape.kind_of(name).is_some());
    let may_be_read = repair::outbox(sql, &outbox.table).await?.is_some_and(|access| access.may_be_read);
    Ok((is_set_up && may_be_read).then(|| PolledTable::new(outbox.clone(), settings.poll().clone(), shape, None)))
}
