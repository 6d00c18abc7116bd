//! Builds the SQL that installs and drops the [triggers of a polled table](crate::poll::triggers).

mod obstacles;
pub mod state;

use walpost_core::codes::{self, Code};
use walpost_core::problem::finding::Finding;
use walpost_core::problem::subject::Subject;
use walpost_core::table::TableName;

use super::PollSource;
use super::polled_table::NewTable;
use super::script::comment;
use crate::catalog_sql::oid_of;
use crate::client::error::Error;
use crate::client::identifier::{do_block, quote_literal, quote_table};
use crate::client::sql::{Session, field, table_name};
use crate::objects::outboxes::READY_INDEX;
use crate::poll::search_path::dependent_functions;
use crate::poll::sql::with_partitions;
use crate::poll::triggers::{Bodies, Function, Since, Trigger};
use crate::poll::{Options, UnsentDeletes};

/// Returns whether the settings call for the trigger that orders rows at their commit.
fn wants_order(source: &PollSource) -> bool {
    let Options { settings, orders_at_commit, .. } = &source.options;
    *orders_at_commit && settings.is_ordered && !source.outbox.router.mapping().is_keyless
}

/// Returns whether the router publishes the ID. A writer may then know it, so it must not change.
fn publishes_id(source: &PollSource, id: &str) -> bool {
    source.outbox.router.required_columns().contains(&id)
}

/// Returns whether a table that walpost creates gets `walpost_order`. Its `id` is its primary key, which never changes.
pub(super) fn orders_new_table(source: &PollSource) -> bool {
    let id = &source.options.columns.id;
    wants_order(source) && id != "id" && !publishes_id(source, id)
}

/// PostgreSQL refuses to alter a table while a deferred trigger has yet to run on it.
pub(super) const BEFORE_ALTERING: &str =
    "A transaction that inserts an event must run SET CONSTRAINTS ALL IMMEDIATE before it alters or indexes the table";

pub(super) fn note_on_migrations(table: &TableName) -> Finding {
    let message = format!("the trigger {} runs at the commit. {BEFORE_ALTERING}", Trigger::Order.name());
    Finding::note(codes::POLL_TRIGGER_DEFERRED, Subject::outbox(table), message, "")
}

/// Returns the triggers of a table that walpost creates.
fn of_new_table(source: &PollSource) -> Vec<Trigger> {
    let is_wanted = |trigger: &Trigger| match trigger {
        Trigger::Order => orders_new_table(source),
        Trigger::Deleted => source.options.unsent_deletes != Some(UnsentDeletes::Allow),
        Trigger::Truncated => true,
    };
    Trigger::ALL.into_iter().filter(is_wanted).collect()
}

fn bodies_of_new_table(source: &PollSource) -> Bodies {
    Bodies::new(&source.outbox, &source.options, None, Vec::new())
}

/// Returns the statements for a table that the same transaction has created.
pub(super) fn for_new_table(source: &PollSource) -> String {
    install(&source.outbox.table, &bodies_of_new_table(source), &of_new_table(source), Since::Creation)
}

/// Like [`for_new_table`], as plain statements that the table's creator runs. Only the last line of each ends with a
/// semicolon, because goose and Alembic split a migration there.
pub(super) fn for_short_migration(source: &PollSource) -> String {
    let table = &source.outbox.table;
    let bodies = bodies_of_new_table(source);
    let mut parts = Vec::new();
    for (function, triggers) in by_function(&of_new_table(source)) {
        let mut sql = comment(match function {
            Function::Order => {
                "This trigger keeps the commit order. Between an insert and an ALTER TABLE, it needs SET CONSTRAINTS ALL \
                 IMMEDIATE."
            }
            Function::Removal => "These triggers keep a DELETE or TRUNCATE from losing unpublished rows.",
        });
        let body = with_leading_semicolons(&bodies.of(function, Since::Creation));
        sql += &format!("CREATE FUNCTION {};\n", function.definition(table, &quote_literal(&body)));
        for trigger in triggers {
            sql += &format!("{};\n", trigger.create(table));
        }
        parts.push(sql);
    }
    parts.join("\n")
}

/// Moves each semicolon from the end of a line to the start of the next.
pub(super) fn with_leading_semicolons(body: &str) -> String {
    let mut parts = body.split(";\n");
    let mut moved = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let text = part.trim_start();
        let indent = (part.len() - text.len()).saturating_sub(2);
        moved += &format!("\n{}; {text}", " ".repeat(indent));
    }
    moved
}

/// Returns the statement by which a migration adds the missing triggers to a table that an earlier one has created, and
/// replaces the outdated ones. It leaves every doubtful case to `init`.
pub(super) fn for_earlier_table(source: &PollSource, kind: NewTable) -> String {
    let table = &source.outbox.table;
    let oid = oid_of(table);
    let mut statements = vec![format!(
        "IF NOT (EXISTS (SELECT FROM pg_index JOIN pg_class ON pg_class.oid = indexrelid
        WHERE indrelid = {oid} AND relkind = 'i' AND relname ~ '{READY_INDEX}$')
    AND {}
    AND {}) THEN RETURN; END IF",
        has_column(table, "attname = 'status' AND atttypid = 'text'::regtype"),
        has_column(table, "attname = 'next_attempt_at' AND atttypid = 'timestamptz'::regtype"),
    )];
    statements.extend(order_of_earlier_table(source, kind));
    for trigger in of_new_table(source) {
        let is_safe = match trigger {
            Trigger::Order => continue,
            Trigger::Deleted if source.options.unsent_deletes.is_none() => {
                format!("pg_stat_get_tuples_deleted({oid}) = 0 AND {} IS NULL", obstacles::cascading_key(table))
            }
            Trigger::Deleted | Trigger::Truncated => "true".to_owned(),
        };
        statements.push(install_if(source, trigger, &is_safe));
    }
    // New writers queue behind a waiting lock.
    let statements = format!(
        "SET LOCAL lock_timeout = '500ms';\n{};\nPERFORM set_config('lock_timeout', timeout, true)",
        do_block("", &statements.join(";\n"))
    );
    do_block("timeout text := current_setting('lock_timeout');", &statements)
}

/// Returns the statements for `walpost_order`. An earlier table of walpost's layout may lack `walpost_id`, and then has
/// its primary key as the ID.
fn order_of_earlier_table(source: &PollSource, kind: NewTable) -> Vec<String> {
    let table = &source.outbox.table;
    let options = &source.options;
    let mut candidates = Vec::new();
    if options.columns.id == Options::OWN_ID {
        candidates.push((Options::OWN_ID, "true".to_owned()));
    }
    if kind == NewTable::Walpost && (options.may_use_integer_id || options.columns.id == "id") {
        let has_own_id = has_column(table, &format!("attname = '{}'", Options::OWN_ID));
        candidates.push(("id", format!("NOT {has_own_id}")));
    }
    let mut statements = Vec::new();
    for (id, condition) in candidates {
        if !wants_order(source) || publishes_id(source, id) {
            continue;
        }
        let is_safe = format!(
            "{condition} AND {}\n    AND {} IS NULL\n    AND NOT EXISTS ({})",
            has_column(table, &format!("attname = '{id}' AND attidentity = 'd'")),
            obstacles::of_update(table, id),
            dependent_functions(&with_partitions(table))
        );
        let mut source = source.clone();
        id.clone_into(&mut source.options.columns.id);
        statements.push(install_if(&source, Trigger::Order, &is_safe));
    }
    statements
}

fn has_column(table: &TableName, condition: &str) -> String {
    format!("EXISTS (SELECT FROM pg_attribute WHERE attrelid = {} AND {condition})", oid_of(table))
}

/// Returns the statement that installs a trigger if that is safe, unless the table has its current form.
fn install_if(source: &PollSource, trigger: Trigger, is_safe: &str) -> String {
    let table = &source.outbox.table;
    let bodies = bodies_of_new_table(source);
    format!(
        "IF NOT EXISTS (SELECT FROM pg_trigger JOIN pg_proc ON pg_proc.oid = tgfoid
        WHERE tgrelid = {} AND tgname = '{}' AND proname = '{}'
            AND {})
    AND {is_safe} THEN
{};
END IF",
        oid_of(table),
        trigger.name(),
        trigger.function().name(table),
        bodies.includes_sql(trigger.function()),
        install(table, &bodies, &[trigger], Since::FirstPoll)
    )
}

fn by_function(triggers: &[Trigger]) -> Vec<(Function, Vec<Trigger>)> {
    let mut groups = Vec::new();
    for function in Function::ALL {
        let own: Vec<Trigger> = triggers.iter().copied().filter(|trigger| trigger.function() == function).collect();
        if !own.is_empty() {
            groups.push((function, own));
        }
    }
    groups
}

/// Returns the statements that create or replace triggers, and give their functions to the table's owner.
pub(super) fn install(table: &TableName, bodies: &Bodies, triggers: &[Trigger], since: Since) -> String {
    let mut blocks = Vec::new();
    for (function, triggers) in by_function(triggers) {
        let body = dollar_quoted(&bodies.of(function, since));
        let mut statements = vec![
            format!("CREATE OR REPLACE FUNCTION {}", function.definition(table, &body)),
            hand_over(&function.name(table)),
        ];
        if function == Function::Removal && since == Since::FirstPoll {
            statements.push(SHOW_POLLERS.to_owned());
        }
        for trigger in triggers {
            if trigger == Trigger::Order {
                statements.push(trigger.drop(table));
            }
            statements.push(trigger.create(table));
        }
        blocks.push(as_far_as_allowed(
            table,
            &function.name(table),
            codes::POLL_TRIGGERS_OMITTED,
            &statements.join(";\n"),
        ));
    }
    if since == Since::FirstPoll {
        blocks.push(drop_unused_functions());
    }
    blocks.join(";\n")
}

/// Lets the table's owner see which tables are polled.
const SHOW_POLLERS: &str = "IF has_table_privilege(to_regclass('walpost.publisher'), 'SELECT WITH GRANT OPTION')
    AND NOT has_any_column_privilege(table_owner, to_regclass('walpost.publisher'), 'SELECT') THEN
    EXECUTE 'GRANT USAGE ON SCHEMA walpost TO ' || table_owner;
    EXECUTE 'GRANT SELECT (source) ON walpost.publisher TO ' || table_owner;
END IF";

/// The new owner of a function needs CREATE on its schema, but only for that moment.
pub(super) fn hand_over(function: &str) -> String {
    format!(
        "IF lacks_create THEN EXECUTE 'GRANT CREATE ON SCHEMA walpost TO ' || table_owner; END IF;
EXECUTE 'ALTER FUNCTION walpost.{function}() OWNER TO ' || table_owner;
IF lacks_create THEN EXECUTE 'REVOKE CREATE ON SCHEMA walpost FROM ' || table_owner; END IF"
    )
}

/// The table works without its triggers, so a role that may not create them only gets a warning. The owner of an
/// existing function could change it, and so run code as any writer.
pub(super) fn as_far_as_allowed(table: &TableName, name: &str, warning: Code, statements: &str) -> String {
    let variables = format!(
        "    table_owner regrole := (SELECT relowner FROM pg_class WHERE oid = {});
    lacks_create boolean := NOT has_schema_privilege(table_owner, 'walpost', 'CREATE');",
        oid_of(table)
    );
    let body = format!(
        "IF EXISTS (SELECT FROM pg_proc
        WHERE proname = '{name}' AND pronamespace = to_regnamespace('walpost') AND proowner <> table_owner) THEN
    RAISE insufficient_privilege USING MESSAGE = 'another role owns the function walpost.{name}';
END IF;
{statements};
EXCEPTION WHEN insufficient_privilege THEN
    RAISE WARNING '[{warning}] cannot add a trigger to the outbox: %', SQLERRM",
        warning = warning.name()
    );
    do_block(&variables, &body)
}

pub(super) fn dollar_quoted(body: &str) -> String {
    let mut quote = "$function$".to_owned();
    while body.contains(&quote) {
        quote.insert(1, '_');
    }
    format!("{quote}{body}\n{quote}")
}

/// Returns the statement that drops the role's trigger functions that have lost their triggers.
pub(super) fn drop_unused_functions() -> String {
    let statements = format!(
        "FOR unused IN SELECT oid FROM pg_proc
    WHERE pronamespace = to_regnamespace('walpost') AND proname ~ '{}'
        AND pg_has_role(proowner, 'USAGE') AND has_schema_privilege(pronamespace, 'USAGE')
        AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgfoid = pg_proc.oid)
LOOP
    EXECUTE 'DROP FUNCTION ' || unused;
END LOOP",
        Function::PATTERN
    );
    do_block("    unused regprocedure;", &statements)
}

/// Returns the statements that drop triggers, and the functions that only they use.
pub(super) fn uninstall(table: &TableName, triggers: &[Trigger]) -> String {
    let drops: Vec<String> = triggers.iter().map(|trigger| trigger.drop(table)).collect();
    format!("{};\n{}", drops.join(";\n"), drop_unused_functions())
}

/// A table that has any of the triggers.
#[derive(Debug, Clone)]
pub struct TableWithTriggers {
    /// Its name.
    pub name: TableName,
    /// Whether the role may act as its owner.
    pub is_owned: bool,
}

impl TableWithTriggers {
    /// Lists those of the database.
    pub async fn all(session: &Session) -> Result<Vec<Self>, Error> {
        let query = format!(
            "SELECT DISTINCT nspname::text AS schema, relname::text AS name, pg_has_role(relowner, 'USAGE') AS is_owned
             FROM pg_trigger JOIN pg_class ON pg_class.oid = tgrelid
             JOIN pg_namespace ON pg_namespace.oid = relnamespace
             WHERE tgname IN ({}) AND tgparentid = 0",
            Trigger::names()
        );
        let mut tables = Vec::new();
        for row in session.query(&query, &[]).await? {
            tables.push(Self { name: table_name(&row, "schema", "name")?, is_owned: field(&row, "is_owned")? });
        }
        Ok(tables)
    }

    /// Returns the statements by which the table's owner drops the triggers.
    #[must_use]
    pub fn drop_sql(&self) -> String {
        Trigger::ALL.map(|trigger| trigger.drop(&self.name)).join("; ")
    }

    /// Drops the triggers and their functions.
    ///
    /// # Errors
    /// A transaction has used the table for half a second. Writers queue behind the waiting lock.
    pub async fn drop_triggers(&self, session: &Session) -> Result<(), Error> {
        let statements = format!(
            "SET LOCAL lock_timeout = 500; LOCK {} IN ACCESS EXCLUSIVE MODE; {}",
            quote_table(&self.name),
            uninstall(&self.name, &Trigger::ALL)
        );
        session.visit(&statements, drop).await
    }
}
