//! Estimates the size of a table read.

use super::{Selection, Table};
use crate::client::error::Error;
use crate::client::sql::{Session, field};

/// Returns the planner's estimate of the number of selected rows.
pub async fn estimated_rows(session: &Session, table: &Table, selection: &Selection) -> Result<Option<u64>, Error> {
    let explain = format!("EXPLAIN SELECT {}", table.source_where(selection.condition.clone()));
    let plan = session.query(&explain, &[]).await?;
    let Some(top) = plan.first() else { return Ok(None) };
    let estimate = field::<&str>(top, 0)?.rsplit_once(" rows=").and_then(|(_, rest)| rest.split_once(' '));
    Ok(estimate.and_then(|(rows, _)| rows.parse().ok()))
}
