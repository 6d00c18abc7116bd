//! Describes the objects that a relay needs, whatever the database has.

use walpost_core::router::outbox::Outbox;
use walpost_core::table::TableName;

use crate::client::identifier::SlotName;
use crate::objects::RelayTable;
use crate::poll::Options;

/// What a polling relay needs on its outbox.
const POLL: &str = "SELECT, UPDATE, DELETE";

/// What setup is asked to prepare.
#[derive(Debug, Clone, Default)]
pub struct Wanted {
    /// Who asks.
    pub caller: Caller,
    /// The objects from which the relay reads.
    pub source: Source,
    /// The relay's own tables.
    pub tables: Vec<(RelayTable, Need)>,
    /// Whether missing outboxes are created.
    pub with_outbox: bool,
    /// Whether an outbox needs `walpost.json_text`.
    pub reads_json: bool,
    /// The functions that insert into the outboxes.
    pub enqueue: Vec<WantedEnqueue>,
    /// The role that receives the relay's privileges.
    pub grant_to: Option<String>,
}

/// Who asks for a plan.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Caller {
    /// A check, which only reports the missing objects.
    #[default]
    Check,
    /// An operator. New outboxes, publications and their functions go to the application's owner.
    Operator,
    /// A starting relay. It waits for a free replication slot, because base backups and subscriptions use slots
    /// temporarily.
    Relay,
}

/// When one of the relay's tables is created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// Setup fails without it.
    Required,
    /// If the role may create it.
    Optional,
    /// Like [`Self::Optional`], but only together with a new slot.
    ForNewSlot,
    /// Never. If it exists, the relay's role gets its privileges.
    IfPresent,
}

/// The objects from which a relay reads.
#[derive(Debug, Clone, Default)]
pub enum Source {
    /// The plan is only about the schema `walpost`.
    #[default]
    None,
    /// A slot with its publications and outboxes.
    Wal(Box<WalSource>),
    /// A polled table.
    Poll(Box<PollSource>),
}

/// The source of WAL mode.
#[derive(Debug, Clone)]
pub struct WalSource {
    /// The slot.
    pub slot: SlotName,
    /// Whether it is a failover slot.
    pub is_failover_slot: bool,
    /// The publications. Outboxes that none of them contains are added to the first.
    pub publications: Vec<String>,
    /// Whether the first publication must be FOR ALL TABLES.
    pub needs_all_tables: bool,
    /// The outboxes that name one table.
    pub outboxes: Vec<TableName>,
    /// The existing tables that match a pattern.
    pub matching_tables: Vec<TableName>,
    /// The outboxes that get another table than Debezium's if they are created, each with its SQL.
    pub definitions: Vec<(TableName, String)>,
    /// The outboxes whose [trigger against updates](super::update_guard) the plan installs, replaces or drops.
    pub guarded: Vec<Outbox>,
    /// Whether new outboxes are partitioned by day.
    pub is_partitioned: bool,
    /// The outboxes to [record](crate::own_records::outbox_records).
    pub records: Option<Records>,
}

impl WalSource {
    /// Returns a source without any options.
    #[must_use]
    pub fn new(slot: SlotName, publications: Vec<String>, outboxes: Vec<TableName>) -> Self {
        Self {
            slot,
            is_failover_slot: false,
            publications,
            needs_all_tables: false,
            outboxes,
            matching_tables: Vec::new(),
            definitions: Vec::new(),
            guarded: Vec::new(),
            is_partitioned: false,
            records: None,
        }
    }
}

/// The outboxes that are recorded for a relay.
#[derive(Debug, Clone)]
pub struct Records {
    /// The relay's name.
    pub relay: String,
    /// All its outboxes, including patterns.
    pub outboxes: Vec<Outbox>,
    /// Those for which the file has a backfill.
    pub backfilled: Vec<TableName>,
}

/// The source of poll mode.
#[derive(Debug, Clone)]
pub struct PollSource {
    /// The outbox.
    pub outbox: Outbox,
    /// How it is polled.
    pub options: Options,
    /// Whether a new status column marks the existing rows as sent.
    pub leaves_older_rows: bool,
}

/// The function that inserts into one outbox.
#[derive(Debug, Clone)]
pub struct WantedEnqueue {
    /// The outbox.
    pub outbox: Outbox,
    /// Whether the outbox has the layout of poll mode's default table.
    pub has_walpost_layout: bool,
    /// The column for `not_before`.
    pub schedule: String,
    /// Whether the operator has asked for it. Otherwise only a new table gets it, if that is possible.
    pub is_required: bool,
    /// Whether an existing one is from the other mode, and is replaced if the role owns it.
    pub is_outdated: bool,
}

impl Wanted {
    /// Returns the outboxes that name one table.
    pub(crate) fn outboxes(&self) -> &[TableName] {
        match &self.source {
            Source::None => &[],
            Source::Wal(wal) => &wal.outboxes,
            Source::Poll(poll) => std::slice::from_ref(&poll.outbox.table),
        }
    }

    /// Returns the source in WAL mode.
    #[must_use]
    pub fn wal(&self) -> Option<&WalSource> {
        match &self.source {
            Source::Wal(wal) => Some(wal),
            Source::None | Source::Poll(_) => None,
        }
    }

    pub(crate) fn is_polling(&self) -> bool {
        matches!(self.source, Source::Poll(_))
    }

    /// Returns the privileges that the relay needs on each outbox.
    pub(super) fn privileges_on_outbox(&self) -> &'static str {
        if self.is_polling() {
            POLL
        } else if self.requires(RelayTable::Coverage) {
            "SELECT, DELETE"
        } else {
            "SELECT"
        }
    }

    /// Returns whether the short migration can create what the relay's role cannot. Functions need the long form.
    #[must_use]
    pub fn fits_short_migration(&self) -> bool {
        let is_plain = self.wal().is_none_or(|wal| {
            let has_other_inputs = wal.records.as_ref().is_some_and(|records| records.outboxes.len() > 1);
            !(wal.is_partitioned || wal.needs_all_tables || has_other_inputs) && wal.publications.len() == 1
        });
        let needs_functions = self.reads_json || self.enqueue.iter().any(|enqueue| enqueue.is_required);
        self.outboxes().len() == 1 && is_plain && !needs_functions
    }

    /// Returns whether the relay cannot run without this table.
    #[must_use]
    pub fn requires(&self, table: RelayTable) -> bool {
        self.tables.contains(&(table, Need::Required))
    }
}
