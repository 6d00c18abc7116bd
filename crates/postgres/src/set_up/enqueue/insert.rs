//! Builds the part of `walpost.enqueue` that depends on the table.

use walpost_core::codes;
use walpost_core::connect::postgres_text::Kind;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::subject::Subject;
use walpost_core::router::json_field::Source;
use walpost_core::router::outbox::Outbox;
use walpost_core::router::{self, Mapping};

use super::Columns;
use crate::admin::inspect::Table;
use crate::client::identifier::{quote_identifier, quote_literal, quote_table};

const REJECT_NUMBERED: &str = "    IF numbered THEN
        RAISE feature_not_supported USING MESSAGE = 'walpost.enqueue: a numbered event needs a column for headers',
            HINT = 'Add a jsonb column, name it in headers_column, and run: walpost init --with-enqueue';
    END IF;\n";

/// WAL mode would make such a row a dead letter. The minute allows for the clock of a writer that means "now".
const REJECT_SCHEDULED: &str = "    IF not_before > clock_timestamp() + interval '1 minute' THEN
        RAISE feature_not_supported USING
            MESSAGE = format('walpost.enqueue: not_before is %s, but WAL mode cannot delay an event', not_before),
            HINT = 'Enqueue it when it is due, or use poll mode and then run: walpost init --with-enqueue';
    END IF;\n";

/// The arguments that every call passes or that the function needs to store.
const REQUIRED: [&str; 5] = ["aggregate_type", "aggregate_id", "event_type", "payload", "message_id"];

/// The checks of the arguments, and the `INSERT`.
pub(super) struct Insert<'a> {
    pub(super) statements: String,
    /// Each argument that is stored, with its column.
    pub(super) columns: Vec<(&'static str, &'a str)>,
}

impl<'a> Insert<'a> {
    pub(super) fn new(outbox: &'a Outbox, available: &Columns<'_>, schedule: &'a str) -> Result<Self, Finding> {
        let table = available.table.as_ref();
        let mapping = outbox.router.mapping();
        let zone = outbox.router.mapping().time_zone.as_ref().map_or("UTC", |zone| zone.name());
        let has_headers = outbox.router.mapping().headers_column.as_deref().is_some_and(|name| available.has(name));
        let mut checks = String::new();
        let mut columns: Vec<(&str, &str)> = Vec::new();
        for (argument, column) in arguments(outbox, |name| available.has(name), schedule) {
            let is_numbered =
                argument == "message_id" && table.and_then(|table| table.kind_of(column)).is_some_and(Kind::is_integer);
            let is_column = outbox.router.source(column) == Source::Column(column);
            let is_free = columns.iter().all(|(_, other)| *other != column);
            if available.has(column) && is_column && !is_numbered && is_free {
                columns.push((argument, column));
                if column == mapping.route_column && matches!(argument, "aggregate_type" | "event_type") {
                    checks.push_str(&route_check(outbox, argument));
                }
                if argument == "not_before" && outbox.router.mapping().wal_schedule_column.is_some() {
                    checks.push_str(REJECT_SCHEDULED);
                }
                if argument != "headers" && has_headers {
                    checks.push_str(&header_checks(mapping, argument, column));
                }
            } else if REQUIRED.contains(&argument) {
                let cause = format!(
                    "walpost.enqueue needs a column of its own for {argument}, but \"{column}\" is missing or \
                     unsuitable"
                );
                return Err(unsupported(
                    outbox,
                    &cause,
                    "name the column in [[outbox]], or insert into the table directly",
                ));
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
            return Err(unsupported(outbox, cause, "insert into the table directly"));
        }
        Ok(Self { statements, columns })
    }
}

fn unsupported(outbox: &Outbox, cause: &str, remedy: &str) -> Finding {
    Finding::error(codes::ENQUEUE_UNSUPPORTED, Subject::outbox(&outbox.table), cause, remedy)
}

/// Returns each argument with the column for it, which may not exist.
fn arguments<'a>(outbox: &'a Outbox, has: impl Fn(&str) -> bool, schedule: &'a str) -> Vec<(&'static str, &'a str)> {
    let mapping = outbox.router.mapping();
    let types = [mapping.type_column.as_str(), "event_type", &mapping.unread_type_column];
    let mut arguments = vec![
        ("aggregate_id", mapping.key_column.as_str()),
        ("event_type", types.into_iter().find(|name| has(name)).unwrap_or(&mapping.type_column)),
        ("payload", &mapping.payload_column),
        ("headers", mapping.headers_column.as_deref().unwrap_or_default()),
        ("schema_version", "schema_version"),
        ("correlation_id", "correlation_id"),
        ("causation_id", "causation_id"),
        ("message_id", &mapping.id_column),
        ("not_before", schedule),
    ];
    let is_routed_by_another = arguments.iter().any(|(_, column)| *column == mapping.route_column);
    let usual = ["aggregate_type", "aggregatetype"].into_iter().find(|name| is_routed_by_another && has(name));
    arguments.insert(0, ("aggregate_type", usual.unwrap_or(&mapping.route_column)));
    arguments
}

/// Returns the statement that rejects a value that would make an illegal topic name.
fn route_check(outbox: &Outbox, argument: &str) -> String {
    let router = &outbox.router;
    let is_unchanged = router.mapping().route_regex == Mapping::default().route_regex
        && router.mapping().topic_replacement.contains("${routedByValue}")
        && router.mapping().shape.topic.is_none()
        && router.mapping().regex_router.is_none()
        && router.mapping().route_mapping.topics.is_empty();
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
fn header_checks(options: &Mapping, argument: &str, column: &str) -> String {
    let value = if argument == "schema_version" { "coalesce(schema_version, 1)" } else { argument };
    let mut checks = String::new();
    for placed in options.placements.iter().filter(|placed| placed.column == column) {
        let router::Target::Header(header) = &placed.target else { continue };
        let header = quote_literal(header);
        checks += &format!(
            "    IF headers->>{header} = {value}::text THEN
        headers := headers - {header};
    ELSIF jsonb_exists(headers, {header}) AND {value} IS NOT NULL THEN
        RAISE invalid_parameter_value USING MESSAGE = 'walpost.enqueue: headers contradicts the argument {argument}';
    END IF;\n"
        );
    }
    checks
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
