//! Says which database objects a relay's settings need. `walpost_postgres` plans and creates them.

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::quoting::shell_word;
use walpost_core::router::Input;
use walpost_core::router::outbox::Outbox;
use walpost_postgres::objects::RelayTable;
use walpost_postgres::set_up::{
    Caller, Need, PollSource, Records, Source, WalSource, Wanted, WantedEnqueue, polled_table_sql,
};
use walpost_postgres::{json_fields, poll};

use crate::config::Settings;
use crate::config::settings::Store;
use crate::exit::CommandError;

/// What the operator wants for the rows from before the slot, or from before a polled table's status column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Choice {
    Send,
    Leave,
}

/// What an operator may ask `init` and `config sql` for.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub(crate) struct Extras {
    pub(crate) with_outbox: bool,
    pub(crate) is_partitioned: bool,
    pub(crate) with_prune: bool,
    pub(crate) with_enqueue: bool,
    /// Whether an outbox is no longer polled, so that its `walpost.enqueue` must stop scheduling events.
    pub(crate) ends_polling: bool,
    pub(crate) grant_to: Option<String>,
    pub(crate) older_rows: Option<Choice>,
    /// The names of the [harms](super::neighbours) that the operator accepts.
    pub(crate) confirmed: Vec<String>,
}

impl Extras {
    /// Returns the arguments that repeat this `init`. A refusal has changed nothing, so its hint needs all of them.
    pub(crate) fn command(&self) -> String {
        let mut command = "init".to_owned();
        let flags = [
            ("--with-outbox", self.with_outbox),
            ("--partitioned", self.is_partitioned),
            ("--with-prune", self.with_prune),
            ("--with-enqueue", self.with_enqueue),
            ("--older-rows send", self.older_rows == Some(Choice::Send)),
            ("--older-rows leave", self.older_rows == Some(Choice::Leave)),
        ];
        for (flag, is_set) in flags {
            if is_set {
                command += &format!(" {flag}");
            }
        }
        if let Some(role) = &self.grant_to {
            command += &format!(" --grant-to {}", shell_word(role));
        }
        for name in &self.confirmed {
            command += &format!(" --confirm {}", shell_word(name));
        }
        command
    }

    /// Fails if these settings have nothing that the options could apply to.
    pub(crate) fn validate(&self, settings: &Settings) -> Result<(), CommandError> {
        if self.with_enqueue && settings.outboxes().is_empty() {
            let what = "walpost.enqueue needs an [[outbox]] with the key `table`";
            return Err(CommandError::usage(Problem::new(codes::ENQUEUE_UNSUPPORTED, what)));
        }
        Ok(())
    }
}

/// Returns all objects that the relay needs.
pub(crate) fn of(settings: &Settings, caller: Caller, extras: &Extras) -> Wanted {
    let source = match settings.outboxes().first().filter(|_| settings.is_polling()) {
        Some(outbox) => Source::Poll(Box::new(PollSource {
            outbox: outbox.clone(),
            options: settings.poll().clone(),
            leaves_older_rows: extras.older_rows == Some(Choice::Leave),
        })),
        None => Source::Wal(Box::new(wal_source(settings, caller, extras))),
    };
    Wanted {
        caller,
        source,
        tables: relay_tables(settings, extras),
        with_outbox: extras.with_outbox,
        reads_json: reads_json(settings),
        enqueue: enqueue_functions(settings, extras),
        grant_to: extras.grant_to.clone(),
    }
}

/// Returns the objects that a check expects.
pub(crate) fn by_check(settings: &Settings) -> Wanted {
    of(settings, Caller::Check, &Extras::default())
}

/// Like [`by_check`], for the schema `walpost` alone.
pub(crate) fn in_own_schema(settings: &Settings) -> Wanted {
    Wanted { tables: relay_tables(settings, &Extras::default()), reads_json: reads_json(settings), ..Wanted::default() }
}

fn wal_source(settings: &Settings, caller: Caller, extras: &Extras) -> WalSource {
    let outboxes = settings.outboxes().iter().map(|outbox| outbox.table.clone()).collect();
    let mut source = WalSource::new(settings.slot().clone(), settings.source().publications().to_vec(), outboxes);
    source.is_failover_slot = settings.source().is_for_standbys();
    source.needs_all_tables = settings.reads(Input::Pattern);
    source.is_partitioned = extras.is_partitioned;
    for outbox in settings.outboxes().iter().filter(|outbox| settings.has_walpost_layout(&outbox.table)) {
        source.definitions.push((outbox.table.clone(), polled_table_sql(outbox, &poll::Options::default())));
    }
    if caller == Caller::Operator {
        source.guarded = settings.outboxes().to_vec();
    }
    if caller != Caller::Check {
        let outboxes = settings.all_outboxes().to_vec();
        let backfilled = Vec::from_iter(settings.backfills().iter().map(|backfill| backfill.table.clone()));
        source.records = Some(Records { relay: settings.name().to_owned(), outboxes, backfilled });
    }
    source
}

fn relay_tables(settings: &Settings, extras: &Extras) -> Vec<(RelayTable, Need)> {
    let mut tables = Vec::from_iter(stores(settings).into_iter().map(|table| (table, Need::Required)));
    if !settings.is_polling() {
        tables.extend(tables_of_features(settings, extras));
    }
    tables.extend(support_tables(settings).into_iter().map(|table| (table, Need::Optional)));
    tables
}

/// Returns the tables with the relay's leases, its checkpoint or its dead letters.
pub(super) fn stores(settings: &Settings) -> Vec<RelayTable> {
    if settings.is_polling() {
        return vec![RelayTable::Leases];
    }
    let mut tables = Vec::new();
    if *settings.checkpoint().store() == Store::Postgres {
        tables.push(RelayTable::Checkpoint);
    }
    if settings.dead_letter().is_used_table() {
        tables.push(RelayTable::DeadLetter);
    }
    tables
}

/// An existing relay gets no table that was not asked for.
fn tables_of_features(settings: &Settings, extras: &Extras) -> [(RelayTable, Need); 2] {
    let is_pruned = extras.with_prune || extras.is_partitioned || settings.retention().older_than.is_some();
    let coverage = if is_pruned {
        Need::Required
    } else if !stores(settings).is_empty() && settings.checkpoint().is_beside_the_slot() {
        Need::ForNewSlot
    } else {
        Need::IfPresent
    };
    let has_backfill = !settings.backfills().is_empty() || extras.older_rows == Some(Choice::Send);
    let backfill = if has_backfill { Need::Required } else { Need::IfPresent };
    [(RelayTable::Backfill, backfill), (RelayTable::Coverage, coverage)]
}

/// Returns the tables that protect the relay's events.
pub(super) fn support_tables(settings: &Settings) -> Vec<RelayTable> {
    let mut tables = vec![RelayTable::Destination, RelayTable::Publisher, RelayTable::History];
    if settings.is_polling() || settings.dead_letter().is_used() {
        tables.push(RelayTable::Dropped);
    }
    if settings.is_polling() {
        return tables;
    }
    if settings.checkpoint().is_beside_the_slot() {
        tables.extend([RelayTable::Horizon, RelayTable::Origin, RelayTable::Statistics, RelayTable::CoverageRange]);
    }
    if settings.dead_letter().is_used() {
        tables.push(RelayTable::Erased);
    }
    if settings.dead_letter().defers {
        tables.push(RelayTable::DeferredTopic);
    }
    tables
}

fn reads_json(settings: &Settings) -> bool {
    settings.all_outboxes().iter().any(|outbox| json_fields::needs_functions(&outbox.router))
}

/// In poll mode, a new table gets its function without being asked.
fn enqueue_functions(settings: &Settings, extras: &Extras) -> Vec<WantedEnqueue> {
    let mut functions = Vec::new();
    if !(extras.with_enqueue || extras.ends_polling || (extras.with_outbox && settings.is_polling())) {
        return functions;
    }
    for outbox in with_enqueue(settings) {
        functions.push(WantedEnqueue {
            outbox: outbox.clone(),
            has_walpost_layout: settings.has_walpost_layout(&outbox.table),
            schedule: settings.poll().columns.next_attempt_at.clone(),
            is_required: extras.with_enqueue,
            is_outdated: extras.ends_polling,
        });
    }
    functions
}

/// Returns the outboxes that can have a function: the first one, and the others that name theirs.
pub(crate) fn with_enqueue(settings: &Settings) -> Vec<&Outbox> {
    let Some((first, others)) = settings.outboxes().split_first() else { return Vec::new() };
    let named = others.iter().filter(|outbox| outbox.router.mapping().enqueue_function.is_some());
    [first].into_iter().chain(named).collect()
}
