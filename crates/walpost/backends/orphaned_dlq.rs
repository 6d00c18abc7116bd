//! Whether rows are set aside still that this relay no longer looks after, because it had another name, another store or another policy then: it would send
//! what comes behind them.

use walpost_core::diagnostics::finding::Finding;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql;
use walpost_postgres::dlq::orphaned;

use crate::backends::dlq;
use crate::config::settings::{DlqStoreKind, Settings, Store};

/// Why it cannot be said.
#[derive(Debug)]
pub enum LookupError {
    /// The database did not answer.
    Postgres(PostgresError),
    /// Nor did the store of letters.
    Letters(dlq::Error),
}

/// What stands in the way, if such letters are open.
///
/// # Errors
/// The checkpoints or the letters cannot be read.
pub async fn letters(sql: &sql::Session, settings: &Settings) -> Result<Option<Finding>, LookupError> {
    match of_a_store(sql, settings).await? {
        None => of_a_name(sql, settings).await,
        finding => Ok(finding),
    }
}

/// Letters of this relay where it keeps none any more.
async fn of_a_store(sql: &sql::Session, settings: &Settings) -> Result<Option<Finding>, LookupError> {
    let (dead_letter, name) = (settings.dead_letter(), settings.name());
    let left = |open: u64, place: &str| {
        let sentence = format!(
            "[dlq_orphaned_store] {} in {place} would be overtaken by the rows behind: as it is configured now, this relay keeps none there",
            counted(open)
        );
        let remedy = "configure it as it was (dead_letter.on_bad_row, dead_letter.store, checkpoint.store), at least until they are sent or dropped";
        (open > 0).then(|| Finding::error("dead_letter", sentence, remedy))
    };
    let mut finding = None;
    if !dead_letter.is_used_table() {
        finding = left(orphaned::open_letters(sql, name).await.map_err(LookupError::Postgres)?, "walpost.dead_letter");
    }
    if finding.is_none() && !dead_letter.is_used() {
        let open = dlq::open_of(settings, name).await.map_err(LookupError::Letters)?;
        finding = left(open, &format!("topic \"{}\"", dead_letter.topic()));
    }
    Ok(finding)
}

/// Letters of a former name.
async fn of_a_name(sql: &sql::Session, settings: &Settings) -> Result<Option<Finding>, LookupError> {
    let dead_letter = settings.dead_letter();
    // Elsewhere nothing tells whose slot it was: a file has the checkpoint of one relay, and where nothing may be published twice, a start without one
    // is refused anyway.
    if !dead_letter.is_used() || settings.checkpoint().store() != &Store::Postgres {
        return Ok(None);
    }
    let names = orphaned::names(sql, settings.name(), settings.source().slot()).await.map_err(LookupError::Postgres)?;
    for name in names {
        let open = match dead_letter.store() {
            DlqStoreKind::Postgres => orphaned::open_letters(sql, &name).await.map_err(LookupError::Postgres)?,
            DlqStoreKind::Kafka(_) => dlq::open_of(settings, &name).await.map_err(LookupError::Letters)?,
        };
        if open > 0 {
            return Ok(Some(finding(settings, &name, open)));
        }
    }
    Ok(None)
}

fn counted(letters: u64) -> String {
    if letters == 1 { "1 dead letter".to_owned() } else { format!("{letters} dead letters") }
}

fn finding(settings: &Settings, former: &str, open: u64) -> Finding {
    let (name, slot) = (settings.name(), settings.source().slot());
    let letters = counted(open);
    let sentence = format!(
        "[dlq_orphaned_name] the slot \"{slot}\" was read by a relay of the name \"{former}\", and {letters} of that name would be overtaken by the rows behind: this relay knows nothing of them"
    );
    let quoted = |text: &str| format!("'{}'", text.replace('\'', "''"));
    let back = format!("write name = \"{former}\", at least until they are sent or dropped");
    let remedy = match settings.dead_letter().store() {
        DlqStoreKind::Postgres => format!(
            "{back}; or take them over by UPDATE walpost.dead_letter SET relay = {} WHERE relay = {}",
            quoted(name),
            quoted(former)
        ),
        DlqStoreKind::Kafka(_) => back,
    };
    Finding::error("name", sentence, remedy)
}
