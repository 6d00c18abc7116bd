//! Deletes a batch of rows, and records its count in the same transaction.
//!
//! The server's counter includes a delete that was rolled back. So the delete, its record and the commit are one
//! message, which the server finishes even if this process ends. If the delete fails, that transaction records how far
//! it came. An archive gets the rows beforehand, from the same snapshot.

use super::{Pruner, Removed};
use crate::catalog_sql::partition_tree;
use crate::client::error::{Error, Phase, ServerError};
use crate::client::identifier::{do_block, quote_literal};
use crate::client::sql::{FINISH_WITHOUT_CLIENT, field};
use crate::own_records::history::deletes::DeleteRecorder;

/// The SQLSTATE with which the transaction undoes a delete that has changed other rows too.
const HAS_SIDE_EFFECTS: &str = "WP002";

const SERIALIZATION_FAILURE: &str = "40001";

/// A `DO` block has no result, so it leaves these settings.
const RESULT: &str = "
SELECT current_setting('walpost.removed')::int8 AS removed, current_setting('walpost.sqlstate') AS sqlstate,
       current_setting('walpost.message') AS message";

/// Some of the rows that a prune has found.
#[derive(Debug)]
pub struct Batch {
    /// The table and the condition, as they follow `FROM`.
    source: String,
    has_snapshot: bool,
}

impl Batch {
    pub(super) fn of(source: String) -> Self {
        Self { source, has_snapshot: false }
    }
}

/// What has become of a batch. Only `Committed` has removed rows. The session remains usable in each case.
#[derive(Debug)]
pub enum Deletion {
    /// This many rows are gone.
    Committed(u64),
    /// Another transaction has changed a row since it was read for the archive.
    Outdated,
    /// It would have deleted or updated other outbox rows.
    HasSideEffects,
    /// The server has rejected it.
    Failed(Error),
}

impl Pruner<'_> {
    /// Returns the rows of a batch as JSON, and begins the transaction in which exactly those are deleted.
    pub async fn read_batch(&self, batch: &mut Batch) -> Result<Removed, Error> {
        self.session.execute_batch("BEGIN ISOLATION LEVEL REPEATABLE READ").await?;
        batch.has_snapshot = true;
        self.session.stream(&format!("SELECT row_to_json(o.*)::text FROM {}", batch.source), &[]).await.map(Removed)
    }

    /// Deletes a batch, and commits. After an error, it is unknown whether the rows are gone.
    pub async fn delete_batch(&self, batch: &mut Batch, recorder: &DeleteRecorder) -> Result<Deletion, Error> {
        let begin = if std::mem::take(&mut batch.has_snapshot) { "" } else { "BEGIN" };
        let statements = format!(
            "{begin}; {FINISH_WITHOUT_CLIENT}; SET LOCAL lock_timeout = '10s'; {}; {}; COMMIT",
            recorder.lock(),
            self.recorded_delete(batch, recorder)
        );
        self.session.execute_batch(&statements).await?;
        let result = self.session.query_one(RESULT, &[]).await?;
        Ok(match field::<&str>(&result, "sqlstate")? {
            "" => Deletion::Committed(field::<i64>(&result, "removed")?.unsigned_abs()),
            SERIALIZATION_FAILURE => Deletion::Outdated,
            HAS_SIDE_EFFECTS => Deletion::HasSideEffects,
            sqlstate => {
                let sqlstate = Some(sqlstate.to_owned());
                let error = ServerError { sqlstate, message: field(&result, "message")?, detail: None, hint: None };
                Deletion::Failed(Error::Server { phase: Phase::Query, error })
            }
        })
    }

    /// Returns the `DO` block. It runs the statements with `EXECUTE`, so that no column can be taken for a variable.
    fn recorded_delete(&self, batch: &Batch, recorder: &DeleteRecorder) -> String {
        // These counters may still include earlier transactions of the session.
        let counted = format!(
            "(SELECT sum(pg_stat_get_xact_tuples_deleted(relid))::int8 FROM ({}) AS tables)",
            partition_tree(&format!("{}::oid", self.table.id))
        );
        let mut variables = format!("counted_before int8 := {counted};\nremoved int8;");
        let mut has_side_effects = "false".to_owned();
        if let Some(side_effects) = &self.side_effects {
            variables += &format!("\nchanged_before int8 := {};", side_effects.changed_rows());
            has_side_effects = side_effects.exceed("changed_before + removed");
        }
        let statements = format!(
            "SET CONSTRAINTS ALL IMMEDIATE;
             BEGIN
                 EXECUTE {delete};
                 GET DIAGNOSTICS removed = ROW_COUNT;
                 IF ({has_side_effects}) THEN
                     RAISE SQLSTATE '{HAS_SIDE_EFFECTS}';
                 END IF;
                 PERFORM set_config('walpost.sqlstate', '', false), set_config('walpost.message', '', false);
             EXCEPTION WHEN OTHERS OR query_canceled THEN
                 removed := 0;
                 PERFORM set_config('walpost.sqlstate', SQLSTATE, false), set_config('walpost.message', SQLERRM, false);
             END;
             PERFORM set_config('walpost.removed', removed::text, false);
             EXECUTE {record} USING removed, {counted} - counted_before",
            delete = quote_literal(&format!("DELETE FROM {} RETURNING 1", batch.source)),
            record = quote_literal(&format!("WITH {} SELECT", recorder.queries("SELECT $1, $2"))),
        );
        do_block(&variables, &statements)
    }
}
