//! The arguments of `repair`.

use std::time::Duration;

use clap::Args;
use walpost_core::time::Timestamp;

use super::events::Note;
use super::{ConfigFile, duration, time, with_options};
use crate::commands;
use crate::exit::Exit;

pub(super) const EXAMPLES: &str = "\
Examples:
  walpost repair                                    show the problem and the recovery options
  walpost repair --fill                             preview a fill from the outbox tables
  walpost repair --fill --yes                       recreate the slot and publish the gap
  walpost repair --restored                         preview the way back after a restore
  walpost repair --recreate --accept-gap --yes      recreate the slot and skip the gap";

#[derive(Debug, Args)]
#[allow(clippy::struct_excessive_bools, reason = "they are flags")]
pub(super) struct Repair {
    #[command(flatten)]
    config: ConfigFile,
    /// Resume from the slot's position, ignoring the checkpoint
    #[arg(long, group = "way")]
    adopt_slot: bool,
    /// Recreate the slot and skip the rows in the gap
    #[arg(long, group = "way", requires = "accept_gap")]
    recreate: bool,
    /// Recreate the slot and publish the gap from the outbox tables
    #[arg(long, groups = ["way", "filling"])]
    fill: bool,
    /// After a restore, make the grants and the slot, and fill the gap
    ///
    /// Takes the start of the gap from the restored checkpoint. Do not use it for a copy that must not publish.
    #[arg(long, groups = ["way", "filling"])]
    restored: bool,
    /// With --restored, grant this role everything that the relay needs
    #[arg(long, value_name = "ROLE", requires = "restored", hide_short_help = true)]
    grant_to: Option<String>,
    /// Acknowledge the rows that others have deleted so far
    ///
    /// Use it after a one-off delete of published rows, such as an erasure. `check` then stops reporting that a fill
    /// could lose events, until the next such delete. The relay may be running.
    #[arg(long, group = "way", hide_short_help = true)]
    accept_deletes: bool,
    /// Confirm that --recreate loses the rows in the gap
    #[arg(long, requires = "recreate")]
    accept_gap: bool,
    /// Start the fill this long before the last checkpoint
    ///
    /// The margin counts back from the checkpoint's last commit. The fill also publishes the rows of every transaction
    /// that the relay had not settled, whatever their time.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = duration)]
    margin: Duration,
    /// Start the fill at this time or earlier
    ///
    /// Takes an RFC 3339 time, a date or an age such as 3d. The fill starts earlier if the checkpoint's last commit,
    /// minus the margin, is earlier.
    #[arg(long, value_name = "TIME", value_parser = time)]
    since: Option<Timestamp>,
    /// Take each row's time from this column instead of its commit
    ///
    /// Use --by xmin to keep commit order even though rows were updated.
    #[arg(long, value_name = "COLUMN")]
    by: Option<String>,
    /// Skip the check for rows deleted during the gap
    #[arg(long)]
    rows_are_kept: bool,
    /// Log and skip unpublishable rows during the fill
    ///
    /// By default, dead_letter.on_bad_row decides whether such a row moves to the DLQ or stops the fill.
    #[arg(long, requires = "filling")]
    skip_bad: bool,
    #[command(flatten)]
    note: Note,
    /// Apply the recovery option instead of previewing it
    #[arg(long, requires = "way")]
    yes: bool,
    /// Print the analysis as JSON
    #[arg(long, conflicts_with = "way")]
    json: bool,
}

impl Repair {
    pub(super) fn has_recovery_option(&self) -> bool {
        self.adopt_slot || self.recreate || self.fill || self.restored
    }

    pub(super) fn perform(self) -> Exit {
        let accepts_deletes = self.accept_deletes;
        let note = self.note.text.clone();
        let grant_to = self.grant_to.clone();
        with_options(crate::config::Purpose::Sending, self.into_options(), async |settings, request| {
            if accepts_deletes {
                return commands::accept_deletes(settings, request.is_agreed, note).await;
            }
            if request.fill.is_restored {
                return Box::pin(commands::restore(settings, request, grant_to, note)).await;
            }
            commands::repair(settings, request, note).await
        })
    }

    fn into_options(self) -> (ConfigFile, commands::Repair) {
        let is_restored = self.restored;
        let Self { config, adopt_slot, recreate, fill, margin, since, by, rows_are_kept, skip_bad, yes, json, .. } =
            self;
        let chosen = [
            (adopt_slot, commands::RecoveryOption::AdoptSlot),
            (recreate, commands::RecoveryOption::Recreate),
            (fill || is_restored, commands::RecoveryOption::Fill),
        ];
        let way = chosen.into_iter().find_map(|(is_chosen, way)| is_chosen.then_some(way));
        let fill = commands::Fill { margin, since, by, rows_are_kept, skips_bad: skip_bad, is_restored };
        (config, commands::Repair { way, fill, is_json: json, is_agreed: yes })
    }
}
