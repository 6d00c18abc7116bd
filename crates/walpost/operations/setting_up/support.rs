//! Reports the missing tables and functions that protect a relay's events.

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::inspect;
use walpost_postgres::client::sql;
use walpost_postgres::objects::{Functions, RelayTable, TableAccess};
use walpost_postgres::set_up::enqueue::stale::broken_enqueue;
use walpost_postgres::set_up::{self, Facts};

use crate::config::Settings;
use crate::operations::setting_up::schema::Schema;
use crate::operations::setting_up::wanted;

/// Reports the tables that are missing, or that the role cannot read and write. That is only a warning if the
/// [`Schema`] allows the relay to publish.
pub(crate) async fn findings(sql: &sql::Session, settings: &Settings) -> Result<Vec<Finding>, PostgresError> {
    let wanted = wanted::in_own_schema(settings);
    let facts = Facts::read(sql, &wanted).await?;
    let unusable = set_up::plan(&wanted, &facts).unusable_tables;
    // In poll mode, the check of the table reports the errors of the plan.
    let mut findings = Vec::from_iter(facts.unfinished_restore().filter(|_| !settings.is_polling()));
    if wanted.reads_json && !settings.is_polling() && !facts.has_functions(Functions::Json) {
        let message = "the function is missing, so fills, backfills and prunes may fail";
        findings.push(Finding::warning(codes::JSON_FUNCTION_MISSING, "walpost.json_text", message, remedy(sql).await?));
    }
    if unusable.is_empty() {
        return Ok(findings);
    }
    if let Err(incomplete) = Schema::read(sql, settings).await? {
        findings.push(incomplete);
        return Ok(findings);
    }
    let subject = unusable.iter().map(|table| format!("walpost.{}", table.name())).collect::<Vec<_>>().join(", ");
    let effect = match unusable.as_slice() {
        [only] => format!("walpost cannot {}", only.purpose()),
        _ => "walpost cannot keep the records that protect events in a prune, a failover or a change".to_owned(),
    };
    let message = format!("missing or not writable, so {effect}");
    let queues = RelayTable::DeferredTopic;
    let hint = if unusable == [queues] && !facts.has(queues) {
        Hint::new("with the URL of the role that owns walpost.dead_letter, run: ").walpost("init")
    } else {
        remedy(sql).await?
    };
    findings.push(Finding::warning(codes::SUPPORT_TABLE_MISSING, Subject::other(subject), message, hint));
    Ok(findings)
}

/// Reports the `enqueue` functions that no longer fit their tables.
pub(crate) async fn outdated_enqueue(sql: &sql::Session, configured: &Settings) -> Result<Vec<Finding>, PostgresError> {
    let mut findings = Vec::new();
    for outbox in wanted::with_enqueue(configured) {
        findings.extend(broken_enqueue(sql, outbox).await?);
    }
    Ok(findings)
}

/// Returns an error if events may have been erased or dropped, and the role cannot see which.
pub(crate) async fn hidden_erasures(sql: &sql::Session) -> Result<Option<Finding>, PostgresError> {
    for table in [RelayTable::Erased, RelayTable::Dropped] {
        if table.read_access(sql).await? == TableAccess::Denied {
            let table = table.name();
            let message = format!("the role cannot read the table, so it could publish {table} events");
            let remedy = remedy(sql).await?;
            return Ok(Some(Finding::error(
                codes::SUPPORT_TABLE_MISSING,
                Subject::other(format!("walpost.{table}")),
                message,
                remedy,
            )));
        }
    }
    Ok(None)
}

/// Returns the next step for a table that the role cannot use.
pub(crate) async fn remedy(sql: &sql::Session) -> Result<Hint, PostgresError> {
    Ok(Hint::grant_to(&inspect::role(sql).await?.name))
}
