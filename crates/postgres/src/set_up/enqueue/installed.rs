//! Checks the function `walpost.enqueue` that a database already has.

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::router::outbox::Outbox;

use crate::catalog_sql::oid_of;
use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::sql::Session;
use crate::objects::functions::enqueue_name;

/// Returns a finding if the outbox's function already inserts into another table, whose writers it would redirect.
pub(crate) async fn other_target(session: &Session, outbox: &Outbox) -> Result<Option<Finding>, Error> {
    let function = enqueue_name(outbox);
    let query = format!(
        r#"SELECT target.oid::regclass, string_agg(function.oid::regprocedure::text, ', ')
           FROM pg_proc AS function, pg_class AS target JOIN pg_namespace AS schema ON schema.oid = relnamespace
           WHERE pronamespace = (SELECT oid FROM pg_namespace WHERE nspname = 'walpost') AND proname = {}
               AND relkind IN ('r', 'p') AND target.oid IS DISTINCT FROM {}
               AND strpos(prosrc, format('INSERT INTO "%s"."%s" (', replace(nspname, '"', '""'), replace(relname, '"', '""'))) > 0
           GROUP BY 1"#,
        quote_literal(function),
        oid_of(&outbox.table)
    );
    let Some(row) = session.text_rows(&query).await?.pop() else { return Ok(None) };
    let message = format!(
        "walpost.{function} inserts into {}, and its callers would be redirected",
        row.text(0).unwrap_or_default()
    );
    let remedy = Hint::new(
        "set enqueue_function in [[outbox]] to another name, such as \"enqueue_invoice\". To redirect them, first \
         run: ",
    )
    .sql(format!("DROP FUNCTION {}", row.text(1).unwrap_or_default()));
    Ok(Some(Finding::error(codes::ENQUEUE_EXISTS, Subject::outbox(&outbox.table), message, remedy)))
}
