//! `walpost history`: lists the audit trail.

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::time::Timestamp;
use walpost_postgres::objects::RelayTable;
use walpost_postgres::own_records::history::{self, Entry};

use super::counted;
use super::dlq::printable;
use crate::config::Settings;
use crate::exit::{CommandError, Exit, Outcome};
use crate::operations::error::SetupError;
use crate::operations::history::connect;
use crate::operations::setting_up::support;

/// The options of `walpost history`.
#[derive(Debug)]
pub(crate) struct History {
    pub(crate) since: Option<Timestamp>,
    pub(crate) limit: u32,
    pub(crate) is_json: bool,
}

/// Prints the latest operations of all relays of the database, the oldest first.
pub(crate) async fn history(settings: Settings, options: History) -> Outcome {
    let mut entries = read(&settings, &options).await?;
    if entries.len() as u64 > options.limit.into() {
        entries.pop();
        complain!("showing the latest {}; raise --limit to see more", counted(options.limit.into(), "operation"));
    }
    if entries.is_empty() && !options.is_json {
        report!("no operation is recorded{}", if options.since.is_some() { " in that period" } else { "" });
    }
    for entry in entries.iter().rev() {
        match options.is_json {
            true => say!("{}", serde_json::to_string(entry).unwrap_or_default()),
            false => print(entry),
        }
    }
    Ok(Exit::Success)
}

async fn read(settings: &Settings, options: &History) -> Result<Vec<Entry>, SetupError> {
    let sql = connect(settings.connection()).await?;
    if !RelayTable::History.exists(&sql).await? {
        let failure = Problem::new(codes::SUPPORT_TABLE_MISSING, "this database has no audit trail")
            .cause("the table walpost.history does not exist")
            .hint(support::remedy(&sql).await?);
        return Err(CommandError::refusal(failure).into());
    }
    Ok(history::list(&sql, options.since, i64::from(options.limit) + 1).await?)
}

fn print(entry: &Entry) {
    let Entry { id, relay, operation, subject, operator, role, started_at, .. } = entry;
    let events = entry.events.map(|events| format!(", {}", counted(events.unsigned_abs(), "event")));
    let state = if entry.finished_at.is_some() { "" } else { ", not finished" };
    let mut lines = vec![
        format!("{id}  {started_at}  {operation}{}{state}", events.unwrap_or_default()),
        format!("  by:   {operator} as role {role}, for relay {relay}"),
        format!("  what: {subject}"),
    ];
    lines.extend(entry.note.as_ref().map(|note| format!("  note: {note}")));
    for line in lines {
        say!("{}", printable(&line));
    }
}
