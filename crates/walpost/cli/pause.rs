//! The arguments of `walpost pause` and `walpost resume`.

use std::time::Duration;

use clap::Args;

use super::duration;
use super::target::RelayChoice;
use crate::commands;

pub(super) const EXAMPLES: &str = "\
Examples:
  walpost pause --note 'maintenance of the consumers'
  walpost pause --topic outbox.event.billing --url postgres://walpost@db/shop";

#[derive(Debug, Args)]
pub(super) struct Pausing {
    #[command(flatten)]
    pub(super) target: RelayChoice,
    /// Only this topic; may be repeated
    #[arg(long, value_name = "TOPIC")]
    topic: Vec<String>,
    /// The reason, for `walpost status` and `walpost history`
    #[arg(long, value_name = "TEXT")]
    note: Option<String>,
    /// How long to wait for the running instances
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = duration)]
    timeout: Duration,
}

impl Pausing {
    pub(super) fn options(&self) -> commands::Pausing {
        commands::Pausing { topics: self.topic.clone(), note: self.note.clone(), timeout: self.timeout }
    }
}
