//! Decides from the catalog whether one table has taken another's place in a publication without a gap.

use crate::admin::inspect::Entry;
use crate::client::error::Error;
use crate::client::sql::Session;

// The row of a system column shows the transaction that created a table. The row of its type shows the last one that
// renamed it, which GRANT does not change. If that is the same for both tables, no third one had the name in between.
const WAS_ADDED_WITH_ITS_NAME: &str = "
SELECT EXISTS (
    SELECT FROM pg_publication_rel AS old, pg_publication_rel AS new, pg_type AS old_type, pg_type AS new_type,
                pg_attribute AS created
    WHERE old.oid = ANY ($1) AND new.oid = ANY ($2)
      AND old_type.typrelid = old.prrelid AND new_type.typrelid = new.prrelid
      AND created.attrelid = new.prrelid AND created.attnum = -1
      AND new_type.xmin = old_type.xmin AND (new.xmin = new_type.xmin OR new.xmin = created.xmin))";

/// Returns whether the old table is still published, and the new one has been published since it got the name.
///
/// # Errors
/// The session has ended.
pub async fn is_seamless(session: &Session, old: &Entry, new: &Entry) -> Result<bool, Error> {
    let is_same_publication = old.publication == new.publication && old.writer == new.writer;
    if !is_same_publication || old.relation == new.relation || old.restriction != new.restriction {
        return Ok(false);
    }
    // The publication has the whole schema, or all tables.
    if old.members == new.members {
        return Ok(true);
    }
    session.query_value(WAS_ADDED_WITH_ITS_NAME, &[&old.members, &new.members]).await
}

/// Returns whether the table of an entry has been dropped.
///
/// # Errors
/// The session has ended.
pub async fn is_dropped(session: &Session, entry: &Entry) -> Result<bool, Error> {
    session.query_value("SELECT NOT EXISTS (SELECT FROM pg_class WHERE oid = $1)", &[&entry.relation]).await
}
