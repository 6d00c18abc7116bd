//! The arguments of `init` and `config sql`.

use clap::Args;
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_postgres::admin::publication_change::PublicationChange;

use super::{ConfigFile, dlq};
use crate::commands::Migration;
use crate::exit::CommandError;
use crate::operations::setting_up::neighbours;
use crate::operations::setting_up::wanted::{Choice, Extras};
use crate::{commands, config};

#[derive(Debug, Args)]
pub(super) struct Init {
    #[command(flatten)]
    pub(super) setup: Setup,
    /// Print the SQL that is still needed, without running it
    ///
    /// For a migration, use `walpost config sql`.
    #[arg(long, conflicts_with_all = ["retire", "accept_gap"])]
    dry_run: bool,
    /// What to do with the outbox rows that are older than the slot, or than a polled table's status column
    ///
    /// The relay publishes nothing until that is decided. After its first start, this applies to added outboxes.
    #[arg(long, value_name = "CHOICE")]
    #[arg(conflicts_with_all = ["retire", "accept_gap", "accept_discarded", "alter_publication"])]
    older_rows: Option<OlderRows>,
    /// Only let the relay skip this table, which you have removed from the file
    #[arg(long, value_name = "TABLE", conflicts_with_all = SETUP_OPTIONS)]
    pub(super) retire: Option<dlq::Outbox>,
    /// Only stop reporting the rows of this outbox that have missed the stream
    #[arg(long, value_name = "TABLE", conflicts_with_all = SETUP_OPTIONS, conflicts_with = "retire")]
    pub(super) accept_gap: Option<dlq::Outbox>,
    /// Only stop reporting the events that this topic has discarded for lack of a subscriber
    #[arg(long, value_name = "TOPIC", conflicts_with_all = SETUP_OPTIONS)]
    #[arg(conflicts_with_all = ["dry_run", "retire", "accept_gap", "alter_publication"])]
    pub(super) accept_discarded: Option<String>,
    /// Confirm this change, such as a new destination or added partitions
    ///
    /// The relay and `walpost check` name each change that needs a confirmation. Use the relay's new configuration, and
    /// repeat the option for several changes. The command then does nothing else, unless the name is that of a set-up
    /// which `init` itself has refused.
    #[arg(long, value_name = "NAME")]
    #[arg(conflicts_with_all = ["dry_run", "retire", "accept_gap", "accept_discarded", "alter_publication"])]
    pub(super) confirm: Vec<String>,
    /// Only change the publication, while the relay keeps running
    ///
    /// The same transaction records that no row was skipped, so walpost reports no gap. Add --dry-run for the SQL.
    #[arg(long, value_name = "CHANGE", conflicts_with_all = SETUP_OPTIONS, conflicts_with_all = ["retire", "accept_gap"])]
    pub(super) alter_publication: Option<Alteration>,
    /// Confirm that the reader of this other slot does not use the publication
    ///
    /// PostgreSQL does not store which publications a slot reads, so --alter-publication refuses beside such a slot.
    /// Repeat the option for each one.
    #[arg(long, value_name = "SLOT", requires = "alter_publication")]
    unaffected_slot: Vec<String>,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(super) enum Alteration {
    /// Replace FOR ALL TABLES with the inserts into the outboxes
    OnlyOutboxes,
    /// Publish the inserts into all tables, as a table pattern needs
    AllTables,
    /// Stop publishing updates, deletes and truncates
    OnlyInserts,
    /// Publish a partition's rows under the name of its root table
    ViaRoot,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum OlderRows {
    /// Publish them first, with a backfill
    Send,
    /// Never publish them
    Leave,
}

impl From<OlderRows> for Choice {
    fn from(older_rows: OlderRows) -> Self {
        match older_rows {
            OlderRows::Send => Self::Send,
            OlderRows::Leave => Self::Leave,
        }
    }
}

impl From<Alteration> for PublicationChange {
    fn from(alteration: Alteration) -> Self {
        match alteration {
            Alteration::OnlyOutboxes => Self::OnlyOutboxes,
            Alteration::AllTables => Self::AllTables,
            Alteration::OnlyInserts => Self::OnlyInserts,
            Alteration::ViaRoot => Self::ViaRoot,
        }
    }
}

impl Init {
    pub(super) async fn run(&self, settings: config::Settings) -> commands::Outcome {
        if let Some(table) = &self.retire {
            return commands::retire(settings, table.0.clone()).await;
        }
        if let Some(table) = &self.accept_gap {
            return commands::accept_gap(settings, table.0.clone()).await;
        }
        if let Some(topic) = &self.accept_discarded {
            return commands::accept_discarded(settings, topic).await;
        }
        if let Some(change) = self.alter_publication {
            return commands::alter_publication(settings, change.into(), &self.unaffected_slot, self.dry_run).await;
        }
        let extras = Extras { older_rows: self.older_rows.map(Choice::from), ..self.setup.extras() };
        if let Some(name) = self.confirm.iter().find(|name| !neighbours::is_name(name)) {
            if extras.command() != Extras::default().command() {
                let what =
                    format!("--confirm {name} only confirms that change, so it cannot be used with other options");
                return Err(CommandError::usage(Problem::new(codes::USAGE, what).hint("run the two commands in turn")));
            }
            return Box::pin(commands::confirm(settings, &self.confirm)).await;
        }
        commands::init(settings, Extras { confirmed: self.confirm.clone(), ..extras }, self.dry_run).await
    }
}

const SETUP_OPTIONS: [&str; 5] = ["partitioned", "with_outbox", "with_prune", "with_enqueue", "grant_to"];

#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub(super) struct Setup {
    #[command(flatten)]
    pub(super) config: ConfigFile,
    /// Also create the outbox tables, with the default columns
    #[arg(long)]
    with_outbox: bool,
    /// Partition the new outbox tables by day; the relay maintains the partitions
    #[arg(long, requires = "with_outbox")]
    partitioned: bool,
    /// Allow `walpost prune`, even without [retention]
    ///
    /// Creates the table walpost.coverage, on which pruning relies, if it is missing. With --grant-to, the role may
    /// also delete outbox rows.
    #[arg(long)]
    with_prune: bool,
    /// Create or replace the SQL function walpost.enqueue for the first outbox
    ///
    /// Each further outbox with an enqueue_function gets its own. In poll mode, a new table gets the function anyway.
    #[arg(long)]
    with_enqueue: bool,
    /// Grant this existing role everything that the relay needs
    #[arg(long, value_name = "ROLE")]
    grant_to: Option<String>,
}

impl Setup {
    pub(super) fn extras(&self) -> Extras {
        let Self { partitioned: is_partitioned, with_outbox, with_prune, with_enqueue, .. } = *self;
        Extras {
            with_outbox,
            is_partitioned,
            with_prune,
            with_enqueue,
            grant_to: self.grant_to.clone(),
            ..Extras::default()
        }
    }
}

#[derive(Debug, Args)]
pub(super) struct Sql {
    #[command(flatten)]
    pub(super) setup: Setup,
    /// Print only the outbox, the publication, an empty schema and the grants
    ///
    /// `walpost init` then creates the relay's own tables. It is for a database's first outbox, and fails if it runs
    /// twice.
    #[arg(long)]
    short: bool,
    /// Print the SQL that undoes the short migration
    #[arg(long, requires = "short")]
    down: bool,
}

impl Sql {
    pub(super) fn migration(&self) -> Migration {
        match (self.short, self.down) {
            (false, _) => Migration::Long,
            (true, false) => Migration::Short,
            (true, true) => Migration::ShortDown,
        }
    }
}
