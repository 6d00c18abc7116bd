//! `walpost init --confirm`: allows changes that the relay has refused, or that it waits with.

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_postgres::client::sql;

use crate::backends::database::STATEMENT_TIMEOUT;
use crate::config::Settings;
use crate::exit::{CommandError, Exit, Outcome};
use crate::operations::history::Audit;
use crate::operations::reconfiguring::confirmation;
use crate::operations::reconfiguring::destination;
use crate::operations::reconfiguring::partitions::{self, Added};
use crate::operations::setting_up::setup::refuse_foreign_code;
use crate::output;

const OPERATION: &str = "confirm change";

/// Confirms the changes with these names.
pub(crate) async fn confirm(settings: Settings, names: &[String]) -> Outcome {
    let sql = settings.connect(STATEMENT_TIMEOUT).await?;
    refuse_foreign_code(&sql, &settings).await?;
    for name in names {
        let confirmed = match name.parse() {
            Ok(added) => confirm_partitions(&sql, &settings, &added).await?,
            Err(()) => confirm_setting(&sql, &settings, name).await?,
        };
        let Some(confirmed) = confirmed else {
            report!("no change awaits the confirmation {name:?}");
            continue;
        };
        Audit::new(&settings, None, &[]).begin(OPERATION, name).await.finish(0).await;
        output::report(Hint::new("confirmed: ").append(confirmed));
    }
    let remaining = confirmation::review(&sql, &settings).await?.unconfirmed;
    if remaining.is_empty() {
        return Ok(Exit::Success);
    }
    Err(CommandError::of_all(Exit::SourceRefused, remaining.into_iter().map(|change| change.finding)))
}

/// Returns what was confirmed, unless the configuration has no such change.
async fn confirm_setting(sql: &sql::Session, settings: &Settings, name: &str) -> Result<Option<Hint>, CommandError> {
    if destination::name_of_change(sql, settings).await?.as_deref() == Some(name) {
        return Ok(confirmation::confirm_destination(sql, settings, name).await?);
    }
    let unconfirmed = confirmation::review(sql, settings).await?.unconfirmed;
    if let Some(change) = unconfirmed.iter().find(|change| change.name == name) {
        confirmation::store(sql, settings, name).await?;
        return Ok(Some(Hint::new(&change.finding.what)));
    }
    if !settings.knows_sink_address() {
        let cause = "the sink's address is in a variable or a file that this command cannot read";
        return Err(not_confirmed(name, cause.to_owned(), Hint::new("run it with the relay's environment")));
    }
    Ok(None)
}

async fn confirm_partitions(
    sql: &sql::Session,
    settings: &Settings,
    added: &Added,
) -> Result<Option<Hint>, CommandError> {
    let Added { topic, before, now } = added;
    let stored = partitions::last_counts(sql, settings).await?;
    if stored.get(topic) == Some(before) {
        // A mistyped count would move the keys twice.
        let actual = partitions::added(settings, &stored).await.into_iter().find(|actual| actual.topic == *topic);
        if actual.as_ref() != Some(added) {
            let cause = match actual {
                Some(actual) => format!("the topic has {} partitions, not {now}", actual.now),
                None => format!("the brokers do not show more than {before} partitions"),
            };
            return Err(not_confirmed(&added.to_string(), cause, pending_changes()));
        }
    }
    if added.confirm(sql, settings).await? {
        return Ok(Some(Hint::new(format!(
            "the keys of the topic {topic:?} now use {now} partitions. A running instance switches within a minute, \
             and logs topic_partitions_adopted; resume the writers after that"
        ))));
    }
    let cause = match stored.get(topic) {
        Some(stored) if stored >= now => return Ok(None),
        Some(stored) => format!("the keys of the topic use {stored} partitions, not {before}"),
        None => "the relay has stored no count for that topic".to_owned(),
    };
    Err(not_confirmed(&added.to_string(), cause, pending_changes()))
}

fn pending_changes() -> Hint {
    Hint::new("for the pending changes, run: ").walpost("check")
}

fn not_confirmed(name: &str, cause: String, hint: Hint) -> CommandError {
    let failure = Problem::new(codes::USAGE, format!("cannot confirm {name:?}"));
    CommandError::usage(failure.cause(cause).hint(hint))
}
