//! Advances and reports the sequences that a move by logical replication has left behind their tables.

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::table::TableName;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql;
use walpost_postgres::own_records::sequences::{self, Position, Purpose, Sequence};

use crate::config::Settings;

/// Advances those of walpost's own tables, as far as the role may. It locks no outbox.
pub(crate) async fn advance_own(sql: &sql::Session) -> Result<(), PostgresError> {
    advance(sql, sequences::all(sql, &[]).await?).await.map(drop)
}

/// Also advances those that walpost has added to the outboxes. Returns the names of the advanced ones.
pub(crate) async fn advance_all(sql: &sql::Session, settings: &Settings) -> Result<Vec<String>, PostgresError> {
    advance(sql, all(sql, settings).await?).await
}

async fn advance(sql: &sql::Session, sequences: Vec<Sequence>) -> Result<Vec<String>, PostgresError> {
    let mut advanced = Vec::new();
    for sequence in sequences {
        if let Position::Behind { statement, may_advance: true } = &sequence.position {
            sql.execute_batch(statement).await?;
            advanced.push(sequence.name);
        }
    }
    Ok(advanced)
}

async fn all(sql: &sql::Session, settings: &Settings) -> Result<Vec<Sequence>, PostgresError> {
    let outboxes: Vec<&TableName> = settings.outboxes().iter().map(|outbox| &outbox.table).collect();
    sequences::all(sql, &outboxes).await
}

/// Reports the sequences that harm the application, and those that a start would not advance.
pub(crate) async fn findings(sql: &sql::Session, settings: &Settings) -> Result<Vec<Finding>, PostgresError> {
    let mut findings = Vec::new();
    for Sequence { name, purpose, position } in all(sql, settings).await? {
        let Position::Behind { statement, may_advance } = position else { continue };
        let (harm, hint) = match purpose {
            Purpose::OwnId => ("the application's inserts fail, or sort before older events", Hint::as_owner("init")),
            Purpose::OwnTable if !may_advance => {
                ("new entries would sort before older ones", Hint::new("as the owner, run: ").sql(&statement))
            }
            Purpose::OwnTable | Purpose::PrimaryKey => continue,
        };
        let message = format!("the sequence is behind its table, as after a move by logical replication, so {harm}");
        findings.push(Finding::error(codes::SEQUENCE_BEHIND, Subject::other(&name), message, hint));
    }
    Ok(findings)
}

/// Returns an ID sequence of the polled table that this role cannot bring up to date.
pub(crate) async fn out_of_reach(sql: &sql::Session, settings: &Settings) -> Result<Option<String>, PostgresError> {
    if !settings.is_polling() {
        return Ok(None);
    }
    let is_out_of_reach = |sequence: &Sequence| {
        let is_stuck = matches!(sequence.position, Position::Unknown | Position::Behind { may_advance: false, .. });
        sequence.purpose != Purpose::OwnTable && is_stuck
    };
    Ok(all(sql, settings).await?.into_iter().find(is_out_of_reach).map(|sequence| sequence.name))
}
