//! Lets the server keep the plans of a poller's repeated statements, which cost more to plan than to run.
//!
//! They are prepared in SQL, so that a transaction remains one simple query. Behind a pooler, the poller keeps no
//! plans, because some poolers end a session that sends `EXECUTE`.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{MutexGuard, PoisonError};

use super::pooled::{self, INSUFFICIENT_PRIVILEGE, Peer};
use super::{Session, field};
use crate::client::error::Error;
use crate::client::identifier::{do_block, quote_literal};

/// Part of each statement's name.
static GENERATION: AtomicU64 = AtomicU64::new(0);

// It fails on a hardened server that denies what kept plans need.
const BACKEND: &str = "
SELECT EXISTS (SELECT FROM pg_prepared_statements),
       EXISTS (SELECT FROM pg_language WHERE lanname = 'plpgsql' AND has_language_privilege(oid, 'USAGE')) AS may_run_blocks";

/// How a session keeps plans.
#[derive(Debug, Default)]
pub(super) enum Plans {
    #[default]
    Off,
    /// The session has one backend, which keeps its settings too. The map says whether each name is prepared yet.
    Direct(BTreeMap<String, bool>),
}

impl Plans {
    /// Notes which statements a successful query has prepared.
    pub(super) fn confirm(&mut self, query: &str) {
        let Self::Direct(names) = self else { return };
        for (name, is_prepared) in names {
            *is_prepared = *is_prepared || query.contains(name);
        }
    }
}

impl Session {
    /// Dedicates a stateless session to the statements of a poller.
    pub async fn keep_plans(&self) -> Result<(), Error> {
        if self.peer != Peer::Server {
            return Ok(());
        }
        let backend = match self.query_one(BACKEND, &[]).await {
            Err(error) if error.sqlstate() == Some(INSUFFICIENT_PRIVILEGE) => return Ok(()),
            result => result?,
        };
        if !field::<bool>(&backend, "may_run_blocks")? {
            return Ok(());
        }
        self.execute_batch(&pooled::lasting_settings(self.statement_timeout)).await?;
        *self.plans() = Plans::Direct(BTreeMap::new());
        Ok(())
    }

    /// Returns SQL for [`visit`](Self::visit) that runs a statement with a kept plan, unless `is_repeated` is false.
    /// `build` gets either the arguments or placeholders for them.
    pub(crate) fn planned<const N: usize>(
        &self,
        is_repeated: bool,
        arguments: [String; N],
        build: impl FnOnce([String; N]) -> String,
    ) -> String {
        if !is_repeated || matches!(*self.plans(), Plans::Off) {
            return build(arguments);
        }
        let statement = build(std::array::from_fn(|index| format!("${}", index + 1)));
        let hash =
            BuildHasherDefault::<DefaultHasher>::new().hash_one((&statement, GENERATION.load(Ordering::Relaxed)));
        let name = format!("walpost_{hash:016x}");
        let execute =
            if N == 0 { format!("EXECUTE {name}") } else { format!("EXECUTE {name} ({})", arguments.join(", ")) };
        if let Plans::Direct(names) = &mut *self.plans()
            && *names.entry(name.clone()).or_default()
        {
            return execute;
        }
        let prepare = quote_literal(&format!("PREPARE {name} AS {statement}"));
        let if_missing = format!(
            "PERFORM FROM pg_catalog.pg_prepared_statements WHERE name = '{name}';
             IF NOT FOUND THEN EXECUTE {prepare}; END IF"
        );
        format!("{}; {execute}", do_block("", &if_missing))
    }

    pub(super) fn plans(&self) -> MutexGuard<'_, Plans> {
        self.plans.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Gives all statements new names. The server refuses a prepared statement whose result type a migration has changed.
pub(crate) fn abandon_plans() {
    GENERATION.store(RandomState::new().hash_one(()), Ordering::Relaxed);
}
