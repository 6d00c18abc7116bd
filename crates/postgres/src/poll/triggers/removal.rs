//! Builds the function of `walpost_deleted` and `walpost_truncated`, which keeps unsent rows in their table.
//!
//! - Deleting a scheduled row before its time cancels it.
//! - Each alternative of the count of a `TRUNCATE` fits a partial index, so that it does not read the sent rows.
//! - `TRUNCATE` ignores snapshots and policies, but this count must obey both. It therefore proves nothing above
//!   `READ COMMITTED`, or with row-level security.
//! - An apply worker of logical replication must repeat the relay's deletes. Unlike a client, it has no current query.
//! - An error of class 42 means that a migration has changed the table. The relay reports that, and the statement goes
//!   on.

use walpost_core::codes;
use walpost_core::problem::Problem;

use super::{Bodies, DELETE_UNSENT, Since};
use crate::client::identifier::quote_literal;
use crate::poll::sql::Sql;

/// Adds the removed rows to the count in the trigger's comment.
const RECORD_LOSS: &str = "
    IF TG_OP = 'TRUNCATE' AND walpost_rows > 0 THEN
        SELECT walpost_rows + coalesce((obj_description(oid, 'pg_trigger')::jsonb ->> 'rows')::int8, 0) INTO walpost_rows
        FROM pg_trigger WHERE tgrelid = TG_RELID AND tgname = TG_NAME;
        EXECUTE concat('COMMENT ON TRIGGER walpost_truncated ON ', TG_RELID::regclass, ' IS ', quote_literal(
            jsonb_build_object('format_version', 1, 'rows', walpost_rows, 'role', session_user, 'time', now())));
    END IF;";

impl Bodies {
    pub(super) fn removal(&self, since: Since) -> String {
        let Sql { table, is_sent, is_open, is_new, is_ready, is_timed, may_block, columns, .. } = &self.sql;
        let is_due = self.sql.is_due("clock_timestamp()");
        let mut may_go =
            format!("{is_open} AND {is_new} AND {} < 'infinity' AND NOT ({is_due})", columns.next_attempt_at);
        if !self.ignored_statuses.is_empty() {
            let statuses = Vec::from_iter(self.ignored_statuses.iter().map(|status| quote_literal(status)));
            may_go += &format!(" OR {}::text IN ({})", columns.status, statuses.join(", "));
        }
        let (also_refused, record_loss) = match since {
            Since::Creation => (" OR TG_OP = 'DELETE' AND NOT walpost_is_replica", RECORD_LOSS),
            Since::FirstPoll => ("", ""),
        };
        // Behind a pooler, a plain `SET` would stay on the connection for other clients.
        let hint = format!(
            "Delete only the rows WHERE {is_sent}. To give up unpublished events, begin a transaction with: SET LOCAL \
             {DELETE_UNSENT} = on"
        );
        let body = format!(
            include_str!("removal.sql"),
            leave_other_tables = self.leave_other_tables(),
            setting = DELETE_UNSENT,
            table = table,
            is_sent = is_sent,
            may_go = may_go,
            is_ready = is_ready,
            is_timed = is_timed,
            may_block = may_block,
            find_poller = self.find_poller(),
            also_refused = also_refused,
            record_loss = record_loss,
            unsent_row = refusal(format!("cannot delete a row of {} that walpost has not published", self.table)),
            hidden_rows = refusal(format!(
                "cannot truncate {} above READ COMMITTED or with row-level security, which may hide unpublished rows",
                self.table
            )),
            hint = quote_literal(&hint),
        );
        body.trim_end().to_owned()
    }

    /// Returns the statements that find out whether a relay has polled the table.
    ///
    /// The owner of `walpost.publisher` could make a read of it run any code. If the table's owner cannot trust that role,
    /// the size of `walpost.lease` still shows whether a relay has polled in this database.
    fn find_poller(&self) -> String {
        format!(
            "PERFORM FROM pg_class AS own JOIN pg_namespace AS schema ON schema.oid = relnamespace
    WHERE nspname = 'walpost' AND relname = 'publisher'
        AND pg_has_role(relowner, current_user, 'USAGE') AND pg_has_role(nspowner, current_user, 'USAGE')
        AND has_schema_privilege(schema.oid, 'USAGE') AND has_any_column_privilege(own.oid, 'SELECT');
    IF FOUND THEN
        PERFORM FROM walpost.publisher WHERE source = {};
    ELSE
        PERFORM WHERE pg_relation_size(
            (SELECT oid FROM pg_class WHERE relname = 'lease' AND relnamespace = to_regnamespace('walpost'))) > 0;
    END IF",
            quote_literal(&format!("table {}", self.table))
        )
    }
}

fn refusal(what: String) -> String {
    quote_literal(&Problem::new(codes::POLL_DELETE_REFUSED, what).to_stored())
}
