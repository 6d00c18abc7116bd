//! Finds the changes of a relay's settings that only the operator can allow, and stores the confirmations.

use crate::operations::relays;
use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::lasting::{self, Lifetime, log_finding};
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql;
use walpost_postgres::own_records::destination::{note, store_note};

use super::change::{Change, Review};
use super::publisher::source;
use super::{destination, partitions, routes, switch};
use crate::config::Settings;
use crate::exit::CommandError;
use crate::operations::error::SetupError;
use crate::operations::setting_up::support;

/// The note with the names of the confirmed changes that no start has made yet. It is part of a stored format.
const CONFIRMED: &str = "confirmed_1";

/// Compares the configuration with the one with which the relay last published.
pub(crate) async fn review(sql: &sql::Session, settings: &Settings) -> Result<Review, PostgresError> {
    // Read them first, because another instance removes them after it has made the changes.
    let confirmed = confirmed(sql, settings).await?;
    let mut review = all_changes(sql, settings).await?;
    review.unconfirmed.retain(|change| !confirmed.contains(&change.name));
    Ok(review)
}

/// Like [`review`], as if nothing were confirmed.
async fn all_changes(sql: &sql::Session, settings: &Settings) -> Result<Review, PostgresError> {
    let previous = destination::previous(sql, settings).await?;
    let has_left_kafka = destination::has_left_kafka(settings, previous.as_ref());
    let mut review = Box::pin(switch::review(sql, settings, has_left_kafka)).await?;
    // One confirmation covers a new destination with its topics.
    match Box::pin(destination::change(sql, settings, previous.as_ref())).await? {
        Some(change) => review.unconfirmed.push(change),
        None => review.unconfirmed.extend(Box::pin(routes::change(sql, settings)).await?),
    }
    review.unconfirmed.extend(partitions::change_of_setting(sql, settings).await?);
    Ok(review)
}

/// Returns a change that keeps this process from publishing.
pub(crate) async fn obstacle(sql: &sql::Session, settings: &Settings) -> Result<Option<Change>, PostgresError> {
    destination::identify(settings).await;
    Ok(review(sql, settings).await?.unconfirmed.into_iter().next())
}

/// Fails if the configuration abandons open dead letters in Kafka, and the operator has not confirmed that.
pub(crate) async fn ensure_no_abandoned_dead_letters(
    sql: &sql::Session,
    settings: &Settings,
) -> Result<(), SetupError> {
    let has_left_kafka = destination::has_left_kafka(settings, destination::previous(sql, settings).await?.as_ref());
    match switch::abandoned_topic(sql, settings, has_left_kafka).await? {
        Some(change) if !confirmed(sql, settings).await?.contains(&change.name) => {
            Err(CommandError::refusal(&change.finding).into())
        }
        _ => Ok(()),
    }
}

/// Records the settings of a relay that is about to publish, after the caller has checked for an [`obstacle`]. Returns
/// a refusal if the destination has changed since. `walsender` is the process that streams to the relay.
pub(crate) async fn adopt(
    sql: &sql::Session,
    settings: &Settings,
    walsender: Option<u32>,
) -> Result<Result<(), Finding>, PostgresError> {
    let confirmed = confirmed(sql, settings).await?;
    // An instance with the old file can reconnect until one with the new file has started.
    let uses_confirmation = !confirmed.is_empty() && !all_changes(sql, settings).await?.unconfirmed.is_empty();
    if let Err(change) = Box::pin(destination::adopt(sql, settings, &confirmed)).await? {
        return Ok(Err(change.finding));
    }
    for warning in Box::pin(switch::review(sql, settings, false)).await?.warnings {
        log_finding!(&warning);
        lasting::show_setting(warning, Lifetime::HOUR);
    }
    // After a switch of modes, the counts are in the record of the other mode, which is the latest only until now.
    let counts = partitions::last_counts(sql, settings).await?;
    switch::adopt(sql, settings, walsender).await?;
    partitions::adopt(sql, settings, &counts).await?;
    relays::describe(sql, settings).await?;
    if uses_confirmation {
        store_note::<Vec<String>>(sql, &source(settings), CONFIRMED, None).await?;
    }
    Ok(Ok(()))
}

/// Confirms the change to the configured destination, which has this name. Returns a line that says what will change, if
/// anything will.
pub(crate) async fn confirm_destination(
    sql: &sql::Session,
    settings: &Settings,
    name: &str,
) -> Result<Option<Hint>, SetupError> {
    // Afterwards, the previous configuration could no longer replay them.
    ensure_no_abandoned_dead_letters(sql, settings).await?;
    let consequences = destination::announce(sql, settings).await?;
    if consequences.is_some() {
        store(sql, settings, name).await?;
    }
    Ok(consequences)
}

/// Stores a confirmation, which lasts until an instance starts with a confirmed change.
pub(crate) async fn store(sql: &sql::Session, settings: &Settings, name: &str) -> Result<(), SetupError> {
    let mut names = confirmed(sql, settings).await?;
    names.retain(|other| other != name);
    names.push(name.to_owned());
    if store_note(sql, &source(settings), CONFIRMED, Some(&names)).await? {
        return Ok(());
    }
    Err(cannot_store(sql).await?.into())
}

/// Returns the error for a decision that the role cannot store.
pub(crate) async fn cannot_store(sql: &sql::Session) -> Result<CommandError, PostgresError> {
    let message = "cannot store the decision, because the table is missing or the role cannot write to it";
    let hint = support::remedy(sql).await?;
    Ok(CommandError::refusal(Finding::error(codes::SUPPORT_TABLE_MISSING, "walpost.destination", message, hint)))
}

async fn confirmed(sql: &sql::Session, settings: &Settings) -> Result<Vec<String>, PostgresError> {
    Ok(note(sql, &source(settings), CONFIRMED).await?.unwrap_or_default())
}
