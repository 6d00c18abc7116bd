//! Lets a command, or a relay that is connecting, read each unchanging fact once.
//!
//! Such facts are the role, the server's version, walpost's own tables and the columns of an outbox. The slot, the
//! checkpoint, the leases, the publications and the statistics are never kept.

use std::collections::HashMap;
use std::sync::{Arc, MutexGuard, PoisonError};

use tokio::sync::OnceCell;
use tokio_postgres::Row;

use super::{Parameter, Session};
use crate::client::error::Error;

/// The result of each statement, by its text and its parameters.
pub(super) type Facts = HashMap<(&'static str, String), Arc<OnceCell<Vec<Row>>>>;

impl Session {
    /// Keeps the unchanging facts that the session reads from now on.
    pub fn keep_facts(&self) {
        *self.facts() = Some(Facts::new());
    }

    /// Reads every fact afresh from now on.
    pub fn forget_facts(&self) {
        *self.facts() = None;
    }

    /// Makes the session run a statement again when its result is next needed.
    pub(super) fn forget_fact(&self, statement: &'static str) {
        if let Some(facts) = self.facts().as_mut() {
            facts.retain(|(kept, _), _| *kept != statement);
        }
    }

    /// Like [`query_prepared`](Self::query_prepared), but repeats an earlier result while the session keeps facts.
    pub(crate) async fn query_fact(
        &self,
        statement: &'static str,
        parameters: &[Parameter<'_>],
    ) -> Result<Vec<Row>, Error> {
        let Some(kept) = self.place_of_fact(statement, parameters) else {
            return self.query_prepared(statement, parameters).await;
        };
        kept.get_or_try_init(|| self.query_prepared(statement, parameters)).await.cloned()
    }

    /// Like [`query_fact`](Self::query_fact), for a statement without parameters that returns exactly one row.
    pub(crate) async fn query_one_fact(&self, statement: &'static str) -> Result<Row, Error> {
        super::pooled::only(self.query_fact(statement, &[]).await?)
    }

    fn place_of_fact(&self, statement: &'static str, parameters: &[Parameter<'_>]) -> Option<Arc<OnceCell<Vec<Row>>>> {
        let mut facts = self.facts();
        let place = facts.as_mut()?.entry((statement, format!("{parameters:?}"))).or_default();
        Some(Arc::clone(place))
    }

    fn facts(&self) -> MutexGuard<'_, Option<Facts>> {
        self.facts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
