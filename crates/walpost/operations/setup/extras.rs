//! Chooses the optional features that setup prepares.

use walpost_core::router::Input;
use walpost_core::router::outbox::Outbox;
use walpost_postgres::admin::setup::{Additions, Need, SetupSettings};
use walpost_postgres::poll;
use walpost_postgres::poll::setup::reference_table;

use crate::config::Settings;
use crate::exit::CommandError;

/// What an operator may ask `init` for, apart from the outbox tables.
#[derive(Debug, Clone, Default)]
pub(crate) struct Extras {
    pub(crate) is_partitioned: bool,
    pub(crate) with_coverage: bool,
    pub(crate) with_enqueue: bool,
    pub(crate) grant_to: Option<String>,
}

impl Extras {
    /// Returns the first outbox, and the others that name a function.
    pub(crate) fn outboxes_with_enqueue(settings: &Settings) -> Result<Vec<&Outbox>, CommandError> {
        let Some((first, others)) = settings.outboxes().split_first() else {
            let message = "[enqueue_unsupported] walpost.enqueue needs an [[outbox]] with the key `table`";
            return Err(CommandError::usage(message));
        };
        let named = others.iter().filter(|outbox| outbox.router.extensions().enqueue_function.is_some());
        Ok([first].into_iter().chain(named).collect())
    }

    /// Returns the optional features to set up. An existing setup gets nothing that was not asked for.
    pub(crate) fn additions(self, settings: &Settings, setup: &SetupSettings, is_new: bool) -> Additions {
        let has_schema = setup.with_checkpoint_table || setup.with_dead_letter_table;
        let mut additions = Additions::default();
        if !settings.backfills().is_empty() {
            additions.backfill = Need::Required;
        }
        if self.with_coverage || self.is_partitioned || settings.retention().older_than.is_some() {
            additions.coverage = Need::Required;
        } else if is_new && has_schema && settings.checkpoint().is_beside_the_slot() {
            additions.coverage = Need::Optional;
        }
        let polling_tables = settings.outboxes().iter().filter(|outbox| settings.has_walpost_layout(&outbox.table));
        additions.tables = polling_tables
            .map(|outbox| (outbox.table.clone(), reference_table(outbox, &poll::Options::default())))
            .collect();
        additions.needs_all_tables = settings.reads(Input::Pattern);
        (additions.is_partitioned, additions.grant_to) = (self.is_partitioned, self.grant_to);
        additions
    }
}
