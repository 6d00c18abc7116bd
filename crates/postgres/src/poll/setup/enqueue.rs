//! Adapts the function `walpost.enqueue` to an outbox table.

use walpost_core::connect::postgres_text::Kind;
use walpost_core::diagnostics::finding::Finding;
use walpost_core::internal::codes;
use walpost_core::router::internal::Source;
use walpost_core::router::outbox::Outbox;
use walpost_core::router::{self, Options};

use super::super::sql::oid_of;
use super::{Step, Target, in_own_schema};
use crate::admin::inspect::Table;

use crate::client::error::Error;
use crate::client::identifier::{do_block, quote_identifier, quote_literal, quote_table};
use crate::client::sql::Session;

const MIGRATION: &str = include_str!("../../../../../migrations/0023_enqueue_numbered.sql");

/// The texts with which the function's definition starts and ends.
const DEFINITION: [&str; 2] = ["CREATE OR REPLACE FUNCTION", "$enqueue$;\n"];

/// The lines between which the function inserts its row.
const INSERT: [&str; 2] = ["    -- The insert:\n", "    RETURN message_id;\n"];

/// The changes that make the function's second form, which takes a `json` payload or writes a tombstone.
///
/// PostgreSQL prefers `text` to `bpchar`, so a call whose payload has no type still finds the first form alone.
/// A call that names `tombstone` finds only this form. The first form has that argument under another name, because it
/// also gets the calls that pass it by position.
const SECOND_FORM: [(&str, &str); 3] = [
    ("aggregate_type text,", "aggregate_type bpchar,"),
    ("payload        jsonb,", "payload        json,"),
    ("is_tombstone", "tombstone"),
];

const REJECT_NUMBERED: &str = "    IF numbered THEN
        RAISE feature_not_supported USING MESSAGE = 'walpost.enqueue: a numbered event needs a column for headers',
            HINT = 'Add a jsonb column, name it in headers_column, and run: walpost init --with-enqueue';
    END IF;\n";

/// The arguments that every call passes or that the function needs to store.
const REQUIRED: [&str; 5] = ["aggregate_type", "aggregate_id", "event_type", "payload", "message_id"];

/// Returns the step that creates `walpost.enqueue` for a table, or the reason why the table cannot have it.
///
/// `table` is the existing table. Without one, `new_columns` names the columns that it will get. `schedule` names the
/// column for `not_before`.
///
/// # Errors
/// The catalog cannot be read.
pub async fn enqueue_step(
    session: &Session,
    outbox: &Outbox,
    (table, new_columns): (Option<&Table>, &[&str]),
    schedule: &str,
) -> Result<Result<Step, Finding>, Error> {
    let insert = match Insert::new(outbox, table, new_columns, schedule) {
        Ok(insert) => insert,
        Err(finding) => return Ok(Err(finding)),
    };
    let function = function_name(outbox);
    let verb = if exists(session, function).await? { "replaces" } else { "creates" };
    let reason = format!("{verb} the function walpost.{function}, which inserts into {}", outbox.table);
    let sql = adapted(&in_own_schema(session, MIGRATION).await?, outbox, &insert.statements);
    Ok(Ok(Step { target: Target::Optional, reason, sql, lock: None }))
}

/// Returns the SQL for a table that is assumed to have these columns. It fails unless their types need no cast.
pub(crate) fn assuming(outbox: &Outbox, columns: &[&str], schedule: &str) -> Result<String, Finding> {
    let insert = Insert::new(outbox, None, columns, schedule)?;
    let mut rows = Vec::new();
    for (argument, column) in &insert.columns {
        let types = match *argument {
            "payload" | "headers" => "jsonb,json,text,varchar",
            "schema_version" => "int2,int4,int8",
            "message_id" => "uuid,text,varchar",
            "not_before" => "timestamptz",
            _ => "text,varchar",
        };
        rows.push(format!("({}, '{{{types}}}')", quote_literal(column)));
    }
    let variables = format!(
        "    unfit text := (SELECT string_agg(name, ', ') FROM (VALUES
        {}
    ) AS needed (name, types) WHERE NOT EXISTS (SELECT FROM pg_attribute
        WHERE attrelid = {}::regclass AND attname = name AND atttypid = ANY (types::regtype[])));",
        rows.join(",\n        "),
        quote_literal(&quote_table(&outbox.table))
    );
    let verify = "IF unfit IS NOT NULL THEN
    RAISE SQLSTATE 'WP001' USING HINT = 'Take the function from: walpost init --with-enqueue --dry-run',
        MESSAGE = '[enqueue_unsupported] these columns are missing, or have an unusual type: ' || unfit;
END IF";
    Ok(format!("{};\n{}", do_block(&variables, verify), adapted(MIGRATION, outbox, &insert.statements)))
}

/// The part of the function that depends on the table.
struct Insert<'a> {
    statements: String,
    /// Each argument that is stored, with its column.
    columns: Vec<(&'static str, &'a str)>,
}

impl<'a> Insert<'a> {
    fn new(
        outbox: &'a Outbox,
        table: Option<&Table>,
        new_columns: &[&str],
        schedule: &'a str,
    ) -> Result<Self, Finding> {
        let options = outbox.router.options();
        let zone = outbox.router.extensions().time_zone.as_ref().map_or("UTC", |zone| zone.name());
        let has = |name: &str| new_columns.contains(&name) || table.is_some_and(|table| table.kind_of(name).is_some());
        let has_headers = outbox.router.extensions().headers_column.as_deref().is_some_and(has);
        let unsupported = |cause: &str, remedy: &str| {
            Finding::error(format!("outbox {}", outbox.table), format!("[enqueue_unsupported] {cause}"), remedy)
        };
        let mut checks = String::new();
        let mut columns: Vec<(&str, &str)> = Vec::new();
        for (argument, column) in arguments(outbox, has, schedule) {
            let is_numbered =
                argument == "message_id" && table.and_then(|table| table.kind_of(column)).is_some_and(Kind::is_integer);
            let is_column = outbox.router.source(column) == Source::Column(column);
            if has(column) && is_column && !is_numbered && columns.iter().all(|(_, other)| *other != column) {
                columns.push((argument, column));
                if column == options.route_by_field && matches!(argument, "aggregate_type" | "event_type") {
                    checks.push_str(&route_check(outbox, argument));
                }
                if argument != "headers" && has_headers {
                    checks.push_str(&header_checks(options, argument, column));
                }
            } else if REQUIRED.contains(&argument) {
                let cause = format!(
                    "walpost.enqueue needs a column of its own for {argument}, but \"{column}\" is missing or unsuitable"
                );
                return Err(unsupported(&cause, "name the column in [[outbox]], or insert into the table directly"));
            } else {
                if argument == "headers" {
                    checks.push_str(REJECT_NUMBERED);
                }
                checks.push_str(&format!(
                    "    IF {argument} IS NOT NULL THEN\n        RAISE feature_not_supported USING MESSAGE = \
                     'walpost.enqueue: the outbox table has no column for {argument}';\n    END IF;\n"
                ));
            }
        }
        // The migration recognizes the columns of an earlier function by this layout.
        let names: Vec<String> = columns.iter().map(|(_, column)| quote_identifier(column)).collect();
        let values: Vec<String> =
            columns.iter().map(|(argument, column)| value(argument, column, table, zone)).collect();
        let statements = format!(
            "{checks}    INSERT INTO {} (\n        {}\n    ) VALUES (\n        {}\n    );\n",
            quote_table(&outbox.table),
            names.join(",\n        "),
            values.join(",\n        ")
        );
        if statements.contains("$enqueue$") || statements.contains("$install$") {
            let cause = "the name of the table or of a column contains $enqueue$ or $install$";
            return Err(unsupported(cause, "insert into the table directly"));
        }
        Ok(Self { statements, columns })
    }
}

/// Returns each argument with the column for it, which may not exist.
fn arguments<'a>(outbox: &'a Outbox, has: impl Fn(&str) -> bool, schedule: &'a str) -> Vec<(&'static str, &'a str)> {
    let options = outbox.router.options();
    let extensions = outbox.router.extensions();
    let types = [extensions.type_column.as_str(), "event_type", &options.table_field_event_type];
    let mut arguments = vec![
        ("aggregate_id", options.table_field_event_key.as_str()),
        ("event_type", types.into_iter().find(|name| has(name)).unwrap_or(&extensions.type_column)),
        ("payload", &options.table_field_event_payload),
        ("headers", extensions.headers_column.as_deref().unwrap_or_default()),
        ("schema_version", "schema_version"),
        ("correlation_id", "correlation_id"),
        ("causation_id", "causation_id"),
        ("message_id", &options.table_field_event_id),
        ("not_before", schedule),
    ];
    let is_routed_by_another = arguments.iter().any(|(_, column)| *column == options.route_by_field);
    let usual = ["aggregate_type", "aggregatetype"].into_iter().find(|name| is_routed_by_another && has(name));
    arguments.insert(0, ("aggregate_type", usual.unwrap_or(&options.route_by_field)));
    arguments
}

/// Returns the migration with both forms of the function, which run `insert`.
fn adapted(migration: &str, outbox: &Outbox, insert: &str) -> String {
    let migration = migration.replace("walpost.enqueue", &format!("walpost.{}", function_name(outbox)));
    let [create, close] = DEFINITION;
    let (before, rest) = migration.split_once(create).unwrap_or_default();
    let (definition, after) = rest.split_once(close).unwrap_or_default();
    let (first, rest) = definition.split_once(INSERT[0]).unwrap_or_default();
    let end = rest.find(INSERT[1]).map_or("", |at| &rest[at..]);
    let mut second = first.to_owned();
    for (old, new) in SECOND_FORM {
        second = second.replace(old, new);
    }
    let before = before.replace(r#"'"public"."outbox"'"#, &quote_literal(&quote_table(&outbox.table)));
    format!("{before}{create}{first}{insert}{end}{close}\n{create}{second}{insert}{end}{close}{after}")
}

/// Returns the name of an outbox's function in the schema `walpost`.
pub(crate) fn function_name(outbox: &Outbox) -> &str {
    outbox.router.extensions().enqueue_function.as_deref().unwrap_or("enqueue")
}

/// Returns the statement that rejects a value that would make an illegal topic name.
fn route_check(outbox: &Outbox, argument: &str) -> String {
    let router = &outbox.router;
    let is_unchanged = router.options().route_topic_regex == Options::default().route_topic_regex
        && router.options().route_topic_replacement.contains("${routedByValue}")
        && router.extensions().regex_router.is_none();
    if !is_unchanged {
        return String::new();
    }
    format!(
        "    IF {argument} COLLATE \"C\" !~ '^[A-Za-z0-9._-]{{1,249}}$' THEN
        RAISE invalid_parameter_value USING MESSAGE = 'walpost.enqueue: {argument} becomes part of a topic name',
            HINT = 'Use only ASCII letters, digits, periods, underscores and hyphens.';
    END IF;\n"
    )
}

/// Returns the statements that keep `headers` from repeating a header that an argument's column already supplies.
fn header_checks(options: &Options, argument: &str, column: &str) -> String {
    let value = if argument == "schema_version" { "coalesce(schema_version, 1)" } else { argument };
    let mut checks = String::new();
    for placed in options.table_fields_additional_placement.iter().filter(|placed| placed.column == column) {
        let router::Target::Header(header) = &placed.target else { continue };
        let header = quote_literal(header);
        checks += &format!(
            "    IF headers->>{header} = {value}::text THEN
        headers := headers - {header};
    ELSIF headers ? {header} AND {value} IS NOT NULL THEN
        RAISE invalid_parameter_value USING MESSAGE = 'walpost.enqueue: headers contradicts the argument {argument}';
    END IF;\n"
        );
    }
    checks
}

/// Returns a finding if the outbox's function already inserts into another table, whose writers it would redirect.
///
/// # Errors
/// The catalog cannot be read.
pub async fn other_enqueue_target(session: &Session, outbox: &Outbox) -> Result<Option<Finding>, Error> {
    let function = function_name(outbox);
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
        "[enqueue_exists] walpost.{function} inserts into {}, and its callers would be redirected",
        row.text(0).unwrap_or_default()
    );
    let remedy = format!(
        "set enqueue_function in [[outbox]] to another name, such as \"enqueue_invoice\". To redirect them, first run: \
         DROP FUNCTION {}",
        row.text(1).unwrap_or_default()
    );
    Ok(Some(Finding::error(format!("outbox {}", outbox.table), message, remedy)))
}

/// Returns a finding for each function of these outboxes that has a form of an earlier release beside the current one.
///
/// # Errors
/// The catalog cannot be read.
pub async fn ambiguous_enqueue(session: &Session, outboxes: &[Outbox]) -> Result<Vec<Finding>, Error> {
    const AMBIGUOUS: &str = "
SELECT DISTINCT proname FROM pg_proc JOIN pg_namespace AS schema ON schema.oid = pronamespace
WHERE nspname = 'walpost' AND 'lock_key' = ANY (proargnames)
GROUP BY proname, proargtypes[0] HAVING count(*) > 1";
    let mut findings = Vec::new();
    for row in session.text_rows(AMBIGUOUS).await? {
        let Some(name) = outboxes.iter().map(function_name).find(|name| row.text(0) == Some(name)) else { continue };
        let message = format!(
            "{} the application's calls fail, because an earlier release has added its own form of the function",
            codes::ENQUEUE_AMBIGUOUS
        );
        findings.push(Finding::error(format!("walpost.{name}"), message, "run: walpost init --with-enqueue"));
    }
    Ok(findings)
}

/// Returns the expression that converts an argument to the type of its column.
fn value(argument: &str, column: &str, table: Option<&Table>, zone: &str) -> String {
    let value = if argument == "schema_version" { "coalesce(schema_version, 1)" } else { argument };
    let Some(table) = table else { return value.to_owned() };
    match (table.kind_of(column), table.columns.iter().find(|found| found.name == column)) {
        (Some(Kind::Bytea), _) => format!("convert_to({value}::text, 'UTF8')"),
        (Some(Kind::Timestamp), _) => format!("{value} AT TIME ZONE {}", quote_literal(zone)),
        // An explicit cast to varchar(n) would truncate a long value silently.
        (Some(Kind::Text), _) | (_, None) => value.to_owned(),
        (_, Some(found)) => format!("{value}::text::{}", found.type_name),
    }
}

/// Returns whether `walpost.enqueue` exists. It may belong to another outbox table.
///
/// # Errors
/// The catalog cannot be read.
pub async fn has_enqueue(session: &Session) -> Result<bool, Error> {
    exists(session, "enqueue").await
}

async fn exists(session: &Session, function: &str) -> Result<bool, Error> {
    let query = format!(
        "SELECT EXISTS (SELECT FROM pg_proc JOIN pg_namespace AS schema ON schema.oid = pronamespace
             WHERE nspname = 'walpost' AND proname = {})",
        quote_literal(function)
    );
    Ok(session.text_row(&query).await?.is_true(0))
}
