//! Selects the events that `walpost tail` and `walpost replay` read.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::record::Record;
use walpost_core::router::Router;
use walpost_core::router::filter::Filter;
use walpost_core::router::json_field::Source;
use walpost_core::router::outbox::{Outbox, Outboxes};
use walpost_core::table::TableName;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::inspect::Publication;
use walpost_postgres::admin::inspect::table::table_shape;
use walpost_postgres::admin::table_costs::slow_to_scan;
use walpost_postgres::client::sql;
use walpost_postgres::json_fields::ColumnPath;
use walpost_postgres::snapshot::stored::RowQuery;

use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::operations::error::SetupError;
use crate::operations::rows::coverage;
use crate::operations::rows::tables::{self, Readable};
use crate::operations::setting_up::support;
use crate::output;

/// An event must have one of the values of each list that is not empty.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Selection {
    pub(crate) topics: Vec<String>,
    /// They are never stored, because a key may be erased later.
    #[serde(skip)]
    pub(crate) keys: Vec<String>,
    #[serde(skip)]
    pub(crate) ids: Vec<String>,
    pub(crate) types: Vec<String>,
}

impl Selection {
    pub(crate) fn has_topic_of(&self, record: &Record) -> bool {
        self.topics.is_empty() || self.topics.iter().any(|topic| **topic == *record.topic)
    }

    /// Returns the outboxes with filters for the keys and the types. It leaves out those that lack such a column.
    pub(crate) async fn narrow(&self, sql: &sql::Session, outboxes: &Outboxes) -> Result<Outboxes, SetupError> {
        let mut narrowed = Vec::new();
        let mut obstacles = Vec::new();
        for outbox in outboxes.iter() {
            match self.obstacle(sql, outbox).await? {
                Some(obstacle) => obstacles.push(obstacle),
                None => narrowed.push(self.with_filters(outbox)),
            }
        }
        for obstacle in obstacles {
            if narrowed.is_empty() {
                return Err(CommandError::new(Exit::Usage, obstacle).into());
            }
            output::warning(&obstacle);
        }
        Ok(narrowed.into())
    }

    /// Narrows a query to the selected IDs and keys in a way that an index can answer, which the router's filters
    /// cannot. Returns the path of a column if the server must scan the table nevertheless.
    pub(crate) async fn restrict(
        &self,
        sql: &sql::Session,
        outbox: &Outbox,
        readable: &Readable,
        query: &mut RowQuery,
    ) -> Result<Option<ColumnPath>, PostgresError> {
        let paths = [Some(tables::id_path(outbox)), tables::key_path(outbox, &readable.shape)];
        let mut unindexed = None;
        for (path, values) in paths.into_iter().zip([&self.ids, &self.keys]) {
            let Some(path) = path.filter(|_| !values.is_empty()) else { continue };
            let values = Vec::from_iter(values.iter().map(String::as_str));
            if query.restrict_to_values(sql, &path, &values).await? {
                return Ok(None);
            }
            unindexed = Some(path);
        }
        Ok(unindexed)
    }

    fn with_filters(&self, outbox: &Outbox) -> Outbox {
        let key = &outbox.router.mapping().key_column;
        let event_type = &outbox.router.mapping().type_column;
        let mut narrowed = outbox.clone();
        for (name, values) in
            [(&outbox.router.mapping().id_column, &self.ids), (key, &self.keys), (event_type, &self.types)]
        {
            if !values.is_empty() {
                let filter = Filter { name: name.clone(), values: values.clone(), includes: true, checks_type: false };
                narrowed.router.add_filter(filter);
            }
        }
        narrowed
    }

    async fn obstacle(&self, sql: &sql::Session, outbox: &Outbox) -> Result<Option<Problem>, SetupError> {
        let mapping = outbox.router.mapping();
        let obstacle = |option: &str| {
            Problem::new(codes::SELECTION_INVALID, format!("{option} matches no event of {}", outbox.table))
        };
        if mapping.is_keyless && !self.keys.is_empty() {
            return Ok(Some(obstacle("--key").cause("that outbox has has_key = false")));
        }
        let column = outbox.router.source(&mapping.type_column).column();
        let Some(column) = column.filter(|_| !self.types.is_empty()) else { return Ok(None) };
        let shape = table_shape(sql, &outbox.table).await?;
        let is_missing = shape.is_some_and(|shape| shape.description.column(column).is_none());
        let cause = format!("the table has no column \"{column}\"");
        Ok(is_missing.then(|| obstacle("--type").cause(cause).hint("name the column in outbox.type_column")))
    }
}

/// Returns the publications that limit a table read. Fails if the read could include erased events.
pub(crate) async fn prepare(sql: &sql::Session, settings: &Settings) -> Result<Vec<Publication>, SetupError> {
    if let Some(finding) = support::hidden_erasures(sql).await? {
        return Err(CommandError::refusal(&finding).into());
    }
    if settings.outboxes().iter().any(|outbox| filters_by_json_field(&outbox.router)) {
        let findings = support::findings(sql, settings).await?;
        if let Some(missing) = findings.iter().find(|finding| finding.code == codes::JSON_FUNCTION_MISSING) {
            let problem = Problem::new(missing.code, "a filter on a JSON field needs the function walpost.json_text");
            return Err(CommandError::refusal(problem.hint(missing.hint.clone())).into());
        }
    }
    if settings.is_polling() { Ok(Vec::new()) } else { Ok(coverage::publications(sql, settings).await?) }
}

fn filters_by_json_field(router: &Router) -> bool {
    router.mapping().filters.iter().any(|filter| matches!(router.source(&filter.name), Source::Json(_)))
}

/// Returns a query for the columns that the router reads.
pub(crate) fn query(outbox: &Outbox, readable: &Readable) -> RowQuery {
    let mut used = outbox.router.required_columns();
    used.extend(outbox.router.optional_columns());
    used.push(&outbox.router.mapping().type_column);
    let mut table = readable.table.clone();
    table.columns.retain(|column| used.contains(&column.name.as_str()));
    RowQuery::new(table, tables::id_path(outbox), readable.zone.clone())
}

/// Prints a note about the large ones among some tables, in which no index finds the value at a path. Returns whether
/// there were any.
pub(crate) async fn note_scans(
    sql: &sql::Session,
    unindexed: &[(&TableName, &ColumnPath)],
) -> Result<bool, PostgresError> {
    let names: Vec<&TableName> = unindexed.iter().map(|(name, _)| *name).collect();
    let large = slow_to_scan(sql, &names).await?;
    let mut names_by_column: BTreeMap<&str, Vec<&TableName>> = BTreeMap::new();
    for (name, path) in unindexed.iter().filter(|(name, _)| large.contains(name)) {
        names_by_column.entry(&path.column).or_default().push(name);
    }
    for (column, names) in names_by_column {
        let what = format!("this command must scan all rows of {}", tables::summary(&names).unwrap_or_default());
        let cause = format!("no index starts with the column {column:?}");
        let hint = "if you often select by that column, create such an index concurrently";
        let note = Problem::new(codes::EXPLAIN_SCANS, what).cause(cause).hint(hint);
        output::error_problem(&output::ProblemLines::new("note", note));
    }
    Ok(!large.is_empty())
}

/// Returns the end of a message that no row was found.
pub(crate) fn filter_note(settings: &Settings) -> &'static str {
    let has_filters = settings.outboxes().iter().any(|outbox| !outbox.router.mapping().filters.is_empty());
    if has_filters { "; the filters of the configuration apply too" } else { "" }
}
