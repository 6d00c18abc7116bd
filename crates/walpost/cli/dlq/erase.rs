//! The arguments of `walpost dlq erase`.

use std::time::Duration;

use clap::Args;

use super::Outbox;
use crate::cli::duration;
use crate::cli::events::Note;
use crate::cli::target::RelayChoice;
use crate::commands;

#[derive(Debug, Args)]
pub(in crate::cli) struct Erase {
    #[command(flatten)]
    target: RelayChoice,
    /// The value of the outbox's key column
    #[arg(long, allow_hyphen_values = true, value_parser = parse_key)]
    key: String,
    /// Erase only in this outbox table, quoted as in SQL
    #[arg(long, value_name = "TABLE")]
    outbox: Option<Outbox>,
    /// Erase only the dead letters with this value in the route column, such as customer
    #[arg(long, value_name = "VALUE", allow_hyphen_values = true)]
    route: Option<String>,
    /// How long to wait for the relay to drop open dead letters
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = duration)]
    wait: Duration,
    #[command(flatten)]
    note: Note,
    /// Apply the change instead of previewing it
    #[arg(long)]
    yes: bool,
}

impl Erase {
    pub(in crate::cli) fn into_options(self) -> (RelayChoice, commands::Erase) {
        let Self { target, key, outbox, route, wait, note, yes } = self;
        (
            target,
            commands::Erase {
                key,
                outbox: outbox.map(|outbox| outbox.0),
                route,
                wait,
                note: note.text,
                is_agreed: yes,
            },
        )
    }
}

/// Rejects an empty key. It usually comes from an unset shell variable, and the command would then report success.
fn parse_key(typed: &str) -> Result<String, &'static str> {
    if typed.is_empty() { Err("expected a key from `walpost dlq list`") } else { Ok(typed.to_owned()) }
}
