//! Counts the pages that other sessions read in a test's tables and indexes.

use walpost_testkit::servers::Database;

use super::rig::eventually;

const PAGES: &str = "SELECT sum(pg_stat_get_blocks_fetched(oid)) FROM pg_class WHERE oid >= 16384";

const OTHER_SESSIONS: &str = "SELECT count(*) FROM pg_stat_activity
                              WHERE datname = current_database() AND application_name ~ '^walpost'";

/// Runs SQL in a session that then ends, and so reports its counts at once.
#[track_caller]
pub(crate) fn sql_in_own_session(database: &Database, sql: &str) -> Vec<Vec<String>> {
    database.endpoint().psql(database.name(), sql).unwrap()
}

/// Returns the pages that walpost's sessions read during `work`, which must end them.
pub(crate) fn pages_of(database: &Database, work: impl FnOnce()) -> u64 {
    let pages = || {
        eventually("the sessions to end", || database.psql(OTHER_SESSIONS).unwrap() == [["0"]]);
        database.psql(PAGES).unwrap()[0][0].parse::<u64>().unwrap()
    };
    let before = pages();
    work();
    pages() - before
}
