//! Finds the code of other roles that would run with an administrator's privileges.
//!
//! Triggers, rules, defaults and constraints run as the role that writes to their table. `SET ROLE` is no protection,
//! because the code can reset it. A role is trusted if it already has the session's privileges.

use std::fmt;

use tokio_postgres::Row;
use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::severity::Severity;
use walpost_core::table::TableName;

use crate::client::error::Error;
use crate::client::sql::{Session, field};
use crate::objects::RelayTable;
use crate::relay_tables::EVENT_NUMBERS;

/// A write also reaches a table's children, and the tables whose foreign keys cascade from it.
///
/// `pg_depend` omits built-in functions, so the calls are read from the expression trees. Some of those functions run
/// queries or change settings. They are all volatile, except those that turn tables into XML. Poll mode's own indexes
/// call `walpost.json_text`, which a migration gives to the application.
const FOREIGN_CODE: &str = r"
WITH RECURSIVE reached (oid) AS (
    SELECT oid FROM pg_class WHERE relname = ANY ($2::text[]::name[])
        AND relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = $1::text::name)
    UNION
    SELECT child FROM reached JOIN (
        SELECT inhparent, inhrelid FROM pg_inherits
        UNION ALL
        SELECT confrelid, conrelid FROM pg_constraint WHERE confupdtype IN ('c', 'n', 'd') OR confdeltype IN ('c', 'n', 'd')
    ) AS links (parent, child) ON parent = reached.oid
)
SELECT DISTINCT ON (reached.oid, kind, name)
       reached.oid::regclass::text AS relation, kind::text, name::text, author::regrole::text,
       EXISTS (SELECT FROM pg_inherits WHERE inhrelid = reached.oid) AS is_child
FROM reached JOIN pg_class USING (oid)
CROSS JOIN LATERAL (
    SELECT 't', tgname, tableoid, oid, 0, concat(':funcid ', tgfoid, ' ', tgqual)
    FROM pg_trigger WHERE tgrelid = reached.oid AND NOT tgisinternal AND tgenabled <> 'D'
    UNION ALL
    SELECT 'r', rulename, tableoid, oid, 0, concat(ev_qual, ev_action) FROM pg_rewrite WHERE ev_class = reached.oid
    UNION ALL
    SELECT 'p', polname, tableoid, oid, 0, concat(polqual, polwithcheck)
    FROM pg_policy WHERE polrelid = reached.oid AND row_security_active(polrelid)
    UNION ALL
    SELECT 'c', conname, tableoid, oid, 0, conbin::text FROM pg_constraint WHERE conrelid = reached.oid AND contype = 'c'
    UNION ALL
    SELECT CASE attgenerated WHEN '' THEN 'd' ELSE 'a' END, attname, pg_attrdef.tableoid, oid, 0, adbin::text
    FROM pg_attrdef JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum) WHERE adrelid = reached.oid
    UNION ALL
    SELECT 'i', index.relname, index.tableoid, index.oid, 0, concat(indexprs, indpred)
    FROM pg_index JOIN pg_class AS index ON index.oid = indexrelid WHERE indrelid = reached.oid
    UNION ALL
    SELECT 'a', attname, 'pg_class'::regclass, attrelid, attnum, ''
    FROM pg_attribute WHERE attrelid = reached.oid AND attnum > 0
) AS parts (kind, name, class, id, number, tree)
CROSS JOIN LATERAL (
    SELECT relowner WHERE kind IN ('r', 'p')
    UNION ALL
    SELECT unnest(ARRAY[proowner, CASE WHEN is_risky THEN relowner END])
    FROM regexp_matches(tree, ':(?:op)?funcid (\d+)', 'g') AS call JOIN pg_proc ON pg_proc.oid = call[1]::oid
    CROSS JOIN LATERAL (
        SELECT prorettype <> 'trigger'::regtype AND (provolatile = 'v' OR proname ~ '_to_xml')
            AND proname NOT IN ('nextval', 'clock_timestamp', 'gen_random_uuid', 'uuidv4', 'uuidv7', 'random')
    ) AS function (is_risky)
    WHERE kind <> 'i' OR (proname, pronamespace) IS DISTINCT FROM ('json_text', to_regnamespace('walpost'))
    UNION ALL
    SELECT typowner FROM pg_depend JOIN pg_type ON (refclassid, refobjid) = (pg_type.tableoid, pg_type.oid)
    WHERE (classid, objid, objsubid) = (class, id, number) AND typtype <> 'e'
) AS authors (author)
WHERE NOT pg_has_role(author, current_user, 'USAGE')
ORDER BY reached.oid, kind, name";

/// A relay's role runs that code all day. Any role with more privileges counts as an administrator.
const IS_ADMINISTRATOR: &str = "
SELECT rolsuper OR rolcreaterole
    OR EXISTS (SELECT FROM pg_database WHERE datname = current_database() AND pg_has_role(datdba, 'USAGE'))
    OR EXISTS (SELECT FROM pg_class WHERE relkind IN ('r', 'p') AND pg_has_role(relowner, 'USAGE')
                   AND relnamespace IS DISTINCT FROM to_regnamespace('walpost'))
FROM pg_roles WHERE rolname = current_user";

/// A part of a table that runs another role's code.
#[derive(Debug, Clone)]
pub(crate) struct ForeignCode {
    pub(crate) part: Part,
    name: String,
    table: String,
    /// The role that controls the code.
    author: String,
    /// Whether the table is a partition, or inherits from another.
    is_child: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    Trigger,
    /// A rule, or the definition of a view.
    Rule,
    Policy,
    Constraint,
    Default,
    Index,
    /// The type of a column, or its generation expression.
    Column,
}

impl ForeignCode {
    fn from_row(row: &Row) -> Result<Self, Error> {
        let part = match field(row, "kind")? {
            "t" => Part::Trigger,
            "r" => Part::Rule,
            "p" => Part::Policy,
            "c" => Part::Constraint,
            "d" => Part::Default,
            "i" => Part::Index,
            _ => Part::Column,
        };
        Ok(Self {
            part,
            name: field(row, "name")?,
            table: field(row, "relation")?,
            author: field(row, "author")?,
            is_child: field(row, "is_child")?,
        })
    }

    pub(crate) fn runs_in_reads(&self) -> bool {
        matches!(self.part, Part::Index | Part::Policy) || (self.part == Part::Constraint && self.is_child)
    }
}

impl fmt::Display for ForeignCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let part = match self.part {
            Part::Trigger => "trigger",
            Part::Rule => "rule",
            Part::Policy => "policy",
            Part::Constraint => "constraint",
            Part::Default => "default of the column",
            Part::Index => "index",
            Part::Column => "column",
        };
        write!(f, "code of the role {} (the {part} \"{}\" of {})", self.author, self.name, self.table)
    }
}

/// Reports the code of other roles on the relay's tables, if the session's role is an administrator.
pub async fn foreign_code(session: &Session, severity: Severity) -> Result<Option<Finding>, Error> {
    let mut tables = RelayTable::all_names();
    tables.push(EVENT_NUMBERS);
    let found = find(session, "walpost", &tables).await?;
    let Some(first) = found.first() else { return Ok(None) };
    let others = match found.len() - 1 {
        0 => String::new(),
        count => format!(", and {count} more"),
    };
    let message = format!("writing to the relay's tables as an administrator would run {first}{others}");
    let remedy = format!("remove that code, or connect as the role {} or as the relay's role", first.author);
    Ok(Some(Finding::new(severity, codes::FOREIGN_CODE, "source.url", message, remedy)))
}

/// Reports the code of other roles that an administrator would run by only reading one of these outboxes. The planner
/// evaluates the constant parts of index expressions, and of the constraints of partitions.
pub async fn foreign_code_of_reads(session: &Session, outboxes: &[&TableName]) -> Result<Option<Finding>, Error> {
    for table in outboxes {
        let found = of_outbox(session, table).await?;
        if let Some(code) = found.iter().find(|code| code.runs_in_reads()) {
            let message = format!("reading the outbox as an administrator would run {code}");
            let remedy = Hint::new("let the outbox's owner run the SQL from ")
                .walpost("config sql")
                .text(", and connect as the relay's role");
            return Ok(Some(Finding::error(codes::FOREIGN_CODE, "source.url", message, remedy)));
        }
    }
    Ok(None)
}

/// Returns the code of other roles on an outbox and its partitions, if the session's role is an administrator.
pub(crate) async fn of_outbox(session: &Session, table: &TableName) -> Result<Vec<ForeignCode>, Error> {
    find(session, &table.schema, &[&table.table]).await
}

async fn find(session: &Session, schema: &str, tables: &[&str]) -> Result<Vec<ForeignCode>, Error> {
    if !session.query_value::<bool>(IS_ADMINISTRATOR, &[]).await? {
        return Ok(Vec::new());
    }
    session.query(FOREIGN_CODE, &[&schema, &tables]).await?.iter().map(ForeignCode::from_row).collect()
}
