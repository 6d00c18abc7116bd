//! Finds the changes of a relay's settings that only the operator can allow, and stores the confirmations.
//!
//! Each change has a name that depends on what changes, such as `sink-3fa2c1d0`. A command that stays in a script
//! therefore confirms no later change.

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::lasting::{self, Lifetime, log_finding};
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql;
use walpost_postgres::own_records::destination::{note, store_note};

use super::profile::digest;
use super::publisher::source;
use super::{destination, partitions, switch};
use crate::config::Settings;
use crate::exit::CommandError;
use crate::operations::error::SetupError;
use crate::operations::setting_up::support;

/// The note with the names of the confirmed changes that no start has made yet. It is part of a stored format.
const CONFIRMED: &str = "confirmed_1";

/// How many hex digits of its hash a change's name has.
const NAME_DIGITS: usize = 8;

/// A change that needs a confirmation.
#[derive(Debug)]
pub(crate) struct Change {
    pub(crate) name: String,
    /// The refusal, whose hint ends with the command that confirms the change.
    pub(crate) finding: Finding,
}

impl Change {
    /// `purpose` says what the confirmation does, as in "to abandon them".
    pub(super) fn new(name: String, finding: Finding, purpose: &str) -> Self {
        let command = Hint::new(format!("{purpose}, run: ")).walpost(format!("init --confirm {name}"));
        Self { finding: finding.also(command), name }
    }
}

/// Returns the name of a change. `identity` is a text that differs for any other change of this kind.
pub(super) fn name(kind: &str, identity: &str) -> String {
    format!("{kind}-{:.NAME_DIGITS$}", digest(identity))
}

/// How a configuration differs from the one with which the relay last published.
#[derive(Debug, Default)]
pub(crate) struct Review {
    pub(crate) unconfirmed: Vec<Change>,
    pub(super) warnings: Vec<Finding>,
}

impl Review {
    pub(crate) async fn of(sql: &sql::Session, settings: &Settings) -> Result<Self, PostgresError> {
        // Read them first, because another instance removes them after it has made the changes.
        let confirmed = confirmed(sql, settings).await?;
        let previous = destination::previous(sql, settings).await?;
        let mut review =
            switch::review(sql, settings, destination::has_left_kafka(settings, previous.as_ref())).await?;
        review.unconfirmed.extend(destination::change(sql, settings, previous.as_ref()).await?);
        review.unconfirmed.extend(partitions::change_of_setting(sql, settings).await?);
        review.unconfirmed.retain(|change| !confirmed.contains(&change.name));
        Ok(review)
    }

    /// Returns an error for each unconfirmed change, and the warnings.
    pub(crate) fn findings(self) -> Vec<Finding> {
        self.unconfirmed.into_iter().map(|change| change.finding).chain(self.warnings).collect()
    }
}

/// Returns the error for a change that keeps this process from publishing.
pub(crate) async fn refusal(sql: &sql::Session, settings: &Settings) -> Result<Option<Finding>, PostgresError> {
    destination::identify(settings).await;
    Ok(Review::of(sql, settings).await?.unconfirmed.into_iter().next().map(|change| change.finding))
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

/// Records the settings of a relay that is about to publish, after the caller has checked for a [`refusal`]. Returns
/// another refusal if the destination has changed since. `walsender` is the process that streams to the relay.
pub(crate) async fn adopt(
    sql: &sql::Session,
    settings: &Settings,
    walsender: Option<u32>,
) -> Result<Result<(), Finding>, PostgresError> {
    if let Err(change) = destination::adopt(sql, settings).await? {
        return Ok(Err(change.finding));
    }
    for warning in switch::review(sql, settings, false).await?.warnings {
        log_finding!(&warning);
        lasting::show_setting(warning, Lifetime::HOUR);
    }
    // After a switch of modes, the counts are in the record of the other mode, which is the latest only until now.
    let counts = partitions::last_counts(sql, settings).await?;
    switch::adopt(sql, settings, walsender).await?;
    partitions::adopt(sql, settings, &counts).await?;
    if !confirmed(sql, settings).await?.is_empty() {
        store_note::<Vec<String>>(sql, &source(settings), CONFIRMED, None).await?;
    }
    Ok(Ok(()))
}

/// Stores a confirmation, which lasts until the next start.
pub(crate) async fn store(sql: &sql::Session, settings: &Settings, change: &Change) -> Result<(), SetupError> {
    let mut names = confirmed(sql, settings).await?;
    names.push(change.name.clone());
    if store_note(sql, &source(settings), CONFIRMED, Some(&names)).await? {
        return Ok(());
    }
    Err(cannot_store(sql).await?.into())
}

/// Returns the error for a decision that the role cannot store.
pub(in crate::operations) async fn cannot_store(sql: &sql::Session) -> Result<CommandError, PostgresError> {
    let message = "cannot store the decision, because the table is missing or the role cannot write to it";
    let hint = support::remedy(sql).await?;
    Ok(CommandError::refusal(&Finding::error(codes::SUPPORT_TABLE_MISSING, "walpost.destination", message, hint)))
}

async fn confirmed(sql: &sql::Session, settings: &Settings) -> Result<Vec<String>, PostgresError> {
    Ok(note(sql, &source(settings), CONFIRMED).await?.unwrap_or_default())
}
