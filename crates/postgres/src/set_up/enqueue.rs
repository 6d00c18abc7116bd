//! Adapts the function `walpost.enqueue` to an outbox table, in either mode.

mod insert;
pub mod installed;
pub mod stale;

use walpost_core::problem::finding::Finding;
use walpost_core::router::outbox::Outbox;
use walpost_core::table::TableName;

use self::insert::Insert;
use super::polled_table::NewTable;
use super::step::without_semicolon;
use super::{Action, Step, WantedEnqueue, reference_table};
use crate::admin::inspect::Table;
use crate::client::identifier::{do_block, quote_literal, quote_table};
use crate::objects::Object;
use crate::objects::functions::enqueue_name;
use crate::objects::outboxes::REFERENCE_COLUMNS;
use crate::relay_tables::EVENT_NUMBERS;

/// The parts of the statement that installs the function: what runs before and after the two forms, and how each form
/// starts and ends around its `INSERT`.
const BEFORE: &str = include_str!("enqueue/before.sql");
const AFTER: &str = include_str!("enqueue/after.sql");
const FUNCTION_START: &str = include_str!("enqueue/function.sql");
const FUNCTION_END: &str = "    RETURN message_id;\nEND\n$enqueue$;\n";

/// The types of the arguments that follow the payload.
const OPTIONAL_ARGUMENTS: &str = "jsonb, integer, text, text, uuid, timestamptz, boolean, boolean, boolean";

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

/// The columns into which the function inserts.
pub(super) struct Columns<'a> {
    /// The table, if its types are known.
    pub(super) table: Option<Table>,
    /// The columns that it is going to get, which have the usual types.
    pub(super) added: Vec<&'a str>,
}

impl<'a> Columns<'a> {
    /// Returns the columns that an existing outbox has after the setup.
    pub(super) fn of_existing(wanted: &'a WantedEnqueue, table: &Table, is_polling: bool) -> Self {
        let mut added = Vec::new();
        if is_polling {
            added.extend(wanted.outbox.router.required_columns());
            added.push(wanted.schedule.as_str());
        }
        Self { table: Some(table.clone()), added }
    }

    /// Returns the columns of a new outbox. `polled` is the table of poll mode.
    pub(super) fn of_new(wanted: &'a WantedEnqueue, polled: Option<NewTable>) -> Self {
        match polled {
            Some(NewTable::Debezium) => Self { table: Some(reference_table()), added: vec![&wanted.schedule] },
            None if !wanted.has_walpost_layout => Self { table: Some(reference_table()), added: Vec::new() },
            Some(NewTable::Walpost) | None => {
                let mut added = REFERENCE_COLUMNS.to_vec();
                added.push(&wanted.schedule);
                Self { table: None, added }
            }
        }
    }

    /// Returns the columns that the configuration promises.
    fn assumed(wanted: &'a WantedEnqueue, polled: Option<NewTable>) -> Self {
        let router = &wanted.outbox.router;
        let mut added = router.required_columns();
        added.push(&router.mapping().type_column);
        if wanted.has_walpost_layout || polled == Some(NewTable::Walpost) {
            added.extend(REFERENCE_COLUMNS);
        } else {
            added.extend([router.mapping().route_column.as_str(), "aggregatetype"]);
        }
        if wanted.has_walpost_layout || polled.is_some() {
            added.push(&wanted.schedule);
        }
        Self { table: None, added }
    }

    fn has(&self, name: &str) -> bool {
        self.added.contains(&name) || self.table.as_ref().is_some_and(|table| table.kind_of(name).is_some())
    }
}

/// Returns the step that runs the function's `sql`.
pub(super) fn step(outbox: &Outbox, exists: bool, sql: &str) -> Step {
    let name = enqueue_name(outbox);
    let object = Object::Enqueue(name.to_owned());
    let function = format!("the function walpost.{name} for inserts into {}", outbox.table);
    let step = match exists {
        true => Step::new(Action::Alter, object, format!("replaces {function}"), sql),
        false => Step::new(Action::Create, object, function, sql),
    };
    let numbers = TableName { schema: "walpost".to_owned(), table: EVENT_NUMBERS.to_owned() };
    step.optional().adding_table(numbers, numbers_table())
}

/// Returns the statement in [`BEFORE`] that creates `walpost.sequence`.
fn numbers_table() -> &'static str {
    let start = BEFORE.find("CREATE TABLE").unwrap_or_default();
    BEFORE[start..].split(';').next().unwrap_or_default()
}

/// Returns the signatures of both forms of a function.
pub(super) fn signatures(name: &str) -> [String; 2] {
    [
        format!("walpost.{name}(text, text, text, jsonb, {OPTIONAL_ARGUMENTS})"),
        format!("walpost.{name}(bpchar, text, text, json, {OPTIONAL_ARGUMENTS})"),
    ]
}

/// Returns the statement that installs the function, or the reason why the table cannot have it. `schedule` names the
/// column for `not_before`.
pub(super) fn sql(outbox: &Outbox, columns: &Columns<'_>, schedule: &str) -> Result<String, Finding> {
    Ok(installation(outbox, &Insert::new(outbox, columns, schedule)?.statements))
}

/// Like [`sql`], for a table that was not read. The SQL fails unless the columns' types need no cast.
pub(super) fn assuming(wanted: &WantedEnqueue, polled: Option<NewTable>, is_polling: bool) -> Result<String, Finding> {
    let mut columns = Columns::assumed(wanted, polled);
    let without_schedule = verified_installation(wanted, &columns)?;
    if !is_polling || columns.has(&wanted.schedule) {
        return Ok(without_schedule);
    }
    // An existing table has that column only if it was created for poll mode, or once `init` has added it.
    columns.added.push(&wanted.schedule);
    let statements = format!(
        "IF EXISTS (SELECT FROM pg_attribute
           WHERE attrelid = {}::regclass AND attname = {} AND atttypid = 'timestamptz'::regtype) THEN
{};
ELSE
{};
END IF",
        quote_literal(&quote_table(&wanted.outbox.table)),
        quote_literal(&wanted.schedule),
        without_semicolon(&verified_installation(wanted, &columns)?),
        without_semicolon(&without_schedule)
    );
    Ok(do_block("", &statements))
}

fn verified_installation(wanted: &WantedEnqueue, columns: &Columns<'_>) -> Result<String, Finding> {
    let outbox = &wanted.outbox;
    let insert = Insert::new(outbox, columns, &wanted.schedule)?;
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
    Ok(format!("{};\n{}", do_block(&variables, verify), installation(outbox, &insert.statements)))
}

/// Returns the statement that installs both forms of the function, which run `insert`.
fn installation(outbox: &Outbox, insert: &str) -> String {
    let name = format!("walpost.{}", enqueue_name(outbox));
    let table = quote_literal(&quote_table(&outbox.table));
    let before = BEFORE.replace("walpost.enqueue", &name).replace(r#"'"public"."outbox"'"#, &table);
    let after = AFTER.replace("walpost.enqueue", &name);
    let first = FUNCTION_START.replace("walpost.enqueue", &name);
    let mut second = first.clone();
    for (old, new) in SECOND_FORM {
        second = second.replace(old, new);
    }
    format!("{before}{first}{insert}{FUNCTION_END}\n{second}{insert}{FUNCTION_END}{after}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::relay_tables::without_schema;

    #[test]
    fn parts_match_the_migration() {
        let migration = without_schema(include_str!("../../../../migrations/0023_enqueue_numbered.sql"));
        assert!(migration.starts_with(&format!("{BEFORE}{FUNCTION_START}    -- The insert:\n")));
        assert!(migration.ends_with(&format!("{FUNCTION_END}{AFTER}")));
    }
}
