//! Finds the SQL that treats the outbox's rows as a whole, and so fails once the table has more columns.
//!
//! The catalog shows the functions of the database, and the tables that a job can fill with `INSERT … SELECT *`. It does
//! not show the application's own statements.

use std::fmt;

use walpost_core::table::TableName;

use super::Addition;
use crate::catalog_sql::oid_of;
use crate::client::error::Error;
use crate::client::sql::{Session, field, table_name};

/// How words begin in the name of a table that keeps the old rows of another.
const ARCHIVE_WORDS: [&str; 14] = [
    "archiv",
    "audit",
    "backup",
    "cold",
    "dead",
    "deleted",
    "done",
    "expired",
    "failed",
    "hist",
    "old",
    "processed",
    "published",
    "sent",
];

/// The same for a table of incoming messages. Some libraries give it the columns of their outbox.
const INBOX_WORDS: [&str; 3] = ["inbox", "incoming", "received"];

/// Functions that take a row with any columns.
const ROW_CONVERSIONS: [&str; 5] = ["to_json", "to_jsonb", "row_to_json", "hstore", "jsonb_agg"];

/// Something that relies on the outbox's present columns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WholeRowUse {
    /// A table that has the same columns in the same order, and lacks a new one.
    Table(TableName),
    /// A function or procedure, by its signature.
    Function(String),
}

impl fmt::Display for WholeRowUse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Table(name) => write!(f, "the table {name} has the same columns"),
            Self::Function(name) => write!(f, "the function {name} copies whole rows"),
        }
    }
}

pub(super) async fn find(session: &Session, additions: &[&Addition]) -> Result<Vec<WholeRowUse>, Error> {
    let mut uses = Vec::new();
    let Some(Addition { table, .. }) = additions.iter().find(|addition| !addition.columns.is_empty()) else {
        return Ok(uses);
    };
    let columns: Vec<&String> = additions.iter().flat_map(|addition| &addition.columns).collect();
    for row in session.query(&tables_alike(table), &[&columns]).await? {
        let other = table_name(&row, "schema", "name")?;
        if !has_own_purpose(&other, table) {
            uses.push(WholeRowUse::Table(other));
        }
    }
    for row in session.query(&functions_around(table), &[&table.table]).await? {
        let function = Function {
            source: field(&row, "source")?,
            receives_rows: field(&row, "receives_rows")?,
            result: if field(&row, "returns_outbox_rows")? {
                Rows::OfOutbox
            } else if field(&row, "returns_rows")? {
                Rows::Other
            } else {
                Rows::None
            },
        };
        if function.copies_whole_rows(&table.table) {
            uses.push(WholeRowUse::Function(field(&row, "name")?));
        }
    }
    Ok(uses)
}

/// Returns a query for the tables that have the outbox's columns side by side, and lack one of the columns `$1`.
fn tables_alike(outbox: &TableName) -> String {
    format!(
        "WITH outbox AS MATERIALIZED (
             SELECT attrelid AS oid, array_agg(attname ORDER BY attnum) AS names FROM pg_attribute
             WHERE attrelid = {oid} AND attnum > 0 AND NOT attisdropped GROUP BY attrelid)
         SELECT nspname::text AS schema, relname::text AS name
         FROM outbox, pg_class AS other JOIN pg_namespace ON pg_namespace.oid = relnamespace,
             LATERAL (SELECT array_agg(attname ORDER BY attnum) FROM pg_attribute
                      WHERE attrelid = other.oid AND attnum > 0 AND NOT attisdropped) AS columns (names)
         WHERE relkind IN ('r', 'p', 'f') AND relpersistence <> 't' AND other.oid <> outbox.oid AND NOT relispartition
             AND relnatts >= cardinality(outbox.names)
             AND (columns.names[array_position(columns.names, outbox.names[1]):])[:cardinality(outbox.names)]
                 = outbox.names
             AND NOT columns.names @> $1::text[]::name[]
             AND NOT EXISTS (SELECT FROM pg_inherits WHERE inhrelid = other.oid AND inhparent = outbox.oid)
         ORDER BY 1, 2",
        oid = oid_of(outbox)
    )
}

/// Returns a query for the functions that may use the outbox, whose unqualified name is `$1`. PostgreSQL has already
/// expanded the `*` of a view, and of a function with `BEGIN ATOMIC`.
fn functions_around(outbox: &TableName) -> String {
    format!(
        "SELECT function.oid::regprocedure::text AS name, prosrc AS source, receives_rows,
             prorettype = reltype AS returns_outbox_rows,
             (SELECT typtype = 'c' OR pg_type.oid = 'record'::regtype FROM pg_type WHERE pg_type.oid = prorettype)
                 AS returns_rows
         FROM pg_class AS outbox, pg_proc AS function, LATERAL (
             SELECT reltype = ANY (proargtypes)
                 OR function.oid IN (SELECT tgfoid FROM pg_trigger WHERE tgrelid = outbox.oid)) AS input (receives_rows)
         WHERE outbox.oid = {oid} AND pronamespace IS DISTINCT FROM to_regnamespace('walpost')
             AND prolang IN (SELECT oid FROM pg_language WHERE lanname IN ('sql', 'plpgsql'))
             AND (receives_rows OR strpos(lower(prosrc), lower($1)) > 0)
         ORDER BY 1",
        oid = oid_of(outbox)
    )
}

/// Several services or tenants often have outboxes with the same columns, and so can an inbox.
fn has_own_purpose(other: &TableName, outbox: &TableName) -> bool {
    let name = other.to_string().to_lowercase();
    let own_name = outbox.to_string().to_lowercase();
    let has_word = |name: &str, start: &str| name.split(['.', '_', '"']).any(|word| word.starts_with(start));
    let differs_by = |words: &[&str]| words.iter().any(|word| has_word(&name, word) && !has_word(&own_name, word));
    let is_outbox = other.table == outbox.table || name.ends_with("outbox");
    differs_by(&INBOX_WORDS) || (is_outbox && !differs_by(&ARCHIVE_WORDS))
}

/// Which rows a function returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rows {
    None,
    OfOutbox,
    Other,
}

struct Function {
    source: String,
    /// Whether it is a trigger of the outbox, or has one of its rows as an argument.
    receives_rows: bool,
    result: Rows,
}

impl Function {
    /// Returns whether a statement expands the outbox's row into a fixed list of columns. This reads only the words, so
    /// it misses SQL that is built at run time.
    fn copies_whole_rows(&self, outbox: &str) -> bool {
        let outbox = outbox.to_lowercase();
        let source = without_block_comments(&self.source).to_lowercase();
        let words = words_of(&source);
        let has_row_variable = declares_row(&words, &outbox);
        if self.result == Rows::OfOutbox && !has_row_variable && !words.contains(&"*") && lists_columns(&words) {
            return true;
        }
        for statement in words.split(|word| *word == ";") {
            let has_rows = self.receives_rows || has_row_variable || reads(statement, &outbox);
            let has_fixed_columns =
                self.result == Rows::Other || statement.contains(&"insert") || statement.contains(&"union");
            if has_rows && has_fixed_columns && expands_row(statement) {
                return true;
            }
        }
        false
    }
}

fn without_block_comments(source: &str) -> String {
    let mut parts = source.split("/*");
    let mut code = vec![parts.next().unwrap_or_default()];
    code.extend(parts.map(|part| part.split_once("*/").map_or(part, |(_, rest)| rest)));
    code.join(" ")
}

/// Returns whether a variable has the outbox's row type, with or without `%ROWTYPE`.
fn declares_row(words: &[&str], outbox: &str) -> bool {
    let is_declaration =
        |before: &[&str]| matches!(before, [.., "declare" | ";", _] | [.., "declare" | ";", _, _, "."]);
    words.iter().enumerate().any(|(index, word)| {
        *word == outbox
            && match words[index + 1..] {
                ["%", "rowtype", ..] => true,
                [";" | ":", ..] => is_declaration(&words[..index]),
                _ => false,
            }
    })
}

/// Returns whether a `SELECT` or `RETURNING` starts with a list, as in `id,` or `event.id,`.
fn lists_columns(words: &[&str]) -> bool {
    (0..words.len()).any(|index| {
        matches!(words[index..], ["select" | "returning", _, ",", ..] | ["select" | "returning", _, ".", _, ",", ..])
    })
}

/// Splits SQL into words and single symbols, without quotation marks and line comments.
fn words_of(source: &str) -> Vec<&str> {
    let is_symbol = |character: char| !character.is_alphanumeric() && character != '_';
    let mut words = Vec::new();
    for line in source.lines() {
        let code = line.split("--").next().unwrap_or_default();
        for piece in code.split_inclusive(is_symbol) {
            let word = piece.trim_end_matches(is_symbol);
            words.extend([word, piece[word.len()..].trim()]);
        }
    }
    words.retain(|word| !["", "\""].contains(word));
    words
}

/// Returns whether a statement names the outbox, other than as the target of its `INSERT`.
fn reads(statement: &[&str], outbox: &str) -> bool {
    let is_target = |before: &[&str]| matches!(before, [.., "insert", "into"] | [.., "insert", "into", _, "."]);
    statement.iter().enumerate().any(|(index, word)| *word == outbox && !is_target(&statement[..index]))
}

/// Returns whether a statement has a `*` that stands for all columns of a row.
fn expands_row(statement: &[&str]) -> bool {
    for (index, word) in statement.iter().enumerate() {
        if *word != "*" {
            continue;
        }
        match &statement[..index] {
            [.., "exists", "(", "select"] => {}
            [.., function, "(", _, "."] if ROW_CONVERSIONS.contains(function) => {}
            [.., "select" | "returning" | "," | "."] => return true,
            _ => {}
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copies(source: &str, receives_rows: bool, result: Rows) -> bool {
        Function { source: source.to_owned(), receives_rows, result }.copies_whole_rows("outbox")
    }

    #[test]
    fn statements_with_a_fixed_list_of_columns_count() {
        for source in [
            "WITH old AS (DELETE FROM outbox RETURNING *) INSERT INTO history SELECT * FROM old",
            "INSERT INTO history SELECT now(), * FROM public.\"Outbox\"",
            "INSERT INTO outbox SELECT * FROM jsonb_populate_record(NULL::outbox, event)",
            "DECLARE event outbox%ROWTYPE; BEGIN INSERT INTO outbox VALUES (event.*); END",
            "DECLARE event public.outbox; BEGIN INSERT INTO outbox VALUES (event.*); END",
            "SELECT * FROM outbox UNION ALL SELECT * FROM history",
        ] {
            assert!(copies(source, false, Rows::None), "{source}");
        }
        assert!(copies("INSERT INTO history VALUES (OLD.*)", true, Rows::None));
        assert!(copies("RETURN QUERY SELECT * FROM outbox", false, Rows::Other));
        assert!(copies("SELECT id, payload FROM outbox", false, Rows::OfOutbox));
    }

    #[test]
    fn ordinary_uses_do_not_count() {
        for source in [
            "SELECT * INTO item FROM orders; INSERT INTO public.outbox (payload) VALUES (to_jsonb(item))",
            "INSERT INTO outbox (key, payload) SELECT * FROM unnest(keys, payloads)",
            "UPDATE outbox SET state = 'claimed' RETURNING *",
            "INSERT INTO counts SELECT count(*), 2 * 3 FROM outbox",
            "INSERT INTO outbox (key) SELECT 1 WHERE NOT EXISTS (SELECT * FROM outbox)",
            "INSERT INTO history SELECT * FROM outbox_archive -- not from the outbox",
            "/* Write the event to the outbox. */ INSERT INTO outbox (key) VALUES (1)",
        ] {
            assert!(!copies(source, false, Rows::None), "{source}");
        }
        assert!(!copies("INSERT INTO audit (event) VALUES (row_to_json(NEW.*))", true, Rows::None));
        assert!(!copies("INSERT INTO outbox (key, payload) SELECT $1, $2 RETURNING *", false, Rows::OfOutbox));
        assert!(!copies("SELECT event FROM outbox AS event", false, Rows::OfOutbox));
    }

    #[test]
    fn an_outbox_of_another_service_is_no_archive() {
        let table = |schema: &str, table: &str| TableName { schema: schema.to_owned(), table: table.to_owned() };
        let outbox = table("public", "outbox");
        assert!(has_own_purpose(&table("billing", "outbox"), &outbox));
        assert!(has_own_purpose(&table("public", "billing_outbox"), &outbox));
        assert!(has_own_purpose(&table("public", "holdings_outbox"), &outbox));
        assert!(has_own_purpose(&table("public", "inbox"), &outbox));
        assert!(!has_own_purpose(&table("public", "old_outbox"), &outbox));
        assert!(!has_own_purpose(&table("archive", "outbox"), &outbox));
        assert!(!has_own_purpose(&table("public", "old_events"), &outbox));
    }
}
