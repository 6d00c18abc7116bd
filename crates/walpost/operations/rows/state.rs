//! Answers what became of a row, in both modes. [`Facts::reason`] decides, from what this module reads.
//!
//! A row moves from the slot to the DLQ, and from there to the records of drops or erasures. A reader that follows the
//! same order cannot miss it:
//!
//! 1. The relay's progress, and which drops have a record: [`States::new`].
//! 2. The DLQ: [`States::read_dead_letters`].
//! 3. The erasures: [`States::of_table`].

use tokio::sync::OnceCell;
use walpost_core::dlq::admin::Filter;
use walpost_core::problem::hint::Hint;
use walpost_core::router::outbox::Outbox;
use walpost_core::rows::{Facts, Reason};
use walpost_postgres::client::sql;
use walpost_postgres::own_records::dropped::Recorded;
use walpost_postgres::own_records::erased::ErasedIds;
use walpost_postgres::poll::PolledTable;
use walpost_postgres::retention::proof::{Confirmed, Proof};
use walpost_postgres::row_state::StateSql;
use walpost_postgres::snapshot::Table;

use super::dead_letters::{ById, DeadLetters, open_whole};
use super::discarded;
use super::proof::Prover;
use super::tables::Readable;
use crate::backends::dlq::drop_owner;
use crate::backends::dlq_admin::AnyDlqAdmin;
use crate::config::Settings;
use crate::operations::error::SetupError;
use crate::output;

/// What shows whether the relay has settled a row.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Evidence {
    /// Its status in poll mode, and otherwise its transaction ID. `None` means that no stored ID counts on this server.
    Progress(Option<Confirmed>),
    /// Its status in poll mode. Otherwise the caller looks at the topics and the slot itself.
    Topics,
    /// It is in an archive, which has only rows that were settled.
    Archive,
}

/// The facts about the rows of one relay.
pub(crate) struct States<'a> {
    sql: &'a sql::Session,
    settings: &'a Settings,
    evidence: Evidence,
    recorded: Recorded,
    prover: OnceCell<Prover<'a>>,
    dead_letters: DeadLetters,
}

/// The facts about one table's rows that the table does not show.
#[derive(Debug)]
pub(crate) struct TableStates {
    dead_letters: ById,
    erased: ErasedIds,
}

impl<'a> States<'a> {
    pub(crate) async fn new(
        sql: &'a sql::Session,
        settings: &'a Settings,
        evidence: Evidence,
    ) -> Result<Self, SetupError> {
        let recorded = drop_owner(settings).recorded(sql).await?;
        Ok(Self { sql, settings, evidence, recorded, prover: OnceCell::new(), dead_letters: DeadLetters::default() })
    }

    /// Returns the expression for what a table shows about each row, apart from its filters. A polled table must be set up.
    pub(crate) async fn in_table(&self, outbox: &Outbox, readable: &Readable) -> Result<StateSql, SetupError> {
        let Self { sql, settings, evidence, .. } = *self;
        let state = match evidence {
            Evidence::Archive => StateSql::all(Reason::Settled),
            _ if settings.is_polling() => {
                PolledTable::new(outbox.clone(), settings.poll().clone(), readable.shape.clone(), None).state()
            }
            Evidence::Topics => StateSql::all(Reason::Settled),
            Evidence::Progress(None) => StateSql::all(Reason::NotFollowed),
            Evidence::Progress(Some(confirmed)) => self.proof(readable).await?.state(confirmed),
        };
        Ok(match (discarded::drops(sql, settings, outbox, &readable.table, &readable.shape).await?, evidence) {
            (None, _) => state,
            (Some(drops), Evidence::Archive) => state.except(drops.in_archive(), Reason::Dropped),
            (Some(drops), _) => state.except(drops.in_table(), Reason::Dropped),
        })
    }

    /// Returns the DLQ that it has read, if the relay has one.
    pub(crate) async fn read_dead_letters(&mut self) -> Result<Option<AnyDlqAdmin>, SetupError> {
        self.read_some_dead_letters(None).await
    }

    /// Like [`read_dead_letters`](Self::read_dead_letters), for a caller that only looks at the rows that match `sought`.
    pub(crate) async fn read_some_dead_letters(
        &mut self,
        sought: Option<&[Filter]>,
    ) -> Result<Option<AnyDlqAdmin>, SetupError> {
        let admin = open_whole(self.settings).await?;
        self.dead_letters = DeadLetters::open_and_dropped(admin.as_ref(), &self.recorded, sought).await?;
        Ok(admin)
    }

    pub(crate) async fn of_table(&self, table: &Table) -> Result<TableStates, SetupError> {
        let dead_letters = self.dead_letters.of_table(self.settings, &table.name);
        Ok(TableStates { dead_letters, erased: ErasedIds::load(self.sql, table).await? })
    }

    /// Returns the proof that a prune would use, or one that proves no row.
    async fn proof(&self, readable: &Readable) -> Result<Proof, SetupError> {
        let name = &readable.table.name;
        // The periods belong to the configured filters, without those of a command's selection.
        let configured = self.settings.outboxes().iter().find(|outbox| outbox.table == *name);
        let prover = self.prover.get_or_try_init(|| Prover::load(self.sql, self.settings)).await?;
        let Some(outbox) = configured.filter(|_| prover.has_period(name)) else { return Ok(Proof::default()) };
        match prover.proof(outbox, readable).await {
            Err(SetupError::Refused(reason)) => {
                output::error_line(Hint::new("warning: ").append(reason.to_line()));
                Ok(Proof::default())
            }
            proof => proof,
        }
    }
}

impl TableStates {
    /// Returns why a row has its state. The ID must be truncated as in a dead letter.
    pub(crate) fn reason(&self, event_id: &str, in_table: Reason) -> Reason {
        let in_dlq = self.dead_letters.get(event_id).copied();
        Facts { in_table, in_dlq, is_erased: self.erased.contains(event_id) }.reason()
    }
}
