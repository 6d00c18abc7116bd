//! Asks before a set-up breaks another user of the database.
//!
//! walpost's tables may not exist yet, so nothing stores the answer. `init --confirm` gives it, and then sets up.

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql;
use walpost_postgres::set_up::neighbours::{Neighbours, Replica, WholeRowUse};
use walpost_postgres::set_up::{Step, script};

use super::wanted::Extras;
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::operations::error::SetupError;
use crate::operations::reconfiguring::change;

/// How the name of such a confirmation begins.
const KIND: &str = "set-up";

/// How many tables and functions a message names.
const EXAMPLES: usize = 10;

pub(crate) fn is_name(name: &str) -> bool {
    name.starts_with(KIND)
}

/// What a set-up would break, and nobody has confirmed.
#[derive(Debug, Default)]
pub(crate) struct Harms {
    /// An error for each.
    pub(crate) findings: Vec<Finding>,
    /// The script that prepares the logical replicas. It is empty if there are none.
    pub(crate) replica_sql: String,
}

impl Harms {
    pub(crate) async fn of(
        sql: &sql::Session,
        settings: &Settings,
        steps: &[Step],
        extras: &Extras,
    ) -> Result<Self, PostgresError> {
        let Neighbours { replicas, whole_row_uses } =
            Neighbours::read(sql, steps, settings.slot(), settings.source().publications()).await?;
        let name = name_of(&replicas, &whole_row_uses);
        let mut harms = Self::default();
        if extras.confirmed.contains(&name) {
            return Ok(harms);
        }
        let command = Extras { confirmed: vec![name], ..extras.clone() }.command();
        for replica in &replicas {
            harms.findings.push(stopped_replica(replica, &command, extras.is_partitioned));
            harms.replica_sql += &replica_sql(replica);
        }
        if let Some(outbox) = settings.outboxes().first()
            && !whole_row_uses.is_empty()
        {
            harms.findings.push(broken_sql(&Subject::outbox(&outbox.table), &whole_row_uses, &command));
        }
        Ok(harms)
    }

    /// Fails if there are any.
    pub(crate) fn refuse(&self) -> Result<(), SetupError> {
        if self.findings.is_empty() {
            return Ok(());
        }
        Err(CommandError::of_all(Exit::SourceRefused, &self.findings).into())
    }
}

/// Returns the name that confirms these harms and no others. It leaves out the functions, because the hint asks the
/// user to correct those first.
fn name_of(replicas: &[Replica], uses: &[WholeRowUse]) -> String {
    let mut subjects: Vec<String> = replicas.iter().map(replica_sql).collect();
    subjects.extend(uses.iter().filter(|it| matches!(it, WholeRowUse::Table(_))).map(WholeRowUse::to_string));
    change::name(KIND, &subjects.join("\n"))
}

fn stopped_replica(Replica { publication, slots, .. }: &Replica, command: &str, is_partitioned: bool) -> Finding {
    let message = "nothing was changed, because the set-up would stop a logical replica for all its tables";
    let mut cause = format!(
        "the publication would send tables or columns that its subscribers lack, and these slots may belong to one: {}",
        slots.join(", ")
    );
    if is_partitioned {
        cause += ". With --partitioned, a subscriber also needs the partition of each day, which the SQL lacks";
    }
    let hint =
        Hint::new("`init` prints the SQL that each subscriber needs first. After that, or if there is none, run: ");
    Finding::error(
        codes::INIT_BREAKS_REPLICA,
        Subject::other(format!("publication {publication}")),
        message,
        hint.walpost(command),
    )
    .cause(cause)
}

fn replica_sql(Replica { publication, statements, .. }: &Replica) -> String {
    let mut sql = script::comment(&format!("Run this on each subscriber of the publication {publication}."));
    sql += "CREATE SCHEMA IF NOT EXISTS walpost;\n";
    for statement in statements {
        sql += &format!("\n{statement};\n");
    }
    sql
}

fn broken_sql(subject: &Subject, uses: &[WholeRowUse], command: &str) -> Finding {
    let mut named: Vec<String> = uses.iter().take(EXAMPLES).map(WholeRowUse::to_string).collect();
    if uses.len() > EXAMPLES {
        named.push(format!("and {} more", uses.len() - EXAMPLES));
    }
    let message = "nothing was changed, because the columns of poll mode would break SQL that copies whole rows, such as \
                   INSERT INTO archive SELECT *";
    let hint = Hint::new("make such SQL name its columns. After that, or if there is none, run: ");
    Finding::error(codes::INIT_BREAKS_WHOLE_ROWS, subject, message, hint.walpost(command)).cause(named.join("; "))
}
