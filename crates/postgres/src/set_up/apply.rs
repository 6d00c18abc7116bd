//! Applies the plan of WAL mode.

use walpost_core::wal::startup::SlotState;

use super::step::Execution;
use super::{Plan, WalSource};
use crate::admin::inspect;
use crate::client::error::Error;
use crate::client::sql::Session;
use crate::wal::slot;

/// Applies a plan that has no errors and no missing privileges, and returns the state of the slot.
///
/// # Errors
/// The server rejected a statement. The tables and publications are then either unchanged, or complete with only the
/// slot missing. In both cases `init` can be run again. SQLSTATE 55P03 means that a transaction is still writing to one
/// of the [`Plan::added_tables`]: retry when it has ended.
pub async fn apply(session: &mut Session, plan: &Plan, source: &WalSource) -> Result<SlotState, Error> {
    let shared = plan.steps.iter().filter(|step| step.execution == Execution::Shared);
    let statements: Vec<&str> = shared.map(|step| step.sql.as_str()).collect();
    let slot = plan.steps.iter().find(|step| step.execution == Execution::Slot);
    run(session, &statements, slot.map(|step| step.sql.as_str()), source).await
}

/// Applies a plan whose steps all run in one transaction.
///
/// # Errors
/// The server rejected a statement, and nothing was changed.
pub async fn apply_without_slot(session: &mut Session, plan: &Plan) -> Result<(), Error> {
    session.transact(plan.steps.iter().map(|step| (step.sql.as_str(), None))).await
}

/// Runs `statements` in one transaction, and then the statement that creates the slot.
async fn run(
    session: &mut Session,
    statements: &[&str],
    slot_sql: Option<&str>,
    source: &WalSource,
) -> Result<SlotState, Error> {
    session.transact(statements.iter().map(|sql| (*sql, None))).await?;
    if let Some(sql) = slot_sql {
        slot::create(session, sql).await?;
    }
    let slot = inspect::slot_state(session, &source.slot).await?;
    slot.ok_or_else(|| Error::Unexpected { what: "the newly created slot", value: "absent".to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::error::{Class, Phase};
    use crate::client::identifier::SlotName;
    use crate::client::sql::tests::{DONE, scripted};

    /// Applies a plan with two tables against a server that answers only the first `answered` statements.
    async fn outcome(answered: usize) -> Error {
        let source = WalSource::new(SlotName::new("walpost").unwrap(), Vec::new(), Vec::new());
        let mut session = scripted(vec![DONE.to_vec(); answered]).await;
        let statements = ["CREATE TABLE a ()", "CREATE TABLE b ()"];
        run(&mut session, &statements, None, &source).await.expect_err("the server does not answer")
    }

    #[tokio::test]
    async fn apply_times_out_at_any_statement() {
        // BEGIN, two tables, COMMIT.
        let (begin, first, second, commit) = tokio::join!(outcome(0), outcome(1), outcome(2), outcome(3));
        for error in [begin, first, second, commit] {
            assert!(matches!(error, Error::Deadline { phase: Phase::Query, .. }), "{error}");
            assert_eq!(error.class(), Class::Transient);
        }
    }
}
