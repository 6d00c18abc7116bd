//! Converts `snapshot.mode` into `[outbox.backfill]`.

use fancy_regex::Regex;

use super::option_map::OptionMap;
use super::section::Section;
use super::text::literal;

const OVERRIDES: &str = "snapshot.select.statement.overrides";

/// What the imported configuration is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// walpost continues where the connector stops. The connector has already published the existing rows.
    Handover,
    /// No connector has run on this database, so a snapshot becomes a backfill.
    FirstStart,
}

/// Takes the snapshot mode if it calls for a backfill, and returns it.
pub(crate) fn take_mode(options: &mut OptionMap, purpose: Purpose) -> Option<String> {
    const WITHOUT_ROWS: [&str; 5] = ["no_data", "never", "schema_only", "recovery", "schema_only_recovery"];
    let mode = options.get("snapshot.mode").unwrap_or("initial").trim().to_lowercase();
    if purpose == Purpose::Handover || WITHOUT_ROWS.contains(&mode.as_str()) {
        return None;
    }
    options.take("snapshot.mode");
    Some(mode)
}

/// Returns the section for a table whose router has this timestamp column.
pub(crate) fn backfill(mode: &str, table: &str, timestamp_column: Option<&str>, options: &mut OptionMap) -> Section {
    let mut section = Section::default();
    section.comment(&format!("snapshot.mode = {mode}: publishes the existing rows once, before streaming starts."));
    let mut order_by = timestamp_column.map(str::to_owned);
    if let Some((option, statement)) = take_statement(table, options) {
        match Selection::of(&statement) {
            Some(_) if !reads_table(&statement, table) => section.block(
                &option,
                &statement,
                "the statement reads another table or a view, and the backfill would publish every row of the outbox; \
                 put the same condition into the key `where`.",
            ),
            Some(selection) => {
                section.comment(&option);
                if let Some(condition) = &selection.condition {
                    section.pair("where", &literal(condition));
                }
                order_by = selection.order_by.or(order_by);
            }
            None => section.block(
                &option,
                &statement,
                "the backfill would publish every row; put the statement's condition into the key `where`.",
            ),
        }
    }
    if order_by.is_none() {
        section.check("created_at is a guess; name the column whose order is that of the events.");
    }
    section.pair("order_by", &literal(order_by.as_deref().unwrap_or("created_at")));
    section
}

/// Takes the name and the value of the option that selects a table's rows. Debezium reads it only for a listed table.
fn take_statement(table: &str, options: &mut OptionMap) -> Option<(String, String)> {
    let is_table = |listed: &&str| listed.replace('"', "").eq_ignore_ascii_case(table);
    let listed = options.get(OVERRIDES)?.split(',').map(str::trim).find(is_table)?;
    let option = format!("{OVERRIDES}.{listed}");
    let statement = options.take(&option)?;
    Some((option, statement))
}

/// Returns whether a statement selects from the table, with or without its schema.
fn reads_table(statement: &str, table: &str) -> bool {
    let mut words = statement.split_whitespace().skip_while(|word| !word.eq_ignore_ascii_case("from"));
    let source = words.nth(1).unwrap_or_default().trim_end_matches(';').replace('"', "");
    let unqualified = table.rsplit('.').next().unwrap_or(table);
    source.eq_ignore_ascii_case(table) || source.eq_ignore_ascii_case(unqualified)
}

/// The rows that a statement selects.
#[derive(Debug, PartialEq, Eq)]
struct Selection {
    condition: Option<String>,
    order_by: Option<String>,
}

impl Selection {
    /// Understands `SELECT * FROM table`, with a condition and an ascending order of plain columns.
    fn of(statement: &str) -> Option<Self> {
        const STATEMENT: &str = r#"(?isx) ^ select \s+ \* \s+ from \s+ [\w."]+
            (?: \s+ where \s+ (?<condition> .+? ) )?
            (?: \s+ order \s+ by \s+ (?<order> \w+ (?: \s* , \s* \w+ )* ) (?: \s+ asc )? )? \s* ;? $"#;
        const OTHER_CLAUSES: &str =
            r"(?i)\b(order\s+by|group\s+by|limit|offset|fetch|union|except|intersect|for)\b|--|;|\$\{";
        let parts = Regex::new(STATEMENT).ok()?.captures(statement).ok()??;
        let condition = parts.name("condition").map(|found| found.as_str().to_owned());
        if Regex::new(OTHER_CLAUSES).ok()?.is_match(condition.as_deref().unwrap_or_default()).ok()? {
            return None;
        }
        // PostgreSQL folds a name without quotes to lower case.
        Some(Self { condition, order_by: parts.name("order").map(|found| found.as_str().to_lowercase()) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn understands_only_a_condition_and_an_order() {
        for (statement, condition, order_by) in [
            ("SELECT * FROM public.outbox WHERE published_at IS NULL", Some("published_at IS NULL"), None),
            ("select * from outbox\nwhere a = 1 and b order by ID, x asc;", Some("a = 1 and b"), Some("id, x")),
            (r#"SELECT * FROM "Shop"."Outbox" ORDER BY id"#, None, Some("id")),
        ] {
            let expected = Selection { condition: condition.map(str::to_owned), order_by: order_by.map(str::to_owned) };
            assert_eq!(Selection::of(statement), Some(expected), "{statement}");
        }
        for statement in [
            "SELECT id FROM outbox",
            "SELECT * FROM outbox o WHERE o.a",
            "SELECT * FROM outbox WHERE a LIMIT 10",
            "SELECT * FROM outbox WHERE a ORDER BY id DESC",
            "SELECT * FROM outbox JOIN orders USING (id) WHERE a",
        ] {
            assert_eq!(Selection::of(statement), None, "{statement}");
        }
    }
}
